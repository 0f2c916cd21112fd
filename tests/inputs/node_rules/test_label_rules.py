"""The pods of one gang keep apart, together or even over a label that is no level, or all of them wait."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import live, other_drivers
from tests.support.cluster_nodes import ZONE, nodes
from tests.support.statuses import notes

LABEL = "example.com/pool"
HOST = "kubernetes.io/hostname"
LIKE = {"labelSelector": {"matchLabels": {"app": "web"}}}


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=4") as cluster:
        yield cluster


async def label(home: live.Cluster, values: str, key: str = LABEL) -> dict[str, str]:
    pools = dict(zip(await nodes(home), values, strict=True))
    for name, value in pools.items():
        await home.api.patch(paths.of("v1", "nodes", "", name), {"metadata": {"labels": {key: value}}})
    return pools


def members(names: str, rule: str, claim: str = "one", key: str = LABEL, size: int = 0) -> list[dict[str, Any]]:
    pods = [live.pod(name, "g" if size else names, size or len(names), claim) for name in names]
    term = LIKE | {"topologyKey": key}
    for pod in pods:
        pod["metadata"]["labels"] = {"app": "web"}
        if rule == "spread":
            pod["spec"]["topologySpreadConstraints"] = [term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
        else:
            pod["spec"]["affinity"] = {rule: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pods


async def values_of(home: live.Cluster, names: str, pools: dict[str, str]) -> str:
    return "".join(sorted(pools[node] for node in (await home.bound(*names)).values()))


@pytest.mark.parametrize(
    ("rule", "claim", "values", "expected"),
    [
        ("podAntiAffinity", "one", "xxxy", "xy"),
        ("podAffinity", "eight", "xyzx", "xx"),
        ("spread", "one", "xxxy", "xxyy"),
    ],
)
async def test_a_plan_follows_the_rule(home: live.Cluster, rule: str, claim: str, values: str, expected: str) -> None:
    pools, names = await label(home, values), "abcd"[: len(expected)]
    await home.start()
    await home.create(*members(names, rule, claim))
    assert await values_of(home, names, pools) == expected


async def test_a_gang_waits_whole_until_there_are_enough_values(home: live.Cluster) -> None:
    await label(home, "xxyy")
    await home.start()
    await home.create(*members("abc", "podAntiAffinity"))
    assert f"one of its pods for each value of {LABEL}" in " ".join(await home.until(lambda: notes(home, "a")))
    assert not await home.claims()
    assert await values_of(home, "abc", await label(home, "xxyz")) == "xyz"


@pytest.mark.parametrize("rule", ["podAntiAffinity", "spread"])
async def test_pods_that_join_follow_the_rule(home: live.Cluster, rule: str) -> None:
    pools = await label(home, "xxyz")
    await home.start()
    await home.create(*members("ab", rule, size=2))
    await home.bound(*"ab")
    await home.create(*members("c", rule, size=2))
    assert await values_of(home, "abc", pools) == "xyz"


async def test_gangs_that_start_at_one_moment_are_even_together(home: live.Cluster) -> None:
    pools = await label(home, "xxyy")
    await home.create(*(live.pod(name, "full", 4) for name in "wxyz"))
    await home.start()
    await home.bound(*"wxyz")
    await home.create(*members("abc", "spread"), *members("def", "spread"))
    await home.until(lambda: notes(home, "f"))
    for name in "wxyz":
        await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
    assert await values_of(home, "abcdef", pools) == "xxxyyy"


async def test_racks_of_one_name_are_one_value(home: live.Cluster) -> None:
    await label(home, "pqrr", "muster.dev/block")
    await label(home, "xxxy", "muster.dev/rack")
    await home.start()
    await home.create(*members("abc", "podAntiAffinity", key="muster.dev/rack"))
    assert "one of its pods for each value of muster.dev/rack" in " ".join(await home.until(lambda: notes(home, "a")))


async def test_pods_that_share_a_new_volume_get_one_value_of_its_label(home: live.Cluster) -> None:
    pools = await label(home, "xyzx")
    where = [{"matchLabelExpressions": [{"key": LABEL, "values": list("xyz")}]}]
    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "pooled"}}
    kind |= {"provisioner": "example.com/disk", "volumeBindingMode": "WaitForFirstConsumer", "allowedTopologies": where}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), kind)
    spec = {"storageClassName": "pooled", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
    await home.start()
    pods = [live.pod(name, "g", 2) for name in "ab"]
    for pod in pods:
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    await home.create(*pods)
    assert [pools[await other_drivers.pinned(home, name)] for name in "ab"] == ["x", "x"]


async def test_pods_that_share_a_device_get_one_value_of_the_label_that_it_reaches(home: live.Cluster) -> None:
    pools, driver = await label(home, "xyzx"), other_drivers.DRIVER
    theirs = live.device_class(driver)
    theirs["spec"]["selectors"] = [{"cel": {"expression": f"device.driver == '{driver}'"}}]
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
    for value in "xyz":
        terms = [{"matchExpressions": [{"key": LABEL, "operator": "In", "values": [value]}]}]
        await other_drivers.publish(home, value, nodeSelector={"nodeSelectorTerms": terms})
    spec = live.template("port", 1, driver)["spec"]["spec"]
    await home.create({"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "p"}, "spec": spec})
    await home.start()
    pods = [live.pod(name, "g", 2) for name in "ab"]
    for pod in pods:
        pod["spec"]["resourceClaims"].append({"name": "port", "resourceClaimName": "p"})
    await home.create(*pods)
    assert [pools[await other_drivers.pinned(home, name)] for name in "ab"] == ["x", "x"]


async def test_a_spread_of_one_role_counts_the_pods_of_others(home: live.Cluster) -> None:
    zones = await label(home, "xxyy", ZONE)
    before = members("ab", "spread", key=ZONE)
    for pod in before:
        pod["spec"] |= {"topologySpreadConstraints": [], "nodeSelector": {ZONE: "x"}}
    await home.start()
    await home.create(*before)
    await home.bound(*"ab")
    await home.create(live.pod("head", "g", 3, "two"), *members("cd", "spread", key=ZONE, size=3))
    assert await values_of(home, "cd", zones) == "yy"


async def test_a_spread_with_an_empty_selector_counts_no_pod(home: live.Cluster) -> None:
    await label(home, "xxxy")
    await home.api.patch(paths.of("v1", "nodes", "", (await nodes(home))[-1]), {"spec": {"unschedulable": True}})
    pods = members("abc", "spread")
    for pod in pods:
        pod["spec"]["topologySpreadConstraints"][0]["labelSelector"] = {}
    await home.start()
    await home.create(*pods)
    await home.bound(*"abc")


@pytest.mark.parametrize("key", [LABEL, HOST])
async def test_a_pod_keeps_off_the_crowd_that_its_spread_counts_without_it(home: live.Cluster, key: str) -> None:
    await label(home, "wxyz")
    crowd, [other] = members("ab", "spread"), members("c", "spread", key=key)
    other["metadata"]["labels"] = {}
    for pod in crowd:
        del pod["spec"]["topologySpreadConstraints"]
    await home.start()
    await home.create(*crowd)
    [crowded] = set((await home.bound(*"ab")).values())
    await home.create(other)
    assert (await home.bound("c"))["c"] != crowded


async def test_nodes_that_lack_the_label_of_one_spread_count_for_none(home: live.Cluster) -> None:
    await label(home, "xxyz", ZONE)
    await label(home, "pppp")
    await home.api.patch(paths.of("v1", "nodes", "", (await nodes(home))[-1]), {"metadata": {"labels": {LABEL: None}}})
    pods = members("abcd", "spread", key=ZONE)
    for pod in pods:
        [rule] = pod["spec"]["topologySpreadConstraints"]
        rules = [rule | {"topologyKey": key, "nodeAffinityPolicy": "Ignore"} for key in (ZONE, LABEL)]
        pod["spec"]["topologySpreadConstraints"] = rules
    await home.start()
    await home.create(*pods)
    await home.bound(*"abcd")


async def test_one_role_is_even_over_the_nodes(home: live.Cluster) -> None:
    await home.start()
    await home.create(live.pod("head", "g", 7, "two"), *members("abcdef", "spread", key=HOST, size=7))
    assert len(set((await home.bound(*"abcdef")).values())) == 4
