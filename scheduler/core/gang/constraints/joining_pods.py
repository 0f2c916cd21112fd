"""Applies soft spread and anti-affinity among pods that join a running gang at the same time.

Each new pod in turn is fixed and the rest are placed again, as if the pods had arrived one by one.
"""

from collections.abc import Callable, Mapping

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import bulk, snapshots

MAX_PODS_PLACED_SINGLY = 15
"""The maximum number of pods that are placed one by one. Each costs a search for all the remaining pods."""

type Fill = Callable[
    [snapshots.Snapshot, gangs.Gang, Mapping[int, snapshots.Grant], Mapping[int, int]],
    placements.Placement | reasons.Rejection,
]
"""A callback that places a gang's missing pods, given the grants and chosen request alternatives of its other pods."""


def spread_new_pods_one_by_one(
    place_remaining_pods: Fill,
    available: snapshots.Snapshot,
    gang: gangs.Gang,
    running_grants: Mapping[int, snapshots.Grant],
    alternative_by_rank: Mapping[int, int],
    placement: placements.Placement,
) -> placements.Placement:
    """Place the new pods of `placement` again one by one, so that soft spread constraints count the earlier ones.

    The number of placed pods stays the same.
    """
    joining = [rank for rank in range(len(placement.grants)) if rank not in running_grants]
    if len(joining) < 2 or not any(rule.soft for rule in gang.balances):
        return placement
    available, running_grants, alternative_by_rank = available.copy(), dict(running_grants), dict(alternative_by_rank)
    for rank in joining[:-1][:MAX_PODS_PLACED_SINGLY]:
        running_grants[rank], alternative_by_rank[rank] = (
            placement.grants[rank],
            placement.choices[rank] if placement.choices else 0,
        )
        bulk.take_all(available, (running_grants[rank],))
        rest = place_remaining_pods(available, gang, running_grants, alternative_by_rank)
        if not isinstance(rest, placements.Placement) or len(rest.grants) != len(placement.grants):
            break
        placement = rest
    return placement
