"""No pod is released to a node on which kube-scheduler would refuse it, and none waits for a node that would do."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import custom_resources, live
from tests.support.affinities import beside_itself, spread
from tests.support.cluster_nodes import HOSTNAME, SPECIAL, ZONE, label, nodes
from tests.support.statuses import notes
from tests.support.volumes import MODES, SIZE, local_disks, storage, with_disk


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=4") as cluster:
        yield cluster


@pytest.mark.parametrize("rule", [spread, beside_itself])
async def test_a_pod_needs_a_node_with_the_label_of_its_rule(home: live.Cluster, rule: Any) -> None:
    await home.start()
    await home.create(rule(live.pod("web", claim="one"), "example.com/room"))
    assert "example.com/room" in " ".join(await home.until(lambda: notes(home, "web")))
    await label(home, "example.com/room", n2="east")
    assert await home.bound("web") == {"web": (await nodes(home))[2]}


async def test_a_host_port_is_taken_for_its_address_and_protocol_only(home: live.Cluster) -> None:
    await home.start()
    only = (await nodes(home))[1]

    def listening(name: str, **port: str) -> dict[str, Any]:
        pod = live.pod(name, claim="one")
        pod["spec"]["nodeSelector"] = {HOSTNAME: only}
        pod["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 8080, **port}]
        return pod

    first, second = listening("a", hostIP="10.1.1.1"), listening("b", hostIP="10.1.1.2")
    await home.create(first, second, listening("udp", protocol="UDP"))
    assert set((await home.bound("a", "b", "udp")).values()) == {only}
    await home.create(listening("any"), listening("again", hostIP="10.1.1.1"))
    for name in ("any", "again"):
        assert "port 8080/TCP" in " ".join(await home.until(lambda: notes(home, name)))  # noqa: B023
    for name in ("a", "b"):
        await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
    bound = await home.until(lambda: first_of(home, "any", "again"))
    other = ({"any", "again"} - {bound}).pop()
    assert "nodeName" not in (await home.pods())[other]["spec"]


async def first_of(home: live.Cluster, *names: str) -> str:
    pods = await home.pods()
    return next((name for name in names if pods[name]["spec"].get("nodeName")), "")


@pytest.mark.parametrize("together", [True, False])
async def test_each_pod_gets_a_local_disk_of_its_own(home: live.Cluster, together: bool) -> None:
    """Two pods would fit on a node, its only disk is for one of them."""
    await local_disks(home, 1, 3)
    await home.start()
    group = ("g", 2) if together else ()
    pods = [await with_disk(home, live.pod(f"w-{i}", *group, claim="four")) for i in range(2)]
    await home.create(*pods)
    names = await nodes(home)
    assert set((await home.bound("w-0", "w-1")).values()) == {names[1], names[3]}


async def test_a_gang_with_too_few_local_disks_is_told_so(home: live.Cluster) -> None:
    await local_disks(home, 1, 3)
    await home.start()
    await home.create(*[await with_disk(home, live.pod(f"w-{i}", "g", 3, claim="one")) for i in range(3)])
    assert "lack disks of class disks" in " ".join(await home.until(lambda: notes(home, "w-0")))


async def test_a_local_disk_is_kept_for_an_ungated_pod_until_its_claim_is_bound(home: live.Cluster) -> None:
    """From then on the disk is not free any more, and the pod must not count a second time."""
    await local_disks(home, 1, 1)
    await home.start()
    for name in ("w-0", "w-1"):
        await home.create(await with_disk(home, live.pod(name, claim="one")))
        await home.bound(name)
        if name == "w-0":
            path, bound = paths.of("v1", "persistentvolumeclaims", "default", "w-0-data"), {"volumeName": "disk-0"}
            await home.api.patch(path, {"spec": bound}, client.MERGE)
    await home.create(await with_disk(home, live.pod("w-2", claim="one")))
    assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "w-2")))


async def test_a_volume_does_not_change_over_which_zones_pods_are_spread(home: live.Cluster) -> None:
    """kube-scheduler counts all zones where a pod may be by its own selector, also those where its volume is not."""
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    await home.start()
    await home.create(spread(live.pod("old", claim="one"), ZONE))
    there = await home.bound("old")
    zone = "a" if there["old"] in (await nodes(home))[:2] else "b"
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    volume = {"capacity": SIZE, "accessModes": MODES, "hostPath": {"path": "/x"}}
    volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "v", spec=volume))
    claim = {"accessModes": MODES, "volumeName": "v", "storageClassName": "", "resources": {"requests": SIZE}}
    await home.api.create(
        paths.of("v1", "persistentvolumeclaims", "default"), storage("PersistentVolumeClaim", "v", spec=claim)
    )
    await home.create(await with_disk(home, spread(live.pod("new", claim="one"), ZONE), "v"))
    assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "new")))
    await home.api.delete(paths.of("v1", "pods", "default", "old"), grace_s=0)
    await home.bound("new")


async def test_pods_that_are_planned_in_one_pass_share_the_zone_of_their_disk(home: live.Cluster) -> None:
    """One node is free in each of two zones, and each pod is planned by itself."""
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    making = {"provisioner": "ebs.csi.aws.com", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **making))
    names = await nodes(home)
    zones = dict(zip(names, "aabb", strict=True))
    await home.start()
    for name in (names[0], names[2]):
        other = live.pod(f"on-{name}")
        other["spec"]["nodeSelector"] = {HOSTNAME: name}
        await home.create(other)
        await home.bound(f"on-{name}")
    await home.stop()
    first = await with_disk(home, live.pod("w-0"))
    shared = first["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]
    await home.create(first, await with_disk(home, live.pod("w-1"), shared))
    await home.start()
    bound = await home.until(lambda: first_of(home, "w-0", "w-1"))
    other_pod = ({"w-0", "w-1"} - {bound}).pop()
    assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, other_pod)))
    for name in (names[0], names[2]):
        await home.api.delete(paths.of("v1", "pods", "default", f"on-{name}"), grace_s=0)
    assert len({zones[node] for node in (await home.bound("w-0", "w-1")).values()}) == 1


async def test_a_pod_keeps_to_nodes_that_have_the_driver_of_its_volume(home: live.Cluster) -> None:
    """A new node registers its storage drivers late, and this one says that no pod may come before."""
    await custom_resources.install(home, "storage.k8s.io/v1", "CSIDriver", "Cluster")
    driver = storage("CSIDriver", "ebs.csi.aws.com", spec={"preventPodSchedulingIfMissing": True})
    await home.api.create(paths.of("storage.k8s.io/v1", "csidrivers"), driver)
    making = {"provisioner": "ebs.csi.aws.com", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **making))
    await home.start()
    await home.create(await with_disk(home, live.pod("w", claim="one")))
    assert "ebs.csi.aws.com is not on the node" in " ".join(await home.until(lambda: notes(home, "w")))
    node = (await nodes(home))[2]
    registered = storage("CSINode", node, spec={"drivers": [{"name": "ebs.csi.aws.com", "nodeID": node}]})
    await home.api.create(paths.of("storage.k8s.io/v1", "csinodes"), registered)
    assert await home.bound("w") == {"w": node}


async def test_a_claim_that_was_promised_to_a_node_is_used_there(home: live.Cluster) -> None:
    """Its volume is being made for that node, and kube-scheduler takes no other."""
    making = {"provisioner": "ebs.csi.aws.com", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **making))
    pod, node = await with_disk(home, live.pod("w", claim="one")), (await nodes(home))[2]
    note = {"metadata": {"annotations": {"volume.kubernetes.io/selected-node": node}}}
    await home.api.patch(paths.of("v1", "persistentvolumeclaims", "default", "w-data"), note, client.MERGE)
    await home.start()
    await home.create(pod)
    assert await home.bound("w") == {"w": node}


async def test_a_claim_that_was_promised_to_a_node_which_is_gone_is_waited_for(home: live.Cluster) -> None:
    """The storage driver takes the promise back when it finds no such node."""
    making = {"provisioner": "ebs.csi.aws.com", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **making))
    pod, claim = await with_disk(home, live.pod("w", claim="one")), paths.of("v1", "persistentvolumeclaims", "default")
    await promise(home, f"{claim}/w-data", "gone")
    await home.start()
    await home.create(pod)
    said = " ".join(await home.until(lambda: notes(home, "w")))
    assert "w-data is promised to node gone, which no longer exists" in said and "selected-node" in said
    await promise(home, f"{claim}/w-data", None)
    await home.bound("w")


async def test_a_pod_that_names_its_node_gets_no_devices_before_its_volume(home: live.Cluster) -> None:
    """Only kube-scheduler tells a storage driver the node, and it does not look at such a pod."""
    making = {"provisioner": "ebs.csi.aws.com", "volumeBindingMode": "WaitForFirstConsumer"}
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), storage("StorageClass", "disks", **making))
    await home.manage()
    pod, node = await with_disk(home, live.pod("w", claim="one", gated=False)), (await nodes(home))[2]
    await home.api.patch(
        paths.of("v1", "nodes", name=node), {"metadata": {"labels": {HOSTNAME: "short"}}}, client.MERGE
    )
    await home.start()
    await home.create(on_node(pod, node))
    said = " ".join(await home.until(lambda: notes(home, "w")))
    assert "w-data" in said and f"nodeSelector {HOSTNAME}: short" in said and not await allocated(home)
    await promise(home, paths.of("v1", "persistentvolumeclaims", "default", "w-data"), node)
    await home.until(lambda: allocated(home))


async def test_a_pod_that_names_its_node_waits_for_a_claim_that_names_a_volume_and_is_not_bound(
    home: live.Cluster,
) -> None:
    await home.manage()
    pod = await with_disk(home, live.pod("w", claim="one", gated=False))
    claim = paths.of("v1", "persistentvolumeclaims", "default", "w-data")
    await home.api.patch(claim, {"spec": {"volumeName": "mistyped"}}, client.MERGE)
    await home.api.patch(f"{claim}/status", {"status": {"phase": "Pending"}}, client.MERGE)
    await home.start()
    await home.create(on_node(pod, (await nodes(home))[2]))
    assert "volume mistyped" in " ".join(await home.until(lambda: notes(home, "w"))) and not await allocated(home)
    await home.api.patch(f"{claim}/status", {"status": {"phase": "Bound"}}, client.MERGE)
    await home.until(lambda: allocated(home))


async def test_a_pod_that_names_its_node_waits_for_no_volume_that_no_container_uses(home: live.Cluster) -> None:
    """The kubelet skips such a volume."""
    await home.manage()
    pod = await with_disk(home, live.pod("w", claim="one", gated=False), claim="absent")
    pod["spec"]["nodeName"] = (await nodes(home))[2]
    await home.start()
    await home.create(pod)
    await home.until(lambda: allocated(home))


def on_node(pod: dict[str, Any], node: str) -> dict[str, Any]:
    """Have a pod with a disk name its node, and mount the disk."""
    pod["spec"]["nodeName"] = node
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    return pod


async def allocated(home: live.Cluster) -> bool:
    claims, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
    return any(claim.get("status", {}).get("allocation") for claim in claims)


async def test_a_pod_whose_few_nodes_are_closed_hears_why_it_has_no_others(home: live.Cluster) -> None:
    await local_disks(home, 1)
    pair = [live.pod("a", claim="one"), await with_disk(home, live.pod("b", claim="one"))]
    pair[0]["metadata"]["labels"] = {"app": "web"}
    pair[0]["spec"]["nodeSelector"] = {HOSTNAME: (await nodes(home))[1]}
    term = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    pair[1]["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    await home.start()
    await home.create(pair[0])
    await home.bound("a")
    await home.create(pair[1])
    said = " ".join(await home.until(lambda: notes(home, "b")))
    assert "podAntiAffinity" in said and "the nodes of its volume" in said


async def promise(home: live.Cluster, claim: str, node: str | None) -> None:
    note = {"metadata": {"annotations": {"volume.kubernetes.io/selected-node": node}}}
    await home.api.patch(claim, note, client.MERGE)


@pytest.mark.parametrize(
    ("closing", "tolerations", "gang"),
    [
        ({"unschedulable": True}, [], ()),
        ({"taints": [SPECIAL]}, [], ("g", 4)),
        ({"taints": [SPECIAL, {**SPECIAL, "key": "example.com/other"}]}, [SPECIAL], ()),
    ],
)
async def test_a_tainted_node_counts_for_no_spread_that_honours_taints(
    home: live.Cluster, closing: dict[str, Any], tolerations: list[dict[str, str]], gang: Any
) -> None:
    node = f"{paths.of('v1', 'nodes')}/{(await nodes(home))[0]}"
    pods = [spread(live.pod(f"w-{i}", *gang, claim="one"), HOSTNAME, nodeTaintsPolicy="Honor") for i in range(4)]
    for pod in pods:
        pod["spec"]["tolerations"] = tolerations
    await home.api.patch(node, {"spec": closing}, client.MERGE)
    await home.start()
    await home.create(*pods)
    assert len(set((await home.bound(*(f"w-{i}" for i in range(4)))).values())) == 3


@pytest.mark.parametrize("why", ["cordoned", "others"])
async def test_a_lost_pod_of_an_even_gang_is_replaced_where_several_have_to_share_a_domain(
    home: live.Cluster, why: str
) -> None:
    """The other domains take no pods, or have more of them already."""
    first, *others = await nodes(home)
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{first}", {"spec": {"unschedulable": True}}, client.MERGE)
    for node in others[:2] if why == "others" else ():
        for i in range(2):
            old = live.pod(f"old-{node}-{i}", gated=False)
            del old["spec"]["resourceClaims"]
            old["metadata"]["labels"], old["spec"]["nodeName"] = {"app": "web"}, node
            await home.create(old)
    await home.start()
    size = 2 if why == "others" else 4
    made = [
        spread(live.pod(f"w-{i}", "g", size, claim="one"), HOSTNAME, nodeTaintsPolicy="Honor") for i in range(size + 1)
    ]
    await home.create(*made[:size])
    where = await home.bound(*(f"w-{i}" for i in range(size)))
    [shared] = {node for node in where.values() if list(where.values()).count(node) == 2}
    lost = next(name for name, node in where.items() if node == shared)
    assert (await home.placement("gang-g") or {})["status"]["message"] == ""
    await home.api.delete(paths.of("v1", "pods", "default", lost), grace_s=0)
    await home.create(made[size])
    await home.bound(f"w-{size}")


@pytest.mark.parametrize(("key", "wanted", "fit"), [(ZONE, 2, 4), (ZONE, 3, 2), (HOSTNAME, 2, 3), (HOSTNAME, 9, 3)])
@pytest.mark.parametrize("together", [True, False])
async def test_a_spread_over_enough_domains_counts_those_that_the_pod_selects(
    home: live.Cluster, key: str, wanted: int, fit: int, together: bool
) -> None:
    """Without enough of them no domain takes more than `maxSkew`; a pinned pod has that limit on its own node in any case."""
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b" if key == ZONE else "c")
    await label(home, "example.com/pool", **dict.fromkeys(("n0", "n1", "n2", *(["n3"] if key == ZONE else [])), "own"))
    gang = ("g", fit) if together else ()
    pods = [spread(live.pod(f"w-{i}", *gang, claim="one"), key, minDomains=wanted) for i in range(fit)]
    for pod in pods:
        pod["spec"]["nodeSelector"] = {"example.com/pool": "own"}
    await home.start()
    await home.create(*pods)
    assert len(set((await home.bound(*(f"w-{i}" for i in range(fit)))).values())) == fit
    more = spread(live.pod("more", claim="one"), key, minDomains=wanted)
    more["spec"]["nodeSelector"] = {"example.com/pool": "own"}
    await home.create(more)
    assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "more")))


async def test_a_gang_that_is_too_large_for_the_limit_of_pinned_pods_reads_that(home: live.Cluster) -> None:
    await label(home, ZONE, n0="a", n1="b")
    await label(home, "example.com/pool", n0="own", n1="own")
    pods = [spread(live.pod(f"w-{i}", "g", 3, claim="one"), ZONE, minDomains=2) for i in range(3)]
    for pod in pods:
        pod["spec"]["nodeSelector"] = {"example.com/pool": "own"}
    await home.start()
    await home.create(*pods)
    assert "remove minDomains" in " ".join(await home.until(lambda: notes(home, "w-0")))


async def test_pods_on_a_node_that_does_not_count_are_not_counted_for_its_zone(home: live.Cluster) -> None:
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    tainted, *others = await nodes(home)
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{tainted}", {"spec": {"taints": [SPECIAL]}}, client.MERGE)
    for i in range(2):
        old = live.pod(f"old-{i}", gated=False)
        del old["spec"]["resourceClaims"]
        old["metadata"]["labels"], old["spec"]["nodeName"] = {"app": "web"}, tainted
        await home.create(old)
    await home.start()
    await home.create(*(spread(live.pod(name, claim="one"), ZONE, nodeTaintsPolicy="Honor") for name in ("x", "y")))
    assert {node == others[0] for node in (await home.bound("x", "y")).values()} == {True, False}


async def test_a_pod_keeps_to_the_domain_of_its_predecessor_while_that_ends(home: live.Cluster) -> None:
    """A Job with a domain for itself says so by affinity to its own pods, and kube-scheduler counts those that end."""
    rooms = dict.fromkeys(("n0", "n1", "n2", "n3"), "other")
    await label(home, "example.com/room", **rooms)
    await home.start()
    old = beside_itself(live.pod("old", "g", 1), "example.com/room")
    old["metadata"]["finalizers"] = ["test/slow"]
    await home.create(old)
    node = (await home.bound("old"))["old"]
    await label(home, "example.com/room", **{f"n{(await nodes(home)).index(node)}": "own"})
    await home.api.delete(paths.of("v1", "pods", "default", "old"), grace_s=0)
    await home.create(beside_itself(live.pod("new", "g", 1), "example.com/room"))
    assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "new")))
    assert "nodeName" not in (await home.pods())["new"]["spec"]
    await home.api.patch(paths.of("v1", "pods", "default", "old"), {"metadata": {"finalizers": None}}, client.MERGE)
    await home.bound("new")


async def test_a_gang_does_not_fill_domains_of_which_there_are_too_few(home: live.Cluster) -> None:
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    await home.start()
    rule = {"minDomains": 3, "nodeAffinityPolicy": "Ignore"}
    await home.create(*(spread(live.pod(f"w-{i}", "g", 4, claim="one"), ZONE, **rule) for i in range(4)))
    await home.until(lambda: notes(home, "w-0"))
    assert "GangPlanned" not in " ".join(await notes(home, "w-0"))


@pytest.mark.parametrize("head", [False, True], ids=["beside-all", "beside-its-head"])
async def test_members_that_have_to_run_beside_each_other_get_one_domain(home: live.Cluster, head: bool) -> None:
    """kube-scheduler lets the first pod go anywhere, and the others only to its domain."""
    names = await nodes(home)
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    await home.start()
    for name in (names[0], names[2]):
        other = live.pod(f"on-{name}")
        other["spec"]["nodeSelector"] = {HOSTNAME: name}
        await home.create(other)
        await home.bound(f"on-{name}")
    pods = [beside_itself(live.pod(f"w-{i}", "g", 2), ZONE) for i in range(2)]
    if head:
        del pods[0]["spec"]["affinity"], pods[1]["metadata"]["labels"]
    await home.create(*pods)
    assert "zone" in " ".join(await home.until(lambda: notes(home, "w-1")))
    await home.api.delete(paths.of("v1", "pods", "default", f"on-{names[2]}"), grace_s=0)
    assert set((await home.bound("w-0", "w-1")).values()) == {names[2], names[3]}


async def test_a_pod_keeps_to_nodes_whose_kubelet_declares_what_it_needs(home: live.Cluster) -> None:
    """As while a cluster is upgraded: the first nodes have the new kubelet."""
    names, needed = await nodes(home), ["Other", "RestartAllContainersOnContainerExits"]

    async def declare(number: int, features: list[str]) -> None:
        path = f"{paths.of('v1', 'nodes')}/{names[number]}/status"
        await home.api.patch(path, {"status": {"declaredFeatures": features}}, client.MERGE)

    await declare(0, needed[:1])
    await home.start()
    pod = live.pod("train", claim="one")
    pod["spec"]["containers"][0]["restartPolicyRules"] = [{"action": "RestartAllContainers"}]
    await home.create(pod)
    assert f"does not declare {needed[1]}" in " ".join(await home.until(lambda: notes(home, "train")))
    await declare(2, needed)
    assert await home.bound("train") == {"train": names[2]}
