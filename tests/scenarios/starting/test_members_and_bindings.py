"""Gangs on clusters of others: members without devices, pods that are not bound, and pods that are gone."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.lifecycle import overdue_pods
from scheduler.controller.lifecycle.holds import unplaced_members
from scheduler.controller.lifecycle.views.binding import refused_nodes
from scheduler.controller.messages import step_messages
from scheduler.controller.writer import claim_writer, devices_free, pod_writer
from scheduler.core.model import names
from scheduler.inputs.workloads import plans
from scheduler.programs.service.loop import usage_updates
from tests.support import custom_resources, live
from tests.support.cluster_nodes import nodes
from tests.support.cluster_pods import allocated, bind, driver, owned
from tests.support.statuses import free_gpus, home, status
from tests.testbed.embedded import controllers

__all__ = ["home"]  # fixtures


BROKEN = "ops.example/broken"


def said_once(home: live.Cluster, gang: str, text: str) -> Any:
    """Return a question for `until`: a status of a gang that had some words, though it may say something else by now."""

    async def ask() -> Any:
        changes = [change.last for change in home.server.store.log if change.key == ("default", gang)]
        return next((item["status"] for item in changes if text in (item.get("status") or {}).get("message", "")), None)

    return ask


async def true(value: bool) -> bool:
    return value


@pytest.mark.parametrize("first", [True, False], ids=["bound-first", "bound-last"])
async def test_a_driver_without_devices_never_holds_the_workers_up(home: live.Cluster, first: bool) -> None:
    """Its node lacks the room that the plan would have for it: what it takes there is its own business."""
    await home.start()
    lead = driver("lead", "train", 3, role="driver")
    workers = [live.pod(f"w-{i}", "train", 3, role="worker") for i in range(2)]
    if first:
        await home.create(lead)
        await bind(home, "lead", (await nodes(home))[3])
    await home.create(*workers)
    if not first:
        await home.create(lead)
    await home.bound("w-0", "w-1")
    await home.stop()
    await home.start()
    await home.until(lambda: true("default/gang-train" in home.scheduler.loop.machine.placed_gangs))  # type: ignore[union-attr]
    if not first:
        await bind(home, "lead", (await nodes(home))[3])
    await home.create(live.pod("next", "other", 1))
    await home.bound("next")
    assert free_gpus(home) == 8


async def test_the_status_names_a_driver_that_is_refused_late(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The workers hold their devices meanwhile, and do nothing."""
    monkeypatch.setattr(unplaced_members, "VERDICT_S", 0.0)
    await home.start()
    lead = driver("lead", "train", 2)
    lead["spec"]["schedulerName"] = "nobody"
    await home.create(lead, live.pod("w", "train", 2))
    await home.bound("w")
    await home.refuse("lead", "Insufficient cpu")
    said = await home.until(status(home, "gang-train", "is running without lead"))
    assert said["message"].endswith("Insufficient cpu")
    await bind(home, "lead", (await nodes(home))[3])
    await home.until(status(home, "gang-train", "", whole=True))


async def test_bare_pods_that_are_bound_late_are_not_reported_to_be_unbound(home: live.Cluster) -> None:
    await home.start(bind_s=0.3)
    pod = live.pod("w", "train", 1)
    pod["spec"]["schedulerName"] = "nobody"
    await home.create(pod)
    await home.refuse("w")
    await home.until(status(home, "gang-train", "delete them to free the devices"))
    placement = await home.placement("gang-train")
    assert placement is not None
    await bind(home, "w", placement["spec"]["plan"]["pods"][0]["node"])
    await home.until(status(home, "gang-train", "", whole=True))


async def test_a_driver_that_nothing_would_recreate_outlives_its_workers(home: live.Cluster) -> None:
    await home.start()
    await home.create(driver("lead", "train", 5, role="driver"))
    await bind(home, "lead", (await nodes(home))[0])
    await home.create(*(live.pod(f"w-{i}", "train", 5, role="worker") for i in range(4)))
    await home.bound("w-0", "w-3")
    high = live.pod("high")
    high["spec"]["priority"] = 1000
    await home.create(high)
    await home.bound("high")
    await home.only("high", "lead")


