"""Running gangs that lack pods: nodes where these fit are kept for them, and new work of the same priority waits."""

import functools
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from scheduler.gang import replacements
from scheduler.model import gangs, reasons
from scheduler.placement import placements, searches, transactions
from scheduler.snapshot import snapshots

Fill = Callable[[snapshots.Snapshot, gangs.Gang, replacements.Kept], placements.Placement | reasons.Rejection]

KEPT_S = 30.0
"""Nodes are kept so long for a gang that does not ask for them."""

LEADER_S = 600.0
"""And so long for the followers of a leader: some come only when it is ready, and it may load a model before."""


@dataclass(frozen=True, slots=True)
class ShortGang:
    """A running gang that asked for devices for all its pods, and did not get them.

    Attributes
    ----------
    gang : Gang
        As it is with all pods.
    stays : tuple of int
        As in `events.GangChanged`.
    nodes : frozenset of str
        What is kept for it; empty while there is no room.
    until : float
        When the nodes are open to others again; infinite while none are kept.
    """

    gang: gangs.Gang
    stays: tuple[int, ...]
    nodes: frozenset[str] = frozenset()
    until: float = math.inf

    def running(self, grants: tuple[snapshots.Grant, ...]) -> dict[int, snapshots.Grant]:
        """Return the grants of the pods that stay, by rank."""
        return {rank: grants[old] for rank, old in enumerate(self.stays) if 0 <= old < len(grants)}


def rooms(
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
