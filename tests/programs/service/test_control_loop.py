"""The whole scheduler over the embedded API server, as a user sees it: pods in, pods bound to exact devices out."""

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths, timestamps
from scheduler.controller.messages import gang_messages
from scheduler.controller.writer import placement_writer
from scheduler.core.model import names
from scheduler.programs.service.loop import control_loop
from scheduler.record import replays
from tests.patience import patient
from tests.support import live
from tests.testbed.embedded import objects

SLICES = paths.of(paths.RESOURCE, "resourceslices")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


async def test_a_gang_of_annotated_pods_runs_on_exact_devices(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 4) for i in range(4)))
    nodes = await home.bound(*(f"w-{i}" for i in range(4)))
    assert len(set(nodes.values())) == 4
    claims = await home.claims()
    for name, node in nodes.items():
        assert sorted(claims[name]) == [f"{node}/gpu-{i}" for i in range(8)]
    placement = await home.placement("gang-train")
    assert placement is not None
    assert [pod["name"] for pod in placement["spec"]["plan"]["pods"]] == [f"w-{i}" for i in range(4)]


async def test_nothing_happens_to_a_gang_before_its_last_pod(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 4) for i in range(3)))
    assert home.scheduler and home.scheduler.loop
    turns = home.scheduler.loop
    await home.until(
        lambda: _true(len(turns.tracked) == 1 and len(turns.tracked["default/gang-train"].workload.members) == 3)
    )
    assert await home.claims() == {}
    await home.create(live.pod("w-3", "train", 4))
    await home.bound(*(f"w-{i}" for i in range(4)))


async def test_a_gang_that_is_short_of_pods_for_long_is_told_so(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_loop, "PATIENCE_S", 0.5)
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 3) for i in range(2)))

    async def waits() -> object:
        placement = await home.placement("gang-train")
        return (
            placement
            if placement and "waiting for 1 of 3 pods" in placement.get("status", {}).get("message", "")
            else None
        )

    placement = await home.until(waits)
    assert placement["status"]["reason"] == "Incomplete"
    await home.create(live.pod("w-2", "train", 3))
    await home.bound("w-0", "w-1", "w-2")


async def test_an_impossible_gang_is_told_why(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "huge", 5) for i in range(5)))

    async def rejected() -> object:
        placement = await home.placement("gang-huge")
        return placement if placement and placement.get("status", {}).get("phase") == "Rejected" else None

    placement = await home.until(rejected)
    assert placement["status"]["reason"] == "GangLargerThanCluster"
    assert "8 GPUs" in placement["status"]["message"] or "1 pods" in placement["status"]["message"]
    assert await home.claims() == {}


async def test_what_a_busy_api_server_did_not_take_is_in_the_status_when_it_does(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused = live.busy(monkeypatch, placement_writer.PlacementWriter, "write_unplanned", 2)
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 4) for i in range(4)))
    await home.bound(*(f"w-{i}" for i in range(4)))
    await home.create(*(live.pod(f"x-{i}", "next", 2) for i in range(2)))

    async def explained() -> bool:
        placement = await home.placement("gang-next")
        return bool(placement) and "lacks 16 GPUs" in placement.get("status", {}).get("message", "")

    await home.until(explained)
    assert len(refused) == 2


async def test_a_gang_waits_for_the_one_before_it_and_then_runs(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 3) for i in range(3)))
    await home.bound(*(f"a-{i}" for i in range(3)))
    await home.create(*(live.pod(f"b-{i}", "second", 2) for i in range(2)))

    async def waits() -> object:
        placement = await home.placement("gang-second")
        return placement if placement and placement.get("status", {}).get("phase") == "Waiting" else None

    placement = await home.until(waits)
    assert placement["status"]["reason"] == "InsufficientGPUs"
    for i in range(3):
        await home.api.delete(f"/api/v1/namespaces/default/pods/a-{i}", grace_s=0)
    await home.bound("b-0", "b-1")


async def _true(value: bool) -> bool:
    return value


def gpus(home: live.Cluster) -> int:
    """Return the GPUs that the machine counts as wholly free."""
    assert home.scheduler and home.scheduler.loop
    home.scheduler.loop.machine.check_invariants()
    return home.scheduler.loop.machine.snapshot.free_gpu_count


