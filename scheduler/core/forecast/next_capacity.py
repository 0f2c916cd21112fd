"""Estimates when one more simple gang will fit, and which running gangs it has to wait for.

Running gangs are assumed to finish when expected. The engine is only called if counting GPUs is not enough.
"""

import math
from dataclasses import dataclass

import numpy as np

from scheduler.core.forecast import equal_gangs, expected_ends
from scheduler.core.gang import decision_machine
from scheduler.core.gang.queries import backfill, placing
from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements
from scheduler.core.placement.feasibility import domain_capacity, leavers
from scheduler.core.snapshot import bulk, snapshots

COUNTED = 128
"""How many of the earliest-finishing gangs are checked by counting GPUs, before the engine is used."""

FURTHER = 8
"""The factor by which the set of finishing gangs grows each time it does not free enough capacity."""


@dataclass(frozen=True, slots=True, eq=False)
class Opening:
    """The earliest time at which one more gang fits on top of `copies`, if no other gang starts.

    `free` is the capacity at that time, before subtracting the copies. `pod_capacity` is how many more pods each node
    and domain can take after subtracting them.
    """

    copies: equal_gangs.Copies
    time: float
    free: snapshots.Snapshot
    held: domain_capacity.Capacity

    def left(self) -> snapshots.Snapshot:
        """Return a snapshot of the capacity that is free at `time`, with the copies allocated."""
        left = self.free.copy()
        bulk.take_all(left, self.copies.grants())
        return left


def find(machine: decision_machine.MachineView, copies: equal_gangs.Copies) -> Opening | None:
    """Find the earliest time at which finishing gangs free enough capacity for one more copy, or return None."""
    held, asked, scoring = list(machine.held), copies.asked, machine.scoring
    if not held:
        return None
    [role] = asked.roles
    ends = expected_ends.of(machine, held)
    order = expected_ends.first(ends, COUNTED)
    leaving = (held[row].placement.grants for row in order)
    least = leavers.least(copies.free, scoring.demand(role.request), copies.held, role.count, leaving)
    soon = order[:least]  # At least this many gangs must finish.
    if ends[soon[-1]] == math.inf:
        return None
    later = copies.free.copy()
    bulk.release_all(later, [grant for row in soon for grant in held[row].placement.grants])
    pods = copies.left(later)
    if len(domain_capacity.tightest(later.topology.tree, pods, role.count)):
        return Opening(copies, float(ends[soon[-1]]), later, pods)
    grants = copies.grants()
    bulk.take_all(later, grants)
    while len(order) < len(held) or least < len(order):
        order = expected_ends.first(ends, FURTHER * len(order))
        further = [(float(ends[row]), held[row].placement.grants) for row in order[least:]]
        ahead = backfill.shadow(later, asked, further, scoring, machine.tiers)
        later, least = ahead.at_start, len(order)
        if ahead.time < math.inf:
            bulk.release_all(later, grants)
            return Opening(copies, ahead.time, later, copies.left(later))
    return None


def is_contested(machine: decision_machine.MachineView, opening: Opening) -> bool:
    """Return whether a waiting gang could take the forecast capacity first, by fitting or by getting nodes reserved."""
    waiting = machine.queue.waiting.values()
    starving = any(entry.first_deadline <= opening.time for entry in waiting)
    able = {id(entry.shape): entry.gang for entry in waiting if entry.shape.whole_gpus <= opening.free.free_gpus}
    if starving or not able:
        return starving
    left = opening.left()
    return any(_could_start(machine, left, gang) for gang in able.values())


def _could_start(machine: decision_machine.MachineView, free: snapshots.Snapshot, gang: gangs.Gang) -> bool:
    """Return whether a waiting gang may fit in `free`. Always True if it can use capacity that other gangs cannot."""
    if machine.capacity.open_to(gang) is not machine.snapshot:
        return True
    return engine.fits(free, placing.restricted_request(machine, gang), machine.scoring, machine.tiers)


def users(machine: decision_machine.MachineView, opening: Opening) -> tuple[str, ...]:
    """Return the names of the gangs that now run on the nodes which the next copy is forecast to get.

    The engine is only called if its choice of nodes could change the result.
    """
    tree, [role], pods = opening.free.topology.tree, opening.copies.asked.roles, opening.held.pods
    able = np.flatnonzero((opening.held.whole >= role.count) & (tree.level == opening.held.bounds.required))
    nodes = [
        int(tree.first_node[domain] + node)
        for domain in able.tolist()
        for node in np.flatnonzero(pods[tree.first_node[domain] : tree.last_node[domain]])
    ]
    names = {node: [holding.gang.name for holding in machine.held.on_node(node)] for node in nodes}
    there: dict[str, int] = {}
    for node in nodes:
        for name in names[node]:
            there[name] = there.get(name, 0) + int(pods[node])
    if len(able) > 1 or any(int(opening.held.whole[able[0]]) - own >= role.count for own in there.values()):
        answer = engine.place(opening.left(), opening.copies.asked, machine.scoring, machine.tiers)
        nodes = list(answer.nodes) if isinstance(answer, placements.Placement) else []
    return tuple(dict.fromkeys(name for node in nodes for name in names[node]))
