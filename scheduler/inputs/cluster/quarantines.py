"""Tracks the objects that a scheduler replica has set aside after an exception, and when it will retry them.

A quarantine lasts across the replica's leadership terms.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.common.apiserver import backoffs

GANGS, ALL_GANGS, HISTORY = "gangs", "all-gangs", "history"
"""The suspects that are no watched kind: a gang, all gangs of a namespace, and what earlier leaders have learned."""

CHANGED_OBJECT_BACKOFF = backoffs.Backoff(5.0, 600.0)
"""The pause before a changed object is tried again. An object that keeps changing must not keep ending terms."""

UNCHANGED_OBJECT_BACKOFF = backoffs.Backoff(120.0, 6 * 3600.0)
"""The same for an unchanged object. The exception may have depended on a state that has passed."""

NAMESPACE_QUARANTINE_THRESHOLD = 10
"""So many gangs that fail at one line quarantine their namespace. A sweep would otherwise cost a term for each job."""

BACKOFF_RESET_S = 86_400.0
"""The pauses start afresh after this long without a failure."""


class Suspect(NamedTuple):
    """An object that may have caused an exception.

    `kind` is a kind in the informer store, or one of the three above.
    """

    kind: str
    namespace: str = ""
    name: str = ""

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}".strip("/")


class Failure(NamedTuple):
    """An exception. `site` has its type and line, and `suspects` begins with the likeliest."""

    site: str
    suspects: Sequence[Suspect]
    at: float


@dataclass(slots=True)
class QuarantineEntry:
    """Why an object is quarantined.

    Attributes
    ----------
    state : object
        What the first review saw of the object. It is empty if the object did not exist.
    is_ignored : bool
        A gang failed even in quarantine, so its plan is not recovered and its tenant not charged.
    """

    failure: Failure
    state: object = None
    is_ignored: bool = False


@dataclass(slots=True, eq=False)
class Quarantine:
    """The quarantined objects. Whoever adds or releases one must begin a new term with a new cache."""

    entries: dict[Suspect, QuarantineEntry] = field(default_factory=dict)
    _failures: Counter[Suspect] = field(default_factory=Counter)
    _failed_at: float = 0.0

    def exception_behind_quarantine(self, kind: str, namespace: str = "", name: str = "") -> str:
        """Return the type and source line of the exception for which an object is quarantined, or "" if it is not."""
        entry = self.entries.get(Suspect(kind, namespace, name)) if self.entries else None
        return entry.failure.site if entry else ""

    def is_gang_ignored(self, namespace: str, gang: str) -> bool:
        """Return whether a gang caused an exception even in quarantine, so that Muster skips it altogether.

        It is then neither recovered nor charged.
        """
        entry = self.entries.get(Suspect(GANGS, namespace, gang))
        return entry is not None and entry.is_ignored

    def quarantine_likeliest_suspect(self, failure: Failure) -> Suspect | None:
        """Exclude from scheduling the object that most likely caused an exception. Return it, or None if none is left.

        A gang that is already quarantined becomes ignored altogether. If many gangs of a namespace fail at the same
        line, all its gangs are quarantined. If a gang turns out to be the cause, the last suspect is released.
        """
        if failure.at > self._failed_at + BACKOFF_RESET_S:
            self._failures = Counter(self.entries.keys())
        self._failed_at = failure.at
        left = (each for each in failure.suspects if each not in self.entries or self._can_escalate_to_ignoring(each))
        if chosen := self._find_gang_common_to_last_failures(failure):
            self.release(next(reversed(self.entries)))  # The last quarantine has not helped.
        elif (chosen := next(left, None)) is None:
            return None
        if chosen in self.entries:
            self.entries[chosen].is_ignored = True
            return chosen
        same_site = self._suspects_by_exception().get(failure.site, ())
        alike = sum(each.kind == chosen.kind and each.namespace == chosen.namespace for each in same_site)
        if (
            chosen.kind == GANGS
            and alike >= NAMESPACE_QUARANTINE_THRESHOLD
            and not self.exception_behind_quarantine(ALL_GANGS, chosen.namespace)
        ):
            chosen = Suspect(ALL_GANGS, chosen.namespace)
        self.entries[chosen] = QuarantineEntry(failure)
        self._failures[chosen] += 1
        return chosen

    def prune_and_list_due_retries(self, get_object_state: Callable[[Suspect], object], now: float) -> list[Suspect]:
        """Drop the entries of deleted gangs, and return the quarantined objects that are due for a retry.

        Of the unchanged objects that failed at the same source line, only one is retried first. If it fails again, the
        others wait with it.
        """
        due = []
        for suspect, entry in list(self.entries.items()):
            state = get_object_state(suspect)
            if entry.state is None:
                entry.state = state
            elif suspect.kind == GANGS and entry.state and not state:
                del self.entries[suspect], self._failures[suspect]
            elif state != entry.state and now >= entry.failure.at + CHANGED_OBJECT_BACKOFF.pause_s(
                self._failures[suspect]
            ):
                due.append(suspect)
        for several in self._suspects_by_exception().values():
            failures = 1 + sum(self._failures[each] - 1 for each in several)
            if now >= self.entries[several[-1]].failure.at + UNCHANGED_OBJECT_BACKOFF.pause_s(failures):
                due.append(several[0])
        return list(dict.fromkeys(due))

    def release(self, suspect: Suspect) -> None:
        self.entries.pop(suspect, None)

    def _can_escalate_to_ignoring(self, suspect: Suspect) -> bool:
        """Return whether a quarantined object is a gang that is not yet ignored, the last resort if it still fails."""
        return suspect.kind == GANGS and not self.entries[suspect].is_ignored

    def _find_gang_common_to_last_failures(self, failure: Failure) -> Suspect | None:
        """If the last quarantine has not prevented the same exception, return a gang that is suspected in both.

        A gang that fails on every node would otherwise get them all quarantined.
        """
        last = next(reversed(self.entries), None)
        if (
            last is None
            or last.kind in (GANGS, ALL_GANGS)
            or (before := self.entries[last].failure).site != failure.site
        ):
            return None
        for each in failure.suspects:
            if each.kind == GANGS and each in before.suspects and each not in self.entries:
                return each
        return None

    def _suspects_by_exception(self) -> dict[str, list[Suspect]]:
        found: dict[str, list[Suspect]] = {}
        for suspect, entry in self.entries.items():
            found.setdefault(entry.failure.site, []).append(suspect)
        return found
