"""The control loop's state for one gang: its observed pods, its placement, and the progress of writing its plan.

`TrackedGang.check` defines the valid combinations of fields.
"""

import contextlib
import math
from collections.abc import Container, Iterator
from dataclasses import KW_ONLY, dataclass, field, replace
from enum import Enum
from typing import Protocol

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.lifecycle import gang_phases, scale_ups
from scheduler.core.model import activities, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements
from scheduler.core.placement.links import comparisons, link_access
from scheduler.core.snapshot import snapshots
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import observed_gangs, plans, recreated_owners, replacements


class State(Enum):
    """The scheduling progress of a gang.

    - ``NEW``: the decision machine has not answered yet.
    - ``WAITING``: the gang waits for capacity, or for its owner to recreate pods.
    - ``RESERVED``: it has devices but no plan yet, because pods are missing.
    - ``WRITING``: its plan is being written.
    - ``RUNNING``: all its pods were ungated.
    - ``REJECTED``: it can never start as specified.
    """

    NEW = "New"
    WAITING = "Waiting"
    RESERVED = "Reserved"
    WRITING = "Allocating"
    RUNNING = "Running"
    REJECTED = "Rejected"


NO_POD = ""
"""The entry of `TrackedGang.ranked` for devices that are reserved for a pod which does not exist yet."""


class WriteTask(Protocol):
    """The task that writes a plan."""

    def done(self) -> bool: ...

    def cancel(self) -> bool: ...


class IllegalState(AssertionError):
    """Fields of a tracked gang contradict each other."""


@dataclass(frozen=True, slots=True)
class MessageFacts:
    """The structured data behind the message of a waiting or rejected gang, so that no code has to parse the message.

    Attributes
    ----------
    progress : str
        The text that states how many pods run and wait. It is only compared with its next value.
    offer : JsonDict or None
        The actions by others that would let the gang start, in the format of the status.
    status : str
        The message for the status, where the reason has its own field. Empty to use the Event's message.
    further : tuple of str
        The causes that the message only counts.
    cause, remedy : str
        The parts of the message, if it has any.
    found : tuple of Cause
        The causes and remedies beside the `refusal` from which the message was composed.
    """

    refusal: reasons.Rejection | None = None
    progress: str = ""
    offer: JsonDict | None = None
    status: str = ""
    further: tuple[str, ...] = ()
    cause: str = ""
    remedy: str = ""
    found: tuple[Cause, ...] = ()

    @property
    def reason(self) -> reasons.Reason | None:
        return self.refusal.reason if self.refusal else None


NO_FACTS = MessageFacts()


