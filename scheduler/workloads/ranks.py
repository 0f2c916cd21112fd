"""Which pod has which rank.

The first that applies to a pod counts: ``muster.dev/rank``; the index that its owner gave it; for pods without an index,
the rank that it was placed with; else the free ranks in the order of names, where w-2 comes before w-10. In a PodGroup,
more important pods and those that lead it come first. So the pod that comes in the place of a lost one gets its rank, and
no other pod moves.

Of several pods with one rank, one that has its place and stays counts: the Job controller deletes a duplicate that has no
node. Otherwise the newest counts, and one that is being deleted gives way to any other: controllers make the next pod
before the last one is gone. Two living pods on which the user wrote the same rank are refused. An index that no longer
has to run (a Job scaled down) gives its pod no rank. Gaps are ranks whose pod has still to come, and ranks of pods that
have succeeded: no other pod gets those.

A pod that runs has read its rank, and keeps it where a role before its own grows or shrinks (`kept`).
"""

import itertools
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, outlines

Order = tuple[bool, bool, str, str]

_NUMBER = re.compile(r"([0-9]+)")


def seated(
    slots: Sequence[int],
    numbered: bool,
    members: Iterable[outlines.IndexedPod],
    first: int,
    numbers: Sequence[int] = (),
) -> dict[int, pods.Pod]:
    """Seat the pods of a role; the answer is by position in the role, from 0 on.

    Parameters
    ----------
    slots : Sequence of int
        The role's indices, ascending.
    first : int
        Rank of the role's first pod in the gang, by which ``muster.dev/rank`` is counted.
    numbers : Sequence of int
        Rank within the role by position; () for the position itself.

    Raises
    ------
    BadInput
        A rank that the user wrote is none of the role's, or is written twice.
    """
    living = [seat for seat in members if not seat.pod.gone]
    places = {first + number: position for position, number in enumerate(numbers or range(len(slots)))}
    chosen = _by_written_rank(living, places)
    rest = [seat for seat in living if names.RANK not in seat.pod.annotations]
    if not numbered:
        return _filled(chosen, rest, places)
    positions = {slot: position for position, slot in enumerate(slots)}
    for seat in sorted(rest, key=_precedence):
        if seat.index in positions and not _has_written_rank(chosen.get(positions[seat.index])):
            chosen[positions[seat.index]] = seat.pod
    for among in {seat.among for seat in rest if seat.among}:
        own = {rank: position for rank, position in places.items() if slots[position] in among}
        chosen = _filled(chosen, [seat for seat in rest if seat.among == among], own)
    return chosen


def numbers_left(members: Iterable[pods.Pod], count: int) -> tuple[int, ...]:
    """Return the lowest ranks for so many pods of a role without indices, without those of pods that have succeeded."""
    done = {_planned(pod.annotations) for pod in members if outlines.has_succeeded(pod)}
    return tuple(itertools.islice((number for number in itertools.count() if number not in done), max(0, count)))


def as_released(
    role: Sequence[pods.Pod], gang: Sequence[pods.Pod], due: Sequence[int], every: Iterable[int]
) -> Sequence[int]:
    """Return the ranks by which the pods of a role are seated: those that are `due` to it, of `every` rank of its gang.

    Once another role has grown or shrunk, these would part the segments that run. The ranks then count that its pods were
    released with, and new pods get the free ones.
    """
    own, taken = ({_planned(pod.annotations) for pod in some if pod.released} - {-1} for some in (role, gang))
    if own == taken.intersection(due):
        return due
    free = (rank for rank in every if rank not in taken)
    ranks = sorted((*own, *itertools.islice(free, len(due) - len(own))))
    return ranks if len(ranks) == len(due) else due


