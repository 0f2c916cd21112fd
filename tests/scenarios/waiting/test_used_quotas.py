"""What a ResourceQuota leaves for the missing pods of a gang."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import access, client, paths
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.messages import resource_quotas
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import claims, device_classes, pods
from scheduler.inputs.workloads import observed_gangs
from tests.support import clocks, invariants, live, mock_clusters, scenarios, statuses

POD = pods.Pod("ml", "w-0", "u", "1", {}, {}, cpu_milli=1500, memory_mib=1024, extended=(("example.com/nic", 2),))


@pytest.mark.parametrize(
    ("resource", "used", "hard", "is_full"),
    [
        ("requests.cpu", "2500m", "4", False),
        ("requests.cpu", "2501m", "4", True),
        ("memory", "1Gi", "2Gi", False),
        ("requests.memory", "1Gi", "2047Mi", True),
        ("pods", "3", "3", True),
        ("requests.example.com/nic", "7", "8", True),
        ("requests.example.com/other", "8", "8", False),
        ("count/secrets", "8", "8", False),
    ],
)
def test_a_quota_without_capacity_for_another_pod_is_named(resource: str, used: str, hard: str, is_full: bool) -> None:
    def quota(**spec: Any) -> dict[str, Any]:
        status = {"hard": {resource: hard}, "used": {resource: used}}
        return {"metadata": {"name": "team"}, "spec": spec, "status": status}

    said = resource_quotas.used_up(used_quotas.for_pod([quota()], POD))
    assert said == (
        f"ResourceQuota team does not allow another pod ({resource}: {used} of {hard} used)" if is_full else ""
    )
    assert resource_quotas.used_up(used_quotas.for_pod([quota(scopes=["BestEffort"])], POD)) == ""


def test_a_quota_without_capacity_for_another_claim_is_named() -> None:
    """Quotas count devices by class, and by the extended resource that the class stands for."""
    two, all_of_a_node = claims.Request("a", "gpu", count=2), claims.Request("b", "nic", mode="All")
    spec = claims.Spec((two, all_of_a_node, claims.Request("c", alternatives=(two, claims.Request("c/d", "gpu")))))
    classes = {"gpu": device_classes.DeviceClass("gpu", extended="nvidia.com/gpu")}

    def said(resource: str, hard: str) -> str:
        status = {"hard": {resource: hard}, "used": {resource: "4"}}
        return resource_quotas.used_up(
            used_quotas.for_claims([{"metadata": {"name": "team"}, "status": status}], [spec], classes)
        )

    for resource in ("gpu.deviceclass.resource.k8s.io/devices", "requests.nvidia.com/gpu"):
        assert said(resource, "8") == ""
        assert said(resource, "7") == f"ResourceQuota team does not allow another claim ({resource}: 4 of 7 used)"
    assert said("nic.deviceclass.resource.k8s.io/devices", "35") and said("count/resourceclaims.resource.k8s.io", "4")
    assert not said("pods", "4")


@pytest.mark.parametrize(("what", "resource"), [("claim", "count/resourceclaims.resource.k8s.io"), ("pod", "pods")])
def test_a_gang_that_runs_names_the_quota_which_keeps_out_a_replacement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, what: str, resource: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(mock_clusters.Gang("train", "bare", 2, 4))
        await asyncio.sleep(10)
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        quota = {"metadata": {"name": "team"}, "status": {"hard": {resource: "2"}, "used": {resource: "2"}}}
        cluster.home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = (
            quota  # the server has no such kind
        )
        monkeypatch.setattr(cluster.server.controllers, "_make_claims", lambda _: None)
        cluster.delete("pods", "train-1", 0)
        if what == "claim":
            pod = live.pod("train-2", "train", 2, "gpus-4")
            pod["metadata"]["labels"] = {"gang": "train"}
            cluster.create("pods", pod)
        await asyncio.sleep(20)
        said = invariants.records(cluster)["gang-train"][2]
        assert said.startswith("the gang is running") and f"ResourceQuota team does not allow another {what}" in said

    scenarios.run(tmp_path, monkeypatch, play)


CLAIMS = "count/resourceclaims.resource.k8s.io"


@pytest.mark.parametrize(
    ("kind", "resource", "hard", "is_too_small"),
    [
        ("job", "pods", 3, True),
        ("job", "pods", 4, False),
        ("bare", "pods", 3, True),
        ("claims", CLAIMS, 3, True),
        ("claims", CLAIMS, 4, False),
        ("runs", "pods", 3, True),
    ],
)
def test_nobody_is_told_to_wait_for_a_quota_that_is_too_small_for_the_gang_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, resource: str, hard: int, is_too_small: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await asyncio.sleep(5)
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        status = {"hard": {resource: str(hard)}, "used": {resource: str(hard)}}
        quotas = cluster.home.scheduler.loop.cache.store["resourcequotas"]
        quotas["default", "team"] = {"metadata": {"name": "team"}, "status": status}
        if kind == "claims":
            monkeypatch.setattr(cluster.server.controllers, "_make_claims", lambda _: None)
        if kind == "job":
            make = mock_clusters.MockCluster._make
            monkeypatch.setattr(
                mock_clusters.MockCluster, "_make", lambda self, gang: self.made[gang.name] < 2 and make(self, gang)
            )
        cluster.submit(mock_clusters.Gang("train", "job" if kind == "job" else "bare", 4, 1))
        if kind == "runs":
            await asyncio.sleep(10)
        if kind in ("bare", "runs"):
            cluster.delete("pods", "train-1", 0)
        await asyncio.sleep(60)
        [(_, _, said, *_)] = invariants.records(cluster).values()
        small = f"ResourceQuota team is too small for the gang's 4 pods, even without others ({resource}: {hard})"
        assert (small in said, "wait until other pods finish" in said) == (is_too_small, not is_too_small), said

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("used", "is_alone"), [("3", True), ("3500m", False)])
def test_nobody_is_told_to_wait_for_others_where_only_the_gang_uses_the_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, used: str, is_alone: bool
) -> None:
    """What the missing pod asks for is not known."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await asyncio.sleep(5)
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        status = {"hard": {"cpu": "3500m"}, "used": {"cpu": used}}
        quotas = cluster.home.scheduler.loop.cache.store["resourcequotas"]
        quotas["default", "team"] = {"metadata": {"name": "team"}, "status": status}
        for index in range(3):
            pod = live.pod(f"train-{index}", "train", 4, claim="four")
            pod["metadata"]["labels"] = {"gang": "train"}
            cluster.create("pods", pod)
        await asyncio.sleep(120)
        [(_, _, said, *_)] = invariants.records(cluster).values()
        assert ("only the gang's own pods use it" in said, "wait until other pods finish" in said) == (
            is_alone,
            not is_alone,
        ), said

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("is_shared", [False, True])
def test_each_pod_of_a_pod_group_counts_with_the_claims_that_it_does_not_share(is_shared: bool) -> None:
    cache = caches.ClusterCache(client.Client(access.Access("http://unasked.invalid")))
    entry = {"name": "devices", "resourceClaimTemplateName": "one"}
    cache.store["podgroups"]["ml", "g"] = {"spec": {"resourceClaims": [entry] if is_shared else []}}
    cache.store["templates"]["ml", "one"] = claims.Spec((claims.Request("gpus", "gpu"),))
    cache.store["resourcequotas"]["ml", "team"] = {"metadata": {"name": "team"}, "status": {"hard": {CLAIMS: "1"}}}
    pod = replace(POD, group="g", claims=(pods.ClaimRef(name="devices", claim="", template="one"),))
    members = tuple(observed_gangs.Member(rank, "", rank, pod) for rank in range(2))
    workload = observed_gangs.ObservedGang(observed_gangs.Identity("ml", "g", "PodGroup"), pods.Owner(), None, members)
    assert bool(resource_quotas.too_small(gang_views.GangView(cache), workload)) is not is_shared


