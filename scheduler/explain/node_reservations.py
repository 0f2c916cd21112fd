"""Which nodes are kept for a waiting gang, until when, and who uses them meanwhile."""

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.explain import answer_types, loop_views
from scheduler.gang.reservations.reserved_capacity import Purpose


def of(key: str, loop: loop_views.LoopView, offset_s: float) -> list[answer_types.KeptNode]:
    """Return the nodes that are kept for a gang, by name.

    Parameters
    ----------
    offset_s : float
        Seconds since 1970 less the time of the loop.
    """
    machine, now = loop.machine, loop.clock()
    reserved, rows = machine.reservations.of(Purpose.STARVING).get(key), machine.scoring.topology.row
    if reserved is None:
        return []
    kept = []
    for node in sorted(reserved.nodes & rows.keys()):
        users = machine.held.on_node(rows[node])
        free_at = max((machine.expected_end(holding, now) for holding in users), default=now)
        names = [holding.gang.name for holding in users]
        kept.append(answer_types.KeptNode(node=node, free_at=timestamp(free_at + offset_s), used_by=names))
    return kept
