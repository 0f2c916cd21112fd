"""Whether more nodes would let a gang start, and what the present nodes offer to its pods."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import decision_machine
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.gang.queries import added_nodes, gang_times
from scheduler.core.model import gangs, levels, reasons, requests
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import trees

OTHERS = frozenset({reasons.Reason.QUOTA, reasons.Reason.QUEUED})
"""Reasons to wait that have nothing to do with nodes."""

LEVEL_LABELS = (*levels.COARSE_LABELS, *levels.FINE_LABELS, levels.NODE_POOL)
"""The labels that become levels by default, as soon as a node has them."""

NODE_GPUS = 8
"""The most GPUs that a new node is assumed to have. Autoscalers would give the pods of a larger group a node each."""


class Supply(NamedTuple):
    """The nodes that the pods of a gang may use.

    Attributes
    ----------
    nodes, usable, empty : int
        How many there are, how many can take a pod now, and how many of those have no GPU in use.
    free, busy : int
        How many of the pods fit now, and how many more would fit without the pods that run there.
    """

    nodes: int = 0
    usable: int = 0
    empty: int = 0
    free: int = 0
    busy: int = 0


def would_end(
    rejection: reasons.Rejection,
    tree: trees.CompiledTree,
    gang: gangs.Gang | None = None,
    labels: Iterable[str] = LEVEL_LABELS,
) -> bool:
    """Return whether adding nodes could resolve a gang's rejection. `labels` are those that may become levels."""
    if rejection.reason in OTHERS:
        return False
    if rejection.reason is reasons.Reason.NO_SUCH_LEVEL:
        return any(
            rejection.level in levels.level_names_by_spelling(levels.level_names_by_label((label,))) for label in labels
        )
    if not rejection.permanent or rejection.level != tree.levels[-1] or rejection.reason is reasons.Reason.SPREAD:
        return True
    return gang is not None and all(gpus <= NODE_GPUS for gpus in _gpus_together(gang, rejection.level))


def _gpus_together(gang: gangs.Gang, level: str) -> Iterator[int]:
    """Yield the whole GPUs of each group of several pods that must share a domain of `level` for the gang to start."""
    roles = [
        role
        for role in gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles
        if role.request.kind is requests.RequestKind.WHOLE
    ]
    if gang.constraint.required == level and gang.min_pods_to_start > 1:
        yield sum(role.count * role.request.gpus for role in roles)
    for role in roles:
        sizes = [segment.size for segment in role.nested_segments if segment.level == level]
        sizes += [role.count] if role.constraint.required == level else []
        yield from (size * role.request.gpus for size in sizes if size > 1)


def freed_within(
    machine: decision_machine.MachineView, seconds: float, now: float
) -> list[gang_allocations.PlacedGang]:
    """Return the gangs that are terminating, or expected to end within some `seconds`."""
    return [
        each
        for each in machine.placed_gangs
        if each.is_terminating or gang_times.estimate_end_time(machine, each, now) <= now + seconds
    ]


def may_fit_after(
    machine: decision_machine.MachineView, pending: gangs.Gang, ends: Iterable[gang_allocations.PlacedGang]
) -> bool:
    """Return whether each of some pods would have a node, once the terminating pods and the gangs in `ends` are gone."""
    freed = [grant for each in ends if each.gang.name != pending.name for grant in each.placement.grants]
    return not any(
        added_nodes.find_requests_lacking_nodes(
            machine, machine.capacity.free_capacity_after_terminations(pending, freed), pending
        )
    )


def suits_present_nodes(machine: decision_machine.MachineView, pending: gangs.Gang) -> bool:
    """Return whether each of some pods would fit on a further node like a present one, beside that node's daemons.

    Where other schedulers' pods hold GPUs, the daemons' share is unknown, and the whole node counts.
    """
    idle = machine.capacity.free_capacity_after_terminations(
        pending, [grant for each in machine.placed_gangs for grant in each.placement.grants]
    )
    empty = node_capacity.empty_cluster_snapshot(idle.topology)
    is_unknown = ~idle.up | (idle.free_mask != empty.free_mask)

    def suits(request: requests.PodRequest) -> bool:
        beside, alone = (
            node_capacity.pod_count_upper_bound_by_node(each, request, machine.scoring.compile_request)
            for each in (idle, empty)
        )
        return bool(np.where(is_unknown, alone, beside).any())

    return all(map(suits, {role.request for role in pending.roles if role.request.gpus or role.request.accelerators}))


def capacity(
    machine: decision_machine.MachineView, request: requests.PodRequest
) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return by node how many pods with this request fit now, and how many would fit if the node were empty."""
    states = machine.snapshot, node_capacity.empty_cluster_snapshot(machine.snapshot.topology)
    free, total = (
        node_capacity.pod_count_upper_bound_by_node(each, request, machine.scoring.compile_request) for each in states
    )
    return free.astype(np.int64), total.astype(np.int64)


def supply(machine: decision_machine.MachineView, gang: gangs.Gang) -> Supply:
    """Count the nodes for the gang's pods. Each node counts for the role of which it holds the most."""
    roles = [role for role in gang.roles if role.request.gpus] or gang.roles
    free, total = np.max([capacity(machine, request) for request in {role.request for role in roles}], axis=0)
    now, unused = machine.snapshot, node_capacity.empty_cluster_snapshot(machine.snapshot.topology)
    empty = (free > 0) & (free == total) & (now.free_mask == unused.free_mask)
    return Supply(*(int(each.sum()) for each in (total > 0, free > 0, empty, free, (total - free) * now.up)))
