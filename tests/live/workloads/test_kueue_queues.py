"""The real Kueue's queues on a device plugin: an empty pool, the order of Workloads, and an outage of Muster."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.kubectl import cli
from scheduler.programs.installation import connections
from tests.live import audit, queues, sites, teams, work
from tests.testbed import clusters
from tests.testbed.controllers import kueue, manifests
from tests.testbed.fleet import presets

FLEET = presets.Fleet("queues", ((presets.Rack("hgx-h100", 4),),), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        queues.start_kueue(made, frameworks=("batch/job",))  # first: Muster looks for new CRDs only twice a minute
        made.start(())
        yield made
        print(audit.replayed(made.audit))


async def create_queue(team: teams.Team, name: str, gpus: int, check: str = queues.CHECK, **labels: str) -> None:
    own = f"{team.name}-{name}"
    queue = kueue.cluster_queue_of(own, {queues.GPU: gpus}, check)
    queue["spec"]["queueingStrategy"] = "StrictFIFO"
    flavor = kueue.flavor(own) | {"spec": {"nodeLabels": labels}}
    await manifests.apply(team.api, [flavor, queue, kueue.local_queue(team.name, name, own)])


async def submit(team: teams.Team, name: str, pods: int, queue: str = "main") -> None:
    job = work.job(name, pods, labels={work.QUEUE_LABEL: queue} if queue else {})
    container = {"name": "main", "image": "none", "resources": {"limits": {queues.GPU: 8}}}
    job["spec"]["template"]["spec"] = {"containers": [container], "restartPolicy": "Never"}
    await team.apply(job)


async def pods_are(team: teams.Team, name: str, count: int, wanted: str) -> None:
    """Wait until a Job has so many pods that are "Bound", or whose condition PodScheduled has this reason."""

    def state(pod: JsonDict) -> list[str]:
        return (
            ["Bound"]
            if "nodeName" in pod["spec"]
            else [each.get("reason") for each in pod["status"].get("conditions", ())]
        )

    async def ask() -> bool:
        own = [pod for pod in await team.pods() if pod["metadata"]["labels"]["job-name"] == name]
        return sum(wanted in state(pod) for pod in own) == count

    await team.until(ask, 90)


async def workload_says(team: teams.Team, name: str, text: str) -> None:
    async def ask() -> bool:
        workloads = await team.list(kueue.VERSION, "workloads")
        return any(f"-{name}-" in each["metadata"]["name"] and text in str(each.get("status")) for each in workloads)

    await team.until(ask)


async def test_a_workload_for_an_empty_pool_asks_for_nodes(team: teams.Team) -> None:
    await create_queue(team, "main", 64, pool="on-demand")
    await submit(team, "queued", 2)
    await pods_are(team, "queued", 2, "Unschedulable")
    team.site.home.kubectl("label", "nodes", "--all", "pool=on-demand")
    await pods_are(team, "queued", 2, "Bound")


@pytest.mark.parametrize("quota", [32, 64])
async def test_a_small_workload_does_not_overtake_a_large_one(team: teams.Team, quota: int) -> None:
    await create_queue(team, "main", quota)
    await submit(team, "other", 1, queue="")
    await pods_are(team, "other", 1, "Bound")
    await submit(team, "large", 4)
    await team.phase("job-large", "Waiting")
    await submit(team, "small", 1)
    await (
        workload_says(team, "small", "insufficient unused quota") if quota == 32 else team.phase("job-small", "Waiting")
    )
    await team.delete(work.BATCH, "jobs", "other")
    await pods_are(team, "large", 4, "Bound")
    await team.delete(work.BATCH, "jobs", "large")
    await pods_are(team, "small", 1, "Bound")


async def test_one_command_lets_the_queues_run_while_muster_is_down(team: teams.Team) -> None:
    async def bypass(*options: str) -> None:
        assert await asyncio.to_thread(cli.main, ["bypass", f"--kubeconfig={team.site.home.kubeconfig}", *options]) == 0

    async def is_down() -> bool:
        return not await connections.has_leader(team.api, sites.SPACE)

    await create_queue(team, "main", 32)
    await create_queue(team, "retrying", 32, await queues.retrying_check(team))
    await submit(team, "other", 4, queue="")
    await pods_are(team, "other", 4, "Bound")
    await submit(team, "gated", 1, queue="")
    await pods_are(team, "gated", 1, "SchedulingGated")
    await submit(team, "refused", 1, "retrying")
    await workload_says(team, "refused", "Requeued")
    team.site.stop_muster()
    try:
        await team.delete(work.BATCH, "jobs", "other")
        await submit(team, "blocked", 1)
        await workload_says(team, "blocked", "Quota reserved")
        await team.until(is_down, 90)
        await bypass()
        for name in ("gated", "refused", "blocked"):
            await pods_are(team, name, 1, "Bound")
    finally:
        team.site.start_muster()
        await bypass("--undo")
    await workload_says(team, "blocked", "without this check")
    await submit(team, "later", 1)
    await workload_says(team, "later", "1 pod on")
    await team.bound(4)
