"""Evicts a whole Job or JobSet by suspending it, as Kueue does. The Job controller does not count the pods that it deletes.

The suspension lasts only until the controller has acted. The new pods then wait at the gate, so to the rest of the
scheduler this is an eviction like any other (ADR 19).
"""

import asyncio
import functools
import time
from collections.abc import Sequence
from typing import Protocol

import structlog

from scheduler.common import faultpoint
from scheduler.common.apiserver import errors
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.writer import annotated_jobs, background_writes, fenced_client
from scheduler.controller.writer.annotated_jobs import Job
from scheduler.inputs.cluster import caches, suspended_owners
from scheduler.inputs.objects import job_suspensions, pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators

CONTROLLER_TIMEOUT_S = 10.0
"""How long the controller gets to act on a suspension. Muster then deletes the remaining pods itself, and resumes."""

POLL_S = 0.2

ARGO_CD_KEYS = ("argocd.argoproj.io/", "helm.sh/hook")
"""The prefixes of the labels and annotations with which Argo CD tracks a Job, or runs it as a hook."""

log = structlog.get_logger()


class KueueRequeuer(Protocol):
    """The part of the admission check that has Kueue suspend a job. `Requeues` documents the members."""

    def can_requeue_job(self, victims: Sequence[pods.Pod]) -> bool: ...

    def try_requeue_job(self, victims: Sequence[pods.Pod], reason: str) -> bool: ...


def victims_plus_deviceless_pods(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, victims: Sequence[pods.Pod]
) -> list[pods.Pod]:
    """Return the `victims` and, if they are a later stage of a JobSet, its bound pods without devices.

    Those pods, such as a leader, may fail without their workers.
    """
    others = (
        cache.gangs.members(identities.base(workload.identity).key) if identities.parents(workload.identity) else ()
    )
    leaders = (pod for pod in others if pod.tracked and pod.node and not pod.has_devices)
    return list({pod.uid: pod for pod in (*victims, *leaders)}.values())


def find_suspendable_job(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, victims: Sequence[pods.Pod]
) -> Job | None:
    """Return the job whose suspension would evict the `victims` and no other running pod, or None.

    Also return None if Kueue or another controller manages the job's ``spec.suspend``, or Argo CD may await its end.
    """
    identity = identities.base(workload.identity)
    kind = operators.registry().kinds.get(identity.kind)
    if not (kind and kind.suspends and any(pod.tracked for pod in victims)):
        return None
    item = cache.store[kind.store].get((identity.namespace, identity.owner))
    if item is None or item["metadata"]["uid"] != workload.owner.uid or _is_suspension_managed_by_others(cache, item):
        return None
    if _may_be_awaited_by_argo_cd(item):
        return None
    leaving = {pod.uid for pod in victims}
    running = (
        pod
        for pod in cache.gangs.members(identity.key)
        if pod.node and not (pod.is_finished_or_abandoned or pod.deleting)
    )
    if any(pod.uid not in leaving for pod in running):
        return None
    return annotated_jobs.of(item, kind)


def _is_suspension_managed_by_others(cache: caches.ClusterCache, item: JsonObject) -> bool:
    """Return whether Kueue, or an operator that has created a job, decides on its ``spec.suspend``."""
    is_queued = suspended_owners.QUEUE_NAME in gang_specs.labels(item) or bool(suspended_owners.workloads(cache, item))
    return is_queued or pods.controller(item["metadata"]).kind not in ("", "CronJob")


def _may_be_awaited_by_argo_cd(item: JsonObject) -> bool:
    """A resumed Job keeps the condition ``Suspended=False``, which Argo CD's health check takes for success."""
    return any(key.startswith(ARGO_CD_KEYS) for key in (*gang_specs.labels(item), *gang_specs.annotations(item)))


async def suspend_job_and_get_remaining_pods(
    api: fenced_client.FencedClient, cache: caches.ClusterCache, job: Job, reason: str, victims: Sequence[pods.Pod]
) -> list[pods.Pod]:
    """Suspend a job, wait for its controller, and return the `victims` that the controller has not deleted."""
    try:
        if await api.read_and_patch(job.path, job.uid, functools.partial(job_suspensions.suspension, reason)):
            faultpoint.reach("job-suspended")
    except (*errors.FAILED, fenced_client.Contended) as error:
        log.warning("job not suspended; its pods are evicted one by one", job=job.path, problem=str(error))
        return list(victims)
    return await _pods_left_after_deletion_wait(cache, victims)


async def requeue_job_and_get_remaining_pods(
    kueue: KueueRequeuer, cache: caches.ClusterCache, reason: str, victims: Sequence[pods.Pod]
) -> list[pods.Pod]:
    """Have Kueue suspend a job, wait for its controller, and return the `victims` that the controller has not deleted."""
    return (
        await _pods_left_after_deletion_wait(cache, victims)
        if kueue.try_requeue_job(victims, reason)
        else list(victims)
    )


async def _pods_left_after_deletion_wait(cache: caches.ClusterCache, victims: Sequence[pods.Pod]) -> list[pods.Pod]:
    """Wait up to `CONTROLLER_TIMEOUT_S` for the job's controller to delete the `victims`, and return the rest."""
    left, end = list(victims), time.monotonic() + CONTROLLER_TIMEOUT_S
    while (left := [pod for pod in left if _is_pod_active(cache.pod_of(pod.uid))]) and time.monotonic() < end:
        await asyncio.sleep(POLL_S)
    return left


def _is_pod_active(pod: pods.Pod | None) -> bool:
    return pod is not None and not (pod.deleting or pod.finished)


async def keep_resuming_suspended_jobs(api: fenced_client.FencedClient, cache: caches.ClusterCache) -> None:
    """Resume every job that this or an earlier leader has suspended, until cancelled."""
    await annotated_jobs.follow(cache, job_suspensions.is_annotated, functools.partial(_resume_job, api))


async def _resume_job(api: fenced_client.FencedClient, job: Job, read_stored_job: annotated_jobs.ReadCachedJob) -> None:
    """Resume a job once its suspension has taken effect, and return when the informer store shows it as resumed."""
    end = time.monotonic() + CONTROLLER_TIMEOUT_S
    while item := read_stored_job():
        pause_s = POLL_S
        if job_suspensions.has_taken_effect(item) or time.monotonic() >= end:
            try:
                if await api.read_and_patch(job.path, job.uid, job_suspensions.resumption):
                    faultpoint.reach("job-resumed")
            except (*errors.FAILED, fenced_client.Contended) as error:
                log.error("job not resumed yet", job=job.path, problem=fenced_client.describe_error(error))
                pause_s = background_writes.AGAIN_S
        await asyncio.sleep(pause_s)
