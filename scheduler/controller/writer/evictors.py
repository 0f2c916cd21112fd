"""Evicts the pods of a gang.

All pods first get a DisruptionTarget condition, as in kube-scheduler, before any is deleted.

The conditions let the next leader finish an interrupted eviction: it deletes the rest of any gang in which a pod has
one. A condition that arrives after that leader has taken over evicts nothing (ADR 0008).

A LeaderWorkerSet counts a restart if a worker is deleted while its leader pod is not, so leader pods are deleted first.

A Job counts every deleted pod that has its finalizer. Where Muster may suspend Jobs but has to delete a pod itself, it
first removes that finalizer, as the Job controller does when it scales a Job down (ADR 19).
"""

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common import faultpoint
from scheduler.common.apiserver import backoffs, client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import eviction_marks, failed_jobs, fenced_client, kubernetes_events, victim_owners
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.inputs.objects import nodes, pods

RETRY_BACKOFF = backoffs.Backoff(0.2, 30.0)
"""The back-off between attempts to complete a failed eviction."""

WHOLE_GANG_MESSAGE = f"{names.EVICTED_BY}the gang of this pod is evicted"
"""The condition message for the eviction of a whole gang. A new leader that finds it evicts the rest of the gang."""


SPARE_POD_MESSAGE = "another gang needs the devices of this pod; its own gang continues with fewer pods"
"""The condition message for a pod above its gang's minimum. Only `WHOLE_GANG_MESSAGE` evicts other pods too."""


CANCELLED_MESSAGE = "the pod keeps running: it could not be deleted, and no other gang needs its devices any more"

LATE_MESSAGE = "the pod keeps running: a former leader of Muster began its eviction too late"

PREEMPTION_REASONS = tuple(reason.value for reason in effects.Eviction if reason.rule.preempts)
"""The eviction reasons that mean preemption for another gang."""

CAPPED_GRACE_REASONS = frozenset(reason.value for reason in effects.Eviction if reason.rule.caps_grace)

UNDELAYED_REASONS = (effects.Eviction.TIME_LIMIT.value, effects.Eviction.RESERVED.value)
"""The evictions that a notice does not delay."""

NON_REQUEUING_REASONS = frozenset(reason.value for reason in effects.Eviction if not reason.rule.requeues)

CUT_SHORT_MESSAGE = (
    "Muster evicted a pod of this work queue after another had succeeded, so the pod is not replaced and its work may be "
    "unfinished. Submit the Job again, and set its completions so that evicted pods are replaced."
)

type Condition = dict[str, str]
type Suspend = Callable[[list[pods.Pod]], Awaitable[list[pods.Pod]]]
"""Suspends the job of some pods, and returns those that its controller has not deleted."""

type RecordEvent = Callable[[kubernetes_events.Subject, kubernetes_events.Reason, str], None]


