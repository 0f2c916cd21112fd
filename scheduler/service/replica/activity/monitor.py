"""Polls Prometheus, and tells the decision machine when the activity of a running gang changes."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import timestamps
from scheduler.gang import events
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.model.activities import Activity
from scheduler.service.loop import control_loop
from scheduler.service.replica import memory_uses
from scheduler.service.replica.activity import readings, trends
from scheduler.workloads import identities

POLL_S = 60.0

TIMEOUT_S = 20.0
"""The timeout for all queries of one poll. With `POLL_S`, it bounds the age of a verdict."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ActivityMonitor:
    """Follows the GPU metrics of the running workloads. The gangs of one workload, such as its stages, share a verdict."""

    loop: control_loop.ControlLoop
    url: str
    periods: trends.Periods
    _trends: dict[str, trends.Trend] = field(default_factory=dict)
    _problem: str = ""

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            self._update(await self._read() if self.loop.machine.held else {})

    async def _read(self) -> Mapping[str, readings.Reading]:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                found = await readings.fetch(self.url)
            problem = "" if found else "no GPU metric names a pod; check that Prometheus scrapes the GPU exporter"
        except memory_uses.FAILED as error:
            found, problem = {}, str(error)[:200] or type(error).__name__
        if problem and problem != self._problem:
            log.warning("idle and hung gangs cannot be detected", problem=problem)
        self._problem = problem
        return found

    def _update(self, found: Mapping[str, readings.Reading]) -> None:
        loop, workloads = self.loop, defaultdict(list)
        for holding in loop.machine.held:
            if gang := loop.tracked.get(holding.gang.name):
                workloads[identities.base(gang.workload.identity).key].append(gang)
        before, self._trends = self._trends, {}
        for key, gangs in workloads.items():
            pods = [pod for gang in gangs for pod in self._pods(gang, found)]
            trend = self._trends[key] = trends.advance(before.get(key, trends.Trend()), pods, loop.clock())
            for gang in gangs:
                self._publish(gang, trend.activity(self.periods))

    def _publish(self, gang: TrackedGang, activity: Activity) -> None:
        holding = self.loop.machine.held[gang.key]
        if activity is not holding.activity:
            self.loop.send(events.ActivityChanged(gang.key, activity))
        if gang.status.inactivity != ((activity, holding.idle_deadline) if activity.is_wasteful else None):
            self.loop.core.registry.look_again(gang)
            self.loop.cache.pending.wake.set()

    def _pods(self, gang: TrackedGang, found: Mapping[str, readings.Reading]) -> Iterator[trends.PodUse]:
        """Yield an entry for each of a gang's grants with GPUs, also if its pod is missing, unless that has succeeded."""
        machine, uids = self.loop.machine, dict(enumerate(gang.ranked))
        for rank, grant in enumerate(machine.held[gang.key].placement.grants):
            gpus = (len(grant.partitions) or grant.mask.bit_count()) + sum(count for _, count in grant.accelerators)
            pod = self.loop.cache.pod_of(uids.get(rank, ""))
            if not gpus or (pod and pod.phase == "Succeeded"):
                continue
            if pod is None or pod.deleting or not (pod.phase == "Running" and pod.ready and pod.started):
                yield trends.PodUse("", gpus, "", None, readings.Reading())
                continue
            model = machine.scoring.topology.nodes[grant.node].gpus[grant.gpus[0]].model.name if grant.mask else ""
            age_s = max(0.0, timestamps.now() - timestamps.seconds(pod.started))
            yield trends.PodUse(pod.uid, gpus, model, age_s, found.get(pod.key, readings.Reading()))
