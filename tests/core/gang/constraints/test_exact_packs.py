"""Pods of different sizes start wherever some way to share them out has room."""

import itertools
import random

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, requests
from tests.core.gang.constraints.mixed_fleets import machine, occupy

NAMES = "r0n0", "r0n1", "r1n0", "r1n1"


def gang(sizes: list[int], level: str = "") -> gangs.Gang:
    roles = (gangs.Role(f"task-{number}", 1, requests.PodRequest(gpus=size)) for number, size in enumerate(sizes))
    return gangs.Gang("g", tuple(roles), constraint=gangs.TopologyConstraint(level))


def test_six_tasks_fill_two_nodes() -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    [start] = core.handle(events.GangSubmitted(gang([2, 3, 3, 4, 2, 2])), 0)
    assert isinstance(start, effects.Start)
    assert [len(grant.gpus) for grant in start.placement.grants] == [2, 3, 3, 4, 2, 2]


@pytest.mark.parametrize("seed", range(200))
def test_a_gang_starts_exactly_if_its_pods_can_be_shared_out(seed: int) -> None:
    """The model tries every node for every pod."""
    dice, core = random.Random(seed), machine(**dict.fromkeys(NAMES, "hgx-h100"))
    level, free, sizes = dice.choice(["", "rack"]), [dice.randint(5, 8) for _ in NAMES], list[int]()
    free[-1] *= bool(level)
    domains = [free[:2], free[2:]] if level else [free[:3]]
    while sum(sizes) < max(map(sum, domains)) - 2:
        sizes.append(dice.randint(2, 5))
    for name, left in zip(NAMES, free, strict=True):
        occupy(core, name, 255 & ~((1 << left) - 1))

    def holds(nodes: list[int], way: tuple[int, ...]) -> bool:
        used = (sum(size for size, at in zip(sizes, way, strict=True) if at == node) for node in range(len(nodes)))
        return all(gpus <= left for gpus, left in zip(used, nodes, strict=True))

    fits = any(
        holds(nodes, way) for nodes in domains for way in itertools.product(range(len(nodes)), repeat=len(sizes))
    )
    core.handle(events.GangSubmitted(gang(sizes, level)), 0)
    assert ("g" in core.placed_gangs) == fits


@pytest.mark.parametrize("sizes", [[2, 3, 3, 4, 2, 2], [2, 3, 5, 6], [1, 7, 8]])
def test_a_gang_on_full_nodes_lacks_the_gpus_of_all_its_pods(sizes: list[int]) -> None:
    core = machine(r0n0="hgx-h100", r0n1="hgx-h100")
    for name in NAMES[:2]:
        occupy(core, name, 255)
    [waits] = core.handle(events.GangSubmitted(gang(sizes)), 0)
    assert isinstance(waits, effects.Wait) and (waits.rejection.missing, waits.rejection.resource) == (16, "GPUs")


@pytest.mark.parametrize("stays", range(6))
def test_a_packed_gang_gets_the_places_of_its_lost_pods_back(stays: int) -> None:
    core, tasks = machine(r0n0="hgx-h100", r0n1="hgx-h100"), gang([2, 3, 3, 4, 2, 2])
    core.handle(events.GangSubmitted(tasks), 0)
    done = core.handle(events.GangChanged(tasks, tuple(rank if rank == stays else -1 for rank in range(6))), 1)
    assert [type(effect) for effect in done] == [effects.Refill]