@pytest.mark.parametrize("recreated", [False, True])
async def test_devices_of_a_deleted_pod_are_kept_for_a_time_and_people_can_read_it(
    home: live.Cluster, recreated: bool
) -> None:
    """An owner that recreates pods does so at once, unless it is a Job: else it was made smaller."""
    await home.start(reservation_s=4.0)
    members = [live.pod(f"ring-{i}", "ring", 2) for i in range(2)]
    if recreated:
        owners = (await owned(home, "any"))["metadata"]["ownerReferences"]
        members = [{**member, "metadata": member["metadata"] | {"ownerReferences": owners}} for member in members]
    await home.create(*members)
    await home.bound("ring-0", "ring-1")
    await home.api.delete("/api/v1/namespaces/default/pods/ring-0", grace_s=0)
    said = await home.until(
        said_once(home, "gang-ring", "the devices of ring-0 are reserved for a replacement for up to 4 s")
    )
    assert said["phase"] == "Running" and said["reason"] == "Incomplete"
    await home.until(lambda: true(free_gpus(home) == 24))
    await home.until(
        status(
            home,
            "gang-ring",
            "the gang is running with 1 of 2 pods; more will join it when they are created",
            whole=True,
        )
    )
    placement = await home.placement("gang-ring")
    assert placement is not None
    assert [pod["name"] for pod in placement["spec"]["plan"]["pods"]] == ["ring-1"]
    await home.stop()
    await home.start()
    assert free_gpus(home) == 24
    assert home.scheduler and home.scheduler.loop
    assert home.scheduler.loop.tracked["default/gang-ring"].state.value == "Running"
    await home.create(live.pod("ring-2", "ring", 2))
    await home.bound("ring-1", "ring-2")


