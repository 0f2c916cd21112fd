"""Finds the nodes to reserve for the missing pods and the followers of running gangs."""

import functools
from collections.abc import Callable, Iterable

from scheduler.core.gang.constraints import replacements
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches, transactions
from scheduler.core.snapshot import snapshots

type Fill = Callable[
    [snapshots.Snapshot, gangs.Gang, replacements.RunningGrants], placements.Placement | reasons.Rejection
]

MISSING_PODS_S = 30.0
"""How long nodes stay reserved for a gang's missing pods if the gang does not request them again."""

LEADER_S = 600.0
"""How long nodes stay reserved for followers. Some are created only once their leader has loaded a model and is ready."""


def find_nodes_for_missing_pods(
    search: searches.PlacementSearch,
    incomplete_gangs: Iterable[tuple[gangs.Gang, dict[int, snapshots.Grant]]],
    place_missing: Fill | None = None,
) -> list[frozenset[str]]:
    """Return, for each gang in turn, the nodes on which its missing pods fit after those of the earlier gangs.

    `incomplete_gangs` pairs each gang with the grants of its running pods. `place_missing` defaults to
    `replacements.place_missing_pods`. The snapshot is left unchanged.
    """
    place_missing = place_missing or functools.partial(
        replacements.place_missing_pods, score=search.score, tiers=search.tiers
    )
    trial, names = transactions.SnapshotTransaction(search.snapshot), []
    try:
        for gang, kept in incomplete_gangs:
            answer = place_missing(search.snapshot, gang, kept)
            new: list[snapshots.Grant] = []
            if isinstance(answer, placements.Placement):
                new = [grant for rank, grant in enumerate(answer.grants) if rank not in kept]
            for grant in new:
                trial.allocate(grant)
            names.append(frozenset(search.snapshot.topology.nodes[grant.node].name for grant in new))
    finally:
        trial.rollback()
    return names
