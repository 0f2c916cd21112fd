"""Nothing of a gang outlasts it, and a copy of the machine shares no state with the original."""

import pickle

import pytest

from scheduler.core.gang import events
from tests.support.small_core import NAMES, core, gang

NAME = "short-lived"
LIFE = [
    events.GangSubmitted(gang(NAME, 1, 4), lasts_s=60.0),
    events.BudgetsChanged(NAME, 1, (("budget", 1),)),
    events.BindFailed(NAME),
    events.GangHidden(gang(NAME, 1, 4)),
]


@pytest.mark.parametrize("steps", range(1, len(LIFE) + 1))
@pytest.mark.parametrize("end", [events.GangFinished, events.GangCancelled])
def test_nothing_names_a_gang_that_has_ended(steps: int, end) -> None:
    machine = core(mode="quick")
    for event in LIFE[:steps]:
        machine.handle(event, 0)
    assert NAME.encode() in pickle.dumps(machine.gang_history)
    machine.handle(end(NAME), 0)
    machine.handle(events.Tick(), 0)
    assert NAME.encode() not in pickle.dumps(machine.copy())


def test_events_for_a_copy_leave_the_original_unchanged() -> None:
    machine = core(mode="quick")
    machine.handle(events.NodeCordoned(NAMES[0]), 0)
    machine.handle(LIFE[0], 0)
    other = machine.copy()
    parts = machine.gang_history, machine.capacity.health, machine.disruptions, machine.outbox, machine.queue
    before = repr(parts)
    for event in (
        *LIFE[1:],
        events.NodeFailed(NAMES[0]),
        events.NodeUncordoned(NAMES[0]),
        events.DeviceFailed(NAMES[1], 0, evict=False),
        events.BudgetAllows("budget", 1),
    ):
        other.handle(event, 0)
        assert repr(parts) == before
    machine.check_invariants()
