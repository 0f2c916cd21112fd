"""Pods go only where the devices of other drivers can be used that they ask for, or have already."""

import pytest

from scheduler.common.apiserver import client, paths
from tests.inputs.node_rules import growth
from tests.support import live
from tests.support.cluster_nodes import SLICES, label, nodes
from tests.support.other_drivers import DRIVER, SWITCH, home, pinned, publish, with_port
from tests.support.statuses import notes

__all__ = ["home"]  # fixtures

EAST = {"nodeSelectorTerms": [{"matchExpressions": [{"key": SWITCH, "operator": "In", "values": ["east"]}]}]}


@pytest.mark.parametrize("by", ["slice", "device"])
async def test_a_pod_goes_to_a_node_that_reaches_a_device_of_several_nodes(home: live.Cluster, by: str) -> None:
    if by == "slice":
        await publish(home, "east", nodeSelector=EAST)
    else:
        await publish(home, "east", {"nodeSelector": EAST}, perDeviceNodeSelection=True)
    await home.start()
    await home.create(with_port("w"))
    assert f"of class {DRIVER}" in " ".join(await home.until(lambda: notes(home, "w")))
    await label(home, SWITCH, n2="east")
    assert await pinned(home, "w") == (await nodes(home))[2]


async def test_a_device_with_several_terms_serves_no_node(home: live.Cluster) -> None:
    """The API server stores such a selector, and kube-scheduler fails on it."""
    names = await nodes(home)
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]} for name in names]
    await publish(home, "bad", {"nodeSelector": {"nodeSelectorTerms": terms[:-1]}}, perDeviceNodeSelection=True)
    await publish(home, "good", {"nodeSelector": {"nodeSelectorTerms": terms[-1:]}}, perDeviceNodeSelection=True)
    await home.start()
    await home.create(with_port("w"))
    assert await pinned(home, "w") == names[-1]


async def test_a_device_of_all_nodes_serves_those_that_have_none_of_their_own(home: live.Cluster) -> None:
    names = await nodes(home)
    await publish(home, names[0], nodeName=names[0])
    await publish(home, "all", allNodes=True)
    await home.start()
    await home.create(*(with_port(f"w-{i}", "eight") for i in range(2)))
    assert await pinned(home, "w-0") != await pinned(home, "w-1")


async def test_a_pod_holds_no_gpus_while_no_node_has_its_other_devices(home: live.Cluster) -> None:
    await home.start()
    await home.create(with_port("w"))
    assert f"of class {DRIVER}" in " ".join(await home.until(lambda: notes(home, "w")))
    assert not await home.claims()
    node = (await nodes(home))[1]
    await publish(home, node, nodeName=node)
    assert await pinned(home, "w") == node


async def test_a_new_node_is_waited_for_until_it_has_the_other_devices_too(home: live.Cluster) -> None:
    for node in await nodes(home):
        await publish(home, node, nodeName=node)
    await home.start()
    await home.create(*(live.pod(f"old-{i}") for i in range(3)))
    await home.bound("old-0", "old-1", "old-2")
    await home.create(with_port("w"))
    await home.until(lambda: notes(home, "w"))
    new = await growth.grow(home)
    await home.create(live.pod("later", claim="one"))
    await home.bound("later")
    assert "w" not in await home.claims()
    await publish(home, new, nodeName=new)
    assert await pinned(home, "w") == new


@pytest.mark.parametrize("local", [False, True], ids=["for some nodes", "of one node"])
async def test_pods_that_share_a_claim_of_another_driver_go_where_it_is_allocated(
    home: live.Cluster, local: bool
) -> None:
    names = await nodes(home)
    await label(home, SWITCH, n2="east")
    for node in names if local else ():
        await publish(home, node, nodeName=node)
    if not local:
        await publish(home, "east", nodeSelector=EAST)
        await publish(home, "all", allNodes=True)
    only = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": names[2:]}]}]}
    row = {"request": "gpus", "driver": DRIVER, "pool": names[2] if local else "east", "device": "port-0"}
    allocation = {"devices": {"results": [row]}, "nodeSelector": only if local else EAST}
    spec = live.template("port", 1, DRIVER)["spec"]["spec"]
    await home.create({"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "p"}, "spec": spec})
    status = {"status": {"allocation": allocation | {"allocationTimestamp": "2026-01-01T00:00:00Z"}}}
    await home.api.patch(paths.of(paths.RESOURCE, "resourceclaims", "default", "p", "status"), status, client.MERGE)
    await home.start()
    for name in ("first", "second"):
        await home.create(with_port(name, resourceClaimName="p"))
        assert await home.bound(name) == {name: names[2]}


async def test_a_second_choice_is_taken_on_a_node_that_is_closed_to_the_first(home: live.Cluster) -> None:
    names = await nodes(home)
    await publish(home, "all", allNodes=True)
    [own] = [item for item in (await home.api.list(SLICES))[0] if item["spec"].get("nodeName") == names[0]]
    uuid = own["spec"]["devices"][0]["attributes"]["uuid"]["string"]
    that = [{"cel": {"expression": f"device.attributes['{live.GPU_CLASS}'].uuid == '{uuid}'"}}]
    choices = [{"name": "that", "selectors": that}, {"name": "any"}]
    listed = live.template("listed", 1)
    requests = [{"name": "gpus", "firstAvailable": [each | {"deviceClassName": live.GPU_CLASS} for each in choices]}]
    listed["spec"]["spec"]["devices"]["requests"] = requests
    pod = with_port("w", "listed")
    pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": names[1]}
    await home.start()
    await home.create(listed, pod)
    assert await pinned(home, "w") == names[1]
