"""Assigns ranks to the pods of a gang.

A pod's rank comes from the first rule that applies: ``muster.dev/rank``, the index from its owner, the rank that it was
placed with, or the next free rank in natural name order (w-2 before w-10). In a PodGroup, higher-priority pods and
leaders come first. A replacement therefore gets the rank of the lost pod, and no other pod moves.

If several pods have the same rank, a placed pod that is not terminating wins, because the Job controller deletes
unbound duplicates. Otherwise the newest wins, and a terminating pod loses to any other, because controllers create
replacements early. Two active pods with the same user-set rank are an error. A pod whose index is no longer needed, as
in a scaled-down Job, gets no rank. The ranks of missing and succeeded pods stay unused.

A running pod has already read its rank, so it keeps it when an earlier role grows or shrinks (`kept`).
"""

import itertools
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs

type Order = tuple[bool, bool, str, str]

_NUMBER = re.compile(r"([0-9]+)")


def assign_positions(
    slots: Sequence[int],
    numbered: bool,
    members: Iterable[gang_specs.IndexedPod],
    first: int,
    numbers: Sequence[int] = (),
) -> dict[int, pods.Pod]:
    """Assign a role's unfinished pods to positions in the role, and return them keyed by zero-based position.

    Parameters
    ----------
    slots : Sequence of int
        The role's indexes, ascending.
    first : int
        The gang-wide rank of the role's first pod. ``muster.dev/rank`` is gang-wide.
    numbers : Sequence of int
        The rank within the role for each position. () means the position itself.

    Raises
    ------
    BadInput
        A user-set rank is outside the role's range or is duplicated.
    """
    living = [indexed for indexed in members if not indexed.pod.is_finished_or_abandoned]
    places = {first + number: position for position, number in enumerate(numbers or range(len(slots)))}
    chosen = _by_written_rank(living, places)
    rest = [indexed for indexed in living if names.RANK not in indexed.pod.annotations]
    if not numbered:
        return _filled(chosen, rest, places)
    positions = {slot: position for position, slot in enumerate(slots)}
    for indexed in sorted(rest, key=_precedence):
        if indexed.index in positions and not _has_written_rank(chosen.get(positions[indexed.index])):
            chosen[positions[indexed.index]] = indexed.pod
    for among in {indexed.among for indexed in rest if indexed.among}:
        own = {rank: position for rank, position in places.items() if slots[position] in among}
        chosen = _filled(chosen, [indexed for indexed in rest if indexed.among == among], own)
    return chosen


def numbers_left(members: Iterable[pods.Pod], count: int) -> tuple[int, ...]:
    """Return the lowest `count` ranks that no succeeded pod has used, for a role whose pods have no indexes."""
    done = {_planned(pod.annotations) for pod in members if gang_specs.has_succeeded(pod)}
    return tuple(itertools.islice((number for number in itertools.count() if number not in done), max(0, count)))


def as_ungated(
    role: Sequence[pods.Pod], gang: Sequence[pods.Pod], due: Sequence[int], every: Iterable[int]
) -> Sequence[int]:
    """Return the ranks to use for a role's pods: normally its nominal ranks `due`, out of the gang's ranks `every`.

    After another role has grown or shrunk, the nominal ranks would split running groups of co-located pods (segments).
    The ranks that the pods were ungated with are then used instead, and new pods get free ranks.
    """
    own, taken = ({_planned(pod.annotations) for pod in some if pod.ungated} - {-1} for some in (role, gang))
    if own == taken.intersection(due):
        return due
    free = (rank for rank in every if rank not in taken)
    ranks = sorted((*own, *itertools.islice(free, len(due) - len(own))))
    return ranks if len(ranks) == len(due) else due


def kept(stages: Sequence[observed_gangs.ObservedGang]) -> list[observed_gangs.ObservedGang]:
    """Renumber a workload's gangs that share a rank sequence, so that pods keep the ranks they were ungated with.

    If a new pod's rank is taken, it gets the nominal rank of the pod that holds it, and so on. That rank is free,
    does not depend on other new pods, and gives a replacement the rank of the lost pod.
    """
    members = [member for stage in stages for member in stage.members]
    had = {member.pod.uid: _planned(member.pod.annotations) for member in members if member.pod.ungated}
    moved = {had[each.pod.uid]: each.written_rank for each in members if had.get(each.pod.uid, -1) >= 0}
    if all(rank == instead for rank, instead in moved.items()):
        return list(stages)

    def numbered(member: observed_gangs.Member) -> observed_gangs.Member:
        rank = had.get(member.pod.uid, -1)
        if rank < 0:
            rank = member.written_rank
            while rank in moved and names.RANK not in member.pod.annotations:
                rank = moved.pop(rank)
        return replace(member, number=rank)

    return [replace(stage, members=tuple(map(numbered, stage.members))) for stage in stages]


