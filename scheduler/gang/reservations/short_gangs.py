"""Finds the nodes to reserve for the missing pods and the followers of running gangs."""

import functools
from collections.abc import Callable, Iterable

from scheduler.gang import replacements
from scheduler.model import gangs, reasons
from scheduler.placement import placements, searches, transactions
from scheduler.snapshot import snapshots

Fill = Callable[[snapshots.Snapshot, gangs.Gang, replacements.Kept], placements.Placement | reasons.Rejection]

MISSING_PODS_S = 30.0
"""Nodes are reserved so long for a gang that does not ask for them."""

LEADER_S = 600.0
"""And so long for the followers of a leader: some come only when it is ready, and it may load a model before."""


def nodes_for(
    search: searches.Search, short: Iterable[tuple[gangs.Gang, dict[int, snapshots.Grant]]], fill: Fill | None = None
) -> list[frozenset[str]]:
    """Return for each gang the nodes where its other pods fit, beside those of the gangs before it.

    Parameters
    ----------
    short : iterable of (Gang, dict)
        Gangs with the grants that they keep, by rank.
    fill : callable, optional
        Takes the place of `replacements.fill`.
    """
    fill = fill or functools.partial(replacements.fill, score=search.score, tiers=search.tiers)
    trial, names = transactions.Plan(search.snapshot), []
    try:
        for gang, kept in short:
            answer = fill(search.snapshot, gang, kept)
            new: list[snapshots.Grant] = []
            if isinstance(answer, placements.Placement):
                new = [grant for rank, grant in enumerate(answer.grants) if rank not in kept]
            for grant in new:
                trial.take(grant)
            names.append(frozenset(search.snapshot.topology.nodes[grant.node].name for grant in new))
    finally:
        trial.rollback()
    return names
