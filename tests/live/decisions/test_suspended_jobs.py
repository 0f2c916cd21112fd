"""The real Job and JobSet controllers count none of the pods that Muster evicts."""

import asyncio
import contextlib
import itertools
import os
import signal

import pytest

from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import names
from tests.live import doomed, queued_jobs, queues, sites, teams, watches, work
from tests.testbed import bodies
from tests.testbed.controllers import kueue, manifests

TENANTS = paths.of(names.API_VERSION, "tenants")


@contextlib.asynccontextmanager
async def sharing(team, gpus, own_gpus=0):
    """Let the team's namespace borrow beyond `own_gpus`, and yield the labels of the tenant that owns the GPUs."""
    top, owner = f"{team.name}-top", f"{team.name}-owner"
    specs = {
        top: {"quotas": [{"borrowingLimit": 0}]},
        team.name: {"parent": top, "namespaces": [team.name], "quotas": [{"nominal": own_gpus}]},
        owner: {"parent": top, "namespaces": [team.name], "quotas": [{"nominal": gpus}]},
    }
    for name, spec in specs.items():
        item = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}
        await team.api.create(TENANTS, item)

    async def are_in_force():
        return all(["used" in (await team.api.get(f"{TENANTS}/{name}")).get("status", {}) for name in specs])

    try:
        await team.until(are_in_force)
        with doomed.replaced(team.site, ()):
            yield {names.TENANT: owner}
    finally:
        for name in specs:
            await team.api.delete(f"{TENANTS}/{name}")


def without_retries(team, spec, **more):
    spec["template"].setdefault("metadata", {})["labels"] = {names.TENANT: team.name}
    return spec | {"backoffLimit": 0} | more


async def alive(team, prefix):
    return [pod for pod in await team.pods() if pod["metadata"]["name"].startswith(prefix) and teams.alive(pod)]


async def running(team, prefix, count):
    async def ask():
        own = await alive(team, prefix)
        return len(own) == count and all(pod["status"]["phase"] == "Running" for pod in own) and own

    return await team.until(ask, doomed.PATIENCE_S)


async def reclaim(team, labels, count, meanwhile=None):
    """Let the owner take its GPUs and give them back. Afterwards, `running` finds only replacements of the victims."""
    victims = {pod["metadata"]["uid"] for pod in await alive(team, "train")}

    async def are_evicted():
        return victims.isdisjoint(pod["metadata"]["uid"] for pod in await alive(team, "train"))

    pods = [work.pod(f"owner-{number}", labels=labels) for number in range(count)]
    await team.create(pods)
    if meanwhile:
        await meanwhile()
    await running(team, "owner", count)
    # The owner takes back a quota, not certain nodes, so it can run on other nodes before the victims are deleted.
    await team.until(are_evicted, doomed.PATIENCE_S)
    await give_back(team, pods)
    await team.until(lambda: are_gone(team, "owner"))


async def give_back(team, pods):
    for pod in pods:
        await team.delete("v1", "pods", pod["metadata"]["name"])


async def are_gone(team, prefix):
    return not any(pod["metadata"]["name"].startswith(prefix) for pod in await team.pods())


@contextlib.asynccontextmanager
async def watching_jobs(team):
    """Yield a list that collects every version of the team's Jobs. The block has to begin before any Job exists."""
    versions = []
    async with watches.watching(team.api, team.path(work.BATCH, "jobs"), lambda job, _: versions.append(job)):
        yield versions


async def uncounted(team, versions):
    """Check that no Job has counted a pod, and return how often each was suspended.

    Events cannot tell that: the Job controller records `Suspended` again whenever its write of the status has a conflict.
    """
    jobs = await team.list(work.BATCH, "jobs")
    assert [(job["status"].get("failed"), job["status"].get("succeeded")) for job in jobs] == [(None, None)] * len(jobs)
    assert not any(job["spec"]["suspend"] for job in jobs)

    async def has_caught_up():
        seen = {each["metadata"]["resourceVersion"] for each in versions}
        return all(job["metadata"]["resourceVersion"] in seen for job in jobs)

    def suspensions(name):
        states = [each["spec"]["suspend"] for each in versions if each["metadata"]["name"] == name]
        return sum(is_suspended for is_suspended, _ in itertools.groupby(states))

    await team.until(has_caught_up)
    return {job["metadata"]["name"]: suspensions(job["metadata"]["name"]) for job in jobs}


@pytest.mark.proof
@pytest.mark.floor
async def test_a_job_without_retries_is_reclaimed_three_times_and_completes(team):
    async with sharing(team, 16) as owner, watching_jobs(team) as jobs:
        await team.apply(work.job("train", 2) | {"spec": without_retries(team, work.job_spec(2))})
        await running(team, "train", 2)
        await reclaim(team, owner, 2)
        await running(team, "train", 2)
        for point in ("job-suspended", "pod-marked"):
            doom = doomed.Doom(team, point)
            doom.start()

            async def take_over(doom=doom):
                await doom.died()
                doomed.run(team.site)

            await reclaim(team, owner, 2, take_over)
            pods = await running(team, "train", 2)
        assert await uncounted(team, jobs) == {"train": 3}, "the last leader found only marked pods, and suspended it"
        for pod in pods:
            path = team.path("v1", "pods", pod["metadata"]["name"], "status")
            await team.api.patch(path, {"status": {"phase": "Succeeded"}})
        team.kubectl("wait", "--for=condition=Complete", "job/train", "--timeout=60s")


