"""The console's map of GPU owners. It is versioned, so that clients receive only the nodes that changed."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.placement import placements
from scheduler.core.snapshot import topologies
from scheduler.endpoints.console import console_types, gang_names
from scheduler.endpoints.explain import explain_gangs, loop_views, unavailable_gpus

FREE, SHARED, OTHERS, HIDDEN = 0, -1, -2, -3
HELD_BY_PLUGIN, HELD_BY_DRIVER, TERMINATING = -4, -5, -6

REST_S, REST_STANDBY_S = 0.5, 10.0
"""Minimum intervals between rebuilds of the map. A standby waits longer, because it must derive every gang."""

type Ints = NDArray[np.int64]


class Origin(NamedTuple):
    """The replica, leadership term and topology generation within which versions of the console's GPU map are comparable."""

    identity: str
    leads: bool
    loop: int
    generation: int


@dataclass(slots=True, eq=False)
class FleetMap:
    """One replica's cached map of which gang uses each GPU, for the web console. `version` increases with each rebuild."""

    clock: Callable[[], float] = time.monotonic
    version: int = 0
    _origin: Origin | None = None
    _seen: tuple[int, ...] = ()
    _looked_at: float = -np.inf
    _rows: Ints = field(default_factory=lambda: np.zeros((0, 0), dtype=np.int64))
    _changed: Ints = field(default_factory=lambda: np.zeros(0, dtype=np.int64))
    _gangs: dict[str, tuple[int, int, str]] = field(default_factory=dict)
    _last_number: int = 0

    def answer(self, explainer: explain_gangs.Explain, since: str) -> console_types.Map:
        """Return the map of which gang uses each GPU: all of it, or only the changes after the client's version `since`."""
        loop = explainer.loop
        topology = loop.machine.snapshot.topology
        origin = Origin(explainer.identity, loop.leads, id(loop), topology.generation)
        self._update(explainer, origin)
        name = f"{hash((origin, explainer.readable.limits)) & 0xFFFFFFFF:08x}"
        before, _, number = since.partition("-")
        is_known = before == name and number.isdecimal() and int(number) <= self.version
        # Behind a proxy, a client that follows the leader sometimes reaches a standby, which sends it no changes.
        whole = not is_known and (loop.leads or not since)
        if is_known:
            after = int(number)
        elif whole:
            after = -1
        else:
            after = self.version
        changed = np.flatnonzero(self._changed > after)
        shows = explainer.readable.shows
        hidden = [number for gang, (number, _, _) in self._gangs.items() if not shows(gang)]
        rows = self._rows[changed]
        if hidden:
            rows[:, 2:][np.isin(rows[:, 2:], hidden)] = HIDDEN
        return console_types.Map(
            by=explainer.by(),
            version=f"{name}-{self.version}" if whole or is_known else since,
            whole=whole,
            domains=_domains(topology) if whole else [],
            names=[node.name for node in topology.nodes if node.gpus] if whole else [],
            machines=_machines(topology) if whole else [],
            kinds=topology.shape[topology.gpus > 0].tolist() if whole else [],
            gangs=[
                console_types.MapGang(
                    number=number,
                    gang=gang,
                    tenant=tenant,
                    workload=explainer.workload_name(gang),
                    name=gang_names.spelled(explainer, gang),
                )
                for gang, (number, version, tenant) in self._gangs.items()
                if version > after and shows(gang)
            ],
            nodes=_nodes(changed, rows, topology),
        )

    def _update(self, explainer: explain_gangs.Explain, origin: Origin) -> None:
        """Rebuild the map of GPU owners and record which nodes changed, unless it is current or was just rebuilt."""
        now, loop = self.clock(), explainer.loop
        seen = id(loop.compiled), loop.machine.snapshot.version, len(loop.machine.foreign.terminating)
        rest_s = REST_S if loop.leads else REST_STANDBY_S
        if origin == self._origin and (seen == self._seen or now < self._looked_at + rest_s):
            return
        self._looked_at, self._seen = now, seen
        self.version += 1
        if origin != self._origin:
            self._origin = origin
            self._gangs = {}
            self._rows = np.zeros((0, 0), dtype=np.int64)
        rows = self._devices(loop, current_placements(explainer))
        if self._rows.shape == rows.shape:
            self._changed[(self._rows != rows).any(axis=1)] = self.version
        else:
            self._changed = np.full(len(rows), self.version, dtype=np.int64)
        self._rows = rows

    def _devices(self, loop: loop_views.LoopView, current_placements: Sequence[placements.Placement]) -> Ints:
        """Return a row per GPU node, shape (N, 2 + G): schedulable flag, bitmask of failed GPUs, owner of each GPU."""
        self._number(current_placements)
        snapshot = loop.machine.snapshot
        unavailable = unavailable_gpus.of(loop.compiled, snapshot, loop.machine.foreign)
        size = len(snapshot.topology.nodes), snapshot.topology.width
        # Tainted GPUs are also recorded as foreign allocations, although no pod uses them.
        foreign, tainted = loop.machine.foreign, unavailable.every
        others = owners(
            [(grant.node, grant.mask & ~int(tainted[grant.node]), OTHERS) for grant in foreign.all_charged_grants()],
            *size,
        )
        leaving = owners(
            [(grant.node, grant.mask, TERMINATING) for grant in foreign.grants_charged_to(foreign.terminating)], *size
        )
        others[(others == OTHERS) & (leaving == TERMINATING)] = TERMINATING
        numbered = ((self._gangs[placement.gang.name][0], placement.grants) for placement in current_placements)
        own = owners([(grant.node, grant.mask, number) for number, grants in numbered for grant in grants], *size)
        # A standby records all allocations as foreign, so an overlap does not mean sharing there.
        both = np.where((others != FREE) & loop.leads, SHARED, own)
        for masks, holder in (
            (unavailable.held_by_plugin, HELD_BY_PLUGIN),
            (unavailable.held_by_driver, HELD_BY_DRIVER),
        ):
            others[masks[:, None] >> np.arange(size[1]) & 1 == 1] = holder
        rows = np.column_stack((snapshot.up, unavailable.failed, np.where(own == FREE, others, both))).astype(np.int64)
        return rows[snapshot.topology.gpus > 0]

    def _number(self, current_placements: Sequence[placements.Placement]) -> None:
        """Assign a stable number to each newly placed gang, and forget the gangs that are no longer placed."""
        tenants = {placement.gang.name: placement.gang.tenant for placement in current_placements}
        for name in self._gangs.keys() - tenants.keys():
            del self._gangs[name]
        for name, tenant in tenants.items():
            if name not in self._gangs:
                self._last_number += 1
                self._gangs[name] = self._last_number, self.version, tenant


