"""Estimates when one more simple gang will fit, and which running gangs it has to wait for.

Running gangs are assumed to finish when expected. The engine is only called if counting GPUs is not enough.
"""

import math
from dataclasses import dataclass

import numpy as np

from scheduler.core.forecast import expected_ends, gang_copies
from scheduler.core.gang import decision_machine
from scheduler.core.gang.queries import backfill, placing
from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements
from scheduler.core.placement.feasibility import domain_capacity, finishing_gangs
from scheduler.core.snapshot import bulk, snapshots

GANGS_CHECKED_BY_COUNTING = 128
"""How many of the earliest-finishing gangs are checked by counting GPUs, before the engine is used."""

SEARCH_GROWTH_FACTOR = 8
"""The factor by which the set of finishing gangs grows each time it does not free enough capacity."""


@dataclass(frozen=True, slots=True, eq=False)
class NextFit:
    """The earliest time at which one more gang fits on top of `copies`, if no other gang starts.

    `free` is the capacity at that time, before subtracting the copies. `pod_capacity` is how many more pods each node
    and domain can take after subtracting them.
    """

    copies: gang_copies.FittingCopies
    time: float
    free: snapshots.Snapshot
    pod_capacity: domain_capacity.RoleCapacity

    def free_snapshot_after_copies(self) -> snapshots.Snapshot:
        """Return a snapshot of the capacity that is free at `time`, with the copies allocated."""
        left = self.free.copy()
        bulk.take_all(left, self.copies.choose_devices())
        return left


def find_when_next_copy_fits(
    machine: decision_machine.MachineView, copies: gang_copies.FittingCopies
) -> NextFit | None:
    """Find the earliest time at which finishing gangs free enough capacity for one more copy, or return None."""
    placed_gangs, asked, scoring = list(machine.placed_gangs), copies.asked, machine.scoring
    if not placed_gangs:
        return None
    [role] = asked.roles
    ends = expected_ends.estimate_end_times(machine, placed_gangs)
    order = expected_ends.indices_of_earliest_ends(ends, GANGS_CHECKED_BY_COUNTING)
    leaving = (placed_gangs[row].placement.grants for row in order)
    least = finishing_gangs.min_gangs_that_must_finish(
        copies.free, scoring.compile_request(role.request), copies.pod_capacity, role.count, leaving
    )
    soon = order[:least]  # At least this many gangs must finish.
    if ends[soon[-1]] == math.inf:
        return None
    later = copies.free.copy()
    bulk.release_all(later, [grant for row in soon for grant in placed_gangs[row].placement.grants])
    pods = copies.remaining_pod_capacity(later)
    if len(domain_capacity.finest_fitting_domains(later.topology.tree, pods, role.count)):
        return NextFit(copies, float(ends[soon[-1]]), later, pods)
    grants = copies.choose_devices()
    bulk.take_all(later, grants)
    while len(order) < len(placed_gangs) or least < len(order):
        order = expected_ends.indices_of_earliest_ends(ends, SEARCH_GROWTH_FACTOR * len(order))
        further = [(float(ends[row]), placed_gangs[row].placement.grants) for row in order[least:]]
        ahead = backfill.compute_head_reservation(later, asked, further, scoring, machine.tiers)
        later, least = ahead.free_at_start, len(order)
        if ahead.time < math.inf:
            bulk.release_all(later, grants)
            return NextFit(copies, ahead.time, later, copies.remaining_pod_capacity(later))
    return None


def could_waiting_gang_take_capacity(machine: decision_machine.MachineView, next_fit: NextFit) -> bool:
    """Return whether a waiting gang could take the forecast capacity first, by fitting or by getting nodes reserved."""
    waiting = machine.queue.waiting.values()
    starving = any(entry.earliest_starvation_deadline <= next_fit.time for entry in waiting)
    able = {
        id(entry.request_group): entry.gang
        for entry in waiting
        if entry.request_group.whole_gpus <= next_fit.free.free_gpu_count
    }
    if starving or not able:
        return starving
    left = next_fit.free_snapshot_after_copies()
    return any(_could_gang_fit(machine, left, gang) for gang in able.values())


def _could_gang_fit(machine: decision_machine.MachineView, free: snapshots.Snapshot, gang: gangs.Gang) -> bool:
    """Return whether a waiting gang may fit in `free`. Always True if it can use capacity that other gangs cannot."""
    if machine.capacity.free_capacity_for(gang) is not machine.snapshot:
        return True
    return engine.minimum_size_fits(
        free, placing.build_restricted_request(machine, gang), machine.scoring, machine.tiers
    )


def gangs_on_nodes_of_next_copy(machine: decision_machine.MachineView, next_fit: NextFit) -> tuple[str, ...]:
    """Return the names of the gangs that now run on the nodes which the next copy is forecast to get.

    The engine is only called if its choice of nodes could change the result.
    """
    tree, [role], pods = next_fit.free.topology.tree, next_fit.copies.asked.roles, next_fit.pod_capacity.pods
    able = np.flatnonzero(
        (next_fit.pod_capacity.in_whole_segments >= role.count)
        & (tree.level == next_fit.pod_capacity.constraints.required)
    )
    nodes = [
        int(tree.first_node[domain] + node)
        for domain in able.tolist()
        for node in np.flatnonzero(pods[tree.first_node[domain] : tree.last_node[domain]])
    ]
    names = {node: [placed.gang.name for placed in machine.placed_gangs.on_node(node)] for node in nodes}
    there: dict[str, int] = {}
    for node in nodes:
        for name in names[node]:
            there[name] = there.get(name, 0) + int(pods[node])
    if len(able) > 1 or any(
        int(next_fit.pod_capacity.in_whole_segments[able[0]]) - own >= role.count for own in there.values()
    ):
        answer = engine.place(
            next_fit.free_snapshot_after_copies(), next_fit.copies.asked, machine.scoring, machine.tiers
        )
        nodes = list(answer.nodes) if isinstance(answer, placements.Placement) else []
    return tuple(dict.fromkeys(name for node in nodes for name in names[node]))
