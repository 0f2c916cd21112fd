"""When there is capacity for one more gang of equal pods that lacks nothing else, and whose devices it gets then.

Gangs are taken to leave when they are expected to end. Nothing is placed as long as counts tell.
"""

import math
from dataclasses import dataclass

import numpy as np

from scheduler.forecast import equal_gangs, expected_ends
from scheduler.gang import backfill, decision_machine
from scheduler.model import gangs
from scheduler.placement import engine, placements
from scheduler.placement.feasibility import domain_capacity, leavers
from scheduler.snapshot import bulk, snapshots

COUNTED = 128
"""Gangs that end first, and whose GPUs are counted before the engine is asked."""

FURTHER = 8
"""So many times more gangs are looked at, until there is capacity, where these GPUs were not enough."""


@dataclass(frozen=True, slots=True, eq=False)
class Room:
    """The first moment with capacity for one more gang beside its copies, if nothing else starts.

    Attributes
    ----------
    free : Snapshot
        What is free then, and what the copies hold.
    held : Capacity
        How many more pods of it every node and domain can take then.
    """

    copies: equal_gangs.Copies
    time: float
    free: snapshots.Snapshot
    held: domain_capacity.Capacity

    def left(self) -> snapshots.Snapshot:
        """Return what is free then."""
        left = self.free.copy()
        bulk.take_all(left, self.copies.grants())
        return left


def find(machine: decision_machine.Machine, copies: equal_gangs.Copies) -> Room | None:
    """Return when one more gang fits, None for never."""
    held, asked, scoring = list(machine.held), copies.asked, machine.scoring
    if not held:
        return None
    [role] = asked.roles
    ends = expected_ends.of(machine, held)
    order = expected_ends.first(ends, COUNTED)
    leaving = (held[row].placement.grants for row in order)
    least = leavers.least(copies.free, scoring.demand(role.request), copies.held, role.count, leaving)
    soon = order[:least]  # with fewer gone there is no capacity
    later = copies.free.copy()
    bulk.release_all(later, [grant for row in soon for grant in held[row].placement.grants])
    pods = copies.left(later)
    if len(domain_capacity.tightest(later.topology.tree, pods, role.count)):
        return Room(copies, float(ends[soon[-1]]), later, pods)
    grants = copies.grants()
    bulk.take_all(later, grants)
    while len(order) < len(held) or least < len(order):
        order = expected_ends.first(ends, FURTHER * len(order))
        further = [(float(ends[row]), held[row].placement.grants) for row in order[least:]]
        ahead = backfill.shadow(later, asked, further, scoring, machine.tiers)
        later, least = ahead.at_start, len(order)
        if ahead.time < math.inf:
            bulk.release_all(later, grants)
            return Room(copies, ahead.time, later, copies.left(later))
    return None


def is_contested(machine: decision_machine.Machine, room: Room) -> bool:
    """Return whether a gang that waits could start by then too, or have nodes reserved for it."""
    config, waiting = machine.config, machine.queue.waiting.values()
    if config.mode == "quick":
        starving = any(entry.first_deadline <= room.time for entry in waiting)
    else:
        starving = bool(config.patience_s) and any(room.time - entry.since >= config.patience_s for entry in waiting)
    able = {id(entry.shape): entry.gang for entry in waiting if entry.shape.whole_gpus <= room.free.free_gpus}
    if starving or not able:
        return starving
    left = room.left()
    return any(_could_start(machine, left, gang) for gang in able.values())


def _could_start(machine: decision_machine.Machine, free: snapshots.Snapshot, gang: gangs.Gang) -> bool:
    """Return whether a gang that waits may fit; taken for granted where more is open to it than to others."""
    if machine.open_to(gang) is not machine.snapshot:
        return True
    return engine.fits(free, machine.asked(gang), machine.scoring, machine.tiers)


def users(machine: decision_machine.Machine, room: Room) -> tuple[str, ...]:
    """Return the gangs that run now on the nodes which one more gang gets when it fits.

    The policy is only asked where its choice matters: where there is enough capacity without the nodes of one of them.
    """
    tree, [role], pods = room.free.topology.tree, room.copies.asked.roles, room.held.pods
    able = np.flatnonzero((room.held.whole >= role.count) & (tree.level == room.held.bounds.required))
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
    if len(able) > 1 or any(int(room.held.whole[able[0]]) - own >= role.count for own in there.values()):
        answer = engine.place(room.left(), room.copies.asked, machine.scoring, machine.tiers)
        nodes = list(answer.nodes) if isinstance(answer, placements.Placement) else []
    return tuple(dict.fromkeys(name for node in nodes for name in names[node]))