async def test_a_pod_that_is_there_waits_for_missing_ones_only_for_a_time(home: live.Cluster) -> None:
    """An autoscaler has made the gang smaller, and then a pod of it is replaced."""
    await home.start(reservation_s=2.0)
    await home.create(*(live.pod(f"ring-{i}", "ring", 3) for i in range(3)))
    await home.bound("ring-0", "ring-1", "ring-2")
    for name in ("ring-1", "ring-2"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.create(live.pod("ring-3", "ring", 3))
    await home.bound("ring-3")
    await home.until(lambda: true(free_gpus(home) == 16))
    await home.create(live.pod("ring-4", "ring", 3))
    await home.bound("ring-4")


async def test_what_an_earlier_leader_remarked_of_a_gang_is_looked_at_again(home: live.Cluster) -> None:
    await home.start(reservation_s=1000.0)
    await home.create(*(live.pod(f"ring-{i}", "ring", 2) for i in range(2)), live.pod("ring-a", "whole", 1))
    await home.bound("ring-0", "ring-1", "ring-a")
    path = "/apis/muster.dev/v1alpha1/namespaces/default/gangplacements/gang-whole/status"
    await home.until(status(home, "gang-whole", "", whole=True))
    await home.api.patch(path, {"status": {"message": "1 ungated pod is not bound"}})
    await home.stop()
    await home.api.delete("/api/v1/namespaces/default/pods/ring-0", grace_s=0)
    await home.start(reservation_s=1000.0)
    await home.until(status(home, "gang-whole", "", whole=True))
    said = await home.until(status(home, "gang-ring", "is running with 1 of 2 pods"))
    assert said["phase"] == "Running"


async def test_a_record_belongs_to_all_pods_of_a_plain_gang(home: live.Cluster) -> None:
    """The garbage collector deletes an object when its last owner is gone."""
    await home.start()
    await home.create(*(live.pod(f"ring-{i}", "ring", 2) for i in range(2)))
    await home.bound("ring-0", "ring-1")
    placement = await home.placement("gang-ring")
    assert placement is not None
    assert {owner["name"] for owner in placement["metadata"]["ownerReferences"]} == {"ring-0", "ring-1"}


async def test_pods_stay_while_their_scheduler_is_away(home: live.Cluster) -> None:
    """Others would fare no better, and a Job counts deleted pods as failures."""
    await home.start(bind_s=0.5)
    await home.create(*[await owned(home, f"w-{i}", gang="train", size=2) for i in range(2)])
    await home.until(status(home, "gang-train", "(w-0, w-1): nobody has neither bound"))
    await asyncio.sleep(1.0)
    assert len(await home.pods()) == 2
    await home.refuse("w-1")

    async def gone() -> bool:
        return not await home.pods()

    await home.until(gone)


async def test_a_node_that_refused_a_pod_is_not_chosen_again(home: live.Cluster) -> None:
    """The next pod of the owner has another name, as those of a Job or a Deployment."""
    await home.start(bind_s=0.5)
    chosen = []
    for name in ("w-a", "w-b", "w-c"):
        await home.create(await owned(home, name))
        await home.refuse(name)

        async def gone(name: str = name) -> bool:
            return name not in await home.pods()

        await home.until(gone)
        changes = [change for change in home.server.store.log if (change.storage, change.key[1]) == ("pods", name)]
        affinity = changes[-1].last["spec"]["affinity"]["nodeAffinity"][
            "requiredDuringSchedulingIgnoredDuringExecution"
        ]
        [term] = affinity["nodeSelectorTerms"]
        chosen += term["matchFields"][0]["values"]
    assert len(set(chosen)) == 3


async def test_a_node_whose_kubelet_rejects_a_pod_is_left_out_for_a_while(home: live.Cluster) -> None:
    """A ReplicaSet makes others at once, which would all fail there while another node stands idle."""
    await home.start()
    chosen = []
    for name in ("w-a", "w-b", "w-c", "w-d"):
        pod = await owned(home, name)
        del pod["spec"]["schedulerName"]
        await home.create(pod)
        chosen += (await home.bound(name)).values()
        failed = {"phase": "Failed", "reason": "UnexpectedAdmissionError", "message": "Pod was rejected"}
        await home.api.patch(paths.of("v1", "pods", "default", name, "status"), {"status": failed})
    assert len(set(chosen)) == 4
    await home.create(await owned(home, "w-e"))
    assert home.scheduler is not None and home.scheduler.loop is not None
    tracked = home.scheduler.loop.tracked

    async def said() -> bool:
        return (
            "nodes on which the kubelet refused a pod" in tracked["default/pod-w-e"].status.message
            if "default/pod-w-e" in tracked
            else False
        )

    await home.until(said)


def test_a_node_that_rejects_each_pod_is_tried_less_and_less_often() -> None:
    """Every try leaves a failed pod."""
    workload = SimpleNamespace(identity=SimpleNamespace(kind="Job", key="default/job-w"), members=())
    plan = SimpleNamespace(pods=(SimpleNamespace(uid="w", node="n"),))
    cache: Any = SimpleNamespace(store={"pods": {}}, stalled={}, indexed=SimpleNamespace(on_node=lambda _: []))
    refused, now, pauses = refused_nodes.RefusedNodes(cache), 0.0, []
    for _ in range(7):
        refused.learn(SimpleNamespace(workload=workload, plan=plan), ["w"], now, refused_nodes.REJECTED_S)  # type: ignore[arg-type]
        pauses.append(refused.opens_at(workload) - now)  # type: ignore[arg-type]
        causes, tried_at = refused.restrictions(workload, now)  # type: ignore[arg-type]
        assert "n until 20" in step_messages.text(causes[0]) and bool(tried_at) is (len(pauses) == 1)
        now += pauses[-1] + 3
    assert pauses == [60, 120, 240, 480, 960, 1800, 1800]


async def test_pods_that_are_not_bound_report_why(home: live.Cluster) -> None:
    await home.start()
    for i in range(2):
        await home.create(await owned(home, f"w-{i}", gang="train", size=2))

    async def ungated() -> bool:
        pods = await home.pods()
        return all(not pod["spec"].get("schedulingGates") for pod in pods.values())

    await home.until(ungated)
    why = "0/4 nodes are available: 1 node(s) didn't have free ports"
    await home.refuse("w-1", why)
    said = await home.until(status(home, "gang-train", why))
    assert said["reason"] == "NotBound" and "w-1" in said["message"]
    for i, node in enumerate((await nodes(home))[:2]):
        await bind(home, f"w-{i}", node)

    async def well() -> bool:
        placement = await home.placement("gang-train")
        return placement is not None and placement["status"]["message"] == ""

    await home.until(well)


async def attachable(home: live.Cluster) -> None:
    """Publish all devices as those of a fabric, which a driver attaches to their nodes when they are allocated."""
    collection = paths.of(paths.RESOURCE, "resourceslices")
    for item in (await home.api.list(collection))[0]:
        for device in item["spec"].get("devices", []):
            device |= {"bindingConditions": ["fabric/attached"], "bindingFailureConditions": ["fabric/failed"]}
        await home.api.replace(f"{collection}/{item['metadata']['name']}", item)


async def report(home: live.Cluster, claim: dict[str, Any], kind: str) -> None:
    """Set a condition of all devices of a claim, as their driver does."""
    said = {"type": kind, "status": "True", "reason": "Fabric", "message": "so says the fabric"}
    said["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    rows = claim["status"]["allocation"]["devices"]["results"]
    devices = [
        {key: row[key] for key in ("driver", "pool", "device", "shareID")} | {"conditions": [said]} for row in rows
    ]
    path = paths.of(paths.RESOURCE, "resourceclaims", "default", claim["metadata"]["name"], "status")
    await home.api.patch(path, {"status": {"devices": devices}})


async def test_a_gang_runs_when_its_driver_has_attached_its_devices(home: live.Cluster) -> None:
    """kube-scheduler waits for that longer than Muster waits for kube-scheduler."""
    await attachable(home)
    await home.start(bind_s=0.5)
    await home.create(*(live.pod(f"w-{i}", "train", 2, claim="one") for i in range(2)))
    claims = [await allocated(home, f"w-{i}") for i in range(2)]
    [row] = claims[0]["status"]["allocation"]["devices"]["results"]
    assert (row["bindingConditions"], row["bindingFailureConditions"]) == (["fabric/attached"], ["fabric/failed"])
    text = f"kube-scheduler is waiting for the driver to attach {row['pool']}/{row['device']}"
    assert "(fabric/attached)" in (await home.until(status(home, "gang-train", text)))["message"]
    await asyncio.sleep(1.0)
    for claim in claims:
        await report(home, claim, "fabric/attached")
    await home.bound("w-0", "w-1")
    await home.until(status(home, "gang-train", "", whole=True))


@pytest.mark.parametrize("why", ["fabric/failed: so says the fabric", "not attached in time"])
async def test_a_gang_whose_devices_are_not_attached_is_planned_elsewhere(home: live.Cluster, why: str) -> None:
    await attachable(home)
    await home.start()
    await home.create(*[await owned(home, f"w-{i}", gang="train", size=2, claim="one") for i in range(2)])
    claim = await allocated(home, "w-1")
    await home.until(status(home, "gang-train", "is waiting for the driver to attach"))
    if "failed" in why:
        await report(home, claim, "fabric/failed")
    else:  # as kube-scheduler does after its bindingTimeout
        path = paths.of(paths.RESOURCE, "resourceclaims", "default", claim["metadata"]["name"], "status")
        await home.api.patch(path, {"status": {"allocation": None, "reservedFor": None}}, client.MERGE)

    async def gone() -> bool:
        return not await home.pods()

    await home.until(gone)
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    assert any("w-1" in event["note"] and why in event["note"] for event in events), [event["note"] for event in events]
    await home.create(*[await owned(home, f"w-{i}", gang="train", size=2, claim="one") for i in range(2)])
    pools = {
        (await allocated(home, f"w-{i}"))["status"]["allocation"]["devices"]["results"][0]["pool"] for i in range(2)
    }
    assert claim["status"]["allocation"]["devices"]["results"][0]["pool"] not in pools


async def test_no_node_is_closed_to_pods_that_wait_for_others_of_their_group(home: live.Cluster) -> None:
    """kube-scheduler binds no pod of a PodGroup with too few living pods, and writes no reason on them."""
    await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
    path = paths.of(custom_resources.NATIVE, "podgroups", "default")
    group = {"apiVersion": custom_resources.NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}}
    await home.api.create(path, group | {"spec": {"schedulingPolicy": {"gang": {"minCount": 1}}}})
    await home.start(bind_s=3.0)
    pod = await owned(home, "w-0", gang="train", size=1)
    pod["spec"]["schedulingGroup"] = {"podGroupName": "g"}
    await home.create(pod)

    async def ungated() -> bool:
        return not (await home.pods())["w-0"]["spec"].get("schedulingGates")

    await home.until(ungated)
    await home.api.patch(f"{path}/g", {"spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}})
    await home.until(said_once(home, "gang-train", "w-0): they are waiting for 2 active pods in PodGroup default/g"))

    async def gone() -> bool:
        return not await home.pods()

    await home.until(gone)
    every = [await owned(home, f"all-{i}", gang="train", size=4) for i in range(4)]
    for member in every:
        del member["spec"]["schedulerName"]
    await home.create(*every)
    await home.bound(*(f"all-{i}" for i in range(4)))


@pytest.mark.parametrize("tainted", [True, False])
@pytest.mark.parametrize("gang", ["", "other"], ids=["above-the-minimum", "of-another-gang"])
async def test_no_gate_keeps_the_ungated_pods_of_its_group_from_their_nodes(
    home: live.Cluster, gang: str, tainted: bool
) -> None:
    """kube-scheduler looks at no pod of a PodGroup while one of them has a gate."""
    await custom_resources.install(home, custom_resources.NATIVE, "PodGroup")
    group = {"apiVersion": custom_resources.NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}}
    group["spec"] = {"schedulingPolicy": {"gang": {"minCount": 2}}}
    await home.api.create(paths.of(custom_resources.NATIVE, "podgroups", "default"), group)
    if tainted:
        await home.own()
    made = [*(live.pod(f"w-{i}") for i in range(4)), live.pod("w-4", gang, 2)]
    for pod in made:
        pod["spec"] |= {"schedulingGroup": {"podGroupName": "g"}, "schedulerName": "nobody"}
    await home.create(*made)
    await home.start()

    async def ungated() -> bool:
        return not (await home.pods())["w-4"]["spec"].get("schedulingGates")

    if tainted:
        await home.until(ungated)
    else:
        await home.until(said_once(home, "podgroup-g", "they are waiting for pod default/w-4 to be ungated"))
        assert not await ungated(), "kube-scheduler would choose its devices"
    assert set(await home.claims()) == {f"w-{i}" for i in range(4)}


@pytest.mark.parametrize("gang", ["", "pair"])
async def test_pods_that_were_made_with_a_node_get_their_devices_there(home: live.Cluster, gang: str) -> None:
    """No scheduler sees such pods, so nobody else allocates their claims."""
    await home.manage()
    await home.start()
    chosen = (await nodes(home))[-2:]
    made = [live.pod(f"fixed-{i}", gang, 2, claim="two", gated=False) for i in range(2)]
    for pod, node in zip(made, chosen, strict=True):
        pod["spec"]["nodeName"] = node
    await home.create(*made)

    async def served() -> Any:
        claims = await home.claims()
        return claims if len(claims) == 2 else None

    claims = await home.until(served)
    assert [{device.partition("/")[0] for device in claims[f"fixed-{i}"]} for i in range(2)] == [{n} for n in chosen]


@pytest.mark.parametrize("where", ["rule", "slice"])
async def test_devices_that_are_tainted_when_a_leader_starts_are_not_given_out(home: live.Cluster, where: str) -> None:
    taint = {"key": BROKEN, "effect": "NoSchedule"}
    if where == "rule":
        rule = {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": taint}
        item = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "r"}, "spec": rule}
        await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), item)
    else:
        collection = paths.of(paths.RESOURCE, "resourceslices")
        for item in (await home.api.list(collection))[0]:
            for device in item["spec"].get("devices", []):
                device["taints"] = [taint]
            await home.api.replace(f"{collection}/{item['metadata']['name']}", item)
    await home.create(live.pod("p", "early", 1))
    await home.start()
    assert free_gpus(home) == 0
    assert await home.claims() == {}
    assert not [pod for pod in (await home.pods()).values() if names.GATE not in str(pod["spec"]["schedulingGates"])]


