"""Compares what a gang is with what the machine knows of it: submitted, adopted, changed, or at its end."""

import math
import time
from collections.abc import Container, Iterable
from dataclasses import dataclass, field, replace

from scheduler.cluster import shared_claims
from scheduler.gang import events
from scheduler.lifecycle import adoptions, bindings, missing_pods, node_shortages, patience, queue_places, tracked_gangs
from scheduler.lifecycle.phases import (
    closed_queues,
    driverless_pods,
    gang_ends,
    gated_members,
    group_minimum,
    incomplete_gangs,
    inherited_claims,
    running_gangs,
    self_affinity,
    stale_gangs,
    unplaced_members,
)
from scheduler.lifecycle.phases.operators import driver_gates, spark_drivers, spark_executors
from scheduler.lifecycle.views import (
    other_devices,
    recreated_gangs,
    refused_nodes,
    scheduler_signs,
    used_quotas,
    workload_priorities,
)
from scheduler.model import gangs
from scheduler.objects import pods
from scheduler.service.loop import budget_updates, decisions, executors, usage_updates
from scheduler.workloads import identities, observed_gangs, outlines
from scheduler.workloads.operators import batch_pod_groups
from scheduler.writer import devices_free, pins

NAMED = incomplete_gangs.NAMED


@dataclass(slots=True, eq=False)
class GangUpdates:
    """Looks at gangs.

    Attributes
    ----------
    _late : dict of gang key to bool
        Gangs for which other devices were looked for, and whether those had to be as near together as planned.
    _unranked : dict of gang key to dict of UID to float
        When it is to be said that a pod has no rank; infinite once it is said.
    _without_level : set of gang key
        Groups without devices that were told that their level does not hold.
    """

    core: decisions.Decisions
    usage: usage_updates.UsageUpdates
    adoptions: adoptions.Adoptions
    budgets: budget_updates.BudgetUpdates
    refused: refused_nodes.RefusedNodes
    signs: scheduler_signs.SchedulerSigns
    priorities: workload_priorities.WorkloadPriorities
    patience: patience.Patience
    _late: dict[str, bool] = field(default_factory=dict)
    _unranked: dict[str, dict[str, float]] = field(default_factory=dict)
    _without_level: set[str] = field(default_factory=set)
    _missing: missing_pods.MissingPods = field(init=False)
    _ends: gang_ends.GangEnds = field(init=False)
    _running: running_gangs.RunningGangs = field(init=False)
    _incomplete: incomplete_gangs.IncompleteGangs = field(init=False)
    _fellows: group_minimum.FellowGangs = field(init=False)
    _inherited: inherited_claims.InheritedClaims = field(init=False)
    _subgroups: stale_gangs.StaleSubgroups = field(init=False)
    _drivers: driver_gates.DriverGates = field(init=False)

    def __post_init__(self) -> None:
        self._missing = missing_pods.MissingPods(self.core, self.patience)
        self._fellows = group_minimum.FellowGangs(self.core)
        self._inherited = inherited_claims.InheritedClaims(self.core, self.usage)
        self._subgroups = stale_gangs.StaleSubgroups(self.core)
        self._drivers = driver_gates.DriverGates(self.core)
        self._ends = gang_ends.GangEnds(self.core, self.usage, self._missing)
        self._running = running_gangs.RunningGangs(self.core, self._missing, self.refused, self.priorities)
        self._incomplete = incomplete_gangs.IncompleteGangs(
            self.core, self._missing, self.priorities, self._running, self._ends
        )

    def adopt_running(self, now: float) -> None:
        """Take over the gangs that have devices, before other gangs get any."""
        for identity in list(self.core.known.gangs.dirty.values()):
            for seen in self.core.view.see(identity, self.core.compiled):
                workload = self.priorities.apply(seen)
                if not workload.evicted and any(not member.pod.gone for member in workload.members):
                    gang = self.track(workload)
                    gang.see(workload)
                    self.adoptions.adopt(gang, now)
                    self._running.note_staying(gang, now)

    def apply_write_results(self, results: Iterable[executors.WriteResult], now: float) -> None:
        """Take note of what became of writes."""
        for result in results:
            gang = self.core.registry.gangs.get(result.key)
            if gang is None or gang.plan is not result.written:
                continue
            if result.problem:
                self._write_failed(gang, result, now)
            else:
                gang.released(now)
                self.refused.released(gang)
                self.core.executor.released(gang)
            self.core.registry.look_again(gang)

    def update_gangs(self, now: float) -> None:
        """Look at the gangs to which something happened, or that are due."""
        self.core.registry.wake(now)
        self._incomplete.holders().forget(now)
        self._inherited.count(now)
        changed, self.core.known.gangs.dirty = self.core.known.gangs.dirty, {}
        self._follow_starts(changed, now)
        held = self.core.machine.held
        # Gangs that run come first: what is free may be what one of them has lacked since before this leader. The others come
        # in the order of the queue, which the first list of a new leader does not have: each may start before the next is seen.
        members, turn_s = self.core.known.gangs.members, self.core.turn_s
        turn = {
            key: (key not in held, *_turn(members(key), turn_s(key, now), self.core.view.object)) for key in changed
        }
        # One that only wants pods above its minimum stands before its equals: a more important gang would evict it for them.
        for key in [key for key in changed if key in held and self._only_grows(key)]:
            turn[key] = True, True, turn[key][2], 0.0
            self._protect(self.core.registry.gangs[key], now)  # before those are looked at that might evict it
        for identity in sorted(changed.values(), key=lambda identity: turn[identity.key]):
            self.budgets.update(now)  # the gang before may have made others leave
            self._look(identity, now)
        self._inherited.count(now)
        for gang in self._inherited.pass_on(now):
            self._look(identities.base(gang.workload.identity), now)
            self.core.registry.look_again(gang)  # for what protects it, as after any adoption
        self._inherited.say_excess()

    def _only_grows(self, key: str) -> bool:
        """Return whether a gang has its minimum, all of its planned pods run on, and further ones wait."""
        gang = self.core.registry.gangs.get(key)
        asked = gang.workload.gang if gang is not None else None
        if gang is None or gang.plan is None or asked is None or not asked.minimum <= len(gang.plan.pods) < asked.size:
            return False
        members = self.core.known.gangs.members(key)
        running = {pod.uid for pod in members if pod.node and not (pod.gone or pod.deleting)}
        return all(pod.uid in running for pod in gang.plan.pods)

    def _protect(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the machine know what an eviction of a gang would cost."""
        self._running.note_ending(gang, now)
        self.budgets.update_gang(gang, now)
        self._running.note_checkpoint(gang, now)

    def _follow_starts(self, changed: Container[str], now: float) -> None:
        """Take note of pods that have started or become ready. To read their gangs anew would be most of a turn's work."""
        starting, self.core.known.gangs.starting = self.core.known.gangs.starting, {}
        for key, started in starting.items():
            for gang in self.core.registry.stages(key) if key not in changed else ():
                gang.workload = gang.workload.with_progress(started)
                # A pod whose devices were prepared starts without their driver. One that has lost its sandbox needs it again.
                if gang.follows_bound or any(pod.unprepared and pod.phase != "Pending" for pod in started.values()):
                    self.core.registry.look_again(gang)
                self.budgets.update_gang(gang, now)

    def catch_up(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Look at once at a gang that is asked about, and at those that run, if something happened to them.

        Its old pods may be gone, and Kueue may have evicted others for it.
        """
        dirty, own = self.core.known.gangs.dirty, identities.base(workload.identity).key
        self._inherited.count(now)
        for key in [key for key in dirty if key == own or key in self.core.machine.held]:
            self._look(dirty.pop(key), now)

    def _look(self, identity: observed_gangs.Identity, now: float) -> None:
        for pod in self.core.view.strays(identity):
            self.core.executor.let_go(pod)
        known = self.core.known
        for pod in known.gangs.members(identity.key) if identity.kind == "Pod" else ():
            if pod.released and pod.uid not in known.planned and pins.is_displaced(pod, known):
                self.core.executor.unplan(pod)
        known.gangs.unsubscribe_started(identity.key)
        seen = list(self.core.view.see(identity, self.core.compiled))
        self._stages(identity, seen, now)
        self._subgroups.check(identity, now)
        members = (member.pod for stage in seen for member in stage.members)
        for pod, terms in batch_pod_groups.outdated(members, self.core.view.object):
            self.core.executor.update_terms(pod, terms)
        self._say_unranked(identity, seen, now)
        self.core.executor.say_missing_volumes(identity.key)
        if not seen and identity.kind != "Pod":
            self._say_without_level(identity)
        gated_members.release(self.core, identity, now, self._drivers)

    def _say_without_level(self, identity: observed_gangs.Identity) -> None:
        """Say once that kube-scheduler places a group without regard to its level."""
        affected = self.core.view.without_level(identity)
        if affected is None:
            self._without_level.discard(identity.key)
        elif identity.key not in self._without_level:
            self._without_level.add(identity.key)
            self.core.executor.say_without_level(*affected)

    def _say_unranked(
        self, identity: observed_gangs.Identity, seen: list[observed_gangs.ObservedGang], now: float
    ) -> None:
        """Say after a while which pods have no rank: an owner that scales deletes them, or gives them one, in moments."""
        before = self._unranked.pop(identity.key, {})
        for pod in self.core.view.unranked(identity, seen):
            due = before.get(pod.uid, now + patience.SAY_S)
            if now >= due:
                problem = self.core.view.group_problem(pod, self.core.compiled)
                self.core.executor.say_unranked(
                    pod, identity, problem or recreated_gangs.scaled_workers(self.core.view, identity)
                )
                due = math.inf
            self._unranked.setdefault(identity.key, {})[pod.uid] = due
            for gang in filter(None, (self.core.registry.gangs.get(stage.identity.key) for stage in seen)):
                self.core.registry.look_at(gang, due)

    def choose_again(self, now: float) -> None:
        """Have gangs placed anew whose devices other pods still have, where others are free.

        Each is looked at when it is late, when it would take a wider place, and whenever room appears.
        """
        late, gangs = self.core.executor.late, self.core.registry.gangs
        before, self._late = self._late, {}
        for key in sorted(late & gangs.keys()):
            if key not in late:
                continue  # it yielded to another one
            gang = gangs[key]
            near_until = self.core.executor.late_since.setdefault(key, now) + other_devices.NEAR_S
            near = self._late[key] = now < near_until
            gang.is_late(stays_near=near)
            if near:
                self.core.registry.look_at(gang, near_until)
            if before.get(key) == near and not self.core.room_appeared:
                continue
            stands = self.core.executor.unbegun.get(gang.task)
            holders = devices_free.holders(self.core.known, gang.plan) if gang.plan else ()
            occupied = {holder.node for holder in holders}
            if gang.plan is not None and not occupied:
                continue  # its devices have just become free, and its plan is about to be written
            unbegun = self.core.executor.unbegun
            yielding = other_devices.find(self.core.machine, gang, stands, occupied, gangs.values(), unbegun)
            if yielding is not None:
                self.core.place_again(gang, now, yielding)
                del self._late[key]

    def track(self, workload: observed_gangs.ObservedGang) -> tracked_gangs.TrackedGang:
        """Return a gang as it is tracked, from now on if it was not."""
        gang, new = self.core.registry.track(workload)
        if new:
            self.core.executor.observer.met(gang)
        return gang

    def end(self, gang: tracked_gangs.TrackedGang, now: float, keep_record: bool = False) -> None:
        """Forget a gang, and its record unless that is to stay."""
        self._ends.end(gang, now, keep_record)

    def _write_failed(self, gang: tracked_gangs.TrackedGang, result: executors.WriteResult, now: float) -> None:
        """Have the machine place the gang again; pods that run already keep what they have."""
        gang.write_failed(result.stands, now, begun=result.stands is result.written)
        self.core.executor.forget(result.written)
        self.core.recount(result.written.identity.namespace, result.written.pods)
        if result.stands is None:
            self.core.decide(events.BindFailed(gang.key, result.problem), now)
        else:
            self.core.executor.remember(result.stands, gang.key)
            self.core.retry_later(gang, now)
        self.core.executor.say_failed(gang, result.problem)
        if result.unreleasable or gang.failures >= refused_nodes.FAILURES:
            self.refused.hold_back(gang, now)
            self.core.registry.look_again(gang)

    # One gang.

    def _stages(self, identity: observed_gangs.Identity, seen: list[observed_gangs.ObservedGang], now: float) -> None:
        """Look at the stages of a gang; one that is not seen any more has ended, unless a stage can't be read now."""
        if len(seen) == 1 and seen[0].gang is None and seen[0].members:
            seen = self._told_apart(seen[0])
        for workload in seen:
            self._gang(workload, now)
            gang = self.core.registry.gangs.get(workload.identity.key)
            if gang is not None and not workload.evicted:
                node_shortages.NodeShortages(self.core).check(gang, now)
                driverless_pods.replace(self.core, gang, self.patience.bind_s, now)
        for workload in seen:  # once all stages are up to date
            gang = self.core.registry.gangs.get(workload.identity.key)
            if gang is not None and workload.complete and not workload.evicted:
                self_affinity.untie(self.core, gang, now)
        if any(workload.gang is None and workload.members for workload in seen):
            return
        for gang in self.core.registry.ended_stages(identity, (workload.identity.key for workload in seen)):
            self.refused.learn_rejected(gang, now)
            self._ends.check_vanished(gang, now)

    def _told_apart(self, workload: observed_gangs.ObservedGang) -> list[observed_gangs.ObservedGang]:
        """Return the pods of all stages by stage, as far as it is known of which they were.

        Their owner can't say so any more when it is suspended, has ended or is gone, and no stage keeps devices for the others.
        """
        stages, left = [], workload.members
        for gang in self.core.registry.ended_stages(workload.identity, (workload.identity.key,)):
            known = {*gang.ranked, *gang.uids}
            own = tuple(member for member in left if member.pod.uid in known)
            left = tuple(member for member in left if member.pod.uid not in known)
            stages.append(replace(workload, identity=gang.workload.identity, members=own))
        return [replace(workload, members=left), *stages] if stages else [workload]

    def _gang(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Compare what a gang is with what the machine knows of it."""
        alive = any(not member.pod.gone for member in workload.members)
        before = self.core.registry.gangs.get(workload.identity.key)
        renewed = before is not None and before.has_namesake(workload)
        if before is not None and renewed and not before.runs_in(workload):
            self.end(before, now)  # other work under the same name, which has to wait for its turn
            before, renewed = None, False
        if before is not None and self._has_stayed(before, workload):
            self.end(before, now, keep_record=True)  # it is adopted anew
            before = None
        leaves = self._missing.leaves(workload, displaced=before is None or before.plan is None)
        short_since = before.incomplete_since if leaves and before is not None else None
        if (
            leaves
            and before is not None
            and (before.plan is not None or before.has_old_pods)
            and before.settled
            and not before.reserver
        ):
            self.end(before, now, keep_record=True)
            before, renewed = None, False
        if not alive and before is None:
            return
        if before is not None and before.sheds(workload):
            return  # it would ask for other devices for them; it is looked at again when they are deleted
        if before is not None:
            self.refused.learn_rejected(before, now)
        if before is None or (before.plan is None and not before.reserver):
            queued = before is not None and before.workload.is_part
            workload = used_quotas.allowed_part(self.core.view, workload, self.core.compiled, queued) or workload
        workload = self.refused.apply(self.priorities.apply(workload), now)
        workload = self_affinity.with_room_for_fellows(self.core, workload)
        self._take_over(workload, now)
        if not self.core.executor.abandoned.isdisjoint(member.pod.uid for member in workload.members):
            return  # it is looked at again when these pods have given their devices back
        gang = self.track(workload)
        if workload.gang is not None and not workload.gang.preempts and (delay_s := self.refused.delay_s(workload)):
            self.core.registry.look_at(gang, now + delay_s + patience.BEHIND_S)
        self.core.places.meet(workload, now)
        if workload.gang is not None:
            self.core.registry.look_at(
                gang, min(self.refused.opens_at(workload), self.refused.evicts_at(workload, now))
            )
        workload = spark_drivers.awaited(self.core, gang, spark_executors.together(self.core, gang, workload, now), now)
        workload = closed_queues.awaited(self.core, gang, self_affinity.beside_volumes(self.core, gang, workload, now))
        workload = self._fellows.awaited(gang, unplaced_members.awaited(self.core, gang, workload, now), now)
        workload = stale_gangs.anchored(self.core, gang, stale_gangs.graced(self.core, gang, workload, now))
        renewed = renewed or _outlives_owner(gang, workload)
        gang.see(workload)
        self.adoptions.adopt_returned(gang, now)
        self.adoptions.recall(gang, now)
        gang.avoids(*self.refused.avoided(workload, now))
        if renewed:
            self.core.executor.record_again(gang)
        if workload.complete and alive:
            self.core.executor.arrived(gang)
            self.core.executor.observer.completed(gang)
        if workload.evicted:
            self.core.executor.go_on_evicting(workload)  # ours, or begun by a leader before
        self._running.note_ending(gang, now)
        if not alive:
            self._ends.check_vanished(gang, now)
        elif leaves and gang.plan is None:
            gang.misses_pods(short_since or now)  # a second wait would leave outdated words in its status
            self._missing.say_leaving(gang, now)
        elif workload.problem:
            self._missing.check_places(gang, now)
            self._incomplete.refuse(gang, workload.problem + self._missing.kept_places(gang), now)
            if gang.plan is not None:
                self._running.grow_beside(gang, now)
        elif not workload.complete or workload.gang is None:
            self._stand_back(gang, now)
            if not self.core.machine.knows(gang.key) and not workload.evicted:
                self.adoptions.adopt(gang, now)
            if gang.key not in self.core.registry.hidden and not self.adoptions.is_in_conflict(gang.key, now):
                self._incomplete.check(gang, now)
        elif gang.key in self.core.machine.held:
            self._compare(gang, workload.gang, now)
            bindings.Bindings(self.core, self.refused, self.signs, self.patience).check(gang, now)
            self._missing.say_below_minimum(gang)
            self._protect(gang, now)
        elif self.core.machine.knows(gang.key):
            if not gang.has_old_pods:  # nobody is evicted for pods that are about to go
                self.core.decide(events.GangChanged(workload.gang), now)
            self._complete_again(gang)
        else:
            self._submit(gang, now)
        if alive and self._is_queued_in_vain(gang):
            self.core.places.keep(gang.key, now, now + self.patience.respawn_s)  # people may make its pods again
            self.core.withdraw(gang, now)

    def _has_stayed(self, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang) -> bool:
        """Return once whether the eviction of a gang was taken back; its pods count as leaving no more."""
        if gang.key not in self.core.executor.staying or workload.evicted:
            return False
        self.core.executor.staying.discard(gang.key)
        for pod in self.core.executor.leaving_with(workload):
            self.core.victims.discard(pod.uid)
            self.core.known.leaving.pop(pod.uid, None)
        return True

    def _is_queued_in_vain(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether an evicted gang waits for devices although it will get no pods: it would keep these from others."""
        queued = gang.plan is None and not gang.reserver and self.core.machine.knows(gang.key)
        return queued and recreated_gangs.is_evicted_for_good(self.core.view, gang.workload)

    def _stand_back(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Take a gang out of the queue that waits for another one to get a shared claim: it would keep that one's room."""
        if gang.plan is not None or gang.reserver or not self.core.machine.knows(gang.key):
            return
        if any(shared_claims.awaited(member.pod, self.core.known) for member in gang.workload.members):
            self.core.withdraw(gang, now)

    def _take_over(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Forget the gangs that had pods of this one: a Job was deleted without its pods, or a label was changed.

        What is left of such a gang is adopted anew.
        """
        first, tracked = identities.base(workload.identity), self.core.registry.gangs
        for key in {self.core.executor.members.get(member.pod.uid, "") for member in workload.members}:
            other = tracked.get(key)
            if other is not None and identities.base(other.workload.identity) != first:
                self.end(other, now)
                self.core.registry.look_again(other)

    def _submit(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Submit a gang that the machine does not know, unless it has its devices or gets them from kube-scheduler."""
        workload = gang.workload
        if workload.evicted or self.adoptions.adopt(gang, now) or self.core.view.left_alone(workload):
            return
        if gang.state is not tracked_gangs.State.REJECTED:
            if gang.completed(time.time()):
                self.core.executor.say_unread(gang)
            self.core.submit(workload, now)

    def _complete_again(self, gang: tracked_gangs.TrackedGang) -> None:
        """Say why a gang waits that waited for pods or claims until now."""
        if gang.regained():
            self.core.say_why(gang)

    def _compare(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> None:
        """Write what is not written yet, and exchange what has changed."""
        if not gang.settled:
            return  # looked at again when the writing is done
        held = self.core.machine.held[gang.key]
        if gang.plan is None:
            self.core.registry.short.discard(gang.key)
            if held.gang != asked:
                self._ask_otherwise(gang, asked, now)
            elif obstacle := self.core.view.obstacle(gang, self.core.compiled):
                self._missing.say_reserved(gang, obstacle, now)
            elif unplaced_members.is_in_the_way(self.core, gang):
                self.core.place_again(gang, now)
            elif gang.placement is not None:
                self.core.write(gang, now)
            return
        self._running.exchange(gang, asked, now)

    def _ask_otherwise(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> None:
        """Find other devices for pods that are not those for which some were kept; without room the gang holds none.

        The machine takes what is kept for Kueue as the place of a gang that runs, and would leave it to the gang for good.
        """
        self.core.decide(events.GangChanged(asked), now)
        holding = self.core.holding(gang)
        if gang.plan is None and holding is not None and holding.gang != asked:
            self.core.withdraw(gang, now)
            self._submit(gang, now)


def _outlives_owner(gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether pods run on without the object that has described their gang, and has owned its record."""
    return gang.workload.owner.kind not in ("", "Pod") and workload.owner.kind == "Pod" and gang.runs_in(workload)


def _turn(members: list[pods.Pod], queued_s: float, objects: outlines.Objects) -> tuple[bool, int, float]:
    """Return what orders gangs before they are read: those that run first, then the more important, then the older.

    A gang that runs may be still to adopt, as when it inherits a shared claim.
    """
    runs = any(pod.node and pod.claims and not (pod.gone or pod.deleting) for pod in members)
    if queued_s == math.inf and (created := pods.newest_created(members)):
        queued_s = queue_places.by_age_s(created)
    asking = [pod for pod in members if pod.claims]
    given = batch_pod_groups.priority(asking, objects)
    return not runs, -(min((pod.priority for pod in asking), default=0) if given is None else given), queued_s