async def runs(home: live.Cluster, gang: str) -> bool:
    """Return whether the GangPlacement of a gang says that it runs."""
    placement = await home.placement(gang)
    return ((placement or {}).get("status") or {}).get("phase") == "Running"


async def delete(home: live.Cluster, *pods: str) -> None:
    for name in pods:
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)


async def test_a_scheduler_that_starts_anew_knows_what_runs_and_places_beside_it(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 2, "four") for i in range(2)))
    await home.bound("a-0", "a-1")
    before = await home.claims()
    await home.stop()
    await home.api.delete(paths.of(names.API_VERSION, names.PLURAL, "default", "gang-first"))
    await home.create(*(live.pod(f"b-{i}", "second", 3) for i in range(3)))
    await home.start()
    await home.until(lambda: runs(home, "gang-first"))
    await home.bound("b-0", "b-1", "b-2")
    after = await home.claims()
    assert before.items() <= after.items()
    await home.until(lambda: _true(gpus(home) == 0))
    await delete(home, "a-0", "a-1")
    await home.until(lambda: _true(gpus(home) == 8))


async def test_gangs_keep_their_turn_and_their_wait_under_a_new_leader(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await home.create(*(live.pod(f"first-{i}", "first", 4) for i in range(4)))
    await home.start()
    await home.bound(*(f"first-{i}" for i in range(4)))
    await home.stop()
    for name, hours in (("z", 3), ("a", 2)):
        with monkeypatch.context() as patch:
            patch.setattr(objects, "now", lambda hours=hours: timestamps.timestamp(time.time() - 3600 * hours))
            await home.create(*(live.pod(f"{name}-{i}", name, 4) for i in range(4)))
    await home.start(queue="fifo")
    loop = home.scheduler.loop
    await home.until(lambda: _true(len(loop.machine.queue.waiting) == 2))
    waits = [
        (entry.gang.name, round((loop.clock() - entry.since) / 3600)) for entry in loop.machine.queue.entries_in_order()
    ]
    assert waits == [("default/gang-z", 3), ("default/gang-a", 2)]


async def test_a_pod_that_its_owner_makes_anew_gets_devices_beside_its_gang(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 2, "four", rank=str(i)) for i in range(2)))
    nodes = await home.bound("a-0", "a-1")
    await delete(home, "a-1")
    await home.create(live.pod("a-2", "first", 2, "four", rank="1"))
    again = await home.bound("a-0", "a-2")
    assert again["a-0"] == nodes["a-0"]
    claims = await home.claims()
    devices = [device for claim in claims.values() for device in claim]
    assert len(devices) == len(set(devices)) == 8
    await home.until(lambda: _true(gpus(home) == 24))


async def test_a_pod_whose_claims_are_not_ours_is_let_go_as_it_is(home: live.Cluster) -> None:
    other = {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceClass",
        "metadata": {"name": "other"},
        "spec": {"selectors": [{"cel": {"expression": "device.driver == 'other.example.com'"}}]},
    }
    await home.api.create("/apis/resource.k8s.io/v1/deviceclasses", other)
    await home.create(live.template("foreign", 1, "other"))
    await home.start()
    await home.create(live.pod("p", claim="foreign"))

    async def free() -> bool:
        return not (await home.pods())["p"]["spec"].get("schedulingGates")

    await home.until(free)
    assert await home.placement("pod-p") is None


async def test_what_kube_scheduler_gave_out_is_not_given_again(home: live.Cluster) -> None:
    await home.create(live.pod("s", claim="eight", gated=False))
    name = await home.until(lambda: claim_of(home, "s"))
    path = f"/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/{name}"
    claim = await home.api.get(path)
    claim["metadata"]["finalizers"] = ["resource.kubernetes.io/delete-protection"]
    claim = await home.api.replace(path, claim)
    node = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])[0]
    rows = [{"request": "gpus", "driver": "gpu.muster.dev", "pool": node, "device": f"gpu-{i}"} for i in range(8)]
    claim["status"] = {
        "allocation": {"devices": {"results": rows}, "allocationTimestamp": "2026-01-01T00:00:00Z"},
    }
    await home.api.replace(f"{path}/status", claim)
    await home.start()
    await home.until(lambda: _true(gpus(home) == 24))
    await home.create(*(live.pod(f"w-{i}", "train", 3) for i in range(3)))
    nodes = await home.bound(*(f"w-{i}" for i in range(3)))
    assert node not in nodes.values()


