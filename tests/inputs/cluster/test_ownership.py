"""The rule of ownership, on a cluster where NVIDIA's DRA driver serves nodes beside Muster's.

The embedded API server allocates nothing itself, so every allocation here is Muster's. `Cluster.refuse` plays a kube-scheduler
that has found no node.
"""

import asyncio
import copy
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.writer import device_fence
from scheduler.core.model import names
from scheduler.endpoints.webhook import admission
from scheduler.inputs.cluster import webhook_lookup
from scheduler.inputs.cluster.machines import own_taints
from tests.support import existing_workloads, fleets, live
from tests.support.cluster_pods import bare, settled
from tests.support.statuses import event_counts, refused
from tests.support.tolerations import TOLERATION, TOLERATIONS

NVIDIA = "gpu.nvidia.com"
RULES = paths.of(paths.RESOURCE, "devicetaintrules")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """One node of Muster's driver, which owns it, and the nodes `nv-0` and `nv-1` of NVIDIA's."""
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        spec = {
            "selectors": [{"cel": {"expression": fleets.CLASSES[NVIDIA]}}],
            "extendedResourceName": "nvidia.com/gpu",
        }
        await cluster.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class(NVIDIA) | {"spec": spec})
        for name in ("nv-0", "nv-1"):
            await existing_workloads.publish(cluster, name, NVIDIA)
            await cluster.api.patch(paths.of("v1", "nodes", name=name), {"metadata": {"labels": {"name": name}}})
        await cluster.create(live.template("nvidia", 8, NVIDIA))
        await cluster.own()
        await cluster.start()
        yield cluster


def theirs(name, claim="nvidia", gang="", size=0):
    """Return an ungated pod that the embedded scheduler does not look at."""
    pod = live.pod(name, gang, size, claim, gated=False)
    pod["spec"]["schedulerName"] = "played-by-the-test"
    return pod


def selecting(pod, node):
    pod["spec"]["nodeSelector"] = {"name": node}
    return pod


async def allocated(home, *pods):
    """Wait until the claims of some pods are allocated, and return the node of each."""

    async def ask():
        claims = await home.claims()
        return set(pods) <= claims.keys() and [claims[pod][0].partition("/")[0] for pod in pods]

    return await home.until(ask)


async def untouched(home, *bodies):
    """Assert that Muster has neither written to some pods or their claims, nor said anything about them."""
    await settled(home)
    pods, claims = await home.pods(), await home.claims()
    for body in bodies:
        name = body["metadata"]["name"]
        assert name not in claims and not await event_counts(home, name)
        assert not pods[name]["metadata"].get("labels")
        assert (pods[name]["metadata"].get("annotations") or {}) == body["metadata"]["annotations"]


async def test_pods_of_unmanaged_namespaces_are_left_alone_on_another_driver_s_devices(home):
    volcano = theirs("volcano")
    volcano["spec"]["schedulerName"] = "volcano"
    bodies = theirs("claims"), bare("by-limit", gated=False, **{"nvidia.com/gpu": "1"}), volcano
    await home.create(*copy.deepcopy(bodies))
    await home.refuse("claims")
    await untouched(home, *bodies)
    records, _ = await home.api.list(paths.of(names.API_VERSION, names.PLURAL))
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events"))
    assert not records and "DeviceNotOwned" not in {event["reason"] for event in events}


async def test_they_are_adopted_for_devices_that_only_muster_can_allocate(home):
    await home.create(theirs("ours", "one"), theirs("first"))
    await allocated(home, "ours")
    await untouched(home, theirs("first"))
    await home.own(NVIDIA)
    assert await allocated(home, "first") in (["nv-0"], ["nv-1"])


async def test_without_the_taint_muster_s_own_devices_are_left_to_kube_scheduler_too(home):
    await home.api.delete(f"{RULES}/owned-gpu.muster.dev")
    await settled(home)
    await home.create(live.pod("plain", claim="one", gated=False))
    await untouched(home, live.pod("plain", gated=False))


@pytest.mark.parametrize(("toleration", "tolerates"), TOLERATIONS)
async def test_a_pod_has_one_allocator_however_it_spells_its_toleration(home, toleration, tolerates):
    await home.create(live.template("asked", 1, tolerations=[toleration]), theirs("p", "asked"))
    await (untouched(home, theirs("p")) if tolerates else allocated(home, "p"))


async def test_a_managed_namespace_is_planned_on_untainted_devices(home):
    await home.manage()
    await home.create(theirs("a"), theirs("b"))
    assert sorted(await allocated(home, "a", "b")) == ["nv-0", "nv-1"]


@pytest.mark.regression
@pytest.mark.parametrize("by_limit", [False, True])
async def test_a_managed_pod_lets_kube_scheduler_try_its_earlier_pod_first_but_does_not_wait_for_ever(home, by_limit):
    bystander = bare("bystander", gated=False, **{"nvidia.com/gpu": "1"}) if by_limit else theirs("bystander")
    bystander["spec"]["schedulerName"] = "played-by-the-test"
    await home.create(bystander, live.pod("ours", claim="nvidia"))
    await asyncio.sleep(device_fence.TURN_S / 2)
    assert not await home.claims()
    await home.bound("ours")


async def test_it_gives_no_turn_to_a_pod_that_selects_another_node(home):
    ours = selecting(live.pod("ours", claim="nvidia"), "nv-1")
    await home.create(selecting(theirs("bystander"), "nv-0"), ours)
    await asyncio.sleep(device_fence.TURN_S / 2)
    assert "ours" in await home.claims()


async def test_the_nodes_that_a_pod_selects_decide_who_allocates_for_it(home):
    await home.own(NVIDIA, "nv-1")
    await home.create(selecting(theirs("stays"), "nv-0"), selecting(theirs("adopted"), "nv-1"))
    await home.refuse("stays")
    assert await allocated(home, "adopted") == ["nv-1"]
    await untouched(home, theirs("stays"))


