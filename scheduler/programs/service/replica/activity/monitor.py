"""Polls Prometheus, and tells the decision machine when the activity of a running gang changes."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.writer import leader_listeners
from scheduler.core.gang import effects, events
from scheduler.core.model import plugin_resources
from scheduler.core.model.activities import Activity
from scheduler.inputs.workloads import identities
from scheduler.programs.service.loop import control_loop, gpu_readings
from scheduler.programs.service.replica import prometheus_queries
from scheduler.programs.service.replica.activity import readings, trends

POLL_S = 60.0

TIMEOUT_S = 20.0
"""The timeout for all queries of one poll. With `POLL_S`, it bounds the age of a verdict."""

FRESH_S = 2.0
"""An eviction that is decided later than this after a poll waits for another."""

REST_S = 1.0
"""The shortest interval between polls."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ActivityMonitor(leader_listeners.Listener):
    """Follows the GPU metrics of the running workloads. The gangs of one workload, such as its stages, share a verdict.

    `recount` is called with each node on which the number of idle GPUs has changed.
    """

    loop: control_loop.ControlLoop
    server: prometheus_queries.Server
    periods: trends.Periods
    recount: Callable[[str], None]
    _trends: dict[str, trends.Trend] = field(default_factory=dict)
    _requested: asyncio.Event = field(default_factory=asyncio.Event)

    def decided(self, event: events.Event, follows: Sequence[effects.Effect], seconds: float) -> None:
        if self.loop.machine.notices.unconfirmed:
            self._requested.set()
        else:
            self._requested.clear()

    async def run(self) -> None:
        """Poll regularly, and at once when an eviction waits for it, until cancelled."""
        self.loop.executor.observer.listeners += (self,)
        while True:
            await asyncio.sleep(REST_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S - REST_S):
                    await self._requested.wait()
            self._update(*await self._read())

    async def _read(self) -> tuple[Mapping[str, readings.Reading], str]:
        """Return the readings, and why there are none."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                found = await readings.fetch(self.server)
        except TimeoutError:
            return {}, f"Prometheus did not answer all queries within {TIMEOUT_S:g} s; check its load"
        except prometheus_queries.QueryError as error:
            return {}, str(error)
        scraped_by = self.loop.clock() - readings.WINDOW_S
        if found or all(each.started_at > scraped_by for each in self._trends.values()):
            return found, ""
        return {}, "no GPU metric has a pod label; check that Prometheus scrapes the GPU exporter"

    def _update(self, found: Mapping[str, readings.Reading], problem: str) -> None:
        loop, workloads = self.loop, defaultdict(list)
        for placed in loop.machine.placed_gangs:
            if gang := loop.tracked.get(placed.gang.name):
                workloads[identities.base(gang.workload.identity).key].append(gang)
        before, self._trends = self._trends, {}
        idle_gpus, never_worked = dict[str, int](), set[str]()
        for key, gangs in workloads.items():
            pods = [pod for gang in gangs for pod in self._pods(gang, found)]
            trend = self._trends[key] = trends.advance(before.get(key, trends.Trend()), pods, loop.clock())
            for gang in gangs:
                self._publish(gang, trend.activity(self.periods))
            idle_gpus.update(trend.idle_gpus(self.periods))
            never_worked.update(gang.key for gang in gangs if trend.never_worked)
        read = {gang.key for gangs in workloads.values() for gang in gangs}
        for name in sorted(loop.machine.notices.unconfirmed - read):
            loop.send(events.ActivityChanged(name, Activity.UNKNOWN))
        self._share(gpu_readings.GpuMetrics(problem, idle_gpus, never_worked))

    def _share(self, metrics: gpu_readings.GpuMetrics) -> None:
        before, self.loop.gpu_metrics = self.loop.gpu_metrics, metrics
        if metrics.problem and metrics.problem != before.problem:
            log.warning("idle and hung gangs cannot be detected", problem=metrics.problem)
        for uid, _ in before.idle_gpus.items() ^ metrics.idle_gpus.items():
            if pod := self.loop.cache.pod_of(uid):
                self.recount(pod.node)

    def _publish(self, gang: TrackedGang, activity: Activity) -> None:
        placed, awaited = self.loop.machine.placed_gangs[gang.key], self.loop.machine.notices.unconfirmed
        # The preemptor chooses its victims again, so every candidate needs the reading.
        if activity is not placed.activity or gang.key in awaited or (awaited and placed.past_idle_limit):
            self.loop.send(events.ActivityChanged(gang.key, activity, FRESH_S))
        if gang.status.inactivity != ((activity, placed.idle_deadline) if activity.is_idle_or_hung else None):
            self.loop.core.registry.look_again(gang)
            self.loop.cache.pending.wake.set()

    def _pods(self, gang: TrackedGang, found: Mapping[str, readings.Reading]) -> Iterator[trends.PodUse]:
        """Yield an entry for each of a gang's grants with GPUs, also if its pod is missing, unless that has succeeded."""
        machine, uids = self.loop.machine, dict(enumerate(gang.ranked))
        for rank, grant in enumerate(machine.placed_gangs[gang.key].placement.grants):
            gpus = (len(grant.partitions) or grant.mask.bit_count()) + sum(count for _, count in grant.accelerators)
            pod = self.loop.cache.pod_of(uids.get(rank, ""))
            if not gpus or (pod and pod.phase == "Succeeded"):
                continue
            if pod is None or pod.deleting or not (pod.phase == "Running" and pod.ready and pod.started):
                yield trends.PodUse("", gpus, "", None, readings.Reading())
                continue
            node = machine.scoring.topology.nodes[grant.node]
            product = dict(node.labels).get(plugin_resources.NVIDIA_PRODUCT, "")
            model = node.gpus[grant.gpus[0]].model.name if grant.mask else product
            age_s = max(0.0, timestamps.now() - timestamps.seconds(pod.started))
            yield trends.PodUse(pod.uid, gpus, model, age_s, found.get(pod.key, readings.Reading()))
