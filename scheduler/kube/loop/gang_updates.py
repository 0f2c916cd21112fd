"""Compares what a gang is with what the machine knows of it: submitted, adopted, changed, or at its end."""

import math
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from scheduler.apiserver import timestamps
from scheduler.gang import effects, events
from scheduler.gang.forecasts import due_times
from scheduler.kube.gangs import identities, marks, observed_gangs, outlines
from scheduler.kube.loop import (
    adoptions,
    bindings,
    budget_updates,
    decisions,
    executors,
    missing_pods,
    node_shortages,
    patience,
    usage_updates,
)
from scheduler.kube.objects import pods
from scheduler.kube.reports import annotation_advice, reservation_answer
from scheduler.kube.tracking import tracked_gangs
from scheduler.kube.views import (
    last_checkpoints,
    other_devices,
    partial_growths,
    refused_nodes,
    remade_gangs,
    running_parts,
    scheduler_signs,
    used_quotas,
    volume_holders,
    workload_priorities,
)
from scheduler.kube.writer import devices_free
from scheduler.model import gangs, names

NAMED = 3
"""Gangs that a sentence about a quota names."""


@dataclass(slots=True, eq=False)
class GangUpdates:
    """Looks at gangs.

    Attributes
    ----------
    began : str
        When this term did: gangs whose pods are older have waited since before it.
    _paused : dict of str to tuple of float
        Since when gangs had waited that were evicted, and until when their owners may make the next pods.
    _unranked : dict of gang key to dict of UID to float
        When it is to be said that a pod has no rank; infinite once it is said.
    """

    core: decisions.Decisions
    usage: usage_updates.UsageUpdates
    adoptions: adoptions.Adoptions
    budgets: budget_updates.BudgetUpdates
    refused: refused_nodes.RefusedNodes
    signs: scheduler_signs.SchedulerSigns
    priorities: workload_priorities.WorkloadPriorities
    patience: patience.Patience
    began: str = field(default_factory=timestamps.timestamp)
    _late: set[str] = field(default_factory=set)
    _paused: dict[str, tuple[float, float]] = field(default_factory=dict)
    _unranked: dict[str, dict[str, float]] = field(default_factory=dict)

    def adopt_running(self, now: float) -> None:
        """Take over the gangs that have devices, before other gangs get any."""
        for identity in list(self.core.known.gangs.dirty.values()):
            for seen in self.core.view.see(identity, self.core.compiled):
                workload = self.priorities.apply(seen)
                if not workload.evicted and any(not member.pod.gone for member in workload.members):
                    gang = self.track(workload)
                    gang.see(workload)
                    self.adoptions.adopt(gang, now)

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
        self._volume_holders().forget(now)
        changed, self.core.known.gangs.dirty = self.core.known.gangs.dirty, {}
        held = self.core.machine.held
        # Gangs that run come first: what is free may be what one of them has lacked since before this leader. The others come
        # in the order of their creation, which the first list of a new leader does not have.
        members = self.core.known.gangs.members
        turn = {key: (key not in held, _created(members(key))) for key in changed}
        for identity in sorted(changed.values(), key=lambda identity: turn[identity.key]):
            self.budgets.update(now)  # the gang before may have made others leave
            self._look(identity, now)

    def catch_up(self, workload: observed_gangs.ObservedGang, now: float) -> None:
        """Look at once at a gang that is asked about, and at those that run, if something happened to them.

        Its old pods may be gone, and Kueue may have evicted others for it.
        """
        dirty, own = self.core.known.gangs.dirty, identities.base(workload.identity).key
        for key in [key for key in dirty if key == own or key in self.core.machine.held]:
            self._look(dirty.pop(key), now)

    def _look(self, identity: observed_gangs.Identity, now: float) -> None:
        for pod in self.core.view.strays(identity):
            self.core.executor.let_go(pod)
        seen = list(self.core.view.see(identity, self.core.compiled))
        self._stages(identity, seen, now)
        self._say_unranked(identity, seen, now)

    def _say_unranked(
        self, identity: observed_gangs.Identity, seen: list[observed_gangs.ObservedGang], now: float
    ) -> None:
        """Say after a while which pods have no rank: an owner that scales deletes them, or gives them one, in moments."""
        before = self._unranked.pop(identity.key, {})
        for pod in self.core.view.unranked(identity, seen):
            due = before.get(pod.uid, now + patience.SAY_S)
            if now >= due:
                self.core.executor.say_unranked(pod, identity)
                due = math.inf
            self._unranked.setdefault(identity.key, {})[pod.uid] = due
            for gang in filter(None, (self.core.registry.gangs.get(stage.identity.key) for stage in seen)):
                self.core.registry.look_at(gang, due)

    def choose_again(self, now: float) -> None:
        """Have gangs placed anew whose devices other pods still have, where others are free.

        Each is looked at when it is late, and again whenever room appears.
        """
        late, gangs = self.core.executor.late, self.core.registry.gangs
        for key in sorted(key for key in late if key in gangs and (self.core.room_appeared or key not in self._late)):
            if key not in late:
                continue  # it yielded to another one
            gang = gangs[key]
            stands = self.core.executor.unbegun.get(gang.task)
            holders = devices_free.holders(self.core.known, gang.plan) if gang.plan else ()
            occupied = {holder.node for holder in holders}
            unbegun = self.core.executor.unbegun
            yielding = other_devices.find(self.core.machine, gang, stands, occupied, gangs.values(), unbegun)
            if yielding is not None:
                self.core.place_again(gang, now, yielding)
        self._late = set(late)

    def track(self, workload: observed_gangs.ObservedGang) -> tracked_gangs.TrackedGang:
        """Return a gang as it is tracked, from now on if it was not."""
        gang, new = self.core.registry.track(workload)
        if new:
            self.core.executor.observer.met(gang)
        return gang

    def end(self, gang: tracked_gangs.TrackedGang, now: float, keep_record: bool = False) -> None:
        """Forget a gang, and its record unless that is to stay; what it holds in the API is foreign until given back.

        Nothing is learned from the run time of one whose pods run on, as those of another gang; of a service, since others like
        it may run for good; and of one that was suspended, or failed early.
        """
        serves = any(member.pod.owner.kind in marks.SERVICES for member in gang.workload.members)
        runs_on = any(
            not self.core.known.store["pods"][self.core.known.by_uid[uid]].deleting for uid in self._running(gang)
        )
        untold = runs_on or serves or self._is_suspended(gang.workload.identity) or self._failed_early(gang, now)
        self.core.registry.forget(gang)
        self.core.executor.observer.ended(gang.key)
        self.core.drop_plan(gang)
        self.usage.update_foreign_usage(now)
        self.core.room_appeared = True
        self.core.decide(events.GangCancelled(gang.key) if untold else events.GangFinished(gang.key), now)
        if not keep_record:
            gang.says("")
            self.core.executor.finished(gang)

    def _is_suspended(self, identity: observed_gangs.Identity) -> bool:
        """Return whether a Job or JobSet was stopped before its end, as Kueue does to evict it."""
        suspends = identity.kind in (marks.JOB, marks.JOBSET)
        owner = self.core.view.object(identity.kind, identity.namespace, identity.owner) if suspends else None
        return bool(((owner or {}).get("spec") or {}).get("suspend"))

    def _failed_early(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether a gang failed by itself before it had run as long as others like it do.

        Those that were deleted count as ended: many users end their work that way.
        """
        known = self.core.known
        there = [known.pod(known.by_uid[uid]) for uid in gang.ranked if uid in known.by_uid]
        pods = [*there, *(member.pod for member in gang.workload.members)]
        failed = any(pod is not None and pod.phase == "Failed" and not pod.deleting for pod in pods)
        if gang.key not in self.core.machine.held or not failed:
            return False
        holding = self.core.machine.held[gang.key]
        expected_s = self.core.machine.runs.expected_s(holding.gang)
        return holding.ran_s(now) < (due_times.UNKNOWN_S if expected_s is None else expected_s)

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
        if any(workload.gang is None and workload.members for workload in seen):
            return
        for gang in self.core.registry.ended_stages(identity, (workload.identity.key for workload in seen)):
            self._vanished(gang, now)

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
        missing = missing_pods.MissingPods(self.core, self.patience)
        leaves = missing.leaves(workload)
        if leaves and before is not None and before.plan is not None and before.settled and not before.reserver:
            self.end(before, now, keep_record=True)
            before, renewed = None, False
        if not alive and before is None:
            return
        if before is not None and before.sheds(workload):
            return  # it would ask for other devices for them; it is looked at again when they are deleted
        if before is not None:
            self.refused.learn_rejected(before, now)
        workload = self.refused.apply(self.priorities.apply(workload), now)
        self._take_over(workload, now)
        gang = self.track(workload)
        if gang.plan is None and workload.gang is not None:
            self.core.registry.look_at(gang, self.refused.opens_at(workload))
        gang.see(workload)
        gang.avoids(*self.refused.avoided(workload, now))
        if renewed:
            self.core.executor.record_again(gang)
        if workload.complete and alive:
            self.core.executor.arrived(gang)
            self.core.executor.observer.completed(gang)
        if workload.evicted:
            self.core.executor.go_on_evicting(workload)  # ours, or begun by a leader before
        if not alive:
            self._vanished(gang, now)
        elif leaves and gang.plan is None:
            missing.say_leaving(gang, now)
        elif workload.problem:
            self._refuse(gang, workload.problem, now)
            missing.check_refused(gang, now)
            if gang.plan is not None:
                self._grow_beside(gang, now)
        elif not workload.complete or workload.gang is None:
            if not self.core.machine.knows(gang.key) and not workload.evicted:
                self.adoptions.adopt(gang, now)
            if gang.key not in self.core.registry.hidden:
                self._incomplete(gang, now)
        elif gang.key in self.core.machine.held:
            self._compare(gang, workload.gang, now)
            bindings.Bindings(self.core, self.refused, self.signs, self.patience).check(gang, now)
            self.budgets.update_gang(gang, now)
            self._note_checkpoint(gang, now)
        elif self.core.machine.knows(gang.key):
            if not gang.has_old_pods:  # nobody is evicted for pods that are about to go
                self.core.decide(events.GangChanged(workload.gang), now)
            self._complete_again(gang)
        else:
            self._submit(gang, workload.gang, now)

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

    def _note_checkpoint(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the machine know how much a gang that runs would lose now."""
        holding = self.core.holding(gang)
        if holding is None:  # its binding has just been given up
            return
        try:
            age_s = last_checkpoints.age_s(annotation_advice.annotations_of(self.core.known, gang.workload))
        except ValueError as problem:
            self.core.executor.say_no_time(gang, names.CHECKPOINT, str(problem))
            return
        if now - age_s > holding.saved_at + last_checkpoints.NEWER_S:
            self.core.decide(events.CheckpointWritten(gang.key, age_s), now)

    def _submit(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> None:
        """Submit a gang that the machine does not know, unless it has its devices or gets them from kube-scheduler."""
        workload = gang.workload
        if workload.evicted or self.adoptions.adopt(gang, now) or self.core.view.left_alone(workload):
            return
        if gang.state is not tracked_gangs.State.REJECTED:
            if gang.completed(time.time()):
                self.core.executor.say_unread(gang)
            created = _created(member.pod for member in workload.members)
            earlier_s = time.time() - timestamps.seconds(created) if created and created < self.began else 0.0
            since, _ = self._paused.pop(gang.key, (now, now))
            self.core.decide(events.GangSubmitted(asked, max(0.0, earlier_s, now - since)), now)

    def _incomplete(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say what a gang lacks: at once if it had all its pods and claims before, else after a while."""
        since = gang.misses_pods(now)
        if gang.plan is not None:
            if not gang.workload.missing and now >= since + patience.SAY_S:
                self._grow_beside(gang, now)
            missing_pods.MissingPods(self.core, self.patience).check(gang, now)
            return
        for key in self._volume_holders().leaving(gang, now):
            self._leave_volume(self.core.registry.gangs[key], gang.key, now)
        overdue = self.core.overdue.text(member.pod for member in gang.workload.members)
        if (gang.workload.unbindable or overdue) and not gang.reserver and self.core.machine.knows(gang.key):
            if overdue:
                self._pause(gang, now)
            self.core.decide(events.GangCancelled(gang.key), now)  # in the queue it would get devices that stand idle
            self.core.room_appeared = True
        waits_for_lost = gang.waits_for_lost(submitted=self.core.machine.knows(gang.key))
        soon = waits_for_lost or gang.workload.unbindable or overdue
        overdue_at = since + (patience.BEHIND_S if soon else self.patience.incomplete_s)
        overdue_at = min(overdue_at, max(since, _all_gated_since(gang.workload, now)) + patience.SAY_S)
        if now >= overdue_at:
            self.core.executor.say_lacks(gang, self._lacks_quota(gang) or overdue.removeprefix("; "))
            return
        if not soon:
            self.core.executor.say_incomplete(gang)
        self.core.registry.look_at(gang, overdue_at)

    def _lacks_quota(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say which quota keeps missing pods or claims from being made, and which other gangs wait with a part of it."""
        workload, space, view = gang.workload, gang.workload.identity.namespace, self.core.view
        if not workload.members:
            return ""
        quotas = (item for (own, _), item in self.core.known.store["resourcequotas"].items() if own == space)
        if workload.missing:
            full = used_quotas.full(quotas, workload.members[0].pod)
        else:
            full = used_quotas.full_for_claims(quotas, view.unmade_claims(workload), view.classes())
        if not full:
            return ""
        others = sorted(
            key
            for key, other in self.core.registry.gangs.items()
            if other is not gang and other.workload.identity.namespace == space
            if other.plan is None and not other.workload.complete and other.workload.members
        )
        if not others:
            return f"{full}; raise it, or wait until others end"
        names = ", ".join(others[:NAMED])
        return f"{full}, also by pods of {names}, which can't start either: raise it, or delete one of these gangs for a while"

    def _volume_holders(self) -> volume_holders.VolumeHolders:
        core = self.core
        return volume_holders.VolumeHolders(
            core.view, core.compiled, core.registry, core.machine, core.executor.members, self.priorities
        )

    def _leave_volume(self, gang: tracked_gangs.TrackedGang, other: str, now: float) -> None:
        """Evict a gang whose volume a more important one needs."""
        self.core.drop_plan(gang)
        gang.evicted(now)
        self.core.decide(events.BindFailed(gang.key, f"{other} needs its volume"), now)
        self.core.executor.evict(gang, effects.Eviction.PREEMPTED)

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
                self._reserved(gang, obstacle, now)
            elif gang.placement is not None:
                self.core.write(gang, now)
            return
        missing = missing_pods.MissingPods(self.core, self.patience)
        if missing.keeps_lost(gang, now):
            return
        uids, regained = gang.uids, gang.regained()
        if held.gang == asked and set(uids) <= set(gang.ranked):
            if regained or gang.key in self.core.registry.short:
                self.core.registry.short.discard(gang.key)
                self.core.executor.say_bound(gang)
        else:
            self.core.registry.short.add(gang.key)
        retry = gang.unwritten and not self.core.registry.postponed(gang, now)
        busy = gang.busy(uids, self._running(gang), retry)
        self.core.decide(events.GangChanged(asked, gang.stays(uids, retry), busy, overdue=bool(busy) and retry), now)
        holding = self.core.holding(gang)
        if holding is not None and holding.decision != held.decision:
            gang.ranks(uids)
        elif (retry and self._give_back_unwritten(gang, now)) or not set(uids) <= set(gang.ranked):
            self._grow_partly(gang, gang.workload, now)
            missing.check_places(gang, now)
        begun = gang.state is tracked_gangs.State.WRITING and gang.settled
        if begun and gang.plan is not None and not self.core.registry.postponed(gang, now):
            self.core.executor.go_on(gang, gang.plan)

    def _ask_otherwise(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> None:
        """Find other devices for pods that are not those for which some were kept; without room the gang holds none.

        The machine takes what is kept for Kueue as the place of a gang that runs, and would leave it to the gang for good.
        """
        self.core.decide(events.GangChanged(asked), now)
        holding = self.core.holding(gang)
        if gang.plan is None and holding is not None and holding.gang != asked:
            gang.reopen()
            self.core.decide(events.GangCancelled(gang.key), now)
            self.core.room_appeared = True
            self._submit(gang, asked, now)

    def _give_back_unwritten(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Give back what a gang got to grow and could not have, as from a pod that hangs; return whether it did.

        The new pods then ask as if they had just come, and others may have to leave for them.
        """
        written = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
        running = [member for member in gang.workload.members if member.pod.uid in written]
        if not 0 < len(running) == len(written) < len(gang.ranked):
            return False
        part = running_parts.some(gang.workload, running)
        assert part.gang is not None
        with gang.seen_as(part):
            self.core.decide(events.GangChanged(part.gang, gang.stays(gang.uids)), now)
        self.core.registry.short.add(gang.key)
        return True

    def _grow_beside(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the new pods of a gang that runs start without those that can't be planned, now and when room appears."""
        self.core.registry.short.add(gang.key)
        able = self.core.view.able(gang.workload.identity, self.core.compiled)
        if able is not None:
            able = self.refused.apply(self.priorities.apply(able), now)
            self._grow_partly(gang, able, now)

    def _grow_partly(self, gang: tracked_gangs.TrackedGang, seen: observed_gangs.ObservedGang, now: float) -> None:
        """Let those new pods join for which there is room, or others make some; the next come when these are written."""
        if gang.sheds(seen):
            return
        fitting = partial_growths.find(self.core.machine, gang, seen)
        part = fitting or partial_growths.contested(self.core.machine, gang, seen, now)
        if part is not None and part.gang is not None:
            with gang.seen_as(part):
                self.core.decide(events.GangChanged(part.gang, gang.stays(gang.uids), evicts=fitting is None), now)

    def _running(self, gang: tracked_gangs.TrackedGang) -> set[str]:
        """Return the pods by UID that had devices of a gang, exist and have not finished."""
        known = self.core.known
        pods = (known.pod(known.by_uid[uid]) for uid in gang.ranked if uid in known.by_uid)
        return {pod.uid for pod in pods if pod is not None and not pod.finished}

    def _reserved(self, gang: tracked_gangs.TrackedGang, obstacle: str, now: float) -> None:
        """Say after a while why devices are kept for a gang and not given to its pods."""
        since = self.core.machine.held[gang.key].since
        if now >= since + patience.SAY_S:
            self.core.executor.say_reserved(gang, obstacle)
        else:
            self.core.registry.look_at(gang, since + patience.SAY_S)

    def _vanished(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """End a gang without pods, unless they are about to come or to be recreated."""
        if gang.reserver and gang.plan is None:
            return
        if gang.evicted_at is not None and gang.plan is None and not gang.renamed and not gang.bare:
            kept_until = gang.evicted_at + self.patience.respawn_s
            left = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
            comes = self._comes_back(gang, now)
            if now < kept_until and (left or gang.placement is not None or comes):
                until = kept_until if left or gang.placement is not None else gang.vanishes(now) + patience.REMAKE_S
                self.core.registry.postpone(gang, min(until, kept_until))
                if gang.placement is not None and not left:
                    self._reserved(gang, "its pods have still to be made anew", now)
                return
            self._pause(gang, now)
        elif gang.plan is not None and self._comes_back(gang, now):
            self.core.registry.postpone(gang, now + patience.LOOK_S)  # the owner may go meanwhile
            return
        self.end(gang, now)

    def _pause(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Remember the place in the queue of an evicted gang whose owner takes its time to make the next pods."""
        self._paused = {key: place for key, place in self._paused.items() if now < place[1]}
        since = self.core.machine.submitted.get(gang.key)
        if since is not None and remade_gangs.comes_back(self.core.view, gang.workload.identity):
            self._paused[gang.key] = since, now + patience.OWNER_S

    def _comes_back(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether all pods are about to be made anew; their owner needs no more than a moment for that."""
        known, since = self.core.known, gang.vanishes(now)
        there = [known.store["pods"][known.by_uid[uid]] for uid in gang.ranked if uid in known.by_uid]
        if there and all(map(outlines.has_succeeded, there)):
            return False
        if gang.workload.identity.kind == "Pod":  # a StatefulSet makes the next pod under the same name
            owned = gang.placement is not None and gang.placement.gang.movable
            return owned and not gang.renamed and now < since + patience.BEHIND_S
        return now < since + patience.REMAKE_S and remade_gangs.comes_back(self.core.view, gang.workload.identity)

    def _refuse(self, gang: tracked_gangs.TrackedGang, problem: str, now: float) -> None:
        """Have a gang that contradicts itself wait no more, or that asks for something which is not there."""
        if self.core.view.may_come(gang.workload, self.core.compiled):
            due = gang.misses_objects(now) + patience.BEHIND_S
            if now < due:
                self.core.registry.look_at(gang, due)
                return
        if gang.key not in self.core.machine.held:
            if self.core.machine.knows(gang.key):
                self.core.decide(events.GangCancelled(gang.key), now)
            gang.rejected(invalid=True)
        self.core.executor.say_problem(gang, problem)
        if gang.reserver:
            self.core.answers[gang.key] = reservation_answer.Reject(problem)


def _all_gated_since(workload: observed_gangs.ObservedGang, now: float) -> float:
    """Return since when all pods of a gang are there and gated, in the time of the loop; infinite while they are not."""
    members = [member.pod for member in workload.members]
    created = _created(members)
    if workload.missing or not created or any(names.GATE not in pod.gates or pod.deleting for pod in members):
        return math.inf
    return now - max(0.0, time.time() - timestamps.seconds(created))


def _created(members: Iterable[pods.Pod]) -> str:
    """Return when the newest of some pods was created, "" for none."""
    return max((pod.created for pod in members), default="")