def current_placements(explainer: explain_gangs.Explain) -> list[placements.Placement]:
    """Return the placements of all gangs. The leader has them in memory; a standby derives them from cached API objects."""
    if explainer.loop.leads:
        return [placed.placement for placed in explainer.loop.machine.placed_gangs]
    return [tracked.placement for tracked in explainer.seen() if tracked.placement is not None]


def owners(allocations: Sequence[tuple[int, int, int]], nodes: int, width: int) -> Ints:
    """Build a (nodes, width) array of GPU owners from (node, GPU bitmask, owner) triples.

    A GPU without an owner is `FREE`, and one with several is `SHARED`.
    """
    triples = np.array(allocations, dtype=np.int64).reshape(-1, 3)
    grants, gpus = np.nonzero(triples[:, 1, None] >> np.arange(width) & 1)
    places, holders = triples[grants, 0] * width + gpus, triples[grants, 2]
    least, most = np.full(nodes * width, np.iinfo(np.int64).max), np.full(nodes * width, np.iinfo(np.int64).min)
    np.minimum.at(least, places, holders)
    np.maximum.at(most, places, holders)
    whole = np.where(least == most, least, SHARED)
    return np.where(least > most, FREE, whole).reshape(nodes, width)


def _domains(topology: topologies.Topology) -> list[console_types.MapDomain]:
    """Return the parent domains of the GPU nodes, in node order, each with its node count."""
    tree = topology.tree
    above = tree.parent[tree.vertex][topology.gpus > 0]
    starts = np.flatnonzero(np.diff(above, prepend=-2))
    counts = np.diff(starts, append=len(above))
    return [
        console_types.MapDomain(name=tree.names[v], level=tree.levels[tree.level[v]], nodes=count)
        if v >= 0
        else console_types.MapDomain(name="", level="", nodes=count)
        for v, count in zip(above[starts].tolist(), counts.tolist(), strict=True)
    ]


def _machines(topology: topologies.Topology) -> list[console_types.MapMachine]:
    """Return the GPU count and the NVLink-connected GPU pairs of each distinct node hardware layout, in `shapes` order."""
    machines = [layout.machine for layout in topology.shapes]
    return [
        console_types.MapMachine(
            gpus=len(machine.gpus),
            joints=[(link.a, link.b) for link in machine.nvlinks],
            names=[gpu.name for gpu in machine.gpus],
        )
        for machine in machines
    ]


def _nodes(numbers: Ints, rows: Ints, topology: topologies.Topology) -> list[console_types.MapNode]:
    gpus = topology.gpus[topology.gpus > 0][numbers].tolist()
    return [
        console_types.MapNode(number, bool(is_open), failed, owners[:count])
        for number, (is_open, failed, *owners), count in zip(numbers.tolist(), rows.tolist(), gpus, strict=True)
    ]