@pytest.mark.parametrize("has_claims", [False, True])
@pytest.mark.parametrize("resource", [CLAIMS, "gpu.muster.dev.deviceclass.resource.k8s.io/devices"])
def test_another_gang_that_waits_is_named_only_if_it_has_a_part_of_the_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, resource: str, has_claims: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await asyncio.sleep(5)
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        quota = {"metadata": {"name": "team"}, "status": {"hard": {resource: "4"}, "used": {resource: "4"}}}
        cluster.home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota
        if not has_claims:
            monkeypatch.setattr(cluster.server.controllers, "_make_claims", lambda _: None)
        other = live.pod("other-0", "other", 2, "gpus-1")
        other["metadata"]["labels"] = {"gang": "other"}
        cluster.create("pods", other)
        await asyncio.sleep(1)
        monkeypatch.setattr(cluster.server.controllers, "_make_claims", lambda _: None)
        cluster.submit(mock_clusters.Gang("train", "bare", 2, 1))
        await asyncio.sleep(60)
        said = invariants.records(cluster)["gang-train"][2]
        assert f"ResourceQuota team does not allow another claim ({resource}: 4 of 4 used)" in said
        assert ("also by pods of default/gang-other" in said) == has_claims, said
        assert ("wait until other pods finish" in said) != has_claims

    scenarios.run(tmp_path, monkeypatch, play)


