"""An eviction delays a Job and never ends it, although the Job has no retry and no podFailurePolicy."""

import asyncio

import pytest

from scheduler.controller.writer import job_suspender
from scheduler.core.model import names
from scheduler.inputs.cluster import suspended_owners
from scheduler.programs.installation import gate_bypass, removal
from tests.controller.writer import crashes
from tests.scenarios.differential import cases, job_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import custom_resources, disruption_budgets, mock_clusters, owner_objects
from tests.support.permissions import without_suspension  # noqa: F401  a fixture
from tests.testbed.embedded import failure

JOBS = "jobs.batch"

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def run(play, nodes="aa", **settings):
    sites.run(play, nodes, **settings)


async def borrower(site, stages=(2,), **more):
    """Start a job without retries on the GPUs of another tenant."""
    for name, gpus in (("maps", 0), ("audio", 8 * len(site.cluster.of("nodes")))):
        spec = {"quotas": [{"nominal": gpus}], "namespaces": ["default"]}
        site.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
    await site.wait(2)
    labels = {names.TENANT: "maps"} | more.pop("labels", {})
    job = site.add_job(cases.Workload("train", stages, labels=labels, **{"retries": 0, "run_s": 400} | more))
    await site.wait(20)
    assert len(job.running()) == sum(stages)
    return job


def owner(site, name="smoke", pods=2):
    return site.add_job(cases.Workload(name, (pods,), run_s=20, labels={names.TENANT: "audio"}))


async def reclaim(site, name="smoke", pods=2):
    smoke = owner(site, name, pods)
    await site.wait(90)
    assert smoke.end == "Completed"


async def completes(site, job, suspensions):
    await site.wait(900)
    assert (job.end, [each.failures for each in job.jobs]) == ("Completed", [[] for _ in job.jobs])
    assert {each.suspensions for each in job.jobs} == {suspensions}
    assert not [each for each in site.cluster.of(JOBS) if names.SUSPENDED_FOR in each["metadata"]["annotations"]]


def refuse(site, is_refused):
    """Let the API server forbid some of the scheduler's requests."""
    answer = site.cluster.server._answer

    def refusing(request, target, body):
        if is_refused(request.method, target):
            raise failure.Failure(403, "Forbidden", "denied")
        return answer(request, target, body)

    site.cluster.server._answer = refusing


async def left_suspended(site):
    """Return a job whose leader has died right after suspending it."""
    job = await borrower(site)
    await site.cluster.home.stop()
    owner(site)
    await site.wait(2)
    await crashes.killed(site.cluster.home, "job-suspended")
    await site.wait(30)
    assert job.jobs[0].suspended
    assert not site.cluster.pods("train")
    return job


def test_a_job_is_reclaimed_three_times_and_completes():
    async def play(site):
        job = await borrower(site)
        for number in range(3):
            await reclaim(site, f"smoke{number}")
            assert len(job.running()) == 2, "it is back without the Job controller's back-off"
        await completes(site, job, suspensions=3)
        assert not site.events("EvictionsCount")

    run(play)


@pytest.mark.usefixtures("without_suspension")
def test_without_the_permission_it_is_evicted_as_by_a_drain_and_was_warned():
    async def play(site):
        job = await borrower(site)
        await reclaim(site)
        assert (job.end, job.jobs[0].suspensions) == ("Failed", 0)
        assert site.events("EvictionsCount", "train")

    run(play)


def test_it_keeps_its_position():
    async def play(site):
        job = await borrower(site)
        later = await site.train("later", 2, 8, labels={names.TENANT: "maps"})
        await reclaim(site)
        assert (len(job.running()), later.running()) == (2, [])

    run(play)


def test_it_starts_elsewhere_only_when_its_old_pods_have_ended():
    async def play(site):
        job = await site.train("train", 1, 4, retries=0)
        site.cluster.taint(*site.idle_nodes(), mock_clusters.CORDONED, True)
        site.add_job(cases.Workload("urgent", (1,), priority=9))
        await site.wait(4)
        site.cluster.taint(*site.idle_nodes(), mock_clusters.CORDONED, False)
        for _ in range(15):
            await site.wait(2)
            assert sum("nodeName" in pod["spec"] for pod in site.cluster.pods("train")) <= 1
        assert (len(job.running()), job.jobs[0].suspensions) == (1, 1)

    run(play)


def test_a_jobset_starts_again_in_the_order_of_its_stages():
    async def play(site):
        await site.cluster.home.stop()
        await custom_resources.install(site.cluster.home, "jobset.x-k8s.io/v1alpha2", "JobSet")
        await site.cluster.home.start()
        job = await borrower(site, (1, 1))
        await reclaim(site)
        await site.wait(900)
        assert (job.end, [each.failures for each in job.jobs]) == ("Completed", [[], []])
        assert not site.cluster.get(owner_objects.JOBSETS, "train")["spec"].get("suspend")

    run(play)


