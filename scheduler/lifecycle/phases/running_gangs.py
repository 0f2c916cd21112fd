"""Follows a gang whose plan is written: pods that replace others, pods that join, checkpoints."""

from dataclasses import dataclass, replace

from scheduler.gang import events
from scheduler.lifecycle import cooldowns, missing_pods, patience, tracked_gangs
from scheduler.lifecycle.phases import stale_gangs
from scheduler.lifecycle.views import (
    last_checkpoints,
    partial_growths,
    recreated_gangs,
    refused_nodes,
    running_parts,
    workload_priorities,
)
from scheduler.messages import annotation_advice
from scheduler.model import gangs, names
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs
from scheduler.workloads.operators import batch_pod_groups


@dataclass(slots=True, eq=False)
class RunningGangs:
    """Looks at gangs whose pods have devices."""

    core: decisions.Decisions
    missing: missing_pods.MissingPods
    refused: refused_nodes.RefusedNodes
    priorities: workload_priorities.WorkloadPriorities

    def exchange(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> None:
        """Find devices for the new pods of a gang, and give those of its former pods back."""
        held = self.core.machine.held[gang.key]
        if self.missing.keeps_lost(gang, now):
            return
        if self._may_stay_short(gang) or stale_gangs.yields_soon(self.core, gang, gang.workload):
            asked = replace(asked, preempts=False)
        uids, regained = gang.uids, gang.regained()
        if held.gang == asked and set(uids) <= set(gang.ranked) and not gang.unwritten:
            if regained or gang.key in self.core.registry.short:
                self.core.registry.short.discard(gang.key)
                if not self.missing.below_minimum(gang):
                    self.core.executor.say_bound(gang)
        else:
            self.core.registry.short.add(gang.key)
        if self._regains_minimum(gang, asked, now):
            return
        retry = gang.unwritten and not self.core.registry.postponed(gang, now)
        busy = gang.busy(uids, self.core.running(gang), retry)
        self.core.decide(events.GangChanged(asked, gang.stays(uids, retry), busy, overdue=bool(busy) and retry), now)
        holding = self.core.holding(gang)
        if holding is not None and holding.decision != held.decision:
            gang.ranks(uids)
        elif (retry and self._give_back_unwritten(gang, now)) or not set(uids) <= set(gang.ranked):
            self._grow_partly(gang, replace(gang.workload, gang=asked), now)
            self.missing.check_places(gang, now)
        elif gang.unwritten:  # the successors had the places of lost pods, and can't have them any more
            self.missing.check_places(gang, now)
        self.write_on(gang, now)

    def write_on(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Write the rest of a plan whose writing has failed halfway, once the pause after that is over."""
        begun = gang.state is tracked_gangs.State.WRITING and gang.settled
        if begun and gang.plan is not None and not self.core.registry.postponed(gang, now):
            self.core.executor.go_on(gang, gang.plan)

    def grow_beside(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the new pods of a gang that runs start without those that can't be planned, now and when room appears."""
        self.core.registry.short.add(gang.key)
        able = self.core.view.able(gang.workload.identity, self.core.compiled)
        if able is not None:
            able = self.refused.apply(self.priorities.apply(able), now)
            self._grow_partly(gang, able, now)

    def note_checkpoint(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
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

    def note_ending(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the machine know whether the devices of a gang are about to be free, and whether an eviction would free them.

        They are not about to be free where its operator restarts it.
        """
        holding = self.core.holding(gang)
        if holding is None:
            return
        ending = (
            recreated_gangs.successors_of_ending(self.core.view, gang.workload) is recreated_gangs.Successors.UNKNOWN
        )
        ending = ending and not self.core.overdue.text(member.pod for member in gang.workload.members)
        if ending != holding.ending:
            self.core.decide(events.GangEnding(gang.key, ending), now)
        self.note_staying(gang, now)

    def note_staying(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let the machine know whether a gang may not leave for now: its pods would hang, or its cooldown lasts."""
        holding = self.core.holding(gang)
        if holding is None:
            return
        if left_s := cooldowns.left_s(gang.workload):
            self.core.registry.look_at(gang, now + left_s + patience.BEHIND_S)
        if (left_s > 0 or self.core.overdue.hangs(gang.workload)) != holding.hangs:
            self.core.decide(events.GangHangs(gang.key, not holding.hangs), now)

    def _may_stay_short(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether all pods that lack devices have lost their node, and no controller makes their successors.

        They can't go to another node. So nobody has to leave before somebody has made others.
        """
        had, nodes = set(gang.ranked), self.core.known.live
        new = [member.pod for member in gang.workload.members if member.pod.uid not in had]
        return bool(new) and all(pod.node and not pod.owner.uid and nodes.node(pod.node) is None for pod in new)

    def _regains_minimum(self, gang: tracked_gangs.TrackedGang, asked: gangs.Gang, now: float) -> bool:
        """Let a gang that had no room for all its pods fill the gaps first; return whether that settles it for now.

        Asked for all pods, the machine would evict a gang below its minimum that has room only to start anew with a part.
        """
        seen, had = gang.workload, len(gang.ranked)
        staying = set(gang.ranked).intersection(gang.uids)
        if gang.unwritten or not 0 < len(staying) < asked.minimum <= had < asked.size:
            return False
        part = partial_growths.find(self.core.machine, gang, seen)
        if any(role.segment for role in asked.roles) and staying <= set(gang.uids[:had]):
            part = running_parts.some(seen, seen.members[:had])
        if part is None or len(part.members) == asked.size:
            return False
        if not self.missing.hold_only(gang, part, now) and gang.plan is not None:
            return False
        self.core.registry.look_again(gang)
        return True

    def _grow_partly(self, gang: tracked_gangs.TrackedGang, seen: observed_gangs.ObservedGang, now: float) -> None:
        """Let those new pods join for which there is room, or others make some; the next come when these are written."""
        if gang.sheds(seen):
            return
        part = fitting = partial_growths.find(self.core.machine, gang, seen)
        if fitting is None:
            modest = batch_pod_groups.is_of_volcano((member.pod for member in seen.members[:1]), self.core.view.object)
            part = partial_growths.contested(self.core.machine, gang, seen, now, modest)
        self.missing.hold_only(gang, part, now, evicts=fitting is None)

    def _give_back_unwritten(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Give back what a gang got to grow and could not have, as from a pod that hangs; return whether it did.

        The new pods then ask as if they had just come, and others may have to leave for them.
        """
        written = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
        running = [member for member in gang.workload.members if member.pod.uid in written]
        if not 0 < len(running) == len(written) < len(gang.ranked):
            return False
        self.missing.hold_only(gang, running_parts.some(gang.workload, running), now)
        self.core.registry.short.add(gang.key)
        return True
