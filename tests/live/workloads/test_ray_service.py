"""A RayService of the real KubeRay, without Ray's autoscaler, needs only its `minReplicas` on one node of eight GPUs."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import audit, sites, teams
from tests.support.operator_manifests import template
from tests.testbed import fixtures
from tests.testbed.controllers import manifests, operators
from tests.testbed.fleet import presets

RAY = "ray.io/v1"
HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}
URGENT = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "urgent"}} | template(1, priorityClassName="high")


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        operators.start("kuberay", home)
        made = sites.of(home, presets.Fleet("ray", ((presets.Rack("hgx-h100", 1),),), presets.DEVICE_PLUGIN))
        made.start((), "--preempt=execute")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def team(site: sites.Site, api: client.Client) -> AsyncIterator[teams.Team]:
    await manifests.apply(api, [HIGH])
    async with teams.Team.open(site, api) as opened:
        yield opened
        for plural in ("rayservices", "rayclusters"):
            await api.delete(opened.path(RAY, plural), propagation="Background")


def ray_service(workers: int) -> JsonDict:
    group = {"groupName": "gpus", "replicas": workers, "minReplicas": 1, "maxReplicas": 10, "template": template(1)}
    cluster = {"headGroupSpec": {"template": template()}, "workerGroupSpecs": [group]}
    return {
        "apiVersion": RAY,
        "kind": "RayService",
        "metadata": {"name": "images"},
        "spec": {"rayClusterConfig": cluster},
    }


async def settled(team: teams.Team, waiting: int) -> set[str]:
    """Wait until the head and eight pods with GPUs are bound while so many others wait, and return the former."""

    async def ask() -> set[str]:
        pods = list(filter(teams.alive, await team.pods()))
        bound = {pod["metadata"]["name"] for pod in pods if pod["spec"].get("nodeName")}
        return bound if (len(bound), len(pods)) == (9, 9 + waiting) else set()

    return set(await team.until(ask))


@pytest.mark.parametrize("workers", [8, 9])
async def test_it_loses_one_worker_for_one_gpu_and_gets_it_back(team: teams.Team, workers: int) -> None:
    await team.apply(ray_service(workers))
    before = await settled(team, workers - 8)
    await team.create([URGENT])

    async def has_started() -> bool:
        return "nodeName" in (await team.get("v1", "pods", "urgent"))["spec"]

    await team.until(has_started)
    [victim] = before - await settled(team, workers - 7)
    assert "-worker-" in victim

    team.site.stop_muster()
    team.site.start_muster("--preempt=execute")
    await team.delete("v1", "pods", "urgent")
    assert before - await settled(team, workers - 8) == {victim}
