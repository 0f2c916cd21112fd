"""Runs the life cycle for the gangs that have changed, in the order in which they may claim capacity."""

import math
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.controller.lifecycle import (
    adoptions,
    late_writes,
    node_shortages,
    outcomes,
    patience,
    queue_places,
    reconcile,
    recovering_gangs,
    takeovers,
    transitions,
)
from scheduler.controller.lifecycle.holds import gated_members, stale_gangs
from scheduler.controller.lifecycle.phases import (
    awaited_pods,
    gang_ends,
    incomplete_gangs,
    inherited_claims,
    running_gangs,
)
from scheduler.controller.lifecycle.services import replica_positions
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.messages import report_messages, unplanned_devices
from scheduler.controller.writer import kubernetes_events
from scheduler.core.gang import events
from scheduler.inputs.cluster import control_targets
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.programs.service.loop import costly_gangs, decisions, executors, reconcile_batches, suspensions


class Turn(NamedTuple):
    """The key that orders the gangs of a batch, smallest first."""

    holds_nothing: bool
    waits: bool
    minus_priority: int
    queued_s: float


@dataclass(slots=True, eq=False)
class GangSync:
    """Reconciles the changed gangs in each iteration of the control loop.

    Attributes
    ----------
    _unranked : dict of gang key to dict of UID to float
        When to report that a pod has no rank, or infinity once it is reported.
    _without_level : set of gang key
        PodGroups without devices whose ignored topology requirement was already reported.
    _not_planned : set of gang key
        Gangs for which it was already reported that Muster manages none of their devices.
    _awaiting_pods : dict of gang key to GangAwaitingPods
        The gangs without pods that a new leader has yet to queue.
    _yielded : set of gang key
        Likewise those that the previous leader has evicted for a gang of the same priority, which goes first.
    """

    core: decisions.Decisions
    intake: reconcile_batches.ReconcileBatch = field(default_factory=reconcile_batches.ReconcileBatch, init=False)
    _late: late_writes.LateWrites = field(default_factory=late_writes.LateWrites)
    _unranked: dict[str, dict[str, float]] = field(default_factory=dict)
    _without_level: set[str] = field(default_factory=set)
    _not_planned: set[str] = field(default_factory=set, init=False)
    _awaiting_pods: dict[str, takeovers.GangAwaitingPods] = field(default_factory=dict, init=False)
    _yielded: set[str] = field(default_factory=set, init=False)
    _inherited: inherited_claims.ClaimInheritance = field(init=False)
    _subgroups: stale_gangs.SubgroupEvictions = field(init=False)
    suspended: suspensions.Suspensions = field(init=False)
    costly: costly_gangs.CostlyGangs = field(init=False)

    def __post_init__(self) -> None:
        self.suspended = suspensions.Suspensions(self.core)
        self.costly = costly_gangs.CostlyGangs(self.core)
        self.core.view.suspension = self.suspended.cause
        self._inherited = inherited_claims.ClaimInheritance(self.core)
        self._subgroups = stale_gangs.SubgroupEvictions(self.core)

    def adopt_running(self, now: float) -> None:
        """Take over at startup the gangs that already have devices, before any other gang is placed."""
        core = self.core
        for service in core.cache.services.with_templates():
            replica_positions.restore(core, service, now)
        for identity in self._admit(list(core.cache.pending.gangs.values()), now):
            if takeovers.has_yielded(core, identity):
                self._yielded.add(identity.key)
                core.decide(events.EvictionRestored(identity.key), now)
            if takeovers.only_waits(core, identity):
                continue
            for workload in map(core.priorities.apply, list(core.view.see(identity, core.compiled))):
                if workload.evicted:
                    self._await(takeovers.of_evicted(core, workload))
                elif any(not member.pod.is_finished_or_abandoned for member in workload.members):
                    gang = self.track(workload)
                    gang.see(workload)
                    core.run(adoptions.adopt(core, gang, now), now)
                    core.run(running_gangs.sync_unevictable(core, gang, now), now)

    def find_missing(self, now: float) -> None:
        """Derive at startup what owners are about to recreate. Call this once all usage has been counted."""
        core, recorded = self.core, self.core.executor.writer.records.take_owned()
        recorded = [each for each in recorded if not self.suspended.cause(each.identity)]
        for each in recorded:
            if gang := core.registry.gangs.get(each.identity.key):
                core.run(awaited_pods.restore(core, gang, each.nodes), now)
            else:
                recovering_gangs.identify(core, each.identity)
        self._await(takeovers.of_workloads(core, recorded, now))
        for service in core.cache.services.with_templates():
            self._await(takeovers.of_service(core, service, now))
            self._await(takeovers.of_new_revision(core, service, now))

    def _await(self, awaiting: Iterable[takeovers.GangAwaitingPods]) -> None:
        for each in (each for each in awaiting if not self.suspended.cause(each.workload.identity)):
            if not identities.parents(identity := each.workload.identity):  # Later stages come with their first.
                self._awaiting_pods[identity.key] = each
                self.core.registry.mark(identity)

    def apply_write_results(self, results: Iterable[executors.WriteResult], now: float) -> None:
        """Apply the success or failure of finished writes to their gangs, ignoring results for superseded plans."""
        core = self.core
        for result in results:
            gang = core.registry.gangs.get(result.key)
            if gang is None or gang.plan is not result.written:
                continue
            if result.avoid:
                core.refused.learn(gang, result.avoid, now, patience.BIND_S, faulty=True)
            if result.problem:
                core.run(
                    outcomes.write_failed(core, gang, result.problem, result.stands, result.ungate_refused, now), now
                )
            else:
                core.run(outcomes.write_succeeded(core, gang, now), now)

    def update_gangs(self, now: float, has_time: Callable[[], bool] = lambda: True) -> None:
        """Reconcile the gangs to which something happened, or whose timers have run out, while the turn has time."""
        core = self.core
        core.registry.wake(now)
        incomplete_gangs.holders_of_volumes(core).forget(now)
        core.run(self._inherited.count(), now)
        if not self.intake.batch:
            self._begin_batch(now)
        for item in self.intake.take_while_time_remains(has_time):
            self._take(item, now)
        if self.intake.batch:
            return
        core.run(self._inherited.count(), now)
        for name, gang in self._inherited.heirs():
            core.run(self._inherited.pass_on(name, gang), now)
            self._reconcile(identities.base(gang.workload.identity), now)
            core.registry.look_again(gang)  # to restore its protection from preemption, as after any adoption
        report_excesses(core, self._inherited)

    def _begin_batch(self, now: float) -> None:
        """Order the changed gangs. Running gangs come first, because they may have been waiting for the free capacity."""
        core = self.core
        changed = {gang.key: gang for gang in self._admit(core.cache.pending.take_gangs().values(), now)}
        self._follow_starts(changed, now)
        placed_gangs, since_s = core.machine.placed_gangs, core.places.since_s
        turn = {
            key: Turn(key not in placed_gangs, *_turn(core.members(key), since_s(key), core.objects)) for key in changed
        }
        for key, identity in changed.items():
            if (given := control_targets.priority(core.cache, identity)) is not None:
                turn[key] = turn[key]._replace(minus_priority=-given)
        # A gang that only grows beyond its minimum goes first within its priority, but after higher-priority gangs,
        # which would preempt the new pods.
        growing = {key for key in changed if key in placed_gangs and self._only_grows(key)}
        for key in sorted(growing):
            turn[key] = Turn(True, True, turn[key].minus_priority, 0.0)
            # Update its eviction cost before possible preemptors are reconciled.
            core.run(running_gangs.sync_eviction_cost(core, core.registry.gangs[key], now), now)
        for key in changed.keys() & self._awaiting_pods.keys() if self._awaiting_pods else ():
            if asked := self._awaiting_pods[key].workload.gang:
                turn[key] = Turn(True, not self._awaiting_pods[key].had_devices, -asked.priority, since_s(key))
        yielded = self._yielded & changed.keys()
        self._yielded -= yielded
        for key in yielded:
            turn[key] = turn[key]._replace(queued_s=math.inf)
        ordered = sorted(changed.values(), key=lambda gang: turn[gang.key])
        waiting = {key for key, each in turn.items() if each.holds_nothing and each.waits}
        backlog = waiting - growing - yielded
        # Even one waiting gang goes before those that grow, because nodes may have been reserved for it.
        has_rivals = len(backlog) > 1 or bool(backlog and growing)
        if not has_rivals or (self.intake.done.is_set() and not any(map(self._is_released, backlog))):
            self.intake.add(ordered)
            return
        self.intake.add(gang for gang in ordered if gang.key not in waiting)
        self.intake.add_gangs_to_queue_together([gang for gang in ordered if gang.key in backlog])
        self.intake.add(gang for gang in ordered if gang.key in waiting and gang.key not in backlog)

    def _admit(self, gangs: Iterable[observed_gangs.Identity], now: float) -> Iterator[observed_gangs.Identity]:
        """Yield the gangs that are neither suspended nor postponed for the cost of their selectors."""
        return self.costly.admit((gang for gang in gangs if not self.suspended.step(gang, now)), now)

    def _is_released(self, key: str) -> bool:
        """Return whether a hold or a stop of a gang has ended, and the gang is not in the queue again yet."""
        gang = self.core.registry.gangs.get(key)
        return self.core.places.was_withheld(key) and not (gang and gang.withheld)

    def _take(self, item: reconcile_batches.BatchItem, now: float) -> None:
        """Do the next step of a batch."""
        core = self.core
        if isinstance(item, reconcile_batches.ServedBacklogGang):
            for gang in core.registry.stages(item.identity.key):
                if not gang.workload.evicted:
                    core.run(node_shortages.update_conditions(core, gang, now), now)
            return
        core.budgets.update(now)  # the gang before may have preempted others
        if isinstance(item, observed_gangs.Identity):
            if awaiting := self._awaiting_pods.pop(item.key, None):
                core.run(takeovers.queue(core, awaiting, now), now)
            self._reconcile(item, now)
            return
        core.decide(item, now)
        if isinstance(item, events.BacklogServed) and core.machine.backlog is not None:
            self.intake.batch.appendleft(item)

    def catch_up(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Before handling a Kueue request, reconcile any pending changes of its gang and of all running gangs.

        The gang's old pods may be gone, and Kueue may have evicted other gangs for it.
        """
        pending, own = self.core.cache.pending, identities.base(workload.identity).key
        self.core.run(self._inherited.count(), now)
        for key in [key for key in pending.gangs if key == own or key in self.core.machine.placed_gangs]:
            self._reconcile(pending.take_gang(key), now)

    def choose_again(self, now: float) -> None:
        """Try other devices for the gangs whose planned devices are still held by other pods."""
        self.core.run(self._late.step(self.core, now), now)

    def track(self, workload: observed_gangs.ObservedGang) -> TrackedGang:
        """Return the tracked gang for a workload, and start tracking it if it is new."""
        return self.core.run(transitions.track(self.core, workload), self.core.machine.now)

    def end(self, gang: TrackedGang, now: float, keep_record: bool = False) -> None:
        """Stop tracking a gang, free its capacity, and delete its GangPlacement unless `keep_record` is set."""
        self.core.run(gang_ends.end(self.core, gang, now, keep_record), now)

    def _reconcile(self, identity: observed_gangs.Identity, now: float) -> None:
        core = self.core
        if self.suspended.step(identity, now):
            return
        core.run(reconcile.ungate_strays_and_drop_stale_plans(core, identity), now)
        core.cache.gangs.unsubscribe_started(identity.key)
        seen = list(core.view.see(identity, core.compiled))
        core.run(reconcile.reconcile_all_stages(core, identity, seen, now), now)
        self.suspended.settle(identity, now)
        core.run(self._subgroups.step(identity, now), now)
        core.run(reconcile.update_pod_group_annotations(core, seen), now)
        self._report_unranked(identity, seen, now)
        core.executor.reports.report_missing_volumes(identity.key)
        for gang in core.registry.stages(identity.key):
            core.executor.reports.refresh.schedule(gang)
        if not seen and identity.kind != "Pod":
            self._report_without_level(identity)
        if identity.kind != "Pod" and all(each.gang is None for each in seen):
            self._report_not_planned(identity)
        core.run(gated_members.ungate(core, identity, now), now)

    def _only_grows(self, key: str) -> bool:
        """Return whether a gang runs with at least its minimum, has lost no planned pod, and has more pods waiting."""
        gang = self.core.registry.gangs.get(key)
        asked = gang.workload.gang if gang is not None else None
        if (
            gang is None
            or gang.plan is None
            or asked is None
            or not asked.min_pods_to_start <= len(gang.plan.pods) < asked.size
        ):
            return False
        return gang.planned <= {
            pod.uid for pod in self.core.members(key) if pod.node and not (pod.is_finished_or_abandoned or pod.deleting)
        }

    def _follow_starts(self, changed: Container[str], now: float) -> None:
        """Update in place the pods that have started or become ready.

        Deriving their gangs again would dominate the iteration.
        """
        starting = self.core.cache.pending.take_starting()
        for key, started in starting.items():
            for gang in self.core.registry.stages(key) if key not in changed else ():
                gang.workload = gang.workload.with_progress(started)
                # A pod whose devices were prepared starts without their driver. One that has lost its sandbox needs it again.
                if gang.status.tracks_startup or any(
                    pod.unprepared and pod.phase != "Pending" for pod in started.values()
                ):
                    self.core.registry.look_again(gang)
                self.core.budgets.follow_progress(gang, now)

    def _report_without_level(self, identity: observed_gangs.Identity) -> None:
        """Report once that kube-scheduler places a PodGroup and ignores its required topology level."""
        affected = self.core.view.without_level(identity)
        if affected is None:
            self._without_level.discard(identity.key)
        elif identity.key not in self._without_level:
            self._without_level.add(identity.key)
            self.core.executor.pod_reports.report_without_level(*affected)

    def _report_not_planned(self, identity: observed_gangs.Identity) -> None:
        """Report once that kube-scheduler starts a gang pod by pod, because Muster manages none of its devices."""
        cache = self.core.cache
        found = unplanned_devices.find(cache, cache.gangs.members(identity.key))
        if found is None:
            self._not_planned.discard(identity.key)
        elif identity.key not in self._not_planned:
            self._not_planned.add(identity.key)
            self.core.executor.pod_reports.report_not_planned(*found)

    def _report_unranked(
        self, identity: observed_gangs.Identity, seen: list[observed_gangs.ObservedGang], now: float
    ) -> None:
        """Report pods that have no rank in their gang, after a delay in which a scaling owner can delete or rank them."""
        core, before = self.core, self._unranked.pop(identity.key, {})
        for pod in core.view.unranked(identity, seen):
            report_at = before.get(pod.uid, now + patience.REPORT_S)
            if now >= report_at:
                problem = core.view.group_problem(pod, core.compiled)
                core.executor.pod_reports.report_unranked(
                    pod,
                    identity,
                    problem or operators.of(identity).describe_pod_creation_obstacle(identity, core.view.objects),
                )
                report_at = math.inf
            self._unranked.setdefault(identity.key, {})[pod.uid] = report_at
            for gang in filter(None, (core.registry.gangs.get(stage.identity.key) for stage in seen)):
                core.registry.look_at(gang, report_at)


def report_excesses(core: decisions.Decisions, inherited: inherited_claims.ClaimInheritance) -> None:
    """Record an Event on each pod whose tenant is above its quota because a shared claim passed to it from an ended pod."""
    for excess in inherited.new_excesses():
        subject, text = kubernetes_events.Subject.pod(excess.pod), report_messages.quota_exceeded(excess)
        core.executor.recorder.record(subject, kubernetes_events.Reason.QUOTA_EXCEEDED, text)


def _turn(members: list[pods.Pod], queued_s: float, objects: gang_specs.Objects) -> tuple[bool, int, float]:
    """Return a gang's sort key from its pods alone: running gangs first, then higher priority, then older.

    A running gang may still need adoption, for example when it inherits a shared claim.
    """
    runs = any(pod.node and pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting) for pod in members)
    if queued_s == math.inf and (created := pods.newest_created(members)):
        queued_s = queue_places.by_age_s(created)
    asking = [pod for pod in members if pod.has_devices] or [pod for pod in members if pod.binds_directly]
    given = batch_pod_groups.priority(asking, objects)
    return not runs, -(min((pod.priority for pod in asking), default=0) if given is None else given), queued_s
