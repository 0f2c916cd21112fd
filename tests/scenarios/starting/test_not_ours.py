"""Pods that ask for GPUs in ways that no plan can serve, or for nothing of ours: left alone, or refused once with a remedy."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.http import extender_messages
from tests.support import custom_resources, live
from tests.support.cluster_pods import bare, settled
from tests.support.shared_claim_pods import all_bound, share, sharing
from tests.support.statuses import event_counts, refused

RESOURCE = "example.com/muster-gpu"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


async def test_a_pod_that_asks_by_the_resource_of_a_class_is_refused_once_with_the_remedy(home: live.Cluster) -> None:
    path = f"{paths.of(paths.RESOURCE, 'deviceclasses')}/{live.GPU_CLASS}"
    await home.api.patch(path, {"spec": {"extendedResourceName": RESOURCE}}, client.MERGE)
    await home.own()
    await home.start()
    for name, resource in (("named", RESOURCE), ("implicit", f"deviceclass.resource.kubernetes.io/{live.GPU_CLASS}")):
        await home.create(bare(name, gated=False, **{resource: "2"}))
        [text] = await home.until(lambda name=name: event_counts(home, name))
        assert text.startswith(
            f"GangInvalid: pod default/{name}: resources.requests {resource}: is provided by DeviceClass"
        )
        assert "name a ResourceClaimTemplate with a request of class gpu.muster.dev in spec.resourceClaims" in text
        assert "recreate the pod in a namespace with the label muster.dev/managed=true" in text
    await settled(home)
    assert [list((await event_counts(home, name)).values()) for name in ("named", "implicit")] == [[1], [1]]
    assert await home.placement("pod-named") is None


async def test_a_name_of_nvidia_s_plugin_needs_the_option(home: live.Cluster) -> None:
    path = f"{paths.of(paths.RESOURCE, 'deviceclasses')}/{live.GPU_CLASS}"
    await home.api.patch(path, {"spec": {"extendedResourceName": "nvidia.com/gpu"}}, client.MERGE)
    await home.own()
    await home.start()
    await home.create(bare("old", gated=False, **{"nvidia.com/gpu": "2"}))
    [text] = await home.until(lambda: event_counts(home, "old"))
    assert "nvidia.com/gpu=gpu.muster.dev added to the scheduler's --extended-resources" in text


async def test_a_pod_that_is_left_to_kube_scheduler_is_not_called_invalid(home: live.Cluster) -> None:
    """Muster can't plan its claim, and need not."""
    template = live.template("odd", 2, tolerations=[{"key": "muster.dev/owned", "operator": "Exists"}])
    selector = {"cel": {"expression": "google.protobuf.Duration{seconds: 1} == duration('1s')"}}
    template["spec"]["spec"]["devices"]["requests"][0]["exactly"]["selectors"] = [selector]
    await home.create(template)
    await home.start()
    await home.create(live.pod("theirs", claim="odd", gated=False), live.pod("ours", claim="odd"))
    await refused(home, "ours", "GangInvalid")
    await settled(home)
    assert not await event_counts(home, "theirs")


@pytest.mark.parametrize("selects", [True, False])
async def test_a_pod_hears_why_the_free_gpus_of_a_device_plugin_are_not_for_it(
    home: live.Cluster, selects: bool
) -> None:
    room = {"cpu": "64", "memory": "512Gi", "pods": "110", "nvidia.com/gpu": "8"}
    status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
    metadata = {"name": "plugged", "labels": {"pool": "old"}}
    await home.api.create(paths.of("v1", "nodes"), {"apiVersion": "v1", "kind": "Node", "metadata": metadata})
    await home.api.patch(paths.of("v1", "nodes", "", "plugged", "status"), {"status": status}, client.MERGE)
    await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
    await home.create(*(live.pod(f"old-{i}") for i in range(4)))
    await home.bound(*(f"old-{i}" for i in range(4)))
    pod = live.pod("w", claim="one")
    pod["spec"]["nodeSelector"] = {"pool": "old"} if selects else {}
    await home.create(pod)
    said = " ".join(await home.until(lambda: event_counts(home, "w")))
    assert "nvidia.com/gpu becomes a claim in namespaces with the label muster.dev/managed: plugged" in said
    assert "instead of the plugin, or label the namespace muster.dev/device-plugin=true" in said


