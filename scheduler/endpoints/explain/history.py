"""A bounded in-memory history of the leader's recent decisions about each gang."""

import datetime
import functools
import itertools
import pickle
import time
import zlib
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any, NamedTuple

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.messages import audiences, gang_messages, notice_messages, refusal_messages
from scheduler.controller.writer import leader_listeners, timelines
from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.endpoints.explain import answer_types, callers
from scheduler.inputs.workloads import observed_gangs

GANGS = 2000
"""The maximum number of gangs in the history. The least recently updated gang is dropped first."""

EACH = 16
"""The maximum number of entries per gang."""

type _Roles = tuple[gangs.Role, ...]


@dataclass(frozen=True, slots=True)
class Entry:
    """One decision or outcome in a gang's history. `words` is a function if the text may name another team."""

    at: datetime.datetime
    what: str
    words: str | Callable[[callers.Caller], str]
    because: str = ""

    def text(self, caller: callers.Caller = callers.ADMINISTRATOR) -> str:
        return self.words if isinstance(self.words, str) else self.words(caller)

    def told(self, caller: callers.Caller) -> answer_types.Told:
        """Return the entry with the names that the caller may see."""
        at = timestamp(self.at.timestamp())
        return answer_types.Told(at=at, what=self.what, text=self.text(caller), because=caller.trigger(self.because))


class _Ended(NamedTuple):
    """A gang that has ended. Many gangs share their roles; `packed` has the rest of the description, and the entries."""

    identity: observed_gangs.Identity
    roles: _Roles
    packed: bytes


def utc() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


