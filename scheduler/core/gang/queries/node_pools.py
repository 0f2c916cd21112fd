"""Which waiting gangs compete for the same nodes.

Sets of nodes are integers with one bit for each node's row, since each pass compares every request group.
"""

from collections.abc import Collection, Iterable

import numpy as np

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Reservation
from scheduler.core.snapshot import node_masks

ALL = -1


def usable(state: state_views.StateView, shape: queues.Shape) -> int:
    """Return the nodes that identical waiting gangs could use in an empty cluster, or `ALL` if there are none yet."""
    if not shape.usable and (head := shape.head()):
        nodes = int.from_bytes(np.packbits(state.usable(head.gang).nodes, bitorder="little").tobytes(), "little")
        if head.gang.within and (rows := node_masks.rows_of(state.scoring.topology, head.gang.within)):
            nodes &= (1 << int(rows.stop)) - (1 << int(rows.start))
        shape.usable = nodes or ALL
    return shape.usable


def compete(state: state_views.StateView, entry: queues.Waiting, other: queues.Waiting) -> bool:
    """Return whether two waiting gangs can use the same node."""
    return bool(usable(state, entry.shape) & usable(state, other.shape))


def lowest_priority(state: state_views.StateView, nodes: int) -> float:
    """Return the lowest priority among the waiting gangs that can use one of `node_mask`. There must be such a gang."""
    return next(each.gang.priority for each in state.queue.last_first() if usable(state, each.shape) & nodes)


def reservations_in(state: state_views.StateView, entry: queues.Waiting) -> list[Reservation]:
    """Return the starving gangs' reservations that have a node which a waiting gang can use, including its own."""
    return [each for each in state.reservations.starving if usable(state, entry.shape) & _nodes(state, [each])]


def shapes_outside(state: state_views.StateView, reserved: Collection[Reservation]) -> set[queues.Shape]:
    """Return the groups of identical waiting gangs that neither own one of some reservations nor can use their nodes."""
    nodes, queue = _nodes(state, reserved), state.queue
    found = {shape for shape in queue.shapes.values() if not (shape.usable or usable(state, shape)) & nodes}
    return found.difference(entry.shape for each in reserved if (entry := queue.waiting.get(each.owner.name)))


def _nodes(state: state_views.StateView, reserved: Iterable[Reservation]) -> int:
    row = state.scoring.topology.row
    return sum({1 << row[node] for each in reserved for node in each.nodes if node in row})
