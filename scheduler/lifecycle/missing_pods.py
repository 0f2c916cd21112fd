"""Keeps the devices of a deleted pod for its successor, for a bounded time; then the gang runs on without them.

From then on pods that are there do not wait for missing ones: an autoscaler may have made the gang smaller for good.
"""

import math
from dataclasses import dataclass, replace

from scheduler.gang import effects, events
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.phases import podless_groups
from scheduler.lifecycle.views import partial_growths, recreated_gangs, running_parts, used_quotas
from scheduler.messages import gang_messages, group_minimums
from scheduler.model import reasons
from scheduler.model.levels import HOSTNAME
from scheduler.objects import kueue, pods
from scheduler.service.loop import decisions
from scheduler.workloads import (
    identities,
    kueue_domains,
    model_gangs,
    observed_gangs,
    outlines,
    pod_quorums,
    recognition,
    well_known,
)
from scheduler.workloads.operators import jobsets, labelled_groups, pod_groups


@dataclass(slots=True, eq=False)
class MissingPods:
    """Looks after gangs with devices of which pods are missing."""

    core: decisions.Decisions
    patience: patience.Patience

    def check(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say which pods are missing, and give their devices back when their time is over."""
        if gang.plan is None or gang.incomplete_since is None or not gang.settled:
            return
        if self._frees_succeeded(gang, now) or self._gives_up_unbound(gang, now):
            return
        there = {member.pod.uid for member in gang.workload.members}
        lost = [pod.name for pod in gang.plan.pods if pod.uid not in there]
        keeps = bool(lost) or not there.issuperset(gang.ranked)  # devices that stand in for a lost node are in no plan
        planned = {pod.uid for pod in gang.plan.pods}
        waits = any(not member.pod.gone and member.pod.uid not in planned for member in gang.workload.members)
        kept_s = self._kept_s(gang)
        kept_until = gang.incomplete_since + kept_s
        if waits and kept_s and not gang.workload.missing and not self._any_left(gang):  # the owner's pause is over
            kept_s, kept_until = patience.REMAKE_S, gang.misses_places(now) + patience.REMAKE_S
        # Nothing is kept for successors that can't run.
        job_ended = self._has_ended(gang.workload)
        barred = gang.workload.unbindable or job_ended or self.has_lost_quota(gang.workload)
        ending_until = gang.incomplete_since + patience.ENDING_S
        ends = now >= ending_until and self._ends(gang.workload.identity)
        if now < ending_until:
            self.core.registry.look_at(gang, ending_until)
        over = barred or ends or (kept_s > 0 and (now >= kept_until or self._hangs(gang.workload)))
        present = None
        if waits and not barred:
            present = self._joined(gang.workload, planned, over)
            if present is None and self.hold_only(gang, self._with_stand_ins(gang, len(lost)), now):
                return
        if present is not None:
            self.core.registry.short.add(gang.key)  # without room it asks again, and the machine says what it lacks
            if self.hold_only(gang, present, now):
                return
        if keeps and over:
            part = self.core.view.remaining(_planned(gang), self.core.compiled)
            bound = any(member.pod.node and not member.pod.gone for member in _planned(gang).members)
            if not (bound or (part and _unbound(gang))):  # the claims of released pods stay allocated
                self._give_back(gang, now)
                return
            lost = [] if self.hold_only(gang, part, now) else lost
        if present is not None:
            return
        said_at = gang.incomplete_since + patience.SAY_S
        if now >= said_at:
            gang.runs_short()
            overdue = self.core.overdue.text(member.pod for member in gang.workload.members)
            if ends:
                self.say_end(gang, overdue)
            elif job_ended:
                self.core.executor.say_short(gang, gang_messages.JOB_ENDED + overdue)
            else:
                held_up = self.held_up(gang) or self._vain_successors(gang, lost)
                text = gang_messages.short(gang, lost, kept_s, self._nodeless(gang), held_up)
                full = used_quotas.Shortage() if gang.growth else used_quotas.shortage(self.core.view, gang.workload)
                self.core.registry.look_at(gang, now + patience.SAY_S if full.text else math.inf)
                quota = full.text and f"; {used_quotas.advice(self.core.view, gang.workload, full)}"
                cause = quota + overdue + self.blocked_names(gang)
                if lacks := self._quorum(gang):
                    cause += f"; {gang_messages.unbound_count(_unbound(gang))}: they wait for {lacks}"
                if not cause and gang.workload.missing and group_minimums.count_new(gang):
                    cause = self.remedy(gang)
                self.core.executor.say_short(gang, text + cause)
        else:
            self.core.registry.look_at(gang, said_at)
        if (keeps or waits) and kept_s and not over:
            self.core.registry.look_at(gang, kept_until)

    def _frees_succeeded(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Give back the devices of pods that succeeded, of a PodGroup that is gone or lacks living pods; return whether it did.

        Such a gang can't be planned, so nothing else makes it smaller. A Job gets a moment to make its next pods.
        """
        identity = gang.workload.identity
        if identity.kind not in pod_groups.KINDS or gang.plan is None or gang.incomplete_since is None:
            return False
        exists = self.core.view.object(identity.kind, identity.namespace, identity.owner) is not None
        lacks_living = identity.kind == well_known.POD_GROUP and gang.workload.missing > 0
        if not (lacks_living if exists else gang.workload.gang is None):
            return False
        planned = (self.core.known.pod_of(pod.uid) for pod in gang.plan.pods)
        ended = [pod for pod in planned if pod is None or pod.gone]
        if not ended or not all(pod is not None and outlines.has_succeeded(pod) for pod in ended):
            return False
        if exists and now < (due := gang.incomplete_since + patience.BEHIND_S):
            self.core.registry.look_at(gang, due)
            return False
        if exists and len(ended) == len(gang.plan.pods):
            self._give_back(gang, now)
            return True
        self.core.registry.look_at(gang, now + patience.BEHIND_S)  # to say what the rest waits for
        return self.hold_only(gang, self.core.view.remaining(_planned(gang), self.core.compiled), now)

    def _quorum(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say which PodGroup has too few living pods for kube-scheduler to bind those that were released; "" for none."""
        everyone = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
        return pod_quorums.lacking(_unbound(gang), everyone, self.core.view.object)

    def _gives_up_unbound(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Delete released pods that are not bound in time, where none of the gang runs; return whether it did.

        Their claims stay allocated as long as they exist, so the gang can't give these devices back in another way.
        """
        waiting = _unbound(gang)
        runs = any(member.pod.node and not member.pod.gone for member in gang.workload.members)
        if runs or not waiting or gang.incomplete_since is None:
            return False
        lacks = self._quorum(gang)
        if not lacks and not all(map(gang_messages.is_refused, waiting)):  # their scheduler may be away
            return False
        patience_s = max(self.patience.bind_s, self._kept_s(gang))
        released_at = gang.incomplete_since if gang.released_at is None else gang.released_at
        if now < (due := max(gang.incomplete_since, released_at) + patience_s):
            self.core.registry.look_at(gang, due)
            return False
        problem = gang_messages.unbound(waiting, now - released_at, cause=lacks and f"they wait for {lacks}")
        self.core.request_eviction(gang, effects.Eviction.NOT_BOUND, now, problem, only=waiting)
        return True

    def held_up(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say what keeps a JobSet or a LeaderWorkerSet from making the pods that a gang lacks; "" for nothing known."""
        view, identity = self.core.view, gang.workload.identity
        said = recreated_gangs.suspended_job(view, identity) or recreated_gangs.scaled_workers(view, identity)
        return said or self.former_pods(gang)

    def former_pods(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say which pods of an earlier attempt hold up the missing ones of a JobSet, and which hang; "" for none."""
        identity = identities.base(gang.workload.identity)
        if identity.kind != well_known.JOBSET or not gang.workload.missing:
            return ""
        item = self.core.view.object(identity.kind, identity.namespace, identity.owner)
        everyone = self.core.known.gangs.members(identity.key)
        former = jobsets.former(everyone, item["metadata"].get("uid", "")) if item else []
        return gang_messages.former_pods(former) + self.core.overdue.text(former)

    def _vain_successors(self, gang: tracked_gangs.TrackedGang, lost: list[str]) -> str:
        """Say that the next pods can't have what is kept for them, and which have failed while they waited; "" for neither."""
        if gang.plan is None or gang.placement is None or gang.last_pod is None or not (lost and gang.workload.missing):
            return ""
        compiled, gone = self.core.compiled, set(lost) - self._nodeless(gang)
        asked = {role.name: role.request.nodes for role in gang.placement.gang.roles}
        places = ((pod.node, asked[pod.role]) for pod in gang.plan.pods if pod.name in gone and pod.role in asked)
        closed = {node: compiled.closed[node] for node, wanted in places if compiled.closes(node, wanted)}
        everyone = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
        failed = [pod for pod in everyone if pod.phase == "Failed" and not (pod.node or pod.released or pod.deleting)]
        assigned = kueue_domains.levels_of(gang.last_pod, self.core.view.object)
        return gang_messages.vain_successors(closed, failed, by_kueue=HOSTNAME in assigned)

    def blocked_names(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say after a semicolon which ended pods keep the names that missing ones need; "" for none."""
        everyone = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
        return gang_messages.blocked_names(everyone) + self.failed_leaders(gang) if gang.workload.missing else ""

    def failed_leaders(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say after a semicolon which failed leader may keep a JobSet from making followers; "" for none."""
        first = identities.base(gang.workload.identity)
        follower = next((member.pod for member in gang.workload.members), gang.last_pod)
        if first.kind != well_known.JOBSET or first.key == gang.key or follower is None:
            return ""
        item = self.core.view.object(first.kind, first.namespace, first.owner)
        failed = jobsets.failed_leaders(item, self.core.known.gangs.members(first.key), follower) if item else []
        if not failed:
            return ""
        rule = "JobSet 0.12 refuses new pods of a Job that has two leaders"
        return f"; if no pod comes, delete the failed leader {failed[0].name}: {rule}"

    def check_places(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Give the devices of lost pods back when their successors could not have them for long.

        Their node is closed, say, or the gang contradicts itself.
        """
        kept_s = self._places_kept_s(gang)
        if not (gang.settled and kept_s and _lost(gang)):
            return
        # Without these devices the gang would not count as one that has lost pods, and would not move after its grace period.
        kept_until = max(gang.misses_places(now) + kept_s, gang.grace_until + patience.BEHIND_S)
        if now < kept_until:
            self.core.registry.look_at(gang, kept_until)
        elif (part := self.core.view.remaining(_planned(gang), self.core.compiled)) is None:
            self._give_back(gang, now)
        else:
            self.hold_only(gang, part, now)

    def kept_places(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say for how long `check_places` keeps the devices of pods that are gone; "" for none."""
        there = {member.pod.uid for member in gang.workload.members}
        gone = [pod.name for pod in (gang.plan.pods if gang.plan else ()) if pod.uid not in there]
        nodeless = self._nodeless(gang)
        return gang_messages.kept(gang, [name for name in gone if name not in nodeless], self._places_kept_s(gang))

    def _nodeless(self, gang: tracked_gangs.TrackedGang) -> set[str]:
        """Return the names of the planned pods whose nodes have left the cluster."""
        planned = gang.plan.pods if gang.plan else ()
        return {pod.name for pod in planned if self.core.known.live.node(pod.node) is None}

    def keeps_lost(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether a PodGroup that runs below its minimum still keeps the devices of lost pods; say so after a while.

        Its gang is the pods that exist, so none is ever missing. An operator that replaces a pod would find no room for it.
        """
        identity, there = gang.workload.identity, set(gang.uids)
        planned = gang.plan.pods if gang.plan and gang.state is not tracked_gangs.State.WRITING else ()
        lost = [pod.name for pod in planned if pod.uid not in there]
        if not lost or not any(member.pod.released and not member.pod.deleting for member in gang.workload.members):
            return False
        if group_minimums.count_new(gang) >= len(lost):  # each has its successor, whatever the minimum says
            return False
        everyone, objects = self.core.known.gangs.members(identity.key), self.core.view.object
        lacking = labelled_groups.lacking(identity, everyone, objects)
        lacking = lacking or group_minimums.lost_without_group(gang, everyone, objects)
        if not lacking:
            return False
        kept_s = min(patience.OWNER_S, self.patience.missing_s or patience.OWNER_S)
        since = gang.misses_places(now)
        if now >= since + kept_s:
            return False
        if now >= since + patience.SAY_S:
            gang.runs_short()
            self.core.registry.short.add(gang.key)
            with gang.seen_as(replace(gang.workload, waiting_for=reasons.counted(lacking, "more pod"))):
                text = gang_messages.short(gang, lost, kept_s, self._nodeless(gang))
                self.core.executor.say_short(gang, text + group_minimums.new_pods(gang) + self.remedy(gang))
        self.core.registry.look_at(gang, since + (patience.SAY_S if now < since + patience.SAY_S else kept_s))
        return True

    def below_minimum(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say that a PodGroup runs with fewer pods than its minimum, and keeps nothing for others; "" if it does not."""
        identity, members = gang.workload.identity, [member.pod for member in gang.workload.members]
        if identity.kind not in pod_groups.WITH_MINIMUM or gang.plan is None or set(gang.uids) != set(gang.ranked):
            return ""
        if not all(pod.node for pod in members) or all(pod.deleting for pod in members):
            return ""
        everyone = self.core.known.gangs.members(identity.key)
        lacking = labelled_groups.lacking(identity, everyone, self.core.view.object)
        living = sum(not pod.gone for pod in everyone)
        text = f"the gang runs with {living} of {living + lacking} pods; more join it when they are made"
        if not lacking:
            return group_minimums.failed_without_group(gang, everyone, self.core.view.object)
        return text + podless_groups.advice(self.core.known, gang.workload)

    def remedy(self, gang: tracked_gangs.TrackedGang) -> str:
        """Say after a semicolon what helps a PodGroup that lacks pods; "" for gangs of other kinds."""
        return podless_groups.advice(self.core.known, gang.workload) or group_minimums.remedy(gang)

    def say_below_minimum(self, gang: tracked_gangs.TrackedGang) -> None:
        """Say what such a PodGroup lacks, until it has its minimum again."""
        if text := self.below_minimum(gang):
            gang.runs_short()
            self.core.executor.say_short(gang, text)

    def leaves(self, workload: observed_gangs.ObservedGang, displaced: bool = False) -> bool:
        """Return whether all pods of a gang that ran are being deleted, and no others are about to be made.

        Its devices then count as those of any pod that ends: others wait for them, and evict nobody meanwhile. A gang of
        which nothing tells that keeps its place for a restart, until it is `displaced`: its devices were taken from it.
        So it is once its pods hang: a new leader can't tell whether they were, and the quota of the tenant depends on it.
        """
        successors = recreated_gangs.successors_of_ending(self.core.view, workload)
        if successors is None:
            return False
        unknown = successors is recreated_gangs.Successors.UNKNOWN
        displaced = displaced or self._hangs(workload)
        return successors is recreated_gangs.Successors.NONE or (unknown and displaced) or self.has_lost_quota(workload)

    def say_leaving(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Say after a while what is left of such a gang, unless its status answers a new question of Kueue."""
        said_at = gang.misses_pods(now) + patience.SAY_S
        if now < said_at:
            self.core.registry.look_at(gang, said_at)
        elif not gang.reserver and gang.key not in self.core.declined:
            overdue = self.core.overdue.text(member.pod for member in gang.workload.members)
            if overdue or gang.workload.identity.kind != "Pod":  # a lone pod that ends in time is no news
                self.say_end(gang, overdue)

    def is_stopped(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether the pods that ran are being deleted, and their owner wants no others: the gang waits for nothing."""
        ran = [member.pod for member in workload.members if member.pod.node and not member.pod.gone]
        ending = bool(ran) and all(pod.deleting for pod in ran)
        return ending and bool(recreated_gangs.stopped_by(self.core.view, workload.identity))

    def say_end(self, gang: tracked_gangs.TrackedGang, overdue: str) -> None:
        """Say what is left of a gang whose owner has ended, is suspended or is gone; warn only of pods that stay."""
        identity = gang.workload.identity
        owner = identity.kind, identity.namespace, identity.owner
        left = [member.pod for member in gang.workload.members if member.pod.node and not member.pod.gone]
        stays = [pod for pod in left if not pod.deleting]
        if stays and self.core.view.object(*owner) is None:
            text = f"the gang runs on without {observed_gangs.called(*owner)}, which is gone"
        elif stays:
            text = (
                f"{observed_gangs.called(*owner)} has no use for the gang now, but has not deleted pod {stays[0].name}, "
                "which keeps its devices until somebody does"
            )
        else:
            holders = reasons.counted(
                sum(bool(pod.claims) for pod in left), "pod still has its", "pods still have their"
            )
            why = recreated_gangs.stopped_by(self.core.view, identity)
            why = why or ("it has lost its quota in Kueue" if self.has_lost_quota(gang.workload) else "")
            text = f"the gang ends: {holders} devices{why and f'; {why}'}"
        say = self.core.executor.say_short if stays or overdue else self.core.executor.say_ending
        say(gang, text + overdue)

    def say_reserved(self, gang: tracked_gangs.TrackedGang, obstacle: str, now: float) -> None:
        """Say after a while why devices are kept for a gang and not given to its pods."""
        since = self.core.machine.held[gang.key].since
        if now >= since + patience.SAY_S:
            self.core.executor.say_reserved(gang, obstacle)
        else:
            self.core.registry.look_at(gang, since + patience.SAY_S)

    def hold_only(
        self,
        gang: tracked_gangs.TrackedGang,
        part: observed_gangs.ObservedGang | None,
        now: float,
        evicts: bool = False,
    ) -> bool:
        """Let the gang hold devices for a part of its pods and no others; return whether it does.

        Parameters
        ----------
        evicts : bool
            Other gangs may have to leave for that.
        """
        if part is None or part.gang is None:
            return False
        before = self.core.holding(gang)
        with gang.seen_as(part):
            self.core.decide(events.GangChanged(part.gang, gang.stays(gang.uids), evicts=evicts), now)
            holding = self.core.holding(gang)
            if holding is None or holding.gang != part.gang:
                return False
            if before is not None and holding.decision != before.decision:
                # Also where no plan can be written yet: else the same part is asked for without end.
                gang.ranks(gang.uids)
        return True

    def _joined(
        self, workload: observed_gangs.ObservedGang, planned: set[str], over: bool
    ) -> observed_gangs.ObservedGang | None:
        """Return what is there with new pods that need not wait for the rest, None for none of those.

        The rest took too long, or another controller holds it back.

        Kueue lets a Job that grows have as many of its new pods as there is quota, and keeps its gate on the others.
        """
        if workload.role_is_short and workload.gang is None:  # they would start without their segments
            return None
        held = not workload.missing and any(recognition.strange_gate(member.pod) for member in workload.members)
        part = self.core.view.present(workload, self.core.compiled) if over or held else None
        return part if part and any(member.pod.uid not in planned for member in part.members) else None

    def _with_stand_ins(self, gang: tracked_gangs.TrackedGang, lost: int) -> observed_gangs.ObservedGang | None:
        """Return what runs of a Job with pods that fit in place of lost ones; None unless it then has its minimum."""
        if not (lost and gang.placement and _has_stand_ins(gang)):
            return None
        if (present := self.core.view.present(gang.workload, self.core.compiled)) is None:
            return None
        had = set(gang.ranked)
        beyond = [member.pod.uid for member in present.members if member.pod.uid not in had][lost:]
        asked = running_parts.some(present, [member for member in present.members if member.pod.uid not in beyond])
        part = partial_growths.find(self.core.machine, gang, asked)
        return part if part and len(part.members) >= gang.placement.gang.minimum else None

    def _give_back(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Let a gang hold nothing of which no pod runs: it starts anew when it is whole."""
        self.core.drop_plan(gang)
        self.core.decide(events.GangCancelled(gang.key), now)
        self.core.room_appeared = True
        if not gang.workload.complete and any(not member.pod.gone for member in gang.workload.members):
            self.core.executor.say_lacks(gang)  # its record still names the devices
        self.core.registry.look_again(gang)

    def _any_left(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether a pod of the plan still runs or ends: without one, the gang has no place that others depend on."""
        namespace, planned = gang.workload.identity.namespace, gang.plan.pods if gang.plan else ()
        return any(not pod.finished for entry in planned for _, pod in self.core.executor.seen_pods(namespace, entry))

    def _hangs(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether all that is left of a gang is being deleted, and overdue: its owner may wait for that for days."""
        left = [member.pod for member in workload.members if not member.pod.gone]
        return all(pod.deleting for pod in left) and bool(self.core.overdue.text(left))

    def _ends(self, identity: observed_gangs.Identity) -> bool:
        """Return whether the owner makes no pods now, as a suspended Job: nothing is kept for the next ones."""
        remade = identity.kind in model_gangs.REMADE
        return remade and not recreated_gangs.comes_back(self.core.view, identity)

    def _has_ended(self, workload: observed_gangs.ObservedGang) -> bool:
        """Return whether Kueue says that the job of some pods has ended: Muster does not read such kinds as PyTorchJob."""
        named = {member.pod.annotations.get(well_known.KUEUE_WORKLOAD, "") for member in workload.members}
        stored = [self.core.known.store[kueue.WORKLOADS].get((workload.identity.namespace, name)) for name in named]
        return bool(stored) and all(each is not None and each.ended for each in stored)

    def has_lost_quota(self, workload: observed_gangs.ObservedGang, last_pod: pods.Pod | None = None) -> bool:
        """Return whether the pods have lost their quota: the next ones wait in Kueue, or are not made before their turn.

        Where no pod is left, the `last_pod` names the Workload.
        """
        members = [member.pod for member in workload.members] or ([last_pod] if last_pod else [])
        groups = {
            pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP, "") for pod in members
        }
        named = groups | {pod.annotations.get(well_known.KUEUE_WORKLOAD, "") for pod in members}
        stored = self.core.known.store[kueue.WORKLOADS]
        managed = any(pod.labels.get(f"{kueue.GROUP}/managed") == "true" for pod in members)
        deleted = any(name and (workload.identity.namespace, name) not in stored for name in groups)
        if managed and deleted and kueue.WORKLOADS in self.core.known.store.served:
            return True
        asked = filter(None, (stored.get((workload.identity.namespace, name)) for name in named))
        # A job says itself that it is suspended. A group of pods has only its Workload to say that it is on hold.
        return any(each.without_quota if each.name in groups else "Evicted" in each.true for each in asked)

    def _places_kept_s(self, gang: tracked_gangs.TrackedGang) -> float:
        return self._kept_s(gang) if self._any_left(gang) else patience.REMAKE_S

    def _kept_s(self, gang: tracked_gangs.TrackedGang) -> float:
        """Return for how long; a Job pauses before it makes a pod again, and other owners do not."""
        if gang.placement is None or not gang.placement.gang.movable:
            return self.patience.missing_s
        workload = gang.workload
        pauses = workload.identity.kind in (well_known.JOB, well_known.JOBSET) or any(
            (member.pod.owner.kind, member.pod.owner.api_version) == identities.BATCH_JOB for member in workload.members
        )
        return patience.OWNER_S if pauses else min(patience.OWNER_S, self.patience.missing_s or patience.OWNER_S)


def _has_stand_ins(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether a Job has pods that had no room, and that do as well as its lost ones: it pauses before the next come.

    The first indices of an Indexed Job have no stand-ins, since the others may work for them.
    """
    workload, planned = gang.workload, gang.plan.pods if gang.plan else ()
    living = {member.pod.uid: member.pod for member in workload.members if not member.pod.gone}
    if workload.identity.kind != well_known.JOB or len(planned) >= len(living) + workload.missing:
        return False
    if any(pod.deleting for pod in living.values()):
        return False
    if not any(
        well_known.COMPLETION_INDEX in pod.annotations or well_known.COMPLETION_INDEX in pod.labels
        for pod in living.values()
    ):
        return True
    least = gang.placement.gang.minimum if gang.placement else len(planned)
    return all(pod.rank >= least for pod in planned if pod.uid not in living)


def _unbound(gang: tracked_gangs.TrackedGang) -> list[pods.Pod]:
    """Return the pods of a gang that were released for a node, and wait for kube-scheduler."""
    there = (member.pod for member in gang.workload.members)
    return [pod for pod in there if pod.place and not (pod.node or pod.gone or pod.deleting)]


def _lost(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether a pod of the plan is gone, or about to be."""
    there = {member.pod.uid for member in gang.workload.members if not (member.pod.gone or member.pod.deleting)}
    return gang.plan is not None and any(pod.uid not in there for pod in gang.plan.pods)


def _planned(gang: tracked_gangs.TrackedGang) -> observed_gangs.ObservedGang:
    """Return a gang without pods that are in no plan: one that never ends has its own devices, which count as foreign.

    What the gang contradicts does not concern the pods that have their devices.
    """
    planned = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
    members = tuple(member for member in gang.workload.members if member.pod.uid in planned)
    return replace(gang.workload, members=members, problem="")
