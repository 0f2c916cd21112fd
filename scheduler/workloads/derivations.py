"""Runs `recognition.recognize` again only when one of its inputs has changed.

Recognition is a pure function of a gang's pods and of the answers that its lookups give. A derivation records both. It is reused
if the pods are the same and every lookup, called again, gives the same answer. Nothing has to invalidate it, so a missing
wake-up can't leave a gang stale, and new code in an operator or a node rule is covered without knowing of this module.

Ungating and binding a pod are real changes: ranks, minimums and stages depend on which pods have started.
"""

import dataclasses
import functools
import operator
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from scheduler.objects import pods
from scheduler.workloads import observed_gangs, outlines, recognition

Lookup = Any
"""An argument of `recognition.recognize` after the pods: `outlines.Objects`, or a function.

Each call of it returns a value that nobody changes, or raises ValueError.
"""

_without_status = operator.attrgetter(
    *(each.name for each in dataclasses.fields(pods.Pod) if each.name not in pods.STATUS)
)


class _Read(NamedTuple):
    """One call of a lookup, given by its position and the name of the method."""

    lookup: int
    method: str
    args: tuple[Any, ...]
    answer: object


class _RecordedObjects(outlines.Objects):
    """Has a recording function in the place of every method, also of those that are added later."""

    def __init__(self, recording: Callable[[str], Callable[..., Any]]) -> None:
        self._recording = functools.cache(recording)

    def __getattribute__(self, name: str) -> Any:
        return super().__getattribute__(name) if name.startswith("_") else self._recording(name)


@dataclass(frozen=True, slots=True, eq=False)
class Derivation:
    """The stages of a gang, with everything that they were derived from."""

    identity: observed_gangs.Identity
    members: Sequence[pods.Pod]
    reads: Sequence[_Read]
    stages: tuple[observed_gangs.ObservedGang, ...]


def recognize(
    cache: dict[str, Derivation], identity: observed_gangs.Identity, members: Sequence[pods.Pod], *lookups: Lookup
) -> tuple[observed_gangs.ObservedGang, ...]:
    """Return what `recognition.recognize` returns. The cache has one entry for each gang, which its owner removes."""
    before = cache.get(identity.key)
    derived = (before and reuse(before, identity, members, lookups)) or derive(identity, members, lookups)
    cache[identity.key] = derived
    return derived.stages


def derive(identity: observed_gangs.Identity, members: Sequence[pods.Pod], lookups: Sequence[Lookup]) -> Derivation:
    """Recognise a gang, and record each distinct call of a lookup in order."""
    reads: dict[Hashable, _Read] = {}

    def recording(position: int, method: str) -> Callable[..., Any]:
        lookup = getattr(lookups[position], method)

        def call(*args: Any) -> Any:
            key = position, method, *[arg if isinstance(arg, str) else id(arg) for arg in args]  # a pod has no hash
            try:
                answer = lookup(*args)
            except ValueError as error:
                reads.setdefault(key, _Read(position, method, args, _comparable(error)))
                raise
            if key not in reads:
                reads[key] = _Read(position, method, args, answer)
            return answer

        return call

    objects: Lookup = _RecordedObjects(functools.partial(recording, 0))
    functions = (recording(position, "__call__") for position in range(1, len(lookups)))
    stages = recognition.recognize(identity, members, objects, *functions)
    return Derivation(identity, members, tuple(reads.values()), stages)


def reuse(
    before: Derivation, identity: observed_gangs.Identity, members: Sequence[pods.Pod], lookups: Sequence[Lookup]
) -> Derivation | None:
    """Return a derivation with the present status of its pods; None if it is outdated.

    The lookups are called in their first order, and only up to the first other answer. So they are asked nothing that
    recognition would not ask, and they renew their wake-ups as they would for it.
    """
    if before.identity != identity or len(before.members) != len(members):
        return None
    updated = [(old, new) for old, new in zip(before.members, members, strict=True) if old is not new]
    if not all(_essence(old) == _essence(new) for old, new in updated):
        return None
    reads = before.reads
    if updated:
        newer = {id(old): new for old, new in updated}
        reads = [read._replace(args=tuple(newer.get(id(arg), arg) for arg in read.args)) for read in reads]
    if any(_answer(getattr(lookups[read.lookup], read.method), read.args) != read.answer for read in reads):
        return None
    if not updated:
        return before
    by_uid = {new.uid: new for _, new in updated}
    return Derivation(identity, members, reads, tuple(stage.with_progress(by_uid) for stage in before.stages))


def _essence(pod: pods.Pod) -> object:
    """Return what recognition may read of a pod: its status counts only once it ends."""
    return pod if pod.finished or pod.deleting else _without_status(pod)


def _answer(lookup: Lookup, args: tuple[Any, ...]) -> object:
    try:
        return lookup(*args)
    except ValueError as error:
        return _comparable(error)


def _comparable(error: ValueError) -> object:
    """Return an error as a value, without the frames of its traceback."""
    return type(error), error.args, vars(error)
