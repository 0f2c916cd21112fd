"""Evicts a whole Job or JobSet by suspending it, as Kueue does. The Job controller does not count the pods that it deletes.

The suspension lasts only until the controller has acted. The new pods then wait at the gate, so to the rest of the
scheduler this is an eviction like any other (ADR 19).
"""

import asyncio
import functools
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

import structlog

from scheduler.cluster import caches, mirror, suspended_owners
from scheduler.common import faultpoint
from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.lifecycle.views.eviction import disruption_budgets
from scheduler.objects import job_suspensions, pods
from scheduler.workloads import identities, observed_gangs, operators, outlines, watched_kinds
from scheduler.writer import background_writes, fenced_client

CONTROLLER_S = 10.0
"""How long the controller gets to act on a suspension. Muster then deletes the remaining pods itself, and resumes."""

LOOK_S = 0.2

log = structlog.get_logger()


class Job(NamedTuple):
    path: str
    uid: str


def _job(item: JsonObject, kind: watched_kinds.WatchedKind[JsonDict]) -> Job:
    metadata = item["metadata"]
    return Job(paths.of(kind.api_version, kind.plural, metadata["namespace"], metadata["name"]), metadata["uid"])


def with_leaders(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, victims: Sequence[pods.Pod]
) -> list[pods.Pod]:
    """Add to the victims of a JobSet's later stage its other pods without devices, which may fail without their workers."""
    others = (
        cache.gangs.members(identities.base(workload.identity).key) if identities.parents(workload.identity) else ()
    )
    leaders = (pod for pod in others if pod.tracked and pod.node and not pod.has_devices)
    return list({pod.uid: pod for pod in (*victims, *leaders)}.values())


def job_of(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, victims: Sequence[pods.Pod]
) -> Job | None:
    """Return the job whose suspension would evict the `victims` and no other running pod, unless others own that field.

    The controller would ignore a PodDisruptionBudget, so such pods are evicted one by one.
    """
    identity = identities.base(workload.identity)
    kind = operators.registry().kinds.get(identity.kind)
    if not (kind and kind.suspends and any(pod.tracked for pod in victims)):
        return None
    item = cache.store[kind.store].get((identity.namespace, identity.owner))
    if item is None or item["metadata"]["uid"] != workload.owner.uid or _is_suspended_by_others(cache, item):
        return None
    leaving = {pod.uid for pod in victims}
    running = (pod for pod in cache.gangs.members(identity.key) if pod.node and not (pod.gone or pod.deleting))
    if any(pod.uid not in leaving for pod in running) or disruption_budgets.select_any(cache.store["budgets"], victims):
        return None
    return _job(item, kind)


def _is_suspended_by_others(cache: caches.ClusterCache, item: JsonObject) -> bool:
    """Return whether Kueue, or an operator that has created a job, decides on its ``spec.suspend``."""
    is_queued = suspended_owners.QUEUE_NAME in outlines.labels(item) or bool(suspended_owners.workloads(cache, item))
    return is_queued or pods.controller(item["metadata"]).kind not in ("", "CronJob")


async def suspend(
    api: fenced_client.FencedClient, cache: caches.ClusterCache, job: Job, reason: str, victims: Sequence[pods.Pod]
) -> list[pods.Pod]:
    """Suspend a job, wait for its controller, and return the `victims` that the controller has not deleted."""
    left = list(victims)
    try:
        if await api.amend(job.path, job.uid, functools.partial(job_suspensions.suspension, reason)):
            faultpoint.reach("job-suspended")
    except (*errors.FAILED, fenced_client.Contended) as error:
        log.warning("job not suspended; its pods are evicted one by one", job=job.path, problem=str(error))
        return left
    end = time.monotonic() + CONTROLLER_S
    while (left := [pod for pod in left if _runs(cache.pod_of(pod.uid))]) and time.monotonic() < end:
        await asyncio.sleep(LOOK_S)
    return left


def _runs(pod: pods.Pod | None) -> bool:
    return pod is not None and not (pod.deleting or pod.finished)


async def resume_all(api: fenced_client.FencedClient, cache: caches.ClusterCache) -> None:
    """Resume every job that this or an earlier leader has suspended, until cancelled."""
    kinds = {store: kind for store, kind in operators.registry().stores.items() if kind.suspends}
    found, under_way = asyncio.Queue[tuple[Job, str, mirror.Key]](), set[Job]()

    def notice(store: str, key: mirror.Key, item: JsonDict | None) -> None:
        if store in kinds and item is not None and job_suspensions.is_annotated(item):
            found.put_nowait((_job(item, kinds[store]), store, key))

    async def resume(job: Job, store: str, key: mirror.Key) -> None:
        await _resume(api, job, lambda: cache.store[store].get(key))
        under_way.remove(job)

    cache.listen_in_task(lambda change: notice(change.kind, change.key, change.after))
    for store in kinds:
        for key, item in cache.store[store].items():
            notice(store, key, item)
    async with asyncio.TaskGroup() as group:
        while True:
            job, store, key = await found.get()
            if job not in under_way:
                under_way.add(job)
                group.create_task(resume(job, store, key))


async def _resume(api: fenced_client.FencedClient, job: Job, mirrored: Callable[[], JsonDict | None]) -> None:
    """Resume a job once its suspension has taken effect, and return when the mirror shows that."""
    end = time.monotonic() + CONTROLLER_S
    while (item := mirrored()) and item["metadata"]["uid"] == job.uid and job_suspensions.is_annotated(item):
        pause_s = LOOK_S
        if job_suspensions.has_taken_effect(item) or time.monotonic() >= end:
            try:
                if await api.amend(job.path, job.uid, job_suspensions.resumption):
                    faultpoint.reach("job-resumed")
            except (*errors.FAILED, fenced_client.Contended) as error:
                log.error("job not resumed yet", job=job.path, problem=fenced_client.in_words(error))
                pause_s = background_writes.AGAIN_S
        await asyncio.sleep(pause_s)