async def claim_of(home: live.Cluster, pod: str) -> str:
    item = (await home.pods())[pod]
    statuses = item.get("status", {}).get("resourceClaimStatuses") or [{}]
    return str(statuses[0].get("resourceClaimName") or "")


async def test_of_a_node_that_leaves_only_its_pods_are_replaced(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 3, rank=str(i)) for i in range(3)))
    nodes = await home.bound("a-0", "a-1", "a-2")
    uids = {name: pod["metadata"]["uid"] for name, pod in (await home.pods()).items()}
    await live.fail(home, nodes["a-1"])

    async def gone() -> bool:
        return "a-1" not in await home.pods()

    await home.until(gone)
    await home.create(live.pod("a-1", "first", 3, rank="1"))
    again = await home.bound("a-0", "a-1", "a-2")
    assert again["a-1"] not in nodes.values()
    left = {name: pod["metadata"]["uid"] for name, pod in (await home.pods()).items()}
    assert {name for name, uid in left.items() if uids[name] == uid} == {"a-0", "a-2"}
    claims = await home.claims()
    assert {name: {device.partition("/")[0] for device in own} for name, own in claims.items()} == {
        name: {node} for name, node in again.items()
    }
    await home.until(lambda: _true(gpus(home) == 0))


async def test_no_new_place_is_named_for_a_lost_pod_that_nobody_makes_anew(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 2) for i in range(2)))
    await live.fail(home, (await home.bound("a-0", "a-1"))["a-1"])

    async def said() -> list[str]:
        events, _ = await home.api.list(paths.of("v1", "events"))
        return [event["message"] for event in events if event["reason"] == "PodsReplaced"]

    assert all(gang_messages.ONE_NOT_REMADE.lower() in text.lower() for text in await home.until(said))


async def test_a_node_whose_object_is_deleted_and_made_anew_keeps_its_pods(home: live.Cluster) -> None:
    """As after `kubectl delete node` and a restart of the kubelet."""
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 4) for i in range(4)))
    node = (await home.bound(*(f"a-{i}" for i in range(4))))["a-0"]
    uids = {pod["metadata"]["uid"] for pod in (await home.pods()).values()}
    item = await home.api.get(f"/api/v1/nodes/{node}")
    await home.api.delete(f"/api/v1/nodes/{node}")
    assert home.scheduler and home.scheduler.loop
    fleet = home.scheduler.loop.cache.live
    await home.until(lambda: _true(fleet.node(node).deleting))
    await home.create(live.pod("next"))
    await home.until(lambda: _true(any("was deleted" in cause for cause in home.further_causes("pod-next"))))
    made = {**item, "metadata": {"name": node, "labels": item["metadata"]["labels"]}}
    await home.api.create("/api/v1/nodes", made)
    await home.api.patch(f"/api/v1/nodes/{node}/status", {"status": item["status"]})
    await home.until(lambda: _true(not fleet.node(node).deleting))
    await home.create(live.pod("last"))
    await home.until(lambda: _waits(home, "lacks 8 GPUs"))
    assert uids <= {pod["metadata"]["uid"] for pod in (await home.pods()).values() if pod["spec"].get("nodeName")}


async def _waits(home: live.Cluster, words: str) -> bool:
    events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
    return any(event["reason"] == "GangWaiting" and words in event["note"] for event in events)


async def test_a_gang_that_loses_a_node_and_fits_nowhere_else_runs_on(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 4, rank=str(i)) for i in range(4)))
    nodes = await home.bound(*(f"a-{i}" for i in range(4)))
    uids = {name: pod["metadata"]["uid"] for name, pod in (await home.pods()).items() if name != "a-1"}
    await live.fail(home, nodes["a-1"])
    await home.only(*uids)
    await home.create(live.pod("a-1", "first", 4, rank="1"))
    await home.until(lambda: _waits(home, "lacks 8 GPUs"))
    assert uids.items() <= {name: pod["metadata"]["uid"] for name, pod in (await home.pods()).items()}.items()