async def test_a_pod_that_the_webhook_missed_is_told_how_it_gets_its_devices(home: live.Cluster) -> None:
    """Nobody answered when it was made, so its extended resource is one that no node has."""
    await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
    await home.create(bare("elsewhere", gated=False, **{"nvidia.com/gpu": "1"}))
    await settled(home)
    assert await event_counts(home, "elsewhere") == {}
    label = {"metadata": {"labels": {"muster.dev/managed": "true"}}}
    await home.api.patch("/api/v1/namespaces/default", label, client.MERGE)
    await home.create(bare("missed", gated=False, **{"nvidia.com/gpu": "1"}))
    await refused(
        home, "missed", "GangInvalid: pod default/missed: resources.requests nvidia.com/gpu: did not become a claim"
    )


@pytest.mark.parametrize("gated", [False, True])
async def test_a_pod_is_left_alone_where_a_class_and_a_plugin_offer_the_same_gpus(
    home: live.Cluster, gated: bool
) -> None:
    node = sorted(item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0])[0]
    room = {"nvidia.com/gpu": "8"}
    patch = {"status": {"allocatable": room, "capacity": room}}
    await home.api.patch(f"{paths.of('v1', 'nodes')}/{node}/status", patch, client.MERGE)
    path = f"{paths.of(paths.RESOURCE, 'deviceclasses')}/{live.GPU_CLASS}"
    await home.api.patch(path, {"spec": {"extendedResourceName": "nvidia.com/gpu"}}, client.MERGE)
    await home.start()
    await home.create(bare("plugin", gated, **{"nvidia.com/gpu": "1"}))
    await settled(home)

    async def free() -> bool:
        return not (await home.pods())["plugin"]["spec"].get("schedulingGates")

    await home.until(free)
    assert await event_counts(home, "plugin") == {} and await home.placement("pod-plugin") is None


async def test_gpus_of_a_device_plugin_beside_claims_are_refused(home: live.Cluster) -> None:
    await home.start()
    both = live.pod("both")
    both["spec"]["containers"][0]["resources"]["limits"] = {"nvidia.com/gpu": "1"}
    await home.create(both)
    [text] = await home.until(lambda: event_counts(home, "both"))
    assert "GPUs of a device plugin beside claims can't be planned by Muster: request all of them with claims" in text


@pytest.mark.parametrize("together", [True, False])
@pytest.mark.parametrize("early", [True, False], ids=["pods-first", "claim-first"])
async def test_pods_that_share_a_claim_run_on_its_devices(home: live.Cluster, together: bool, early: bool) -> None:
    """One of them is planned; the claim then ties the others to its node, where kube-scheduler binds them."""
    await home.start()
    if not early:
        await share(home)
    await home.create(*(sharing(name, **({"gang": "g", "size": 3} if together else {})) for name in "abc"))
    if early:
        await share(home)

    async def ungated() -> bool:
        return not any(pod["spec"].get("schedulingGates") for pod in (await home.pods()).values())

    await home.until(ungated)
    claim = await home.api.get(paths.of(paths.RESOURCE, "resourceclaims", "default", "common"))
    [node] = {row["pool"] for row in claim["status"]["allocation"]["devices"]["results"]}
    pinned = [name for name, pod in (await home.pods()).items() if "affinity" in pod["spec"]]
    assert len(pinned) == 1 and await home.bound(*pinned) == {pinned[0]: node}