@dataclass(slots=True)
class Status:
    """The last reported state of a gang, as shown in its GangPlacement, in Events and on its pods.

    Attributes
    ----------
    message, about, reason, offer
        The last message, the data behind it, and the accompanying fields of the GangPlacement.
    message_pods : frozenset of str
        UIDs of the gang's pods at the time of the message. They have the Events, and may own the GangPlacement.
    wait_event_pods, announced : frozenset of str
        UIDs of the gang's pods at the last Event about waiting, and of the pods whose start an Event has announced.
    tracks_startup : bool
        Whether the message explains why bound pods are not running. It is then refreshed when they change.
    recorded : bool
        Whether the gang has a GangPlacement.
    conditions_at, conditions_reason
        When and with which reason the pods were last marked unschedulable for autoscalers.
    explained, explained_at, explained_reason
        The message that was last copied to the conditions of the other gated pods, with its time and reason.
    avoided : tuple of Cause
        Which nodes are currently excluded for the gang, and why.
    retry_at : float
        When a node whose kubelet rejected a pod is tried again, or 0.
    growth : str
        Why Kueue's request to grow the gang was declined. Reset when the gang is complete.
    has_own_events : bool
        Whether an Event was recorded on the GangPlacement.
    obstacle : str or None
        The last reported reason why the pods do not use the devices that are reserved for Kueue.
    obstacle_event_at : float
        When that reason has lasted long enough for an Event. Every start briefly passes through several reasons.
    inactivity : (Activity, float) or None
        While the gang is idle or hung, the activity and the `PlacedGang.idle_deadline` of which an Event has warned.
    is_reason_due : bool
        Whether the report of why the gang is waiting was postponed until the gang has been read again.
    is_loan_reported : bool
        Whether an Event has warned that the gang is borrowing although it cannot restart.
    backfill_reported_for : float
        The start of the latest run for which an Event has warned that the gang is using reserved nodes.
    """

    message: str = ""
    about: MessageFacts = NO_FACTS
    reason: str = ""
    offer: JsonDict | None = None
    message_pods: frozenset[str] = frozenset()
    wait_event_pods: frozenset[str] = frozenset()
    announced: frozenset[str] = frozenset()
    tracks_startup: bool = False
    recorded: bool = False
    conditions_at: float = -math.inf
    conditions_reason: reasons.Reason | None = None
    explained: str = ""
    explained_at: float = -math.inf
    explained_reason: reasons.Reason | None = None
    avoided: tuple[Cause, ...] = ()
    retry_at: float = 0.0
    growth: str = ""
    has_own_events: bool = False
    obstacle: str | None = None
    obstacle_event_at: float = math.inf
    inactivity: tuple[activities.Activity, float] | None = None
    is_reason_due: bool = False
    is_loan_reported: bool = False
    backfill_reported_for: float = -math.inf


@dataclass(slots=True)
class DryRun:
    """A trial of a gang's start. `problem` is None until the API server has answered, and "" if it would accept."""

    problem: str | None = None


