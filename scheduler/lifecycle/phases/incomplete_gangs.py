"""Says what a gang lacks that can't be planned yet, or what it contradicts."""

import math
import time
from dataclasses import dataclass

from scheduler.claims import needs
from scheduler.cluster import shared_claims
from scheduler.common.apiserver import timestamps
from scheduler.gang import effects, events
from scheduler.lifecycle import missing_pods, patience, tracked_gangs
from scheduler.lifecycle.phases import gang_ends, queued_groups, running_gangs
from scheduler.lifecycle.views import used_quotas, volume_holders, workload_priorities
from scheduler.messages import gang_messages, reservation_answer
from scheduler.model import names
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs
from scheduler.workloads.operators import labelled_groups

NAMED = 3
"""Gangs that a sentence about a quota names."""


@dataclass(slots=True, eq=False)
class IncompleteGangs:
    """Looks at gangs that lack pods, claims or volumes."""

    core: decisions.Decisions
    missing: missing_pods.MissingPods
    priorities: workload_priorities.WorkloadPriorities
    running: running_gangs.RunningGangs
    ends: gang_ends.GangEnds

    def check(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say what a gang lacks: at once if it had all its pods and claims before, else after a while."""
        since = gang.misses_pods(now)
        if gang.plan is not None:
            if not gang.workload.missing and now >= since + patience.SAY_S:
                self.running.grow_beside(gang, now)
            self.missing.check(gang, now)
            if gang.workload.unbindable and gang.plan and {pod.uid for pod in gang.plan.pods} <= set(gang.uids):
                self.running.write_on(gang, now)  # claims may be allocated; only released pods are given up in time
            return
        if shared_claims.GIVEN_UP in gang.workload.waiting_for:  # its node may open again, which marks no gang
            self.core.registry.look_at(gang, now + patience.SAY_S)
        for key in self.holders().leaving(gang, now):
            holder = self.core.registry.gangs[key]
            self.core.request_eviction(holder, effects.Eviction.PREEMPTED, now, f"{gang.key} needs its volume")
        overdue = self.core.overdue.text(member.pod for member in gang.workload.members)
        queued = not gang.reserver and self.core.machine.knows(gang.key)
        late = queued and (bool(overdue) or self._has_lacked_too_long(gang, since, now))
        if late or (queued and gang.workload.unbindable):
            if late:
                self.ends.pause(gang, now)
            else:
                self.core.places.keep(gang.key, now, now + patience.NODE_S)
            gang.waits()
            self.core.decide(events.GangCancelled(gang.key), now)  # in the queue it would get devices that stand idle
            self.core.room_appeared = True
        waits_for_lost = gang.waits_for_lost(submitted=self.core.machine.knows(gang.key))
        if self.core.is_answered(gang):
            return
        soon = waits_for_lost or gang.has_old_pods or gang.workload.unbindable or overdue
        overdue_at = since + (patience.BEHIND_S if soon else self.missing.patience.incomplete_s)
        overdue_at = min(overdue_at, max(since, _all_gated_since(gang.workload, now)) + patience.SAY_S)
        # The status of an earlier leader may name devices that only it has kept.
        if now >= overdue_at or self.core.places.is_inherited(gang.key) or (gang.left and gang.recorded):
            self._say(gang, overdue, now)
            return
        if not soon:
            self.core.executor.say_incomplete(gang)
        self.core.registry.look_at(gang, overdue_at)

    def _say(self, gang: tracked_gangs.TrackedGang, overdue: str, now: float) -> None:
        """Say what a gang without a plan waits for, or that it only ends; `overdue` names its pods that hang."""
        if not gang.reserver and self.missing.is_stopped(gang.workload):
            self.missing.say_end(gang, overdue)
            return
        if quota := self._lacks_quota(gang):  # a ResourceQuota changes with each pod, and so marks no gang
            self.core.registry.look_at(gang, now + patience.SAY_S)
        why = quota or overdue.removeprefix("; ")
        if not why and queued_groups.is_held(gang.workload):
            self.core.executor.say_held(gang, queued_groups.why(self.core, gang))
            return
        if gang.workload.missing and not why:
            why = (self.missing.blocked_names(gang) or self.missing.remedy(gang)).removeprefix("; ")
            why = why or labelled_groups.disagreement(gang.workload, self.core.view.object)
            why = why or self.missing.held_up(gang) or gang_messages.unmade(gang)
        why = why or gang_messages.without_group(gang)
        kept = "devices are kept for it meanwhile" if gang.reserver and gang.placement is not None else ""
        self.core.executor.say_lacks(gang, "; ".join(filter(None, (why, kept))))

    def refuse(self, gang: tracked_gangs.TrackedGang, problem: str, now: float) -> None:
        """Have a gang that contradicts itself wait no more, or that asks for something which is not there."""
        view = self.core.view
        nameless = any(True for _ in view.unmade_claims(gang.workload))  # the problem is said once, with their names
        if nameless or view.may_come(gang.workload, self.core.compiled):
            due = gang.misses_objects(now) + patience.BEHIND_S
            if now < due:
                self.core.registry.look_at(gang, due)
                return
        if gang.key not in self.core.machine.held:
            if self.core.machine.knows(gang.key):
                self.core.decide(events.GangCancelled(gang.key), now)
            gang.rejected(invalid=True)
        if view.left_alone(gang.workload) and not gang.reserver:  # kube-scheduler may give it what Muster can't plan
            return
        if gang.workload.unpublished:
            beside = self.missing.kept_places(gang) + gang_messages.left_out(self.core.compiled)
            self.core.executor.say_unpublished(gang, beside)
            if gang.reserver:
                self.core.answers[gang.key] = reservation_answer.Wait(gang.said)
            return
        left_out = gang_messages.unread(self.core.compiled) if needs.UNSUITED in problem else ""  # these may have some
        self.core.executor.say_problem(gang, problem + left_out)
        if gang.reserver:
            self.core.answers[gang.key] = reservation_answer.Reject(problem)

    def holders(self) -> volume_holders.VolumeHolders:
        core = self.core
        return volume_holders.VolumeHolders(
            core.view, core.compiled, core.registry, core.machine, core.executor.members, self.priorities
        )

    def _has_lacked_too_long(self, gang: tracked_gangs.TrackedGang, since: float, now: float) -> bool:
        """Return whether a gang in the queue has lacked a pod or a claim for so long that none is about to come."""
        workload, members = gang.workload, [member.pod for member in gang.workload.members]
        waits_for_fellows = workload.share is not None and workload.gang is not None and not workload.missing
        if waits_for_fellows or any(pod.deleting and not pod.gone for pod in members):
            return False
        kept_s = self.missing.patience.missing_s or math.inf
        created = pods.newest_created(members)
        since = max(since, now - max(0.0, time.time() - timestamps.seconds(created))) if created else since
        until = since + (kept_s if gang.bare else max(kept_s, patience.OWNER_S))
        if now + patience.LOOK_S < until:
            self.core.registry.look_at(gang, until)
            return False
        return True

    def _lacks_quota(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say which quota keeps missing pods or claims from being made, and which other gangs wait with a part of it."""
        space, shortage = gang.workload.identity.namespace, used_quotas.shortage(self.core.view, gang.workload)
        if not shortage.text:
            return ""
        others = sorted(
            key
            for key, other in self.core.registry.gangs.items()
            if other is not gang and other.workload.identity.namespace == space
            if other.plan is None and not other.workload.complete
            if used_quotas.counts_in(self.core.view, other.workload, shortage.resource)
        )
        return used_quotas.advice(self.core.view, gang.workload, shortage, ", ".join(others[:NAMED]))


def _all_gated_since(workload: observed_gangs.ObservedGang, now: float) -> float:
    """Return since when all pods of a gang are there and gated, in the time of the loop; infinite while they are not."""
    members = [member.pod for member in workload.members]
    created = pods.newest_created(members)
    if workload.missing or not created or any(names.GATE not in pod.gates or pod.deleting for pod in members):
        return math.inf
    return now - max(0.0, time.time() - timestamps.seconds(created))
