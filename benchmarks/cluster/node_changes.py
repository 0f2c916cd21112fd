"""What one node costs that comes, changes or goes in a full `still` cluster, with a decision log; and what an idle one costs.

Times are the processor's. That of a node is one turn of the control loop, from the event to the last decision.
"""

import asyncio
import contextlib
import functools
import gc
import statistics
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace

import orjson
import psutil

from benchmarks import figure
from benchmarks.cluster import full_clusters, starts, still
from scheduler.common.apiserver import paths, watch
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims, names
from scheduler.programs.service import app
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import forecasts
from tests.testbed.fleet import nodes, presets

SOURCES = {"Muster's driver": claims.DRIVER, "device plugin": presets.DEVICE_PLUGIN}
COMES, RELABELLED, DEVICES, GOES = "a node comes", "a node is relabelled", "a node's GPUs change", "a node goes"
NEW_NODES = 5
IDLE_S = 600.0
GPU, RACK = "nvidia.com/gpu", "muster.dev/rack"
SLICES = paths.of(paths.RESOURCE, "resourceslices")

type Step = tuple[str, list[tuple[str, watch.Event]]]


def filled(fleet: presets.Fleet) -> still.Cluster:
    """Return `full_clusters.filled`; on a device plugin its pods have limits in place of claims."""
    cluster = full_clusters.filled(fleet)
    if fleet.driver == presets.DEVICE_PLUGIN:
        cluster.items[still.CLAIMS].clear()
        for pod in cluster.items[still.PODS]:
            if pod["spec"].pop("resourceClaims", None):
                pod["spec"]["containers"][0]["resources"]["limits"] = {GPU: "8"}
    return cluster


def steps(cluster: still.Cluster, name: str) -> Iterator[Step]:
    """Yield the life of a copy of the first node. It sorts first, so that every other node gets another row."""
    first = cluster.items[nodes.NODES][0]
    former = first["metadata"]["name"]

    def copied(item: JsonDict) -> JsonDict:
        text = orjson.dumps(item).replace(former.encode(), name.encode()).replace(b'"GPU-', f'"GPU-{name}'.encode())
        own: JsonDict = orjson.loads(text)
        return own

    node, slices = copied(first), [copied(each) for each in cluster.items[SLICES] if each["spec"]["nodeName"] == former]
    for amounts in () if slices else (node["status"]["allocatable"], node["status"]["capacity"]):
        amounts[GPU] = "0"
    yield COMES, [("nodes", watch.Changed(node))]
    node = copied(first)
    yield DEVICES, [("slices", watch.Changed(each)) for each in slices] or [("nodes", watch.Changed(node))]
    node = copied(first)
    node["metadata"]["labels"][RACK] = "another"
    node["spec"] = {"unschedulable": True}
    yield RELABELLED, [("nodes", watch.Changed(node))]
    yield GOES, [("nodes", watch.Deleted(node)), *(("slices", watch.Deleted(each)) for each in slices)]


def turn_s(loop: control_loop.ControlLoop, changes: list[tuple[str, watch.Event]]) -> float:
    """Return the time of the turn that takes some changes, which have to make another fleet."""
    before, began = loop.compiled.topology, time.process_time()
    for kind, change in changes:
        loop.cache.store._note(full_clusters.KINDS[kind], change)
    loop.turn()
    assert loop.compiled.topology is not before and not loop.compiled.rejected
    return time.process_time() - began


async def _changes(cluster: still.Cluster) -> dict[str, list[float]]:
    times: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory() as folder, starts.unchecked():
        scheduler = app.Scheduler(full_clusters.settings(folder), still.Table(cluster.items), "still")
        gc.freeze()
        async with starts.term(scheduler, 1):
            await starts.at_rest()
            loop = scheduler.loop
            assert loop is not None and loop.machine.queue.waiting and len(loop.machine.placed_gangs)
            for number in range(NEW_NODES):
                for what, changes in steps(cluster, f"a-new-node-{number}"):
                    times.setdefault(what, []).append(turn_s(loop, changes))
    return times


async def idle_cores(waiting: int = starts.WAITING, idle_s: float = IDLE_S) -> tuple[float, str]:
    """Return the cores of the leader and its forecasts in a full cluster, from when each gang that waits has been answered.

    The gangs declare their run times: of others no forecast is made at all.
    """
    cluster = starts.managed(presets.Fleet("even", presets.blocks(5, 25, "hgx-h100", starts.GANG_PODS)))
    free = iter(list(cluster.free))
    for number in range(starts.RUNNING + waiting):
        for pod in starts.add_gang(cluster, f"gang-{number}", [next(free, "") for _ in range(starts.GANG_PODS)]):
            pod["metadata"]["annotations"][names.EXPECTED_S] = "3600"
    scheduler = app.Scheduler(full_clusters.settings(), starts.RecordTable(cluster.items), "still")

    def used_s() -> float:
        every = (psutil.Process(), *psutil.Process().children())
        return sum(sum(process.cpu_times()[:2]) for process in every)

    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(starts.unchecked())
        await stack.enter_async_context(starts.term(scheduler, 1))
        async with asyncio.timeout(starts.PATIENCE_S):
            while not (scheduler.loop and scheduler.loop.expected):
                await asyncio.sleep(forecasts.REST_S / 5)
        await starts.at_rest()
        began = used_s()
        await asyncio.sleep(idle_s)
        return (used_s() - began) / idle_s, f"over {idle_s:g} s; {len(scheduler.loop.expected)} gangs have a forecast"


def measurements(fleet: presets.Fleet) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the median of each kind of change, for each source of GPUs."""
    taken = functools.cache(lambda driver: asyncio.run(_changes(filled(replace(fleet, driver=driver)))))

    def median(driver: str, what: str) -> tuple[float, str]:
        times = taken(driver)[what]
        return statistics.median(times), f"slowest of {len(times)}: {max(times):.3f} s"

    for source, driver in SOURCES.items():
        for what in (COMES, DEVICES, RELABELLED, GOES):
            yield f"{what}: {source}", functools.partial(median, driver, what)


def idle_measurements() -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the cores of an idle leader."""
    yield "cores in use while nothing happens, 2000 gangs waiting", lambda: asyncio.run(idle_cores())