async def ready(home: live.Cluster, node: str, value: bool) -> None:
    conditions = [{"type": "Ready", "status": str(value)}]
    await home.api.patch(f"/api/v1/nodes/{node}/status", {"status": {"conditions": conditions}})


async def test_after_an_outage_nodes_are_used_together(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A gang that took the first two would have half of each, and the network between them."""
    monkeypatch.setattr(usage_updates, "SETTLE_S", 1000.0)
    monkeypatch.setattr(usage_updates, "SETTLE_MOST_S", 1000.0)
    await home.start()
    assert home.scheduler and home.scheduler.loop
    loop, every = home.scheduler.loop, await nodes(home)
    for node in every:
        await ready(home, node, False)
    await home.until(lambda: true(free_gpus(home) == 0))
    await home.create(live.pod("w", "train", 1))
    for node in every[:-1]:
        await ready(home, node, True)
    await home.until(lambda: true(set(loop.compiled.closed) == {every[-1]}))
    assert free_gpus(home) == 0 and await home.claims() == {}
    await ready(home, every[-1], True)
    await home.bound("w")
    assert free_gpus(home) == 24


@pytest.mark.parametrize("why", ["cordoned", "full"])
async def test_ungated_pods_are_placed_elsewhere_when_others_have_their_node(home: live.Cluster, why: str) -> None:
    """kube-scheduler would refuse them as long as `bind_s`."""
    await home.start()
    await home.create(await owned(home, "w-a"))

    async def pinned() -> str:
        placement = [gang.plan for gang in loop.tracked.values() if gang.binding is not None and gang.plan]
        return placement[0].pods[0].node if placement else ""

    assert home.scheduler and home.scheduler.loop
    loop = home.scheduler.loop
    node = await home.until(pinned)
    if why == "cordoned":
        await home.api.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
    else:
        large = driver("large", "", 0)
        cpu = (await home.api.get(f"/api/v1/nodes/{node}"))["status"]["allocatable"]["cpu"]
        large["spec"] |= {"nodeName": node}
        large["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
        await home.create(large)
        refused = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "Insufficient cpu"}
        await home.api.patch(paths.of("v1", "pods", "default", "w-a", "status"), {"status": {"conditions": [refused]}})

    async def gone() -> bool:
        return "w-a" not in await home.pods()

    await home.until(gone)
    reason = f"{node} is cordoned" if why == "cordoned" else "Insufficient cpu"

    async def said() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any(event["reason"] == "GangNotBound" and reason in event["note"] for event in events)

    await home.until(said)


async def unled(home: live.Cluster) -> dict[str, str]:
    """Have a gang released and not bound, and the scheduler stopped; return for which nodes its pods were released."""
    await home.start()
    await home.create(*[await owned(home, f"w-{i}", gang="train", size=2) for i in range(2)])
    await home.until(ungated(home, "w-0", "w-1"))
    await home.stop()
    return {name: devices[0].partition("/")[0] for name, devices in (await home.claims()).items()}


def ungated(home: live.Cluster, *names: str) -> Any:
    """Return a question for `until`: whether pods are there without gates."""

    async def ask() -> bool:
        pods = await home.pods()
        return all(name in pods and not pods[name]["spec"].get("schedulingGates") for name in names)

    return ask


async def withdraw(home: live.Cluster, node: str) -> None:
    """Have a node publish no devices."""
    path = paths.of(paths.RESOURCE, "resourceslices")
    for item in (await home.api.list(path, fieldSelector=f"spec.nodeName={node}"))[0]:
        await home.api.delete(f"{path}/{item['metadata']['name']}")


@pytest.mark.parametrize("lost", [["w-1"], ["w-0", "w-1"]], ids=["one", "all"])
@pytest.mark.parametrize("why", ["gone", "closed"])
async def test_ungated_pods_whose_nodes_went_while_nobody_led_are_made_anew(
    home: live.Cluster, why: str, lost: list[str]
) -> None:
    nodes = await unled(home)
    for name in lost:
        await withdraw(home, nodes[name])
        if why == "gone":
            await home.api.delete(f"/api/v1/nodes/{nodes[name]}")
        else:
            await home.api.patch(f"/api/v1/nodes/{nodes[name]}", {"spec": {"unschedulable": True}})
    await home.start()
    await home.only(*({"w-0", "w-1"} - set(lost)))
    await home.create(*[await owned(home, name, gang="train", size=2) for name in lost])
    await home.until(ungated(home, "w-0", "w-1"))
    again = {name: devices[0].partition("/")[0] for name, devices in (await home.claims()).items()}
    assert {name for name in again if again[name] == nodes[name]} == {"w-0", "w-1"} - set(lost)


async def test_ungated_pods_keep_their_places_when_one_was_made_anew_while_nobody_led(home: live.Cluster) -> None:
    nodes = await unled(home)
    await home.api.delete(paths.of("v1", "pods", "default", "w-1"), grace_s=0)
    await home.create(await owned(home, "w-1", gang="train", size=2))
    await home.start()
    await home.until(ungated(home, "w-0", "w-1"))
    assert (await home.claims())["w-0"][0].partition("/")[0] == nodes["w-0"]


async def test_an_ungated_pod_gets_devices_of_its_node_again_that_were_taken_back_while_nobody_led(
    home: live.Cluster,
) -> None:
    """Its pin can't be changed any more."""
    await home.start()
    await home.create(await owned(home, "w-0"))
    await home.until(ungated(home, "w-0"))
    await home.stop()
    before = await home.claims()
    claimed = paths.of(paths.RESOURCE, "resourceclaims", "default")
    for item in (await home.api.list(claimed))[0]:
        await home.api.patch(f"{claimed}/{item['metadata']['name']}/status", {"status": None}, client.MERGE)
    node = before["w-0"][0].partition("/")[0]
    await home.start()

    async def again() -> Any:
        return (await home.claims()).get("w-0")

    assert {device.partition("/")[0] for device in await home.until(again)} == {node}


async def test_ungated_pods_wait_for_devices_that_are_not_published_for_a_moment(home: live.Cluster) -> None:
    nodes = await unled(home)
    path = paths.of(paths.RESOURCE, "resourceslices")
    slices = (await home.api.list(path, fieldSelector=f"spec.nodeName={nodes['w-0']}"))[0]
    await withdraw(home, nodes["w-0"])
    uids = {pod["metadata"]["uid"] for pod in (await home.pods()).values()}
    await home.start()
    await home.until(status(home, "gang-train", f"has its devices; Muster manages it again when node {nodes['w-0']}"))
    for item in slices:
        await home.api.create(path, {**item, "metadata": {"name": item["metadata"]["name"]}})
    await home.until(lambda: true(free_gpus(home) == 16))
    assert {pod["metadata"]["uid"] for pod in (await home.pods()).values()} == uids


@pytest.mark.parametrize("lost", [0, 1, 4], ids=["new-gang", "replacement", "restart"])
async def test_a_gang_that_waits_for_pods_to_end_names_them(home: live.Cluster, lost: int) -> None:
    """The machine gives devices out again at once; the pod that had them may take minutes to end."""
    await home.start()
    low = [await owned(home, f"w-{i}", gang="train", size=4) for i in range(4)]
    for pod in low:
        pod["spec"].pop("schedulerName")
        pod["metadata"]["finalizers"] = ["test/slow"]
    await home.create(*low)
    await home.bound(*(f"w-{i}" for i in range(4)))
    if lost:
        gone = range(4 - lost, 4)
        for i in gone:
            await home.api.delete(f"/api/v1/namespaces/default/pods/w-{i}", grace_s=0)
        await home.create(*[await owned(home, f"w-{i + 4}", gang="train", size=4) for i in gone])
        said = await home.until(
            status(home, "gang-train", f"become free when the following have terminated: pod w-{4 - lost}")
        )
        assert said["phase"] == ("Running" if lost < 4 else "Allocating")
    else:
        high = live.pod("h-0", "high", 2), live.pod("h-1", "high", 2)
        for pod in high:
            pod["spec"]["priority"] = 1000
        await home.create(*high)
        said = await home.until(status(home, "gang-high", "become free when the following have terminated: pod w-"))
        assert said["phase"] == "Allocating"


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_rolling_update_of_a_gang_finishes(home: live.Cluster, restarts: bool) -> None:
    """A Deployment makes the next pod first, deletes an old one when that runs, and so on; the template is another."""
    await home.start()
    pods = "/api/v1/namespaces/default/pods"
    await home.create(*(live.pod(f"old-{i}", "web", 2, claim="four", preferred_level="rack") for i in range(2)))
    before = await home.bound("old-0", "old-1")
    for i in range(2):
        await home.create(live.pod(f"new-{i}", "web", 2, claim="two", preferred_level="node"))
        await home.bound(f"new-{i}")
        await home.api.delete(f"{pods}/old-{i}", grace_s=0)
        if restarts:
            await home.stop()
            await home.start()
    await home.until(lambda: true(free_gpus(home) == 28))
    assert set(await home.pods()) == {"new-0", "new-1"} and len(before) == 2


async def test_another_gang_leaves_where_the_pods_of_the_first_do_not_end(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process that hangs in the GPU's driver can't be killed, and its node is well."""
    monkeypatch.setattr(devices_free, "TERMINATION_WAIT_S", 1.0)
    monkeypatch.setattr(overdue_pods, "VICTIM_S", 1.0)
    await home.start()
    low = [await owned(home, f"low-{i}") for i in range(4)]
    for pod in low:
        pod["spec"].pop("schedulerName")
        pod["metadata"]["finalizers"] = ["test/slow"]
    await home.create(*low)
    await home.bound(*(f"low-{i}" for i in range(4)))
    high = live.pod("high")
    high["spec"]["priority"] = 1000
    await home.create(high)

    async def leaving() -> list[str]:
        return [name for name, pod in (await home.pods()).items() if "deletionTimestamp" in pod["metadata"]]

    [stuck] = await home.until(leaving)
    for i in range(4):
        if f"low-{i}" != stuck:
            path = paths.of("v1", "pods", "default", f"low-{i}")
            await home.api.patch(path, {"metadata": {"finalizers": None}}, client.MERGE)
    await home.bound("high")
    assert len(await home.pods()) == 4 and await leaving() == [stuck]


@pytest.mark.parametrize(("ends", "late"), [("deleted", False), ("finished", False), ("deleted", True)])
async def test_nobody_leaves_for_devices_of_a_pod_that_has_ended(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, ends: str, late: bool
) -> None:
    """kube-controller-manager takes a moment to deallocate the pod's claim; others leave only if it never does."""
    monkeypatch.setattr(devices_free, "TERMINATION_WAIT_S", 1.0 if late else 90.0)
    await home.start()
    low = [await owned(home, f"low-{i}") for i in range(4)]
    for pod in low:
        pod["spec"].pop("schedulerName")
    await home.create(*low)
    await home.bound(*(f"low-{i}" for i in range(4)))
    postponed: list[Callable[[], None]] = []
    for name in ("_release", "_collect_one"):
        do = getattr(controllers.Controllers, name)
        monkeypatch.setattr(controllers.Controllers, name, lambda *given, do=do: postponed.append(partial(do, *given)))
    path = paths.of("v1", "pods", "default", "low-0")
    if ends == "deleted":
        await home.api.delete(path, grace_s=0)
    else:
        await home.api.patch(f"{path}/status", {"status": {"phase": "Succeeded"}})
    high = live.pod("high")
    high["spec"]["priority"] = 1000
    await home.create(high)

    async def others() -> int:
        return sum(pod["metadata"]["name"] in ("low-1", "low-2", "low-3") for pod in (await home.pods()).values())

    async def one_left() -> bool:
        return await others() == 2

    if late:
        await home.until(one_left)
        return

    async def waits() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any("enough capacity for it is still held by terminating pods" in event["note"] for event in events)

    await home.until(waits)
    monkeypatch.undo()
    for do in postponed:
        do()
    await home.bound("high")
    assert await others() == 3


async def test_a_pod_above_the_size_of_a_gang_waits_in_words_and_takes_the_place_of_the_next_that_goes(
    home: live.Cluster,
) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "web", 4) for i in range(4)))
    await home.bound(*(f"w-{i}" for i in range(4)))
    await home.create(live.pod("w-4", "web", 4))
    said = await home.until(status(home, "gang-web", "4 pods are running, 1 more is waiting: "))
    assert said["reason"] == "InsufficientGPUs"
    assert said["phase"] == "Running"
    await home.api.delete("/api/v1/namespaces/default/pods/w-0", grace_s=0)
    await home.bound("w-4")


