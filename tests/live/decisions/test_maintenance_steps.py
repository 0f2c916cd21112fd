"""The manual's steps for upgrading all nodes of a busy cluster, and for restoring pods from a backup."""

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.kubectl import cli
from tests.live import sites, teams, work
from tests.support import live
from tests.testbed import fixtures
from tests.testbed.fleet import presets
from tests.testbed.parts import kwok


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        kwok.start(home, without=("pod-complete",))
        made = sites.of(home, presets.Fleet("none", ()))
        made.start((), "--preempt=execute")
        yield made


@pytest.fixture(autouse=True)
async def empty_afterwards(team: teams.Team) -> AsyncIterator[None]:
    yield
    team.kubectl("delete", "deployments,nodes", "--all", "--wait=false")


async def add_node(team: teams.Team, version: str, number: int) -> None:
    name, amounts = f"{version}-{number}", {"cpu": "96", "memory": "1Ti", "pods": "110", "nvidia.com/gpu": "8"}
    labels = {"version": version, "kubernetes.io/hostname": name}
    metadata = {"name": name, "labels": labels, "annotations": {"kwok.x-k8s.io/node": "fake"}}
    await team.api.create(
        "/api/v1/nodes", {"metadata": metadata, "status": {"allocatable": amounts, "capacity": amounts}}
    )


def template(**spec: str) -> JsonDict:
    made = live.on_plugin({"metadata": {}, "spec": work.spec("eight", **spec)}, 8)
    del made["spec"]["containers"][0]["resources"]["claims"]
    return made


def job(name: str, pods: int) -> JsonDict:
    made, ignore = work.job(name, pods), {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
    made["spec"] |= {"template": template(restartPolicy="Never"), "podFailurePolicy": {"rules": [ignore]}}
    return made


async def has_nodes(team: teams.Team, **counts: int) -> list[str]:
    """Wait until so many pods of each workload are bound, and return their nodes."""

    async def ask() -> list[str]:
        bound = [pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName")]
        names = sorted(pod["metadata"]["name"].partition("-")[0] for pod in bound)
        is_right = names == sorted(name for name, count in counts.items() for _ in range(count))
        return [pod["spec"]["nodeName"] for pod in bound] * is_right

    return list(await team.until(ask, 120))


async def test_all_nodes_are_upgraded_with_one_spare_while_jobs_wait(team: teams.Team) -> None:
    async def muster(*command: str) -> None:
        assert await asyncio.to_thread(cli.main, [*command, f"--kubeconfig={team.site.home.kubeconfig}"]) == 0

    for number in range(4):
        await add_node(team, "old", number)
    selector, replica = {"matchLabels": {"app": "web"}}, template() | {"metadata": {"labels": {"app": "web"}}}
    service = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "spec": {"replicas": 2, "selector": selector, "template": replica},
    }
    budget = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "spec": {"maxUnavailable": 1, "selector": selector},
    }
    await team.apply(*(each | {"metadata": {"name": "web"}} for each in (service, budget)), job("train", 2))
    await has_nodes(team, web=2, train=2)
    await team.apply(job("waits", 1))
    await muster("stop", "--cluster", "--reason", "node upgrade")
    team.kubectl("cordon", "-l", "version=old")
    for number in range(4):
        await add_node(team, "new", number)
        await asyncio.to_thread(team.kubectl, "drain", f"old-{number}", "--ignore-daemonsets", "--timeout=60s")
        team.kubectl("delete", "node", f"old-{number}")
        nodes = await has_nodes(team, web=2, train=2)
    assert sorted(nodes) == [f"new-{number}" for number in range(4)]
    await muster("resume", "--cluster")
    await add_node(team, "new", 4)
    await has_nodes(team, web=2, train=2, waits=1)


async def test_a_pod_that_is_restored_after_muster_gets_another_node(team: teams.Team) -> None:
    await add_node(team, "lost", 0)
    await team.apply(template() | {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "notebook"}})
    await has_nodes(team, notebook=1)
    [saved] = await team.pods()
    await team.empty()
    await teams.remove(team, "lost-0")
    await add_node(team, "other", 0)
    # Backup tools drop the status, the node's name and what the API server sets.
    metadata = {key: saved["metadata"][key] for key in ("name", "annotations")}
    spec = {key: value for key, value in saved["spec"].items() if key != "nodeName"}
    assert "lost-0" in str(spec["affinity"])
    await team.create([{"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}])
    assert await has_nodes(team, notebook=1) == ["other-0"]