def kept(stages: Sequence[observed_gangs.ObservedGang]) -> list[observed_gangs.ObservedGang]:
    """Return stages that count their ranks together, with those that their pods were released with.

    A new pod whose rank another one has gets the rank that this one would have, and so on. So it is free, it does not depend
    on which other new pods exist, and a replacement finds the rank of the pod that was lost.
    """
    members = [member for stage in stages for member in stage.members]
    had = {member.pod.uid: _planned(member.pod.annotations) for member in members if member.pod.released}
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
    """Order pods with one rank: the last is the one that counts."""
    stays = (pod.released or bool(pod.node)) and not (pod.deleting or pod.evicted)
    return not pod.deleting, stays, pod.created, pod.uid


def node_of_leader(members: Iterable[outlines.IndexedPod], index: int) -> str:
    """Return the node of the pod that has an index now, not of one before it that still ends; "" for none."""
    leaders = [seat.pod for seat in members if seat.index == index and not seat.pod.finished]
    return max(leaders, key=precedence).node if leaders else ""


def _precedence(seat: outlines.IndexedPod) -> Order:
    return precedence(seat.pod)


def written_rank(pod: pods.Pod) -> int | None:
    """Return the rank that the user wrote on a pod."""
    return outlines.written(pod.annotations.get(names.RANK), f"pod {pod.key}", f"metadata.annotations[{names.RANK}]", 0)


def _by_written_rank(living: Sequence[outlines.IndexedPod], places: Mapping[int, int]) -> dict[int, pods.Pod]:
    chosen: dict[int, pods.Pod] = {}
    for seat in sorted(living, key=_precedence):
        rank = written_rank(seat.pod)
        if rank is None:
            continue
        if rank not in places:
            raise _refused(
                seat.pod, f"is none of the role's {len(places)} ranks, {min(places)} to {max(places)}", "change it"
            )
        other = chosen.get(places[rank])
        if other is not None and not other.deleting:
            raise _refused(seat.pod, f"is that of pod {other.key} too", "write another rank on one of them")
        chosen[places[rank]] = seat.pod
    return chosen


def _has_written_rank(pod: pods.Pod | None) -> bool:
    return pod is not None and names.RANK in pod.annotations


def _refused(pod: pods.Pod, problem: str, remedy: str) -> bad_input.BadInput:
    field = f"metadata.annotations[{names.RANK}]"
    return bad_input.BadInput(
        problem, file=f"pod {pod.key}", field=field, value=pod.annotations[names.RANK], remedy=remedy
    )


def _filled(
    chosen: dict[int, pods.Pod], rest: Sequence[outlines.IndexedPod], places: Mapping[int, int]
) -> dict[int, pods.Pod]:
    """Seat pods without an index of their own: where they were placed before, else in order.

    Those that are being deleted come last: they keep a rank only while no other pod wants it.
    """
    for deleting in (False, True):
        waiting = []
        for seat in sorted((seat for seat in rest if seat.pod.deleting is deleting), key=_in_order):
            position = places.get(_planned(seat.pod.annotations))
            if position is not None and position not in chosen:
                chosen[position] = seat.pod
            else:
                waiting.append(seat.pod)
        free = [position for position in sorted(places.values()) if position not in chosen]
        if len(waiting) > len(free):  # the owner is scaled down, and deletes those first that have no node
            waiting.sort(key=lambda pod: not (pod.released or pod.node))
        chosen.update(zip(free, waiting, strict=False))
    return chosen


def _in_order(seat: outlines.IndexedPod) -> tuple[outlines.Turn, int, list[str | int], str]:
    """Order pods by their turn, then by index, then by name; owners that write no index put it there."""
    return seat.turn, -1 if seat.index is None else seat.index, by_numbers(seat.pod.name), seat.pod.name


def by_numbers(name: str) -> list[str | int]:
    """Order names so that w-2 comes before w-10."""
    parts = _NUMBER.split(name)  # every second is a number
    return [int(part) if place % 2 else part for place, part in enumerate(parts)]


def _planned(annotations: Mapping[str, str]) -> int:
    """Return the rank that the pod was placed with, -1 for none and for what users may have written there."""
    text = annotations.get(names.PLANNED_RANK, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 19 else -1
