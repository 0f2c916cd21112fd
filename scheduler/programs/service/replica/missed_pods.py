"""Replaces pods that were created while the webhook did not answer, as soon as it answers again.

Such a pod can get neither claims nor the gate any more. One that the admission policy has gated may still lack claims.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from scheduler.common.apiserver import backoffs
from scheduler.controller.messages import event_messages
from scheduler.controller.writer import kubernetes_events
from scheduler.core.gang import effects, events
from scheduler.core.model import names
from scheduler.inputs.cluster import caches, informer_store, ownership
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import replacements
from scheduler.programs.service.replica import webhook_probes

LOOK_S = 2.0
"""The polling interval while pods may have missed the webhook. It also batches the pods of one controller."""

PAUSES = backoffs.Backoff(10.0, 600.0)
"""The back-off between evictions for one controller. Its pods may keep missing the webhook if one API server is cut off."""

REPEAT_S = 1800.0
"""The interval between Events about one partly started job. The API server keeps an Event for an hour."""

type Record = Callable[[kubernetes_events.Subject, kubernetes_events.Reason, str], None]


@dataclass(slots=True, eq=False)
class MissedPods:
    """Finds pods that missed the admission webhook, and passes their evictions to `request`.

    Attributes
    ----------
    _pending : dict of key to Pod
        Pending pods that have extended resources, but not Muster's gate or not their claims. Other gated pods are
        dropped at the next poll.
    _evictions : dict of UID to (int, float)
        For each controller, the number of recent evictions and the time of the last.
    _reported : dict of gang key to float
        When each partly started job last got an Event.
    """

    cache: caches.ClusterCache
    request: Callable[[events.EvictionRequested], None]
    _pending: dict[informer_store.Key, pods.Pod] = field(default_factory=dict)
    _evictions: dict[str, tuple[int, float]] = field(default_factory=dict)
    _some: asyncio.Event = field(default_factory=asyncio.Event)
    _reported: dict[str, float] = field(default_factory=dict, kw_only=True)
    record: Record = field(default=lambda *_: None, kw_only=True)

    async def run(self) -> None:
        """Evict pods that missed the webhook whenever it is reachable again, until cancelled."""
        self.cache.listen_in_task(self._changed)
        for key, pod in self.cache.store["pods"].items():
            if pod.extended:
                self._changed(informer_store.Change("pods", key, None, pod))
        while True:
            await self._some.wait()
            await asyncio.sleep(LOOK_S)
            self._drop_admitted()
            for namespace in sorted({missed[0].namespace for missed in self._replaceable()}):
                if await webhook_probes.answers(self.cache.api, namespace):
                    self._replace(namespace)
            self._report_partly_started()
            if not self._pending:
                self._some.clear()

    def _changed(self, change: informer_store.Change) -> None:
        if change.kind != "pods":
            return
        self._pending.pop(change.key, None)
        pod: pods.Pod | None = change.after
        if pod and pod.extended and not (pod.node or pod.is_finished_or_abandoned):
            self._pending[change.key] = pod
            self._some.set()

    def _drop_admitted(self) -> None:
        with self.cache.unchanged():
            self._pending = {
                key: pod
                for key, pod in self._pending.items()
                if names.GATE not in pod.gates or _lacks_claims(pod, self.cache)
            }

    def _report_partly_started(self) -> None:
        """Record an Event for each job that kube-scheduler has started in part. No GangPlacement explains its wait."""
        cache, now = self.cache, asyncio.get_running_loop().time()
        refused = (pod for pod in self._pending.values() if pod.unbound and cache.managed(pod.namespace))
        by_gang = {gang.key: pod for pod in refused if (gang := cache.gang_of(pod))}
        self._reported = {key: at for key, at in self._reported.items() if key in by_gang and now < at + REPEAT_S}
        for key in sorted(by_gang.keys() - self._reported.keys()):
            pod, living = (
                by_gang[key],
                [member for member in cache.gangs.members(key) if not member.is_finished_or_abandoned],
            )
            if ownership.requests_plugin_accelerators(pod, cache) and _started_by_others(living, cache):
                self._reported[key] = now
                subject = kubernetes_events.Subject
                self.record(
                    subject.owner(pod.namespace, pod.owner) if pod.owner.uid else subject.pod(pod),
                    kubernetes_events.Reason.STARTED_WITHOUT_MUSTER,
                    event_messages.started_without_muster(living),
                )

    def _replaceable(self) -> list[list[pods.Pod]]:
        """Return the pods that may be evicted now, by controller."""
        cache, now = self.cache, asyncio.get_running_loop().time()
        by_controller: dict[str, list[pods.Pod]] = defaultdict(list)
        with cache.unchanged():
            for pod in (pod for pod in self._pending.values() if pod.owner.uid):
                count, last = self._evictions.get(pod.owner.uid, (0, now))
                if cache.managed(pod.namespace) and now >= last + PAUSES.pause_s(count) and _needs_webhook(pod, cache):
                    by_controller[pod.owner.uid].append(pod)
        return [missed for missed in by_controller.values() if replacements.are_allowed(missed, cache.gangs.objects)]

    def _replace(self, namespace: str) -> None:
        now = asyncio.get_running_loop().time()
        self._evictions = {uid: each for uid, each in self._evictions.items() if now < each[1] + 2 * PAUSES.longest_s}
        by_gang: dict[str, list[str]] = defaultdict(list)
        for missed in (each for each in self._replaceable() if each[0].namespace == namespace):
            controller = missed[0].owner.uid
            self._evictions[controller] = self._evictions.get(controller, (0, now))[0] + 1, now
            for pod in missed:
                gang = self.cache.gang_of(pod)
                by_gang[gang.key if gang else pod.key].append(pod.uid)
        for name, uids in sorted(by_gang.items()):
            self.request(events.EvictionRequested(name, effects.Eviction.WEBHOOK_MISSED, pods=tuple(sorted(uids))))


def _lacks_claims(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    return cache.once(
        ("missed", pod.namespace, pod.extended), lambda: ownership.is_stuck_without_claim_conversion(pod, cache)
    )


def _needs_webhook(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod lacks its claims, or waits for a device plugin's GPUs outside Muster's queue."""
    if _lacks_claims(pod, cache):
        return True
    refused = pod.unbound and not pod.nominated
    if (
        not refused
        or not ownership.requests_plugin_accelerators(pod, cache)
        or ownership.is_managed_device_plugin_pod(pod, cache)
    ):
        return False
    gang = cache.gang_of(pod)
    return gang is None or not cache.once(
        ("started by others", gang.key), lambda: _started_by_others(cache.gangs.members(gang.key), cache)
    )


def _started_by_others(members: Sequence[pods.Pod], cache: caches.ClusterCache) -> bool:
    """Return whether kube-scheduler has begun to bind a gang of which Muster has gated no pod.

    One gated replacement would make Muster manage the running pods. Pods without devices count too, because a
    LeaderWorkerSet or JobSet restarts them when another pod is evicted.
    """
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    return any(pod.node for pod in living) and not any(
        ownership.is_managed_device_plugin_pod(pod, cache) for pod in living
    )
