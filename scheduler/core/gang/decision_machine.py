"""The decision machine, which turns cluster events into scheduling effects.

Every decision goes through `Machine.handle`. The machine reads no clock, does no I/O, and owns all mutable state: the
snapshot, the queue, the allocations and the quota ledger. The live scheduler and the simulator drive the same object,
so races, lost acknowledgements and restarts are just sequences of events.
"""

import copy
import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol, assert_never

from scheduler.core.gang import effects, events, machine_state, state_views
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.handlers import (
    cluster_events,
    gang_events,
    gang_repairs,
    gang_starts,
    notice_periods,
    quota_charges,
    replica_handovers,
)
from scheduler.core.gang.parts import handovers, outboxes
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.passes import scheduling_pass
from scheduler.core.gang.preemption import eviction_offers
from scheduler.core.gang.queries import (
    competing_pods,
    demands,
    earlier_charges,
    evictable_backfill,
    exclusions,
    longer_jobs,
    resumable_gangs,
    share_claims,
)
from scheduler.core.gang.reservations import calendars, idle_budget, nominal_quotas
from scheduler.core.gang.ways import moves, preemptions, victims
from scheduler.core.model import reasons

BACKLOG_STEP = 100
"""How many gangs of a backlog one event starts, or explains. The live scheduler answers its probes in between."""


class MachineView(state_views.StateView, Protocol):
    """A read-only view of the decision machine, the state machine that decides which gangs start, wait or are evicted.

    It takes no events. To try something out, send them to a `copy`. `Machine` documents each member.
    """

    @property
    def handover(self) -> handovers.Handover | None: ...

    @property
    def recoveries(self) -> Mapping[str, events.RecoveryChanged]: ...

    @property
    def backlog(self) -> list[str] | None: ...

    def copy(self, now: float = 0.0) -> Machine: ...

    def why(self, name: str) -> reasons.Rejection | None: ...

    def next_tick(self) -> float: ...

    def next_deadline(self) -> float: ...

    def ages_at(self, after: float) -> float: ...

    def lacks_pods(self, name: str) -> bool: ...

    def offer(self, name: str, now: float) -> eviction_offers.Offer | None: ...