@pytest.mark.parametrize("early", [True, False], ids=["pods-first", "claim-first"])
async def test_pods_run_on_the_devices_of_their_pod_group(home: live.Cluster, early: bool) -> None:
    """Kubernetes makes one claim for the group from the template that each of its pods names too."""
    await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
    entry = {"name": "devices", "resourceClaimTemplateName": "of-the-group"}
    spec = {"schedulingPolicy": {"gang": {"minCount": 2}}, "resourceClaims": [entry]}
    group = {"apiVersion": custom_resources.NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}, "spec": spec}
    made = await home.api.create(paths.of(custom_resources.NATIVE, "podgroups", "default"), group)
    owner = {key: group[key] for key in ("apiVersion", "kind")} | {"name": "g", "uid": made["metadata"]["uid"]}
    await home.start()
    if not early:
        await share(home, ownerReferences=[owner | {"controller": True}])
    for name in "ab":
        pod = live.pod(name, claim="of-the-group")
        pod["spec"]["schedulingGroup"] = {"podGroupName": "g"}
        await home.create(pod)
    if early:
        await share(home, ownerReferences=[owner | {"controller": True}])
    for name in "ab":
        status = {"status": {"resourceClaimStatuses": [{"name": "devices", "resourceClaimName": "common"}]}}
        await home.api.patch(paths.of("v1", "pods", "default", name, "status"), status, client.MERGE)

    async def ungated() -> bool:
        return not any(pod["spec"].get("schedulingGates") for pod in (await home.pods()).values())

    await home.until(ungated)
    pinned = [name for name, pod in (await home.pods()).items() if "affinity" in pod["spec"]]
    assert len(pinned) == 1 and await home.bound(*pinned)


async def test_a_pod_stays_while_one_that_stays_uses_its_devices(home: live.Cluster) -> None:
    """They would not be free without it: nobody gains by its eviction."""
    await home.start()
    await share(home)
    await home.create(sharing("a"), sharing("b", preemptible="false"))
    await home.bound("a")
    high = [live.pod(f"high-{i}", "high", 4) for i in range(4)]
    for pod in high:
        pod["spec"]["priority"] = 1000
    await home.create(*high)
    assert "GangWaiting" in " ".join(await home.until(lambda: event_counts(home, "high-0")))
    await settled(home)
    assert "deletionTimestamp" not in (await home.pods())["a"]["metadata"]


async def on_first(home: live.Cluster, name: str, **resources: str) -> list[str]:
    """Create a pod without devices on the first node, and return all nodes."""
    nodes = sorted(item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0])
    pod = bare(name, gated=False, **resources)
    pod["spec"]["nodeName"] = nodes[0]
    await home.create(pod)
    return nodes


def large(name: str, cpu: str) -> dict[str, Any]:
    pod = sharing(name, gang="g", size=3)
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
    return pod


