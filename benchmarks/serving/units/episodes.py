"""Plays scalings and jobs against a scheduler, and keeps the accounts. It shares no code with Muster.

Pods start and terminate at once, and an evicted job starts over. Every scheduler decides after each single change.
"""

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

STAGES = ("prefill", "decode")
"""In the order in which their replicas are created."""


class Unit(NamedTuple):
    """A slice of a DisaggregatedSet. With `needs_rack` it has the placement policy ExclusiveSlice over racks."""

    model: str
    number: int
    needs_rack: bool = False


class Work(NamedTuple):
    """A replica, or without `unit` a training job, of so many pods with so many GPUs each."""

    name: str
    pods: int
    gpus: int
    unit: Unit | None = None
    stage: str = ""


class Scaling(NamedTuple):
    """From `at_s` on a unit wants `counts` replicas of the `STAGES`, with the pods and GPUs in `shapes`. Zeros end it."""

    at_s: float
    unit: Unit
    counts: tuple[int, ...]
    shapes: tuple[tuple[int, int], ...]


class Job(NamedTuple):
    at_s: float
    work: Work
    runs_s: float


class Demand(NamedTuple):
    """What happens until `end_s` on the nodes in `racks`. The accounts begin at `warm_up_s`."""

    racks: Mapping[str, str]
    scalings: Sequence[Scaling]
    jobs: Sequence[Job]
    warm_up_s: float
    end_s: float


@dataclass(slots=True)
class Cluster:
    """What a scheduler sees. It calls `start` and `evict`. `placed` is in the order of the starts."""

    racks: Mapping[str, str]
    now: float = 0.0
    placed: dict[Work, Sequence[str]] = field(default_factory=dict)
    started_at: dict[Work, float] = field(default_factory=dict)
    waiting: set[Work] = field(default_factory=set)
    sizes: dict[Unit, tuple[int, ...]] = field(default_factory=dict)
    lost_gpu_s: float = 0.0

    def start(self, work: Work, nodes: Sequence[str]) -> None:
        assert self.allows(work, nodes), f"{work.name} breaks its pod affinity"
        self.waiting.remove(work)
        self.placed[work], self.started_at[work] = nodes, self.now

    def evict(self, work: Work) -> None:
        del self.placed[work]
        self.waiting.add(work)
        self.lost_gpu_s += work.pods * work.gpus * (self.now - self.started_at.pop(work))

    def racks_of_slices(self, unit: Unit | None) -> tuple[set[str], set[str]]:
        """Return the racks to which a unit's pod affinity draws it, and those that its anti-affinity rules out."""
        own, others = set[str](), set[str]()
        for work, nodes in self.placed.items() if unit and unit.needs_rack else ():
            if unit and work.unit and work.unit.model == unit.model:
                (own if work.unit == unit else others).add(self.racks[nodes[0]])
        return own, others

    def allows(self, work: Work, nodes: Iterable[str]) -> bool:
        if not (work.unit and work.unit.needs_rack):
            return True
        (own, others), racks = self.racks_of_slices(work.unit), {self.racks[node] for node in nodes}
        return len(racks | own) == 1 and racks.isdisjoint(others)


class Scheduler(Protocol):
    """Each method is called after the cluster has changed, and makes all decisions that follow."""

    def submitted(self, work: Work) -> None: ...

    def ended(self, work: Work) -> None: ...

    def minute_passed(self) -> None: ...


