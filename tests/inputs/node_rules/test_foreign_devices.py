"""Devices of other drivers count as kube-scheduler can allocate them, also for pods that share a claim."""

import asyncio
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.lifecycle.holds import self_affinity
from tests.support import live, other_drivers
from tests.support.cluster_nodes import SLICES, label, nodes
from tests.support.other_drivers import DRIVER, pinned, publish, with_port
from tests.support.statuses import notes
from tests.testbed.embedded import controllers

home = other_drivers.home

RACK = "muster.dev/rack"
CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")
TAINT = {"key": "example.com/down", "effect": "NoSchedule"}


def selecting(key: str, value: str) -> dict[str, Any]:
    return {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]}


async def claim(home: live.Cluster, name: str) -> None:
    spec = live.template("port", 1, DRIVER)["spec"]["spec"]
    await home.create({"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": name}, "spec": spec})


def in_gang(pods: list[dict[str, Any]]) -> list[dict[str, Any]]:
    for pod in pods:
        pod["metadata"]["annotations"] |= live.pod("x", "g", len(pods))["metadata"]["annotations"]
    return pods


async def waits(home: live.Cluster, pod: dict[str, Any], why: str = f"of class {DRIVER}") -> None:
    await home.create(pod)
    assert why in " ".join(await home.until(lambda: notes(home, pod["metadata"]["name"])))


async def ports(home: live.Cluster, node: str, count: int) -> None:
    await publish(home, node, nodeName=node, devices=[{"name": f"port-{i}"} for i in range(count)])


@pytest.mark.parametrize("together", [True, False], ids=["one gang", "lone pods"])
async def test_pods_that_share_an_unallocated_claim_stay_where_the_same_devices_reach(
    home: live.Cluster, together: bool
) -> None:
    first, second, third = await nodes(home)
    await label(home, RACK, n0="a", n1="a", n2="b")
    for rack in "ab":
        await publish(home, rack, nodeSelector=selecting(RACK, rack))
    await claim(home, "p")
    await home.start()
    other, pods = live.pod("other"), [with_port(f"w-{i}", "eight", resourceClaimName="p") for i in range(2)]
    other["spec"]["nodeSelector"] = {"kubernetes.io/hostname": first}
    await home.create(other)
    await home.bound("other")
    if together:
        await home.create(*in_gang(pods))
        assert "rack" in str((await home.until(lambda: waiting(home)))["message"])
    else:
        pods[0]["spec"]["nodeSelector"] = {RACK: "a"}
        await home.create(pods[0])
        await pinned(home, "w-0")
        await waits(home, pods[1], "claim p")
    await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
    assert third not in {await pinned(home, "w-0"), await pinned(home, "w-1")} == {first, second}


async def waiting(home: live.Cluster) -> dict[str, Any] | None:
    status = ((await home.placement("gang-g")) or {}).get("status") or {}
    return status if status.get("message") else None


async def one_port_for_all(home: live.Cluster) -> list[str]:
    names = await nodes(home)
    for node in names:
        await publish(home, node, nodeName=node, pool={"name": "same", "generation": 1, "resourceSliceCount": 1})
    await home.start()
    return names


async def test_a_gang_waits_until_each_node_has_a_device_of_its_own(home: live.Cluster) -> None:
    names = await one_port_for_all(home)
    await home.create(*in_gang([with_port(f"w-{i}") for i in range(2)]))
    assert f"several nodes publish {DRIVER}/same/port-0" in (await home.until(lambda: waiting(home)))["message"]
    assert not await home.claims()
    await home.api.delete(f"{SLICES}/{names[0]}-ports")
    await publish(home, names[0], nodeName=names[0])
    assert await pinned(home, "w-0") != await pinned(home, "w-1")


async def test_a_device_of_several_nodes_is_on_each_until_a_claim_has_it(home: live.Cluster) -> None:
    last = (await one_port_for_all(home))[-1]
    first = with_port("first")
    first["spec"]["nodeSelector"] = {"kubernetes.io/hostname": last}
    await home.create(first)
    assert await pinned(home, "first") == last
    [own] = [each for each in (await home.api.list(CLAIMS))[0] if "port" in each["metadata"]["name"]]
    rows = [
        {"request": own["spec"]["devices"]["requests"][0]["name"], "driver": DRIVER, "pool": "same", "device": "port-0"}
    ]
    there = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [last]}]}]}
    allocation = {"devices": {"results": rows}, "nodeSelector": there}
    await home.api.replace(f"{CLAIMS}/{own['metadata']['name']}/status", own | {"status": {"allocation": allocation}})
    await home.until(lambda: asyncio.sleep(0, home.scheduler.loop.cache.claim_index.foreign_claims))
    await waits(home, with_port("second"), "several nodes publish")


