"""A change of a node or a claim starts the pod that has waited for it."""

from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.inputs.node_rules import csi_capacity
from tests.support import live
from tests.support.affinities import beside_itself
from tests.support.cluster_nodes import label, nodes
from tests.support.statuses import notes
from tests.support.volumes import storage, with_disk

home = csi_capacity.home

ROOM = "example.com/room"


async def waits(home: live.Cluster, pod: dict[str, Any]) -> None:
    await home.create(pod)
    await home.until(lambda: notes(home, pod["metadata"]["name"]))


async def test_a_node_gets_the_label_by_which_free_storage_selects_it(home: live.Cluster) -> None:
    await csi_capacity.driver(home, True)
    await csi_capacity.free(home, "east", {"matchLabels": {ROOM: "east"}}, capacity="1Ti")
    await home.start()
    await waits(home, await with_disk(home, live.pod("w", claim="one")))
    await label(home, ROOM, n2="east")
    assert await home.bound("w") == {"w": (await nodes(home))[2]}


async def test_the_node_of_a_pod_that_draws_another_gets_another_label(home: live.Cluster) -> None:
    await label(home, ROOM, n0="east")
    await home.start()
    await home.create(beside_itself(live.pod("first"), ROOM))
    await home.bound("first")
    await waits(home, beside_itself(live.pod("w"), ROOM))
    await label(home, ROOM, n0="west", n2="west")
    assert await home.bound("w") == {"w": (await nodes(home))[2]}


async def test_a_pod_has_no_node_before_the_claim_of_its_ephemeral_volume_is_made(home: live.Cluster) -> None:
    node, spec = (await nodes(home))[2], {"storageClassName": "disks"}
    pod = live.pod("w", claim="one")
    pod["spec"]["volumes"] = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]
    await home.start()
    await home.create(pod, live.pod("later", claim="one"))
    await home.bound("later")
    claim = storage("PersistentVolumeClaim", "w-data", spec=spec)
    uid = (await home.api.get(paths.of("v1", "pods", "default", "w")))["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "w", "uid": uid, "controller": True}
    claim["metadata"]["ownerReferences"] = [owner]
    claim["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": node}
    await home.api.create(paths.of("v1", "persistentvolumeclaims", "default"), claim)
    assert await home.bound("w") == {"w": node}


@pytest.mark.parametrize("owners", [0, 1])
async def test_a_pod_has_no_node_while_the_claim_of_its_ephemeral_volume_is_not_its_own(
    home: live.Cluster, owners: int
) -> None:
    node, spec = (await nodes(home))[2], {"storageClassName": "disks"}
    pod, path = live.pod("w", claim="one"), paths.of("v1", "persistentvolumeclaims", "default")
    pod["spec"]["volumes"] = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]
    claim = storage("PersistentVolumeClaim", "w-data", spec=spec)
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "w", "controller": True}
    other = await home.api.create(paths.of("v1", "pods", "default"), live.pod("other", claim="one"))
    theirs = owner | {"name": "other", "uid": other["metadata"]["uid"]}
    await home.api.create(path, claim | {"metadata": claim["metadata"] | {"ownerReferences": [theirs] * owners}})
    await home.start()
    await home.create(pod, live.pod("later", claim="one"))
    await home.bound("later")
    await home.api.delete(f"{path}/w-data")
    owner["uid"] = (await home.api.get(paths.of("v1", "pods", "default", "w")))["metadata"]["uid"]
    claim["metadata"] |= {"annotations": {"volume.kubernetes.io/selected-node": node}, "ownerReferences": [owner]}
    await home.api.create(path, claim)
    assert await home.bound("w") == {"w": node}


@pytest.mark.parametrize("key", ["special", "node.kubernetes.io/unschedulable"])
async def test_a_pod_gets_a_toleration(home: live.Cluster, key: str) -> None:
    taints = [{"key": key, "effect": "NoSchedule"}]
    for node in await nodes(home):
        await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": {"taints": taints}}, client.MERGE)
    await home.start()
    await waits(home, live.pod("w", claim="one"))
    path = paths.of("v1", "pods", "default", "w")
    had = (await home.api.get(path))["spec"]["tolerations"]
    await home.api.patch(path, {"spec": {"tolerations": had + taints}}, client.MERGE)
    await home.until(home.claims)
