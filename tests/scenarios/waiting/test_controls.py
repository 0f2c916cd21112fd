"""Holds, priorities and stops, used through the functions behind `kubectl muster`."""

from dataclasses import replace

import pytest

from scheduler.common import scheduler_client
from scheduler.controller.documents import orphaned_overrides
from scheduler.controller.lifecycle import queue_places
from scheduler.core.gang.preemption import kueue_policies
from scheduler.core.model import gangs, names, requests
from scheduler.inputs.workloads.operators import jobsets
from scheduler.kubectl import controls
from scheduler.programs.installation import document_findings
from tests.scenarios.differential import cases, node_pools, service_controllers, sites
from tests.scenarios.preemption import team_sites
from tests.support import custom_resources, fake_kueue, live, operator_manifests

pytestmark = pytest.mark.slow
OVERRIDES, STOPS = "priorityoverrides.muster.dev", "queuestops.muster.dev"
LEADERS = pytest.mark.parametrize("restarts", [pytest.param(False, marks=pytest.mark.long), True])


async def use(site, control, *arguments, restarts=False):
    space = () if control in (controls.stop, controls.resume) else ("default",)
    answer = await control(site.cluster.home.api, *space, *arguments)
    await site.wait(4)
    if restarts:
        await site.cluster.restart()
    await site.wait(8)
    site.cluster.home.scheduler.loop.check()
    return answer["message"]


def running(site):
    bound = (pod["metadata"] for pod in site.cluster.pods() if pod["status"]["phase"] == "Running")
    return sorted(each["labels"]["gang"] for each in bound if "deletionTimestamp" not in each)


def status(site, name):
    return site.cluster.store.get("gangplacements.muster.dev", "default", f"job-{name}")["status"]


async def end(site, job):
    job.delete()
    await site.wait(30)


def tenant(site, name, **spec):
    site.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": {"namespaces": ["default"]} | spec})
    return {names.TENANT: name}


@LEADERS
def test_a_held_job_is_passed_over_and_returns_to_its_position(restarts):
    async def play(site):
        first, _, second, _ = [await site.train(name, 1, 8) for name in ("first", "held", "second", "third")]
        await use(site, controls.hold, "job/held", restarts=restarts)
        await end(site, first)
        await site.wait(700)
        assert running(site) == ["second"]
        assert status(site, "held")["reason"] == "Held"
        assert "kubectl muster release job/held -n default" in status(site, "held")["message"]
        await use(site, controls.release, "job/held", restarts=restarts)
        assert status(site, "held")["reason"] == "InsufficientGPUs"
        await end(site, second)
        assert running(site) == ["held"]
        assert len(site.events("WorkloadHeld")) == len(site.events("WorkloadReleased")) == 1

    sites.run(play, "a")


@LEADERS
def test_a_long_hold_stores_no_old_position(restarts, monkeypatch):
    async def play(site):
        first, _ = await site.train("first", 1, 8), await site.train("held", 1, 8)
        await use(site, controls.hold, "job/held")
        await site.train("later", 1, 8)
        await site.wait(120)
        await use(site, controls.hold, "job/held", restarts=restarts)
        await use(site, controls.release, "job/held")
        await end(site, first)
        assert running(site) == ["later"]

    monkeypatch.setattr(queue_places, "HOLD_COUNTS_S", 60.0)
    sites.run(play, "a")


@pytest.mark.parametrize("pods", [2, 3], ids=["starving", "a node is missing"])
@pytest.mark.long
def test_a_held_gang_reserves_and_requests_nothing(pods):
    def reasons(site):
        return {each["reason"] for pod in site.cluster.pods("large") for each in pod["status"]["conditions"]}

    async def play(site):
        await site.train("first", 1, 8)
        await site.train("large", pods, 8)
        await site.wait(130)
        await site.train("small", 1, 8, annotations={names.PREEMPTIBLE: "false"})
        assert ("small" in running(site), reasons(site)) == (pods == 3, {"Unschedulable"})
        await use(site, controls.hold, "job/large")
        assert (running(site), reasons(site)) == (["first", "small"], {"SchedulingGated"})
        assert not any(each.backfill_until for each in site.cluster.home.scheduler.loop.machine.reservation_debts)
        for name in ("a7", "a8", "a9"):
            node_pools.join(site.cluster, node_pools.new_node(name, "a"))
        await site.wait(20)
        assert "large" not in running(site)
        await use(site, controls.release, "job/large")
        assert running(site).count("large") == pods

    sites.run(play, "aa", patience_s=30)