async def test_a_gang_that_shares_an_unallocated_device_of_one_node_runs_there(home: live.Cluster) -> None:
    for node in await nodes(home):
        await ports(home, node, 1)
    await claim(home, "p")
    await home.start()
    await home.create(*in_gang([with_port(f"w-{i}", resourceClaimName="p") for i in range(3)]))
    assert len({await pinned(home, f"w-{i}") for i in range(3)}) == 1


@pytest.mark.parametrize("by", ["taint", "rule", "newer generation", "missing slice"])
async def test_a_device_that_can_not_be_allocated_is_waited_for(home: live.Cluster, by: str) -> None:
    node = (await nodes(home))[1]
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1 + (by == "missing slice")}
    rules = paths.of(paths.RESOURCE, "devicetaintrules")
    await publish(home, node, {"taints": [TAINT]} if by == "taint" else None, nodeName=node, pool=pool)
    if by == "rule":
        rule = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "down"}}
        await home.api.create(rules, rule | {"spec": {"deviceSelector": {"driver": DRIVER}, "taint": TAINT}})
    if by == "newer generation":
        await publish(home, "newer", nodeName=node, pool=pool | {"generation": 2}, devices=[])
    await home.start()
    await waits(home, with_port("w"))
    if by == "rule":
        await home.api.delete(f"{rules}/down")
    else:
        well = {"devices": [{"name": "port-0"}], "pool": {"generation": 3, "resourceSliceCount": 1}}
        await home.api.patch(f"{SLICES}/{node}-ports", {"spec": well}, client.MERGE)
    assert await pinned(home, "w") == node


async def test_nodes_with_unequally_many_devices_get_as_many_pods_as_each_can_serve(home: live.Cluster) -> None:
    first, second, _ = await nodes(home)
    await ports(home, first, 1)
    await ports(home, second, 3)
    await home.start()
    await home.create(*in_gang([with_port(f"w-{i}") for i in range(4)]))
    assert sorted([await pinned(home, f"w-{i}") for i in range(4)]) == [first, second, second, second]
    await waits(home, with_port("more"))


async def allocate(home: live.Cluster, name: str, node: str) -> None:
    only = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}
    row = {"request": "gpus", "driver": DRIVER, "pool": node, "device": "port-0"}
    status = {
        "allocation": {
            "devices": {"results": [row]},
            "nodeSelector": only,
            "allocationTimestamp": "2026-01-01T00:00:00Z",
        }
    }
    await home.api.patch(f"{CLAIMS}/{name}/status", {"status": status}, client.MERGE)


async def test_a_device_that_somebody_else_has_is_waited_for(home: live.Cluster) -> None:
    node = (await nodes(home))[1]
    await ports(home, node, 1)
    await claim(home, "theirs")
    await allocate(home, "theirs", node)
    await home.start()
    await waits(home, with_port("w"))
    await home.api.delete(f"{CLAIMS}/theirs")
    assert await pinned(home, "w") == node


async def test_the_device_of_a_pod_that_is_being_deleted_is_waited_for(home: live.Cluster) -> None:
    node = (await nodes(home))[1]
    await ports(home, node, 1)
    await claim(home, "p")
    await home.start()
    old, path = with_port("old", resourceClaimName="p"), paths.of("v1", "pods", "default", "old")
    old["metadata"]["finalizers"] = ["example.com/slow"]
    await home.create(old)
    await allocate(home, "p", await pinned(home, "old"))
    await home.bound("old")
    await home.api.delete(path, grace_s=30)
    await waits(home, with_port("w"), "held by terminating pods")
    assert not controllers.pinned((await home.pods())["w"])
    await home.api.delete(path, grace_s=0)
    await home.api.patch(path, {"metadata": {"finalizers": None}}, client.MERGE)
    await home.api.patch(f"{CLAIMS}/p/status", {"status": {"allocation": None, "reservedFor": None}}, client.MERGE)
    assert await pinned(home, "w") == node


async def test_a_device_of_a_planned_pod_counts_once(home: live.Cluster) -> None:
    node = (await nodes(home))[1]
    await ports(home, node, 2)
    await claim(home, "p")
    await home.start()
    await home.create(with_port("a", resourceClaimName="p"))
    await allocate(home, "p", await pinned(home, "a"))
    await home.bound("a")
    await home.create(with_port("b"))
    assert await pinned(home, "b") == node
    await waits(home, with_port("c"))


