"""A stock kube-scheduler asks our extender, and the pod goes where it says."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from scheduler.common.apiserver import client
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots
from scheduler.endpoints import server
from scheduler.endpoints.extender import answers
from scheduler.inputs import policies
from tests.core.placement import fleets
from tests.endpoints import given
from tests.testbed import bodies, clusters
from tests.testbed.assumptions import kube_scheduler, world
from tests.testbed.assumptions.world import NODES


@dataclass(frozen=True, slots=True)
class Live:
    world: world.World
    decided: answers.ExtenderAnswers
    plans: dict[str, str]

    async def create(self, name: str, **spec: Any) -> str:
        """Create a pod that asks for one GPU; returns its UID."""
        pod = bodies.pod(name, **spec)
        pod["spec"]["containers"][0]["resources"] = {"limits": {given.RESOURCE: "1"}}
        return (await self.world.create(pod))["metadata"]["uid"]


@contextlib.asynccontextmanager
async def extended(home: clusters.Cluster, face: server.Routes) -> AsyncIterator[None]:
    """Restart kube-scheduler with our extender; give the plain one back afterwards."""
    resources = [{"name": given.RESOURCE, "ignoredByScheduler": True}]
    verbs = {"filterVerb": "filter", "prioritizeVerb": "prioritize", "preemptVerb": "preempt", "weight": face.weight}
    verbs |= {"nodeCacheCapable": True, "httpTimeout": "1s", "managedResources": resources}
    async with given.listening(face) as url:
        kube_scheduler.restart(home, {"extenders": [verbs | {"urlPrefix": url}]})
        try:
            yield
        finally:
            kube_scheduler.restart(home, {})


@pytest.fixture
async def live(assumed: clusters.Cluster) -> AsyncIterator[Live]:
    built = {name: catalog.build_node_of_model("a100-pcie-pairs", name) for name in NODES}
    fleet = fleets.fleet(dict.fromkeys(built, ("b", "r")), built)
    score = scorings.compile_scoring(policies.load("best-fit"), fleet)
    plans: dict[str, str] = {}
    decided = answers.ExtenderAnswers(snapshots.empty(fleet), score, plans, {}, given.wanted)
    face = server.Routes(lambda: decided)
    async with (
        await client.Client.connect(assumed.kubeconfig) as api,
        world.World.open(assumed, api) as opened,
        extended(assumed, face),
    ):
        yield Live(opened, decided, plans)


async def test_a_planned_pod_is_bound_to_its_node(live: Live) -> None:
    for index, node in enumerate(reversed(NODES)):
        name = f"w-{index}"
        live.plans[await live.create(name, gates=[world.GATE])] = node
        pod = await live.world.get("pods", name)
        del pod["spec"]["schedulingGates"]
        await live.world.api.replace(live.world.path("pods", name), pod)
        assert (await live.world.bound(name, 30))["spec"]["nodeName"] == node


async def test_pods_without_a_plan_go_where_the_score_is_best(live: Live) -> None:
    live.decided.snapshot.take(snapshots.Grant(1, 0b0011, 1000))
    for index in range(4):
        await live.create(f"w-{index}")
        assert (await live.world.bound(f"w-{index}", 30))["spec"]["nodeName"] == "kw-1"


async def test_a_pod_that_fits_nowhere_reads_why(live: Live) -> None:
    for node in range(3):
        live.decided.snapshot.take(snapshots.Grant(node, 0b1111, 1000))
    await live.create("w")

    async def told() -> bool:
        conditions = (await live.world.get("pods", "w"))["status"].get("conditions") or []
        return any(f"3 {answers.TAKEN}" in (condition.get("message") or "") for condition in conditions)

    await live.world.until(told)
