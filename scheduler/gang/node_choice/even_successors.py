"""Missing pods of a gang that has to be even over domains: its own pods that run count, and those of others."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from scheduler.gang import holdings, replacements
from scheduler.gang.node_choice import closed_domains, label_values
from scheduler.model import gangs, reasons
from scheduler.placement import placements
from scheduler.snapshot import bulk, snapshots, topologies

Fill = Callable[[snapshots.Snapshot, gangs.Gang, replacements.Kept, Mapping[int, int]], label_values.Answer]
"""Finds the missing pods of a gang, given the grants of the others and which of their requests these have."""

MOVES = 16
"""Pods that are moved at most; each is one more search."""


def evened(
    fill: Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    first: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement:
    """Move the new pods of a placement out of domains in which kube-scheduler would refuse them, one by one.

    The placement stays as it is where that fails: kube-scheduler has the last word, and its refusal is learned.
    """
    answer, narrow = first, gang
    for _ in range(MOVES + 1):
        surplus = _surplus(room.topology, gang, kept, answer, held)
        if surplus is None:
            return answer
        moved, role, domain = surplus
        others = {rank: grant for rank, grant in enumerate(answer.grants) if rank != moved}
        left = room.copy()
        bulk.take_all(left, [grant for rank, grant in others.items() if rank not in kept])
        picks = {rank: pick for rank, pick in enumerate(answer.choices) if rank != moved}
        narrow = gangs.closed_to(narrow, {domain}, role)
        other = fill(left, narrow, others, picks)
        if isinstance(other, reasons.Rejection):
            break
        answer = other
    return first


def is_as_even(
    fleet: topologies.Topology,
    kept: replacements.Kept,
    other: placements.Placement,
    answer: placements.Placement,
    held: Iterable[holdings.Holding],
) -> bool:
    """Return whether kube-scheduler would bind the new pods of another placement, or those of an answer neither."""
    if not (kept and answer.gang.balances):
        return True
    others = list(held)

    def is_even(placement: placements.Placement) -> bool:
        return _surplus(fleet, answer.gang, kept, placement, others) is None

    return is_even(other) or not is_even(answer)


def _surplus(
    fleet: topologies.Topology,
    gang: gangs.Gang,
    kept: replacements.Kept,
    answer: placements.Placement,
    held: Sequence[holdings.Holding],
) -> tuple[int, str, str] | None:
    """Return rank, role and domain of a new pod that breaks a rule; None for none."""
    for rule in (rule for rule in gang.balances if (rule.skew or rule.most) and not rule.soft):
        level = fleet.tree.level_index(rule.level)
        if level is None:
            continue
        counts, new = closed_domains.pods_by_domain(gang, rule, held, fleet), {}
        most = closed_domains.most_in_one(rule, len(counts))
        for (rank, role, _), grant in zip(gang.ranks(), answer.grants, strict=False):
            vertex = int(fleet.tree.ancestor[level][grant.node])
            if rule.is_for(role.name) and vertex in counts:
                counts[vertex] += 1
                if rank not in kept:
                    new[vertex] = rank, role.name
        fullest = max(new, key=counts.__getitem__, default=None)
        if fullest is None:
            continue
        if 0 < rule.skew < counts[fullest] - min(counts.values()) or 0 < most < counts[fullest]:
            return *new[fullest], fleet.tree.names[fullest]
    return None
