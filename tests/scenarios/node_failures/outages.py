"""A cluster whose nodes fall silent and return, with Kubernetes' default timeouts, in virtual time.

It builds on the site of the lived weeks, whose controllers run only when their objects change.
"""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from benchmarks.week import clusters, demand
from benchmarks.week.checker import observers, states
from benchmarks.week.lived import sites, weeks, workloads
from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from tests.scenarios.differential import job_controllers, node_pools
from tests.support import clocks, live, mock_clusters
from tests.support.mock_clusters import Item
from tests.testbed.embedded import owners, store

HOUR = 3600
UNREADY_S, TAINT_GAP_S, TOLERATED_S = 50, 10, 300
"""A silent node is not ready after 50 s, one node is tainted every 10 s, and a pod tolerates the taint for 300 s."""

RACK_NODES = 4


class Job(workloads.Training):
    """An Indexed Job with a failure policy that saves every hour. It notes when all its pods begin and cease to run."""

    def __init__(self, site: Site, job: demand.Job, consents: bool) -> None:
        self.starts, self.stops, self.ended_s, self._consents = list[float](), list[float](), 0.0, consents
        super().__init__(site, job)

    def nodes(self) -> list[str]:
        return sorted(pod["spec"]["nodeName"] for pod in self._controller.running())

    def pods(self) -> list[Item]:
        return self._controller.pods()

    def runs(self) -> bool:
        return self._run is not None

    def record(self) -> Item:
        return self._cluster.get(mock_clusters.RECORDS, f"job-{self.job.name}")

    def _submit(self, held: bool = False) -> None:
        metadata, spec = workloads.job_manifest(self.job)
        if not self._consents:
            del metadata["annotations"][names.SAFE_TO_FORCE_DELETE]
        self._site.workloads[self.job.key] = self
        self._controller = job_controllers.Job(self._cluster, metadata, spec, gated=True)

    def _follow(self, running: list[Item]) -> None:
        ran = self.runs()
        super()._follow(running)
        if self.runs() and not ran:
            self.starts.append(self._site.now)
        elif ran and not self.runs():
            self.stops.append(self._site.now)

    def _finish(self) -> None:
        self.ended_s = self._site.now
        super()._finish()


