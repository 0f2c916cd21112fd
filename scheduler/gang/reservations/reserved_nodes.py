"""Nodes that are kept for a gang that is due, until it is expected to start; who ends before may run there meanwhile."""

import bisect
import math
from collections.abc import Iterable, Sequence

from scheduler.gang import backfill, machine_state, queues
from scheduler.gang.constraints import excluded_domains, label_values, separate_roles
from scheduler.model import gangs
from scheduler.placement import engine, placements, searches
from scheduler.snapshot import bulk, snapshots

End = tuple[float, Sequence[snapshots.Grant]]
"""When a gang that runs is expected to end, and what it holds."""

REST_S = 60.0
"""For a gang to which no end of others gives room, nodes are not looked for again before."""


def keep(
    search: searches.Search, entry: queues.Waiting, asked: gangs.Gang, ends: Iterable[End], now: float
) -> excluded_domains.Drain:
    """Choose the nodes on which a gang can start first, as far as run times tell.

    Parameters
    ----------
    asked : Gang
        The gang as the engine is asked for it.
    """
    if asked.label_rules or asked.roles_apart:
        time, answer = _first_by_own_rules(search, asked, list(ends))
    else:
        ahead = backfill.shadow(search.snapshot, asked, ends, search.score, search.tiers)
        time = ahead.time
        answer = engine.place(ahead.at_start, asked, search.score, search.tiers) if time < math.inf else None
    if not isinstance(answer, placements.Placement):
        return excluded_domains.Drain(entry.gang.name, entry.key, frozenset(), now + REST_S)
    names = frozenset(search.snapshot.topology.nodes[node].name for node in answer.nodes)
    return excluded_domains.Drain(entry.gang.name, entry.key, names, time)


def _first_by_own_rules(
    search: searches.Search, asked: gangs.Gang, ends: Sequence[End]
) -> tuple[float, label_values.Answer | None]:
    """Return the first end of others after which a gang can keep the rules among its pods, and its places then."""

    def place(time: float) -> label_values.Answer:
        room = search.snapshot.copy()
        bulk.release_all(room, [grant for end, grants in ends if end <= time for grant in grants])
        return separate_roles.place_later(search.on(room), asked)

    times = sorted({end for end, _ in ends if end < math.inf})
    first = bisect.bisect(times, False, key=lambda time: isinstance(place(time), placements.Placement))
    return (times[first], place(times[first])) if first < len(times) else (math.inf, None)


def lacks_room(state: machine_state.MachineState, entry: queues.Waiting) -> bool:
    """Return whether a gang may start and was refused for want of room."""
    return entry.shape.refusal is not None and state.quota_allows(entry)


def first_due(state: machine_state.MachineState, now: float) -> queues.Waiting | None:
    """Return the first gang that is due and lacks room."""
    return next((entry for entry in state.in_turn(state.queue.due(now)) if lacks_room(state, entry)), None)


def stands(state: machine_state.MachineState, first: queues.Waiting | None, now: float) -> bool:
    """Return whether nodes stay kept as they are, by the first gang that is due and lacks room."""
    kept = state.drain
    same = kept is not None and first is not None and kept.gang == first.gang.name
    return same and kept is not None and now < kept.until and not in_vain(state)


def in_vain(state: machine_state.MachineState) -> bool:
    """Return whether nodes are kept for a gang that can't start there any more.

    One of them takes nothing new, or all are empty and the gang was refused even so: a device failed, or other pods are there.
    """
    kept, fleet = state.drain, state.scoring.topology
    if kept is None or not kept.nodes:
        return False
    rows = [fleet.row.get(name) for name in kept.nodes]
    if any(row is None or not state.snapshot.up[row] for row in rows):
        return True
    entry = state.queue.waiting.get(kept.gang)
    refused = entry is not None and entry.shape.blocked
    if not refused or any(row is not None and state.held.on_node(row) for row in rows):
        return False
    return not any(grant.node in rows for _, grants in state.hidden_grants() for grant in grants)
