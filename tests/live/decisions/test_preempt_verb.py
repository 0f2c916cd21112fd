"""kube-scheduler's own preemption beside Muster: it may have a whole gang or none of it, and makes room for gangs too."""

import contextlib
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import sites, teams, work

HOSTNAME = "kubernetes.io/hostname"


@contextlib.asynccontextmanager
async def priority_class(team: teams.Team, value: int = 1_000_000) -> AsyncIterator[str]:
    """Make a priority class, one that outranks everything unless told; yields its name."""
    path, name = paths.of("scheduling.k8s.io/v1", "priorityclasses"), f"{team.name}-class"
    await team.api.create(path, {"metadata": {"name": name}, "value": value})
    try:
        yield name
    finally:
        await team.api.delete(f"{path}/{name}")


async def filling(team: teams.Team, name: str, node: str, priority: str, marked: bool = False) -> JsonDict:
    """Return a pod without claims that needs all the CPU of a node but half of one; `marked` as those with claims are."""
    item = await team.api.get(paths.of("v1", "nodes", "", node))
    cpu = int(item["status"]["allocatable"]["cpu"]) * 1000 - 500
    made = work.pod(name, priorityClassName=priority, nodeSelector={HOSTNAME: item["metadata"]["labels"][HOSTNAME]})
    del made["spec"]["resourceClaims"]
    mark = {names.SCORED: "0"} if marked else {}
    made["spec"]["containers"][0]["resources"] = {"requests": {"cpu": f"{cpu}m", **mark}, "limits": mark}
    return made


async def unschedulable(team: teams.Team, pod: str) -> JsonDict | None:
    """Return the status of a pod once kube-scheduler found no node for it, and has looked whom it could evict."""
    status: JsonDict = (await team.get("v1", "pods", pod)).get("status", {})
    reasons = {condition.get("reason") for condition in status.get("conditions") or ()}
    return status if "Unschedulable" in reasons else None


@pytest.fixture(params=[False, True], ids=["as-shipped", "guarded"])
def guarded(site: sites.Site, request: pytest.FixtureRequest) -> Iterator[bool]:
    """Whether kube-scheduler has the optional entry, by which it asks about pods without a mark too."""
    if request.param:
        site.schedule(guarded=True)
    yield request.param
    if request.param:
        site.schedule()


async def test_kube_scheduler_evicts_no_part_of_a_gang_but_may_evict_a_whole_one(
    guarded: bool, team: teams.Team
) -> None:
    await team.create([*work.gang("pair", 2), *work.gang("alone", 1)])
    nodes = {name: pod["spec"]["nodeName"] for name, pod in (await team.bound(3)).items()}
    assert len(set(nodes.values())) == 3
    async with priority_class(team) as priority, teams.Team.open(team.site, team.api, managed=False) as other:
        await other.create([await filling(other, "refused", nodes["pair-0"], priority, marked=not guarded)])
        status = await other.until(lambda: unschedulable(other, "refused"))
        assert not status.get("nominatedNodeName"), "it waits for nobody to leave"
        left = {pod["metadata"]["name"] for pod in await team.pods() if teams.alive(pod)}
        assert left == {"pair-0", "pair-1", "alone-0"}
        await other.create([await filling(other, "served", nodes["alone-0"], priority, marked=not guarded)])

        async def served() -> bool:
            bound = {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in await other.pods()}
            return bound["served"] == nodes["alone-0"] and not bound["refused"]

        await other.until(served)
        left = {pod["metadata"]["name"] for pod in await team.pods() if teams.alive(pod)}
        assert left == {"pair-0", "pair-1"}


async def test_a_gang_replaces_the_pod_that_it_lost_to_a_more_important_pod_without_claims(team: teams.Team) -> None:
    """kube-scheduler does not ask about such a pod, so it gets its node as it does without Muster."""
    first, *_ = pair = work.gang("pair", 2)
    await team.create(pair)
    nodes = {name: pod["spec"]["nodeName"] for name, pod in (await team.bound(2)).items()}
    async with priority_class(team) as priority, teams.Team.open(team.site, team.api, managed=False) as other:
        await other.create([await filling(other, "urgent", nodes["pair-0"], priority)])

        async def served() -> bool:
            left = [pod["metadata"]["name"] for pod in await team.pods()]
            return left == ["pair-1"] and all(pod["spec"].get("nodeName") for pod in await other.pods())

        await other.until(served)
        await team.create([first])
        now = {name: pod["spec"]["nodeName"] for name, pod in (await team.bound(2)).items()}
        assert now["pair-1"] == nodes["pair-1"]
        assert now["pair-0"] not in nodes.values()


async def test_pods_without_devices_leave_for_a_more_important_gang(team: teams.Team) -> None:
    """Such pods hold room for others; without Muster's gate kube-scheduler would have them leave."""
    await team.create(work.gang("before", 1))
    [node] = {pod["spec"]["nodeName"] for pod in (await team.bound(1)).values()}
    async with priority_class(team, -10) as low, teams.Team.open(team.site, team.api, managed=False) as other:
        await team.api.delete(paths.of("v1", "pods", team.name, "before-0"), grace_s=0)
        await other.create([await filling(other, "spare", node, low)])

        async def holds() -> bool:
            return all(pod["spec"].get("nodeName") == node for pod in await other.pods())

        await other.until(holds)
        selected = {HOSTNAME: (await team.api.get(paths.of("v1", "nodes", "", node)))["metadata"]["labels"][HOSTNAME]}
        await team.create([work.pod("train", nodeSelector=selected)])
        assert (await team.bound(1))["train"]["spec"]["nodeName"] == node
        assert not [pod for pod in await other.pods() if teams.alive(pod)]