class Site(sites.Site):
    """`unheard` has the nodes without heartbeats. Those that are also in `silent_nodes` are dead, and the others work.

    `violations` collects what must never happen: a second copy without consent, or a new pod beside a removed one.
    """

    def _install(self) -> None:
        self.unheard, self.violations = set[str](), list[str]()
        self._removed_until: dict[str, float] = {}
        self.cluster.server.controllers.names -= {"claims", "namespaces"}
        self.cluster.install()
        self.cluster.within("muster-system").create("configmaps", {"metadata": {"name": "muster-usage"}})

    async def start(self, nodes: int, quotas: dict[str, int | None], **settings: Any) -> None:
        """Add GPU nodes in racks, and as many without GPUs, so that no fault counts as an outage of the zone."""
        for number in range(nodes):
            node = node_pools.new_node(f"n{number:02}", "a")
            node["metadata"]["labels"][names.RACK] = f"r{number // RACK_NODES}"
            node_pools.join(self.cluster, node)
            node_pools.join(self.cluster, node_pools.new_node(f"cpu{number}", "a", 0))
        for name, nominal in quotas.items():
            self.cluster.create("namespaces", {"metadata": {"name": name, "labels": {names.MANAGED: "true"}}})
            if nominal is not None:
                spec = {"quotas": [{"nominal": nominal}]}
                self.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        self.cluster.settings |= settings
        await self.cluster.home.start(**self.cluster.settings)

    async def submit(self, name: str, run_s: float, pods: int = 1, **more: Any) -> Job:
        """Create a Job, and wait for as long as it needs to start if it fits."""
        team, gpus, priority = more.get("team", "ml"), more.get("gpus", 8), more.get("priority", 0)
        job = Job(self, demand.Job(name, team, self.now, run_s, pods, gpus, priority), more.get("consents", True))
        await asyncio.sleep(20)
        return job

    async def silence(self, nodes: Iterable[str], seconds: float, dead: bool = False, stagger_s: float = 0) -> None:
        """Stop the heartbeats of nodes, which return `stagger_s` apart. `dead` nodes reboot, and the others work on."""
        faults = (
            self._silence(node, seconds + turn * stagger_s, dead, turn * TAINT_GAP_S) for turn, node in enumerate(nodes)
        )
        await asyncio.gather(*faults)

    async def _silence(self, node: str, seconds: float, dead: bool, turn_s: float) -> None:
        self.unheard.add(node)
        if dead:
            self.silent_nodes.add(node)
            for pod in self._pods_on(node):
                self.wake(self.workload_of(pod))
        steps = (0, self._mark_silent), (turn_s + 1, self._taint), (turn_s + 1 + TOLERATED_S, self._evict)
        timers = [self.later(UNREADY_S + after_s, step, node) for after_s, step in steps]
        await asyncio.sleep(seconds)
        for timer in timers:
            timer.cancel()
        self.unheard.discard(node)
        self.silent_nodes.discard(node)
        if self._removed_until.pop(node, 0) and not dead:
            self._removed_until[node] = self.now + workloads.GRACE_S
        if seconds > UNREADY_S:
            self.cluster.ready(node, True)
        for pod in self._pods_on(node):
            if dead:
                self.exit(pod, 137)
            elif pod["status"]["phase"] == "Running":
                self._start(pod, 0)

    def _pods_on(self, node: str) -> list[Item]:
        return node_pools.pods_on(self.cluster, node)

    def _mark_silent(self, node: str) -> None:
        condition = {"type": "Ready", "status": "Unknown", "lastTransitionTime": timestamps.timestamp()}
        self.cluster.patch("nodes", node, {"status": {"conditions": [condition]}}, "status")
        self.cluster.taint(node, mock_clusters.UNREACHABLE | {"effect": "NoSchedule"}, True)
        for pod in self._pods_on(node):
            self.mark_unready(pod)

    def _taint(self, node: str) -> None:
        if item := self.cluster.node(node):
            taints = [*item["spec"]["taints"], mock_clusters.UNREACHABLE | {"timeAdded": timestamps.timestamp()}]
            self.cluster.patch("nodes", node, {"spec": {"taints": taints}})

    def _evict(self, node: str) -> None:
        for pod in self._pods_on(node):
            if "deletionTimestamp" not in pod["metadata"]:
                node_pools.evict(self.beside(pod), pod, "DeletionByTaintManager")

    def _changed(self, change: store.Change) -> None:
        super()._changed(change)
        if change.storage != "pods" or not (node := change.last["spec"].get("nodeName")):
            return
        name = node_pools.name_of(change.last)
        if change.after is None and node in self.unheard and change.last["status"]["phase"] not in mock_clusters.DONE:
            self._removed_until[node] = float("inf")
            if not (self.workload_of(change.last)._consents or node in self.silent_nodes):
                self.violations.append(f"{name} was removed without consent, and is still running")
        is_bound = change.before and "nodeName" not in change.before["spec"]
        if is_bound and self.now < self._removed_until.get(node, 0):
            self.violations.append(f"{name} was bound to {node}, where a removed pod is still running")

    def _start(self, pod: Item, load_s: float) -> None:
        if pod["spec"]["nodeName"] in self.unheard:
            self.later(5, self._start, pod, load_s)
        else:
            super()._start(pod, load_s)

    def _terminate(self, pod: Item) -> None:
        if pod["spec"]["nodeName"] not in self.unheard:
            super()._terminate(pod)
        elif self._present(pod):
            self.later(5, self._terminate, pod)


def run[Result](play: Callable[[Site], Awaitable[Result]], fresh_messages: bool = False) -> Result:
    """Play something on an empty site, and check that the site has seen no violation.

    To save time, the messages of waiting gangs are refreshed only rarely, unless `fresh_messages` is set.
    """

    async def lived(folder: Path) -> Result:
        async with live.cluster(folder, "") as home:
            site = Site(home, demand.Week(replace(clusters.SIXTEEN, rack_nodes=100), 0, ()))
            result = await play(site)
            assert not site.violations
            return result

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        mock_clusters.quiet_scheduler(patched)
        for name, seconds in weeks.SLOWED_S.items():
            if not (fresh_messages and "capacity_offers" in name):
                patched.setattr(f"scheduler.{name}", seconds)
        patched.setattr(owners, "note", lambda *_: None)
        for name in ("_advance", "_before_deletion", "_after_binding"):  # They know only the benchmark's Tenants.
            patched.setattr(observers.Observer, name, lambda *_: None)
        patched.setitem(states.READERS, "tenants", lambda _: {})
        patched.setattr(clusters.Cluster, "slowdown", lambda *_: 1)
        return clocks.run(lived(Path(folder)), patched)
