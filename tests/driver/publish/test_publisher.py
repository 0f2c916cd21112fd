"""The publisher against a small API server that drops fields, conflicts and wipes as told."""

import asyncio
import contextlib
import copy
import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from dra_driver.publish import pace, plan, publish_locks, publisher, server
from scheduler.common.apiserver import errors
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.core.model import api_limits
from tests.driver.publish.slice_api import Api
from tests.patience import until

SETTLE_S = publisher.SETTLE_S
TAINT = {"key": "gpu.muster.dev/xid", "value": "79", "effect": "NoSchedule"}


def cut_machine(kind: str = "dgx-a100") -> Any:
    machine = catalog.build_node_of_model(kind, "n1")
    gpus = tuple(_cut(gpu) for gpu in machine.gpus)
    return _with(machine, gpus=gpus)


def _cut(gpu: Any) -> Any:
    return _with(gpu, mig_enabled=True, shareable=False)


def _with(value: Any, **changes: Any) -> Any:
    return dataclasses.replace(value, **changes)


def driver(api: Api, machine: Any, taints: Any = None) -> publisher.Publisher:
    made = publisher.Publisher(api, "n1")  # type: ignore[arg-type]
    made.want(publisher.NodeState(machine, taints or {}))
    return made


@pytest.mark.parametrize("minor", [34, 35, 36, 37])
async def test_full_mig_is_valid_and_second_publish_writes_nothing(minor: int) -> None:
    api = Api(minor)
    made = driver(api, cut_machine(), {"gpu-0": [TAINT]})
    await made.publish()
    api_limits.check_pool(list(api.items.values()), minor)
    count = len(api.writes)
    await made.publish()
    await driver(api, cut_machine(), {"gpu-0": [TAINT]}).publish()
    assert count == len(api.writes) == len(api.items)


async def test_partitions_without_counters_are_never_published() -> None:
    api = Api(35, ("sharedCounters", "consumesCounters"))
    made = driver(api, cut_machine())
    await made.publish()
    entries = [e for item in api.items.values() for e in item["spec"].get("devices", [])]
    assert made.form is not None and not made.form.partitionable
    assert not any(e["attributes"]["type"] == {"string": "mig"} for e in entries)


async def test_gate_switched_off_later_withdraws_partitions() -> None:
    api = Api()
    made = driver(api, cut_machine())
    await made.publish()
    api.gates_off = ("sharedCounters", "consumesCounters")
    api.items.clear()
    await made.publish()
    entries = [e for item in api.items.values() for e in item["spec"].get("devices", [])]
    assert entries and not any(e["attributes"]["type"] == {"string": "mig"} for e in entries)


async def test_dropped_taints_leave_the_device_out() -> None:
    api = Api(gates_off=("taints",))
    await driver(api, catalog.build_node_of_model("dgx-1v", "n1"), {"gpu-3": [TAINT]}).publish()
    names = [e["name"] for item in api.items.values() for e in item["spec"]["devices"]]
    assert "gpu-3" not in names and "gpu-2" in names


async def test_conflict_is_tried_again_at_once() -> None:
    api = Api()
    machine = catalog.build_node_of_model("dgx-1v", "n1")
    await driver(api, machine).publish()
    api.conflicts = 2
    made = driver(api, machine, {"gpu-3": [TAINT]})
    await made.publish()
    assert made.stats.conflicts == 2 and api.writes == ["create", "update"]
    assert {i["spec"]["pool"]["generation"] for i in api.items.values()} == {1}


@pytest.fixture
def news(monkeypatch: pytest.MonkeyPatch) -> asyncio.Queue[Any]:
    """The watch of the slices: what a test puts in is told."""
    queue: asyncio.Queue[Any] = asyncio.Queue()

    async def follow(*_: Any, **__: Any) -> AsyncIterator[Any]:
        while True:
            yield await queue.get()

    monkeypatch.setattr(publisher.watch, "follow", follow)
    monkeypatch.setattr(publisher, "SETTLE_S", 0.01)
    return queue


@contextlib.asynccontextmanager
async def running(*made: publisher.Publisher) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(instance.run()) for instance in made]
        yield
        for task in tasks:
            task.cancel()


def recorded_pauses(made: publisher.Publisher) -> list[float]:
    """Return a list that grows by the seconds of each pause before another try."""
    pauses, pause = list[float](), made._pause

    async def recorded(wait_s: float) -> None:
        pauses.append(wait_s)
        await pause(wait_s)

    made._pause = recorded  # type: ignore[method-assign]
    return pauses