@dataclass(slots=True, eq=False, repr=False)
class Machine(machine_state.MachineState):
    """Decides which gangs start on which devices, which wait, and which are evicted.

    A scheduling pass (`scheduling_pass`) follows every event that frees capacity or queues a gang.
    """

    _search_at: float = field(default=math.inf, init=False)
    _move_at: float = field(default=math.inf, init=False)
    _served_version: int = field(default=-1, init=False)

    def handle(self, event: events.Event, now: float) -> list[effects.Effect]:
        """Apply an event, run a scheduling pass if needed, and return the effects to carry out, in order.

        `now` is in seconds and never decreases between calls. Duplicate and late events produce no effects.
        """
        self.outbox = outboxes.Outbox(events.describe(event))
        self.now = now
        if isinstance(event, events.WithGang):
            started_at = now - event.ran_s if isinstance(event, events.GangHidden) else None
            if (gang := self.charged(event.gang, started_at)) is not event.gang:
                event = replace(event, gang=gang)
        idle_budget.charge(self, now)
        free_gpus = calendars.before_event(self)
        freed = gang_events.expire(self, now) | replica_handovers.end_if_due(self, event, now)
        freed |= self._note(event, now)
        calendars.after_event(self, event, free_gpus)
        if freed:
            self.queue.unblock(self.snapshot.free_gpus)
        if replica_handovers.defer_pass(self):
            return self.outbox.emitted
        if self.backlog is not None:
            self.backlog += self.outbox.queued
            self.outbox.queued.clear()
            if not isinstance(event, events.BacklogServed):
                return self.outbox.emitted
        if freed or self.outbox.queued:
            changed = freed or self.snapshot.version != self._served_version or nominal_quotas.depend_on_queued(self)
            current_pass = scheduling_pass.SchedulingPass(self, now, owners_changed=changed)
            if not current_pass.run(math.inf if self.backlog is None else BACKLOG_STEP):
                assert self.backlog is not None
                self.backlog += self.outbox.queued
                return self.outbox.emitted
            self._served_version = self.snapshot.version
            self._move_at = min(current_pass.mover.again_at, longer_jobs.next_review(self))
            self._search_at = min(self._search_at, current_pass.search_again_at)
            if self._search_at > now + self.config.fair_share_after_s / share_claims.REVIEWS:
                self._search_at = min(self._search_at, share_claims.next_review(self))
            if notice_periods.may_block_preemptors(self):
                notice_periods.postpone_next(self, self.copy().skip_notices())
        notice_periods.after_event(self)
        if self.backlog is not None:
            self.outbox.queued += self.backlog[:BACKLOG_STEP]
            self.backlog = self.backlog[BACKLOG_STEP:] or None
        for name in self.outbox.queued:
            self.report_why(name)
        return self.outbox.emitted

    def skip_notices(self) -> list[effects.Effect]:
        """Turn off notices of eviction, carry out the postponed preemptions at once, and return the effects.

        Call this only on a copy of the machine, to find out what can start rather than when.
        """
        self.config = replace(self.config, max_notice_s=0.0)
        self.notices.assume_idleness(self.now)
        return self.handle(events.QueueAged(), self.now) if self.notices.postponed else []

    def next_tick(self) -> float:
        """Return the time of the next timer that needs a `Tick`, such as an expiry or the end of a back-off, or infinity."""
        reserved = min([each.until for each in self.reservations], default=math.inf) if self.reservations else math.inf
        search_at = min(self._search_at, self._move_at)
        return min(self.records.next_retry(), reserved, self.held.next_expiry(), search_at, self.next_deadline())

    def next_deadline(self) -> float:
        """Return the next time at which a time limit, a notice or an advance reservation must be checked, or infinity."""
        return min(self.held.next_check(), calendars.next_check(self), self.notices.check_at, self.notices.pass_at)

    def ages_at(self, after: float) -> float:
        """Return the first time after `after` at which waiting alone changes how a gang is scheduled, or infinity.

        This is when a gang may no longer be overtaken, the idle time of a reservation is paid off, or a reservation is
        to be reviewed. At that time a scheduling pass may start other gangs, or reserve other nodes and quota.
        """
        heads = filter(None, (shape.head() for shape in self.queue.shapes.values()))
        times = [time for each in self.reservations for time in (each.needed_at, each.review_at)]
        for entry in heads:
            times += entry.deadline, self.queue.deadline_of(entry)
            if self.disruptions.competitors:
                times.append(entry.since + competing_pods.PATIENCE_S)
            if entry.deadline <= self.now:
                times.append(idle_budget.postponed_until(self, entry))
        return min((time for time in times if time > after), default=math.inf)

    def lacks_pods(self, name: str) -> bool:
        """Return whether a running gang is below its minimum size and waits for capacity for its missing pods."""
        reserved = self.reservations.of(Purpose.MISSING_PODS).get(name)
        return reserved is not None and not reserved.absent

    def offer(self, name: str, now: float) -> eviction_offers.Offer | None:
        """Propose a preemption or defragmentation that would let a waiting gang start, without applying it.

        The methods in `config.offers` are tried in order. Returns None if none works.
        """
        entry = None if name in self.notices.postponed else self.queue.waiting.get(name)
        if entry is None or not entry.gang.preempts or exclusions.quota_against(self, entry) is not None:
            return None
        allowed = copy.copy(self)
        allowed.config, allowed.now = replace(self.config, preempt=True), now
        search = victims.VictimSearch(allowed, demands.of_waiting(entry))
        for kind in self.config.offers:
            found = preemptions.propose(search) if kind == "preempt" else moves.propose(allowed, entry)
            # An offer names gangs. It needs none for other pods, nor for the backfillers that it evicts by itself.
            if found and any(each.gang.name not in search.context.backfillers for each in found.evicted):
                placement = followed_gangs.leaders(entry.gang, found.placement, self.scoring, self.tiers)
                return eviction_offers.of(search.context, found.evicted, found.moves, placement)
        return None

    def _note(self, event: events.Event, now: float) -> bool:
        """Pass an event to the method for its kind, and return whether a scheduling pass is needed."""
        # The most frequent kinds come first.
        if isinstance(event, events.GangLifecycleEvent):
            return self._apply_gang_lifecycle_event(event, now)
        if isinstance(event, events.TimerEvent):
            return self._apply_timer_event(event, now)
        if isinstance(event, events.ForeignPodEvent):
            return self._apply_foreign_pod_event(event)
        if isinstance(event, events.BatchEvent):
            return self._apply_batch_event(event, now)
        if isinstance(event, events.GangPodsEvent):
            return self._apply_gang_pods_event(event, now)
        if isinstance(event, events.PreemptionTermsEvent):
            return self._apply_preemption_terms_event(event, now)
        if isinstance(event, events.NodeEvent):
            return self._apply_node_event(event, now)
        if isinstance(event, events.ConfigurationEvent):
            return self._apply_configuration_event(event, now)
        if isinstance(event, events.RestoredStateEvent):
            return self._apply_restored_state_event(event, now)
        assert_never(event)

    def _apply_gang_lifecycle_event(self, event: events.GangLifecycleEvent, now: float) -> bool:
        """Submit, confirm, adopt, evict or remove a gang; return whether a pass is needed."""
        match event:
            case events.GangSubmitted():
                return gang_events.submit(self, event, now)
            case events.GangFinished(name):
                gang_events.learn(self, name, now)
                return gang_events.forget(self, name)
            case events.Bound(name):
                return gang_events.confirm(self, name)
            case events.GangCancelled(name):
                return gang_events.forget(self, name)
            case events.GangsWithheld(names):
                return gang_events.withhold(self, names)
            case events.BindFailed(name):
                return gang_events.back_off(self, name, now)
            case events.EvictionRequested():
                return gang_events.evict_on_request(self, event, now)
            case events.Reconsidered(name, yielding):
                return gang_events.reconsider(self, name, yielding, now)
            case events.Adopted(holders=holders):
                left = self.capacity.vacate(holders)
                return gang_events.adopt(self, event, now) or left
            case events.GangHidden():
                return gang_events.hide(self, event, now)
            case _:
                assert_never(event)

    def _apply_timer_event(self, event: events.TimerEvent, now: float) -> bool:
        """React to the passage of time, and return whether a pass is needed."""
        match event:
            case events.Tick():
                return self._tick(now)
            case events.QueueAged():
                return True
            case _:
                assert_never(event)

    def _apply_foreign_pod_event(self, event: events.ForeignPodEvent) -> bool:
        """Update the pods, claims and device taints outside Muster's gangs; return whether a pass is needed."""
        match event:
            case events.Occupied():
                return self.capacity.occupy(event)
            case events.Vacated(holder, also_gone):
                return self.capacity.vacate((holder, *also_gone))
            case events.Ending(holder):
                self.foreign.end(holder)
                return False
            case events.CompetitorsChanged(competitors):
                self.disruptions.set_competitors(competitors)
                return bool(self.queue.waiting)
            case _:
                assert_never(event)

    def _apply_batch_event(self, event: events.BatchEvent, now: float) -> bool:
        """Begin or end a series of submissions that defers scheduling; return whether a pass is needed."""
        match event:
            case events.HandoverBegan(names):
                replica_handovers.begin(self, names, now)
                return False
            case events.HandoverEnded():
                return False
            case events.BacklogBegan():
                self.backlog = self.backlog or []
                return False
            case events.BacklogServed():
                return self.backlog is not None
            case _:
                assert_never(event)

    def _apply_gang_pods_event(self, event: events.GangPodsEvent, now: float) -> bool:
        """React to pods of a gang that are added, lost, expected or terminating; return whether a pass is needed."""
        match event:
            case events.GangChanged():
                return gang_repairs.change(self, event, now)
            case events.PodsAwaited():
                return gang_repairs.await_pods(self, event, now)
            case events.ReservationUnusable(name, ranks):
                return gang_repairs.free_lost(self, name, ranks, now)
            case events.FollowersAwaited(name, starting):
                gang_starts.await_followers(self, name, now, starting)
                return False
            case events.RecoveryChanged():
                return gang_events.set_recovery(self, event)
            case events.EndsExpected(names):
                for name in names:
                    self.endings.expect(name, now)
                return False
            case events.GangEnding(name, is_terminating):
                changes = name in self.held and self.held[name].ending != is_terminating
                if changes:
                    self.held.ends(name, is_terminating)
                return changes and not is_terminating  # Gangs that waited for its capacity may preempt now.
            case _:
                assert_never(event)

    def _apply_preemption_terms_event(self, event: events.PreemptionTermsEvent, now: float) -> bool:
        """Record whether a gang may preempt, be preempted or be moved; return whether a pass is needed."""
        match event:
            case events.BudgetAllows(budget, pods):
                self.disruptions.allow(budget, pods)
                return any(resumable_gangs.restarts_for_equals(self, name) for name in self.records.covers)
            case events.BudgetsChanged(name, broken, cover):
                known = self.knows(name)
                self.records.set_budgets(name, broken if known else 0, cover if known else ())
                is_replica = any(name in each for each in self.disruptions.movable.values())
                return is_replica or resumable_gangs.restarts_for_equals(self, name)
            case events.CheckpointWritten(name, ago_s):
                if name in self.held:
                    self.held.saved(name, now - ago_s)
                return name in self.notices.victims()
            case events.GangLacksRetries(name, lacks):
                if name in self.held:
                    self.held.set_lacks_retries(name, lacks, self.lacks_pods(name))
                return (self.config.defragment or resumable_gangs.restarts_for_equals(self, name)) and not lacks
            case events.RestartChecked(name, nodes):
                self.records.set_restarts_on(name, nodes if self.knows(name) else None)
                if (entry := self.queue.waiting.get(name)) is None:
                    return bool(self.queue.waiting) and resumable_gangs.restarts_for_equals(self, name)
                return evictable_backfill.may_gain(self, entry)
            case events.ServiceChecked(service, replicas, vacated):
                self.disruptions.set_movable(service, replicas, vacated)
                return bool(replicas and self.queue.waiting)
            case events.AdmissionChanged():
                return gang_events.set_admission(self, event)
            case events.ActivityChanged():
                return gang_events.set_activity(self, event, now)
            case events.GangHangs(name, hangs, cooldown):
                changes = name in self.held and (self.held[name].hangs, self.held[name].cooldown) != (hangs, cooldown)
                if changes:
                    self.held.hang(name, hangs, cooldown)
                return changes and (cooldown or not hangs)
            case events.PreemptionPaused(workload, preemptor):
                return self.disruptions.set_paused(workload, preemptor) or bool(self.reservations)
            case _:
                assert_never(event)

    def _apply_node_event(self, event: events.NodeEvent, now: float) -> bool:
        """Apply a change in the cluster's nodes and devices, or in their health; return whether a pass is needed."""
        match event:
            case events.NodeCordoned(node, entrance):
                changed = self.capacity.health.set_entrance(node, entrance)
                return cluster_events.mark_down(self, node, "cordoned", now) or changed
            case events.NodeUncordoned(node):
                return cluster_events.mark_up(self, node, "cordoned")
            case events.NodeFailed(node):
                return cluster_events.mark_down(self, node, "failed", now)
            case events.NodeRepaired(node):
                return cluster_events.mark_up(self, node, "failed")
            case events.NodeSignalsChanged(node, signals, repaired):
                self.faults.set_signals(node, signals, repaired, self.scoring.topology, now)
                return False
            case events.LastRepairChanged(node, ago_s):
                self.faults.set_repaired(node, None if ago_s is None else now - ago_s)
                return False
            case events.DeviceFailed(node, gpu, evict):
                return cluster_events.device_failed(self, node, gpu, evict, now)
            case events.DeviceRepaired(node, gpu):
                return cluster_events.device_repaired(self, node, gpu)
            case events.TopologyChanged(compiled, cordoned):
                return cluster_events.topology_changed(self, compiled, now, cordoned)
            case events.NodeSupplyChanged(supply):
                return cluster_events.supply_changed(self, supply)
            case _:
                assert_never(event)

    def _apply_configuration_event(self, event: events.ConfigurationEvent, now: float) -> bool:
        """Switch to new quotas, tenants, scoring settings or advance reservations; return whether a pass is needed."""
        match event:
            case events.QuotasChanged(quotas):
                self.config = replace(self.config, quotas=quotas)
                quota_charges.update(self)
                self.count_tenants()
                return True
            case events.TenantsChanged(tenants):
                self.config = replace(self.config, tenants=tenants)
                self.notices.check_all()
                quota_charges.update(self)
                self.count_tenants()
                if self.scoring.assignment.tenants:
                    self.assign(self.scoring.assignment)
                for holding in list(self.held):
                    self.held.retime(self.under_settings(holding))
                return True
            case events.PoliciesChanged(assignment):
                self.assign(assignment)
                return True
            case events.PodMixChanged(mix):
                self.scoring = self.scoring.with_mix(mix)
                self._best.clear()
                return False
            case events.CalendarChanged(wanted, epoch_s):
                calendars.update(self, wanted, epoch_s)
                return True
            case _:
                assert_never(event)

    def _apply_restored_state_event(self, event: events.RestoredStateEvent, now: float) -> bool:
        """Restore the state of an earlier leader; return whether a pass is needed."""
        match event:
            case events.LostPodsRestored():
                gang_repairs.restore_lost(self, event)
                return False
            case events.StartRestored(name, ago_s):
                gang_events.restore_start(self, name, now - ago_s)
                if earlier_charges.of(self, name) and quota_charges.update(self):
                    self.count_tenants()
                return False
            case events.NoticeRestored():
                notice_periods.restore(self, event, now)
                return False
            case events.EvictionRestored():
                notice_periods.restore_eviction(self)
                return False
            case events.PastUseRestored(past):
                self.ledger.shares.restore(past, now)
                return False
            case events.RunTimesRestored(known):
                self.runs.restore(known)
                return False
            case events.DrainsRestored(drains):
                self.drains.restore(drains)
                return False
            case _:
                assert_never(event)

    def _tick(self, now: float) -> bool:
        """Fire the timers that are due, and return whether a scheduling pass is needed."""
        freed = gang_events.check_limits(self, now) | gang_events.end_back_offs(self, now)
        search = self._search_at <= now
        if search:
            self._search_at = math.inf
        if self._move_at <= now:
            self._move_at, search = math.inf, True
        return freed or search or self.notices.pass_at <= now
