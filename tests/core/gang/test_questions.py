"""Decisions rest on events alone: not on who asks why a gang waits, and not on microseconds."""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from scheduler.core.gang import events, queue_config
from scheduler.core.model import reasons
from scheduler.core.snapshot import snapshots
from tests.support import installed, small_core

MODES = [
    installed.queue(),
    installed.queue(mode="skip", preempt=False, offers=("preempt", "defragment"), move_after_s=0.0),
    installed.queue(mode="skip", defragment=True, move_after_s=0.0),
    installed.queue(mode="fifo"),
    installed.queue(mode="easy", preempt=False),
    installed.queue(mode="easy", preempt=False, easy_depth=1),
    installed.queue(patience_s=5.0, preempt=False, least_bandwidth=0),
    installed.queue(patience_s=5.0, preempt=False),
    installed.queue(patience_s=5.0, offers=("defragment",), move_after_s=0.0),
]


def story(seed: int) -> Iterator[events.Event]:
    """Yield what happens to gangs of all sizes and priorities, or of few, and to their machines."""
    dice = random.Random(seed)
    many = seed % 2
    for step in range(80):
        name, node = f"g{dice.randrange(14)}", dice.choice(small_core.NAMES)
        expected = dice.choice((0.0, 5.0, 50.0))
        made = small_core.gang(name, dice.randint(1, 4), dice.choice((1, 2, 4)), dice.choice(("", "", "rack")))
        made = replace(made, priority=dice.randrange(3), expected_s=expected)
        if not many:  # one refusal speaks for several gangs then
            made = replace(small_core.gang(name, 4, dice.choice((2, 4))), expected_s=5.0)
        yield dice.choice(
            (
                *[events.GangSubmitted(made)] * 4,
                events.GangFinished(name),
                events.GangFinished(name),
                events.GangChanged(made, tuple(range(-1, made.size - 1))),
                events.Bound(name),
                events.BindFailed(name),
                events.Occupied(f"x{step % 3}", node, snapshots.Grant(0, dice.randint(1, 15), 1000, 100)),
                events.Vacated(f"x{step % 3}"),
                events.NodeCordoned(node),
                events.NodeUncordoned(node),
            )
        )


@pytest.mark.parametrize(
    "settings",
    MODES,
    ids=lambda settings: (
        f"{settings.mode}-{settings.preempt}-{settings.defragment}-{settings.easy_depth}-{settings.least_bandwidth}"
    ),
)
def test_questions_change_no_decision(settings: queue_config.QueueConfig) -> None:
    for seed in range(8):
        asked, alone = small_core.core(), small_core.core()
        asked.config = alone.config = settings
        for number, event in enumerate(story(seed)):
            now = number * 0.7
            assert asked.handle(event, now) == alone.handle(event, now), f"seed {seed}, event {number}"
            for name in list(asked.queue.waiting):
                asked.wait_reason(name)
                asked.propose_evictions_to_start_gang(name, now)


def test_nodes_that_were_kept_for_a_gang_are_no_reason_any_more_once_it_has_started() -> None:
    machine = small_core.core(mode="fifo", patience_s=1.0)
    machine.handle(events.NodeCordoned("r0n0"), 0.0)
    machine.handle(events.GangSubmitted(small_core.gang("all", len(small_core.NAMES))), 0.0)
    machine.handle(events.GangSubmitted(small_core.gang("next", 1)), 0.0)
    machine.handle(events.NodeUncordoned("r0n0"), 5.0)
    assert "all" in machine.placed_gangs
    refusal = machine.wait_reason("next")
    assert refusal is not None and refusal.reason is reasons.Reason.GPUS


def test_microseconds_decide_nothing() -> None:
    """Events of one moment come one after the other: who ends in time for another gang does so a moment later too."""
    for later_s in (0.0, 1e-6, 1e-4):
        machine = small_core.core(mode="quick", patience_s=0.2)
        for name, pods, now in (
            ("runs", 5, 0.0),
            ("is-due", 6, 0.1),
            ("waits", 6, 0.5),
            ("is-short", 1, 0.5 + later_s),
        ):
            brief = replace(small_core.gang(name, pods), expected_s=1.0)
            machine.handle(events.GangSubmitted(brief), now)
        assert (
            machine.reservations.of_starving_gangs and machine.reservations.of_starving_gangs[0].owner.name == "is-due"
        )
        assert "is-short" in machine.placed_gangs, f"{later_s} s later"
