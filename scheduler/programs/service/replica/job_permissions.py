"""Asks the API server whether the scheduler may suspend Jobs. Without that, it evicts their pods as a drain does."""

import asyncio

import structlog

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import fenced_client
from scheduler.inputs.cluster import caches
from scheduler.inputs.workloads import operators

API = "authorization.k8s.io/v1"

REFRESH_S, AGAIN_S = 300.0, 2.0

log = structlog.get_logger()


def _review() -> JsonDict:
    """Ask about the kind that every cluster serves. The chart grants all kinds that can be suspended, or none."""
    [kind] = (each for each in operators.registry().stores.values() if each.required and each.suspends)
    wanted = {"group": kind.group, "resource": kind.plural, "verb": "patch"}
    return {"apiVersion": API, "kind": "SelfSubjectAccessReview", "spec": {"resourceAttributes": wanted}}


async def update(api: client.Client, cache: caches.ClusterCache) -> bool:
    """Record the answer in the cache. Return False after a transient error, which keeps the old value."""
    try:
        allowed = bool((await api.create(paths.of(API, "selfsubjectaccessreviews"), _review()))["status"]["allowed"])
    except errors.FAILED as error:
        return fenced_client.is_permanent_refusal(error)
    if allowed != cache.admission.may_suspend:
        log.info("permission to suspend Jobs", allowed=allowed)
        cache.admission.set_may_suspend(allowed)
        cache.gangs.mark_all()
        cache.pending.wake.set()
    return True


async def follow(api: client.Client, cache: caches.ClusterCache) -> None:
    """Repeat `update` until cancelled, and soon after an error: evictions use up retries until the first answer."""
    while True:
        await asyncio.sleep(REFRESH_S if await update(api, cache) else AGAIN_S)