log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Evictor:
    """Evicts pods on behalf of the leader.

    It sets the condition ``DisruptionTarget``, which a Job's pod failure policy can ignore, and uses the Eviction API
    like `kubectl drain`. If a PodDisruptionBudget refuses, a move for defragmentation waits. Other pods are deleted
    anyway, as in kube-scheduler's preemption, since the decision machine chose the victims that violate the fewest
    budgets. `record` emits an Event for a forced deletion, and for a pod that can't be deleted at all.
    """

    api: fenced_client.FencedClient
    _evicting_uids: set[str] = field(default_factory=set)
    record: RecordEvent = field(default=lambda _subject, _reason, _note: None, kw_only=True)
    max_grace_s: int = field(default=0, kw_only=True)
    may_suspend: Callable[[], bool] = field(default=lambda: False, kw_only=True)
    owners: victim_owners.VictimOwners = field(default=victim_owners.VictimOwners(), kw_only=True)
    delay_replacements: Callable[[list[pods.Pod]], Awaitable[None]] | None = field(default=None, kw_only=True)
    marks: eviction_marks.EvictionMarks = field(default_factory=eviction_marks.EvictionMarks, init=False)
    _deletion_refusals: dict[str, str] = field(default_factory=dict, init=False)

    async def evict_pods(  # noqa: PLR0913
        self,
        members: Iterable[pods.Pod],
        reason: str,
        why: str = WHOLE_GANG_MESSAGE,
        politely: bool = False,
        is_spared: Callable[[], bool] = lambda: False,
        as_failure: bool = False,
        suspend: Suspend | None = None,
    ) -> None:
        """Set the disruption conditions on all pods and then evict them, skipping pods that are gone or already being evicted.

        Once one pod is gone, this retries until all are gone or leadership is lost, so that no partial gang remains.

        Parameters
        ----------
        politely : bool
            Wait while a PodDisruptionBudget protects the first pod, or its leader. The others then follow regardless, because a
            partial gang can't run and its replacements would wait for the rest.
        is_spared : callable
            Called while the API server refuses to delete every pod, or every leader. If it returns True, the eviction
            is cancelled and the conditions are cleared.
        as_failure : bool
            Delete the pods without ``DisruptionTarget``, so that a Job which ignores disruptions counts them as failed.
        suspend : callable, optional
            Tried first, unless a pod's grace period is capped: a kubelet keeps to that of the first deletion.

        Raises
        ------
        Fenced
        """
        fresh = [pod for pod in members if pod.uid not in self._evicting_uids]
        if not fresh:
            return
        uids = {pod.uid for pod in fresh}
        log.info("evicting", pods=len(fresh), first=fresh[0].key, because=reason)
        self._evicting_uids |= uids
        try:
            await self._evict_with_retries(
                fresh, _build_eviction_condition(reason, why, as_failure), politely, is_spared, suspend
            )
        finally:
            self._evicting_uids -= uids
            for uid in uids:
                self._deletion_refusals.pop(uid, None)

    async def force_delete_lost_pod(self, pod: pods.Pod, reason: effects.Eviction) -> None:
        """Delete a pod on an unreachable node by force, so that its Job does not count it. Retry until that is done.

        Each attempt reads the node again, because the watch may be behind. If the node has returned, the pod is spared,
        unless its removal has begun. It then gets its grace period.
        """
        mark, has_begun = (
            _build_eviction_condition(reason.value, reason.rule.pod_condition, False),
            pod.disrupted == reason.value,
        )
        for failures in itertools.count(1):
            try:
                listed = await self.api.list_objects(paths.of("v1", "nodes"), fieldSelector=f"metadata.name={pod.node}")
                is_lost = all(nodes.read(item).silent for item in listed)
                if is_lost or has_begun:
                    await self._set_eviction_condition(pod, mark)
                    has_begun = True
                    await self._fail_jobs_cut_short([pod], reason.value)
                    await self._drop_job_finalizer_and_delete(pod, is_lost)
                return
            except (*errors.FAILED, fenced_client.Contended) as error:
                log.error("lost pod not removed yet", pod=pod.key, problem=f"{type(error).__name__}: {error}")
            await asyncio.sleep(RETRY_BACKOFF.pause_s(failures))

    async def _drop_job_finalizer_and_delete(self, pod: pods.Pod, by_force: bool) -> None:
        """Delete a pod without its Job's finalizer, which a Job with a failure policy keeps until the kubelet reports."""
        if await self.api.read_and_patch(_pod_api_path(pod), pod.uid, _patch_removing_job_finalizer):
            faultpoint.reach("pod-untracked")
        if not (await self._delete_pod(pod, 0 if by_force else None) and by_force):
            return
        # Another finalizer may retain the pod. Its owner then waits for a final phase, which no kubelet will write.
        left = await errors.ignore_not_found(self.api.get(_pod_api_path(pod)))
        if left and left["metadata"]["uid"] == pod.uid and left["status"].get("phase") not in pods.FINISHED:
            change = {"metadata": {"uid": pod.uid}, "status": {"phase": "Failed"}}
            await self._try_pod_write(pod, self.api.patch(f"{_pod_api_path(pod)}/status", change, client.STRATEGIC))

    def describe_undeletable_pod(self, candidates: Iterable[pods.Pod], reader_namespace: str) -> str:
        """Return the message for the users of `reader_namespace` about the first of the pods that can't be deleted, or ""."""
        for pod in (pod for pod in candidates if pod.uid in self._deletion_refusals):
            if pod.namespace == reader_namespace:
                return self._deletion_refusals[pod.uid]
            return "a pod of another namespace can be neither evicted nor deleted; an administrator can see why in its Events"
        return ""

    async def _evict_with_retries(
        self,
        members: list[pods.Pod],
        eviction_condition: Condition,
        respect_disruption_budget: bool,
        should_cancel: Callable[[], bool],
        suspend: Suspend | None,
    ) -> None:
        """Set `eviction_condition` on the pods and remove them.

        Retry until that succeeds or the eviction is cancelled.
        """
        spared, first_to_go = False, members
        for failures in itertools.count(1):
            try:
                if spared := spared or (
                    all(pod.uid in self._deletion_refusals for pod in first_to_go) and should_cancel()
                ):
                    await self.api.run_concurrently(
                        self._clear_eviction_condition(pod, eviction_condition) for pod in members
                    )
                    for pod in first_to_go:
                        self._deletion_refusals.pop(pod.uid, None)
                    return
                await self.api.run_concurrently(
                    self._set_eviction_condition(pod, eviction_condition) for pod in members if not pod.evicted
                )
                await self._fail_jobs_cut_short(members, eviction_condition["reason"])
                uncounted = self._pods_to_hide_from_job(members, eviction_condition)
                if self.delay_replacements and uncounted:
                    await self.delay_replacements(uncounted)
                if suspend and not any(self._shortened_grace_period_s(pod, eviction_condition) for pod in members):
                    if len({pod.owner for pod in members}) > 1:  # A JobSet stops its Jobs one after another.
                        await self.api.run_concurrently(
                            self._set_job_tracking_finalizer(pod, False) for pod in uncounted if pod.tracked
                        )
                    members, suspend = await suspend(members), None
                first_to_go = self.owners.find_leaders(members, self._evicting_uids) or members
                if respect_disruption_budget:
                    await self._remove_without_job_failures(
                        self._call_eviction_api, first_to_go[:1], eviction_condition
                    )
                    respect_disruption_budget = False  # the others must follow, also after a failed attempt
                await self._remove_without_job_failures(self._evict_or_delete_pod, first_to_go, eviction_condition)
                gone = {pod.uid for pod in first_to_go}
                rest = [pod for pod in members if pod.uid not in gone]
                await self._remove_without_job_failures(self._evict_or_delete_pod, rest, eviction_condition)
                return
            except (*errors.FAILED, fenced_client.Contended) as error:
                problem = f"{type(error).__name__}: {error}"
                log.error("pods not evicted yet", pods=len(members), first=members[0].key, problem=problem)
            await asyncio.sleep(RETRY_BACKOFF.pause_s(failures))

    async def _fail_jobs_cut_short(self, victims: list[pods.Pod], reason: str) -> None:
        """Fail the jobs that the deletion of the `victims` would complete without their work."""
        for job in self.owners.find_jobs_cut_short(victims):
            await failed_jobs.fail(self.api, job, reason, CUT_SHORT_MESSAGE)

    async def _set_eviction_condition(self, pod: pods.Pod, eviction_condition: Condition) -> None:
        """Write the status condition that says why a pod is evicted, and usually Muster's own copy of it."""
        keeps_record = (
            pod.evicted and eviction_condition["message"] != WHOLE_GANG_MESSAGE
        )  # preserve an earlier eviction of the whole gang
        marks = (
            [eviction_condition]
            if keeps_record or eviction_condition["type"] == names.EVICTED
            else [eviction_condition, eviction_condition | {"type": names.EVICTED}]
        )
        change = {"metadata": {"uid": pod.uid}, "status": {"conditions": marks}}
        self.marks.add(pod.uid, eviction_condition["message"] == WHOLE_GANG_MESSAGE)
        if await self._try_pod_write(pod, self.api.patch(f"{_pod_api_path(pod)}/status", change, client.STRATEGIC)):
            faultpoint.reach("pod-marked")

    def _pods_to_hide_from_job(self, victims: list[pods.Pod], eviction_condition: Condition) -> list[pods.Pod]:
        """Return the pods that must not count as failures of their Job when they are evicted with this condition.

        There are some only if Muster may suspend jobs, and the condition's reason is one after which the gang is requeued.
        """
        is_free = self.may_suspend() and eviction_condition["reason"] not in NON_REQUEUING_REASONS
        return [pod for pod in victims if is_free and not self.owners.must_fail_its_job(pod)]

    async def _remove_without_job_failures(
        self,
        remove: Callable[[pods.Pod, Condition], Awaitable[None]],
        victims: list[pods.Pod],
        eviction_condition: Condition,
    ) -> None:
        """Remove pods so that their Jobs do not count them as failed, not even a rank that crashes without its peers.

        If a removal is refused, the Job's finalizer is restored, because the Job must see when a remaining pod
        finishes.
        """
        tracked = [pod for pod in self._pods_to_hide_from_job(victims, eviction_condition) if pod.tracked]
        try:
            await self.api.run_concurrently(self._set_job_tracking_finalizer(pod, False) for pod in tracked)
            await self.api.run_concurrently(remove(pod, eviction_condition) for pod in victims)
        except errors.ApiError:
            await self.api.run_concurrently(self._set_job_tracking_finalizer(pod, True) for pod in tracked)
            raise

    async def _set_job_tracking_finalizer(self, pod: pods.Pod, tracked: bool) -> None:
        """Add the finalizer with which a Job counts a pod or, if `tracked` is False, remove it."""

        def change(item: JsonDict) -> JsonDict | None:
            finalizers = item["metadata"].get("finalizers") or []
            if not pods.is_live(item) or (pods.JOB_TRACKING in finalizers) == tracked:
                return None
            others = [each for each in finalizers if each != pods.JOB_TRACKING]
            return {"metadata": {"finalizers": [*others, pods.JOB_TRACKING] if tracked else others}}

        try:
            if await self.api.read_and_patch(_pod_api_path(pod), pod.uid, change):
                faultpoint.reach("pod-untracked")
        except errors.ApiError as error:
            if error.passing:
                raise
            log.warning("the finalizer of a Job's pod can't be changed", pod=pod.key, problem=error.message)

    async def _evict_or_delete_pod(self, pod: pods.Pod, eviction_condition: Condition) -> None:
        """Evict a pod, or delete it where that is refused: by a budget, or by a webhook that guards drains."""
        if eviction_condition["type"] != names.DISRUPTED:  # the Eviction API would add that condition
            await self._delete_pod(pod, self._shortened_grace_period_s(pod, eviction_condition))
            return
        try:
            await self._call_eviction_api(pod, eviction_condition)
        except errors.ApiError as error:
            against = "a PodDisruptionBudget" if error.budget else "a refusal of its eviction"
            log.warning(f"a pod is deleted despite {against}", pod=pod.key, problem=error.message)
            if await self._delete_pod(pod, self._shortened_grace_period_s(pod, eviction_condition)):
                faultpoint.reach("pod-deleted")
                note = _forced_deletion_message(eviction_condition, against, error.message)
                self.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.EVICTION_FORCED, note)

    def _shortened_grace_period_s(self, pod: pods.Pod, eviction_condition: Condition) -> int | None:
        """Return a pod's shortened grace period, or None if it keeps its own.

        Time spent on an eviction notice is subtracted.
        """
        if not self.max_grace_s or eviction_condition["reason"] not in CAPPED_GRACE_REASONS:
            return None
        left_s = self.max_grace_s
        if pod.notice and eviction_condition["reason"] not in UNDELAYED_REASONS:
            used_s = timestamps.seconds(eviction_condition["lastTransitionTime"]) - timestamps.seconds(pod.notice.since)
            left_s = max(1, left_s - max(0, round(used_s)))  # 0 would delete the pod before its containers stop
        return left_s if left_s < pod.grace_s else None

    async def _delete_pod(self, pod: pods.Pod, grace_s: int | None) -> bool:
        """Delete a pod and return whether it existed. If that is denied, record one Event and raise the error."""
        try:
            was_there = await self._try_pod_write(
                pod, self.api.delete(_pod_api_path(pod), uid=pod.uid, grace_s=grace_s)
            )
        except errors.ApiError as error:
            text = f"pod {pod.key} can be neither evicted nor deleted: {error.message}"
            if not error.passing and text != self._deletion_refusals.get(pod.uid):
                self._deletion_refusals[pod.uid] = text
                note = f"{text}; it keeps running, and Muster tries again"
                self.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.EVICTION_BLOCKED, note)
            raise
        self._deletion_refusals.pop(pod.uid, None)
        return was_there

    async def _clear_eviction_condition(self, pod: pods.Pod, eviction_condition: Condition) -> None:
        change = {"metadata": {"uid": pod.uid}, "status": _cleared(eviction_condition["reason"], CANCELLED_MESSAGE)}
        if await self._try_pod_write(pod, self.api.patch(f"{_pod_api_path(pod)}/status", change, client.STRATEGIC)):
            self.record(
                kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.EVICTION_BLOCKED, CANCELLED_MESSAGE
            )
        self.marks.discard(pod.uid)

    async def clear_late_mark(self, pod: pods.Pod) -> None:
        """Clear the conditions that an earlier leader wrote too late, so that the next leader does not act on them.

        The write names the pod's version, so it cannot undo a later eviction. After a conflict, the watch reports the
        pod again. A pod that ends anyway keeps the conditions, because its Job may need them to ignore that end.
        """
        if pod.deleting or pod.finished:
            return
        cleared = _cleared(pod.evicted or pod.disrupted, LATE_MESSAGE)
        change = {"metadata": {"resourceVersion": pod.version}, "status": cleared}
        with contextlib.suppress(errors.Conflict, errors.NotFound):
            await self.api.patch(f"{_pod_api_path(pod)}/status", change, client.STRATEGIC)
            log.warning("an eviction that an earlier leader began too late is ignored", pod=pod.key)

    async def _call_eviction_api(self, pod: pods.Pod, eviction_condition: Condition) -> None:
        """Evict a pod through the Eviction API, then restore Muster's condition, whose reason the API server overwrites."""
        shorter = (
            {"gracePeriodSeconds": grace_s}
            if (grace_s := self._shortened_grace_period_s(pod, eviction_condition))
            else {}
        )
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": pod.namespace},
            "deleteOptions": {"preconditions": {"uid": pod.uid}, **shorter},
        }
        if await self._try_pod_write(pod, self.api.create(f"{_pod_api_path(pod)}/eviction", eviction)):
            self._deletion_refusals.pop(pod.uid, None)
            faultpoint.reach("pod-deleted")
            await self._set_eviction_condition(pod, eviction_condition)

    async def _try_pod_write(self, pod: pods.Pod, request: Awaitable[Any]) -> bool:
        """Await a write to a pod. Return False if the pod is gone or was recreated under the same name, otherwise True."""
        try:
            await request
        except errors.NotFound:
            return False
        except errors.ApiError as error:
            if error.status in (409, 422) and await self._is_pod_deleted_or_recreated(
                pod
            ):  # the responses to a UID mismatch
                return False
            raise
        return True

    async def _is_pod_deleted_or_recreated(self, pod: pods.Pod) -> bool:
        current = await errors.ignore_not_found(self.api.get(_pod_api_path(pod)))
        return current is None or current["metadata"]["uid"] != pod.uid


