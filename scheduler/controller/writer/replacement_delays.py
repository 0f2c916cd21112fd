"""Has a Job without retries wait for its evicted pods before it replaces them, through its ``podReplacementPolicy``.

Unlike a longer suspension, this works for single pods and beside Kueue, leaves ``spec.suspend`` to the user, and holds
nothing up if Muster stops (ADR 19).
"""

import asyncio
import contextlib
import functools
from collections.abc import Sequence

import structlog

from scheduler.common.apiserver import errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import annotated_jobs, devices_free, fenced_client
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import job_replacements, pods
from scheduler.inputs.workloads import operators

CACHE_LAG_S = 10.0
"""How long the conditions that were written before the delay may take to reach the informer store."""

LOOK_S = 1.0

log = structlog.get_logger()


async def begin(api: fenced_client.FencedClient, cache: caches.ClusterCache, victims: Sequence[pods.Pod]) -> None:
    """Delay the replacements of `victims` that are marked for eviction, where their Jobs rule out an overlap."""

    async def delay(job: annotated_jobs.Job) -> None:
        try:
            await api.read_and_patch(
                job.path, job.uid, functools.partial(job_replacements.delay, timestamps.timestamp())
            )
        except (*errors.FAILED, fenced_client.Contended) as error:
            log.warning("the job may replace its pods while they terminate", job=job.path, problem=str(error))

    one_of_each = {pod.owner: pod for pod in victims if pod.node and pod.tracked}.values()
    jobs = filter(None, (_job_of(cache, pod) for pod in one_of_each))
    await api.run_concurrently(delay(job) for job, item in jobs if job_replacements.needs_delay(item))


async def end_all(api: fenced_client.FencedClient, cache: caches.ClusterCache) -> None:
    """Give each Job its own policy back once its evicted pods have ended or are overdue, until cancelled."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_remove_ended_pods(api, cache))
        await annotated_jobs.follow(cache, job_replacements.delayed_since, functools.partial(_end, api, cache))


async def _remove_ended_pods(api: fenced_client.FencedClient, cache: caches.ClusterCache) -> None:
    """Remove the evicted pods of these Jobs as soon as they have ended, which is safe, as it is for the pod collector.

    The Job controller replaces them a second later, and a kubelet may take longer to clean up. Clients count the objects.
    """
    ended = asyncio.Queue[pods.Pod]()

    def notice(change: informer_store.Change) -> None:
        if change.kind != "pods" or change.before is None or change.before.finished or (pod := change.after) is None:
            return
        found = _job_of(cache, pod) if pod.finished and pod.deleting and not pod.tracked else None
        if found and job_replacements.delayed_since(found[1]):
            ended.put_nowait(pod)

    cache.listen_in_task(notice)
    while pod := await ended.get():
        with contextlib.suppress(*errors.FAILED):  # the kubelet removes it anyway
            await api.delete(paths.of("v1", "pods", pod.namespace, pod.name), uid=pod.uid, grace_s=0)


def _job_of(cache: caches.ClusterCache, pod: pods.Pod) -> tuple[annotated_jobs.Job, JsonDict] | None:
    kind = operators.registry().kinds.get(pod.owner.kind)
    item = cache.store[kind.store].get((pod.namespace, pod.owner.name)) if kind and kind.suspends else None
    return (annotated_jobs.of(item, kind), item) if kind and item and item["metadata"]["uid"] == pod.owner.uid else None


async def _end(
    api: fenced_client.FencedClient,
    cache: caches.ClusterCache,
    job: annotated_jobs.Job,
    read_cached_job: annotated_jobs.ReadCachedJob,
) -> None:
    while item := read_cached_job():
        since = job_replacements.delayed_since(item)
        await asyncio.sleep(CACHE_LAG_S)
        for uid in [pod.uid for pod in cache.store["pods"].values() if pod.owner.uid == job.uid and _is_leaving(pod)]:
            while _is_leaving(cache.pod_of(uid)):
                await asyncio.sleep(LOOK_S)
        try:
            await api.read_and_patch(job.path, job.uid, functools.partial(_restoration, since))
        except (*errors.FAILED, fenced_client.Contended) as error:
            log.error(
                "podReplacementPolicy not restored yet", job=job.path, problem=fenced_client.describe_error(error)
            )


def _restoration(since: str, item: JsonDict) -> JsonDict | None:
    """Return no patch if another eviction has renewed the delay."""
    return job_replacements.restoration(item) if job_replacements.delayed_since(item) == since else None


def _is_leaving(pod: pods.Pod | None) -> bool:
    if pod is None or pod.finished or not pod.node:
        return False
    return devices_free.seconds_until_termination_timeout(pod) > 0 if pod.deleting else bool(pod.disrupted)