async def test_a_gang_that_shares_a_claim_needs_a_node_for_all_of_its_pods(tmp_path: Path) -> None:
    """A node of the fleet has 224 CPUs. Once its pods are bound, they are counted once, as long as each of them runs."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        _, empty = await on_first(home, "other", cpu="120")
        await home.start()
        await share(home)
        await home.create(*(large(name, "40") for name in "abc"))
        assert await all_bound(home) == empty
        beside = bare("beside", gated=False, cpu="20")
        beside["spec"]["nodeName"] = empty
        await home.create(beside)
        await settled(home)
        assert home.scheduler and home.scheduler.loop
        machine = home.scheduler.loop.machine
        row = machine.scoring.topology.row[empty]
        most = machine.scoring.topology.nodes[row].cpu_milli
        assert most - machine.snapshot.cpu_free[row] in (140_000, 141_000)
        [first] = [name for name, pod in (await home.pods()).items() if "affinity" in pod["spec"] and name in "abc"]
        done = {"status": {"phase": "Succeeded"}}
        await home.api.patch(paths.of("v1", "pods", "default", first, "status"), done)

        async def others_left() -> bool:
            return int(most - machine.snapshot.cpu_free[row]) in (100_000, 101_000)

        await home.until(others_left)


async def test_all_pods_leave_with_the_one_whose_devices_they_use(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await share(home)
        await home.create(*(large(name, "4") for name in "abc"))
        await all_bound(home)
        important = live.pod("important")
        important["spec"]["priority"] = 1000
        await home.create(important)
        await home.bound("important")

        async def alone() -> bool:
            return set(await home.pods()) == {"important"}

        await home.until(alone)


async def test_pods_that_keep_off_each_other_can_not_share_a_claim(home: live.Cluster) -> None:
    await home.start()
    await share(home)
    pair = [sharing(name, gang="pair", size=2) for name in "ab"]
    for pod in pair:
        pod["metadata"]["labels"] = {"app": "web"}
        term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
        pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    await home.create(*pair)
    await refused(
        home,
        "a",
        "GangInvalid: ResourceClaim default/common is used by pods a, b: the claim requires them to be on one node",
    )


async def test_pods_that_name_a_claim_which_has_devices_go_to_its_node_without_a_plan(home: live.Cluster) -> None:
    await home.start()
    spec = live.template("x", 8)["spec"]["spec"]
    await home.create(
        {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "common"}, "spec": spec}
    )
    await home.create(sharing("first"))
    await home.bound("first")
    for name in ("second", "third"):
        await home.create(sharing(name))

    async def free() -> bool:
        pods = await home.pods()
        return not any(pods[name]["spec"].get("schedulingGates") for name in ("second", "third"))

    await home.until(free)
    await settled(home)
    for name in ("first", "second", "third"):
        assert not [text for text in await event_counts(home, name) if text.startswith("GangInvalid")]
    item = await home.api.get(paths.of(paths.RESOURCE, "resourceclaims", "default", "common"))
    assert item["status"]["allocation"]["nodeSelector"], "it ties all of them to the node of the first"
    assert home.scheduler and home.scheduler.loop
    assert {"default/pod-first"} <= {placed.gang.name for placed in home.scheduler.loop.machine.placed_gangs}
    assert not {"default/pod-second", "default/pod-third"} & home.scheduler.loop.tracked.keys()
    node = (await home.bound("first"))["first"]
    target = {"apiVersion": "v1", "kind": "Node", "name": node}
    users = [*item["status"]["reservedFor"]]
    users += [
        {"resource": "pods", "name": name, "uid": (await home.pods())[name]["metadata"]["uid"]}
        for name in ("second", "third")
    ]
    claim = f"{paths.of(paths.RESOURCE, 'resourceclaims', 'default', 'common')}/status"
    await home.api.patch(claim, {"status": {"reservedFor": users}}, client.MERGE)
    for name in ("second", "third"):  # as kube-scheduler does
        path = paths.of("v1", "pods", "default", name)
        await home.api.create(f"{path}/binding", {"metadata": {"name": name}, "target": target})
    await home.api.delete(paths.of("v1", "pods", "default", "first"), grace_s=0)

    async def passed_on() -> bool:
        assert home.scheduler and home.scheduler.loop
        return "default/pod-first" not in home.scheduler.loop.tracked

    await home.until(passed_on)
    await settled(home)
    machine = home.scheduler.loop.machine
    assert not int(machine.snapshot.free_mask[machine.scoring.topology.row[node]]), "the others use its devices"


async def test_the_extender_has_nothing_to_say_about_claims_of_other_drivers(home: live.Cluster) -> None:
    other = live.device_class("other")
    other["spec"]["selectors"] = [{"cel": {"expression": "device.driver == 'other.example.com'"}}]
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), other)
    odd = live.device_class("odd", "no-such-type")
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), odd)
    await home.create(live.template("foreign", 1, "other"), live.template("odd", 1, "odd"))
    await home.start()
    nodes = sorted(item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0])
    assert home.scheduler is not None
    for claim in ("foreign", "odd"):
        await home.create(live.pod(claim, claim=claim, gated=False))
        answer = await home.until(lambda claim=claim: known(home, claim))
        pod = extender_messages.Pod(
            extender_messages.Metadata(claim, "default", answer.uid), extender_messages.PodSpec()
        )
        deciding = home.scheduler.decisions()
        assert deciding is not None
        if claim == "foreign":
            assert list(deciding.filter(pod, nodes).feasible) == nodes
        else:
            with pytest.raises(extender_messages.BadRequest, match="no device in the cluster matches"):
                deciding.filter(pod, nodes)


async def known(home: live.Cluster, name: str) -> Any:
    assert home.scheduler and home.scheduler.loop
    pod = home.scheduler.loop.cache.pod(("default", name))
    return pod if pod is not None and pod.claims[0].claim else None


async def test_a_contradiction_names_its_gang_once(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{rank}", "train", 2, "one", min_member="3") for rank in range(2)))
    await refused(home, "w-0", "GangInvalid: gang default/train, field metadata.annotations")
