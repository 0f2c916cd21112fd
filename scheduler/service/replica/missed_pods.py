"""Pods that were made while nobody answered for the webhook: they ask for extended resources that no node has.

They can't be given claims any more, so they are evicted, and their controllers make others.
"""

import asyncio
import contextlib

from scheduler.cluster import mirror, ownership, world
from scheduler.common.apiserver import backoffs
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import operators
from scheduler.writer import evictors

PAUSES = backoffs.Backoff(30.0, 600.0)
"""Between evictions; they grow while the webhook stays away. Some API servers may reach it while others don't."""


async def replace(evictor: evictors.Evictor, known: world.World) -> None:
    """Evict such pods for ever, as soon as a later pod shows that the webhook is asked again.

    Where none comes, one of them is evicted to see what its next pod is like. Pods of Jobs are spared that, since a Job counts
    them. A pod without a controller stays, with the Event that says what to do. None is tried where neither an option
    nor a pod shows that the cluster has the webhook at all.
    """
    latest = ""
    asking: dict[tuple[str, str], pods.Pod] = {}
    answered = asyncio.Event()

    def look(pod: pods.Pod) -> None:
        nonlocal latest
        if pod.owner.uid and not pod.node and any(count for _, count in pod.extended):
            asking[pod.namespace, pod.name] = pod
        rewritten = pod.created > latest and any(names.CLAIM_TEMPLATE.fullmatch(ref.template) for ref in pod.claims)
        if rewritten and not ownership.missed(pod, known):
            latest = pod.created
            answered.set()

    def changed(change: mirror.Change) -> None:
        if change.kind == "pods":
            asking.pop(change.key, None)
            if change.after is not None:
                look(change.after)

    known.listeners.append(changed)
    for pod in list(known.store["pods"].values()):
        look(pod)
    trials = 0
    while True:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(answered.wait(), PAUSES.pause_s(trials + 1))
        answered.clear()
        missed = [pod for pod in asking.values() if not pod.gone and ownership.missed(pod, known)]
        sure = [pod for pod in missed if pod.created <= latest]
        trial = (
            [pod for pod in missed if not any(each.is_job for each in operators.owning(pod))][:1]
            if latest or known.options.claimed
            else []
        )
        trials = trials + 1 if trial and not sure else 0
        if sure or trial:
            await evictor.evict(sure or trial, "WebhookMissed", evictors.MISSED)
            await asyncio.sleep(PAUSES.first_s)