async def test_a_list_of_choices_needs_a_node_with_one_of_them(home: live.Cluster) -> None:
    node, listed = (await nodes(home))[2], live.template("listed", 1)
    choices = [{"name": f"n{count}", "deviceClassName": DRIVER, "count": count} for count in (2, 1)]
    listed["spec"]["spec"]["devices"]["requests"] = [{"name": "ports", "firstAvailable": choices}]
    await ports(home, node, 1)
    await home.start()
    await home.create(listed, with_port("w", resourceClaimTemplateName="listed"))
    assert await pinned(home, "w") == node


@pytest.mark.parametrize("key", [RACK, other_drivers.SWITCH], ids=["a level", "another label"])
@pytest.mark.parametrize("replicas", [True, False], ids=["replicas that come one by one", "pods that wait"])
async def test_the_first_pod_of_a_shared_claim_goes_where_the_others_have_capacity(
    home: live.Cluster, key: str, replicas: bool
) -> None:
    first, second, third = await nodes(home)
    await label(home, key, n0="a", n1="b", n2="b")
    for value in "ab":
        await publish(home, value, nodeSelector=selecting(key, value))
    await claim(home, "p")
    other, pods = live.pod("other", claim="two"), [with_port(f"w-{i}", "four", resourceClaimName="p") for i in range(3)]
    other["spec"]["nodeSelector"] = {"kubernetes.io/hostname": first}  # which makes it the node that a lone pod fills
    await home.start()
    await home.create(other)
    await home.bound("other")
    if replicas:
        uid = (await home.api.get(f"{CLAIMS}/p"))["metadata"]["uid"]  # pods go whose owner's UID nothing has
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "w", "uid": uid, "controller": True}
        for pod in pods:
            pod["metadata"]["ownerReferences"] = [owner]
            await home.create(pod)
            assert await pinned(home, pod["metadata"]["name"]) in (second, third)
    else:
        await home.stop()
        await home.create(*pods)
        await home.start()
        assert {await pinned(home, f"w-{i}") for i in range(3)} == {second, third}


async def test_the_first_pod_of_a_shared_claim_searches_no_nodes_that_have_no_more_capacity(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await label(home, other_drivers.SWITCH, n0="a", n1="b", n2="c")
    for value in "abc":
        await publish(home, value, nodeSelector=selecting(other_drivers.SWITCH, value))
    await claim(home, "p")
    searched, within = set(), self_affinity._within
    monkeypatch.setattr(self_affinity, "_within", lambda names, gang: searched.add(names) or within(names, gang))
    await home.create(*(with_port(f"w-{i}", "four", resourceClaimName="p") for i in range(3)))
    await home.start()
    assert searched == {(await pinned(home, "w-0"),)}


GPU, PORT = {"name": "gpu", "deviceClassName": "gpu.muster.dev"}, {"name": "port", "deviceClassName": DRIVER}
BOTH = [{"name": each["name"], "exactly": {"deviceClassName": each["deviceClassName"]}} for each in (GPU, PORT)]


@pytest.mark.parametrize(
    ("devices", "remedy"),
    [
        (
            {"requests": BOTH, "constraints": [{"matchAttribute": "resource.kubernetes.io/pcieRoot"}]},
            "request port: none of the devices that match has",
        ),
        ({"requests": [{"name": "any", "firstAvailable": [GPU, PORT]}]}, "keep only the alternatives of one driver"),
    ],
)
async def test_a_claim_for_two_drivers_that_cannot_be_served_is_refused_with_its_remedy(
    home: live.Cluster, devices: dict[str, Any], remedy: str
) -> None:
    await ports(home, (await nodes(home))[0], 1)
    await home.create(live.template("both", 1) | {"spec": {"spec": {"devices": devices}}})
    await home.start()
    await waits(home, live.pod("p", claim="both"), remedy)
    assert not any((await home.claims()).values())


@pytest.mark.parametrize("size", [1, 2])
async def test_devices_that_are_all_taken_are_the_reason_beside_nodes_without_any(
    home: live.Cluster, size: int
) -> None:
    for node in (await nodes(home))[:2]:
        await ports(home, node, 1)
    await home.start()
    for name in "ab":
        await home.create(with_port(name))
        await pinned(home, name)
    await home.create(*in_gang([with_port(f"w-{i}") for i in range(size)]))
    [note, *_] = await home.until(lambda: notes(home, "w-0"))
    assert "InsufficientResource: " in note and f"lacks 1 device of class {DRIVER}" in note
    assert "a node has at most 1" in note and "have capacity" not in note
