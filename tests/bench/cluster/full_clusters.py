"""The scheduler on a `still` cluster with 30 pods for each node: at 5,000 nodes the most that Kubernetes supports.

Times are the processor's. A step is what runs between two answers to probes.
"""

import asyncio
import contextlib
import functools
import gc
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import psutil

from scheduler.cluster import world
from scheduler.common.apiserver import paths, watch
from scheduler.model import names
from scheduler.service import app, config
from scheduler.service.loop import control_loop
from tests.bench import figure
from tests.bench.cluster import still
from tests.testbed.fleet import presets

OTHER_PODS, DAEMONS, ENDING = 29, 10, 200
FREE_NODES, GANG_PODS = 32, 8
KINDS = {kind.name: kind for kind in world.KINDS}
FIGURES = ("start", "longest step of the start", "memory", "memory at a takeover", "200 pods end")


def filled(fleet: presets.Fleet) -> still.Cluster:
    """Return a fleet with gangs on most of its nodes of eight GPUs, and a more important gang that does not fit."""
    cluster = still.Cluster(fleet)
    cluster.items[paths.of("v1", "namespaces")][0]["metadata"]["labels"] = {names.MANAGED: "true"}
    large = [node for node, free in cluster.free.items() if len(free) == 8]
    for number, node in enumerate(large[FREE_NODES + len(large) % GANG_PODS :]):
        gang, rank = divmod(number, GANG_PODS)
        notes = {names.GANG_NAME: f"runs-{gang}", names.GANG_SIZE: str(GANG_PODS), names.PLANNED_RANK: str(rank)}
        cluster.pod(f"runs-{number}", 8, node, bound=True)["metadata"]["annotations"] = notes
    for number in range(2 * FREE_NODES):
        pod = cluster.pod(f"waits-{number}", 8)
        pod["metadata"]["annotations"] = {names.GANG_NAME: "waits", names.GANG_SIZE: str(2 * FREE_NODES)}
        pod["spec"] |= {"schedulingGates": [{"name": names.GATE}], "priority": 10}
        del cluster.items[still.CLAIMS][-1]["spec"]["devices"]["requests"][0]["exactly"]["tolerations"]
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


async def _term(scheduler: app.Scheduler, number: int) -> "asyncio.Task[None]":
    running = asyncio.create_task(scheduler._term(number))
    while not scheduler.live:
        if running.done():
            running.result()
        await asyncio.sleep(0.1)
    await asyncio.sleep(0.1)
    return running


def _turn_s(loop: control_loop.ControlLoop, kind: str, changes: list[watch.Event]) -> float:
    began = time.process_time()
    for change in changes:
        loop.known.store._note(KINDS[kind], change)
    loop.turn()
    return time.process_time() - began


async def _take(cluster: still.Cluster) -> tuple[float, ...]:
    scheduler, gauges = app.Scheduler(config.Config(), still.Table(cluster.items), "still"), Gauges()
    gc.freeze()
    gauging = asyncio.create_task(gauges.run())
    standing = await _term(scheduler, 0)
    standing.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await standing
    alone_mib, began = gauges.mib, time.process_time()
    leading = await _term(scheduler, 1)
    started = time.process_time() - began, gauges.step_s, alone_mib, gauges.mib
    loop = scheduler.loop
    assert loop is not None and loop.machine.queue.waiting and len(loop.machine.held)
    ended_s = _turn_s(loop, "pods", [watch.Deleted(pod) for pod in cluster.items[still.PODS][-ENDING:]])
    gauging.cancel()
    leading.cancel()
    return *started, ended_s


def measurements(fleet: presets.Fleet) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of one fleet; a second fleet would get the memory that the first has given back."""
    taken = functools.cache(lambda: asyncio.run(_take(filled(fleet))))
    for number, name in enumerate(FIGURES):
        yield name, functools.partial(lambda own: taken()[own], number)