@dataclass(slots=True, eq=False)
class History(leader_listeners.Listener):
    """Records the scheduler's decisions per gang. A gang's entries outlive it until newer gangs displace them.

    When a gang ends, its entries move from `_entries` to `_ended`. There they are compressed with the first ended gang
    as the dictionary, since gangs differ in little more than names and times. A gang shrinks as its pods succeed, so
    `_largest` has the roles of each running gang at its largest.
    """

    now: Callable[[], datetime.datetime] = utc
    _entries: OrderedDict[str, tuple[Entry, ...]] = field(default_factory=OrderedDict)
    _ended: dict[str, _Ended] = field(default_factory=dict)
    _largest: dict[str, _Roles] = field(default_factory=dict)
    _dictionary: bytes = field(default=b"", init=False)

    def of(self, key: str) -> tuple[Entry, ...]:
        """Return what happened to a gang, oldest first."""
        earlier = self._unpack(key)[0] if key in self._ended else ()
        return (*earlier, *self._entries.get(key, ()))[-EACH:]

    def gangs(self) -> Iterator[str]:
        """Yield the keys of all gangs in the history."""
        yield from self._entries

    def latest(self, most: int, is_shown: Callable[[str], bool] | None = None) -> list[tuple[str, Entry]]:
        """Return the `most` newest entries as (gang key, entry), newest first. `is_shown` filters by gang key."""
        keys = list(itertools.islice(filter(is_shown or bool, reversed(self._entries)), most))
        entries = [(key, entry) for key in keys for entry in self.of(key)]
        return sorted(entries, key=lambda pair: pair[1].at, reverse=True)[:most]

    def ended_identities(self) -> list[observed_gangs.Identity]:
        """Return the finished and evicted gangs, the one with the newest entry first."""
        return [self._ended[key].identity for key in reversed(self._entries) if key in self._ended]

    def has_ended(self, key: str) -> bool:
        return key in self._ended

    def ended_gang(self, key: str) -> observed_gangs.ObservedGang:
        """Return the stored description of one of `ended_identities`."""
        _, workload, rest = self._unpack(key)
        return replace(workload, gang=gangs.Gang(roles=self._ended[key].roles, **rest) if rest else None)

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        """Add each action that the scheduler decided on, such as a start or an eviction, to the history of its gang."""
        for effect in follows:
            if isinstance(effect, effects.Start | effects.Refill):
                before = self._largest.get(effect.gang.name, ()) if isinstance(effect, effects.Refill) else ()
                self._largest[effect.gang.name] = max(effect.gang.roles, before, key=_pods)
            if isinstance(effect, effects.Refill) and not (effect.ranks or effect.shrunk):
                continue  # some pods finished, and the others keep their devices
            self._note(effect.gang.name, Entry(self.now(), type(effect).__name__, _words(effect), effect.because))

    def written(self, timeline: timelines.Timeline, seconds: float) -> None:
        """Record that all pods of a gang were ungated."""
        self._note(
            timeline.key,
            Entry(self.now(), "Released", f"all pods ungated {seconds:.3f} s after the last one was created"),
        )

    def failed(self, timeline: timelines.Timeline, problem: str) -> None:
        """Add to a gang's history that writing its placement to the API server failed and was rolled back."""
        self._note(timeline.key, Entry(self.now(), "RolledBack", problem))

    def ended(self, timeline: timelines.Timeline) -> None:
        """Record the end of a gang that has a history, and store its description for later queries."""
        largest = self._largest.pop(timeline.key, ())
        if timeline.workload is None or timeline.key not in self._entries:
            return
        last = self.of(timeline.key)[-1].what
        if last == effects.Wait.__name__ and not timeline.workload.members:
            return  # it never had a pod, and Kueue will request the admission check again
        if not ends_with_eviction(self._entries[timeline.key]):
            self._note(timeline.key, Entry(self.now(), "Ended", _after(timeline)))
        self._pack(timeline.key, timeline.workload, largest)

    def _pack(self, key: str, workload: observed_gangs.ObservedGang, largest: _Roles) -> None:
        gang = workload.gang
        rest = {each.name: getattr(gang, each.name) for each in fields(gang) if each.init} if gang else {}
        roles = _shared(max(rest.pop("roles", ()), largest, key=_pods))
        content = pickle.dumps(
            (self.of(key), replace(workload, gang=None, members=(), error=None, hold_cause=None), rest)
        )
        self._dictionary = self._dictionary or content
        packer = zlib.compressobj(zdict=self._dictionary)
        self._ended[key] = _Ended(workload.identity, roles, packer.compress(content) + packer.flush())
        self._entries[key] = ()

    def _unpack(self, key: str) -> tuple[tuple[Entry, ...], observed_gangs.ObservedGang, dict[str, Any]]:
        """Return an ended gang's entries, its description without the `Gang`, and that one's fields except the roles."""
        content = zlib.decompressobj(zdict=self._dictionary).decompress(self._ended[key].packed)
        entries, workload, rest = pickle.loads(content)
        return entries, workload, rest

    def _note(self, key: str, entry: Entry) -> None:
        self._entries[key] = (*self._entries.get(key, ()), entry)[-EACH:]  # even an empty deque takes 700 bytes
        self._entries.move_to_end(key)
        if len(self._entries) > GANGS:
            oldest, _ = self._entries.popitem(last=False)
            self._ended.pop(oldest, None)
            self._largest.pop(oldest, None)


def ends_with_eviction(entries: Sequence[Entry]) -> bool:
    """Return whether a gang has done nothing but wait since an eviction, which queues it again at once."""
    return [entry.what for entry in entries if entry.what != effects.Wait.__name__][-1:] == [effects.Evict.__name__]


def _pods(roles: Sequence[gangs.Role]) -> int:
    return sum(role.count for role in roles)


@functools.lru_cache(maxsize=256)
def _shared(value: Hashable) -> Any:
    """Intern a value: return the cached instance that equals it."""
    return value