OLD, DEVICES = "requests.nvidia.com/gpu", "gpu.muster.dev.deviceclass.resource.k8s.io/devices"


@pytest.mark.parametrize(
    ("spec", "extended", "claim", "remedy"),
    [
        ({"hard": {OLD: "4"}}, "", "muster-4-gpu.muster.dev", "this ResourceQuota too"),
        ({"hard": {OLD: "4"}}, "", "one", ""),
        ({"hard": {OLD: "4", DEVICES: "4"}}, "", "muster-4-gpu.muster.dev", ""),
        ({"hard": {OLD: "4"}}, "nvidia.com/gpu", "muster-4-gpu.muster.dev", ""),
        (
            {"hard": {OLD: "4"}, "scopes": ["NotTerminating"]},
            "nvidia.com/gpu",
            "muster-4-gpu.muster.dev",
            "a ResourceQuota without scopes",
        ),
    ],
)
@clocks.virtual
async def test_a_quota_of_a_resource_that_became_claims_is_warned(
    tmp_path: Path, spec: dict[str, Any], extended: str, claim: str, remedy: str
) -> None:
    async with live.cluster(tmp_path) as home:
        own = paths.of(paths.RESOURCE, "deviceclasses", "", live.GPU_CLASS)
        await home.api.patch(own, {"spec": {"extendedResourceName": extended or None}})
        await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
        assert home.scheduler and home.scheduler.loop
        quota = {"metadata": {"name": "team", "uid": "q"}, "spec": spec}
        home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota  # the server has no such kind
        await home.create(live.pod("worker", claim=claim))
        await home.bound("worker")
        await asyncio.sleep(5)
        said = [event["note"] for event in await statuses.events_with_reason(home, "QuotaNotApplied", "ResourceQuota")]
    assert [note.partition("; ")[2] for note in said] == ([f"limit {DEVICES} in {remedy}"] if remedy else [])


@pytest.mark.parametrize("extended", ["", "example.com/gpu"])
def test_claims_count_under_the_implicit_resource_only_of_a_class_with_an_extended_one(extended: str) -> None:
    spec, classes = (
        claims.Spec((claims.Request("a", "gpu"),)),
        {"gpu": device_classes.DeviceClass("gpu", extended=extended)},
    )

    def is_full(resource: str) -> bool:
        quota = {"metadata": {"name": "team"}, "status": {"hard": {resource: "0"}}}
        return bool(resource_quotas.used_up(used_quotas.for_claims([quota], [spec], classes)))

    assert is_full("gpu.deviceclass.resource.k8s.io/devices")
    assert is_full("requests.deviceclass.resource.kubernetes.io/gpu") is bool(extended)


def test_a_quota_that_has_capacity_again_is_named_no_more(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        quota: dict[str, Any] = {"metadata": {"name": "team"}, "status": {"hard": {"pods": "3"}, "used": {"pods": "3"}}}
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        cluster.home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota  # type: ignore[index]
        pod = live.pod("a-0", "a", 2)
        pod["metadata"]["labels"] = {}
        cluster.create("pods", pod)
        await asyncio.sleep(60)
        assert "ResourceQuota team does not allow" in scenarios.message(cluster, "gang-a")
        quota["status"]["used"]["pods"] = "1"
        await asyncio.sleep(15)
        assert "ResourceQuota" not in scenarios.message(cluster, "gang-a")

    scenarios.run(tmp_path, monkeypatch, play)


def test_finished_pods_that_fill_a_count_of_pods_are_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await asyncio.sleep(5)
        assert cluster.home.scheduler and cluster.home.scheduler.loop
        status = {"hard": {"count/pods": "2"}, "used": {"count/pods": "2"}}
        quotas = cluster.home.scheduler.loop.cache.store["resourcequotas"]
        quotas["default", "team"] = {"metadata": {"name": "team"}, "status": status}
        for name, size in (("done", 1), ("train", 2)):
            pod = live.pod(f"{name}-0", name, size, claim="four")
            pod["metadata"]["labels"] = {"gang": name}
            cluster.create("pods", pod)
        await asyncio.sleep(5)
        cluster.patch("pods", "done-0", {"status": {"phase": "Succeeded"}}, "status")
        await asyncio.sleep(120)
        said = invariants.records(cluster)["gang-train"][2]
        assert "pods that have finished count too" in said and "wait until" not in said, said

    scenarios.run(tmp_path, monkeypatch, play)
