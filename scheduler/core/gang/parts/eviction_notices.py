"""The running gangs that have notice of an eviction, and the gangs that wait for those notices to end."""

import math
from dataclasses import dataclass, field, replace

from scheduler.core.gang import effects
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots

PRECISION_S = 1.0
"""Checkpoints are reported in whole seconds, so one that follows a notice at once can seem this much older."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A notice of eviction, given at `since`. Unless the gang reports a checkpoint, it keeps running until `until`."""

    reason: effects.Eviction
    since: float
    until: float
    by: effects.Claimant | None = None

    def has_expired_or_checkpointed(self, last_checkpoint_at: float, now: float) -> bool:
        """Return whether the notice period is over, or the gang has written a checkpoint since it began."""
        return now >= self.until or last_checkpoint_at > self.since - PRECISION_S


@dataclass(frozen=True, slots=True)
class PostponedPreemption:
    """A preemption or move that waits for notices to end.

    Attributes
    ----------
    since, decided_at : float
        When the preemptor began to wait, which a change of victims does not reset, and when they were last chosen.
    victims : tuple of CandidateVictim
        Empty if the gang fits in what the victims of other gangs leave.
    grants : tuple of Grant
        What the preemptor and any moved gangs will take. Only valid during the scheduling pass that chose them.
    """

    since: float
    decided_at: float
    victims: tuple[victim_search.CandidateVictim, ...]
    grants: tuple[snapshots.Grant, ...]


@dataclass(slots=True, eq=False)
class Notices:
    """The notices of eviction, and the preemptions that wait for them.

    Apart from the methods here, only `handlers.notice_periods` changes this state.

    Attributes
    ----------
    given, announced : dict of gang name to Notice
        The notices in force, and as they were last emitted. The two are equal between events.
    postponed, from_earlier_passes : dict of gang name to PostponedPreemption
        By preemptor. Each scheduling pass moves all to `from_earlier_passes`, and decides them again.
    growing : dict of gang name to PostponedPreemption
        The same for running gangs that preempt for more pods. They are not queued, and repeat their request instead.
    restored : dict of gang name to float
        Until when a notice of an earlier leader stays without a reason.
    unchecked : set of str
        Gangs with a new placement, whose time limit and nodes have yet to be checked.
    check_at, pass_at : float
        When all running gangs have to be checked, and when a scheduling pass is needed.
    unconfirmed : set of str
        Idle gangs whose eviction waits for a fresh `ActivityChanged`, which the driver of the machine has to send.
    gets_readings : bool
        False in a copy that predicts: nobody sends it such events.
    may_use_terminating_until : float
        Until when any gang may start on the devices of terminating pods; see `events.EvictionRestored`.
    """

    given: dict[str, Notice] = field(default_factory=dict)
    announced: dict[str, Notice] = field(default_factory=dict)
    postponed: dict[str, PostponedPreemption] = field(default_factory=dict)
    from_earlier_passes: dict[str, PostponedPreemption] = field(default_factory=dict)
    growing: dict[str, PostponedPreemption] = field(default_factory=dict)
    restored: dict[str, float] = field(default_factory=dict)
    unchecked: set[str] = field(default_factory=set)
    check_at: float = math.inf
    pass_at: float = math.inf
    unconfirmed: set[str] = field(default_factory=set)
    gets_readings: bool = True
    may_use_terminating_until: float = -math.inf

    def copy(self) -> Notices:
        return replace(
            self,
            given=dict(self.given),
            announced=dict(self.announced),
            postponed=dict(self.postponed),
            from_earlier_passes=dict(self.from_earlier_passes),
            growing=dict(self.growing),
            restored=dict(self.restored),
            unchecked=set(self.unchecked),
            unconfirmed=set(self.unconfirmed),
        )

    def victims_of_postponed_preemptions(self) -> dict[str, victim_search.CandidateVictim]:
        """Return, by name, the running gangs that queued gangs will preempt once the notice periods are over."""
        return {victim.gang.name: victim for each in self.postponed.values() for victim in each.victims}

    def stop_awaiting_gpu_activity_reading(self, name: str) -> bool:
        """Record that a gang's GPU activity was measured again, and return whether an eviction was waiting for that."""
        was_awaited = name in self.unconfirmed
        self.unconfirmed.discard(name)
        return was_awaited

    def assume_idle_gangs_stay_idle(self, now: float) -> None:
        """Stop waiting for fresh measurements before idle gangs are evicted. This is for copies that make forecasts."""
        self.gets_readings = False
        if self.unconfirmed:
            self.unconfirmed, self.pass_at = set(), now

    def schedule_notice_check_of_gang(self, name: str) -> None:
        """Request a check, at the end of this event, of whether a running gang needs a notice of eviction."""
        self.unchecked.add(name)

    def schedule_notice_check_of_all(self) -> None:
        """Request a check of which running gangs need a notice of eviction, after time limits or reservations changed."""
        self.check_at = -math.inf

    def discard_notice(self, name: str) -> None:
        """Drop the notice of a gang that has lost its devices, without announcing a withdrawal."""
        self.given.pop(name, None)
        self.announced.pop(name, None)
        self.restored.pop(name, None)