def follow_writes(api: Api, news: asyncio.Queue[Any]) -> None:
    """Have the watch report every write from now on."""
    stored = api._stored

    def store(verb: str, kept: dict[str, Any]) -> dict[str, Any]:
        news.put_nowait(publisher.watch.Changed(kept))
        return stored(verb, kept)

    api._stored = store  # type: ignore[method-assign]


async def test_unknown_loss_is_told_and_not_written_for_ever(news: asyncio.Queue[Any]) -> None:
    api = Api(gates_off=("productName",))
    follow_writes(api, news)
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    async with running(made):
        await until(lambda: made.problem)
        for _ in range(5):  # each turn begins with a list, after the writes of the turn before
            lists = api.lists
            news.put_nowait(publisher.watch.Changed({}))
            await until(lambda lists=lists: api.lists > lists)
        assert api.writes == ["create"]
        assert (
            "n1-gpu.muster.dev-000: spec.devices[0].attributes.productName, which belongs to no known" in made.problem
        )
        api.gates_off = ()
        made.want(publisher.NodeState(catalog.build_node_of_model("dgx-1v", "n1"), {"gpu-3": [TAINT]}))
        await until(lambda: not made.problem)
    assert api.writes == ["create", "update"]


async def test_a_policy_that_changes_a_value_is_told_and_not_fought() -> None:
    def change(item: dict[str, Any]) -> None:
        for entry in item["spec"].get("devices") or ():
            if "uuid" in entry.get("attributes", ()):
                entry["attributes"]["uuid"] = {"string": "hidden"}

    api = Api()
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    api.changes = change
    for _ in range(3):
        await made.publish()
    assert api.writes == ["create"] and "spec.devices[0].attributes.uuid.string" in made.problem
    next(iter(api.items.values()))["metadata"]["resourceVersion"] = "77"  # somebody wrote it: perhaps it is kept now
    await made.publish()
    assert api.writes == ["create", "update"] and made.problem


