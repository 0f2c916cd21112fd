"""Gangs that run, as candidates for eviction."""

from scheduler.core.model import gangs
from scheduler.core.placement import engine, placements, scorings
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots


def start(
    snapshot: snapshots.Snapshot, score: scorings.Scoring, gang: gangs.Gang, cost: int = -1, within: int = 0
) -> victim_search.CandidateVictim:
    """Place a gang and take its devices."""
    answer = engine.place(snapshot, gang, score, within=within)
    assert isinstance(answer, placements.Placement), str(answer)
    for grant in answer.grants:
        snapshot.take(grant)
    return victim_search.CandidateVictim(gang, answer.grants, cost)
