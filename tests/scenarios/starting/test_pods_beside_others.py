"""Gangs among everything else that a cluster has: other drivers, device plugins, volumes, other schedulers, pod affinity."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.cluster_nodes import SLICES, ZONE, nodes
from tests.support.statuses import notes
from tests.support.volumes import disks, storage

EXAMPLE = Path(__file__).parents[3] / "deploy/driver/examples/gpu-and-nic.yaml"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        yield cluster


async def test_the_example_of_a_gpu_with_its_nic_runs_below_one_root(home: live.Cluster) -> None:
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("nic.muster.dev", "nic"))
    await home.start()
    template, pod = yaml.safe_load_all(EXAMPLE.read_text())
    pod["spec"]["schedulingGates"] = [{"name": "muster.dev/placement"}]
    await home.create(template, pod)
    await home.bound("gpu-and-nic")
    [devices] = (await home.claims()).values()
    gpu, nic = (device.rpartition("-")[2] for device in devices)
    assert gpu == nic  # this machine has a NIC for each GPU, below its root


@pytest.mark.parametrize(
    ("resource", "plugged"),
    [
        ("nvidia.com/gpu", True),
        ("nvidia.com/gpu", False),
        ("nvidia.com/mig-1g.10gb", True),
        ("nvidia.com/gpu.shared", True),
    ],
)
async def test_gpus_of_a_device_plugin_are_not_given_out_again(
    home: live.Cluster, resource: str, plugged: bool
) -> None:
    first, second = await nodes(home)
    room = {resource: "8"}
    if plugged:  # else a claim of the pod stands for the resource
        status = {"status": {"allocatable": room, "capacity": room}}
        await home.api.patch(f"{paths.of('v1', 'nodes')}/{first}/status", status, client.MERGE)
    plugin = live.pod("plugin", gated=False)
    del plugin["spec"]["resourceClaims"]
    plugin["spec"]["containers"][0]["resources"] = {
        "requests": {resource: "2"},
        "limits": {resource: "2"},
    }
    plugin["spec"]["nodeName"] = first
    await home.create(plugin)
    if not plugged:
        mapping = {"containerName": "main", "resourceName": resource, "requestName": "container-0-request-0"}
        made = {"resourceClaimName": "plugin-extended-resources-x", "requestMappings": [mapping]}
        path = f"{paths.of('v1', 'pods', 'default')}/plugin/status"
        await home.api.patch(path, {"status": {"extendedResourceClaimStatus": made}}, client.MERGE)
    await home.start()
    await home.create(live.pod("new", claim="one"))
    assert await home.bound("new") == {"new": second if plugged else first}


async def test_gpus_that_a_driver_publishes_beside_the_pods_of_a_device_plugin_are_not_given_out_again(
    home: live.Cluster,
) -> None:
    """The plugin has left already; a gang that waits gets none of these GPUs in the moment before its pods are counted."""
    first, second = await nodes(home)
    parts = [each for each in (await home.api.list(SLICES))[0] if each["spec"].get("nodeName") == first]
    for part in parts:
        await home.api.delete(f"{SLICES}/{part['metadata']['name']}")
    left = {"nvidia.com/gpu": "0"}
    status = {"status": {"allocatable": left, "capacity": left}}
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{first}/status", status, client.MERGE)
    plugin = live.pod("plugin", gated=False)
    del plugin["spec"]["resourceClaims"]
    plugin["spec"]["containers"][0]["resources"] = {"requests": {"nvidia.com/gpu": "2"}}
    plugin["spec"]["nodeName"] = first
    await home.create(plugin)
    await home.start()
    await home.create(live.pod("all"))
    assert await home.bound("all") == {"all": second}
    await home.create(live.pod("new", claim="one"))
    assert "lacks 1 GPU" in " ".join(await home.until(lambda: notes(home, "new")))
    for part in parts:
        await home.api.create(SLICES, {**part, "metadata": {"name": part["metadata"]["name"]}})
    assert home.scheduler and home.scheduler.loop
    loop = home.scheduler.loop

    async def published() -> bool:
        machine = loop.cache.live.machine(first)
        return machine is not None and len(machine.topology.gpus) == 8 and not loop.cache.pending.wake.is_set()

    await home.until(published)
    assert "default/pod-new" not in loop.machine.placed_gangs
    await home.api.delete(paths.of("v1", "pods", "default", "plugin"), grace_s=0)
    assert await home.bound("new") == {"new": first}


@pytest.mark.parametrize("priority", [0, 1])
async def test_capacity_that_kube_scheduler_makes_for_a_pod_is_left_to_it_by_gangs_that_are_no_more_important(
    home: live.Cluster, priority: int
) -> None:
    first, second = await nodes(home)
    urgent = live.pod("urgent", gated=False)
    del urgent["spec"]["resourceClaims"]
    urgent["spec"] |= {"schedulerName": "nobody"}
    urgent["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "200"}}
    await home.create(urgent)
    status = {"status": {"nominatedNodeName": first}}
    await home.api.patch(paths.of("v1", "pods", "default", "urgent", "status"), status, client.MERGE)
    await home.start()
    pod = live.pod("next", claim="one")
    pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100"}}
    pod["spec"]["priority"] = priority
    await home.create(pod)
    assert await home.bound("next") == {"next": first if priority else second}


@pytest.mark.parametrize("why", ["unschedulable", "not-ready"])
async def test_a_closed_node_takes_pods_that_tolerate_by_name_what_closes_it(home: live.Cluster, why: str) -> None:
    """As kube-scheduler does; those that tolerate everything would come back to a node that is drained."""
    first, _ = await nodes(home)
    path = f"{paths.of('v1', 'nodes')}/{first}"
    if why == "unschedulable":
        await home.api.patch(path, {"spec": {"unschedulable": True}}, client.MERGE)
    else:
        taints = [{"key": "node.kubernetes.io/not-ready", "effect": effect} for effect in ("NoSchedule", "NoExecute")]
        await home.api.patch(path, {"spec": {"taints": taints}}, client.MERGE)
        status = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
        await home.api.patch(f"{path}/status", status, client.MERGE)
    await home.start()
    for name, toleration in (("all", {}), ("named", {"key": f"node.kubernetes.io/{why}", "effect": "NoSchedule"})):
        pods = [live.pod(f"{name}-{i}", name, 2) for i in range(2)]
        for pod in pods:
            pod["spec"]["tolerations"] = [toleration | {"operator": "Exists"}]
        await home.create(*pods)
    assert len(set((await home.bound("named-0", "named-1")).values())) == 2
    assert not any(pod["spec"].get("nodeName") for name, pod in (await home.pods()).items() if name.startswith("all"))


async def test_a_wildcard_tolerates_the_cordon_of_a_node_that_the_pod_names(home: live.Cluster) -> None:
    first, _ = await nodes(home)
    change = {"metadata": {"labels": {"pool": "new", "kubernetes.io/hostname": first}}, "spec": {"unschedulable": True}}
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{first}", change, client.MERGE)
    await home.start()
    for name, selector in (("pooled", {"pool": "new"}), ("aimed", {"kubernetes.io/hostname": first})):
        pod = live.pod(name, claim="one")
        pod["spec"] |= {"tolerations": [{"operator": "Exists"}], "nodeSelector": selector}
        await home.create(pod)
    assert await home.bound("aimed") == {"aimed": first}
    await reported(home, "or tolerate node.kubernetes.io/unschedulable by its key")


async def test_a_lower_priority_pod_with_a_claim_of_kube_scheduler_is_named(home: live.Cluster) -> None:
    await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": "provider"}})
    claims = paths.of(paths.RESOURCE, "resourceclaims", "provider")
    for node in await nodes(home):
        check = live.pod(node, gated=False)
        check["spec"] |= {"nodeName": node, "priority": -1, "schedulerName": "volcano"}
        check["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": node}]
        spec = live.template("one", 1)["spec"]["spec"]
        await home.api.create(claims, {"metadata": {"name": node}, "spec": spec})
        await home.create(check, space="provider")
        user = {"resource": "pods", "name": node, "uid": (await home.pods("provider"))[node]["metadata"]["uid"]}
        row = {
            "request": spec["devices"]["requests"][0]["name"],
            "driver": "gpu.muster.dev",
            "pool": node,
            "device": "gpu-0",
        }
        status = {"allocation": {"devices": {"results": [row]}}, "reservedFor": [user]}
        await home.api.patch(f"{claims}/{node}/status", {"status": status}, client.MERGE)
    await home.start()
    await home.create(live.pod("urgent"))
    await reported(home, "kube-scheduler does not preempt pods to free their ResourceClaims")


async def reported(home: live.Cluster, words: str) -> None:
    async def ask() -> bool:
        return any(words in each["message"] for each in home.server.store.of("events").values())

    await home.until(ask)


async def test_a_pod_goes_where_its_volume_is(home: live.Cluster) -> None:
    names = await nodes(home)
    for name, zone in zip(names, "ab", strict=True):
        await home.api.patch(f"{paths.of('v1', 'nodes')}/{name}", {"metadata": {"labels": {ZONE: zone}}}, client.MERGE)
    for zone in "ab":
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        volume = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/x"}}
        volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        await home.api.create(
            paths.of("v1", "persistentvolumes"),
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"v-{zone}"}, "spec": volume},
        )
        claim = {"accessModes": ["ReadWriteOnce"], "volumeName": f"v-{zone}", "storageClassName": ""}
        claim["resources"] = {"requests": {"storage": "1Gi"}}
        await home.api.create(
            paths.of("v1", "persistentvolumeclaims", "default"),
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": f"c-{zone}"}, "spec": claim},
        )
    await home.start()
    pods = [live.pod(f"p-{zone}", "g", 2, claim="one") for zone in "ba"]
    for pod, zone in zip(pods, "ba", strict=True):
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"c-{zone}"}}]
    await home.create(*pods)
    assert await home.bound("p-a", "p-b") == {"p-a": names[0], "p-b": names[1]}


async def test_a_pod_waits_for_its_claims_and_goes_where_a_free_volume_is(home: live.Cluster) -> None:
    first, second = await nodes(home)
    disks = storage(
        "StorageClass", "disks", provisioner="kubernetes.io/no-provisioner", volumeBindingMode="WaitForFirstConsumer"
    )
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), disks)
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    spec = {"accessModes": modes, "resources": {"requests": size}, "storageClassName": "disks"}
    claims, old = (
        paths.of("v1", "persistentvolumeclaims", "default"),
        storage("PersistentVolumeClaim", "data", spec=spec),
    )
    old["metadata"]["finalizers"] = ["kubernetes.io/pvc-protection"]
    await home.api.create(claims, old)
    await home.api.delete(f"{claims}/data")
    await home.start()
    pod = live.pod("p", claim="one")
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    await home.create(pod)

    async def waits_for(text: str) -> bool:
        explained = " ".join(str(gang.workload.waiting_for) for gang in home.scheduler.loop.tracked.values())
        return text in explained

    await home.until(lambda: waits_for("PersistentVolumeClaim default/data, which is being deleted"))
    await home.api.patch(f"{claims}/data", {"metadata": {"finalizers": None}}, client.MERGE)
    await home.until(lambda: waits_for("PersistentVolumeClaim default/data, which does not exist"))
    await home.api.create(claims, storage("PersistentVolumeClaim", "data", spec=spec))
    await home.until(lambda: waits_for("a free PersistentVolume of class disks"))
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [second]}]}
    disk = {"capacity": size, "accessModes": modes, "storageClassName": "disks", "local": {"path": "/x"}}
    disk["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "disk", spec=disk))
    assert await home.bound("p") == {"p": second} != {"p": first}


@pytest.mark.parametrize("together", [True, False])
async def test_pods_that_share_a_disk_which_is_not_made_yet_go_into_one_zone(tmp_path: Path, together: bool) -> None:
    """The first pod that runs decides where the disk is, and the other could never start elsewhere."""
    async with live.cluster(tmp_path, "hgx-h100=4") as home:
        names = await nodes(home)
        zones = dict(zip(names, "aabb", strict=True))
        for name, zone in zones.items():
            labels = {"metadata": {"labels": {ZONE: zone}}}
            await home.api.patch(f"{paths.of('v1', 'nodes')}/{name}", labels, client.MERGE)
        disks = storage(
            "StorageClass", "disks", provisioner="ebs.csi.aws.com", volumeBindingMode="WaitForFirstConsumer"
        )
        await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), disks)
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": "disks",
        }
        await home.api.create(
            paths.of("v1", "persistentvolumeclaims", "default"), storage("PersistentVolumeClaim", "data", spec=spec)
        )
        await home.start()
        for name in (names[0], names[2]):
            other = live.pod(f"on-{name}")
            other["spec"]["nodeSelector"] = {"kubernetes.io/hostname": name}
            await home.create(other)
            await home.bound(f"on-{name}")
        pods = [live.pod(f"w-{i}", *(("g", 2) if together else ())) for i in range(2)]
        for pod in pods:
            pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        await home.create(pods[0])
        if not together:
            await home.bound("w-0")
        await home.create(pods[1])
        assert "zone" in " ".join(await home.until(lambda: notes(home, "w-1")))
        for name in (names[0], names[2]):
            await home.api.delete(paths.of("v1", "pods", "default", f"on-{name}"), grace_s=0)
        where = await home.bound("w-0", "w-1")
        assert len({zones[node] for node in where.values()}) == 1


async def test_a_pod_counts_with_what_it_has_while_it_is_resized(home: live.Cluster) -> None:
    """It keeps the CPU that it gives back until its kubelet has taken it away."""
    await home.start()
    shrinks, *others = (live.pod(name, claim="one") for name in ("shrinks", "second", "third"))
    for pod in others:
        pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "150"}}
    await home.create(shrinks)
    where = await home.bound("shrinks")
    for cpu, pod in zip((200, 1), others, strict=True):
        has = {"name": "main", "allocatedResources": {"cpu": str(cpu)}, "resources": {"requests": {"cpu": str(cpu)}}}
        path = paths.of("v1", "pods", "default", "shrinks", "status")
        await home.api.patch(path, {"status": {"containerStatuses": [has]}})
        await home.until(lambda cpu=cpu: counts(home, "shrinks", cpu))
        await home.create(pod)
        where |= await home.bound(pod["metadata"]["name"])
    assert where["second"] != where["shrinks"] == where["third"]


async def counts(home: live.Cluster, pod: str, cpu: int) -> bool:
    """Return whether a pod counts with so much CPU."""
    assert home.scheduler and home.scheduler.loop
    [grant] = home.scheduler.loop.machine.placed_gangs[f"default/pod-{pod}"].placement.grants
    return grant.cpu_milli == 1000 * cpu


async def limit(home: live.Cluster) -> None:
    """Let each node attach one disk."""
    assert home.scheduler and home.scheduler.loop
    cache, every = home.scheduler.loop.cache, await nodes(home)
    for name in every:
        limited = {"name": "ebs.csi.aws.com", "nodeID": name, "allocatable": {"count": 1}}
        item = storage("CSINode", name, spec={"drivers": [limited, {"name": "other", "nodeID": name}]})
        await home.api.create(paths.of("storage.k8s.io/v1", "csinodes"), item)

    async def heard() -> bool:
        return len(cache.store["csinodes"]) == len(every)

    await home.until(heard)


async def test_disks_of_pods_that_run_count_when_a_node_says_only_later_how_many_it_attaches(
    home: live.Cluster,
) -> None:
    pods, names = await disks(home), await nodes(home)
    for pod, name in zip(pods, names, strict=False):
        del pod["spec"]["resourceClaims"], pod["spec"]["schedulingGates"]
        pod["spec"]["nodeName"] = name
    await home.create(*pods[:2])
    await home.start()
    await limit(home)
    await home.create(pods[2])
    assert "lacks 1 volume of ebs.csi.aws.com" in " ".join(await home.until(lambda: notes(home, "w-2")))


async def test_a_pod_leaves_nothing_behind_for_the_next_of_its_name(home: live.Cluster) -> None:
    """A StatefulSet makes the next pod so soon that both are news at once."""
    await home.start()
    assert home.scheduler and home.scheduler.loop
    reported = home.scheduler.loop.foreign.reported
    uids = []
    for _ in range(3):
        pod = {"containers": [{"name": "db", "image": "x", "resources": {"requests": {"cpu": "2"}}}]}
        pod |= {"nodeName": (await nodes(home))[0]}
        await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db-0"}, "spec": pod})
        uids.append((await home.pods())["db-0"]["metadata"]["uid"])

        async def counted() -> bool:
            return f"pod/{uids[-1]}" in reported

        await home.until(counted)
        assert [holder for holder in reported if holder.startswith("pod/")] == [f"pod/{uids[-1]}"]
        await home.api.delete(paths.of("v1", "pods", "default", "db-0"), grace_s=0)


@pytest.mark.parametrize("modes", ["ReadWriteOnce", "ReadWriteMany"])
async def test_a_node_gets_no_more_disks_than_it_can_attach(home: live.Cluster, modes: str) -> None:
    pods = await disks(home, modes)
    await home.start()
    await limit(home)
    await home.create(*pods[:2])
    where = await home.bound("w-0", "w-1")
    await home.create(pods[2])
    assert len(set(where.values())) == 2
    assert "lacks 1 volume of ebs.csi.aws.com" in " ".join(await home.until(lambda: notes(home, "w-2")))
    await home.api.delete(paths.of("v1", "pods", "default", "w-0"), grace_s=0)
    assert await home.bound("w-2") == {"w-2": where["w-0"]}


@pytest.mark.parametrize("together", [True, False])
async def test_a_disk_of_several_pods_is_attached_once(home: live.Cluster, together: bool) -> None:
    pods = await disks(home)
    pods[1]["spec"]["volumes"] = pods[0]["spec"]["volumes"]
    if together:
        for pod in pods[:2]:
            pod["metadata"]["annotations"] |= live.pod("x", "pair", 2, required_level="node")["metadata"]["annotations"]
    await home.start()
    await limit(home)
    await home.create(*pods[: 1 + together])
    where = await home.bound("w-0", "w-1") if together else await home.bound("w-0")
    await home.create(pods[2])
    where |= await home.bound("w-2")
    if not together:
        await home.create(pods[1])
        where |= await home.bound("w-1")
    assert where["w-0"] == where["w-1"] != where["w-2"]


def apart(pod: dict[str, Any], app: str) -> dict[str, Any]:
    """Give a pod a label, and keep it off the nodes of pods with that label."""
    pod["metadata"]["labels"] = {"app": app}
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}}
    pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod


async def test_pods_that_repel_each_other_are_planned_on_different_nodes(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(apart(live.pod(name, "g", 2, claim="one"), "a") for name in ("a", "b")))
    assert len(set((await home.bound("a", "b")).values())) == 2


@pytest.mark.parametrize("claims", [("one", "one"), ("one", "two")], ids=["one-role", "two-roles"])
async def test_members_that_repel_each_other_get_domains_of_their_own(tmp_path: Path, claims: tuple[str, str]) -> None:
    """As the leaders of exclusive Jobs do: each keeps off the pods of every other Job, and none its own."""
    async with live.cluster(tmp_path, "hgx-h100=4") as home:
        names = await nodes(home)
        for name, room in zip(names, "aabb", strict=True):
            labels = {"metadata": {"labels": {"example.com/room": room}}}
            await home.api.patch(f"{paths.of('v1', 'nodes')}/{name}", labels, client.MERGE)
        await home.start(level_labels="example.com/room")
        pods = []
        for job, claim in zip("xy", claims, strict=True):
            pod = live.pod(job, "g", 2, claim=claim)
            pod["metadata"]["labels"] = {"job": job}
            others = [{"key": "job", "operator": "Exists"}, {"key": "job", "operator": "NotIn", "values": [job]}]
            term = {"topologyKey": "example.com/room", "labelSelector": {"matchExpressions": others}}
            pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
            pods.append(pod)
        await home.create(*pods)
        rooms = {names.index(node) // 2 for node in (await home.bound("x", "y")).values()}
        assert rooms == {0, 1}


@pytest.mark.parametrize("rule", ["spread", "apart"])
async def test_replicas_are_spread_although_each_is_planned_alone(home: live.Cluster, rule: str) -> None:
    await home.start()
    pods = [apart(live.pod(name, claim="one"), "web") for name in ("a", "b")]
    for pod in pods if rule == "spread" else ():
        del pod["spec"]["affinity"]
        spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
        pod["spec"]["topologySpreadConstraints"] = [{**spread, "labelSelector": {"matchLabels": {"app": "web"}}}]
    await home.create(*pods)
    assert len(set((await home.bound("a", "b")).values())) == 2


async def test_topology_spread_leaves_out_pods_that_end(home: live.Cluster) -> None:
    """As kube-scheduler does: the successor goes where the pod ends, though that has its devices still."""
    await home.start()
    rule = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    pods = [live.pod(name, claim="one") for name in "abc"]
    for pod in pods:
        pod["metadata"]["labels"] = {"app": "web"}
        pod["spec"]["topologySpreadConstraints"] = [{**rule, "labelSelector": {"matchLabels": {"app": "web"}}}]
    await home.create(*pods[:2])
    places = await home.bound("a", "b")
    await home.api.delete(paths.of("v1", "pods", "default", "b"), grace_s=3600)
    await home.create(pods[2])
    assert (await home.bound("c"))["c"] == places["b"]


@pytest.mark.parametrize("size", [1, 2])
async def test_topology_spread_counts_pods_without_such_a_rule(home: live.Cluster, size: int) -> None:
    await home.start()
    first, second = await nodes(home)
    for i in range(size + 1):
        old = live.pod(f"old-{i}", gated=False)
        del old["spec"]["resourceClaims"]
        old["metadata"]["labels"], old["spec"]["nodeName"] = {"app": "web"}, first
        await home.create(old)
    pods = [live.pod(f"new-{i}", *(("g", size) if size > 1 else ()), claim="one") for i in range(size)]
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    for pod in pods:
        pod["metadata"]["labels"] = {"app": "web"}
        pod["spec"]["topologySpreadConstraints"] = [{**spread, "labelSelector": {"matchLabels": {"app": "web"}}}]
    await home.create(*pods)
    assert set((await home.bound(*(f"new-{i}" for i in range(size)))).values()) == {second}


async def test_a_tainted_device_is_for_claims_that_tolerate_the_taint(home: live.Cluster) -> None:
    taint = {"key": "ops.example/broken", "effect": "NoSchedule"}
    rule = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "suspect"}}
    rule["spec"] = {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": taint}
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)
    await home.start()
    await home.create(live.pod("plain", claim="one"))
    assert "NodesClosed" in " ".join(await home.until(lambda: notes(home, "plain")))
    await home.create(live.template("burn-in", 8, tolerations=[{**taint, "operator": "Exists"}]))
    await home.create(live.pod("tolerant", claim="burn-in"))
    await home.bound("tolerant")
    assert (await home.pods())["plain"]["spec"].get("schedulingGates")


async def test_a_pod_that_runs_keeps_a_gang_off_its_node_until_it_ends(home: live.Cluster) -> None:
    names = await nodes(home)
    web = apart(live.pod("web", gated=False), "a")
    del web["spec"]["resourceClaims"]
    web["spec"]["nodeName"] = names[0]
    await home.create(web)
    await home.start()
    await home.create(apart(live.pod("train", claim="one"), "a"))
    assert await home.bound("train") == {"train": names[1]}


async def test_a_gang_waits_for_the_pod_that_it_has_to_run_beside(home: live.Cluster) -> None:
    """Several terms mean one pod that has the labels of all, not one pod for each."""
    await home.start()
    worker, cache, others = live.pod("worker", claim="one"), live.pod("cache", gated=False), []
    alike = {"app": "cache", "tier": "fast"}
    terms = [
        {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {key: value}}}
        for key, value in alike.items()
    ]
    worker["spec"]["affinity"] = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    del cache["spec"]["resourceClaims"]
    for key, value in alike.items():
        others.append({**cache, "metadata": {"name": key, "labels": {key: value}}})
        others[-1]["spec"] = {**cache["spec"], "nodeName": (await nodes(home))[0]}
    await home.create(*others, worker)
    [text] = await home.until(lambda: notes(home, "worker"))
    assert text.startswith("GangWaiting")
    assert "its podAffinity to pods with app=cache and tier=fast, of which none runs in namespace default" in text
    cache["metadata"]["labels"], cache["spec"]["nodeName"] = alike, (await nodes(home))[1]
    await home.create(cache)
    assert await home.bound("worker") == {"worker": (await nodes(home))[1]}


async def test_levels_on_pods_without_devices_are_refused_in_words(home: live.Cluster) -> None:
    await home.start()
    pod = live.pod("cpu", gated=False, required_level="rack")
    del pod["spec"]["resourceClaims"]
    await home.create(pod)
    [text] = await home.until(lambda: notes(home, "cpu"))
    assert "muster.dev/required-level]: has no effect, since no pod requests a device" in text


async def test_the_first_pod_of_a_gang_may_need_no_devices(home: live.Cluster) -> None:
    """The head of a cluster comes before its workers: nothing is wrong with its annotations."""
    await home.start()
    head = live.pod("head", "ray", 2, gated=False)
    del head["spec"]["resourceClaims"]
    await home.create(head)
    assert home.scheduler and home.scheduler.loop
    loop = home.scheduler.loop

    async def seen() -> bool:
        return bool(loop.cache.gangs.members("default/gang-ray")) and not loop.cache.pending.gangs

    await home.until(seen)
    await home.create(live.pod("worker", "ray", 2, claim="one"))
    await home.bound("worker")
    assert not any("GangInvalid" in note for note in await notes(home, "head") or ())


async def test_pods_of_another_scheduler_of_gangs_are_let_go_without_a_node(home: live.Cluster) -> None:
    await home.start()
    pod = live.pod("theirs", claim="one")
    pod["spec"]["schedulerName"] = "volcano"
    await home.create(pod)

    async def free() -> Any:
        spec = (await home.pods())["theirs"]["spec"]
        return None if spec.get("schedulingGates") else spec

    assert "affinity" not in await home.until(free)


@pytest.mark.parametrize("whose", ["high", "low"])
async def test_a_pod_evicts_the_less_important_one_that_it_may_not_be_beside(tmp_path: Path, whose: str) -> None:
    """GPUs are free. The anti-affinity of either pod keeps the important one off, until the other has left."""
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        low, high = live.pod("low", claim="one"), live.pod("high", claim="one")
        high["spec"]["priority"] = 1000
        for pod in (low, high):
            pod["metadata"]["labels"] = {"app": pod["metadata"]["name"]}
            other = {"matchLabels": {"app": "low" if pod is high else "high"}}
            apart = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": other}]
            if pod["metadata"]["name"] == whose:
                pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}}
        await home.start()
        await home.create(low)
        await home.bound("low")
        await home.create(high)
        await home.bound("high")

        async def left() -> bool:
            return "low" not in await home.pods()

        await home.until(left)
