"""The phases of a gang, each with its timers. `reconcile` chooses the phase and runs its step.

Times are by the loop's clock, and None while a timer does not run.
"""

import math
from dataclasses import dataclass, field

from scheduler.objects.pods import Pod
from scheduler.workloads import observed_gangs


@dataclass(slots=True)
class Phase:
    """Where a gang is in its life cycle."""

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        """Stop the timers whose cause is gone."""


class New(Phase):
    """Complete, and unknown to the machine: it is adopted or submitted."""


class Queued(Phase):
    """Complete, and waiting for capacity."""


class Reserved(Phase):
    """Complete, with devices and without a plan."""


class Writing(Phase):
    """Complete, and its plan is being written."""


class Running(Phase):
    """Complete, with a plan. Until its pods have nodes it also has a `Binding`."""


@dataclass(slots=True)
class Degraded(Phase):
    """A phase in which a gang can't be planned as it is. The timer runs on from one such phase to the next."""

    incomplete_since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        if workload.complete:
            self.incomplete_since = None

    def start_incomplete(self, now: float) -> float:
        """Start that timer unless it runs, and return its start."""
        if self.incomplete_since is None:
            self.incomplete_since = now
        return self.incomplete_since


class Incomplete(Degraded):
    """Pods, claims or volumes are missing, or a hold applies."""


class Terminating(Degraded):
    """All pods are being deleted, and no replacements are expected."""


@dataclass(slots=True)
class Invalid(Degraded):
    """It contradicts itself, or names an object that does not exist; `since` runs while that object may still appear."""

    since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        Degraded.observe(self, workload)
        self.since = self.since if workload.problem else None

    def start(self, now: float) -> float:
        """Start `since` unless it runs, and return it."""
        self.since = now if self.since is None else self.since
        return self.since


@dataclass(slots=True)
class Vanished(Degraded):
    """No pod is alive; `since` runs while replacements may still come."""

    since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        Degraded.observe(self, workload)
        self.since = None if workload.members else self.since

    def start(self, now: float) -> float:
        """Start `since` unless it runs, and return it."""
        self.since = now if self.since is None else self.since
        return self.since


# Timers that outlast a phase: a gang may lose a pod, and so become incomplete, while any of these runs.


@dataclass(slots=True)
class Binding:
    """Exists from the ungating of a plan's pods until all of them are bound.

    Attributes
    ----------
    unexplained_since : float
        Since when no cause is known for which they are not bound; infinite while there is one.
    stranded_since : dict of UID to float
        Since when pods are pinned to nodes that do not take them.
    """

    ungated_at: float
    unexplained_since: float = -math.inf
    stranded_since: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True)
class Startup:
    """Bound pods that have not started: since when some lack their driver (infinite for none), and each its sandbox.

    `partial_since` says since when they wait for replacements of pods that did not get their devices from a plugin.
    `planned` has the pods of such a plan as they were last seen, by UID: a controller may delete a rejected one at once.
    `bound_at` says when each of them came to its node.
    """

    driverless_since: float = math.inf
    preparing_since: dict[str, float] = field(default_factory=dict)
    partial_since: float = math.inf
    planned: dict[str, Pod] = field(default_factory=dict)
    bound_at: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True)
class Recovery:
    """A gang that has lost pods.

    Attributes
    ----------
    unplaced_since : float or None
        Since when replacements exist and can't have the devices of the lost pods.
    below_minimum_since : float or None
        Since when it is below its minimum, if it has a grace period.
    grace_until : float
        When that period ends.
    """

    unplaced_since: float | None = None
    below_minimum_since: float | None = None
    grace_until: float = -math.inf

    def start_unplaced(self, now: float) -> float:
        """Start `unplaced_since` unless it runs, and return it."""
        if self.unplaced_since is None:
            self.unplaced_since = now
        return self.unplaced_since

    def start_grace(self, grace_s: float, now: float) -> None:
        """Start the grace period unless it runs; its length may change."""
        if self.below_minimum_since is None:
            self.below_minimum_since = now
        self.grace_until = self.below_minimum_since + grace_s

    def stop_grace(self) -> None:
        """End the grace period."""
        self.below_minimum_since, self.grace_until = None, -math.inf
