"""Records Events for the pods of managed namespaces whose scheduler is not running. Kubernetes records none."""

import asyncio
import math

from scheduler.common.apiserver import timestamps
from scheduler.controller.messages import scheduler_names
from scheduler.controller.writer import kubernetes_events
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.cluster.indexes import named_schedulers
from scheduler.inputs.objects import pods
from scheduler.programs.service.replica import missed_pods

AT_ONCE = 100
"""The most pods that get an Event in one round, so that a large job does not displace the Events of gangs."""


async def report(cache: caches.ClusterCache, record: missed_pods.Record) -> None:
    """Report each ignored pod and its controller, and again before the Event expires, until cancelled."""
    index, some = cache.schedulers, asyncio.Event()
    reported: dict[str, float] = {}

    def changed(_: informer_store.Change) -> None:
        if index.unanswered:
            some.set()

    cache.listen_in_task(changed)
    while True:
        if not index.unanswered:
            some.clear()
            await some.wait()
        earlier = list(index.unanswered)  # an old pod may only just have lost a gate
        await asyncio.sleep(named_schedulers.ANSWER_S)
        now = timestamps.now()
        waiting = filter(None, map(index.unanswered.get, earlier))
        ignored = [pod for pod in waiting if cache.managed(pod.namespace) and index.is_ignored(pod, now)]
        reported = {pod.uid: reported.get(pod.uid, -math.inf) for pod in ignored}
        due = (pod for pod in ignored if now >= reported[pod.uid] + missed_pods.REPEAT_S)
        chosen = sorted(due, key=lambda pod: reported[pod.uid])[:AT_ONCE]
        reported |= {pod.uid: now for pod in chosen}
        _record(chosen, record)


def _record(ignored: list[pods.Pod], record: missed_pods.Record) -> None:
    subject = kubernetes_events.Subject
    owners = {subject.owner(pod.namespace, pod.owner): pod for pod in ignored if pod.owner.uid}
    for about, pod in (owners | {subject.pod(pod): pod for pod in ignored}).items():
        record(about, kubernetes_events.Reason.SCHEDULER_ABSENT, scheduler_names.ignored(pod.scheduler))
