"""Carries out decisions in background tasks: it writes plans, evicts pods, and reports to users and to Kueue.

Nothing here decides. Each method returns at once, and the control loop collects the results of writes with `take_done`.
"""

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace

import aiohttp

from scheduler.cluster import plan_indexes, shared_claims
from scheduler.common.apiserver import errors
from scheduler.gang import effects
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.views.binding import scheduler_signs
from scheduler.lifecycle.views.planning import occupied_devices, plan_members
from scheduler.messages import (
    event_messages,
    gang_messages,
    job_advice,
    reservation_answer,
    resource_quotas,
    share_advice,
)
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import identities, observed_gangs, operators, plans
from scheduler.workloads.groups import group_objects, task_minimums
from scheduler.writer import (
    devices_free,
    evictors,
    fenced_client,
    gang_reports,
    kubernetes_events,
    observers,
    plan_writer,
    status_reasons,
)


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of writing a plan.

    Attributes
    ----------
    problem : str
        The error message, or "" for success.
    stands : Plan or None
        The plan that applies after a failure, such as the previous plan of a gang that already had running pods.
    ungate_refused : bool
        See `plan_writer.StartFailed`.
    """

    key: str
    written: plans.Plan
    problem: str = ""
    stands: plans.Plan | None = None
    ungate_refused: bool = False


@dataclass(slots=True, eq=False)
class Executor(gang_reports.GangReports):
    """Runs the leader's API writes as background tasks.

    Parameters
    ----------
    answer : callable
        Sends the result of a reservation to Kueue's admission check, by UID of the Workload.
    came : callable
        Notifies the admission check that a Workload's pods exist.
    reword : callable
        Changes the message of an admission check that stays Ready.
    deadline : callable
        Returns the Unix time at which a Workload's reservation expires, or None if it has none.

    Attributes
    ----------
    unbegun : dict of Task to Plan or None
        Write tasks that still wait for their devices, each with the plan that applies in the meantime.
    late : set of str
        Gangs that have waited unusually long for other pods to free their devices.
    late_since : dict of gang key to float
        When the control loop first saw each gang in `late`.
    abandoned : set of str
        UIDs of gated pods whose claims are being deallocated because their former gang has ended.
    staying : set of str
        Gangs whose eviction is being cancelled.
    overdue : callable
        Describes which of the given pods are stuck terminating, and the remedy.
    kept_until : dict of gang key to float
        The Unix time at which each unused Kueue reservation expires.
    """

    evictor: evictors.Evictor
    answer: Callable[[str, reservation_answer.Answer], None]
    came: Callable[[str], None] = lambda _: None
    observer: observers.Observer = field(default_factory=observers.Observer)
    _: KW_ONLY
    plan_index: plan_indexes.PlanIndex
    unbegun: dict[object, plans.Plan | None] = field(default_factory=dict)
    late: set[str] = field(default_factory=set)
    _done: list[WriteResult] = field(default_factory=list)
    reword: Callable[[str, str], None] = field(default=lambda _uid, _message: None)
    deadline: Callable[[str], float | None] = field(default=lambda _: None)
    overdue: Callable[[Sequence[pods.Pod]], str] = field(default=lambda _: "", init=False)
    late_since: dict[str, float] = field(default_factory=dict, init=False)
    abandoned: set[str] = field(default_factory=set, init=False)
    staying: set[str] = field(default_factory=set, init=False)
    kept_until: dict[str, float] = field(default_factory=dict, init=False)
    _terms: dict[str, str] = field(default_factory=dict, init=False)
    _still_gated: set[str] = field(default_factory=set, init=False)

    async def close(self) -> None:
        """Cancel all pending writes. The next leader completes or rolls back what is unfinished."""
        self._quiet.clear()
        self.refresh.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # Plans.

    def remember(self, plan: plans.Plan, key: str) -> None:
        """Index the pods and claims of a plan as belonging to the gang `key`."""
        self.plan_index.add(plan, key)

    def forget(self, plan: plans.Plan) -> None:
        """Remove a plan's pods and claims from the index, so that they count as foreign usage."""
        self.plan_index.remove(plan)

    def write(self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None) -> None:
        """Start a task that writes the plan `new` once no other claim holds its devices."""
        self.arrived(gang)
        self.observer.writing(gang, new)
        task = asyncio.create_task(self._write(gang, new, before), name=f"write {gang.key}")
        self.unbegun[task] = before
        task.add_done_callback(lambda task: self.unbegun.pop(task, None))
        self._write_by(gang, task)

    def arrived(self, gang: tracked_gangs.TrackedGang) -> None:
        """End the gang's Kueue reservation, if it has one, and notify the admission check that its pods exist."""
        if reserver := gang.end_reservation():
            self.came(reserver)

    def go_on(self, gang: tracked_gangs.TrackedGang, stands: plans.Plan) -> None:
        """Start a task that resumes the partly written plan `stands` for the pods that still exist."""
        alive = {member.pod.uid for member in gang.workload.members if not member.pod.gone}
        pending = [pod for pod in stands.pods if pod.uid in alive]
        self._write_by(gang, asyncio.create_task(self._go_on(gang.key, stands, pending), name=f"go on with {gang.key}"))

    def stop_waiting(self, gang: tracked_gangs.TrackedGang) -> plans.Plan | None:
        """Cancel a write that still waits for its devices, and return the gang's previous plan."""
        assert gang.task is not None
        gang.task.cancel()
        self.late.discard(gang.key)
        return self.unbegun.pop(gang.task)

    def take_done(self) -> list[WriteResult]:
        """Return the results of writes since the last call."""
        done, self._done = self._done, []
        return done

    def report_ungated(self, gang: tracked_gangs.TrackedGang) -> None:
        """Report that all pods of the gang were ungated. No Event is recorded if the gang has only shrunk."""
        gang.set_message("")
        self.observer.written(gang)
        if gang.promised:
            self.reword(gang.promised, gang_messages.promised(gang))
        at_once = not gang.status.wait_event_pods  # no pod has an earlier Event that this one has to supersede
        if gang.announce():
            sharing = len(shared_claims.all_followers(gang.workload, self.cache))
            identity = gang.workload.identity
            grouped = operators.of(identity).has_minimum or identity.kind == identities.ANNOTATED
            late = gang_messages.after_others(self.cache.gangs.members(gang.workload.identity.key)) if grouped else ""
            text = gang_messages.where(gang, sharing) + late
            self._record(gang, kubernetes_events.Reason.GANG_PLANNED, text, routine=at_once)
            self._advise(gang)

    def adopted(self, gang: tracked_gangs.TrackedGang) -> None:
        """Update the status of an adopted gang, in the GangPlacement of the previous leader if there is one."""
        gang.gets_record()
        self.report_bound(gang)

    def abandon(self, gang: tracked_gangs.TrackedGang) -> None:
        """Deallocate the claims of a gang that ends while all its remaining pods are still gated.

        The pods now belong to another gang, which may be incomplete and would have no plan that covers these devices.
        """
        plan = gang.plan
        if plan is None or gang.task in self.unbegun:
            return
        there = (self.cache.pod_of(planned.uid) for planned in plan.pods)
        living = [pod for pod in there if pod is not None and not (pod.gone or pod.deleting)]
        if not living or any(names.GATE not in pod.gates for pod in living):
            return

        def all_gated() -> bool:
            left = [pod for planned in plan.pods if (pod := self.cache.pod_of(planned.uid)) is not None]
            return bool(left) and all(names.GATE in pod.gates for pod in left)

        async def free() -> None:
            if not await self.writer.pods.any_ungated(plan):
                await self.writer.claims.take_back(plan.identity.namespace, plan.pods)
            elif all_gated():  # a pod could not be read, or the mirror is behind
                raise TimeoutError("it is not known whether a pod was ungated")

        async def take_back() -> None:
            try:
                await asyncio.sleep(patience.LOOK_S)  # requests of the cancelled write may still be in flight
                await gang_reports.insist(f"abandon {gang.key}", free, all_gated)
            finally:
                self.abandoned.difference_update(pod.uid for pod in living)
                for identity in filter(None, (self.cache.gangs.gang_of((pod.namespace, pod.name)) for pod in living)):
                    self.cache.gangs.mark(identity.key)
                self.cache.pending.wake.set()

        self.abandoned.update(pod.uid for pod in living)
        self._later(f"abandon {gang.key}", take_back())

    def free_unreserved(self, plan: plans.Plan) -> None:
        """Deallocate the plan's claims that are reserved for no pod.

        That is safe, because kube-scheduler can't bind their pods without first updating the claims.
        """
        self._later(f"free {plan.identity.key}", self.writer.claims.take_back(plan.identity.namespace, plan.pods))

    def finished(self, gang: tracked_gangs.TrackedGang) -> None:
        """Cancel an ended gang's pending write, and delete its GangPlacement."""
        self.staying.discard(gang.key)
        if gang.task is not None and not gang.task.done():
            gang.task.cancel()
        if gang.status.recorded or not gang.lone:
            self._later(f"finish {gang.key}", self.writer.records.finish(gang.workload))

    def reserved(self, gang: tracked_gangs.TrackedGang, more: int = 0) -> None:
        """Pass Kueue's admission check, because devices are reserved for the gang or it has capacity for `more` pods."""
        placement = gang.placement
        text = gang_messages.grows(gang, more, None) if more else gang_messages.promised(gang)
        decision = placement.gang.decision_id if placement else ""
        # Kueue writes the domain into all pods of the Workload, also into those that follow their leader to other nodes.
        followed = placement is not None and any(role.followers for role in placement.gang.roles)
        domain = f"{placement.level} {placement.domain}" if placement and not followed else ""
        identity = gang.workload.identity
        provisional = identity.kind == identities.PREBUILT
        start = reservation_answer.Start(identity.name, decision, text, domain, provisional=provisional)
        if identity.kind == identities.ANNOTATED and placement is not None:
            podsets = frozenset(role.name for role in placement.gang.roles)
            start = replace(start, shared_name=identity.owner, podsets=podsets)
        self.answer(gang.reserver, start)
        if gang.plan is None and (deadline := self.deadline(gang.reserver)) is not None:
            self.kept_until[gang.key] = math.ceil(deadline)

    def report_failed(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """Report that the gang's plan could not be written, and was rolled back or left pods gated."""
        self.observer.failed(gang, problem)
        if gang.state is tracked_gangs.State.WRITING:
            self.report_not_ungated(gang, problem)
            return
        self._report(gang, kubernetes_events.Reason.GANG_ROLLED_BACK, status_reasons.ROLLED_BACK, problem)

    # Pods.

    def let_go(self, pod: pods.Pod, avoided: tuple[str, ...] = ()) -> None:
        """Ungate a pod that needs no plan, and reconcile its gang again after a delay if that fails.

        An admission policy may deny all updates of the pod. No status covers such a pod, so it gets an Event.
        """

        async def ungate() -> None:
            try:
                await self.writer.pods.let_go(pod, avoided)
            except plan_writer.FAILED as error:
                text = event_messages.still_gated(fenced_client.in_words(error))
                self.recorder.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.GANG_NOT_BOUND, text)
                self._still_gated.add(pod.uid)
                await asyncio.sleep(patience.BEHIND_S)
                self._still_gated.discard(pod.uid)
                identity = self.cache.gangs.gang_of((pod.namespace, pod.name))
                if identity is not None:
                    self.cache.gangs.mark(identity.key)
                    self.cache.pending.wake.set()
                raise

        if pod.uid not in self._still_gated:
            self._later(f"release {pod.key}", ungate())

    def unplan(self, pod: pods.Pod) -> None:
        """Remove the old placement from a pod whose claim was deallocated, so that its own node constraints apply again."""

        def holds() -> bool:
            return self.cache.pod((pod.namespace, pod.name)) is pod

        self._until_written(f"unplan {pod.key}", lambda: self.writer.pods.unplan(pod), holds)

    def update_terms(self, pod: pods.Pod, terms: str) -> None:
        """Annotate an ungated pod with its PodGroup's current settings. A denied write waits for the next reconciliation."""

        async def write() -> None:
            written = ""
            while written != self._terms[pod.uid]:  # the group may change meanwhile
                written = self._terms[pod.uid]
                await self.writer.pods.set_terms(pod, written)

        async def update() -> None:
            try:
                await gang_reports.insist(f"annotate {pod.key}", write, lambda: self.cache.pod_of(pod.uid) is not None)
            finally:
                del self._terms[pod.uid]

        if pod.uid not in self._terms:
            self._later(f"annotate {pod.key}", update())
        self._terms[pod.uid] = terms

    def report_without_level(self, group: group_objects.PodGroup, pod: pods.Pod) -> None:
        """Record an Event, on an untracked PodGroup and one of its pods, that its topology requirement is ignored."""
        text = event_messages.without_level(group, pod)
        own = group.reference
        for subject in (kubernetes_events.Subject.owner(group.namespace, own), kubernetes_events.Subject.pod(pod)):
            self.recorder.record(subject, kubernetes_events.Reason.ANNOTATION_NOT_READ, text)

    def report_not_planned(self, pod: pods.Pod, text: str) -> None:
        """Record an Event, on a pod and its controller, that Muster does not schedule these pods as a gang."""
        owners = [kubernetes_events.Subject.owner(pod.namespace, pod.owner)] if pod.owner.uid else []
        for subject in (*owners, kubernetes_events.Subject.pod(pod)):
            self.recorder.record(subject, kubernetes_events.Reason.GANG_NOT_PLANNED, text)

    def report_unranked(self, pod: pods.Pod, identity: observed_gangs.Identity, problem: str = "") -> None:
        """Record an Event on a pod that has no rank in its gang and so is never planned. The gang is unaffected.

        `problem` explains why its PodGroup can't be planned, or why its LeaderWorkerSet has a pod too many.
        """
        text, is_fault = operators.of(identity).unranked(identity, pod, problem)
        reason = kubernetes_events.Reason.GANG_INVALID if is_fault else kubernetes_events.Reason.GANG_INCOMPLETE
        self.recorder.record(kubernetes_events.Subject.pod(pod), reason, text)

    def mark_unschedulable(self, waiting: Sequence[pods.Pod], why: str = "", alone: bool = False) -> None:
        """Set the PodScheduled reason of gated pods to Unschedulable, so that autoscalers react to them."""
        for pod in waiting:
            self._show(pod, "Unschedulable", scheduler_signs.no_nodes(why, alone))

    def mark_gated(self, waiting: Sequence[pods.Pod]) -> None:
        """Reset the PodScheduled condition of pods to the API server's original SchedulingGated."""
        for pod in waiting:
            self._show(pod, "SchedulingGated", event_messages.GATED)

    def keep_gated(self, pod: pods.Pod, why: str) -> None:
        """Report in a condition and an Event why a pod stays gated, for pods that no gang status covers."""
        self._show(pod, "SchedulingGated", why)
        self.recorder.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.GANG_WAITING, why)

    def ask_again(self, pod: pods.Pod) -> None:
        """Append a marker to an ungated pod's Unschedulable message, to detect when kube-scheduler refuses it again."""
        text = pod.unbound + scheduler_signs.ASKED_AGAIN
        self._later(f"ask about {pod.key}", self.writer.pods.reword_refusal(pod, text))

    def _show(self, pod: pods.Pod, reason: str, text: str) -> None:
        """Write a gated pod's PodScheduled condition, retrying while its gates and its condition are unchanged."""

        def holds() -> bool:
            now = self.cache.pod((pod.namespace, pod.name))
            return now is not None and (now.uid, now.gates, now.unbound) == (pod.uid, pod.gates, pod.unbound)

        self._until_written(f"show {pod.key}", lambda: self.writer.pods.set_scheduled(pod, reason, text), holds)

    def evict(
        self,
        gang: tracked_gangs.TrackedGang,
        reason: effects.Eviction,
        lost_gpu_s: int = 0,
        spared: str = "",
        may_stay: Callable[[], bool] = lambda: False,
    ) -> None:
        """Start evicting all pods of a gang, including drivers and launchers without devices.

        While no pod could be deleted, the eviction is cancelled as soon as `may_stay` returns True.
        """

        def is_spared() -> bool:
            if stays := may_stay():
                self.staying.add(gang.key)
            return stays

        members = plan_members.evicted_with(self.cache, gang.workload)
        text = gang_messages.evicted(gang, reason, lost_gpu_s, spared)
        self._record(gang, kubernetes_events.Reason.GANG_EVICTED, text)
        moved = reason is effects.Eviction.MOVED
        self._later(f"evict {gang.key}", self.evictor.evict(members, reason.value, politely=moved, is_spared=is_spared))

    def evict_on_time(self, gang: tracked_gangs.TrackedGang, effect: effects.Evict, stopped: bool) -> None:
        """Start evicting a gang for a time limit or a calendar reservation. `stopped` means that it will not restart."""
        self._record(gang, kubernetes_events.Reason.GANG_EVICTED, event_messages.evicted_on_time(gang, effect, stopped))
        members = plan_members.evicted_with(self.cache, gang.workload)
        self._later(f"evict {gang.key}", self.evictor.evict(members, effect.reason.value))

    def go_on_evicting(self, workload: observed_gangs.ObservedGang) -> None:
        """Resume a gang's interrupted eviction, sparing replacement pods that are still gated.

        A move for defragmentation respects disruption budgets as long as no pod has been evicted.
        """
        alive = [member.pod for member in workload.members if not (member.pod.finished or member.pod.deleting)]
        beside = plan_members.unplanned(self.cache, workload)
        alive += [pod for pod in beside if pod.evicted and not pod.deleting]
        left = [pod for pod in alive if pod.evicted or names.GATE not in pod.gates]
        if left and workload.identity.key not in self.staying:
            unfinished = {member.pod.uid for member in workload.members if not member.pod.finished}
            whole = not workload.missing and unfinished <= {pod.uid for pod in left}
            politely = whole and workload.evicted == effects.Eviction.MOVED.value
            rest = self.evictor.evict(left, workload.evicted, politely=politely)
            self._later(f"evict the rest of {workload.identity.key}", rest)

    def replace(self, gang: tracked_gangs.TrackedGang, lost: Sequence[pods.Pod]) -> None:
        """Evict only the `lost` pods of a gang, whose nodes were removed or can't start new pods."""
        left = all(self.cache.live.node(pod.place) is None for pod in lost)
        text = event_messages.replaced(gang, lost, left)
        self._record(gang, kubernetes_events.Reason.PODS_REPLACED, text)
        reason = effects.Eviction.NODE_REMOVED.value
        self._later(f"replace pods of {gang.key}", self.evictor.evict(lost, reason, evictors.ALONE))

    def replace_driverless(self, gang: tracked_gangs.TrackedGang, stuck: list[pods.Pod]) -> None:
        """Evict only the `stuck` pods of a gang, which are bound but lost their DRA driver before they started."""
        text = event_messages.driverless(gang, stuck)
        self._record(gang, kubernetes_events.Reason.PODS_REPLACED, text)
        reason = effects.Eviction.DEVICE_FAILED.value
        self._later(f"replace pods of {gang.key}", self.evictor.evict(stuck, reason, evictors.DRIVERLESS))

    def replace_deviceless(self, gang: tracked_gangs.TrackedGang, lost: list[pods.Pod], problem: str) -> None:
        """Evict only the `lost` pods of a gang, which are bound but whose claims are not allocated."""
        self._record(gang, kubernetes_events.Reason.PODS_REPLACED, f"{problem}; {gang_messages.given_up(gang, lost)}")
        reason = effects.Eviction.CLAIM_REPLACED.value
        self._later(f"replace pods of {gang.key}", self.evictor.evict(lost, reason, evictors.DEVICELESS))

    def replace_missed(self, missed: Sequence[pods.Pod]) -> None:
        """Evict pods that missed the admission webhook, and record an Event on their controllers."""
        for owner in dict.fromkeys(pod.owner for pod in missed):
            own = [pod for pod in missed if pod.owner == owner]
            subject = kubernetes_events.Subject.owner(own[0].namespace, owner)
            self.recorder.record(subject, kubernetes_events.Reason.PODS_REPLACED, event_messages.missed_webhook(own))
            eviction = self.evictor.evict(own, effects.Eviction.WEBHOOK_MISSED.value, evictors.MISSED)
            self._later(f"replace pods of {owner.kind} {owner.name}", eviction)

    def shrink(self, gang: tracked_gangs.TrackedGang, spare: Sequence[pods.Pod], reason: effects.Eviction) -> None:
        """Preempt the `spare` pods of a gang, while its other pods keep running."""
        text = event_messages.shrunk(gang, spare, reason)
        self._record(gang, kubernetes_events.Reason.GANG_SHRUNK, text)
        self._later(f"shrink {gang.key}", self.evictor.evict(spare, reason.value, evictors.SPARE))

    def evict_subgroup(self, gang: tracked_gangs.TrackedGang, subgroup: str, rest: Sequence[pods.Pod]) -> None:
        """Evict the remaining pods of a subgroup that is below its minimum, while the rest of the gang keeps running."""
        text = event_messages.stale_subgroup(subgroup, rest)
        self._record(gang, kubernetes_events.Reason.GANG_SHRUNK, text)
        self._later(f"evict {subgroup} of {gang.key}", self.evictor.evict(rest, task_minimums.STALE, evictors.REST))

    def give_up(
        self, gang: tracked_gangs.TrackedGang, members: list[pods.Pod], problem: str, alone: bool = False
    ) -> None:
        """Report and evict pods that kube-scheduler does not bind. `alone` means that the rest of the gang keeps running."""
        text = f"{problem}; {gang_messages.given_up(gang, members)}"
        why = evictors.UNBOUND if alone else evictors.WHOLE
        self._report(gang, kubernetes_events.Reason.GANG_NOT_BOUND, status_reasons.NOT_BOUND, text)
        reason = effects.Eviction.NOT_BOUND.value
        self._keep(asyncio.create_task(self.evictor.evict(members, reason, why), name=f"give up {gang.key}"))

    def _advise(self, gang: tracked_gangs.TrackedGang) -> None:
        """Record Events about likely misconfigurations of a gang that has just been planned.

        They name the immutable fields that its Jobs need to survive an eviction and that its claims need to get a GPU
        share, and ResourceQuotas that fail to count its devices.
        """
        for text in share_advice.whole_gpus(self.cache, gang.workload):
            self._record(gang, kubernetes_events.Reason.WHOLE_GPU_ASKED, text)
        for job, text in job_advice.lacking(self.cache, gang.pods):
            subject = kubernetes_events.Subject.owner(gang.workload.identity.namespace, job)
            self.recorder.record(subject, kubernetes_events.Reason.EVICTIONS_COUNT, text)
        for quota, text in resource_quotas.passed_by(self.cache, gang.workload):
            space, metadata = gang.workload.identity.namespace, quota["metadata"]
            subject = kubernetes_events.Subject("v1", "ResourceQuota", space, metadata["name"], metadata["uid"])
            self.recorder.record(subject, kubernetes_events.Reason.QUOTA_NOT_APPLIED, text)

    # Tasks.

    def _write_by(self, gang: tracked_gangs.TrackedGang, task: asyncio.Task[None]) -> None:
        gang.task = task
        self._keep(task)

    async def _write(self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None) -> None:
        problem, ungate_refused = "", False
        stands: plans.Plan | None = None
        try:
            with self.observer.stage(gang.key, "write"):
                with self.observer.stage(gang.key, "free"):
                    await self._free(gang, new, before)
                    await devices_free.claim_plugin_devices(self.cache, new)
                self.unbegun.pop(asyncio.current_task(), None)
                await self._start(gang, new, before)
        except plan_writer.StartFailed as error:
            problem, ungate_refused = str(error), error.ungate_refused
            stands = error.stands
        except devices_free.Taken as error:
            problem, stands = str(error), before
        except (TimeoutError, OSError, aiohttp.ClientError, errors.ApiError) as error:
            problem = fenced_client.in_words(error)
            stands = before
        self._done.append(WriteResult(gang.key, new, problem, stands, ungate_refused=ungate_refused))
        self.cache.pending.wake.set()

    async def _free(self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None) -> None:
        """Wait until no other pod holds the plan's devices, and report the blocking pods if that takes long."""
        ran = {pod.uid for pod in before.pods} if before else set()
        grows, reported = any(pod.uid in ran for pod in new.pods), ""
        try:
            soon_s = patience.LOOK_S if devices_free.is_held_long(self.cache, new) else patience.REPORT_S
            # Replace the outdated wait reason in the gang's status early.
            if gang.status.message and gang.status.recorded and soon_s > patience.LOOK_S:
                soon_s -= patience.LOOK_S
                try:
                    return await devices_free.wait(self.cache, new, patience.LOOK_S)
                except TimeoutError as early:
                    await self.report_occupied(gang, str(early), grows, quiet=True)
                    gang.set_message("")  # so that the same message gets an Event if the wait continues
            await devices_free.wait(self.cache, new, soon_s)
        except TimeoutError as problem:
            await self.report_occupied(gang, str(problem), grows)

            async def report_overdue(holders: list[pods.Pod]) -> None:
                nonlocal reported
                if (text := self.evictor.refusal(holders) or self.overdue(holders)) and text != reported:
                    reported = text
                    await self.report_occupied(gang, text, grows)
                    self.retold.add(gang.key)
                    self.cache.pending.wake.set()

            # other devices don't help if the victims' constraints block it
            if occupied_devices.holders(self.cache, new):
                self.late.add(gang.key)
            self.retold.add(gang.key)
            self.cache.pending.wake.set()
            try:
                await devices_free.wait(self.cache, new, late=report_overdue)
            except TimeoutError as last:
                raise plan_writer.StartFailed(str(last), before) from None
            finally:
                self.late.discard(gang.key)
                self.late_since.pop(gang.key, None)

    async def _start(self, gang: tracked_gangs.TrackedGang, new: plans.Plan, before: plans.Plan | None) -> None:
        if gang.gets_record(grows=before is not None):
            await self.writer.start(gang.workload, new, before)
            return
        claimed = list(plan_members.claims_of(self.cache, new.identity.namespace, new.pods))
        if len(claimed) != sum(len(pod.claims) for pod in new.pods):
            raise plan_writer.StartFailed("its claim is gone")
        await self.writer.start_lone(new, claimed[0] if claimed else None)

    async def _go_on(self, key: str, stands: plans.Plan, pending: list[plans.PlannedPod]) -> None:
        problem, ungate_refused = "", False
        rest: plans.Plan | None = stands
        try:
            with self.observer.stage(key, "write"):
                await self.writer.resume(stands, pending)
        except plan_writer.StartFailed as error:
            problem, ungate_refused = str(error), error.ungate_refused
            rest = error.stands
        except plan_writer.FAILED as error:
            problem = fenced_client.in_words(error)
        self._done.append(WriteResult(key, stands, problem, rest, ungate_refused=ungate_refused))
        self.cache.pending.wake.set()