async def test_a_leader_that_starts_after_a_node_left_makes_the_gang_whole(home: live.Cluster) -> None:
    nodes = await _without_the_node_of(home, 3)

    async def left() -> bool:
        return set(await home.pods()) == {"a-0", "a-2"}

    await home.until(left)
    await home.create(live.pod("a-1", "first", 3, rank="1"))
    again = await home.bound("a-0", "a-1", "a-2")
    assert again["a-1"] not in nodes.values()


async def test_a_gang_that_fits_nowhere_else_keeps_its_place_and_reports_what_it_lacks(home: live.Cluster) -> None:
    await _without_the_node_of(home, 4)

    async def explained() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any(event["reason"] == "GangWaiting" and "lacks 8 GPUs" in event["note"] for event in events)

    await home.until(explained)
    assert {"a-0", "a-2", "a-3"} <= set(await home.pods())


async def _without_the_node_of(home: live.Cluster, size: int) -> dict[str, str]:
    """Start a gang, and let the node of its second pod leave while no scheduler runs; return where the pods were."""
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", size, rank=str(i)) for i in range(size)))
    nodes = await home.bound(*(f"a-{i}" for i in range(size)))
    await home.stop()
    await home.api.delete(f"/api/v1/nodes/{nodes['a-1']}")
    await home.start()
    return nodes


async def slices_of(home: live.Cluster, node: str) -> list[dict[str, Any]]:
    items, _ = await home.api.list(SLICES)
    return [item for item in items if item["spec"]["nodeName"] == node]


async def test_slices_that_are_gone_for_a_moment_take_no_gang_along(home: live.Cluster) -> None:
    """A kubelet wipes the slices of a driver that restarts."""
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 2) for i in range(2)))
    nodes = await home.bound("a-0", "a-1")
    uids = {pod["metadata"]["uid"] for pod in (await home.pods()).values()}
    assert home.scheduler and home.scheduler.loop
    shell, node = home.scheduler.loop, nodes["a-0"]
    whole = await slices_of(home, node)
    for item in whole:
        await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
    await home.until(lambda: _true(node in shell.compiled.closed))
    await home.create(*(live.pod(f"b-{i}", "second", 3) for i in range(3)))
    await home.until(lambda: _true("default/gang-second" in shell.machine.queue.waiting))
    for item in whole:
        await home.api.create(SLICES, {**item, "metadata": {"name": item["metadata"]["name"]}})
    await home.until(lambda: _true(not shell.compiled.closed))
    assert {pod["metadata"]["uid"] for name, pod in (await home.pods()).items() if name[0] == "a"} == uids
    await delete(home, "a-0", "a-1")
    await home.bound("b-0", "b-1", "b-2")


async def test_a_leader_that_starts_while_slices_are_gone_adopts_gangs_whole_when_they_are_back(
    home: live.Cluster,
) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "first", 2) for i in range(2)))
    nodes = await home.bound("a-0", "a-1")
    claims = await home.claims()
    await home.stop()
    whole = await slices_of(home, nodes["a-0"])
    for item in whole:
        await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
    await home.start()
    assert home.scheduler and home.scheduler.loop
    shell = home.scheduler.loop
    assert "default/gang-first" not in shell.machine.placed_gangs

    async def message() -> str:
        placement = await home.placement("gang-first")
        return placement["status"]["message"] if placement else "no record"

    async def names_the_node() -> bool:
        return f"when node {nodes['a-0']} publishes its devices" in await message()

    await home.until(names_the_node)
    assert "none are published" in gang_messages.left_out(shell.compiled)
    await home.create(*(live.pod(f"b-{i}", "second", 2) for i in range(2)))
    second = await home.bound("b-0", "b-1")
    assert not set(second.values()) & set(nodes.values())
    for item in whole:
        await home.api.create(SLICES, {**item, "metadata": {"name": item["metadata"]["name"]}})
    await home.until(lambda: _true("default/gang-first" in shell.machine.placed_gangs))
    assert not shell.compiled.rejected
    assert {name: own for name, own in (await home.claims()).items() if name[0] == "a"} == claims
    shell.machine.check_invariants()

    async def well() -> bool:
        return not await message()

    await home.until(well)