@pytest.mark.parametrize(
    "more", [{"completions": 4, "run_s": 200}, {"annotations": {names.MIN_MEMBER: "1"}}], ids=["sweep", "elastic"]
)
def test_a_single_pod_is_evicted_at_no_cost_and_the_others_stay(more):
    async def play(site):
        job = await borrower(site, **more)
        before = set(map(name_of, job.running()))
        await reclaim(site, pods=1)
        assert len(before & set(map(name_of, job.running()))) == 1
        await completes(site, job, suspensions=0)

    run(play)


@pytest.mark.parametrize("obstacle", ["kueue", "operator", "budget", "capped grace", "refused patch"])
def test_a_job_that_cannot_be_suspended_loses_no_retry_either(obstacle):
    async def play(site):
        cluster = site.cluster
        if obstacle == "budget":
            await cluster.home.stop()
            cluster.create("customresourcedefinitions.apiextensions.k8s.io", disruption_budgets.DEFINITION)
            budget = disruption_budgets.budget("train", 2) | {"spec": {"selector": {"matchLabels": {"gang": "train"}}}}
            cluster.create(disruption_budgets.BUDGETS, budget)
            await cluster.home.start()
        job = await borrower(site)
        if obstacle == "kueue":
            cluster.patch(JOBS, "train", {"metadata": {"labels": {suspended_owners.QUEUE_NAME: "main"}}})
        elif obstacle == "operator":
            above = cluster.controller("example.com/v1", "Experiment", "e")
            cluster.patch(JOBS, "train", {"metadata": {"ownerReferences": [above]}})
        elif obstacle == "refused patch":
            refuse(site, lambda method, target: method == "PATCH" and target.kind.plural == "jobs")
        await reclaim(site)
        await completes(site, job, suspensions=0)

    run(play, max_grace_s=5 if obstacle == "capped grace" else 0)


@pytest.mark.parametrize("way", ["suspension", "single pod", "capped grace", "new leader"])
def test_a_job_without_retries_never_has_an_old_and_a_new_pod(way):
    """Snakemake crashes if it finds both."""

    async def play(site):
        job = await borrower(site, annotations={names.MIN_MEMBER: "1"} if way == "single pod" else {})
        smoke = owner(site, pods=1 if way == "single pod" else 2)
        for step in range(45):
            await site.wait(2)
            assert len(site.cluster.pods("train")) <= 2
            if way == "new leader" and step == 2:
                await site.cluster.restart()
        item = site.cluster.get(JOBS, "train")
        assert (smoke.end, len(job.running())) == ("Completed", 2)
        assert item["spec"]["podReplacementPolicy"] == "TerminatingOrFailed"
        assert not item["metadata"].get("annotations", {}).keys() & {names.REPLACEMENT_DELAYED, names.SUSPENDED_FOR}

    run(play, max_grace_s=5 if way == "capped grace" else 0)


def test_its_old_pods_are_removed_as_soon_as_they_have_ended():
    async def play(site):
        await borrower(site)
        owner(site)
        await site.wait(4)
        for pod in (old := site.cluster.pods("train")):
            site.cluster.patch("pods", name_of(pod), {"status": {"phase": "Failed"}}, "status")
        await asyncio.sleep(0.5)
        assert (len(old), site.cluster.pods("train")) == (2, [])

    run(play)


@pytest.mark.parametrize("exit_code", [1, 42])
def test_the_event_promises_no_restart_if_the_eviction_may_fail_the_job(exit_code):
    async def play(site):
        await borrower(site)
        rule = {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [exit_code]}}
        site.cluster.patch(JOBS, "train", {"spec": {"podFailurePolicy": {"rules": [rule]}}})
        await site.wait(2)
        await reclaim(site)
        [message] = set(site.events("GangEvicted", "train"))
        assert ("may fail" in message, "queued again" in message) == (exit_code == 1, exit_code != 1)

    run(play)


def test_the_owner_is_told_that_it_starts_when_its_victim_is_gone():
    async def play(site):
        await borrower(site)
        await reclaim(site)
        messages = " ".join(site.events("GangWaiting", "smoke"))
        assert "it will start when they are gone" in messages and "request fewer" not in messages, messages

    run(play)


