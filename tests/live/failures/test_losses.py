"""What users, drivers and machines do to gangs that run; afterwards nothing is held by nobody.

Each test ends with Muster's own account, in which nothing may be left, and with one gang that needs every device of the
fleet: whatever leaked, in the API or in Muster's memory, would keep it waiting.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import sites, teams, work
from tests.live.jobset_policies import WHOLE
from tests.testbed.fleet import create

SICK = {"key": "gpu.muster.dev/unhealthy", "effect": "NoExecute"}
ATTEMPT = "jobset.sigs.k8s.io/restart-attempt"
GPUS = "muster_gpus"
HELD = ("muster_gangs", "muster_reserved_gpus", "muster_shared_devices")


@pytest.fixture
async def after(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team after whose test nothing is held, and all devices of the fleet can be given away at once."""
    yield team
    await team.empty()
    await team.until(lambda: asyncio.sleep(0, idle(team.site)))
    await team.apply(work.jobset("whole", WHOLE))
    await team.bound(12)
    given = [row for rows in (await team.devices()).values() for row in rows]
    assert len(given) == len(set(given)) == 80


def idle(site: sites.Site) -> bool:
    """Return whether Muster follows no gang, holds no device and knows of none that two claims have."""
    samples = site.metrics()
    held = [
        sample
        for sample in samples
        if sample.name in HELD or (sample.name == GPUS and sample.labels["state"] != "free")
    ]
    assert {sample.name for sample in held} == {*HELD, GPUS}
    free = sum(sample.value for sample in samples if sample.name == GPUS and sample.labels["state"] == "free")
    return free == 80 and not any(sample.value for sample in held)


async def running(team: teams.Team, pods: int = 3) -> dict[str, JsonDict]:
    """Have a Job run in one rack."""
    await team.apply(work.job("train", pods, notes=work.IN_ONE_RACK))
    return await team.bound(pods)


async def whole(team: teams.Team, count: int, other_than: str = "") -> dict[str, JsonDict]:
    """Wait until a gang runs whole in one rack, without a pod that it had."""

    async def ask() -> bool:
        pods = [pod for pod in await team.pods() if teams.alive(pod)]
        uids = {pod["metadata"]["uid"] for pod in pods}
        return len(pods) == count and other_than not in uids and all(pod["spec"].get("nodeName") for pod in pods)

    await team.until(ask)
    pods = await team.bound(count)
    assert len(await team.racks(pods.values())) == 1
    assert len({pod["spec"]["nodeName"] for pod in pods.values()}) == count
    return pods


async def test_a_claim_that_is_deleted_under_a_running_pod_stays_until_the_pod_ends(after: teams.Team) -> None:
    pods = await running(after)
    [claim] = await after.claims_of(next(iter(pods)))
    await after.api.delete(after.path(paths.RESOURCE, "resourceclaims", claim["metadata"]["name"]))
    assert len(await after.devices()) == 3
    await after.phase("job-train", "Running")


async def test_a_gang_that_waits_without_a_claim_runs_when_its_pod_is_made_anew(after: teams.Team) -> None:
    """Kubernetes makes a claim from a template once: without it the pod has no future, and nobody gets devices."""
    await after.create(work.gang("first", 8))
    await after.bound(8)
    second = work.gang("second", 2)
    await after.create(second)
    await after.phase("gang-second", "Waiting")
    [claim] = await after.claims_of("second-0")
    await after.api.delete(after.path(paths.RESOURCE, "resourceclaims", claim["metadata"]["name"]))
    for i in range(8):
        await after.api.delete(after.path("v1", "pods", f"first-{i}"), grace_s=0)
    await after.passed_over("second-0", "second-1")
    assert await after.devices() == {}
    await after.api.delete(after.path("v1", "pods", "second-0"), grace_s=0)
    await after.create(second[:1])
    await after.bound(2)


async def test_a_namespace_that_is_deleted_gives_everything_back(after: teams.Team) -> None:
    other = teams.Team(after.site, after.api, f"{after.name}-gone")
    await other.found()
    await other.apply(work.jobset("train", {"workers": work.job_spec(4)}))
    await other.bound(4)
    await other.create(work.gang("huge", 8))
    await other.phase("jobset-train", "Running")
    await other.phase("gang-huge", "Waiting")
    path = paths.of("v1", "namespaces", "", other.name)
    await after.api.delete(path)

    async def gone() -> bool:
        try:
            await after.api.get(path)
        except errors.ApiError as error:
            return error.missing
        return False

    await after.until(gone, 60)


