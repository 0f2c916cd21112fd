"""One table of scenarios, with the same manifests, whoever serves the GPUs: device plugin, NVIDIA's slices, Muster's driver.

The manifests say nvidia.com/gpu and have no toleration, and the nodes have the taint that clouds give them.
"""

import collections
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims, names
from tests.live import audit, jobset_policies, queues, sites, teams, work
from tests.testbed import clusters
from tests.testbed.controllers import kueue, manifests
from tests.testbed.fleet import nodes, presets

DRIVERS = presets.DEVICE_PLUGIN, "gpu.nvidia.com", claims.DRIVER
RACKS = (presets.Rack("hgx-h100", 3),) * 2
FIRST_RACK, SECOND_RACK = "e2e-b00-r00", "e2e-b00-r01"
HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}


@pytest.fixture(scope="module", params=DRIVERS)
def site(request: pytest.FixtureRequest, set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    """Two racks of three machines with eight GPUs."""
    device_class = "" if request.param == presets.DEVICE_PLUGIN else request.param
    claimed = [f"--extended-resources={queues.GPU}={device_class}"] if device_class else []
    with sites.temporary(set_up_cluster, presets.Fleet("e2e", (RACKS,), request.param)) as made:
        made.start((), "--preempt=execute", *claimed)
        made.home.kubectl("taint", "nodes", "--all", f"{queues.GPU}=present:NoSchedule")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture(scope="module")
def with_kueue(site: sites.Site) -> None:
    """Start the real Kueue with the configuration for the site's driver."""
    device_class = "" if site.fleet.driver == presets.DEVICE_PLUGIN else site.fleet.driver
    queues.start_kueue(site, device_class, ("batch/job",))


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api:
        await manifests.apply(api, [HIGH])
        async with teams.Team.open(site, api) as opened:
            yield opened
            await gpus_are_given_out_once(opened)


def job(name: str, pods: int, notes: JsonDict | None = None, labels: JsonDict | None = None, **spec) -> JsonDict:
    """Return a Job whose pods each take a whole machine."""
    made = work.job(name, pods, notes=notes, labels=labels or {})
    container = {"name": "main", "image": "none", "resources": {"limits": {queues.GPU: 8}}}
    made["spec"] |= jobset_policies.SURVIVES
    made["spec"]["template"]["spec"] = {
        "containers": [container],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        **spec,
    }
    return made


async def pods_of(team: teams.Team, name: str) -> list[JsonDict]:
    pods = await team.pods()
    return [pod for pod in pods if teams.alive(pod) and pod["metadata"]["labels"].get("job-name") == name]


async def runs(team: teams.Team, name: str, count: int, without: str = "") -> list[JsonDict]:
    """Wait until a Job has so many bound pods, none of them with the UID `without`, and Muster says that it runs."""

    async def ask() -> list[JsonDict]:
        bound = [pod for pod in await pods_of(team, name) if pod["spec"].get("nodeName")]
        return bound if len(bound) == count and without not in uids(bound) else []

    pods = await team.until(ask, 60)
    await team.phase(f"job-{name}", "Running")
    return pods


async def waits_whole(team: teams.Team, name: str, count: int) -> str:
    """Wait until a Job has all its pods and Muster holds them, and return why."""

    async def ask() -> str:
        pods, status = await pods_of(team, name), ((await team.placement(f"job-{name}")) or {}).get("status") or {}
        if len(pods) != count or status.get("phase") != "Waiting" or not status.get("message"):
            return ""
        assert all(pod["spec"].get("schedulingGates") == [{"name": names.GATE}] for pod in pods)
        return status["message"]

    return await team.until(ask, 60)


def uids(pods: list[JsonDict]) -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods}


async def gpus_are_given_out_once(team: teams.Team) -> None:
    """Check the pods that are left: a machine each, with a claim for all its GPUs exactly where a DRA driver serves it."""
    bound = {
        pod["metadata"]["name"]: pod for pod in await team.pods() if teams.alive(pod) and "nodeName" in pod["spec"]
    }
    assert set(collections.Counter(pod["spec"]["nodeName"] for pod in bound.values()).values()) == {1}
    devices = await team.devices()
    for name, pod in bound.items():
        limits = pod["spec"]["containers"][0]["resources"].get("limits", {})
        if team.site.fleet.driver == presets.DEVICE_PLUGIN:
            assert limits == {queues.GPU: "8"} and not devices
        else:
            assert sorted(devices[name]) == [f"{pod['spec']['nodeName']}/gpu-{index}" for index in range(8)]