def _patch_removing_job_finalizer(item: JsonDict) -> JsonDict | None:
    """Return the patch that removes the Job's finalizer from a pod, unless the pod has a result that the Job must count."""
    finalizers = item["metadata"].get("finalizers") or []
    if pods.JOB_TRACKING not in finalizers or item["status"].get("phase") in pods.FINISHED:
        return None
    return {"metadata": {"finalizers": [each for each in finalizers if each != pods.JOB_TRACKING]}}


def _forced_deletion_message(eviction_condition: Condition, obstacle: str, api_error_message: str) -> str:
    """Return the Event message for a pod that was deleted despite a refused eviction, with advice if it was preempted."""
    text = f"the pod is being deleted despite {obstacle} ({api_error_message})"
    if eviction_condition["reason"] not in PREEMPTION_REASONS or eviction_condition["reason"] in CAPPED_GRACE_REASONS:
        return text
    return f'{text}; the annotation {names.PREEMPTIBLE}: "false" protects a gang within its quota and time limits'


def _build_eviction_condition(reason: str, message: str, counts_as_job_failure: bool) -> Condition:
    kind, now = names.EVICTED if counts_as_job_failure else names.DISRUPTED, timestamps.timestamp()
    return {"type": kind, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now}


def _cleared(reason: str, message: str) -> JsonDict:
    """Return the change of a pod's status that sets both conditions of an eviction to False."""
    over = _build_eviction_condition(reason, message, False) | {"status": "False"}
    return {"conditions": [over, over | {"type": names.EVICTED}]}


def _pod_api_path(pod: pods.Pod) -> str:
    return paths.of("v1", "pods", pod.namespace, pod.name)
