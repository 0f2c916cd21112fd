"""Failures, repairs and maintenance as a stream of timed events, recorded or drawn from a seeded generator."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from scheduler.core.gang import events
from scheduler.core.model import health_signals
from scheduler.core.snapshot import topologies


@dataclass(frozen=True, slots=True)
class Maintenance:
    """A window in which a domain (or a single node) is out of service.

    Attributes
    ----------
    notice_s : float
        The domain is unschedulable for this long before the start. Jobs still running at the start are evicted.
    """

    domain: str
    start_s: float
    duration_s: float
    notice_s: float = 0.0

    def __post_init__(self) -> None:
        if self.start_s < 0 or self.duration_s <= 0 or self.notice_s < 0:
            raise ValueError(
                f"maintenance of {self.domain}: start and notice must not be negative, duration must be positive"
            )


@dataclass(frozen=True, slots=True, order=True)
class Outage:
    """A recorded failure of a node, in seconds from the arrival of the first job."""

    start_s: float
    end_s: float
    node: str


@dataclass(frozen=True, slots=True)
class Faults:
    """The failure rates of GPUs, nodes and domains, and the time that repairs, checkpoints and restarts take.

    Attributes
    ----------
    gpu_mtbf_s, node_mtbf_s, domain_mtbf_s : float
        Mean time between failures of one GPU, one node, one domain of `domain_level`; 0 for never. Exponential.
    repair_s : float
        Mean time to repair, exponential.
    checkpoint_s : float
        Run time between checkpoints; 0 for jobs that lose everything.
    restart_s : float
        Run time that every restart adds.
    recorded_nodes : int
        The size of the cluster in which the `recorded` outages happened; 0 for that of the fleet.
    node_health : bool
        Whether the scheduler learns of faults, and uses their nodes last.
    save_s : float
        The time from a notice of eviction until the job reports a checkpoint.
    resume_s : float
        Run time that every restart of a resumable job adds beside `restart_s`.
    """

    gpu_mtbf_s: float = 0.0
    node_mtbf_s: float = 0.0
    domain_mtbf_s: float = 0.0
    domain_level: str = "rack"
    repair_s: float = 3600.0
    checkpoint_s: float = 0.0
    restart_s: float = 0.0
    save_s: float = field(default=60.0, kw_only=True)
    resume_s: float = field(default=0.0, kw_only=True)
    maintenance: tuple[Maintenance, ...] = field(default=())
    recorded: tuple[Outage, ...] = ()
    recorded_nodes: int = 0
    node_health: bool = True

    def __post_init__(self) -> None:
        for name in ("gpu_mtbf_s", "node_mtbf_s", "domain_mtbf_s", "checkpoint_s", "restart_s", "save_s", "resume_s"):
            if not 0 <= getattr(self, name) < float("inf"):
                raise ValueError(f"{name} must be a number of at least 0, got {getattr(self, name)}")
        if not 0 < self.repair_s < float("inf"):
            raise ValueError(f"repair_s must be above 0, got {self.repair_s}")

    @property
    def any(self) -> bool:
        """Return whether anything fails or is under maintenance."""
        return bool(self.gpu_mtbf_s or self.node_mtbf_s or self.domain_mtbf_s or self.maintenance or self.recorded)

    def kept_s(self, run_s: float) -> float:
        """Return how much of an interrupted run survives in checkpoints."""
        return run_s // self.checkpoint_s * self.checkpoint_s if self.checkpoint_s else 0.0


NO_LOST_WORK = Faults(checkpoint_s=1.0)
"""An evicted job continues where it was."""


@dataclass(frozen=True, slots=True)
class Incident:
    """The failures or repairs that happen at one moment.

    Attributes
    ----------
    repair : bool
        Everything here undoes an earlier happening.
    drawn : bool
        It came by chance, so that the next one of its kind is to be drawn after it.
    fault : bool
        It is a failure or its repair, and no planned work.
    """

    events: tuple[events.Event, ...]
    repair: bool = False
    drawn: bool = False
    fault: bool = False


type Timed = tuple[float, Incident]


def maintenance(fleet: topologies.Topology, faults: Faults) -> Iterator[Timed]:
    """Yield notice, start and end of every maintenance window.

    Raises
    ------
    ValueError
        The fleet has no such domain.
    """
    for window in faults.maintenance:
        nodes = nodes_of(fleet, window.domain)
        yield max(0.0, window.start_s - window.notice_s), Incident(tuple(map(events.NodeCordoned, nodes)))
        yield window.start_s, Incident(tuple(map(events.NodeFailed, nodes)))
        yield window.start_s + window.duration_s, Incident(_together_up(nodes), repair=True)


def recorded(fleet: topologies.Topology, faults: Faults, first_s: float, seed: int) -> Iterator[Timed]:
    """Yield start and end of every recorded outage. `first_s` is when the first job arrives.

    If the fleet has all recorded names, these nodes fail. Otherwise each node gets the history of a random recorded one.
    """
    if not faults.recorded:
        return
    names = sorted({outage.node for outage in faults.recorded})
    twins = {name: [name] for name in names}
    if not twins.keys() <= fleet.row.keys():
        nodes = [node.name for node in fleet.nodes if node.gpus]
        size, generator = max(faults.recorded_nodes or len(nodes), len(names)), np.random.default_rng(seed)
        generator.shuffle(nodes)
        twins = {name: nodes[first::size] for name, first in zip(names, generator.permutation(size), strict=False)}
    for outage in (each for each in faults.recorded if twins[each.node]):
        yield first_s + outage.start_s, Incident(_together_down(twins[outage.node]), fault=True)
        if outage.end_s < math.inf:
            end_s = max(outage.end_s, outage.start_s + 1)  # At equal times, the clock takes repairs first.
            yield first_s + end_s, Incident(_together_up(twins[outage.node]), repair=True, fault=True)


@dataclass(slots=True, eq=False)
class Signals:
    """Turns failures into the health signals that a live scheduler would read."""

    _firing: dict[str, Counter[str]] = field(default_factory=dict)

    def changes(self, incident: Incident) -> Iterator[events.NodeSignalsChanged]:
        for event in incident.events if incident.fault else ():
            match event:
                case events.NodeFailed(node) | events.NodeRepaired(node):
                    signal = health_signals.NOT_READY
                case events.DeviceFailed(node) | events.DeviceRepaired(node):
                    signal = health_signals.UNHEALTHY_GPUS
                case _:
                    continue
            firing = self._firing.setdefault(node, Counter())
            firing[signal] += -1 if incident.repair else 1
            yield events.NodeSignalsChanged(node, tuple(sorted(+firing)), () if firing[signal] else (signal,))


def undoes(event: events.Event) -> events.Event | None:
    """Return the event that a repair undoes, None for one that breaks something."""
    match event:
        case events.NodeUncordoned(node):
            return events.NodeCordoned(node)
        case events.NodeRepaired(node):
            return events.NodeFailed(node)
        case events.DeviceRepaired(node, gpu):
            return events.DeviceFailed(node, gpu)
        case _:
            return None


def _together_down(nodes: Sequence[str]) -> tuple[events.Event, ...]:
    """Take nodes out of service at once: cordoned first, lest what one loses is placed on the next to fail."""
    return (*map(events.NodeCordoned, nodes), *map(events.NodeFailed, nodes))


def _together_up(nodes: Sequence[str]) -> tuple[events.Event, ...]:
    """Undo `_together_down`."""
    return (*map(events.NodeRepaired, nodes), *map(events.NodeUncordoned, nodes))


def nodes_of(fleet: topologies.Topology, domain: str) -> list[str]:
    """Return the names of the nodes of a domain.

    Raises
    ------
    ValueError
        There is no such domain.
    """
    if domain not in fleet.tree.names:
        last = len(fleet.tree.levels) - 1
        there = [name for name, level in zip(fleet.tree.names, fleet.tree.level, strict=True) if level < last]
        listed = ", ".join(there[:40])
        raise ValueError(f"maintenance names domain {domain!r}, which the fleet does not have; there are {listed}")
    vertex = fleet.tree.names.index(domain)
    return [fleet.nodes[n].name for n in range(int(fleet.tree.first_node[vertex]), int(fleet.tree.last_node[vertex]))]


class Breakage:
    """Generates random failures in time order. Units of one kind fail independently, so their rates add up.

    Parameters
    ----------
    generator : numpy.random.Generator
        Advanced by every draw; the only source of chance.
    """

    def __init__(self, fleet: topologies.Topology, faults: Faults, generator: np.random.Generator) -> None:
        self.fleet, self.faults, self.generator = fleet, faults, generator
        self.gpus = [(m.name, g.index) for m in fleet.nodes for g in m.gpus]
        level = fleet.tree.level_index(faults.domain_level)
        if faults.domain_mtbf_s and level is None:
            raise ValueError(
                f"domain_level {faults.domain_level!r} is no level of the fleet: {', '.join(fleet.tree.levels)}"
            )
        self.domains = [fleet.tree.names[v] for v in fleet.tree.domains_at_level(level)] if level is not None else []
        self.rates = (
            len(self.gpus) / faults.gpu_mtbf_s if faults.gpu_mtbf_s else 0.0,
            len(fleet.nodes) / faults.node_mtbf_s if faults.node_mtbf_s else 0.0,
            len(self.domains) / faults.domain_mtbf_s if faults.domain_mtbf_s else 0.0,
        )

    def next(self, now: float) -> tuple[Timed, ...]:
        """Draw the next failure and its repair; nothing where nothing ever fails."""
        total = sum(self.rates)
        if not total:
            return ()
        time = now + float(self.generator.exponential(1 / total))
        kind = int(self.generator.choice(3, p=np.array(self.rates) / total))
        down, up = self._unit(kind)
        repaired = time + float(self.generator.exponential(self.faults.repair_s))
        return (time, Incident(down, drawn=True, fault=True)), (repaired, Incident(up, repair=True, fault=True))

    def _unit(self, kind: int) -> tuple[tuple[events.Event, ...], tuple[events.Event, ...]]:
        """Choose the unit that fails; return what happens now and at its repair."""
        if kind == 0:
            node, gpu = self.gpus[int(self.generator.integers(len(self.gpus)))]
            return (events.DeviceFailed(node, gpu),), (events.DeviceRepaired(node, gpu),)
        if kind == 1:
            nodes = [self.fleet.nodes[int(self.generator.integers(len(self.fleet.nodes)))].name]
        else:
            nodes = nodes_of(self.fleet, self.domains[int(self.generator.integers(len(self.domains)))])
        return _together_down(nodes), _together_up(nodes)
