"""Gangs on a GPU pool that the real Karpenter scales from zero and consolidates."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from tests.live import sites, teams, work
from tests.support import live
from tests.testbed import fixtures
from tests.testbed.controllers import karpenter, manifests
from tests.testbed.fleet import presets
from tests.testbed.parts import kwok

SCALE_S = 180.0
IN_ONE_ZONE = {names.REQUIRED_LEVEL: "zone"}


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    """A cluster of its own, because Karpenter's CRDs change what Muster reports. They are installed after Muster."""
    for home in fixtures.started(kubernetes_version):
        kwok.start(home, without=("pod-complete",))
        made = sites.of(home, presets.Fleet("none", ()))
        made.start(())
        karpenter.start(home)
        yield made


@pytest.fixture(autouse=True)
async def pool(team: teams.Team) -> AsyncIterator[str]:
    """The path of an empty NodePool that is named like the namespace."""
    await manifests.apply(team.api, [karpenter.node_pool(team.name)])
    yield paths.of(karpenter.VERSION, "nodepools", "", team.name)
    await team.empty()
    team.kubectl("delete", "nodepools,nodes", "--all", "--wait=false")
    await has_nodes(team, 0)


def job(team: teams.Team, pods: int, gpus: int, notes: JsonDict | None = None) -> JsonDict:
    made = work.job("train", pods, annotations=notes or {})
    spec = live.on_plugin(made["spec"]["template"], gpus)["spec"]
    del spec["containers"][0]["resources"]["claims"]
    spec["nodeSelector"] = {karpenter.POOL: team.name}
    ignore = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
    made["spec"] |= {"podFailurePolicy": {"rules": [ignore]}, "backoffLimitPerIndex": 6}
    return made


async def has_nodes(team: teams.Team, count: int) -> None:
    async def ask() -> bool:
        return sum(karpenter.POOL in node["metadata"]["labels"] for node in await team.nodes()) == count

    await team.until(ask, SCALE_S)


async def test_a_gang_runs_in_one_zone_although_no_node_had_a_zone(team: teams.Team) -> None:
    await team.apply(job(team, 4, 8, IN_ONE_ZONE))
    pods = await team.bound(4, SCALE_S)
    assert len(await team.labels(pods.values(), karpenter.ZONE)) == 1
    await has_nodes(team, 4)


async def test_beside_system_nodes_a_gang_gets_exactly_its_nodes_in_one_zone(team: teams.Team) -> None:
    for zone in karpenter.ZONES:
        metadata = {"name": f"system-{zone}", "labels": {karpenter.ZONE: zone}}
        await team.api.create(
            "/api/v1/nodes", {"metadata": {**metadata, "annotations": {"kwok.x-k8s.io/node": "fake"}}}
        )
    await team.apply(job(team, 4, 8, IN_ONE_ZONE))
    status = (await team.phase("job-train", "Waiting"))["status"]
    assert status["reason"] == "WaitsForNodes" and "waiting for karpenter to add nodes" in status["message"]
    pods = await team.bound(4, SCALE_S)
    assert len(await team.labels(pods.values(), karpenter.ZONE)) == 1
    log = team.site.home.parts.parts[karpenter.NAME].log.read_text().splitlines()
    assert sum("created nodeclaim" in line and team.name in line for line in log) == 4
    events = await team.list("events.k8s.io/v1", "events")
    assert not [event["note"] for event in events if (event["regarding"]["kind"], event["type"]) == ("Job", "Warning")]


async def test_a_spread_gang_is_not_consolidated_and_gets_a_lost_node_back(team: teams.Team) -> None:
    await team.apply(job(team, 2, 4, {names.SPREAD_LEVEL: "node", names.SPREAD_MAX: "1"}))
    pods = await team.bound(2, SCALE_S)
    kept, lost = {pod["spec"]["nodeName"] for pod in pods.values()}

    async def is_blocked() -> bool:
        events, _ = await team.api.list("/api/v1/events", fieldSelector="reason=DisruptionBlocked")
        blocked = {each["involvedObject"]["name"] for each in events if well_known.DO_NOT_DISRUPT in each["message"]}
        return {kept, lost} <= blocked

    await team.until(is_blocked, SCALE_S)
    assert (await team.bound(2)).keys() == pods.keys()
    team.kubectl("delete", "node", lost, "--wait=false")
    team.kubectl("delete", "pods", f"--field-selector=spec.nodeName={lost}", "--wait=false")
    nodes = {pod["spec"]["nodeName"] for pod in (await team.bound(2, SCALE_S)).values()}
    assert len(nodes) == 2 and kept in nodes and lost not in nodes


async def test_a_gang_beyond_the_limit_lets_its_nodes_go_and_tries_again(team: teams.Team, pool: str) -> None:
    team.site.stop_muster()
    team.site.start_muster("--scale-up-s=40")
    await team.api.patch(pool, {"spec": {"limits": {"nvidia.com/gpu": "24"}}})
    await team.apply(job(team, 4, 8))
    await has_nodes(team, 3)
    await has_nodes(team, 0)
    assert "limits of the node pool" in await team.event_note("Job/train", "ScaleUpStalled", "3 empty nodes")
    await team.api.patch(pool, {"spec": {"limits": {"nvidia.com/gpu": "32"}}})
    await team.bound(4, SCALE_S)
