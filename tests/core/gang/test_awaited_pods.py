"""Pods that do not exist yet get devices, evict nobody, and leave the machine's books consistent."""

import random

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.gang.parts.reserved_capacity import Purpose
from tests.support.small_core import NAMES, compiled, core, gang, nodes_of


@pytest.mark.parametrize("seed", range(4))
def test_missing_pods_keep_the_invariants_through_drains_and_lost_nodes(seed):
    dice, machine, refills = random.Random(seed), core(preempt=True, awaits_pods=True), 0
    for now in range(60):
        new = gang(f"g{now}", dice.randint(1, 2), dice.choice([2, 4]), priority=dice.randint(0, 2))
        others = [events.NodeUncordoned(dice.choice(NAMES)), events.TopologyChanged(compiled(dice.sample(NAMES, 5)))]
        history = [dice.choice([events.GangSubmitted(new, absent=dice.random() < 0.3)] * 2 + others)]
        if (held := list(machine.placed_gangs)) and now % 2:
            own = dice.choice(held)
            node, awaited = nodes_of(own.placement, machine)[0], events.PodsAwaited(own.gang, (-1, 1)[: own.gang.size])
            drain = [events.Bound(own.gang.name), events.NodeCordoned(node), awaited, events.NodeUncordoned(node)]
            history = dice.choice([drain, [events.GangFinished(own.gang.name)]])
        for event in history:
            answer = machine.handle(event, now)
            machine.check_invariants()
            assert machine.reservations.with_purpose(Purpose.ABSENT).keys() <= machine.queue.waiting.keys()
            assert all(name in machine.placed_gangs for name in machine.reservations.with_purpose(Purpose.MISSING_PODS))
            if isinstance(event, events.PodsAwaited):
                refills += any(isinstance(each, effects.Refill) for each in answer)
                assert event.gang.name not in [each.by.gang for each in answer if isinstance(each, effects.Evict)]
    assert refills