async def test_the_decision_log_of_a_live_run_replays(home: live.Cluster) -> None:
    await home.start(audit_folder=str(home.folder / "audit"))
    await home.create(*(live.pod(f"a-{i}", "first", 3) for i in range(3)))
    await home.bound("a-0", "a-1", "a-2")
    await home.create(*(live.pod(f"b-{i}", "second", 2) for i in range(2)))
    await home.create(*(live.pod(f"c-{i}", "third", 9) for i in range(9)))

    async def refused() -> bool:
        records = [await home.placement(name) or {} for name in ("gang-second", "gang-third")]
        said = {record.get("status", {}).get("reason") for record in records}
        return said == {"InsufficientGPUs", "GangLargerThanCluster"}

    await home.until(refused)
    await delete(home, "a-0", "a-1", "a-2")
    await home.bound("b-0", "b-1")
    await home.stop()
    replayed = replays.replay(home.folder / "audit")
    assert replayed.difference is None and replayed.starts == 2 and replayed.refusals >= 2


async def test_a_gang_of_higher_priority_evicts_where_that_is_allowed(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"a-{i}", "low", 4) for i in range(4)))
    await home.bound(*(f"a-{i}" for i in range(4)))
    high = live.pod("b-0", "high", 1)
    high["spec"]["priority"] = 1000
    await home.create(high)
    await home.bound("b-0")
    await home.only("b-0")  # a gang goes whole


async def test_many_gangs_at_once_leave_nothing_behind(home: live.Cluster) -> None:
    await home.start()
    sizes = [(f"g{i}", 1 + i % 3, ("two", "four", "one")[i % 3]) for i in range(12)]
    for name, size, claim in sizes:
        await home.create(*(live.pod(f"{name}-{i}", name, size, claim) for i in range(size)))
    for name, size, _ in sizes:
        members = [f"{name}-{i}" for i in range(size)]
        await home.bound(*members)
        claims = [device for claim in (await home.claims()).values() for device in claim]
        assert len(claims) == len(set(claims))
        await delete(home, *members)
    await home.until(lambda: _true(gpus(home) == 32))
    assert home.scheduler and home.scheduler.loop and not home.scheduler.loop.tracked
    placements, _ = await home.api.list("/apis/muster.dev/v1alpha1/gangplacements")
    assert placements == []


async def test_a_pod_that_tolerates_our_taint_is_left_to_kube_scheduler(home: live.Cluster) -> None:
    """A gated pod with the same claim is ours: the gate says so."""
    tolerating = [{"key": names.OWNED, "operator": "Exists", "effect": "NoSchedule"}]
    await home.create(live.template("tolerant", 1, tolerations=tolerating))
    await home.start()
    await home.create(live.pod("theirs", claim="tolerant", gated=False))
    await home.until(lambda: claim_of(home, "theirs"))
    await home.create(live.pod("ours", claim="tolerant"))
    await home.bound("ours")
    assert set(await home.claims()) == {"ours"}


async def test_a_gang_whose_pods_end_one_by_one_is_told_of_once(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 3, "four") for i in range(3)))
    await home.bound("w-0", "w-1", "w-2")
    for number in range(2):
        path = f"/api/v1/namespaces/default/pods/w-{number}/status"
        await home.api.patch(path, {"status": {"phase": "Succeeded"}})
        left = 24 + 4 * number
        await home.until(lambda left=left: _true(gpus(home) == left))
    assert home.scheduler and home.scheduler.loop
    await home.scheduler.loop.executor.recorder.flush(patient(10))
    items, _ = await home.api.list("/apis/events.k8s.io/v1/namespaces/default/events")
    notes = {event["note"] for event in items if event["reason"] == "GangPlanned"}
    assert len(notes) == 1 and "3 pods" in notes.pop()
