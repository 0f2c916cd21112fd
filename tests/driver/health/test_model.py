"""The health model: what comes, what stays, what goes."""

from dataclasses import replace

import pytest

from dra_driver.health import model, severity, source
from dra_driver.kubelet import health_stream
from dra_driver.probe import event_sets, probes
from scheduler.core.model import devices
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host

FINE = model.Health("GPU-0", {})
READ = probes.Reading("GPU-0", ecc_uncorrected=0)


def test_fatal_xid_stays_until_reset_and_is_not_hidden_by_a_lesser_one() -> None:
    sick = model.event(FINE, probes.Event("GPU-0", "xid", 79), 10)
    sick = model.event(sick, probes.Event("GPU-0", "xid", 31), 20)
    sick = model.reading(sick, READ, 10_000)
    assert [f.taint for f in sick.faults.values()] == [("gpu.muster.dev/xid", "79", "NoExecute")]
    assert sick.faults["xid"].since_s == 10 and not sick.healthy and "XID 79" in sick.message
    assert model.reset(sick).healthy


def test_xid_of_a_program_fades() -> None:
    faint = model.event(FINE, probes.Event("GPU-0", "xid", 31), 10)
    assert faint.healthy and faint.faults["xid"].taint[2] == "None"
    assert not model.reading(faint, READ, 11 + model.FADE_S).faults


@pytest.mark.parametrize(
    ("xid", "action", "effect"),
    [(109, 0, "None"), (74, 0, "None"), (999, 0, "None"), (109, None, "NoSchedule"), (109, 1, "NoSchedule"),
     (94, 0, "NoSchedule"), (95, 0, "NoExecute")],
)  # fmt: skip
def test_an_xid_after_which_the_gpu_needs_nothing_is_of_a_program(xid: int, action: int | None, effect: str) -> None:
    """Branches before 570 have no recovery action, and say nothing about it."""
    read = replace(READ, recovery_action=action)
    sick = model.polled(model.event(FINE, probes.Event("GPU-0", "xid", xid), 10), read, 11)
    assert not sick.healthy, "the reading may have begun before the event"
    after = model.polled(sick, read, 30)
    assert after.faults["xid"].taint[2] == effect and after.faults["xid"].since_s == 10
    assert ("xid" in model.polled(after, read, 11 + model.FADE_S).faults) == (effect != "None")


def test_polled_fault_keeps_its_time_and_ends_with_the_reading() -> None:
    lost = probes.Reading("GPU-0", lost=True)
    sick = model.reading(model.reading(FINE, lost, 10), lost, 20)
    assert sick.faults["gpu-lost"].since_s == 10
    assert model.reading(sick, READ, 30).healthy


def test_only_new_ecc_errors_count() -> None:
    old = model.reading(FINE, probes.Reading("GPU-0", ecc_uncorrected=5), 1)
    assert old.healthy
    sick = model.reading(old, probes.Reading("GPU-0", ecc_uncorrected=6), 2)
    again = model.reading(sick, probes.Reading("GPU-0", ecc_uncorrected=6), 3)
    assert not again.healthy and again.faults["ecc"].since_s == 2
    assert model.reading(again, probes.Reading("GPU-0", ecc_uncorrected=0), 4).healthy


def test_each_reading_has_its_fault() -> None:
    said = {"remap_failed": True}, {"remap_pending": True}, {"recovery_action": 1}, {"links_down": (3,)}
    for facts in (*said, {"fabric_state": 3, "fabric_health": 2}):
        assert not model.reading(FINE, probes.Reading("GPU-0", **facts), 1).healthy, facts  # type: ignore[arg-type]


@pytest.mark.parametrize(("contains", "healthy"), [(True, True), (False, False), (None, False)])
def test_a_gpu_that_contains_memory_errors_takes_new_work(contains: bool | None, healthy: bool) -> None:
    """All signs of one error: the events and XIDs, then the count and the row that waits for the reset."""
    signs = [("ecc-double-bit", 0), ("poison", 0), ("xid", 48), ("xid", 94), ("xid", 63)]
    health = model.reading(FINE, replace(READ, contains_errors=contains), 1)
    for kind, data in signs:
        assert model.event(health, probes.Event("GPU-0", kind, data), 2).healthy == (healthy or data == 63)
    after = replace(READ, contains_errors=contains, ecc_uncorrected=1, remap_pending=True)
    seen = model.reading(health, after, 3)
    assert seen.healthy == healthy and seen.faults.keys() == {"ecc", "row-remap"} and seen.needs_reset
    uncontained = model.event(seen, probes.Event("GPU-0", "xid", 95), 4)
    assert uncontained.faults["xid"].taint[2] == "NoExecute"


@pytest.mark.parametrize("kind", event_sets.EVENTS.values())
def test_each_event_that_is_asked_for_has_a_meaning(kind: str) -> None:
    """A kind that is left out of the model would be lost without a word."""
    after = model.event(FINE, probes.Event("GPU-0", kind, 79), 1)
    assert bool(after.faults) == (kind not in model.QUIET)
    later = model.reading(after, READ, 2 + model.FADE_S)
    lasting = {"xid": "NoExecute", "ecc-double-bit": "NoSchedule", "ecc-storm": "NoSchedule", "poison": "NoSchedule",
               "fatal-poison": "NoExecute", "row-retirement-failure": "NoExecute"}  # fmt: skip
    assert [fault.taint[2] for fault in later.faults.values()] == ([lasting[kind]] if kind in lasting else [])