@pytest.mark.parametrize("spec", [{"backoffLimit": 6}, {"podReplacementPolicy": "Failed"}], ids=["retries", "own"])
def test_other_jobs_keep_their_replacement_policy(spec):
    async def play(site):
        await borrower(site)
        site.cluster.patch(JOBS, "train", {"spec": spec})
        await reclaim(site)
        assert site.cluster.get(JOBS, "train")["spec"].get("podReplacementPolicy") == spec.get("podReplacementPolicy")

    run(play)


def test_a_pod_that_cannot_be_deleted_stays_tracked_by_its_job():
    async def play(site):
        job = await borrower(site, annotations={names.MIN_MEMBER: "1"}, run_s=200)
        refuse(
            site, lambda method, target: target.sub == "eviction" or (method, target.kind.plural) == ("DELETE", "pods")
        )
        smoke = owner(site, pods=1)
        await site.wait(60)
        smoke.delete()
        assert [pod["metadata"]["finalizers"] for pod in job.running()] == [[job_controllers.TRACKING]] * 2
        await completes(site, job, suspensions=0)

    run(play)


def test_muster_does_not_wait_long_for_a_job_controller_that_is_down(monkeypatch):
    async def play(site):
        job = await borrower(site)
        with monkeypatch.context() as down:
            down.setattr(job_controllers.Job, "_follow_suspension", lambda _: None)
            owner(site)
            await site.wait(int(job_suspender.CONTROLLER_TIMEOUT_S) + 6)
            assert not job.running()
            assert not site.cluster.get(JOBS, "train")["spec"]["suspend"]
        await completes(site, job, suspensions=0)

    run(play)


@pytest.mark.parametrize("point", ["pod-marked", "pod-marked:2", "job-suspended", "job-resumed", "pod-untracked"])
def test_a_new_leader_finishes_the_step(point):
    async def play(site):
        is_single = point == "pod-untracked"
        job = await borrower(site, annotations={names.MIN_MEMBER: "1"} if is_single else {})
        later = await site.train("later", 2, 8, labels={names.TENANT: "maps"}, run_s=20)
        await site.cluster.home.stop()
        smoke = owner(site, pods=2 - is_single)
        await asyncio.gather(site.wait(40), crashes.killed(site.cluster.home, point))
        await site.cluster.home.start()
        await site.wait(90)
        assert (smoke.end, len(job.running()), later.worked_s) == ("Completed", 2, 0)
        await completes(site, job, suspensions=int(point.startswith(("job-", "pod-marked"))))

    run(play)


@pytest.mark.parametrize("command", ["bypass", "leave"])
def test_the_ways_out_finish_the_step_and_leave_other_suspensions(command):
    async def play(site):
        await left_suspended(site)
        site.cluster.patch(JOBS, "smoke", {"spec": {"suspend": True}})
        changes = []
        if command == "bypass":
            changes = (await gate_bypass.bypass(site.cluster.home.api, "muster-system", undo=False))["changes"]
        else:
            await removal.leave(site.cluster.home.api, "muster-scheduler", changes.append)
        assert "ended Muster's suspension of Job default/train" in changes
        assert site.cluster.get(JOBS, "train")["spec"]["podReplacementPolicy"] == "TerminatingOrFailed"
        assert [site.cluster.get(JOBS, name)["spec"]["suspend"] for name in ("train", "smoke")] == [False, True]

    run(play)


def test_a_suspension_by_the_user_stands_while_the_evicted_pods_terminate():
    async def play(site):
        job = await borrower(site)
        owner(site)
        await site.wait(mock_clusters.END_S // 2)
        assert any("deletionTimestamp" in pod["metadata"] for pod in site.cluster.pods("train"))
        site.cluster.patch(JOBS, "train", {"spec": {"suspend": True}})
        await site.wait(300)
        assert job.jobs[0].suspended

    run(play)


def test_a_suspension_that_the_user_has_renewed_stands():
    async def play(site):
        job = await left_suspended(site)
        for suspended in (False, True):
            site.cluster.patch(JOBS, "train", {"spec": {"suspend": suspended}})
        await site.cluster.home.start()
        await site.wait(300)
        assert job.jobs[0].suspended
        assert names.SUSPENDED_FOR not in site.cluster.get(JOBS, "train")["metadata"].get("annotations", ())

    run(play)


def test_a_resumable_job_without_retries_is_moved():
    async def play(site):
        job = await site.train("small", 1, 4, retries=0, annotations={names.RESUMABLE: "true"})
        filler = await site.train("filler", 1, 4)
        await site.train("other", 1, 4)
        filler.delete()
        large = await site.train("large", 1, 8)
        await site.wait(200)
        assert (len(job.running()), len(large.running()), job.jobs[0].suspensions) == (1, 1, 1)

    run(play, move_after_s=10)