async def test_a_jobset_that_restarts_runs_whole_again(after: teams.Team) -> None:
    workers = work.job_spec(4, notes=work.IN_ONE_RACK) | {"backoffLimit": 0}
    await after.apply(work.jobset("train", {"workers": workers}, failurePolicy={"maxRestarts": 1}))
    pods = await after.bound(4)
    name = next(iter(pods))

    async def runs() -> bool:  # a kubelet that has not reported yet would write over the failure
        pod = await after.api.get(after.path("v1", "pods", name))
        return pod["status"].get("phase") == "Running"

    await after.until(runs)
    await after.api.patch(after.path("v1", "pods", name, "status"), {"status": {"phase": "Failed"}})

    async def restarted() -> bool:
        pods = [pod for pod in await after.pods() if teams.alive(pod)]
        attempts = {pod["metadata"]["labels"][ATTEMPT] for pod in pods}
        return len(pods) == 4 and attempts == {"1"} and all(pod["spec"].get("nodeName") for pod in pods)

    await after.until(restarted)
    await whole(after, 4)
    now = await after.planned("jobset-train", 4)
    assert not {pod["metadata"]["uid"] for pod in now} & {pod["metadata"]["uid"] for pod in pods.values()}


async def test_a_jobset_that_is_suspended_gives_its_devices_back_and_takes_others_later(after: teams.Team) -> None:
    path = after.path(work.JOBSET, "jobsets", "train")
    await after.apply(work.jobset("train", {"workers": work.job_spec(4, notes=work.IN_ONE_RACK)}))
    await after.bound(4)
    await after.api.patch(path, {"spec": {"suspend": True}})
    await after.until(after.nothing)
    await after.create(work.gang("other", 6))
    await after.bound(6)
    await after.api.patch(path, {"spec": {"suspend": False}})
    await after.phase("jobset-train", "Waiting")
    for i in range(6):
        await after.api.delete(after.path("v1", "pods", f"other-{i}"), grace_s=0)
    await whole(after, 4)


async def test_a_jobset_is_scaled_by_another_in_its_place(after: teams.Team) -> None:
    """JobSet 0.12 refuses other sizes, also while it is suspended; nothing moves then. Users delete it and apply anew."""
    path = after.path(work.JOBSET, "jobsets", "train")
    notes = work.IN_ONE_RACK
    await after.apply(work.jobset("train", {"workers": work.job_spec(2, notes=notes)}))
    before = await after.planned("jobset-train", 2)
    for change in ({"replicas": 2}, {"template": {"spec": work.job_spec(4, notes=notes)}}):
        larger = (await after.api.get(path))["spec"]["replicatedJobs"]
        larger[0] |= change
        with pytest.raises(errors.ApiError, match="immutable"):
            await after.api.patch(path, {"spec": {"replicatedJobs": larger}})
        with pytest.raises(errors.ApiError, match="immutable"):
            await after.api.patch(path, {"spec": {"replicatedJobs": larger, "suspend": True}})
    assert await uids(after, "jobset-train") == [pod["metadata"]["uid"] for pod in before]
    for size in (4, 1):
        await after.delete(work.JOBSET, "jobsets", "train")
        await after.until(after.nothing)
        await after.apply(work.jobset("train", {"workers": work.job_spec(size, notes=notes)}))
        assert len(await after.racks(await after.planned("jobset-train", size))) == 1


async def test_a_leader_worker_set_gets_more_replicas_and_fewer(after: teams.Team) -> None:
    path = after.path(work.LWS, "leaderworkersets", "decode")
    await after.apply(work.leader_worker_set("decode", 2, notes=work.IN_ONE_RACK))
    first = await after.planned("lws-decode-0", 2)
    await after.api.patch(path, {"spec": {"replicas": 3}})
    for group in (1, 2):
        assert len(await after.racks(await after.planned(f"lws-decode-{group}", 2))) == 1
    assert await uids(after, "lws-decode-0") == [pod["metadata"]["uid"] for pod in first], (
        "a replica that ran was moved"
    )
    await after.api.patch(path, {"spec": {"replicas": 1}})
    for group in (1, 2):
        await after.until(lambda group=group: absent(after, f"lws-decode-{group}"))
    await after.bound(2)
    assert await uids(after, "lws-decode-0") == [pod["metadata"]["uid"] for pod in first]
    await after.until(lambda: only(after, first))


async def uids(team: teams.Team, placement: str) -> list[str]:
    """Return the pods of a gang that runs, in rank order."""
    return [pod["metadata"]["uid"] for pod in await team.planned(placement, 2)]


async def absent(team: teams.Team, placement: str) -> bool:
    return await team.placement(placement) is None


async def only(team: teams.Team, pods: list[JsonDict]) -> bool:
    """Return whether nobody but some pods has devices."""
    return set(await team.devices()) == {pod["metadata"]["name"] for pod in pods}