async def test_a_replacement_has_the_completion_index_as_its_rank(home: live.Cluster) -> None:
    """Programs read their rank from the pod, and those that run keep theirs when others have finished."""
    await home.start()
    spec = {"parallelism": 3, "completions": 3, "completionMode": "Indexed", "template": {"spec": {"containers": []}}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "train"}, "spec": spec}
    path = paths.of("batch/v1", "jobs", "default")
    uid = (await home.api.create(path, job))["metadata"]["uid"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": uid, "controller": True}

    def pod(index: int, name: str) -> dict[str, Any]:
        made = live.pod(name)
        label = {"batch.kubernetes.io/job-completion-index": str(index), "batch.kubernetes.io/job-name": "train"}
        made["metadata"] |= {"labels": label, "ownerReferences": [owner]}
        return made

    await home.create(*(pod(index, f"train-{index}") for index in range(3)))
    await home.bound("train-0", "train-1", "train-2")
    pods = "/api/v1/namespaces/default/pods"
    await home.api.patch(f"{pods}/train-0/status", {"status": {"phase": "Succeeded"}})
    await home.api.patch(f"{path}/train/status", {"status": {"completedIndexes": "0", "succeeded": 1}})
    await home.api.delete(f"{pods}/train-1", grace_s=0)
    await home.create(pod(1, "again"))
    await home.bound("again")
    assert (await home.pods())["again"]["metadata"]["annotations"][names.PLANNED_RANK] == "1"


async def test_a_gang_that_grows_without_capacity_reports_what_the_rest_waits_for(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 5, min_member="4") for i in range(5)))
    said = await home.until(status(home, "gang-train", "4 pods are running, 1 more is waiting: "))
    assert said["reason"] == "InsufficientGPUs"
    assert said["phase"] == "Running"


