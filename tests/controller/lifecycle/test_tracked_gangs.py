"""The states of a tracked gang: what happens to gangs is legal, and what can't happen is noticed."""

from collections.abc import Callable

import pytest

from scheduler.controller.lifecycle import gang_phases, tracked_gangs
from scheduler.core.placement import placements
from scheduler.inputs.workloads import plans
from tests.controller.lifecycle.observations import ASKED, IDENTITY, seen

PLACEMENT = placements.Placement(ASKED, (), "r0", "rack")
PLAN, LARGER = (
    plans.Plan(IDENTITY, tuple(plans.PlannedPod(rank, "w", f"w-{rank}", f"u{rank}", "n") for rank in range(size)), 1)
    for size in (2, 3)
)
TrackedGang = tracked_gangs.TrackedGang
type Step = Callable[[TrackedGang], object]


def placed(gang: TrackedGang) -> None:
    gang.placed(PLACEMENT, 1, "GangSubmitted")


def writes(gang: TrackedGang) -> None:
    gang.writes(PLAN)


def ungated(gang: TrackedGang) -> None:
    gang.mark_ungated(5.0)


@pytest.mark.parametrize(
    ("steps", "state"),
    [
        ((placed, writes, ungated, TrackedGang.runs), "Running"),
        ((placed, writes, lambda gang: gang.write_failed(None, 6.0)), "Waiting"),
        ((placed, writes, lambda gang: gang.write_failed(PLAN, 6.0, begun=True)), "Allocating"),
        ((placed, writes, ungated, placed, lambda gang: gang.write_failed(PLAN, 6.0)), "Running"),
        ((placed, writes, ungated, lambda gang: gang.evicted(7.0)), "Waiting"),
        ((placed, TrackedGang.waits, placed), "Reserved"),
        (
            (lambda gang: gang.adopted(PLAN, 5.0, gated=True), lambda gang: setattr(gang, "placement", PLACEMENT)),
            "Allocating",
        ),
        ((lambda gang: gang.rejected(invalid=True), lambda gang: gang.see(seen(2))), "New"),
        ((lambda gang: gang.recognised(PLAN, PLACEMENT, gated=False),), "Running"),
        ((placed, writes, ungated, TrackedGang.drop_plan), "New"),
    ],
)
def test_what_happens_to_a_gang_keeps_its_rules(steps: tuple[Step, ...], state: str) -> None:
    gang = TrackedGang(seen(2))
    for step in steps:
        step(gang)
        gang.check()
    assert gang.state.value == state


def test_a_state_that_contradicts_itself_is_named() -> None:
    gang = TrackedGang(seen(2))
    gang.mark_ungated(5.0)  # without a plan
    with pytest.raises(tracked_gangs.IllegalState, match=r"ml/gang-train is New: only a running gang has ungated"):
        gang.check()


def test_a_plan_that_was_begun_is_due_since_its_first_failure() -> None:
    gang = TrackedGang(seen(2))
    writes(gang)
    for now in (6.0, 9.0):
        gang.write_failed(PLAN, now, begun=True)
    assert (gang.binding.ungated_at, gang.failures) == (6.0, 2)


def test_a_part_stands_for_the_gang_only_while_it_is_decided_about() -> None:
    gang = TrackedGang(seen(2, complete=False))
    phase = gang.enter(gang_phases.Incomplete)
    assert phase.start_incomplete(3.0) == phase.start_incomplete(4.0) == 3.0
    with gang.seen_as(seen(1)):
        assert gang.uids == ("u0",)
    assert gang.uids == ("u0", "u1") and phase.incomplete_since == 3.0


def test_ungating_is_announced_only_for_new_pods() -> None:
    gang = TrackedGang(seen(3))
    announced = []
    for plan in (PLAN, LARGER, PLAN):
        gang.writes(plan)
        announced.append(gang.announce())
    assert announced == [True, True, False]


def test_the_same_message_is_not_reported_twice() -> None:
    gang = TrackedGang(seen(2))
    assert [gang.set_message(text) for text in ("no room", "no room", "", "no room")] == [True, False, True, True]


def test_ungating_is_announced_after_a_wait() -> None:
    gang = TrackedGang(seen(2))
    gang.status.wait_event_pods = frozenset(gang.uids)
    gang.writes(PLAN)
    assert gang.announce()


def test_a_rejected_gang_with_a_plan_is_named() -> None:
    gang = TrackedGang(seen(2))
    writes(gang)
    gang.rejected()
    with pytest.raises(tracked_gangs.IllegalState, match="is rejected holds nothing"):
        gang.check()
