"""The phases of a gang, each with its timers. `reconcile` chooses the phase and runs its step.

Times use the control loop's clock. A timer that is not running is None.
"""

import math
from dataclasses import dataclass, field

from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import observed_gangs


@dataclass(slots=True)
class Phase:
    """The base class for the phases of a gang's life cycle."""

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        """Reset the timers whose condition no longer holds in the newly observed state."""


class New(Phase):
    """All pods and claims of the gang exist, but it is neither queued nor counted as running yet."""


class Queued(Phase):
    """The gang is complete and waits for capacity."""


class Reserved(Phase):
    """The gang is complete and devices are reserved for it, but it has no plan yet."""


class Writing(Phase):
    """The gang's plan is being written to the API server."""


class Running(Phase):
    """All pods of the gang exist, and its claims are allocated and its pods ungated. They may not be bound yet."""


@dataclass(slots=True)
class Degraded(Phase):
    """The base class for phases in which a gang can't be planned. `incomplete_since` carries over between them."""

    incomplete_since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        if workload.complete:
            self.incomplete_since = None

    def start_incomplete(self, now: float) -> float:
        """Start timing how long the gang has been unable to be planned, unless that timer runs, and return its start."""
        if self.incomplete_since is None:
            self.incomplete_since = now
        return self.incomplete_since


class Incomplete(Degraded):
    """The phase of a gang that lacks pods, claims or volumes, or that a precondition keeps from being scheduled."""


class Terminating(Degraded):
    """All pods are being deleted, and no replacements are expected."""


@dataclass(slots=True)
class Invalid(Degraded):
    """The gang's spec is inconsistent or refers to a missing object. `since` times the wait for that object."""

    since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        Degraded.observe(self, workload)
        self.since = self.since if workload.problem else None

    def start(self, now: float) -> float:
        """Set `since` to `now` if it is unset, and return it."""
        self.since = now if self.since is None else self.since
        return self.since


@dataclass(slots=True)
class Vanished(Degraded):
    """The gang has no live pods. `since` times the wait for replacement pods."""

    since: float | None = None

    def observe(self, workload: observed_gangs.ObservedGang) -> None:
        Degraded.observe(self, workload)
        self.since = None if workload.members else self.since

    def start(self, now: float) -> float:
        """Set `since` to `now` if it is unset, and return it."""
        self.since = now if self.since is None else self.since
        return self.since


# Timers that outlast a phase: a gang may lose a pod, and so become incomplete, while any of these runs.


@dataclass(slots=True)
class Binding:
    """Timers for the period from ungating a plan's pods until all of them are bound.

    Attributes
    ----------
    unexplained_since : float
        Since when the pods have been unbound for no identifiable reason. Infinity while there is a reason.
    stranded_since : dict of UID to float
        Since when each pod has been pinned to a node that does not accept it.
    """

    ungated_at: float
    unexplained_since: float = -math.inf
    stranded_since: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True)
class Startup:
    """Timers for pods that are bound but have not started.

    Attributes
    ----------
    preparing_since : dict of UID to float
        Since when each pod has waited for its sandbox.
    partial_since : float
        Since when the gang has waited for replacements of pods that got no devices from a device plugin.
    planned : dict of UID to Pod
        The last seen version of each pod of a device plugin plan. A controller may delete a rejected pod at once.
    bound_at : dict of UID to float
        When each pod in `planned` was bound.
    """

    preparing_since: dict[str, float] = field(default_factory=dict)
    partial_since: float = math.inf
    was_drained: bool = field(default=False, init=False)  # under an earlier leader, which explains its missing pods
    planned: dict[str, Pod] = field(default_factory=dict)
    bound_at: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True)
class Recovery:
    """Timers for a gang that has lost pods.

    Attributes
    ----------
    unplaced_since : float or None
        Since when replacement pods have existed that can't reuse the devices of the lost pods.
    below_minimum_since : float or None
        Since when the gang has been below its minimum, if it has a grace period.
    grace_until : float
        When the grace period ends.
    subgroups_since : dict of str to float
        Since when each optional subgroup has been below its minimum.
    """

    unplaced_since: float | None = None
    below_minimum_since: float | None = None
    grace_until: float = -math.inf
    subgroups_since: dict[str, float] = field(default_factory=dict)

    def start_unplaced(self, now: float) -> float:
        """Start timing how long replacement pods have lacked devices, unless that timer runs, and return its start."""
        if self.unplaced_since is None:
            self.unplaced_since = now
        return self.unplaced_since

    def start_grace(self, grace_s: float, now: float) -> None:
        """Start the grace period if it is not running, and set its end to `grace_s` after its start."""
        if self.below_minimum_since is None:
            self.below_minimum_since = now
        self.grace_until = self.below_minimum_since + grace_s

    def stop_grace(self) -> None:
        self.below_minimum_since, self.grace_until = None, -math.inf