@pytest.mark.parametrize("owned", ["nv-0", "nv-1"])
async def test_a_node_that_was_handed_over_serves_the_pods_that_kube_scheduler_cannot_place(home, owned):
    await home.own(NVIDIA, owned)
    await home.create(theirs("a"), theirs("b"))
    await untouched(home, theirs("a"), theirs("b"))
    await home.refuse("a")
    assert await allocated(home, "a") == [owned]
    await home.refuse("b")
    await home.until(lambda: event_counts(home, "b"))
    await settled(home)
    assert "b" not in await home.claims(), "the other node is idle, and kube-scheduler's"


async def test_a_gang_is_not_adopted_while_kube_scheduler_may_place_one_of_its_pods(home):
    await home.create(live.template("half", 4, NVIDIA))
    await home.own(NVIDIA, "nv-1")
    await home.create(*(theirs(name, "half", "g", 2) for name in "ab"))
    await home.refuse("a")
    await refused(home, "a", "GangInvalid")
    assert any("does not manage namespace default" in text for text in await event_counts(home, "a"))
    assert not await home.claims()
    await home.refuse("b")
    assert await allocated(home, "a", "b") == ["nv-1", "nv-1"]


async def test_pods_that_run_on_a_node_stay_untouched_when_it_is_handed_over(home):
    running = theirs("running")
    running["spec"]["nodeName"] = "nv-0"
    await home.create(copy.deepcopy(running))
    path = paths.of(paths.RESOURCE, "resourceclaims", "default")

    async def made():
        return (await home.api.list(path))[0]

    [claim] = await home.until(made)
    rows = [{"request": "gpus", "driver": NVIDIA, "pool": "nv-0", "device": f"gpu-{index}"} for index in range(8)]
    status = {"allocation": {"devices": {"results": rows}}}
    await home.api.patch(f"{path}/{claim['metadata']['name']}/status", {"status": status})
    await home.own(NVIDIA)
    await home.create(theirs("next"))
    assert await allocated(home, "next") == ["nv-1"]
    assert not (await home.pods())["running"]["metadata"].get("annotations") and not await event_counts(home, "running")
    assert [holding.gang.name for holding in home.scheduler.loop.machine.placed_gangs] == ["default/pod-next"]


@pytest.mark.parametrize("tolerates", [False, True])
async def test_a_pod_of_a_scheduler_that_ignores_taints_hears_what_keeps_it_off(home, tolerates):
    await home.create(live.template("asked", 1, tolerations=[TOLERATION] if tolerates else []))
    pod = live.pod("volcano", claim="asked", gated=False)
    pod["spec"]["schedulerName"] = "volcano"
    await home.create(pod)
    if tolerates:
        await untouched(home, pod)
        return
    [text] = await home.until(lambda: event_counts(home, "volcano"))
    assert "volcano places pods itself and may ignore the taint" in text
    assert "ValidatingAdmissionPolicy muster-owned refuses" in text and "write schedulerName: default-scheduler" in text


@pytest.mark.parametrize(
    ("template", "scheduler", "handed_over", "is_marked"),
    [
        ("one", "", False, True),
        ("nvidia", "", False, False),
        ("unknown", "", False, False),
        ("nvidia", "", True, True),
        ("nvidia", names.KUBE_SCHEDULER, False, True),
    ],
)
async def test_the_webhook_changes_only_those_pods_of_unmanaged_namespaces_that_ask_for_muster(
    home, template, scheduler, handed_over, is_marked
):
    if handed_over:
        await home.own(NVIDIA, "nv-0")
    await settled(home)
    pod = live.pod("p", claim=template, gated=False)
    pod["spec"] |= {"schedulerName": scheduler} if scheduler else {}
    request = {"uid": "u", "operation": "CREATE", "namespace": "default", "object": pod}
    request["kind"] = {"group": "", "version": "v1", "kind": "Pod"}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
    lookup = webhook_lookup.WebhookLookup(lambda: home.scheduler.loop.cache)
    assert bool(admission.review_unmanaged_pod(lookup, json.dumps(review).encode())[1].patch) is is_marked


@pytest.mark.parametrize(
    ("other", "taint"),
    [
        ("gpu.nvidia.com", own_taints.CONTESTED),
        ("gpu.amd.com", own_taints.CONTESTED),
        ("nvidia.com/gpu.shared", own_taints.PLUGGED),
    ],
)
async def test_muster_s_slices_of_a_node_that_another_serves_are_not_planned(home, other, taint):
    """A driver of an earlier release goes on publishing there."""
    [node] = (name for name in home.scheduler.loop.compiled.topology.row if not name.startswith("nv-"))
    slices = paths.of(paths.RESOURCE, "resourceslices")
    status = paths.of("v1", "nodes", "", node, "status")
    if taint is own_taints.PLUGGED:
        await home.api.patch(status, {"status": {"allocatable": {other: "8"}}}, client.MERGE)
    else:
        spec = {"driver": other, "nodeName": node, "pool": {"name": node, "generation": 1, "resourceSliceCount": 1}}
        await home.api.create(slices, {"metadata": {"name": "other"}, "spec": spec | {"devices": []}})
    await home.create(live.pod("waits", claim="one"))
    await home.until(lambda: event_counts(home, "waits"))
    assert {each for _, _, each in home.scheduler.loop.compiled.tainted} == {taint} and not await home.claims()
    if taint is own_taints.PLUGGED:
        await home.api.patch(status, {"status": {"allocatable": {other: "0"}}}, client.MERGE)
    else:
        await home.api.delete(f"{slices}/other")
    assert await home.bound("waits") == {"waits": node}
