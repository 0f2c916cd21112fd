"""Carries out and reports evictions, each as its row in `effects.Eviction` says."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.controller.messages import (
    eviction_messages,
)
from scheduler.controller.messages.eviction_messages import EvictionFacts
from scheduler.controller.writer import (
    background_writes,
    eviction_events,
    evictors,
    failed_jobs,
    gang_reports,
    job_suspender,
    kubernetes_events,
)
from scheduler.controller.writer.report_channels import Channel
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs

EVENTS = {reason.word: reason for reason in kubernetes_events.Reason}

WAITING_FOR_BUDGETS = frozenset(reason.value for reason in effects.Eviction if reason.rule.waits_for_budget)


@dataclass(slots=True, eq=False)
class GangEvictions:
    """Starts evictions in the background."""

    cache: caches.ClusterCache
    evictor: evictors.Evictor
    reports: gang_reports.GangReports
    tasks: background_writes.BackgroundWrites
    kueue: job_suspender.KueueRequeuer | None = None
    _events: eviction_events.EvictionEvents = field(init=False)

    def __post_init__(self) -> None:
        self._events = eviction_events.EvictionEvents(self.cache)

    def take_over(self) -> None:
        """Accept the evictions that earlier leaders have begun so far, and no later ones. Call this before any decision."""

        def clear(pod: pods.Pod) -> None:
            write = functools.partial(self.evictor.clear_late_mark, pod)
            self.tasks.until_written(f"clear the late eviction of {pod.key}", write, lambda: True)

        self.evictor.marks.take_over(self.cache, clear)

    def evict_gang(self, facts: EvictionFacts, may_stay: Callable[[], bool] = lambda: False) -> None:
        """Evict all pods of a gang. While no pod could be deleted, this is cancelled as soon as `may_stay` returns True."""
        gang, rule = facts.gang, facts.reason.rule

        def is_spared() -> bool:
            if stays := may_stay():
                self.reports.tracked.get(gang.key, gang).spared = True  # it may have a new record by now
                self._events.cancel(victims)
            return stays

        alone = self._fails_alone(gang.workload, facts.reason.value)
        jobs = [] if rule.requeues or alone else failed_jobs.of(gang.workload)
        text = eviction_messages.of_gang(replace(facts, stopped=facts.stopped or bool(jobs), lookup=self._workload))
        is_free = rule.requeues and self.cache.admission.may_suspend
        victims = (
            job_suspender.victims_plus_deviceless_pods(self.cache, gang.workload, facts.pods) if is_free else facts.pods
        )
        suspend = self._suspension(gang.workload, victims, facts.reason.value) if rule.requeues else None

        async def evict() -> None:
            await self.evictor.evict_pods(
                victims,
                facts.reason.value,
                evictors.WHOLE_GANG_MESSAGE,
                rule.waits_for_budget,
                is_spared,
                alone,
                suspend,
            )
            # Only now, or the job's controller would delete the pods, with their whole grace period.
            self._fail(jobs, facts.reason.value, text)

        self._report(gang, victims, rule.gang_event, rule.status, text)
        self.tasks.later(f"evict {gang.key}", evict())

    def _suspension(
        self, workload: observed_gangs.ObservedGang, victims: Sequence[pods.Pod], reason: str
    ) -> evictors.Suspend | None:
        """Return how the `victims` can be evicted by a suspension of their job, or None.

        The job's controller would ignore a PodDisruptionBudget, so such pods are evicted one by one.
        """
        if disruption_budgets.select_any(self.cache.store["budgets"], victims):
            return None
        if any(map(self.evictor.owners.must_fail_its_job, victims)):
            return None
        if self.kueue and self.kueue.can_requeue_job(victims):
            return functools.partial(job_suspender.requeue_job_and_get_remaining_pods, self.kueue, self.cache, reason)
        job = (
            job_suspender.find_suspendable_job(self.cache, workload, victims)
            if self.cache.admission.may_suspend
            else None
        )
        return job and functools.partial(
            job_suspender.suspend_job_and_get_remaining_pods, self.evictor.api, self.cache, job, reason
        )

    def report_notice(self, gang: tracked_gangs.TrackedGang, notice: effects.Notice) -> None:
        """Record the Event that announces an eviction."""
        facts = EvictionFacts(gang, notice.reason, by=notice.by, lookup=self._workload)
        self.reports.record(
            gang, kubernetes_events.Reason.EVICTION_NOTICE, eviction_messages.of_notice(facts, notice.left_s)
        )

    def _workload(self, key: str) -> observed_gangs.ObservedGang | None:
        gang = self.reports.tracked.get(key)
        return gang.workload if gang else None

    def report_stopped(self, gang: tracked_gangs.TrackedGang, reason: str, text: str) -> None:
        """Report why a job does not start again, and fail it in case the leader that evicted it has not."""
        if text != gang.status.message:
            self._fail(failed_jobs.of(gang.workload), reason, text)
        self.reports.publish(gang, Channel(kubernetes_events.Reason.GANG_WAITING, reason), text)

    def _fails_alone(self, workload: observed_gangs.ObservedGang, reason: str) -> bool:
        """Return whether only the pod fails instead of its job, whose failure policy then decides about the rest."""
        return reason in evictors.NON_REQUEUING_REASONS and identities.is_independent(
            workload, self.cache.gangs.objects
        )

    def _fail(self, jobs: Sequence[failed_jobs.Job], reason: str, text: str) -> None:
        for job in jobs:
            write = functools.partial(failed_jobs.fail, self.evictor.api, job, reason, text)
            self.tasks.until_written(f"fail {job.status_path}", write, lambda: True)

    def evict_pods(
        self,
        gang: tracked_gangs.TrackedGang,
        some: Sequence[pods.Pod],
        reason: effects.Eviction,
        detail: str = "",
        by: effects.Claimant | None = None,
    ) -> None:
        """Evict some pods of a gang, while its other pods keep running."""
        nodes_gone = all(self.cache.live.node(pod.place) is None for pod in some)
        text = eviction_messages.of_pods(
            EvictionFacts(gang, reason, some, detail, nodes_gone=nodes_gone, by=by, lookup=self._workload)
        )
        self._report(gang, some, reason.rule.pods_event, reason.rule.status, text)
        self._evict_alone(gang.key, some, reason)

    def evict_untracked(self, some: Sequence[pods.Pod], reason: effects.Eviction) -> None:
        """Evict pods that belong to no tracked gang, and record an Event on their controllers."""
        for owner in dict.fromkeys(pod.owner for pod in some):
            own = [pod for pod in some if pod.owner == owner]
            about = kubernetes_events.Subject
            subject = about.owner(own[0].namespace, owner) if owner.uid else about.pod(own[0])
            text = eviction_messages.of_untracked(reason, own)
            event = EVENTS[reason.rule.pods_event]
            self._events.add(own, event, functools.partial(self.reports.recorder.record, subject, event, text))
            self._evict_alone(f"{owner.kind} {owner.name}" if owner.uid else own[0].key, own, reason)

    def remove_lost(
        self, gang: tracked_gangs.TrackedGang | None, some: Sequence[pods.Pod], reason: effects.Eviction
    ) -> None:
        """Delete pods on unreachable nodes by force. If their gang has ended, their controllers get the Event."""
        event = EVENTS[reason.rule.pods_event]
        if gang is not None:
            self.reports.record(gang, event, eviction_messages.of_pods(EvictionFacts(gang, reason, some)))
        for pod in some:
            if gang is None:
                subject = kubernetes_events.Subject
                about = subject.owner(pod.namespace, pod.owner) if pod.owner.uid else subject.pod(pod)
                self.reports.recorder.record(about, event, eviction_messages.of_lost_pod(pod))
            self.tasks.later(f"remove {pod.key}", self.evictor.force_delete_lost_pod(pod, reason))

    def shrink(
        self,
        gang: tracked_gangs.TrackedGang,
        spare: Sequence[pods.Pod],
        reason: effects.Eviction,
        by: effects.Claimant | None = None,
        lacks_retries: bool = False,
    ) -> None:
        """Preempt the `spare` pods of a gang, while its other pods keep running."""
        text = eviction_messages.of_shrinking(
            EvictionFacts(gang, reason, spare, by=by, lookup=self._workload), lacks_retries
        )
        self.reports.record(gang, kubernetes_events.Reason.GANG_SHRUNK, text)
        self.tasks.later(f"shrink {gang.key}", self.evictor.evict_pods(spare, reason.value, evictors.SPARE_POD_MESSAGE))

    def resume(self, gang: tracked_gangs.TrackedGang) -> None:
        """Resume a gang's interrupted eviction, sparing replacement pods that are still gated.

        An eviction that waits for disruption budgets does so as long as no pod has been evicted. Until then, the
        earlier leader has recorded no Event, and its suspension of the job may still be on its way. Suspending the job
        here changes the version that such a write names.
        """
        workload = gang.workload
        alive = [member.pod for member in workload.members if not (member.pod.finished or member.pod.deleting)]
        beside = plan_members.unplanned(self.cache, workload)
        alive += [pod for pod in beside if pod.evicted and not pod.deleting]
        left = [pod for pod in alive if pod.evicted or names.GATE not in pod.gates]
        if left:
            unfinished = {member.pod.uid for member in workload.members if not member.pod.finished}
            whole = not workload.missing and unfinished <= {pod.uid for pod in left}
            politely = whole and workload.evicted in WAITING_FOR_BUDGETS
            alone = self._fails_alone(workload, workload.evicted)
            suspend = None
            if whole and not self._events.has_event(left):
                if workload.evicted not in evictors.NON_REQUEUING_REASONS:
                    suspend = self._suspension(workload, left, workload.evicted)
                text = eviction_messages.of_resumed(gang, workload.evicted)
                self._report(gang, left, kubernetes_events.Reason.GANG_EVICTED.word, "", text)
            rest = self.evictor.evict_pods(left, workload.evicted, politely=politely, as_failure=alone, suspend=suspend)
            self.tasks.later(f"evict the rest of {workload.identity.key}", rest)

    def _evict_alone(self, owner: str, some: Sequence[pods.Pod], reason: effects.Eviction) -> None:
        eviction = self.evictor.evict_pods(some, reason.value, reason.rule.pod_condition, reason.rule.waits_for_budget)
        self.tasks.later(f"evict pods of {owner}", eviction)

    def _report(
        self, gang: tracked_gangs.TrackedGang, victims: Sequence[pods.Pod], event: str, status: str, text: str
    ) -> None:
        is_repeated = bool(status) and text == gang.status.message
        if status:
            self.reports.publish(gang, Channel(None, status), text)
        if not is_repeated:
            self._events.add(victims, EVENTS[event], self.reports.prepare_event(gang, EVENTS[event], text))
