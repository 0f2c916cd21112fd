"""What events cost the control loop beside one user's backlog, as a program that prints JSON.

    python -P backlog_trials.py sweep|jobs SIZE REPEATS

The whole scheduler runs against the embedded API server, in virtual time.
"""

import asyncio
import contextlib
import inspect
import json
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from scheduler.common import heap
from scheduler.core.model import names
from scheduler.inputs.cluster import reconcile_debounce
from scheduler.inputs.workloads import derivations, well_known
from scheduler.programs.service.loop import control_loop
from tests.support import clocks, live, mock_clusters

NODES, BATCH, ARRIVALS = 16, 500, 50

COUNTED_S = 2.0
"""An event is charged with all turns in this time after it. That includes the start of a pod on a freed GPU."""

REST_S = 300.0
"""After this time, the statuses and conditions that an event has outdated are written."""


class Backlog(mock_clusters.MockCluster):
    """A cluster whose user submits Jobs of one-GPU pods."""

    @property
    def gpus(self) -> int:
        return 8 * len(self.of("nodes"))

    def add_job(self, name: str, size: int = 1, pods: int | None = None, **spec: object) -> None:
        """Create a Job whose pods may start alone, with all or the first of its `pods`."""
        pod = live.pod("", claim="one", **({"min_member": "1"} if size > 1 else {}))
        pod = pod if self.of("resourceslices.resource.k8s.io") else live.on_plugin(pod, 1)
        template = {"metadata": {"annotations": pod["metadata"]["annotations"]}, "spec": pod["spec"]}
        spec = {"parallelism": size, "completions": size, "completionMode": "Indexed", "template": template} | spec
        self.create("jobs.batch", {"metadata": {"name": name}, "spec": spec})
        for number in range(size if pods is None else pods):
            self.add_pod(name, number)

    def add_pod(self, job: str, number: int, suffix: str = "") -> None:
        item = self.store.of("jobs.batch")["default", job]
        template, uid = item["spec"]["template"], item["metadata"]["uid"]
        index = {well_known.COMPLETION_INDEX: str(number)} if item["spec"]["completionMode"] == "Indexed" else {}
        metadata = {
            "name": f"{job}-{number}{suffix}",
            "labels": {"batch.kubernetes.io/job-name": job} | index,
            "annotations": template["metadata"].get("annotations", {}) | index,
            "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": uid, "controller": True}],
        }
        self.create("pods", {"metadata": metadata, "spec": template["spec"]})

    def add_jobs(self, count: int) -> None:
        first = len(self.of("jobs.batch"))
        for number in range(first, first + count):
            self.add_job(f"job-{number}")

    def add_tenant(self, name: str) -> None:
        self.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": {"namespaces": [name]}})

    def label(self, pod: str) -> None:
        self.patch("pods", pod, {"metadata": {"labels": {"note": str(self.store.version)}}})

    def set_phase(self, pod: str, phase: str) -> None:
        self.patch("pods", pod, {"status": {"phase": phase}}, "status")

    def bound(self) -> list[str]:
        pods = (pod for pod in self.pods() if pod["status"]["phase"] not in mock_clusters.DONE)
        return [pod["metadata"]["name"] for pod in pods if pod["spec"].get("nodeName")]


@contextlib.asynccontextmanager
async def cluster(nodes: int = NODES, driver: str = "device-plugin") -> AsyncIterator[Backlog]:
    """Serve an empty cluster, without a scheduler."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), f"hgx-h100={nodes}@{driver}") as home:
            backlog = Backlog(home, {"preempt": "execute", "audit_folder": f"{folder}/log"})
            backlog.install()
            backlog.patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: "true"}}})
            yield backlog


type Meter = Callable[[Callable[[], None]], float]
"""Runs a turn, and returns its cost."""


def processor_ms(turn: Callable[[], None]) -> float:
    began = time.thread_time()
    turn()
    return 1000 * (time.thread_time() - began)


@dataclass
class Trial:
    """The costs of each kind of event. `turns` has those of the event that is being measured."""

    site: Backlog
    costs: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    turns: list[float] | None = None

    async def rest(self, seconds: float = REST_S) -> None:
        await asyncio.sleep(COUNTED_S)
        for name in self.site.bound():
            self.site.set_phase(name, "Running")
        await asyncio.sleep(seconds)
        heap.settle()

    async def measure(self, name: str, events: int = 1) -> None:
        """Charge what has just been written to the API server."""
        self.turns = []
        await asyncio.sleep(COUNTED_S)
        assert self.turns and len(self.site.bound()) == self.site.gpus, f"{name}: the scheduler has not followed"
        self.costs[name].append(sum(self.turns) / events)
        print(f"{name}, {len(self.site.pods())} pods: {self.costs[name][-1]:.1f} in {len(self.turns)} turns")
        self.turns = None


async def sweep(trial: Trial, size: int, repeats: int) -> None:
    """Play one Job with so many pods, of which each may start alone."""
    site = trial.site
    site.add_job("sweep", size)
    await trial.rest()
    for _ in range(repeats):
        site.label(f"sweep-{size - 1}")
        await trial.measure("label on a waiting pod")
    for number in range(repeats):
        site.set_phase(f"sweep-{number}", "Succeeded")
        await trial.measure("pod ends")
        await trial.rest(reconcile_debounce.DEFER_MAX_S)


async def jobs(trial: Trial, size: int, repeats: int) -> None:
    """Play so many waiting Jobs."""
    site = trial.site
    for count in (site.gpus, *(min(BATCH, size - first) for first in range(0, size, BATCH))):
        site.add_jobs(count)
        await asyncio.sleep(COUNTED_S)
    await trial.rest()
    for _ in range(repeats):
        site.add_jobs(ARRIVALS)
        await trial.measure("Job arrives", ARRIVALS)
    site.add_tenant("first")  # It turns fair sharing on, so it concerns every gang.
    await trial.measure("first Tenant")
    await trial.rest()
    for number in range(repeats):
        site.add_tenant(f"other-{number}")
        await trial.measure("unrelated Tenant")


type Play = Callable[[Trial, int, int], Awaitable[None]]


def costs(play: Play, size: int, repeats: int, meter: Meter = processor_ms, nodes: int = NODES) -> dict[str, float]:
    """Return the mean cost of each kind of event."""
    turn = inspect.unwrap(control_loop.ControlLoop.turn)  # without the checks that `live` adds

    async def played() -> dict[str, float]:
        async with cluster(nodes) as site:
            trial = Trial(site)

            def metered(loop: control_loop.ControlLoop) -> None:
                if trial.turns is None:
                    turn(loop)
                else:
                    trial.turns.append(meter(lambda: turn(loop)))

            patched.setattr(control_loop.ControlLoop, "turn", metered)
            await site.home.start(**site.settings)
            await play(trial, size, repeats)
        return {name: statistics.fmean(each) for name, each in trial.costs.items()}

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(derivations, "reuse", inspect.unwrap(derivations.reuse))
        mock_clusters.quiet_scheduler(patched)
        return clocks.run(played(), patched)


if __name__ == "__main__":
    heap.collect_seldom()
    with contextlib.redirect_stdout(sys.stderr):
        found = costs({"sweep": sweep, "jobs": jobs}[sys.argv[1]], *map(int, sys.argv[2:]))
    json.dump(found, sys.stdout)