def play(demand: Demand, scheduler_for: Callable[[Cluster], Scheduler]) -> Counter[str]:
    """Return the sums of `rates` over time, the GPU-seconds `lost`, and the numbers of `units` and `jobs`.

    Only units and jobs that arrive after the warm-up count, each until it serves or runs, or else until its end.
    """
    cluster = Cluster(demand.racks)
    scheduler, sums, numbers = scheduler_for(cluster), Counter[str](), itertools.count()
    replicas: dict[tuple[Unit, str], list[Work]] = defaultdict(list)
    new_units, new_jobs, runs_s = set[Unit](), set[Work](), dict[Work, float]()

    def submit(work: Work) -> None:
        cluster.waiting.add(work)
        scheduler.submitted(work)

    def end(work: Work) -> None:
        cluster.waiting.discard(work)
        cluster.placed.pop(work, None)
        cluster.started_at.pop(work, None)
        scheduler.ended(work)

    def scale(scaling: Scaling) -> None:
        unit, surplus = scaling.unit, list[Work]()
        if not any(cluster.sizes.get(unit, ())) and cluster.now >= demand.warm_up_s:
            new_units.add(unit)
            sums["units"] += 1
        cluster.sizes[unit] = scaling.counts
        for stage, count in zip(STAGES, scaling.counts, strict=True):
            own = sorted(replicas[unit, stage], key=cluster.waiting.__contains__)  # Pending pods go first.
            replicas[unit, stage] = own[:count]
            surplus += own[count:]
        for work in sorted(surplus, key=cluster.placed.__contains__):
            end(work)
        for stage, count, shape in zip(STAGES, scaling.counts, scaling.shapes, strict=True):
            while len(own := replicas[unit, stage]) < count:
                own.append(Work(f"{unit.model}-{unit.number}-{stage}-{next(numbers)}", *shape, unit, stage))
                submit(own[-1])
        if not any(scaling.counts) and unit in new_units:
            new_units.remove(unit)
            sums["never served"] += 1

    def advance(until_s: float) -> None:
        new_units.difference_update(_serving(cluster))
        seconds = until_s - max(cluster.now, demand.warm_up_s)
        if seconds > 0:
            sums.update({name: rate * seconds for name, rate in rates(cluster).items()})
            sums.update(starting=len(new_units) * seconds, waiting=len(new_jobs & cluster.waiting) * seconds)
        if cluster.now < demand.warm_up_s <= until_s:
            cluster.lost_gpu_s = 0.0
        cluster.now = until_s

    minutes = ((float(at_s),) for at_s in range(0, int(demand.end_s), 60))
    changes = heapq.merge(demand.scalings, demand.jobs, minutes, [(demand.end_s,)], key=lambda change: change[0])
    for change in changes:
        while True:
            ends = ((at_s + runs_s[work], work) for work, at_s in cluster.started_at.items() if not work.unit)
            if (first := min(ends, default=None)) is None or first[0] > change[0]:
                break
            advance(first[0])
            end(first[1])
        advance(change[0])
        if isinstance(change, Scaling):
            scale(change)
        elif isinstance(change, Job):
            runs_s[change.work] = change.runs_s
            new_jobs.update([change.work] if cluster.now >= demand.warm_up_s else [])
            submit(change.work)
        else:
            scheduler.minute_passed()
    sums.update(jobs=len(new_jobs), lost=cluster.lost_gpu_s, seconds=demand.end_s - demand.warm_up_s)
    sums["never served"] += len(new_units)
    return sums


def rates(cluster: Cluster) -> dict[str, int]:
    """Count what is true of the cluster now.

    `useless` GPUs belong to units that lack a stage. `missing` replicas wait. `free` are the replicas of serving units
    that need no rack, and `outside` those of them that are not wholly in the rack which holds most of their unit's.
    """
    serving, useless = _serving(cluster), 0
    homes: dict[Unit, list[set[str]]] = defaultdict(list)
    for work, nodes in cluster.placed.items():
        if work.unit and work.unit not in serving:
            useless += work.pods * work.gpus
        elif work.unit and not work.unit.needs_rack:
            homes[work.unit].append({cluster.racks[node] for node in nodes})
    free = sum(map(len, homes.values()))
    inside = sum(max(own.count({rack}) for rack in set().union(*own)) for own in homes.values())
    missing = sum(work.unit is not None for work in cluster.waiting)
    return {"useless": useless, "missing": missing, "free": free, "outside": free - inside}


def _serving(cluster: Cluster) -> set[Unit]:
    stages = Counter(unit for unit, _ in {(work.unit, work.stage) for work in cluster.placed})
    return {unit for unit, count in stages.items() if unit and count == len(STAGES)}
