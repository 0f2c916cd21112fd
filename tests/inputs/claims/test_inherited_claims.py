"""A shared claim whose first pod has ended counts for a tenant, and can be freed, whoever leads."""

import asyncio
import json
import random
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import kai, volcano
from tests.inputs.claims import shared_claims
from tests.support import custom_resources, disruption_budgets, episodes, live, mock_clusters, scenarios
from tests.support.cluster_pods import delete, run
from tests.support.shared_claim_pods import share, sharing
from tests.support.statuses import notes

QUOTA = 8


def _create(
    cluster: mock_clusters.MockCluster, name: str, claims: str, priority: int = 0, gang: str = "", tenant: str = "a"
) -> None:
    pod = shared_claims.pod_with_claims(name, claims, gang, 2 if gang else 1)
    pod["metadata"]["labels"][names.TENANT] = tenant
    pod["spec"]["priority"] = priority
    cluster.create("pods", pod)


def _share(cluster: mock_clusters.MockCluster) -> None:
    shared_claims.share_claim(cluster, gpus=2)


def _bind(cluster: mock_clusters.MockCluster) -> None:
    """Do what kube-scheduler does for a released pod without a pin: bind it where all its claims have their devices."""
    for pod in cluster.pods():
        spec, meta = pod["spec"], pod["metadata"]
        if spec.get("nodeName") or spec.get("schedulingGates") or "affinity" in spec:
            continue
        named = {each.get("resourceClaimName") for each in spec["resourceClaims"]}
        states = {each["metadata"]["name"]: each.get("status") or {} for each in cluster.of(mock_clusters.CLAIMS)}
        allocations = [states.get(name, {}).get("allocation") for name in named]
        nodes = {each["devices"]["results"][0]["pool"] for each in allocations if each}
        if all(allocations) and len(nodes) == 1:
            for name in named:
                user = {"resource": "pods", "name": meta["name"], "uid": meta["uid"]}
                users = [each for each in states[name].get("reservedFor", ()) if each["uid"] != meta["uid"]]
                cluster.patch(mock_clusters.CLAIMS, name, {"status": {"reservedFor": [*users, user]}}, "status")
            binding = {"target": {"kind": "Node", "name": nodes.pop()}}
            cluster.server.objects.bind(cluster.target("pods", meta["name"], "binding"), binding, "kube-scheduler")


def _allocated(cluster: mock_clusters.MockCluster) -> int:
    """Return the GPUs in allocated claims, by the API alone."""
    allocations = ((claim.get("status") or {}).get("allocation") for claim in cluster.of(mock_clusters.CLAIMS))
    return sum(len(allocation["devices"]["results"]) for allocation in allocations if allocation)


def _held(cluster: mock_clusters.MockCluster) -> dict[str, int]:
    machine = scenarios.machine(cluster)
    assert not machine.gang_history.untracked_gangs
    return {each.gang.name: sum(len(grant.gpus) for grant in each.placement.grants) for each in machine.placed_gangs}


