"""Released members of `TrackedGang`: fields that moved into its phase or status, and simple setters."""

import math
from collections import ChainMap
from typing import Any

from scheduler.compat import record_views
from scheduler.controller.lifecycle import gang_phases
from scheduler.controller.lifecycle.detectors import unstartable_pods
from scheduler.controller.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.controller.messages import wording


def _field(part: str, name: str, default: Any = None, kind: type[Any] = object, start: Any = None) -> property:
    """Return a property that forwards to `gang.<part>.<name>`.

    If the part is not an instance of `kind`, a read returns `default`, and a write first enters the phase `start`, if
    given.
    """

    def read(gang: TrackedGang) -> Any:
        own = getattr(gang, part)
        return getattr(own, name) if isinstance(own, kind) else default

    def write(gang: TrackedGang, value: Any) -> None:
        if value != default and start and not isinstance(getattr(gang, part), kind):
            gang.enter(start)
        if isinstance(getattr(gang, part), kind):
            setattr(getattr(gang, part), name, value)

    return property(read, write)


def _set_driverless(gang: TrackedGang, at: float) -> None:
    gang.since(unstartable_pods.TIMER, False, at)
    gang.since(unstartable_pods.TIMER, at < math.inf, at)


def _release(gang: TrackedGang, at: float | None) -> None:
    gang.binding = None if at is None else gang_phases.Binding(at)


incomplete_since = _field("phase", "incomplete_since", None, gang_phases.Degraded, gang_phases.Incomplete)
unserved_since = _field("phase", "since", None, gang_phases.Invalid, gang_phases.Invalid)
gone_since = _field("phase", "since", None, gang_phases.Vanished, gang_phases.Vanished)
released_at = property(lambda gang: gang.binding and gang.binding.ungated_at, _release)
unexplained_since = _field("binding", "unexplained_since", -math.inf, gang_phases.Binding)
stranded_since = _field("binding", "stranded_since", {}, gang_phases.Binding)
unplaced_since = _field("recovery", "unplaced_since")
stale_since = _field("recovery", "below_minimum_since")
grace_until = _field("recovery", "grace_until")
driverless_since = property(lambda gang: gang._timers.get(unstartable_pods.TIMER, math.inf), _set_driverless)
preparing_since = _field("startup", "preparing_since")
said = _field("status", "message")
said_of = _field("status", "message_pods")
told_of_wait = _field("status", "wait_event_pods")
follows_bound = _field("status", "tracks_startup")
announced = _field("status", "announced")
recorded = _field("status", "recorded")
reason = _field("status", "reason")
offer = _field("status", "offer")
shown_at = _field("status", "conditions_at")
avoided = property(
    lambda gang: wording.suffix(gang.status.avoided),
    lambda gang, text: setattr(gang.status, "avoided", wording.note(text)),
)
tried_at = _field("status", "retry_at")
growth = _field("status", "growth")


def has_told_of_wait(gang: TrackedGang) -> None:
    gang.status.wait_event_pods = frozenset(gang.uids)


def has_said_of_bound(gang: TrackedGang) -> None:
    gang.status.tracks_startup = bool(gang.status.message)


def gives_reason(gang: TrackedGang, reason: str, offer: Any = None) -> None:
    gang.status.reason, gang.status.offer = reason, offer


def misses_pods(gang: TrackedGang, now: float) -> float:
    phase = gang.phase if isinstance(gang.phase, gang_phases.Degraded) else gang.enter(gang_phases.Incomplete)
    return phase.start_incomplete(now)


def misses_objects(gang: TrackedGang, now: float) -> float:
    return gang.enter(gang_phases.Invalid).start(now)


def vanishes(gang: TrackedGang, now: float) -> float:
    return gang.enter(gang_phases.Vanished).start(now)


def misses_places(gang: TrackedGang, now: float) -> float:
    return gang.recovery.start_unplaced(now)


def is_stale(gang: TrackedGang, grace_s: float, now: float) -> None:
    gang.recovery.start_grace(grace_s, now)


def needs_no_grace(gang: TrackedGang) -> None:
    gang.recovery.stop_grace()


def lacks_driver(gang: TrackedGang, lacks: bool, now: float) -> float:
    return gang.since(unstartable_pods.TIMER, lacks, now)


def prepares(gang: TrackedGang, now: float, patience_s: float) -> float:
    before = gang.startup.preparing_since
    since = gang.startup.preparing_since = {pod.uid: before.get(pod.uid, now) for pod in gang.pods if pod.unprepared}
    return min((at + patience_s for at in since.values() if at + patience_s > now), default=math.inf)


def strands(gang: Any, uids: list[str], now: float) -> None:
    gang.stranded_since = {uid: gang.stranded_since.get(uid, now) for uid in uids}


def explained(gang: Any, known: bool, now: float) -> None:
    gang.unexplained_since = math.inf if known else min(gang.unexplained_since, now)


def completed(gang: TrackedGang, at: float) -> bool:
    if first := gang.complete_at is None:
        gang.complete_at = at
    return first


def waits_for_lost(gang: TrackedGang, submitted: bool) -> bool:
    gang.lacks = submitted and gang.complete_at is not None
    return gang.lacks


def avoids(gang: Any, nodes: str, tried_at: float) -> None:
    gang.avoided, gang.tried_at = nodes, tried_at


def _assigns(name: str) -> Any:
    """Return a method that assigns its only argument to a field."""

    def assign(gang: TrackedGang, *given: Any, **named: Any) -> None:
        [value] = *given, *named.values()
        setattr(gang, name, value)

    return assign


def runs_short(gang: TrackedGang) -> None:
    gang.lacks = True


def bound(gang: TrackedGang) -> None:
    gang.binding = None


may_grow, runs_for, holds, written_by = map(_assigns, ("growth", "promised", "placement", "task"))
ranks, loses_nodes, shows, is_late = map(_assigns, ("ranked", "nodeless", "shown_at", "stays_near"))


def _entries(owner: Any, gangs: dict[str, TrackedGang], name: str, unset: Any) -> record_views.Entries:
    """Present the field `name` of all tracked gangs as a dictionary. Entries for other keys are stored on `owner`."""
    others = vars(owner).setdefault(f"_untracked_{name}", {})

    def read(key: str) -> Any:
        value = getattr(gangs.get(key), name, unset)
        return others.get(key) if value is unset else value

    def write(key: str, value: Any) -> None:
        others.pop(key, None)
        if key in gangs:
            setattr(gangs[key], name, unset if value is None else value)
        elif value is not None:
            others[key] = value

    return record_views.Entries(ChainMap(gangs, others), read, write)


PLANNED = frozenset({State.WRITING, State.RUNNING})
hidden = record_views.as_property(lambda self: record_views.Keys(_entries(self, self.gangs, "hidden", False)))
late_since = record_views.as_property(lambda self: _entries(self, self.tracked, "late_since", None))
staying = record_views.as_property(lambda self: record_views.Keys(_entries(self, self.tracked, "spared", False)))
