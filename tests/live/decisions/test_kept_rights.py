"""Beside the real kube-scheduler, a gated pod preempts unplanned pods, and uses a cordoned node that it tolerates."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import levels, names, node_constraints
from tests.live import audit, sites, teams
from tests.support.operator_manifests import template
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import presets

FLEET = presets.Fleet("rights", ((presets.Rack("hgx-h100", 3),),), presets.DEVICE_PLUGIN)
PRIORITIES = {"rights-check": -1, "rights-urgent": 1000}
CHECK, URGENT = ({"priorityClassName": name} for name in PRIORITIES)
GATED = {"schedulingGates": [{"name": names.GATE}]}  # on an overloaded machine, a pod can miss the webhook


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def other(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team without Muster."""
    classes = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in PRIORITIES.items()
    ]
    await manifests.apply(team.api, classes)
    async with teams.Team.open(team.site, team.api, managed=False) as opened:
        yield opened
        await opened.api.delete(opened.path("apps/v1", "deployments"), propagation="Background")
    await manifests.delete(team.api, classes)


def job(name: str, pods: int, gpus: int, retries: int = 0, **more: object) -> JsonDict:
    each = template(gpus, restartPolicy="Never", **more)
    spec = {"parallelism": pods, "completions": pods, "backoffLimit": retries, "template": each}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def service(name: str, pods: int, gpus: int, **more: object) -> JsonDict:
    each = template(gpus, **more) | {"metadata": {"labels": {"app": name}}}
    spec = {"replicas": pods, "selector": {"matchLabels": {"app": name}}, "template": each}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


async def running(team: teams.Team, prefix: str, count: int) -> set[str]:
    """Wait until exactly `count` pods of a workload are bound, and return their names."""

    async def ask() -> set[str]:
        bound = (pod["metadata"]["name"] for pod in await team.pods() if teams.alive(pod) and "nodeName" in pod["spec"])
        own = {name for name in bound if name.startswith(prefix)}
        return own if len(own) == count else set()

    return await team.until(ask)


@pytest.mark.parametrize(("size", "pods", "gpus", "left"), [(8, 2, 8, 1), (2, 5, 2, 7)])
async def test_a_job_preempts_the_health_checks_of_another_namespace(team, other, size, pods, gpus, left) -> None:
    await other.apply(service("check", 24 // size, size, **CHECK))
    before = await running(other, "check", 24 // size)
    await team.apply(job("urgent", pods, gpus, **URGENT, **GATED))
    await running(team, "urgent", pods)
    assert await running(other, "check", left) < before


async def test_the_planned_pods_beside_the_health_checks_stay(team: teams.Team, other: teams.Team) -> None:
    await team.apply(job("low", 3, 5, **GATED))
    low = await running(team, "low", 3)
    await other.apply(service("check", 3, 3, **CHECK))
    await running(other, "check", 3)
    await team.apply(job("urgent", 2, 2, **URGENT, **GATED))
    await running(team, "urgent", 2)
    assert await running(team, "low", 3) == low


async def test_a_service_preempts_a_job_that_is_older_than_the_label(other: teams.Team) -> None:
    await other.apply(job("old", 3, 8, retries=6))
    before = await running(other, "old", 3)
    label = {"metadata": {"labels": {names.MANAGED: "true"}}}
    await other.api.patch(f"{paths.of('v1', 'namespaces')}/{other.name}", label, client.MERGE)
    await other.apply(service("urgent", 2, 8, **URGENT, **GATED))
    await running(other, "urgent", 2)
    assert await running(other, "old", 1) < before


@pytest.mark.parametrize("key", [node_constraints.CORDON, ""])
async def test_a_burn_in_job_runs_on_its_cordoned_node(team: teams.Team, key: str) -> None:
    node = (await team.nodes())[0]["metadata"]["name"]
    path = f"{paths.of('v1', 'nodes')}/{node}"
    await team.api.patch(path, {"spec": {"unschedulable": True}}, client.MERGE)
    try:
        await team.apply(job("plain", 1, 8, nodeSelector={levels.HOSTNAME: node}, **GATED))
        tolerations = [{"key": key, "operator": "Exists"}]
        await team.apply(job("burn-in", 1, 8, nodeSelector={levels.HOSTNAME: node}, tolerations=tolerations, **GATED))
        await running(team, "burn-in", 1)
    finally:
        await team.api.patch(path, {"spec": {"unschedulable": False}}, client.MERGE)