async def test_what_cannot_be_encoded_is_not_tried_again(
    news: asyncio.Queue[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = catalog.build_node_of_model("dgx-1v", "n1")
    bad = _with(machine, gpus=(_with(machine.gpus[0], uuid="x" * 65), *machine.gpus[1:]))
    tried = []
    real = node_slices.encode_node_as_slices
    monkeypatch.setattr(publisher.node_slices, "encode_node_as_slices", lambda *args: tried.append(args) or real(*args))
    api = Api()
    made = driver(api, bad)
    pauses = recorded_pauses(made)
    async with running(made):
        await until(lambda: made.problem)
        assert "attributes.uuid: longer than 64 bytes" in made.problem and not api.writes
        made.want(publisher.NodeState(machine))
        await until(lambda: api.writes and not made.problem)
    assert not pauses, "another try comes after a pause, which begins before the next state is looked at"
    assert [args[0].gpus[0].uuid for args in tried] == [bad.gpus[0].uuid, machine.gpus[0].uuid]


async def test_what_the_server_refuses_is_tried_again_slowly_and_at_once_when_else_is_wanted(
    news: asyncio.Queue[Any],
) -> None:
    def refuse(item: dict[str, Any]) -> None:
        if item["metadata"].get("name") and not any("taints" in entry for entry in item["spec"].get("devices", ())):
            tried.append(item)
            raise errors.ApiError(422, "Invalid", "spec.devices[0]: Invalid value")

    api, tried = Api(), list[Any]()
    api.changes = refuse
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    pauses = recorded_pauses(made)
    async with running(made):
        await until(lambda: pauses)
        assert "spec.devices[0]: Invalid value" in made.problem
        assert pauses[0] >= publisher.MAX_WAIT_S / 2
        assert len(tried) == 1 and api.asked == 1, "the server was asked for its layout just before"
        made.want(publisher.NodeState(catalog.build_node_of_model("dgx-1v", "n1"), {"gpu-3": [TAINT]}))
        await until(lambda: api.writes == ["create"] and not made.problem)


async def test_an_upgraded_server_gets_the_layout_that_it_takes() -> None:
    """1.34 wants counters beside their devices, 1.35 refuses that on updates too: no taint would get out any more."""
    api = Api(34)
    made = driver(api, cut_machine())
    await made.publish()
    api_limits.check_pool(list(api.items.values()), 34)
    api.minor = 35
    made.want(publisher.NodeState(cut_machine(), {"gpu-0": [TAINT]}))
    await made.publish()
    api_limits.check_pool(list(api.items.values()), 35)
    assert any("taints" in entry for item in api.items.values() for entry in item["spec"].get("devices", ()))


async def test_a_server_that_was_away_is_asked_again(news: asyncio.Queue[Any]) -> None:
    api = Api(37, ("sharedCounters", "consumesCounters"))
    made = driver(api, cut_machine())
    async with running(made):
        await until(lambda: api.items)
        assert not any("sharedCounters" in item["spec"] for item in api.items.values())
        api.gates_off = ()
        news.put_nowait(publisher.watch.Interrupted("restarted", 0.0))
        news.put_nowait(publisher.watch.Resumed())
        await until(lambda: any("sharedCounters" in item["spec"] for item in api.items.values()))
    api_limits.check_pool(list(api.items.values()), 37)


async def test_a_node_that_was_made_anew_owns_its_slices() -> None:
    api = Api()
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    await made.publish()
    api.node_uid = "another"
    api.items.clear()  # as the garbage collector does with what a dead owner owned
    await made.publish()
    assert [item["metadata"]["ownerReferences"][0]["uid"] for item in api.items.values()] == ["another"]


async def test_a_node_that_is_not_there_is_named(news: asyncio.Queue[Any]) -> None:
    api = Api()
    api.node_uid = ""
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    async with running(made):
        await until(lambda: made.problem)
        assert made.problem.startswith("ServerError: node n1 is not known to the API server; is --node-name")
        api.node_uid = "there"
        await until(lambda: api.items and not made.problem)


async def test_numa_nodes_are_lists_only_where_that_is_asked() -> None:
    def numa(api: Api) -> set[str]:
        entries = [e for item in api.items.values() for e in item["spec"]["devices"]]
        return {kind for e in entries for kind in e["attributes"]["resource.kubernetes.io/numaNode"]}

    for minor, asked, kinds in ((37, False, {"int"}), (37, True, {"ints"}), (34, True, {"int"})):
        api = Api(minor)
        made = publisher.Publisher(api, "n1", lists=asked)  # type: ignore[arg-type]
        made.want(publisher.NodeState(catalog.build_node_of_model("dgx-a100", "n1")))
        await made.publish()
        assert numa(api) == kinds


class CountedLock(publish_locks.PublishLock):
    """Counts how often its instance has looked whether it may publish; it does not look while it publishes."""

    looks = 0

    def _look(self) -> None:
        super()._look()
        self.looks += 1


async def test_the_newest_of_two_instances_publishes_alone(
    news: asyncio.Queue[Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their slices differ, as those of two versions of the driver may: each would undo what the other writes."""
    monkeypatch.setattr(publish_locks, "POLL_S", 0.02)
    api, older = Api(), CountedLock(tmp_path)
    follow_writes(api, news)
    made = [
        publisher.Publisher(api, "n1", owned=own, lock=lock)  # type: ignore[arg-type]
        for own, lock in ((False, older), (True, publish_locks.PublishLock(tmp_path)))
    ]
    for instance in made:
        instance.want(publisher.NodeState(catalog.build_node_of_model("dgx-1v", "n1")))

    def owned() -> bool:
        return any("taints" in e for item in api.items.values() for e in item["spec"]["devices"])

    async with running(made[0]):
        await until(lambda: api.items)
        async with running(made[1]):
            await until(owned)
            made[0].want(publisher.NodeState(catalog.build_node_of_model("dgx-1v", "n1")))
            looks = older.looks
            await until(lambda: older.looks > looks + 5)
            assert api.writes == ["create", "update"] and not any(instance.problem for instance in made)
        await until(lambda: not owned())  # the older one goes on when the newer one is gone
    assert api.writes == ["create", "update", "update"]


async def test_somebody_who_undoes_every_write_is_not_fought(news: asyncio.Queue[Any]) -> None:
    api = Api()
    stored = api._stored

    def undo(verb: str, kept: dict[str, Any]) -> dict[str, Any]:
        answer = stored(verb, kept)
        api.items.clear()
        news.put_nowait(publisher.watch.Deleted({}))
        return answer

    api._stored = undo  # type: ignore[method-assign]
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    async with running(made):
        await until(lambda: "another client changes them again and again" in made.problem)
        assert len(api.writes) == 6, "the first, four at once, and the one that was too many"
        made.want(publisher.NodeState(catalog.build_node_of_model("dgx-1v", "n1"), {"gpu-3": [TAINT]}))
        await until(lambda: len(api.writes) > 6)  # what is new does not wait for that
        api._stored = stored  # type: ignore[method-assign]
        await until(lambda: api.items and not made.problem)


def test_the_pace_of_rewrites() -> None:
    rewrites, now, waits = pace.Pace(), 100.0, []
    for _ in range(12):
        rewrites.rewrote(now)
        waits.append(rewrites.wait_s(now))
        now += waits[-1] + 0.5
    assert waits == [0.0] * 4 + [2.0, 4.0, 8.0, 16.0, 32.0, 60.0, 60.0, 60.0]
    rewrites.rewrote(now + 1000)
    assert rewrites.wait_s(now + 1000) == 0.0


async def test_wiped_slices_are_back_within_two_seconds(
    news: asyncio.Queue[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "SETTLE_S", SETTLE_S)
    api = Api()
    made = driver(api, catalog.build_node_of_model("dgx-1v", "n1"))
    async with running(made):
        await until(lambda: api.items)
        api.items.clear()
        news.put_nowait(publisher.watch.Deleted({}))
        await until(lambda: api.items)
        assert {i["spec"]["pool"]["generation"] for i in api.items.values()} == {2}


def test_one_changed_slice_keeps_the_generation_and_two_do_not() -> None:
    machine = cut_machine()
    items = node_slices.encode_node_as_slices(machine, 5)
    for item in items:
        item["metadata"]["resourceVersion"] = "1"
    wanted = copy.deepcopy(items)
    wanted[-1]["spec"]["devices"].pop()
    todo = plan.plan(wanted, items)
    assert [i["spec"]["pool"]["generation"] for i in todo.updates] == [5]
    wanted[-2]["spec"]["devices"].pop()
    todo = plan.plan(wanted, items)
    assert {i["spec"]["pool"]["generation"] for i in todo.updates} == {6} and len(todo.updates) == len(items)


def test_taint_time_given_by_the_server_stays() -> None:
    machine = catalog.build_node_of_model("dgx-1v", "n1")
    items = node_slices.encode_node_as_slices(
        machine, 1, taints={"gpu-0": [TAINT | {"timeAdded": "2026-01-01T00:00:00Z"}]}
    )
    assert plan.plan(node_slices.encode_node_as_slices(machine, 1, taints={"gpu-0": [TAINT]}), items).empty
    later = node_slices.encode_node_as_slices(machine, 1, taints={"gpu-0": [TAINT], "gpu-1": [TAINT]})
    (update,) = plan.plan(later, items).updates
    times = [t.get("timeAdded") for e in update["spec"]["devices"] for t in e.get("taints", [])]
    assert sorted(times, key=str) == ["2026-01-01T00:00:00Z", None]


def test_dropped_names_the_gate() -> None:
    sent = {"spec": {"devices": [{"name": "a", "taints": [TAINT]}]}}
    assert server.dropped(sent, {"spec": {"devices": [{"name": "a"}]}}) == {"taints"}


async def test_owned_devices_have_the_taint_of_ownership_first() -> None:
    api = Api()
    made = publisher.Publisher(api, "n1", owned=True)
    made.want(publisher.NodeState(catalog.build_node_of_model("hgx-h100", "n1"), {"gpu-3": [TAINT]}))
    await made.publish()
    devices = {entry["name"]: entry for item in api.items.values() for entry in item["spec"].get("devices") or ()}
    assert all(entry["taints"][0]["key"] == "muster.dev/owned" for entry in devices.values())
    assert [taint["key"] for taint in devices["gpu-3"]["taints"]] == ["muster.dev/owned", TAINT["key"]]
    assert any(name.startswith("nic") for name in devices), devices.keys()
    writes = list(api.writes)
    await made.publish()
    assert api.writes == writes, "nothing changed"


async def test_owned_devices_are_not_left_out_where_taints_are_dropped() -> None:
    api = Api(gates_off=("taints",))
    made = publisher.Publisher(api, "n1", owned=True)
    made.want(publisher.NodeState(catalog.build_node_of_model("hgx-h100", "n1")))
    await made.publish()
    names = {entry["name"] for item in api.items.values() for entry in item["spec"].get("devices") or ()}
    assert {f"gpu-{i}" for i in range(8)} <= names


async def test_partitions_are_owned_through_their_gpu() -> None:
    machine = catalog.build_node_of_model("dgx-a100", "n1")
    cut = dataclasses.replace(
        machine, gpus=tuple(dataclasses.replace(gpu, mig_enabled=gpu.index == 0) for gpu in machine.gpus)
    )
    api = Api()
    made = publisher.Publisher(api, "n1", owned=True)
    made.want(publisher.NodeState(cut))
    await made.publish()
    entries = [entry for item in api.items.values() for entry in item["spec"].get("devices") or ()]
    assert any("mig" in entry["name"] for entry in entries)
    assert all(entry["taints"][0]["key"] == "muster.dev/owned" for entry in entries)