@pytest.mark.proof
async def test_a_gang_starts_whole_and_the_next_waits_whole(team: teams.Team) -> None:
    await team.apply(job("first", 4))
    await runs(team, "first", 4)
    await team.apply(job("second", 3))
    assert "lacks 8 GPUs" in await waits_whole(team, "second", 3)
    await team.delete(work.BATCH, "jobs", "first")
    await runs(team, "second", 3)


async def test_a_gang_of_higher_priority_preempts_one_whole_gang(team: teams.Team) -> None:
    await team.apply(job("left", 3, work.IN_ONE_RACK), job("right", 3, work.IN_ONE_RACK))
    before = {name: uids(await runs(team, name, 3)) for name in ("left", "right")}
    await team.apply(job("urgent", 2, priorityClassName="high"))
    await runs(team, "urgent", 2)
    left = {name: len(own & uids(await pods_of(team, name))) for name, own in before.items()}
    assert sorted(left.values()) == [0, 3]
    victim = min(left, key=left.get)
    await waits_whole(team, victim, 3)
    await team.delete(work.BATCH, "jobs", "urgent")
    await runs(team, victim, 3)


async def test_a_lost_pod_is_replaced_in_its_rack_while_the_others_run_on(team: teams.Team) -> None:
    await team.apply(job("train", 2, work.IN_ONE_RACK))
    lost, survivor = await runs(team, "train", 2)
    node = lost["spec"]["nodeName"]
    team.site.home.kubectl("drain", node, "--timeout=120s")
    try:
        pods = await runs(team, "train", 2, without=lost["metadata"]["uid"])
    finally:
        team.site.home.kubectl("uncordon", node)
    assert survivor["metadata"]["uid"] in uids(pods) and node not in {pod["spec"]["nodeName"] for pod in pods}
    assert len(await team.racks(pods)) == 1


async def is_held(team: teams.Team, name: str, text: str) -> None:
    """Wait until Kueue's Workload for a Job says why it is not admitted, and check that the Job has no pods."""

    async def says() -> bool:
        workloads = await team.list(kueue.VERSION, "workloads")
        return any(f"-{name}-" in each["metadata"]["name"] and text in str(each.get("status")) for each in workloads)

    await team.until(says)
    assert not await pods_of(team, name)


@pytest.mark.usefixtures("with_kueue")
async def test_kueue_admits_gangs_by_its_quota(team: teams.Team) -> None:
    await queues.create(team, 24)
    await team.apply(job("first", 2, labels=queues.QUEUED))
    await runs(team, "first", 2)
    await team.apply(job("second", 2, labels=queues.QUEUED))
    await is_held(team, "second", f"insufficient unused quota for {queues.GPU}")
    await team.delete(work.BATCH, "jobs", "first")
    await runs(team, "second", 2)


@pytest.mark.usefixtures("with_kueue")
async def test_a_gang_of_a_queue_with_a_topology_gets_one_rack(team: teams.Team) -> None:
    await queues.create(team, 96, {nodes.FLEET_LABEL: "e2e"})
    await team.apply(job("blocker", 1, nodeSelector={work.RACK: FIRST_RACK}))
    await runs(team, "blocker", 1)
    await team.apply(job("train", 3, queues.IN_ONE_RACK, queues.QUEUED))
    assert await team.racks(await runs(team, "train", 3)) == {SECOND_RACK}
    await team.apply(job("wide", 4, queues.IN_ONE_RACK, queues.QUEUED))
    # With the plugin Kueue sees the GPUs of the nodes and refuses by itself; else Muster's check does.
    on_plugin = team.site.fleet.driver == presets.DEVICE_PLUGIN
    await is_held(team, "wide", "allows to fit only" if on_plugin else "no rack can hold")
