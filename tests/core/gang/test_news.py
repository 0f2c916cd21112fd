"""What a waiting gang is told, and that it is told of each stage once."""

import pytest
from hypothesis import given, strategies

from scheduler.core.gang.parts import refusal_changes
from scheduler.core.model import reasons

Reason = reasons.Reason


def told(reasons_of_a_stay: list[Reason]) -> list[Reason]:
    """Return what a gang is told whose reason changes like this."""
    said, furthest, out = None, -1, []
    for reason in reasons_of_a_stay:
        if refusal_changes.is_reason_change_worth_reporting(said, furthest, reason):
            said, furthest = reason, max(furthest, refusal_changes.STAGE.get(reason, -1))
            out.append(reason)
    return out


def test_every_reason_but_the_quota_has_a_stage() -> None:
    assert refusal_changes.STAGE.keys() == set(Reason) - {Reason.QUOTA}


def test_a_reason_that_alternates_is_reported_once() -> None:
    assert told([Reason.DOMAIN, Reason.SHAPE] * 5) == [Reason.DOMAIN]
    assert told([Reason.SHAPE, Reason.DOMAIN] * 5) == [Reason.SHAPE, Reason.DOMAIN]
    assert told([Reason.CPU, Reason.MEMORY] * 3) == [Reason.CPU]


def test_the_way_to_a_place_is_told_step_by_step() -> None:
    way = [Reason.QUEUED, Reason.GPUS, Reason.CPU, Reason.SHAPE, Reason.DOMAIN, Reason.SEGMENT, Reason.SPREAD]
    assert told(way) == way


@pytest.mark.parametrize("fleet", [Reason.GPUS, Reason.DOMAIN])
def test_a_change_between_quota_and_fleet_is_always_told(fleet: Reason) -> None:
    assert told([fleet, Reason.QUOTA, Reason.QUOTA, fleet, Reason.QUOTA]) == [fleet, Reason.QUOTA, fleet, Reason.QUOTA]


@given(strategies.lists(strategies.sampled_from(sorted(refusal_changes.STAGE, key=refusal_changes.STAGE.__getitem__))))
def test_what_is_reported_only_ever_goes_further(stay: list[Reason]) -> None:
    stages = [refusal_changes.STAGE[reason] for reason in told(stay)]
    assert stages == sorted(set(stages))
    assert max(stages, default=-1) == max((refusal_changes.STAGE[reason] for reason in stay), default=-1)
