"""Of equal gangs the one leaves whose eviction breaks the fewest PodDisruptionBudgets."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from tests.support import bodies, live
from tests.support.disruption_budgets import DEFINITION, budget


async def test_a_budget_counts_pods_that_left_before_its_controller_does(tmp_path: Path) -> None:
    """Three important pods come at once; the status of the budget says all the time that one pod may go."""
    async with live.cluster(tmp_path, "hgx-h100=4") as home:
        await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), DEFINITION)
        await home.start()
        pods = [live.pod(name) for name in ("a-0", "a-1", "b-0", "b-1")]
        for pod in pods:
            pod["metadata"]["labels"] = {"app": pod["metadata"]["name"][0]}
        await home.create(*pods)
        await home.bound("a-0", "a-1", "b-0", "b-1")
        ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
        for name in ("a-0", "a-1"):
            await home.api.patch(paths.of("v1", "pods", "default", name, "status"), ready)
        protected = budget("a", 1)
        protected["status"] |= {"currentHealthy": 2, "desiredHealthy": 1, "expectedPods": 2}
        await home.api.create(paths.of("policy/v1", "poddisruptionbudgets", "default"), protected)
        loop = home.scheduler.loop  # type: ignore[union-attr]

        async def known() -> bool:
            assert loop is not None
            return bool(loop.cache.store["budgets"]) and loop.cache.store["pods"]["default", "a-1"].ready

        await home.until(known)
        important = [live.pod(f"high-{i}") for i in range(3)]
        for pod in important:
            pod["spec"]["priority"] = 1000
        await home.create(*important)
        await home.bound("high-0", "high-1", "high-2")
        assert len({"a-0", "a-1"} & set(await home.pods())) == 1


@pytest.mark.parametrize("spared", ["a", "b"])
async def test_the_gang_that_its_budget_protects_stays(tmp_path: Path, spared: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=4") as home:
        await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), DEFINITION)
        budgets = paths.of("policy/v1", "poddisruptionbudgets", "default")
        await home.start()
        for app in ("a", "b"):
            await home.api.create(budgets, budget(app, 1 if app == spared else 2))
            pods = [live.pod(f"{app}-{i}", app, 2) for i in range(2)]
            for pod in pods:
                pod["metadata"]["labels"] = {"app": app}
            await home.create(*pods)
            await home.bound(f"{app}-0", f"{app}-1")
        loop = home.scheduler.loop  # type: ignore[union-attr]

        async def known() -> bool:
            return loop is not None and loop.machine.gang_history.violated_budget_counts == {
                f"default/gang-{spared}": 1
            }

        await home.until(known)
        high = live.pod("high")
        high["spec"]["priority"] = 1000
        await home.create(high)
        await home.bound("high")
        await home.only(f"{spared}-0", f"{spared}-1", "high")


async def test_a_sandbox_that_somebody_uses_stays(tmp_path: Path) -> None:
    """A warm one leaves first, though it has run for longer."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        there = await home.api.get(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "eight"))
        owner = {"apiVersion": "agents.x-k8s.io/v1beta1", "kind": "Sandbox", "controller": True}
        for name, label in (("warm", "warm-pool-sandbox"), ("used", "claim-uid")):
            pod = live.pod(name)
            pod["metadata"]["ownerReferences"] = [owner | {"name": name, "uid": there["metadata"]["uid"]}]
            pod["metadata"]["labels"] = {f"agents.x-k8s.io/{label}": "8f2c91d0"}
            await home.create(pod)
            await home.bound(name)
        high = live.pod("high")
        high["spec"]["priority"] = 1000
        await home.create(high)
        await home.bound("high")
        await home.only("used", "high")


@pytest.mark.parametrize(("priority", "stays"), [(0, "DaemonSet"), (1, "ReplicaSet")])
async def test_of_equals_the_pod_of_a_daemon_set_stays(tmp_path: Path, priority: int, stays: str) -> None:
    """It has less to lose, but its successor could run on no other node."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        there = await home.api.get(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "eight"))
        owner = {"apiVersion": "apps/v1", "controller": True, "uid": there["metadata"]["uid"]}
        for kind, claim, own in (("ReplicaSet", "four", priority), ("DaemonSet", "one", 0)):
            pod = live.pod(kind.lower(), claim=claim)
            pod["metadata"]["ownerReferences"] = [owner | {"kind": kind, "name": kind.lower()}]
            pod["spec"]["priority"] = own
            await home.create(pod)
            await home.bound(kind.lower())
        high = live.pod("high", claim="four")
        high["spec"]["priority"] = 1000
        await home.create(high)
        await home.bound("high")
        await home.only(stays.lower(), "high")


def test_pods_that_autoscalers_let_stay() -> None:
    safe, owner = "cluster-autoscaler.kubernetes.io/safe-to-evict", bodies.owner("Sandbox", "s", "agents.x-k8s.io/v1")
    pool = {"agents.x-k8s.io/warm-pool-sandbox": "8f2c91d0"}
    stay = [
        bodies.pod("a", annotations={safe: "false"}),
        bodies.pod("b", annotations={"karpenter.sh/do-not-disrupt": "true"}),
        bodies.pod("y", annotations={"yunikorn.apache.org/allow-preemption": "false"}),
        bodies.pod("c", owner=owner),
        bodies.pod("d", owner=owner, labels=pool, annotations={safe: "false"}),
    ]
    leave = [
        bodies.pod("e", annotations={"karpenter.sh/do-not-disrupt": "false"}),
        bodies.pod("z", annotations={"yunikorn.apache.org/allow-preemption": "true"}),
        bodies.pod("f", owner=owner, labels=pool),
        bodies.pod("g", owner=owner, annotations={safe: "true"}),
        bodies.pod("h", owner=owner, phase="Succeeded"),
    ]
    assert [disruption_budgets.broken((), [pod]) for pod in (*stay, *leave)] == [1] * 5 + [0] * 5


def test_a_pod_whose_eviction_was_granted_uses_up_its_budget_only_once() -> None:
    status = {"disruptionsAllowed": 1, "desiredHealthy": 1, "disruptedPods": {"a": "2026-12-01T08:30:00Z"}}
    budget = {"metadata": {}, "spec": {"selector": {}}, "status": status}
    granted, second, third = (bodies.pod(name) for name in "abc")
    assert disruption_budgets.broken([budget], [granted, second]) == 0
    assert disruption_budgets.broken([budget], [second, third]) == 1
    after = disruption_budgets.corrected(budget, [granted, second, third], {second.uid})
    assert disruption_budgets.allowed(after) == 0
