"""Parts the pods that join a running gang together, where they prefer to spread or to keep apart.

Each is taken as one that stays, and the rest is placed again: so they end up as if they had come one by one.
"""

from collections.abc import Callable, Mapping

from scheduler.model import gangs, reasons
from scheduler.placement import placements
from scheduler.snapshot import bulk, snapshots

MOST = 15
"""Pods that are placed one by one: each costs a search for all the rest."""

Fill = Callable[
    [snapshots.Snapshot, gangs.Gang, Mapping[int, snapshots.Grant], Mapping[int, int]],
    placements.Placement | reasons.Rejection,
]
"""Places the pods of a gang that are not kept, by the request that each kept one has got."""


def parted(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: Mapping[int, snapshots.Grant],
    chosen: Mapping[int, int],
    answer: placements.Placement,
) -> placements.Placement:
    """Return a placement of as many pods as an answer of `fill`, in which the new ones count for each other's preferences."""
    joining = [rank for rank in range(len(answer.grants)) if rank not in kept]
    if len(joining) < 2 or not any(rule.soft for rule in gang.balances):
        return answer
    room, kept, chosen = room.copy(), dict(kept), dict(chosen)
    for rank in joining[:-1][:MOST]:
        kept[rank], chosen[rank] = answer.grants[rank], answer.choices[rank] if answer.choices else 0
        bulk.take_all(room, (kept[rank],))
        rest = fill(room, gang, kept, chosen)
        if not isinstance(rest, placements.Placement) or len(rest.grants) != len(answer.grants):
            break
        answer = rest
    return answer