@dataclass(slots=True, eq=False)
class TrackedGang:
    """The mutable state that the control loop keeps for one gang.

    Attributes
    ----------
    placement : Placement or None
        The nodes and devices that the decision machine assigned.
    links : Comparison or None
        How the links of `placement` compared with the best when it was chosen. It is outdated without a placement.
    access : Access
        Which of those links its pods can use.
    plan : Plan or None
        The plan that is written, or being written, to the API server.
    decision : int
        The sequence number of the decision that started the gang.
    because : str
        The event that led to the start.
    reserver : str
        UID of the Kueue Workload for which devices are reserved before the pods exist, or "".
    promised : str
        UID of the Workload whose admission check named the devices. Unlike `reserver`, it stays set once pods exist.
    evicted_at : float or None
        When Muster last began to delete the pods.
    restarts : bool
        Whether `evicted_at` is only when a new leader found that the owner was recreating all pods.
    failures : int
        The number of consecutive failed writes.
    lone : bool
        Whether the gang is a standalone pod (`ObservedGang.lone`). The value outlives the pod.
    renamed : bool
        Whether the owner recreates the pod as a different gang (`replacements.is_renamed`). The value outlives the pod.
    last_pod : Pod or None
        A recent pod, which identifies the Kueue Workload after all pods are gone.
    invalid : bool
        Whether the gang was rejected for an inconsistent spec or a missing object, which the user can fix.
    lacks : bool
        Whether the gang waits for a pod or claim that it had before, or for any pod or claim once it runs.
    ranked : tuple of str
        Pod UIDs in the order of the decision machine's grants. Their plan may not be written yet.
    complete_at : float or None
        The Unix time at which all pods and claims first existed.
    ran_together : frozenset of str
        UIDs of the bound pods at the last time that all ungated pods were bound.
    lacks_nodes_since : float or None
        Since when the gang has waited for capacity that more nodes would provide.
    scale_up : ScaleUp
        The progress of its request for those nodes.
    starts_early : bool
        Whether its request leaves out its followers, so that they are created and request nodes themselves.
    unwritten : bool
        Whether the devices chosen for new pods could not be written, and must be requested again.
    task : Task or None
        The task that writes the plan.
    given_up : frozenset of str
        UIDs of pods that were preempted while the rest of the gang keeps running.
    owners : Owners
        The owners of the pods that hold the devices. The value outlives the owners.
    nodeless : frozenset of str
        UIDs of pods whose nodes were removed, and that may return with those nodes.
    hidden : bool
        Whether a pod is on currently unpublished devices. The gang is adopted when they return.
    backs_off : bool
        Whether the gang's next reconciliation is the end of a back-off. See `GangRegistry.postpone`.
    late_since : float or None
        When a step first saw that the current write waits unusually long for other pods to free their devices.
    spared : bool
        Whether the gang's eviction is being cancelled. It is then adopted again, with a new record.
    victims_seen_at : float
        When a pod that was preempted for the gang was last seen, before the gang had a plan.
    dry_run : DryRun or None
        The trial for the current placement, before its pods without devices start.
    withheld : Cause or None
        The hold or QueueStop that keeps it out of the queue or, if it runs, keeps it from growing.
    _verdict : State
        Why the gang has neither a plan nor a placement: `NEW`, `WAITING` or `REJECTED`.
    _ungating : bool
        Whether pods of the plan have yet to be ungated.
    """

    workload: observed_gangs.ObservedGang
    _: KW_ONLY
    phase: gang_phases.Phase = field(default_factory=gang_phases.New)
    binding: gang_phases.Binding | None = None
    startup: gang_phases.Startup = field(default_factory=gang_phases.Startup)
    recovery: gang_phases.Recovery = field(default_factory=gang_phases.Recovery)
    status: Status = field(default_factory=Status)
    placement: placements.Placement | None = None
    links: comparisons.Comparison | None = None
    access: link_access.Access = link_access.UNLIMITED
    plan: plans.Plan | None = None
    decision: int = 0
    because: str = ""
    reserver: str = ""
    evicted_at: float | None = None
    restarts: bool = field(default=False, init=False)
    failures: int = 0
    lone: bool = False
    renamed: bool = False
    invalid: bool = False
    lacks: bool = False
    ranked: tuple[str, ...] = ()
    stays_near: bool = field(default=True, init=False)
    stays_spread: bool = field(default=False, init=False)
    complete_at: float | None = None
    lacks_nodes_since: float | None = None
    scale_up: scale_ups.ScaleUp = field(default_factory=scale_ups.ScaleUp, init=False)
    starts_early: bool = field(default=False, init=False)
    task: WriteTask | None = None
    unwritten: bool = False
    given_up: frozenset[str] = frozenset()
    owners: recreated_owners.Owners = field(default_factory=dict)
    promised: str = ""
    nodeless: frozenset[str] = frozenset()
    last_pod: Pod | None = None
    ran_together: frozenset[str] = frozenset()
    hidden: bool = field(default=False, init=False)
    backs_off: bool = field(default=False, init=False)
    late_since: float | None = field(default=None, init=False)
    spared: bool = field(default=False, init=False)
    victims_seen_at: float = field(default=-math.inf, init=False)
    dry_run: DryRun | None = field(default=None, init=False)
    withheld: Cause | None = field(default=None, init=False)
    _verdict: State = State.NEW
    _ungating: bool = False
    _timers: dict[str, float] = field(default_factory=dict)

    @property
    def key(self) -> str:
        """Return the gang's unique key, which is also its name in the decision machine."""
        return self.workload.identity.key

    @property
    def state(self) -> State:
        """Return the gang's scheduling state, such as waiting or running, derived from its plan and placement."""
        if self.plan is not None:
            return State.WRITING if self._ungating else State.RUNNING
        return self._verdict if self.placement is None else State.RESERVED

    @property
    def uids(self) -> tuple[str, ...]:
        """Return the UIDs of the gang's pods in rank order."""
        return tuple(member.pod.uid for member in self.workload.members)

    @property
    def pods(self) -> list[Pod]:
        """Return the gang's pods in rank order."""
        return [member.pod for member in self.workload.members]

    @property
    def planned_pods(self) -> tuple[plans.PlannedPod, ...]:
        return self.plan.pods if self.plan else ()

    @property
    def planned(self) -> set[str]:
        """Return the UIDs of the pods in the gang's plan."""
        return {pod.uid for pod in self.planned_pods}

    @property
    def settled(self) -> bool:
        """Return whether no write of the gang's plan is in progress."""
        return self.task is None or self.task.done()

    @property
    def bare(self) -> bool:
        """Return whether any pod has no controller that would recreate it."""
        return any(not member.pod.owner.uid for member in self.workload.members)

    @property
    def left(self) -> bool:
        """Return whether the gang was evicted permanently, because no controller recreates its pods."""
        if self.evicted_at is None:  # an eviction by a previous leader shows only in the pods' conditions
            return self.plan is None and self.bare and all(member.pod.evicted for member in self.workload.members)
        ranked = set(self.ranked)  # a driver pod, or a pod without devices yet, has only the condition
        return self.bare and all(member.pod.uid in ranked or member.pod.evicted for member in self.workload.members)

    @property
    def has_old_pods(self) -> bool:
        """Return whether the gang was evicted and a pod of its last plan still exists."""
        return self.evicted_at is not None and not set(self.uids).isdisjoint(self.ranked)

    def check(self) -> None:
        """Raise `IllegalState` if the gang's fields contradict each other."""
        planned, placed = self.plan is not None, self.placement is not None
        legal = {
            "a gang that waits or is rejected holds nothing": self._verdict is State.NEW or not (planned or placed),
            "only a rejected gang is invalid": not self.invalid or self.state is State.REJECTED,
            "only a running gang has ungated pods that are not bound": self.binding is None or planned,
        }
        broken = [rule for rule, kept in legal.items() if not kept]
        if broken:
            raise IllegalState(f"gang {self.key} is {self.state.value}: {'; '.join(broken)}")

    def enter[AnyPhase: gang_phases.Phase](self, kind: type[AnyPhase]) -> AnyPhase:
        """Switch to the phase `kind` and return it. If the gang is already in that phase, its timers keep running."""
        before = self.phase
        if isinstance(before, kind):
            return before
        phase = self.phase = kind()
        if isinstance(before, gang_phases.Degraded) and isinstance(phase, gang_phases.Degraded):
            phase.incomplete_since = before.incomplete_since
        return phase

    def since(self, timer: str, applies: bool, now: float) -> float:
        """Return since when a condition has applied at every call for this `timer`, or infinity if it does not apply."""
        if applies:
            return self._timers.setdefault(timer, now)
        self._timers.pop(timer, None)
        return math.inf

    # Observations of the cluster.

    def see(self, workload: observed_gangs.ObservedGang) -> None:
        """Store the newly observed workload. A rejected gang is reset to `NEW` if it was fixed, changed or lost a pod.

        If all pods were replaced, the last message is cleared so that the new pods get it too.
        """
        self._take(workload)
        self.phase.observe(workload)

    def _take(self, workload: observed_gangs.ObservedGang) -> None:
        asked, self.workload = self.workload.gang, workload
        self.owners = {**(self.owners if self.plan is not None else {}), **recreated_owners.owners(workload)}
        if workload.members:
            self.lone = workload.lone
            self.renamed = replacements.is_renamed(workload)
            self.last_pod = workload.members[0].pod
        differs = not workload.complete or (workload.gang is not None and workload.gang != asked)
        if (
            self.plan is None
            and workload.members
            and self.status.message_pods
            and self.status.message_pods.isdisjoint(self.uids)
        ):
            # All pods that got the last message were replaced, so it must be reported again.
            self.status.message_pods, self.status.message = frozenset(), ""
            self.status.about, self.status.tracks_startup = NO_FACTS, False
            self.lacks = True
            differs = True
        was_fixed = self.invalid and not workload.problem
        may_fit_now = not self.invalid and self.state is State.REJECTED and differs
        if was_fixed or may_fit_now:
            self.reopen()

    def has_recreated_owner(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether an owner of the gang was deleted and recreated since the last observation.

        This is False for a waiting gang that still has one of its pods, has had a Kueue reservation, or was evicted.
        Its operator may legitimately recreate the owners then.
        """
        if self.plan is None:
            staying = {member.pod.uid for member in workload.members if not member.pod.deleting}
            if self.promised or self.evicted_at is not None or not staying.isdisjoint(self.uids):
                return False
        return recreated_owners.differ(self.owners, recreated_owners.owners(workload))

    def runs_in(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether `workload` contains a live, non-terminating pod that holds devices of this gang."""
        staying = {
            member.pod.uid
            for member in workload.members
            if not (member.pod.is_finished_or_abandoned or member.pod.deleting)
        }
        return not staying.isdisjoint(self.ranked)

    @contextlib.contextmanager
    def seen_as(self, part: observed_gangs.ObservedGang) -> Iterator[None]:
        """Replace the gang's workload with the subset `part` for the duration of the context."""
        whole = self.workload
        self._take(part)
        if isinstance(self.phase, gang_phases.Invalid) and not part.problem:
            self.phase.since = None  # restart the wait for the objects that the other pods refer to
        try:
            yield
        finally:
            self._take(whole)

    def regained(self) -> bool:
        """Record that all pods and claims exist, and return whether any was missing before."""
        lacked, self.lacks = self.lacks, False
        self.status.growth = ""
        return lacked

    def reserved_by(self, workload_uid: str) -> None:
        """Mark the gang as a reservation for a Kueue Workload whose pods do not exist yet."""
        self.reserver = self.promised = workload_uid

    def end_reservation(self) -> str:
        """Clear the gang's Kueue reservation, and return the UID of its Workload, or "" if it had none."""
        reserver, self.reserver = self.reserver, ""
        return reserver

    def runs(self) -> None:
        """Record that all ungated pods are bound, so that later pods count as joining a running gang."""
        self.binding = None
        self.ran_together = frozenset(member.pod.uid for member in self.workload.members if member.pod.node)

    @property
    def has_pod_from_earlier_start(self) -> bool:
        """Return whether a pod with devices still runs from an earlier start."""
        staying = (
            member.pod
            for member in self.workload.members
            if not (member.pod.is_finished_or_abandoned or member.pod.deleting)
        )
        return any(pod.has_devices and pod.uid in self.ran_together for pod in staying)

    # Decisions of the decision machine.

    def placed(
        self, placement: placements.Placement, decision: int, because: str, links: comparisons.Comparison | None = None
    ) -> None:
        """Store the placement that the decision machine chose. A gang without a plan becomes `RESERVED`."""
        self.placement = placement
        self.links = links
        self.decision = decision
        self.because = because
        self.dry_run = None
        self.invalid = False
        self.unwritten = False
        self._end_scale_up()
        self._verdict = State.NEW

    def waits(self) -> None:
        """Drop the placement and switch to `WAITING`. A gang that has a plan is left unchanged."""
        if self.plan is None:
            self.placement = None
            self._verdict = State.WAITING
            self.invalid = False

    def refused(self, lacks_nodes: bool, now: float) -> None:
        """Start the `lacks_nodes_since` timer if the gang waits for more nodes, and clear it otherwise."""
        if not lacks_nodes:
            self._end_scale_up()
        elif self.lacks_nodes_since is None:
            self.lacks_nodes_since = now

    def _end_scale_up(self) -> None:
        if self.lacks_nodes_since is not None:
            self.lacks_nodes_since, self.scale_up = None, scale_ups.ScaleUp()

    def rejected(self, invalid: bool = False) -> None:
        """Drop the placement and switch to `REJECTED`, which lasts until the gang or the cluster changes."""
        self.placement = None
        self._verdict = State.REJECTED
        self.invalid = invalid

    def reopen(self) -> None:
        """Drop the placement and reset the gang to `NEW`, so that it is submitted again."""
        self.placement = None
        self._verdict = State.NEW
        self.invalid = False

    def evicted(self, now: float) -> plans.Plan | None:
        """Record an eviction: drop the plan, switch to `WAITING`, and return the dropped plan."""
        plan = self.drop_plan()
        self.evicted_at, self.restarts = now, False
        self.waits()
        return plan

    def awaits_pods(self, now: float, restarts: bool, replica: Pod | None) -> None:
        """Record that the gang lost its devices under an earlier leader. `replica` stands for a service's missing pod."""
        self.evicted_at, self.restarts = now, restarts
        self.ranked = tuple(pod.uid for pod in self.pods if pod.node)
        if replica is not None:
            self.last_pod, self.lone, self.renamed = replica, True, True

    def shrinks(self, uids: frozenset[str], unwritten: bool) -> None:
        """Record that the pods `uids` were preempted. `unwritten` means that devices of remaining pods are not written yet."""
        self.given_up = self.given_up & set(self.uids) | uids
        self.unwritten = unwritten

    def awaits_pod_deletion(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether `workload` still shows an individually preempted pod as not terminating."""
        members = (member.pod for member in workload.members) if self.given_up else ()
        return any(pod.uid in self.given_up and not (pod.deleting or pod.is_finished_or_abandoned) for pod in members)

    # Writes to the API server.

    def writes(self, plan: plans.Plan) -> None:
        """Make `plan` the current plan and switch to `WRITING`."""
        self._plan(plan, ungating=True)
        self.evicted_at = None

    def keeps(self, plan: plans.Plan) -> None:
        """Make `plan` the current plan without a write, because it contains no new pods."""
        self._plan(plan, ungating=self.state is State.WRITING)
        self.evicted_at = None

    def start_late(self, now: float) -> float:
        """Start timing the wait for other pods to vacate the gang's devices, unless that timer runs; return its start."""
        if self.late_since is None:
            self.late_since = now
        return self.late_since

    def mark_ungated(self, now: float) -> None:
        """Record that all pods were ungated: switch to `RUNNING` and start the binding timer."""
        self._ungating = False
        self.failures = 0
        self.binding = replace(self.binding, ungated_at=now) if self.binding else gang_phases.Binding(now)

    def write_failed(self, stands: plans.Plan | None, now: float, begun: bool = False) -> None:
        """Count a failed write and make `stands` the current plan. `begun` means that `stands` is the partly written plan."""
        self.failures += 1
        if begun:
            self.plan = stands
            self._ungating = True
            self.binding = self.binding or gang_phases.Binding(now)  # from now on the binding timeout applies
        else:
            self._falls_back(stands)

    def takes_back(self, stands: plans.Plan | None) -> None:
        """Discard a plan whose write never began, and fall back to the previous plan `stands`."""
        self.task = None
        self._falls_back(stands)

    def _falls_back(self, stands: plans.Plan | None) -> None:
        self.plan = stands
        if stands is None:
            self.binding = None
            self.waits()
        else:
            self._ungating = False
            self.unwritten = True

    def stays(self, uids: tuple[str, ...], retry: bool = False) -> tuple[int, ...]:
        """Return for each pod in `uids` its index among the gang's current per-pod allocations, or -1 if it has none.

        With `retry`, pods whose devices could not be written count as having none.
        """
        written = self.planned if retry and self.plan else set(self.ranked)
        ranks = {uid: rank for rank, uid in enumerate(self.ranked) if uid in written}
        return tuple(ranks.get(uid, -1) for uid in uids)

    def busy(self, uids: tuple[str, ...], alive: Container[str], retry: bool = False) -> tuple[int, ...]:
        """Return the indices of the gang's per-pod allocations whose devices a terminating pod still occupies.

        These are the grants of pods that are `alive` but no longer in `uids`, and with `retry` the grants that could
        not be written.
        """
        written = self.planned
        occupied = []
        for rank, uid in enumerate(self.ranked):
            if uid in uids:
                if retry and uid not in written:
                    occupied.append(rank)
            elif uid in alive:
                occupied.append(rank)
        return tuple(occupied)

    def count_ranked(self, workload: observed_gangs.ObservedGang) -> int:
        """Count the members of `workload` to which a node and devices are already assigned."""
        ranked = set(self.ranked)
        return sum(member.pod.uid in ranked for member in workload.members)

    def would_start_partly(self, part: observed_gangs.ObservedGang) -> bool:
        """Return whether `part` adds pods below the minimum of a gang whose running pods all bypassed Muster.

        A gang that Muster started had its minimum then, so it may grow in steps. This one may never have had it.
        """
        ranked = set(self.ranked)
        running = [pod for pod in self.pods if pod.uid in ranked]
        bypassed = bool(running) and all(pod.node and not pod.ungated for pod in running)
        return bypassed and self.count_ranked(part) < len(part.members) < self.workload.needed

    def idle(self, alive: Container[str]) -> tuple[snapshots.Grant, ...]:
        """Return the nodes and devices that are reserved for pods which do not exist yet, or can't use them yet."""
        grants = self.placement.grants if self.placement is not None and not self.reserver else ()
        if self.plan is None:
            return () if self.workload.complete else grants
        lost = (grant for grant, uid in zip(grants, self.ranked, strict=False) if uid not in alive)
        return tuple(lost) if self.lacks or self.count_ranked(self.workload) < len(self.workload.members) else ()

    def adopted(self, plan: plans.Plan, now: float, gated: bool) -> None:
        """Take over a plan that a previous leader or kube-scheduler wrote. `gated` means that some pod is still gated."""
        self._plan(plan, ungating=gated)
        self.binding = replace(self.binding, ungated_at=now) if self.binding else gang_phases.Binding(now)
        members = [member.pod for member in self.workload.members if not member.pod.is_finished_or_abandoned]
        came = min((pod.created for pod in members if not pod.node), default="")
        self.ran_together |= {pod.uid for pod in members if pod.started and (not came or pod.started < came)}

    def recognised(self, plan: plans.Plan, placement: placements.Placement | None, gated: bool) -> None:
        """Set the plan and placement for display on a non-leader replica, without starting any timers."""
        self._plan(plan, ungating=gated)
        self.placement = placement

    def drop_plan(self) -> plans.Plan | None:
        """Clear the current plan and return it. A gang that had a plan is reset to `NEW`."""
        plan, self.plan = self.plan, None
        self.binding = None
        if plan is not None:
            self.reopen()
        return plan

    # Reporting.

    def set_message(self, text: str, about: MessageFacts = NO_FACTS) -> bool:
        """Store the gang's latest status message ("" to clear it), and return whether it changed."""
        changed = self.status.message != text
        if changed:
            self.status.message, self.status.message_pods, self.status.tracks_startup = (
                text,
                frozenset(self.uids),
                False,
            )
        if changed or about is not NO_FACTS:  # The further causes can change behind the same message.
            self.status.about = about
        return changed

    def has_unreported_waiters(self) -> bool:
        """Return whether a running gang has unplaced pods, all of which were created after its last Event about waiting."""
        waiting = set(self.uids).difference(self.ranked)
        return self.plan is not None and bool(waiting) and waiting.isdisjoint(self.status.wait_event_pods)

    def announce(self) -> bool:
        """Mark the start of all planned pods as announced, and return whether any is new, so that an Event is needed."""
        before = self.status.announced
        self.status.announced = frozenset(self.planned)
        self.status.wait_event_pods = self.status.announced  # the latest Event does not cover pods that still wait
        return not self.status.announced <= before

    def gets_record(self, grows: bool = False) -> bool:
        """Decide and return whether the gang has a GangPlacement. A standalone pod gets one only if its gang `grows`."""
        self.status.recorded |= grows or not self.lone
        return self.status.recorded

    def _plan(self, plan: plans.Plan, ungating: bool) -> None:
        self.plan = plan
        self.recovery.unplaced_since = None
        self.ranked = tuple(pod.uid for pod in plan.pods)
        self._verdict, self._ungating = State.NEW, ungating
        self.invalid = False
