"""No gang leaves that could have stayed, whatever lacks: against all sets of gangs, by a model in plain numbers."""

import itertools
import random
from collections.abc import Collection, Sequence
from dataclasses import replace

import pytest

from scheduler.core.gang import decision_machine, effects, events, queue_config
from scheduler.core.model import gangs, requests
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets

NOW = 1000
RESTART_GPU_S = 600
"""What each evicted pod costs besides its work, by the manual."""

STARTS = {"1g.10gb": (1, range(7)), "2g.20gb": (2, (0, 2, 4)), "3g.40gb": (4, (0, 4))}
"""Memory slices of a partition of an A100, and where they may begin."""


def fleet(kind: str, nodes: int, gpus: int) -> decision_machine.Machine:
    made = fleets.mig_node if kind == "mig" else fleets.machine
    built = {f"n{row}": replace(made(f"n{row}", gpus), cpu_milli=32_000) for row in range(nodes)}
    paths = {name: ("b0", f"r{row % 2}") for row, name in enumerate(built)}
    config = queue_config.QueueConfig(preempt=True)
    return decision_machine.Machine(fleets.compiled(fleets.fleet(paths, built)), config)


def request(kind: str, draw: random.Random, times: int = 1) -> requests.PodRequest:
    pod, sizes = requests.PodRequest(gpus=1), (1, 1, 2, 4, 9) if kind == "all" else (3, 5, 7, 9, 13)
    if kind in ("cpu", "all"):
        pod = replace(pod, cpu_milli=times * draw.choice(sizes) * 1000)
    if kind in ("memory", "all"):
        pod = replace(pod, memory_mib=times * draw.choice(sizes) * 2000)
    if kind in ("shares", "all"):
        return replace(pod, gpu_milli=draw.choice((200, 300, 400, 500) if times == 1 else (400, 600, 700, 1000)))
    return replace(pod, mig=draw.choice(list(STARTS)[times - 1 :])) if kind == "mig" else pod


def on_node(pod: requests.PodRequest, gpus: int, there: Sequence[snapshots.Grant]) -> int:
    """Return the pods that fit beside some grants."""
    places = 0
    for gpu in range(gpus):
        if pod.mig:
            size, starts = STARTS[pod.mig]
            used = sum(mask for grant in there for own, mask in grant.partitions if own == gpu)
            places += sum(not used >> start & (1 << size) - 1 for start in starts)
        else:
            places += (1000 - sum(grant.milli for grant in there if gpu in grant.gpus)) // pod.gpu_milli
    cpu, memory = sum(grant.cpu_milli for grant in there), sum(grant.memory_mib for grant in there)
    return min(places, (32_000 - cpu) // max(1, pod.cpu_milli), (64_000 - memory) // max(1, pod.memory_mib))


def evicted(machine: decision_machine.Machine, high: gangs.Gang) -> list[str]:
    answer = machine.handle(events.GangSubmitted(high), NOW)
    machine.check_invariants()
    return [effect.gang.name for effect in answer if isinstance(effect, effects.Evict)]


class Case:
    """A full fleet, and a gang that needs room on it."""

    def __init__(self, kind: str, seed: int, nodes: int, gpus: int, weak: int, **fields: int) -> None:
        draw = random.Random(seed)
        self.machine, self.nodes, self.gpus = fleet(kind, nodes, gpus, **fields), nodes, gpus
        count = nodes * (5 if kind in ("cpu", "memory") else 3 * gpus)
        lower = set(draw.sample(range(count), min(weak, count)))
        filled, ran_s = fleet(kind, nodes, gpus, **fields), {}
        for number in range(count):
            role = gangs.Role("worker", draw.choice((1, 1, 1, 1, 2)), request(kind, draw))
            gang = gangs.Gang(f"g{number}", (role,), priority=0 if number in lower else 9)
            filled.handle(events.GangSubmitted(gang), 0)
            ran_s[gang.name] = NOW - draw.randrange(NOW)
        for name in list(filled.queue.waiting):
            filled.handle(events.GangCancelled(name), 0)
        for each in filled.placed_gangs:
            self.machine.handle(events.Adopted(each.gang, each.placement.grants, ran_s=ran_s[each.gang.name]), NOW)
        self.held = {placed.gang.name: placed.placement.grants for placed in self.machine.placed_gangs}
        self.lost = {
            each.gang.name: each.gpu_seconds_since_checkpoint(NOW)
            for each in self.machine.placed_gangs
            if not each.gang.priority
        }
        self.role = gangs.Role("worker", draw.choice((1, 2, 2, 3)), request(kind, draw, 2))
        self.level = draw.choice(("", "", "rack"))
        self.racks = [int(node.name[1:]) % 2 for node in self.machine.snapshot.topology.nodes]
        constraint = gangs.TopologyConstraint(self.level)
        self.high = gangs.Gang("high", (self.role,), priority=5, constraint=constraint)

    def fits(self, gone: Collection[str]) -> bool:
        staying = [grant for name, grants in self.held.items() if name not in gone for grant in grants]
        pods = [0, 0]
        for row, rack in enumerate(self.racks):
            pods[rack] += on_node(self.role.request, self.gpus, [grant for grant in staying if grant.node == row])
        return (max(pods) if self.level else sum(pods)) >= self.role.count

    def loss(self, gone: Collection[str]) -> int:
        return sum(self.lost[name] + RESTART_GPU_S * len(self.held[name]) for name in gone)

    def least(self, most: int) -> int | None:
        """Return what the best set of at most so many gangs loses."""
        sets = (each for size in range(most + 1) for each in itertools.combinations(self.lost, size))
        return next((self.loss(gone) for gone in sorted(sets, key=self.loss) if self.fits(gone)), None)


KINDS = ("shares", "cpu", "memory", "mig", "all")


@pytest.mark.parametrize("kind", KINDS)
def test_victims_lose_no_more_than_the_best_set(kind: str) -> None:
    for seed in range(8):
        case = Case(kind, seed, 3, 8 if kind in ("cpu", "memory") else 2, 11)
        gone = evicted(case.machine, case.high)
        assert (case.loss(gone) if "high" in case.machine.placed_gangs else None) == case.least(11), seed


@pytest.mark.parametrize("kind", KINDS)
def test_of_many_gangs_none_leaves_that_could_stay_and_hardly_more_is_lost_than_must_be(kind: str) -> None:
    for seed in range(4):
        case = Case(kind, seed, *((5, 8) if kind in ("cpu", "memory") else (2, 4)), 24)
        gone = evicted(case.machine, case.high)
        assert "high" in case.machine.placed_gangs or not case.fits(case.lost), seed
        assert not any(case.fits(set(gone) - {name}) for name in gone), seed
        best = case.least(3)
        assert best is None or case.loss(gone) <= 1.1 * best, seed


@pytest.mark.parametrize("nodes", [16, 100])
def test_the_one_share_leaves_that_keeps_a_pod_off_a_gpu(nodes: int) -> None:
    machine = fleet("shares", nodes, 1)
    for row, turn in itertools.product(range(nodes), range(2)):
        stays = (row, turn) == (nodes - 1, 1)
        pod = requests.PodRequest(gpus=1, gpu_milli=400 if stays else 500)
        gang = gangs.Gang(f"g{row:02}-{turn}", (gangs.Role("worker", 1, pod),), priority=9 * stays)
        machine.handle(events.Adopted(gang, (snapshots.Grant(row, 1, pod.gpu_milli),)), 0)
    role = gangs.Role("worker", 2, requests.PodRequest(gpus=1, gpu_milli=600))
    assert len(evicted(machine, gangs.Gang("high", (role,), priority=5))) == 3