@pytest.mark.regression
async def test_jobs_that_an_eviction_would_end_wait_for_their_quota_while_an_ordinary_one_borrows(team):
    rule = {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}
    at_risk = {
        "queue": {"parallelism": 2, "completions": None, "completionMode": "NonIndexed"},
        "rule": {"podFailurePolicy": {"rules": [rule]}},
        "deadline": {"activeDeadlineSeconds": 7200},
    }
    async with sharing(team, 8, own_gpus=8) as owner:
        await team.create([work.pod("first", labels={names.TENANT: team.name})])
        await running(team, "first", 1)
        for name, fields in (at_risk | {"train": {}}).items():
            await team.apply(work.job(name, 1) | {"spec": without_retries(team, work.job_spec(1), **fields)})
        await running(team, "train", 1)
        await reclaim(team, owner, 1)
        await running(team, "train", 1)
        waiting = [pod for name in at_risk for pod in await alive(team, name)]
        assert [pod["spec"].get("nodeName") for pod in waiting] == [None] * 4
        assert not any(job["status"].get("failed") for job in await team.list(work.BATCH, "jobs"))


@pytest.mark.regression
@pytest.mark.parametrize("succeeded", [0, 1])
async def test_a_work_queue_without_a_quota_never_completes_without_the_work_of_an_evicted_pod(team, succeeded):
    queue = {"parallelism": 2, "completions": None, "completionMode": "NonIndexed"}
    async with sharing(team, 16) as owner:
        await team.apply(work.job("train", 1) | {"spec": without_retries(team, work.job_spec(1), **queue)})
        await running(team, "train", 2)
        for pod in (await alive(team, "train"))[:succeeded]:
            done = '{"status": {"phase": "Succeeded"}}'
            team.kubectl("patch", "pod", pod["metadata"]["name"], "--subresource=status", "--patch", done)
            team.kubectl("wait", "--for=jsonpath={.status.succeeded}=1", "job/train", "--timeout=60s")
        await reclaim(team, owner, 2)
        if succeeded:
            team.kubectl("wait", "--for=condition=Failed", "job/train", "--timeout=60s")
        else:
            await running(team, "train", 2)


@pytest.mark.regression
async def test_a_hook_of_argo_cd_gets_no_condition_and_the_job_of_a_resubmitted_flow_fails(team):
    async with sharing(team, 16) as owner:
        hook = work.job("train-hook", 1, annotations={"argocd.argoproj.io/hook": "PreSync"})
        flow = work.job("train-flow", 1, labels={"prefect.io/flow-run-id": "1"})
        for job in (hook, flow):
            await team.apply(job | {"spec": without_retries(team, job["spec"])})
        await running(team, "train", 2)
        await reclaim(team, owner, 2)
        await running(team, "train-hook", 1)
        team.kubectl("wait", "--for=condition=Failed", "job/train-flow", "--timeout=60s")
        status = (await team.get(work.BATCH, "jobs", "train-hook"))["status"]
        assert (status.get("conditions"), status.get("failed"), await alive(team, "train-flow")) == (None, None, [])


@pytest.mark.parametrize("policy", ["TerminatingOrFailed", "Failed"])
async def test_a_job_without_retries_replaces_a_pod_only_when_it_has_ended(team, policy):
    spec = without_retries(team, work.job_spec(1), podReplacementPolicy=policy)
    async with sharing(team, 8) as owner, watching_jobs(team) as jobs:
        await team.apply(work.job("train", 1) | {"spec": spec})
        [old] = await running(team, "train", 1)

        async def has(**wanted):
            job = await team.get(work.BATCH, "jobs", "train")
            return wanted.items() <= (job["spec"] | job["status"]).items()

        with slow_to_end(team):
            await team.create([work.pod("owner", labels=owner)])
            await team.until(lambda: has(terminating=1, suspend=False))
            await asyncio.sleep(3)
            assert {pod["metadata"]["name"] for pod in await team.pods()} == {"owner", old["metadata"]["name"]}
        await team.until(lambda: has(active=1, podReplacementPolicy=policy), doomed.PATIENCE_S)
        assert await uncounted(team, jobs) == {"train": 1}


@contextlib.contextmanager
def slow_to_end(team):
    """Pause the simulated kubelets during the block, so that deleted pods keep running."""
    pid = team.site.home.parts.parts["kwok"].pid
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def jobset(team, shape):
    """Return a JobSet of two Jobs with one pod each. In the shape `leader`, the first stage requests no GPUs."""
    first, second = (without_retries(team, work.job_spec(1)) for _ in range(2))
    if shape == "leader":
        first["template"]["spec"] = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "none"}]}
    order = {} if shape == "one gang" else {"startupPolicy": {"startupPolicyOrder": "InOrder"}}
    return work.jobset("train", {"first": first, "second": second}, **order)


