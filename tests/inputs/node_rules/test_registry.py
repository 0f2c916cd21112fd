"""A node rule is one class and one entry of the registry: it holds for pods and templates, and wakes its gangs."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import causes, node_constraints
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.node_rules import framework, registry, served_pools
from scheduler.inputs.objects import pods
from tests.support import fake_kueue, live
from tests.support.cluster_nodes import nodes

home = fake_kueue.home

RUNTIMES = paths.of("node.k8s.io/v1", "runtimeclasses")


class Maintenance(framework.NodeRule):
    """Keeps pods off each node after which a RuntimeClass is named; nothing else wakes a gang for that kind."""

    wake_ups = subscriptions.Topic(("runtimeclasses",))

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return True

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        named = sorted(name for _, name in context.cache.store["runtimeclasses"])
        yield node_constraints.build_excluded_nodes_requirement(named, "it is in maintenance", causes.Source.NONE)


@pytest.fixture
async def serviced(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Register the rule, and return the nodes, all of which are in maintenance."""
    monkeypatch.setattr(registry, "RULES", (Maintenance(), *registry.RULES))
    every = await nodes(home)
    for node in every:
        await home.api.create(RUNTIMES, {"metadata": {"name": node}})
    return every


async def test_a_rule_holds_a_gang_off_nodes_and_wakes_it(home: live.Cluster, serviced: list[str]) -> None:
    await home.start()
    await home.create(live.pod("w-0", "ring", 2, "one"), live.pod("w-1", "ring", 2, "one"))

    async def placed() -> list[str | None]:
        await asyncio.sleep(2)  # in virtual time, and too short for any timer of the gang
        return [pod["spec"].get("nodeName") for pod in (await home.api.get(paths.of("v1", "pods", "default")))["items"]]

    await asyncio.sleep(30)
    assert await placed() == [None, None]
    await home.api.delete(f"{RUNTIMES}/{serviced[2]}")
    assert await placed() == [serviced[2]] * 2


async def test_a_rule_holds_for_the_templates_of_a_workload(home: live.Cluster, serviced: list[str]) -> None:
    await home.api.delete(f"{RUNTIMES}/{serviced[3]}")
    await fake_kueue.job(home, "ring", 1)
    await home.start()
    await fake_kueue.admit(home, "ring", 1)
    assert serviced[3] in (await fake_kueue.state(home, "ring", "Ready"))["message"]


async def test_the_templates_of_a_workload_say_which_pool_it_serves(home: live.Cluster) -> None:
    await fake_kueue.job(home, "ring", 1)
    labels = {"spec": {"template": {"metadata": {"labels": {served_pools.KSERVE: "chat"}}}}}
    await home.api.patch(paths.of("batch/v1", "jobs", "default", "ring"), labels, client.MERGE)
    await home.start()
    await fake_kueue.admit(home, "ring", 1)
    await fake_kueue.state(home, "ring", "Ready")
    [holding] = fake_kueue.shell(home).machine.placed_gangs
    assert holding.gang.replica.pool == "InferenceService default/chat"


class Uncertified(framework.NodeRule):
    """Names a node label that no pod names."""

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return True

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        yield node_constraints.Requirement("example.com/uncertified", "DoesNotExist", passing="it is not certified")


async def test_a_rule_may_name_any_node_label(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "RULES", (Uncertified(), *registry.RULES))
    *others, certified = await nodes(home)
    for node in others:
        await home.api.patch(f"/api/v1/nodes/{node}", {"metadata": {"labels": {"example.com/uncertified": "true"}}})
    await home.start()
    await home.create(live.pod("w-0", claim="one"))
    assert await home.bound("w-0") == {"w-0": certified}
