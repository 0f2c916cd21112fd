"""A fault is what got worse: links, fabrics and counts beside earlier readings of this boot, also over a restart."""

import json
from pathlib import Path

import pytest
from hypothesis import given, strategies

from dra_driver.health import kept, model
from dra_driver.probe import probes

UUID = "GPU-0"
NEW = model.Health(UUID, {})


def read(**facts: object) -> probes.Reading:
    return probes.Reading(UUID, **facts)  # type: ignore[arg-type]


def restarted(folder: Path, health: model.Health) -> model.Health:
    """Return what the next process begins with."""
    kept.Faults(folder / "faults.json", "boot").write({UUID: health})
    return kept.Faults(folder / "faults.json", "boot").read().get(UUID, NEW)


@given(
    rounds=strategies.lists(strategies.tuples(strategies.frozensets(strategies.integers(0, 3)), strategies.booleans())),
    last=strategies.frozensets(strategies.integers(0, 3)),
)
def test_links_are_down_that_were_active_before(
    rounds: list[tuple[frozenset[int], bool]], last: frozenset[int]
) -> None:
    """Whatever comes between: MIG mode, in which no state counts, or a reset."""
    health, ever = NEW, set()
    for active, counts in rounds:
        health = model.polled(health, read(links_active=tuple(active) if counts else None), 1.0)
        ever |= active if counts else set()
        health = model.reset(health)
    health = model.polled(health, read(links_active=tuple(last)), 2.0)
    assert ("nvlink" in health.faults) == bool(ever - last)
    assert model.polled(health, read(links_active=None), 3.0).faults == health.faults, "silence is no recovery"
    assert not model.polled(health, read(links_active=None, mig_mode=True), 3.0).faults, "partitions have no links"


def test_a_link_to_a_lost_gpu_is_no_fault_of_the_other_end() -> None:
    health = model.polled(NEW, read(links_active=(0, 1)), 1.0)
    assert not model.polled(health, read(links_active=(0,), links_excused=(1,)), 2.0).faults


@pytest.mark.parametrize(
    ("before", "now", "taint"),
    [
        ({"fabric_state": 3, "fabric_status": 0}, {"fabric_state": 2}, "NoSchedule"),
        ({"fabric_state": 3, "fabric_status": 0}, {"fabric_state": 0}, "NoSchedule"),
        ({"fabric_state": 3, "fabric_status": 0}, {"fabric_state": 0, "mig_mode": True}, ""),
        ({"fabric_state": 1}, {"fabric_state": 1}, "None"),
        ({"fabric_state": 3, "fabric_status": 999}, {"fabric_state": 3, "fabric_status": 999}, "None"),
        ({"fabric_state": 1}, {"fabric_state": 1, "fabric_of_peers": True}, "NoSchedule"),
        ({"fabric_state": 2, "switched": True}, {"fabric_state": 2, "switched": True}, "NoSchedule"),
        ({"fabric_state": 0}, {"fabric_state": 0}, ""),
        ({"ecc_uncorrected": 7}, {"ecc_uncorrected": 8}, "NoSchedule"),
        ({"ecc_uncorrected": 7}, {"ecc_uncorrected": 7}, ""),
        ({"ecc_uncorrected": 7}, {"ecc_uncorrected": 0}, ""),
        ({"links_active": (0, 1)}, {"links_active": (0,)}, "NoSchedule"),
    ],
)
@pytest.mark.parametrize("restart", [False, True])
def test_a_reading_is_judged_beside_the_one_before(
    before: dict[str, object], now: dict[str, object], taint: str, restart: bool, tmp_path: Path
) -> None:
    health = model.polled(NEW, read(**before), 1.0)
    health = restarted(tmp_path, health) if restart else health
    health = model.polled(health, read(**now), 2.0)
    assert [fault.taint[2] for fault in health.faults.values()] == [taint] * bool(taint)
    again = model.polled(restarted(tmp_path, health), read(**now), 3.0)
    assert again.faults == health.faults, "a restart ends a fault that lasts"


def test_a_file_of_the_first_release_is_read(tmp_path: Path) -> None:
    fault = {"kind": "ecc", "value": "uncorrected", "severity": 1, "since_s": 5.0, "message": "m", "part": None}
    (tmp_path / "faults.json").write_text(json.dumps({"boot_id": "boot", "faults": {UUID: [fault]}}))
    health = kept.Faults(tmp_path / "faults.json", "boot").read()[UUID]
    assert model.polled(health, read(ecc_uncorrected=3), 9.0).faults["ecc"].since_s == 5.0
    assert not model.polled(health, read(ecc_uncorrected=0), 9.0).faults