async def test_a_gang_gets_more_pods_one_by_one_as_capacity_appears(home: live.Cluster) -> None:
    others = [live.pod(f"other-{i}") for i in range(3)]
    await home.start()
    await home.create(*others)
    await home.bound(*(f"other-{i}" for i in range(3)))
    await home.create(*(live.pod(f"w-{i}", "train", 4, min_member="1") for i in range(4)))
    await home.until(status(home, "gang-train", "1 pod is running, 3 more are waiting"))
    for i in range(2):
        await home.api.delete(f"/api/v1/namespaces/default/pods/other-{i}", grace_s=0)
        await home.until(
            status(home, "gang-train", f"{i + 2} pods are running, {2 - i} more {'is' if i else 'are'} waiting")
        )


async def test_a_gang_whose_pods_may_not_be_changed_reports_why_and_gives_its_devices_back(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A policy of somebody else refuses the update that takes the gate off."""
    why = "admission webhook denied the request: label team is missing"
    original = pod_writer.PodWriter._ungate

    async def refuse(self: pod_writer.PodWriter, whole: plans.Plan, planned: plans.PlannedPod) -> None:
        if planned.name == "w-1":
            raise errors.ApiError(403, "Forbidden", why)
        await original(self, whole, planned)

    monkeypatch.setattr(pod_writer.PodWriter, "_ungate", refuse)
    await home.start(bind_s=6.0)
    await home.create(*[await owned(home, f"w-{i}", gang="train", size=2) for i in range(2)])
    said = await home.until(status(home, "gang-train", why))
    assert (said["phase"], said["reason"]) == ("Allocating", "NotReleased")

    async def gone() -> bool:
        return not await home.pods()

    await home.until(gone)
    await home.until(lambda: true(free_gpus(home) == 32))


@pytest.mark.parametrize(("before", "size", "failures"), [(1, 3, 0), (1, 2, 0), (2, 4, 0), (1, 3, 2)])
async def test_pods_that_join_another_gang_before_their_ungating_give_their_devices_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, before: int, size: int, failures: int
) -> None:
    """Volcano's controller writes the name of their group on pods that exist already."""
    ungate_all, stalled = pod_writer.PodWriter.ungate_all, asyncio.Event()

    async def stall_once(self: pod_writer.PodWriter, *what: Any) -> None:
        if not stalled.is_set():
            stalled.set()
            await asyncio.sleep(3600)
        await ungate_all(self, *what)

    monkeypatch.setattr(pod_writer.PodWriter, "ungate_all", stall_once)
    live.busy(monkeypatch, claim_writer.ClaimWriter, "take_back", failures)
    async with live.cluster(tmp_path) as home:
        await home.start()
        early = [f"early-{index}" for index in range(before)]
        await home.create(live.pod("g-0", "g", size), *(live.pod(name, "old" * (before > 1), before) for name in early))
        await asyncio.wait_for(stalled.wait(), 30)
        assert sorted(await home.claims()) == early
        for name in early:
            marks = {"annotations": {names.GANG_NAME: "g", names.GANG_SIZE: str(size)}}
            await home.api.patch(paths.of("v1", "pods", "default", name), {"metadata": marks})
        await asyncio.sleep(20)
        assert len(await home.claims()) == (size if before + 1 == size else 0)
        later = [f"g-{index}" for index in range(1, size - before)]
        await home.create(*(live.pod(name, "g", size) for name in later))
        await home.bound("g-0", *early, *later)
