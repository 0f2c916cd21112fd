"""Caches the result of `recognition.recognize` until one of its inputs changes.

Recognition is a pure function of a gang's pods and the results of its lookups. A derivation records both, and is reused
if the pods are unchanged and every lookup still returns the same result. No invalidation is needed, so a missed wake-up
cannot leave a gang stale, and new operators and node rules are covered automatically.

Ungating or binding a pod counts as a change, because ranks, minimums and stages depend on which pods have started.
"""

import dataclasses
import functools
import operator
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, recognition

type Lookup = Any
"""A data source passed to `recognition.recognize`: either `gang_specs.Objects` or a function.

Each call must return a value that is never mutated, or raise ValueError.
"""

_without_status = operator.attrgetter(
    *(each.name for each in dataclasses.fields(pods.Pod) if each.name not in pods.STATUS)
)


class _Read(NamedTuple):
    """One recorded lookup call and its result. `lookup` is the lookup's position among the arguments."""

    lookup: int
    method: str
    args: tuple[Any, ...]
    answer: object


class _RecordedObjects(gang_specs.Objects):
    """A proxy for the read-only cluster view that records calls to every public method, even ones added in the future."""

    def __init__(self, recording: Callable[[str], Callable[..., Any]]) -> None:
        self._recording = functools.cache(recording)

    def __getattribute__(self, name: str) -> Any:
        return super().__getattribute__(name) if name.startswith("_") else self._recording(name)


@dataclass(frozen=True, slots=True, eq=False)
class Derivation:
    """The gangs derived from a set of pods, cached with the pods and cluster lookups that they depend on."""

    identity: observed_gangs.Identity
    members: Sequence[pods.Pod]
    reads: Sequence[_Read]
    stages: tuple[observed_gangs.ObservedGang, ...]


def recognize(
    cache: dict[str, Derivation], identity: observed_gangs.Identity, members: Sequence[pods.Pod], *lookups: Lookup
) -> tuple[observed_gangs.ObservedGang, ...]:
    """Derive the gangs that a workload's pods form, one per startup stage, or reuse the cached result.

    A cached result is valid while the pods and the cluster lookups are unchanged. The caller evicts entries.
    """
    before = cache.get(identity.key)
    derived = (before and reuse(before, identity, members, lookups)) or derive(identity, members, lookups)
    cache[identity.key] = derived
    return derived.stages


def derive(identity: observed_gangs.Identity, members: Sequence[pods.Pod], lookups: Sequence[Lookup]) -> Derivation:
    """Derive the gangs that the pods form, and record each distinct cluster lookup so that the result can be cached."""
    reads: dict[Hashable, _Read] = {}

    def recording(position: int, method: str) -> Callable[..., Any]:
        lookup = getattr(lookups[position], method)

        def call(*args: Any) -> Any:
            key = position, method, *[arg if isinstance(arg, str) else id(arg) for arg in args]  # pods are unhashable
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
    """Return the cached gangs with their pods' current status, or None if anything they were derived from has changed.

    The recorded cluster lookups are replayed in their original order, stopping at the first different result. They
    therefore get only calls that deriving the gangs again would make, and renew their subscriptions in the same way.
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
    """Return the pod fields that its gang is derived from. Status only matters once the pod is finished or terminating."""
    return pod if pod.finished or pod.deleting else _without_status(pod)


def _answer(lookup: Lookup, args: tuple[Any, ...]) -> object:
    try:
        return lookup(*args)
    except ValueError as error:
        return _comparable(error)


def _comparable(error: ValueError) -> object:
    """Convert an exception to a comparable value that does not keep its traceback alive."""
    return type(error), error.args, vars(error)