def _after(timeline: timelines.Timeline) -> str:
    """Return the history text for a finished gang, with its run time if this leader started it."""
    phases = {pod.phase for pod in timeline.last_pods if not pod.deleting}  # A deleted pod may exit with any code.
    outcome = (
        "a pod has failed"
        if "Failed" in phases
        else "its pods have succeeded"
        if phases == {"Succeeded"}
        else "its pods are gone"
    )
    if timeline.written is None:
        return outcome
    minutes, seconds = divmod(int(time.monotonic() - timeline.written), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{outcome}; it ran for {hours}:{minutes:02}:{seconds:02} (h:mm:ss)"


def text(effect: effects.Effect, caller: callers.Caller = callers.ADMINISTRATOR) -> str:
    """Describe a scheduling action, such as a start, wait or eviction, in a sentence for the gang's history."""
    words = _words(effect)
    return words if isinstance(words, str) else words(caller)


def _words(effect: effects.Effect) -> str | Callable[[callers.Caller], str]:
    """Word an action as far as all readers get the same text. The result keeps no gang and no placement alive."""
    match effect:
        case effects.Start(_, placement):
            return gang_messages.placed(placement)
        case effects.Refill(_, placement, shrunk=effects.Eviction() as reason):
            return functools.partial(_for_whom, gang_messages.shrunk(reason, len(placement.grants)), effect.by)
        case effects.Refill(_, placement, ranks):
            return f"{len(ranks)} more {'pod' if len(ranks) == 1 else 'pods'}; now {gang_messages.placed(placement)}"
        case effects.Wait(gang, rejection) | effects.Reject(gang, rejection):
            own = audiences.Audience(gang.name.partition("/")[0], (gang.tenant,))
            is_own = own.rejection(rejection) == rejection and not rejection.message_argument_of_cause("Note", "text")
            return refusal_messages.text(rejection) if is_own else functools.partial(_refused, rejection)
        case effects.Evict(_, placement, reason, _, lost_gpu_s, spared):
            was_chosen = not (effect.by and effect.by.lost_stages)
            why = gang_messages.why_evicted(reason, lost_gpu_s if was_chosen else 0, spared)
            if reason is effects.Eviction.RESERVED:
                return functools.partial(_for_reservation, why, effect.detail, _describe_devices(placement), effect.by)
            return functools.partial(
                _for_whom, f"{_with_detail(why, effect.detail)}; it held {_describe_devices(placement)}", effect.by
            )
        case effects.EvictPods(_, pods, reason, _, detail):
            deleted = reasons.format_count(len(pods), "pod was deleted", "pods were deleted")
            return f"{deleted}: {_with_detail(gang_messages.why_evicted(reason, 0), detail)}"
        case effects.Notice(_, reason, left_s, _, by):
            return functools.partial(_notice, reason, left_s, by)
        case effects.NoticeWithdrawn():
            return notice_messages.WITHDRAWN
        case effects.Expire(_, placement):
            return f"the pods were not created in time; it held {_describe_devices(placement)}"
        case effects.Conflict(_, detail):
            return detail


def _refused(rejection: reasons.Rejection, caller: callers.Caller) -> str:
    return refusal_messages.text(caller.rejection(rejection))


def _for_whom(text: str, by: effects.Claimant | None, caller: callers.Caller) -> str:
    if by is None or caller.knows(by):
        return text + gang_messages.for_whom(by)
    return f"{text}; evicted for {caller.claimant(by)}{gang_messages.why_this_victim(by)}"


def _notice(reason: effects.Eviction, left_s: float, by: effects.Claimant | None, caller: callers.Caller) -> str:
    for_whom = notice_messages.claimant(by) if by is None or caller.knows(by) else caller.claimant(by)
    return notice_messages.describe(reason, left_s, for_whom)


def _for_reservation(
    why: str, name: str, reserved_devices: str, by: effects.Claimant | None, caller: callers.Caller
) -> str:
    named = f"Reservation {name}" if by is None or caller.knows(by) else ""
    return _for_whom(f"{_with_detail(why, named)}; it held {reserved_devices}", by, caller)


def _with_detail(why: str, detail: str) -> str:
    return f"{why} ({detail})" if detail else why


def _describe_devices(placement: placements.Placement) -> str:
    return f"the devices of {reasons.format_count(len(placement.grants), 'pod')} in {placement.domain_description}"
