"""Decide whether a start time forecast is reliable. Forecasts assume an end even for gangs without run time data."""

import math
from collections.abc import Iterable, Mapping

import numpy as np

from scheduler.core.gang import state_views
from scheduler.core.model import node_constraints
from scheduler.core.snapshot import node_masks


def founded(state: state_views.StateView, waiting: Iterable[str], terminating_in_s: Mapping[str, float]) -> set[str]:
    """Return the waiting gangs whose start time forecast is reliable.

    That requires run time estimates for at least half of the gang pods on their eligible nodes. `terminating_in_s` has the
    running gangs whose end is already determined. Those that never end (infinity) are not counted.
    """
    fleet = state.scoring.topology
    lead = np.zeros(len(fleet.nodes), dtype=np.int64)
    for placed in state.placed_gangs:
        if terminating_in_s.get(placed.gang.name) != math.inf:
            known = placed.gang.name in terminating_in_s or state.run_time_history.has_reliable_estimate(placed.gang)
            np.add.at(lead, [grant.node for grant in placed.placement.grants], 1 if known else -1)
    judged: dict[frozenset[node_constraints.NodeConstraints], bool] = {}

    def has_grounds(name: str) -> bool:
        gang = state.queue.entry_tried_for(state.queue.waiting[name]).gang
        asked = node_masks.node_constraints_of_gang(gang)
        if asked not in judged:
            judged[asked] = (
                int(lead[node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints].sum())
                >= 0
            )
        return judged[asked]

    return set(filter(has_grounds, waiting))