@pytest.fixture(autouse=True)
def quota(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(episodes, "QUOTAS", {"a": QUOTA})


@pytest.mark.parametrize("seed", range(30, 36))
def test_a_tenant_keeps_within_its_quota(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        dice, story = random.Random(seed), []
        _share(cluster)
        for turn in range(16):
            there = [pod["metadata"]["name"] for pod in cluster.pods()]
            if dice.random() < len(there) / 9:
                story.append(dice.choice(there[:2]))
                cluster.delete("pods", story[-1], dice.choice([0, None]))
            else:
                story.append(f"{dice.choice(['x', 'y', 'o', 'xo', 'xo', 'yo', 'xy', 'xyo'])}-{turn}")
                _create(cluster, story[-1], story[-1].partition("-")[0], dice.choice([0, 0, 100]))
            for _ in range(5):
                await asyncio.sleep(1)
                _bind(cluster)
            held = _held(cluster)
            assert sum(held.values()) == _allocated(cluster) <= QUOTA, story
            if turn % 8 == 7:
                await cluster.restart()
                await asyncio.sleep(5)
                assert _held(cluster) == held, story

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2", tenants=True)


@pytest.mark.parametrize("lost", ["p-0", "p-1"])
def test_a_gang_keeps_the_claim_of_a_lost_pod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _share(cluster)
        for name in ("p-0", "p-1"):
            _create(cluster, name, "xo", gang="g")
        for name in ("runs", "waits"):
            await asyncio.sleep(5)
            _create(cluster, name, "o")
        cluster.delete("pods", lost, 0)
        await asyncio.sleep(2)
        _create(cluster, "p-2", "xo", gang="g")
        await asyncio.sleep(200)
        assert _held(cluster) == {"default/gang-g": 6, "default/pod-runs": 2} and _allocated(cluster) == QUOTA

    scenarios.run(tmp_path, monkeypatch, play, tenants=True)


@pytest.mark.parametrize(
    ("ends", "priority", "running"),
    [(True, 0, {"high"}), (True, 2000, {"second", "third"}), (False, 2000, {"first", "second", "third"})],
)
def test_the_pods_of_a_claim_leave_unless_one_is_more_important(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ends: bool, priority: int, running: set[str]
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _share(cluster)
        for name, own in (("first", 0), ("second", 0), ("third", priority)):
            _create(cluster, name, "xo", own)
            await asyncio.sleep(5)
        if ends:
            cluster.delete("pods", "first")
            await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("high", "bare", 3 if priority else 4, 2, 1000))
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == running

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("guarded", "xy")
def test_the_budget_of_a_later_pod_protects_the_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, guarded: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await custom_resources.install(cluster.home, "policy/v1", "PodDisruptionBudget")
        await cluster.restart()
        _share(cluster)
        for name, claims in (("x-first", "x"), ("y-first", "y"), ("x-later", "xo"), ("y-later", "yo")):
            _create(cluster, name, claims)
            await asyncio.sleep(5)
        cluster.patch("pods", f"{guarded}-later", {"metadata": {"labels": {"app": "guarded"}}})
        cluster.create("poddisruptionbudgets.policy", disruption_budgets.budget("guarded", 0))
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("high", "bare", 1, 4, 1000))
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"high", f"{guarded}-first", f"{guarded}-later"}

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_pod_that_waits_for_a_newer_one_keeps_no_quota(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        _share(cluster)
        for name, claims, priority in (("a", "xo", 0), ("b", "o", 0), ("old", "yo", 0), ("new", "yo", 100)):
            _create(cluster, name, claims, priority)
            await asyncio.sleep(5)
        assert not scenarios.machine(cluster).is_tracking_gang("default/pod-old")
        cluster.delete("pods", "a")
        await asyncio.sleep(10)
        assert scenarios.running(cluster) == {"b", "old", "new"}

    scenarios.run(tmp_path, monkeypatch, play, tenants=True, preempt="never")


@pytest.mark.parametrize("leads", [True, False], ids=["watched", "between-leaders"])
@pytest.mark.parametrize(
    "heir",
    [("x", "b", 1, 2), ("xo", "b", 3, 4), ("x", "default", 0, 2), ("xo", "b", 4, 4), ("xo", "a", 4, 4)],
)
def test_an_heir_counts_for_its_tenant_and_is_notified_if_that_exceeds_the_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, heir: tuple[str, str, int, int], leads: bool
) -> None:
    claims, tenant, quota, uses = heir

    async def play(cluster: mock_clusters.MockCluster) -> None:
        _share(cluster)
        for name, own, whose in (("first", "x", "a"), ("heir", claims, tenant)):
            _create(cluster, name, own, tenant=whose)
            await asyncio.sleep(5)
            _bind(cluster)
        await asyncio.sleep(5)
        assert scenarios.running(cluster) == {"first", "heir"}
        if not leads:
            await cluster.home.stop()
        cluster.delete("pods", "first")
        await asyncio.sleep(5)
        if not leads:
            await cluster.home.start(**cluster.settings)
        await asyncio.sleep(100)
        used = scenarios.machine(cluster).ledger.used
        assert {name: milli for name, milli in used.items() if milli} == {tenant: uses * 1000}
        warnings = [each for each in cluster.of("events") if each["reason"] == "QuotaExceeded"]
        assert [each["involvedObject"]["name"] for each in warnings] == ["heir"] * (uses > quota)
        for each in warnings:
            assert f"ResourceClaim default/x counts against tenant {tenant}" in each["message"]
            assert f"is using {uses} GPUs, has a quota of {quota} and may borrow 0" in each["message"] and not each.get(
                "series"
            )

    monkeypatch.setattr(episodes, "QUOTAS", {"a": 4, tenant: quota})
    scenarios.run(tmp_path, monkeypatch, play, tenants=True)


@pytest.mark.parametrize("mark", [names.TENANT, kai.QUEUE, volcano.QUEUE])
async def test_a_claim_counts_for_the_tenant_that_its_pods_name_while_it_passes_on(tmp_path: Path, mark: str) -> None:
    def marked(pod: dict[str, Any]) -> dict[str, Any]:
        return pod | {"metadata": pod["metadata"] | {"labels": {mark: "team"}}}

    spec = {"tenants": [{"name": "team", "namespaces": ["*"], "nominal": 8}]}
    (tmp_path / "quotas.yaml").write_text(json.dumps({"apiVersion": names.API_VERSION, "kind": "Quotas", "spec": spec}))
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await share(home)
        await home.start(quotas=str(tmp_path / "quotas.yaml"))
        await run(home, marked(sharing("a")), marked(sharing("b")))
        await home.create(marked(live.pod("next")))
        assert "TenantQuotaExceeded" in " ".join(await home.until(lambda: notes(home, "next")))
        assert home.scheduler and home.scheduler.loop
        machine = home.scheduler.loop.machine

        async def passed_on() -> bool:
            return "default/pod-b" in machine.placed_gangs

        await delete(home, "a")
        await home.until(passed_on)
        assert "default/pod-next" not in machine.placed_gangs and machine.ledger.used["team"] == 8000
