"""Which waiting gangs compete for the same nodes.

Sets of nodes are integers with one bit for each node's row, since each pass compares every request group.
"""

from collections.abc import Collection, Iterable

import numpy as np

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Reservation
from scheduler.core.snapshot import node_masks

ALL_NODES = -1


def usable_node_mask(state: state_views.StateView, group: queues.RequestGroup) -> int:
    """Return a bit mask of the nodes that identical waiting gangs could use in an empty cluster.

    It is `ALL_NODES` if there are none yet. The result is cached in the group.
    """
    if not group.usable and (head := group.first_entry()):
        nodes = int.from_bytes(
            np.packbits(state.usable_nodes_in_empty_cluster(head.gang).nodes, bitorder="little").tobytes(), "little"
        )
        if head.gang.within and (rows := node_masks.node_rows_of_domain(state.scoring.topology, head.gang.within)):
            nodes &= (1 << int(rows.stop)) - (1 << int(rows.start))
        group.usable = nodes or ALL_NODES
    return group.usable


def can_use_same_node(state: state_views.StateView, entry: queues.QueueEntry, other: queues.QueueEntry) -> bool:
    """Return whether two waiting gangs can use the same node."""
    return bool(usable_node_mask(state, entry.request_group) & usable_node_mask(state, other.request_group))


def lowest_waiting_priority_on_nodes(state: state_views.StateView, node_mask: int) -> float:
    """Return the lowest priority among the waiting gangs that can use one of `node_mask`. There must be such a gang."""
    return next(
        each.gang.priority
        for each in state.queue.entries_in_reverse_order()
        if usable_node_mask(state, each.request_group) & node_mask
    )


def starving_reservations_on_usable_nodes(state: state_views.StateView, entry: queues.QueueEntry) -> list[Reservation]:
    """Return the starving gangs' reservations that have a node which a waiting gang can use, including its own."""
    return [
        each
        for each in state.reservations.of_starving_gangs
        if usable_node_mask(state, entry.request_group) & _reserved_node_mask(state, [each])
    ]


def request_groups_unaffected_by(
    state: state_views.StateView, reserved: Collection[Reservation]
) -> set[queues.RequestGroup]:
    """Return the groups of identical waiting gangs that neither own one of some reservations nor can use their nodes."""
    nodes, queue = _reserved_node_mask(state, reserved), state.queue
    found = {
        group for group in queue.request_groups.values() if not (group.usable or usable_node_mask(state, group)) & nodes
    }
    return found.difference(entry.request_group for each in reserved if (entry := queue.waiting.get(each.owner.name)))


def _reserved_node_mask(state: state_views.StateView, reserved: Iterable[Reservation]) -> int:
    row = state.scoring.topology.row
    return sum({1 << row[node] for each in reserved for node in each.nodes if node in row})