@pytest.mark.regression
async def test_a_job_grows_and_shrinks(after: teams.Team) -> None:
    path = after.path(work.BATCH, "jobs", "train")
    before = await running(after, pods=2)
    await after.api.patch(path, {"spec": {"parallelism": 4, "completions": 4}})
    pods = await whole(after, 4)
    for name, pod in before.items():
        assert pods[name]["spec"]["nodeName"] == pod["spec"]["nodeName"], "a pod that ran was moved"
    await after.api.patch(path, {"spec": {"parallelism": 1, "completions": 1}})
    await after.bound(1)

    async def small() -> bool:
        placement = await after.placement("job-train")
        return len(placement["spec"]["plan"]["pods"]) == 1

    await after.until(small)


@pytest.mark.regression
async def test_a_device_that_its_driver_taints_is_left_and_the_gang_goes_on(after: teams.Team) -> None:
    if after.site.home.kubernetes.minor < 36:
        pytest.skip("device taints are off before 1.36")
    pods = await plain(after)
    node = pods["train-0"]["spec"]["nodeName"]
    path, devices = await slice_of(after, node, "gpu-3")
    try:
        tainted = [device | {"taints": [SICK]} if device["name"] == "gpu-3" else device for device in devices]
        await after.api.patch(path, {"spec": {"devices": tainted}})
        await after.until(lambda: gone(after, "train-0"))
        await after.create(work.gang("train", 3, notes=work.IN_ONE_RACK)[:1])
        now = await whole(after, 3)
        assert now["train-0"]["spec"]["nodeName"] != node
        for name in ("train-1", "train-2"):
            assert now[name]["metadata"]["uid"] == pods[name]["metadata"]["uid"], "a pod that ran well was moved"
    finally:
        await after.api.patch(path, {"spec": {"devices": devices}})


@pytest.mark.regression
@pytest.mark.floor
@pytest.mark.parametrize("pods", [3, 4], ids=["beside a spare machine", "in a full rack"])
async def test_a_node_that_is_deleted_under_a_gang_takes_its_pod_along_or_all(after: teams.Team, pods: int) -> None:
    """Inside the rack there is a fourth machine: only for a gang that has all four nothing is left but to leave."""
    made = work.gang("train", pods, notes=work.IN_ONE_RACK)
    await after.create(await teams.controlled(after, made) if pods == 4 else made)
    before = await after.bound(pods)
    uids, node = {pod["metadata"]["uid"] for pod in before.values()}, before["train-0"]["spec"]["nodeName"]
    await teams.remove(after, node)
    try:
        for lost in made[:1] if pods == 3 else made:
            name = lost["metadata"]["name"]
            await after.until(lambda name=name: going(after, name))
            with contextlib.suppress(errors.ApiError):  # what the garbage collector of pods does after a minute
                await after.api.delete(after.path("v1", "pods", name), grace_s=0)
        await after.create(made[:1] if pods == 3 else made)
        now = await whole(after, pods, before["train-0"]["metadata"]["uid"])
        assert node not in {pod["spec"]["nodeName"] for pod in now.values()}
        stayed = uids & {pod["metadata"]["uid"] for pod in now.values()}
        assert len(stayed) == (2 if pods == 3 else 0)
        await after.event_notes("PodsReplaced" if pods == 3 else "GangEvicted")
        reasons = {reason for _, reason, _ in after.events()}
        assert "GangRolledBack" not in reasons, "pods that were about to go were planned again"
    finally:
        await create.create(after.api, sites.FLEET, after.site.home.kubernetes.minor)


async def plain(team: teams.Team) -> dict[str, JsonDict]:
    """Have three plain pods run in one rack, which has a fourth machine."""
    await team.create(work.gang("train", 3, notes=work.IN_ONE_RACK))
    return await team.bound(3)


async def gone(team: teams.Team, pod: str) -> bool:
    return await team.get("v1", "pods", pod) is None


async def going(team: teams.Team, pod: str) -> bool:
    item = await team.get("v1", "pods", pod)
    return item is None or "deletionTimestamp" in item["metadata"]


async def slice_of(team: teams.Team, node: str, device: str) -> tuple[str, list[JsonDict]]:
    """Return the path and the devices of the slice that publishes a device of a node."""
    collection = paths.of(paths.RESOURCE, "resourceslices")
    for item in (await team.api.list(collection))[0]:
        devices = item["spec"].get("devices") or []
        if item["spec"].get("nodeName") == node and any(each["name"] == device for each in devices):
            return f"{collection}/{item['metadata']['name']}", devices
    raise LookupError(f"no slice of {node} has {device}")