def precedence(pod: pods.Pod) -> Order:
    """Return the sort key among pods with the same rank. The largest wins: not terminating, then placed, then newest."""
    stays = (pod.ungated or bool(pod.node)) and not (pod.deleting or pod.evicted)
    return not pod.deleting, stays, pod.created, pod.uid


def node_of_leader(members: Iterable[gang_specs.IndexedPod], index: int) -> str:
    """Return the node of the pod that currently has `index`, preferring a replacement over a terminating pod, or ""."""
    leaders = [indexed.pod for indexed in members if indexed.index == index and not indexed.pod.finished]
    return max(leaders, key=precedence).node if leaders else ""


def _precedence(indexed: gang_specs.IndexedPod) -> Order:
    return precedence(indexed.pod)


def written_rank(pod: pods.Pod) -> int | None:
    """Return the rank in a pod's user-set ``muster.dev/rank`` annotation, or None."""
    return gang_specs.written(
        pod.annotations.get(names.RANK), f"pod {pod.key}", f"metadata.annotations[{names.RANK}]", 0
    )


def _by_written_rank(living: Sequence[gang_specs.IndexedPod], places: Mapping[int, int]) -> dict[int, pods.Pod]:
    chosen: dict[int, pods.Pod] = {}
    for indexed in sorted(living, key=_precedence):
        rank = written_rank(indexed.pod)
        if rank is None:
            continue
        if rank not in places:
            raise _refused(
                indexed.pod,
                f"is not one of the role's {len(places)} ranks, {min(places)} to {max(places)}",
                "change it",
            )
        other = chosen.get(places[rank])
        if other is not None and not other.deleting:
            raise _refused(indexed.pod, f"is also the rank of pod {other.key}", "give one of the two pods another rank")
        chosen[places[rank]] = indexed.pod
    return chosen


def _has_written_rank(pod: pods.Pod | None) -> bool:
    return pod is not None and names.RANK in pod.annotations


def _refused(pod: pods.Pod, problem: str, remedy: str) -> bad_input.BadInput:
    field = f"metadata.annotations[{names.RANK}]"
    return bad_input.BadInput(
        problem, file=f"pod {pod.key}", field=field, value=pod.annotations[names.RANK], remedy=remedy
    )


def _filled(
    chosen: dict[int, pods.Pod], rest: Sequence[gang_specs.IndexedPod], places: Mapping[int, int]
) -> dict[int, pods.Pod]:
    """Add unindexed pods to `chosen`: at their previously planned rank if it is free, otherwise at the free ranks in order.

    Terminating pods come last, so they keep a rank only if no other pod needs it.
    """
    for deleting in (False, True):
        waiting = []
        for indexed in sorted((indexed for indexed in rest if indexed.pod.deleting is deleting), key=_in_order):
            position = places.get(_planned(indexed.pod.annotations))
            if position is not None and position not in chosen:
                chosen[position] = indexed.pod
            else:
                waiting.append(indexed.pod)
        free = [position for position in sorted(places.values()) if position not in chosen]
        if len(waiting) > len(free):  # the owner is scaling down, and deletes unbound pods first
            waiting.sort(key=lambda pod: not (pod.ungated or pod.node))
        chosen.update(zip(free, waiting, strict=False))
    return chosen


def _in_order(indexed: gang_specs.IndexedPod) -> tuple[gang_specs.Turn, int, list[str | int], str]:
    """Return the sort key for ranking a pod: precedence (`turn`, such as its priority), then index, then name.

    Names are in natural order, because they often contain an index.
    """
    return indexed.turn, -1 if indexed.index is None else indexed.index, by_numbers(indexed.pod.name), indexed.pod.name


def by_numbers(name: str) -> list[str | int]:
    """Return a natural sort key for a name, so that w-2 comes before w-10."""
    parts = _NUMBER.split(name)  # odd positions hold the numbers
    return [int(part) if place % 2 else part for place, part in enumerate(parts)]


def _planned(annotations: Mapping[str, str]) -> int:
    """Return the rank in the planned-rank annotation, or -1 if it is missing or malformed."""
    text = annotations.get(names.PLANNED_RANK, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 19 else -1