@pytest.mark.floor
@pytest.mark.parametrize("shape", ["one gang", "leader", "stages"])
async def test_a_jobset_without_restarts_comes_back_whole(team, shape):
    async with sharing(team, 16) as owner, watching_jobs(team) as jobs:
        await team.apply(jobset(team, shape))
        await running(team, "train", 2)
        await reclaim(team, owner, 2)
        await running(team, "train", 2)
        suspensions = await uncounted(team, jobs)
        assert shape == "stages" or suspensions == {"train-first-0": 1, "train-second-0": 1}


async def test_kueue_requeues_a_jobset_with_claims_also_for_a_new_leader(team):
    queue = kueue.cluster_queue_of(team.name, {"cpu": 64, "memory": "64Gi", "muster.dev/gpu": 16}, queues.CHECK)
    await manifests.apply(team.api, [kueue.flavor(team.name), queue, kueue.local_queue(team.name, "main", team.name)])
    item = jobset(team, "one gang")
    item["metadata"]["labels"] = queues.QUEUED

    async def is_off_the_clock():
        [workload] = await team.list(kueue.VERSION, "workloads")
        return "Admitted" not in queued_jobs.true(workload) and await are_gone(team, "train")

    async with sharing(team, 16) as owner, watching_jobs(team) as jobs:
        await team.apply(item)
        for point in ("", "pod-marked"):
            await running(team, "train", 2)
            doom = doomed.Doom(team, point)
            if point:
                doom.start()

            async def meanwhile(doom=doom):
                if doom.point:
                    await doom.died()
                    doomed.run(team.site)
                await team.until(is_off_the_clock, doomed.PATIENCE_S)

            await reclaim(team, owner, 2, meanwhile)
        await running(team, "train", 2)
        assert len(await uncounted(team, jobs)) == 2


async def test_no_job_of_a_jobset_counts_a_pod_once_the_first_can_stop(team):
    async with sharing(team, 16) as owner, watching_jobs(team) as jobs:
        await team.apply(jobset(team, "one gang"))
        await running(team, "train", 2)
        doom = doomed.Doom(team, "pod-untracked:2")
        doom.start()

        async def crash():
            await doom.died()
            assert not (await team.get(work.JOBSET, "jobsets", "train"))["spec"].get("suspend")
            path = team.path("v1", "pods", (await running(team, "train", 2))[-1]["metadata"]["name"], "status")
            await team.api.patch(path, {"status": {"phase": "Failed"}})
            doomed.run(team.site)

        await reclaim(team, owner, 2, crash)
        await running(team, "train", 2)
        assert len(await uncounted(team, jobs)) == 2


@pytest.mark.parametrize("pods", [1, 2], ids=["one pod", "whole"])
async def test_exit_code_0_on_sigterm_completes_nothing(real_team, pods):
    team, ignores = real_team, {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
    spec = work.job_spec(2) | {"template": {"spec": bodies.pod("", template="eight")["spec"]}}
    notes = {names.MIN_MEMBER: "1"} if pods == 1 else {}
    job = work.job("train", 2, annotations=notes) | {"spec": without_retries(team, spec, podFailurePolicy=ignores)}
    async with sharing(team, 16) as owner, watching_jobs(team) as jobs:
        try:
            await team.apply(job)
            await running(team, "train", 2)
            together = {names.GANG_NAME: "owner", names.GANG_SIZE: str(pods)}
            owners = [bodies.pod(f"owner-{number}", template="eight") for number in range(pods)]
            await team.create(
                pod | {"metadata": pod["metadata"] | {"labels": owner, "annotations": together}} for pod in owners
            )
            await running(team, "owner", pods)
            await give_back(team, owners)
            await running(team, "train", 2)
            assert await uncounted(team, jobs) == {"train": pods - 1}
        finally:
            team.kubectl("delete", "jobs,pods", "--all")


@pytest.mark.floor
async def test_the_scheduler_may_only_suspend_and_resume_its_own(team):
    await team.apply(work.job("paused", 1) | {"spec": work.job_spec(1) | {"suspend": True}}, work.job("plain", 1))
    annotated = {"metadata": {"annotations": {names.SUSPENDED_FOR: "PreemptedByPriority"}}}
    refused = [
        ("plain", {"spec": {"parallelism": 5}}, "no field"),
        ("plain", {"spec": {"activeDeadlineSeconds": 5}}, "no field"),
        ("plain", {"spec": {"podReplacementPolicy": "Failed"}}, "no field"),
        ("paused", {"spec": {"suspend": False}}, "resume only"),
        ("paused", annotated, "resume only"),
    ]
    async with await client.Client.connect(team.site.home.folder / f"{sites.NAME}.kubeconfig") as muster:
        await muster.patch(
            team.path(work.BATCH, "jobs", "plain"), annotated | {"spec": {"suspend": True}}, dryRun="All"
        )
        for name, change, why in refused:
            with pytest.raises(errors.ApiError, match=why):
                await muster.patch(team.path(work.BATCH, "jobs", name), change)
