"""The scheduler on a `still` cluster with 30 pods for each node: at 5,000 nodes the most that Kubernetes supports.

Times are the processor's. A step is what runs between two answers to probes.
"""

import asyncio
import functools
import gc
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import psutil

from benchmarks import figure
from benchmarks.cluster import starts, still
from scheduler.common.apiserver import watch
from scheduler.inputs.cluster import caches
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import control_loop
from tests.testbed.fleet import presets

OTHER_PODS, DAEMONS, ENDING = 29, 10, 200
FREE_NODES, GANG_PODS = 32, 8
KINDS = {kind.name: kind for kind in caches.KINDS}
FIGURES = ("takeover", "start", "longest step of the start", "memory", "memory at a takeover", "200 pods end")


def settings(audit_folder: str = "") -> config.Config:
    """Return the defaults without preemption, so that the gang of a higher priority keeps waiting and gets an offer."""
    return config.Config(audit_folder=audit_folder, preempt="offer")


def filled(fleet: presets.Fleet) -> still.Cluster:
    """Return a fleet with gangs on most of its nodes of eight GPUs, and one of higher priority that does not fit."""
    cluster = starts.managed(fleet)
    large = [node for node, free in cluster.free.items() if len(free) == 8]
    for first in range(FREE_NODES + len(large) % GANG_PODS, len(large), GANG_PODS):
        starts.add_gang(cluster, f"runs-{first}", large[first : first + GANG_PODS])
    for pod in starts.add_gang(cluster, "waits", [""] * 2 * FREE_NODES):
        pod["spec"]["priority"] = 10
    for number in range(OTHER_PODS):
        name, kind = f"app-{number}", "DaemonSet" if number < DAEMONS else "ReplicaSet"
        owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}
        for node in cluster.free:
            pod = cluster.pod(f"{name}-{node}", 0, node if number < DAEMONS else "")
            pod["metadata"] |= {"labels": {"app": name, "team": "web", "version": "1"}, "ownerReferences": [owner]}
            pod["spec"]["nodeName"], pod["status"]["phase"] = node, "Running"
    return cluster


@dataclass(slots=True)
class Gauges:
    """The most that a task on the event loop has seen."""

    step_s: float = 0.0
    mib: float = 0.0
    _before: int = field(default_factory=lambda: psutil.Process().memory_info().rss)

    async def run(self) -> None:
        while True:
            began = time.process_time()
            await asyncio.sleep(0.05)
            self.step_s = max(self.step_s, time.process_time() - began)
            self.mib = max(self.mib, (psutil.Process().memory_info().rss - self._before) / 2**20)


def _turn_s(loop: control_loop.ControlLoop, kind: str, changes: list[watch.Event]) -> float:
    began = time.process_time()
    for change in changes:
        loop.cache.store._note(KINDS[kind], change)
    loop.turn()
    return time.process_time() - began


async def _take(cluster: still.Cluster) -> tuple[float, ...]:
    ending = [watch.Deleted(pod) for pod in cluster.items[still.PODS][-ENDING:]]
    starts.add_gang(cluster, "fits", [""] * GANG_PODS)
    with tempfile.TemporaryDirectory() as folder, starts.unchecked():
        api, gauges = starts.RecordTable(cluster.items), Gauges()
        scheduler = app.Scheduler(settings(folder), api, "still")
        gc.freeze()
        gauging, began = asyncio.create_task(gauges.run()), time.process_time()
        async with starts.term(scheduler, 0):
            start_s = time.process_time() - began
            while scheduler.loop is not None and scheduler.loop.cache.pending.gangs:
                await asyncio.sleep(0.1)
            await starts.at_rest()
        alone_mib, began = gauges.mib, time.process_time()
        async with starts.term(scheduler, 1), asyncio.timeout(starts.PATIENCE_S):
            takeover_s = await api.planned - began
            await starts.at_rest()
            gauging.cancel()
            loop = scheduler.loop
            assert loop is not None and loop.machine.queue.waiting and len(loop.machine.placed_gangs)
            ended_s = _turn_s(loop, "pods", ending)
    return takeover_s, start_s, gauges.step_s, alone_mib, gauges.mib, ended_s


def measurements(fleet: presets.Fleet) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of one fleet; a second fleet would get the memory that the first has given back."""
    taken = functools.cache(lambda: asyncio.run(_take(filled(fleet))))
    for number, name in enumerate(FIGURES):
        yield name, functools.partial(lambda own: taken()[own], number)
