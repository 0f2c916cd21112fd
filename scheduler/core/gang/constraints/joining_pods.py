"""Applies soft spread and anti-affinity among pods that join a running gang at the same time.

Each new pod in turn is fixed and the rest are placed again, as if the pods had arrived one by one.
"""

from collections.abc import Callable, Mapping

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import bulk, snapshots

MAX_PODS_PLACED_SINGLY = 15
"""The maximum number of pods that are placed one by one. Each costs a search for all the remaining pods."""

Fill = Callable[
    [snapshots.Snapshot, gangs.Gang, Mapping[int, snapshots.Grant], Mapping[int, int]],
    placements.Placement | reasons.Rejection,
]
"""A callback that places a gang's missing pods, given the grants and chosen request alternatives of its other pods."""


def spread_new_pods_one_by_one(
    fill: Fill,
    available: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: Mapping[int, snapshots.Grant],
    chosen: Mapping[int, int],
    answer: placements.Placement,
) -> placements.Placement:
    """Place the new pods of `answer` again one by one, so that soft spread constraints count the earlier ones.

    The number of placed pods stays the same.
    """
    joining = [rank for rank in range(len(answer.grants)) if rank not in kept]
    if len(joining) < 2 or not any(rule.soft for rule in gang.balances):
        return answer
    available, kept, chosen = available.copy(), dict(kept), dict(chosen)
    for rank in joining[:-1][:MAX_PODS_PLACED_SINGLY]:
        kept[rank], chosen[rank] = answer.grants[rank], answer.choices[rank] if answer.choices else 0
        bulk.take_all(available, (kept[rank],))
        rest = fill(available, gang, kept, chosen)
        if not isinstance(rest, placements.Placement) or len(rest.grants) != len(answer.grants):
            break
        answer = rest
    return answer