@pytest.mark.parametrize(
    ("facts", "value", "effect"),
    [
        ({"fabric_state": 3, "fabric_status": 0, "fabric_health": 1, "fabric_mask": 0x51AA}, "", ""),
        ({"fabric_state": 2}, "not-ready", "NoSchedule"),
        ({"fabric_state": 3, "fabric_status": 999}, "failed", "NoSchedule"),
        ({"fabric_state": 3, "fabric_health": 2}, "unhealthy", "NoSchedule"),
        ({"fabric_state": 3, "fabric_mask": 1 << 4}, "unhealthy", "NoSchedule"),
        ({"fabric_state": 3, "fabric_mask": 5 << 8}, "unhealthy", "NoSchedule"),
        ({"fabric_state": 3, "fabric_mask": 4 << 8 | 2 << 12, "fabric_health": 2}, "unhealthy", "NoSchedule"),
        ({"fabric_state": 3, "fabric_mask": 4 << 8 | 2 << 12, "fabric_health": 1}, "no-partition", "None"),
        ({"fabric_state": 3, "fabric_mask": 4 << 8}, "no-partition", "None"),
        ({"fabric_state": 3, "fabric_mask": 4 << 8 | 1 << 4, "fabric_health": 1}, "unhealthy", "NoSchedule"),
        ({"fabric_state": 3, "fabric_health": 3}, "limited", "None"),
        ({"fabric_state": 3, "fabric_mask": 1}, "limited", "None"),
    ],
)
def test_the_fabric_is_as_well_as_state_status_and_mask_say(facts: dict[str, int], value: str, effect: str) -> None:
    before = model.reading(FINE, probes.Reading("GPU-0", fabric_state=3, fabric_status=0), 1)
    faults = model.reading(before, probes.Reading("GPU-0", **facts), 2).faults  # type: ignore[arg-type]
    assert [fault.taint for fault in faults.values()] == [("gpu.muster.dev/fabric", value, effect)] * bool(value)


def test_source_lists_every_device_and_tells_changes() -> None:
    card = devices.Accelerator(0, "npu", "Gaudi3", "0000:e0:00.0")
    machine = replace(host.machine("hgx-h100", mig_gpus=(3,)), accelerators=(card,))
    known = {gpu.uuid: model.Health(gpu.uuid, {}) for gpu in machine.gpus}
    stream, read_at = source.Source("n1", lambda: 0.0), {gpu.uuid: 0.0 for gpu in machine.gpus}
    assert stream.update(machine, known, read_at) and not stream.update(machine, known, read_at)
    uuid = machine.gpus[3].uuid
    known[uuid] = model.event(known[uuid], probes.Event(uuid, "xid", 79), 3)
    assert stream.update(machine, known, read_at)
    published = {
        each["name"] for part in node_slices.encode_node_as_slices(machine) for each in part["spec"].get("devices", ())
    }
    listed = {each.device: each for each in stream.current()}
    assert set(listed) == published | {"gpu-3"} and len(machine.nics) > 0
    sick = {name for name, each in listed.items() if each.health is health_stream.Health.UNHEALTHY}
    assert sick == {name for name in listed if name.startswith("gpu-3")}
    unwatched = {name: each.message for name, each in listed.items() if each.health is health_stream.Health.UNKNOWN}
    others = {other.device_name for other in (*machine.nics, card)}
    assert unwatched == dict.fromkeys(others, source.UNWATCHED)


def test_a_reading_that_is_too_old_says_nothing_any_more() -> None:
    """The stream sends the list again and again, and the kubelet takes each for news."""
    machine, now = catalog.build_node_of_model("dgx-1v", "n1"), [100.0]
    known = {gpu.uuid: model.Health(gpu.uuid, {}) for gpu in machine.gpus}
    hangs, sick, never = (machine.gpus[i].uuid for i in (2, 3, 4))
    known[sick] = model.event(known[sick], probes.Event(sick, "xid", 79), 3)
    stream = source.Source("n1", lambda: now[0])
    read_at = dict.fromkeys(known, 130.5) | {hangs: 100.0, sick: 100.0}
    del read_at[never]
    stream.update(machine, known, read_at)
    states = [each.health.name for each in stream.current()][:5]
    assert states == ["HEALTHY", "HEALTHY", "HEALTHY", "UNHEALTHY", "UNKNOWN"]
    now[0] += health_stream.TIMEOUT_S + 0.5
    listed = stream.current()
    assert [each.health.name for each in listed][:5] == ["HEALTHY", "HEALTHY", "UNKNOWN", "UNHEALTHY", "UNKNOWN"]
    assert listed[0].updated_s - listed[2].updated_s in (30, 31)
    assert stream.update(machine, known, read_at), "that it became unknown is news"


@pytest.mark.parametrize(
    ("xid", "name"),
    [(8, "INFORM"), (11, "INFORM"), (13, "INFORM"), (43, "INFORM"), (63, "INFORM"), (94, "DEGRADED"), (109, "DEGRADED"),
     (145, "INFORM"), (162, "INFORM"), (166, "DEGRADED"), (171, "INFORM"), (172, "INFORM"), (999, "DEGRADED"),
     (46, "FATAL"), (48, "FATAL"), (74, "DEGRADED"), (79, "FATAL"), (95, "FATAL")],
)  # fmt: skip
def test_an_xid_is_as_bad_as_the_catalogue_says(xid: int, name: str) -> None:
    assert severity.of_xid(xid).name == name
