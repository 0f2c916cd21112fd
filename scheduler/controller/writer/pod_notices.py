"""Writes a notice of eviction on pods, and removes it.

Containers read the annotation through the downward API. The condition is the record for the next leader, because users
can edit annotations but not a pod's status.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.common.apiserver import timestamps
from scheduler.controller.writer import background_writes, plan_writer
from scheduler.core.gang.parts.eviction_notices import Notice
from scheduler.core.model import names
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods


class Shown(NamedTuple):
    """A pod's condition and annotation. Both are None without a notice."""

    condition: pods.EvictionNotice | None = None
    time: str | None = None


@dataclass(slots=True, eq=False)
class PodNotices:
    """Writes to all pods at once, and to each pod in order, so that a retry cannot bring back a withdrawn notice."""

    cache: caches.ClusterCache
    writer: plan_writer.PlanWriter
    tasks: background_writes.BackgroundWrites
    _wanted: dict[str, Shown] = field(default_factory=dict, init=False)

    def show(self, some: Iterable[pods.Pod], notice: Notice | None, epoch_s: float) -> None:
        """Update the pods that differ from `notice`. `epoch_s` is the Unix time at which the machine's clock read 0."""
        wanted = Shown()
        if notice is not None:
            since, until = (timestamps.timestamp(round(epoch_s + at)) for at in (notice.since, notice.until))
            wanted = Shown(pods.EvictionNotice(notice.reason.value, since), until)
        for pod in some:
            if pod.uid in self._wanted:
                self._wanted[pod.uid] = wanted
            elif wanted != Shown(pod.notice, pod.annotations.get(names.EVICTION_TIME)):
                self._wanted[pod.uid] = wanted
                self.tasks.later(f"notify {pod.key}", self._update(pod))

    async def _update(self, pod: pods.Pod) -> None:
        async def write() -> None:
            written: Shown | None = None
            while written != self._wanted[pod.uid]:
                written = self._wanted[pod.uid]
                await self.writer.pods.set_notice(pod, written.condition, written.time)

        try:
            await background_writes.insist(f"notify {pod.key}", write, lambda: self.cache.pod_of(pod.uid) is not None)
        finally:
            del self._wanted[pod.uid]
