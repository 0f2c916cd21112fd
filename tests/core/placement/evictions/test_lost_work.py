"""Of equally important gangs those leave, or move, that cost least: against all sets of gangs, by counts of GPUs alone."""

import numpy as np
from hypothesis import given, settings, strategies

from scheduler.core.gang import effects, events
from scheduler.core.gang.preemption.eviction_contexts import RESTART_GPU_S
from tests.support import small_core
from tests.support.small_core import core, gang

RACKS = np.array([name[:2] == "r1" for name in small_core.NAMES])


def evicted(answer: list[effects.Effect]) -> dict[str, int]:
    return {effect.gang.name: effect.lost_gpu_s for effect in answer if isinstance(effect, effects.Evict)}


def test_a_checkpoint_changes_the_lost_work_but_not_the_victim() -> None:
    machine = core(preempt=True)
    for number in range(6):
        machine.handle(events.GangSubmitted(gang(f"g{number}", 1)), 100 * number)
    assert evicted(machine.handle(events.GangSubmitted(gang("first", 1, priority=5)), 1000)) == {"g5": 4 * 501}
    machine.handle(events.CheckpointWritten("g2", 50), 1100)
    machine.handle(events.CheckpointWritten("g4", 200), 1100)
    machine.handle(events.CheckpointWritten("nobody"), 1100)
    assert evicted(machine.handle(events.GangSubmitted(gang("second", 1, priority=5)), 1200)) == {"g4": 4 * 301}


def test_the_less_important_gang_leaves_whatever_it_loses() -> None:
    machine = core(preempt=True)
    for number in range(6):
        machine.handle(events.GangSubmitted(gang(f"g{number}", 1, priority=int(number > 0))), number)
    assert evicted(machine.handle(events.GangSubmitted(gang("high", 1, priority=5)), 99_999)).keys() == {"g0"}


def test_a_gang_keeps_its_checkpoint_when_a_pod_of_it_is_replaced() -> None:
    machine = core()
    machine.handle(events.GangSubmitted(gang("g", 3)), 0)
    machine.handle(events.CheckpointWritten("g"), 1000)
    machine.handle(events.GangChanged(gang("g", 3), (0, -1, 2)), 1100)
    assert machine.placed_gangs["g"].gpu_seconds_since_checkpoint(1200) == 12 * 201


def least(held: dict[str, np.ndarray], lost: dict[str, int], pods: int, gpus: int, together: bool) -> int | None:
    """Return what the cheapest set of gangs loses without which so many pods fit; None if there is none."""
    names = sorted(held)
    sets = np.arange(1 << len(names))[:, None] >> np.arange(len(names)) & 1
    taken = np.array([held[name] for name in names]).reshape(-1, len(RACKS))
    fit = (4 - taken.sum(axis=0) + sets @ taken) // gpus
    room = np.maximum(fit[:, RACKS].sum(axis=1), fit[:, ~RACKS].sum(axis=1)) if together else fit.sum(axis=1)
    costs = sets @ np.array([lost[name] for name in names], dtype=np.int64)
    return int(costs[room >= pods].min()) if (room >= pods).any() else None


@settings(max_examples=150, deadline=None)
@given(data=strategies.data())
def test_victims_lose_hardly_more_than_the_best_set_of_gangs(data: strategies.DataObject) -> None:
    machine, now = core(preempt=True), 0.0
    for number in range(data.draw(strategies.integers(3, 14))):
        now += data.draw(strategies.integers(0, 3600))
        pods, gpus = data.draw(
            strategies.sampled_from(((1, 1), (1, 1), (1, 2), (1, 4), (2, 1), (2, 2), (2, 4), (3, 4)))
        )
        machine.handle(events.GangSubmitted(gang(f"g{number}", pods, gpus)), now)
    for name in [placed.gang.name for placed in machine.placed_gangs]:
        if data.draw(strategies.booleans()):
            machine.handle(events.CheckpointWritten(name, data.draw(strategies.integers(0, int(now)))), now)
    held, lost, cost = {}, {}, {}
    for placed in machine.placed_gangs:
        nodes = [grant.node for grant in placed.placement.grants for _ in grant.gpus]
        held[placed.gang.name] = np.bincount(nodes, minlength=len(RACKS))
        lost[placed.gang.name] = len(nodes) * int(now + 1 - max(placed.since, placed.saved_at))
        cost[placed.gang.name] = len(nodes) * int(now + 1 - placed.since)
        cost[placed.gang.name] += RESTART_GPU_S * placed.gang.size * (now > placed.since)
    pods, gpus = data.draw(strategies.sampled_from(((1, 4), (2, 4), (3, 4), (2, 2), (5, 2), (6, 3))))
    together = data.draw(strategies.booleans())
    best = least(held, cost, pods, gpus, together)
    high = gang("high", pods, gpus, "rack" if together else "", priority=5)
    gone = evicted(machine.handle(events.GangSubmitted(high), now))
    assert ("high" in machine.placed_gangs) == (best is not None)
    assert {name: lost[name] for name in gone} == gone
    assert best is None or sum(cost[name] for name in gone) <= 1.05 * best