def test_a_stop_gives_no_gang_what_another_had_reserved():
    async def play(site):
        await site.train("first", 1, 8)
        await site.train("large", 2, 8)
        await site.wait(130)
        await site.train("small", 1, 8, annotations={names.PREEMPTIBLE: "false"})
        await use(site, controls.stop, "", "")
        assert running(site) == ["first"]

    sites.run(play, "aa", patience_s=30)


@pytest.mark.parametrize("control", [(controls.hold, "job/urgent"), (controls.stop, "", "")], ids=["hold", "stop"])
@pytest.mark.long
def test_nobody_is_evicted_for_a_withheld_gang_even_after_notice(control):
    async def play(site):
        await site.train("low", 1, 8, annotations={names.NOTICE_PERIOD: "60s"})
        await site.train("urgent", 1, 8, priority=10)
        assert site.cluster.home.scheduler.loop.machine.notices.given
        await use(site, *control)
        await site.wait(100)
        assert running(site) == ["low"]
        assert not site.events("GangEvicted")

    sites.run(play, "a")


@pytest.mark.long
def test_any_workload_can_be_held():
    def pod(site, name, **metadata):
        spec = operator_manifests.template(1, restartPolicy="Never")["spec"] | site.gates()
        site.cluster.create("pods", {"metadata": {"name": name, "labels": {"gang": name}, **metadata}, "spec": spec})

    async def play(site):
        await custom_resources.install(site.cluster.home, jobsets.API, jobsets.KIND)
        await site.cluster.restart()
        first = await site.train("first", 1, 8)
        site.add_job(cases.Workload("staged", (1, 1), 1, run_s=9999))
        pod(site, "bare")
        uid = site.cluster.create("configmaps", {"metadata": {"name": "own"}})["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "own", "uid": uid, "controller": True}
        pod(site, "owned", ownerReferences=[owner])
        await site.train("sweep", 2, 1, completions=9)
        await site.serve("chat", 1)
        workloads = "jobset/staged", "pod/bare", "configmap/own", "Job.batch/sweep", "deployments/chat"
        for each in workloads:
            await use(site, controls.hold, each)
        await end(site, first)
        assert not running(site)
        for each in workloads:
            await use(site, controls.release, each)
        assert running(site) == ["bare", "chat", "owned", "staged", "staged", "sweep", "sweep"]
        for wrong in ("sweep", "job/", "job/..", "job/none", "nothing/sweep", "job/a/b"):
            with pytest.raises(scheduler_client.Refused):
                await use(site, controls.hold, wrong)

    sites.run(play, "a")


def test_the_pods_of_a_deleted_job_do_not_wait_for_it():
    async def play(site):
        owner = site.cluster.controller("batch/v1", "Job", "gone")
        metadata = {"name": "left", "labels": {"gang": "gone"}, "ownerReferences": [owner]}
        spec = operator_manifests.template(1, restartPolicy="Never")["spec"] | site.gates()
        site.cluster.create("pods", {"metadata": metadata, "spec": spec})
        await site.wait(100)
        assert status(site, "gone")["message"] == "Job default/gone is gone, so its remaining pods will not start"

    sites.run(play, "a")


def test_garbage_withholds_nothing():
    async def play(site):
        for name, spec in {
            "empty": {},
            "misspelt": {"tennant": "x"},
            "escape": {"cluster": True, "reason": "\x1b"},
        }.items():
            site.cluster.create(STOPS, {"metadata": {"name": name}, "spec": spec})
        site.cluster.create(OVERRIDES, {"metadata": {"name": "x"}, "spec": {"priority": "high"}})
        assert "check the spelling" in await use(site, controls.stop, "defualt", "")
        await site.train("job", 1, 8, annotations={names.HOLD: "maybe\x1b"})
        assert running(site) == ["job"]
        assert any("'maybe\\x1b' has no effect" in each for each in site.events("AnnotationNotRead"))

    sites.run(play, "a")


@LEADERS
def test_a_raised_job_preempts_lower_priorities(restarts):
    async def play(site):
        await site.train("first", 1, 8, ignores_disruptions=True)
        await site.train("second", 1, 8, priority=100, ignores_disruptions=True)
        await site.train("raised", 2, 8, annotations={names.EXPECTED_S: "21600"})
        await use(site, controls.set_priority, "job/raised", 100, restarts=restarts)
        assert not site.events("GangEvicted")
        await use(site, controls.set_priority, "job/raised", 1000, restarts=restarts)
        await site.wait(team_sites.SETTLE_S)
        assert running(site) == ["raised"] * 2

    sites.run(play, "aa")


@LEADERS
def test_a_lowered_job_is_not_preempted_and_an_override_ends_with_its_job(restarts):
    async def play(site):
        first = await site.train("first", 1, 8, priority=10)
        await site.train("high", 1, 8, priority=9)
        raised = await site.train("raised", 1, 8)
        await use(site, controls.set_priority, "job/first", -5, restarts=restarts)
        await use(site, controls.set_priority, "job/raised", 10, restarts=restarts)
        assert running(site) == ["first"]
        await end(site, first)
        await use(site, controls.set_priority, "job/raised", 10, restarts=restarts)
        assert running(site) == ["raised"]
        assert not site.events("GangEvicted")
        assert len(site.events("PriorityChanged", "raised")) == 1
        await end(site, raised)
        await site.train("raised", 1, 8)
        assert site.cluster.home.scheduler.loop.machine.queue.first_entry().gang.priority == 0
        await use(site, controls.set_priority, "job/high", 11)
        await site.wait(int(2 * orphaned_overrides.EVERY_S))
        assert [each["spec"]["priority"] for each in site.cluster.of(OVERRIDES)] == [11]
        await use(site, controls.set_priority, "job/high", None)
        assert not site.cluster.of(OVERRIDES)
        assert len(site.events("PriorityChanged", "high")) == 2

    sites.run(play, "a")


@pytest.mark.regression
@pytest.mark.parametrize(
    ("override", "victim", "spared"),
    [(("job/loan", 2000), "covered", "loan"), (("job/covered", -100), "loan", "covered")],
    ids=["raised", "lowered"],
)
@LEADERS
def test_only_a_higher_priority_changes_which_job_the_quota_covers(override, victim, spared, restarts):
    async def play(teams):
        await teams.job("covered", "vision", 1)
        await teams.job("loan", "vision", 1)
        await use(teams.site, controls.set_priority, *override, restarts=restarts)
        await teams.job("owner", "speech", 1)
        assert await teams.lost() == {victim}
        assert teams.running(spared, "owner") == [1, 1]

    team_sites.run(play, nodes=2, vision=8, speech=8)


@pytest.mark.parametrize("override", [("job/covered", 2000), ("job/urgent", -100)], ids=["raised", "lowered"])
def test_no_other_tenant_pays_for_a_job_that_a_priority_spares(override):
    async def play(teams):
        await teams.job("covered", "vision", 1)
        await teams.job("loan", "speech", 1)
        await teams.job("urgent", "vision", 1, priority=10, annotations={names.HOLD: "true"})
        await use(teams.site, controls.set_priority, *override)
        await use(teams.site, controls.release, "job/urgent")
        assert not await teams.lost()
        await use(teams.site, controls.set_priority, override[0], None)
        assert await teams.lost() == {"covered"}

    team_sites.run(play, nodes=2, vision=8, speech=0, idle=8)


def test_a_lowered_priority_does_not_widen_kueues_policy():
    admission = gangs.QueueAdmission("queue", policy=gangs.QueuePolicy(within_queue="LowerPriority"))
    gang = gangs.Gang("job", (gangs.Role("pods", 1, requests.PodRequest()),), admitted_by=admission)
    assert kueue_policies.allows_preemption(gang, replace(gang, priority=-5))
    assert not kueue_policies.allows_preemption(gang, gangs.with_priority_override(gang, -5))


@pytest.mark.regression
@pytest.mark.parametrize("kind", ["Job", "ConfigMap"])
def test_a_job_passes_no_stop_as_a_service_but_an_unknown_kind_may_be_replacing_its_replica(kind):
    async def play(site):
        template = operator_manifests.template(1, restartPolicy="Never")
        plural, api, body = ("jobs.batch", "batch/v1", {"spec": {"template": template}})
        if kind != "Job":
            plural, api, body = "configmaps", "v1", {}
        uid = site.cluster.create(plural, {"metadata": {"name": "own"}} | body)["metadata"]["uid"]
        await site.wait(20)
        await use(site, controls.stop, "", "")
        owner = {"apiVersion": api, "kind": kind, "name": "own", "uid": uid, "controller": True}
        metadata = {"name": "new", "labels": {"gang": "new"}, "ownerReferences": [owner]}
        metadata["annotations"] = {names.WORKLOAD_TYPE: "service"}
        site.cluster.create("pods", {"metadata": metadata, "spec": template["spec"] | site.gates()})
        await site.wait(20)
        assert running(site) == ([] if kind == "Job" else ["new"])
        await use(site, controls.resume, "")
        assert running(site) == ["new"]

    sites.run(play, "a")


@LEADERS
def test_a_stop_covers_descendants_and_ends_in_queue_order(restarts):
    async def play(site):
        tenant(site, "lab")
        ada, other = tenant(site, "ada", parent="lab"), tenant(site, "other")
        await use(site, controls.stop, "lab", "audit")
        await site.train("long", 1, 8, labels=ada, annotations={names.EXPECTED_S: "9000"})
        await site.train("short", 1, 8, labels=ada, annotations={names.EXPECTED_S: "600"})
        await site.train("free", 1, 8, labels=other)
        await use(site, controls.stop, "lab", "audit", restarts=restarts)
        assert running(site) == ["free"]
        assert "stopped for tenant lab (audit)" in status(site, "long")["message"]
        findings = [each async for each in document_findings.examine(site.cluster.home.api, "default")]
        assert [each.remedy for each in findings if each.verdict != "ok"] == ["kubectl muster resume lab"]
        with pytest.raises(scheduler_client.Refused, match="Still stopped: lab"):
            await use(site, controls.resume, "ada")
        await use(site, controls.resume, "lab")
        assert running(site) == ["free", "short"]
        assert len(site.events("StartsStopped")) == len(site.events("StartsResumed")) == 1

    sites.run(play, "aa")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("strategy", service_controllers.STRATEGIES)
@pytest.mark.long
def test_a_stop_leaves_what_runs_as_available_as_before(strategy, restarts):
    async def play(site, stops):
        chat, seen = await site.serve("chat", 1, 8, strategy=strategy), []
        job = await site.train("job", 2, 8, ignores_disruptions=True)
        if stops:
            await controls.stop(site.cluster.home.api, "", "")
            await controls.hold(site.cluster.home.api, "default", "job/job")
            site.add_service(service_controllers.Service("new", 1, 1))
        await site.wait(4)
        for change in (
            chat.restart,
            lambda: site.drain(*chat.nodes()),
            lambda: site.drain(job.running()[0]["spec"]["nodeName"]),
        ):
            change()
            for step in range(15):
                await site.wait(4)
                seen.append(running(site))
                if restarts and step == 2:
                    await site.cluster.restart()
        assert seen[-1] == ["chat", "job", "job"]
        return seen

    assert sites.run(lambda site: play(site, True), "aaaaaa") == sites.run(lambda site: play(site, False), "aaaaaa")


@pytest.mark.parametrize("notes", [{}, {names.MIN_MEMBER: "1"}], ids=["independent pods", "elastic gang"])
@pytest.mark.long
def test_a_sweep_runs_out_under_a_stop(notes):
    async def play(site):
        first = await site.train("first", 1, 8)
        sweep = await site.train("sweep", 3, 8, completions=5, run_s=100, annotations=notes)
        await use(site, controls.stop, "default", "")
        await end(site, first)
        assert running(site) == ["sweep"] * 2
        assert not notes or status(site, "sweep")["message"].startswith("its remaining pods are waiting")
        site.cluster.patch("pods", node_pools.name_of(sweep.running()[0]), {"status": {"phase": "Succeeded"}}, "status")
        await site.wait(20)
        assert running(site) == ["sweep"]
        await site.wait(60)
        assert not running(site)
        assert site.cluster.home.scheduler.loop.machine.snapshot.free_gpu_count == 24
        await use(site, controls.resume, "default")
        assert running(site) == ["sweep"] * 3

    sites.run(play, "aaa")


@LEADERS
def test_a_preempted_gang_does_not_return_during_a_hold(restarts):
    async def play(site):
        await site.train("low", 4, 2, ignores_disruptions=True)
        await use(site, controls.hold, "job/low")
        assert "affects neither running pods" in site.events("WorkloadHeld")[0]
        urgent = await site.train("urgent", 1, 8, priority=10)
        await site.wait(20)
        await end(site, urgent)
        await use(site, controls.hold, "job/low", restarts=restarts)
        await site.wait(100)
        assert (running(site), status(site, "low")["reason"]) == ([], "Held")
        await use(site, controls.release, "job/low")
        assert running(site) == ["low"] * 4

    sites.run(play, "a")


@pytest.mark.parametrize("without_capacity", [None, fake_kueue.kueue.RETRY])
async def test_kueue_gets_its_quota_back_from_a_held_workload(tmp_path, without_capacity):
    async with live.cluster(tmp_path) as home:
        await fake_kueue.install(home)
        await fake_kueue.set_without_capacity(home.api, without_capacity)
        await fake_kueue.job(home, "train", 2)
        await controls.hold(home.api, "default", "job/train")
        await home.start()
        await fake_kueue.admit(home, "train", 2)
        assert await fake_kueue.says(home, "train", "is on hold") == "Retry"
        assert not home.scheduler.loop.machine.is_tracking_gang("default/job-train")
        await controls.release(home.api, "default", "job/train")
        await fake_kueue.evict(home, "train")
        await fake_kueue.admit(home, "train", 2)
        await fake_kueue.state(home, "train", "Ready")
