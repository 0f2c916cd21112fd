"""Preemptions among gangs that can lose single pods, beside a search through all sets of pods."""

import itertools
import random
from collections import Counter

import pytest

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.preemption.eviction_contexts import RESTART_GPU_S
from tests.support import installed
from tests.support.small_core import NAMES, compiled, gang

NODES, GPUS = 4, 4
MUCH_LESS = 0.75


def losses(holding):
    """Return the distinct lists of nodes on which a gang can lose pods."""
    nodes = sorted(grant.node for grant in holding.placement.grants)
    counts = *range(len(nodes) - holding.gang.min_pods_to_start + 1), len(nodes)
    return {some for count in counts for some in itertools.combinations(nodes, count)}


def ratio(seed):
    """Return the least cost of any victims, divided by that of Muster's."""
    dice, now = random.Random(seed), 0.0
    config = installed.queue()
    machine = decision_machine.Machine(compiled(NAMES[:NODES]), config)
    for name in "abcdef":
        pods = dice.randint(1, 5)
        asked = gang(name, pods, dice.choice((1, 1, 2, 4)), min_member=dice.randint(1, pods))
        machine.handle(events.GangSubmitted(asked), now)
        if name not in machine.placed_gangs:
            machine.handle(events.GangCancelled(name), now)
        now += dice.choice((60, 600, 7200))
    held, (pods, gpus) = (
        list(machine.placed_gangs),
        dice.choice([(1, 1), (1, 2), (1, 4), (2, 2), (2, 4), (3, 1), (3, 2)]),
    )
    sizes = [each.gang.roles[0].request.gpus for each in held]

    def fits(lost):
        used = Counter()
        for each, size, nodes in zip(held, sizes, lost, strict=True):
            used.update([grant.node for grant in each.placement.grants] * size)
            used.subtract(nodes * size)
        return sum((GPUS - used[node]) // gpus for node in range(NODES)) >= pods

    def cost(lost):
        every = zip(held, sizes, lost, strict=True)
        return sum(len(nodes) * (size * (now - each.since) + RESTART_GPU_S) for each, size, nodes in every)

    decided = machine.handle(events.GangSubmitted(gang("high", pods, gpus, priority=1)), now)
    keeps = {
        each.gang.name: getattr(each, "keeps", ())
        for each in decided
        if isinstance(each, effects.Evict | effects.Refill)
    }
    chosen = []
    for each in held:
        grants = enumerate(each.placement.grants if each.gang.name in keeps else ())
        chosen.append(tuple(sorted(grant.node for rank, grant in grants if rank not in keeps[each.gang.name])))
        assert chosen[-1] in losses(each), "a gang runs on below its minimum"
    assert "high" in machine.placed_gangs and fits(chosen)
    best = next(filter(fits, sorted(itertools.product(*map(losses, held)), key=cost)))
    return cost(best) / cost(chosen) if keeps else 1.0


@pytest.mark.parametrize(
    "seeds", [range(10), pytest.param(range(10, 500), marks=pytest.mark.slow)], ids=("few", "many")
)
def test_no_other_pods_would_lose_much_less(seeds):
    assert not {seed: found for seed in seeds if (found := ratio(seed)) < MUCH_LESS}
