"""Runs a case beside a scheduler, and reads what became of each workload."""

import asyncio
import tempfile
from collections import Counter
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

import pytest

from scheduler.inputs.workloads.operators import jobsets
from tests.scenarios.differential import job_controllers, node_pools
from tests.scenarios.differential.cases import IN_A_ZONE, Case, Fault
from tests.scenarios.differential.node_pools import name_of
from tests.support import clocks, custom_resources, live, mock_clusters
from tests.support.cluster_nodes import ZONE

STEP_S = 5

QUIET_S = 2700
"""A run ends when no pod has worked for so long. It is longer than a repair, or a stalled scale-up with its first pause."""

WARNINGS = (
    "has too few retries left: raise its backoffLimit",
    "has too few usable GPUs for all its pods: restore or add nodes",
    "is cordoned; run kubectl uncordon",
    "is not ready; repair or replace the node",
    "check the limits of the node pool",
)


class End(Enum):
    COMPLETED = "completed"
    WARNED = "hangs, and its status has a true warning with a remedy"
    LOST = "the faults alone took its retries, or left the cluster too small for it"
    FAILED = "failed"
    HANGS = "hangs without such a warning"


@dataclass(frozen=True)
class Outcome:
    """What became of a workload, and the last messages of its GangPlacements."""

    end: End
    status: str


def outcomes(case: Case, managed: bool) -> dict[str, Outcome]:
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        mock_clusters.quiet_scheduler(patched)
        return clocks.run(_on_a_cluster(case, managed, Path(folder)), patched)


async def _on_a_cluster(case: Case, managed: bool, folder: Path) -> dict[str, Outcome]:
    async with live.cluster(folder, "") as home:
        home.server.controllers.names -= {"scheduler"}  # it binds only pinned pods
        cluster = mock_clusters.MockCluster(home, {})
        cluster.install()
        await custom_resources.install(home, jobsets.API, jobsets.KIND)
        if case.limit:
            await custom_resources.install(home, "karpenter.sh/v1", "NodePool", "Cluster")
        if managed:
            await home.manage()
        for zone in node_pools.ZONES:
            node_pools.join(cluster, node_pools.new_node(f"system-{zone}", zone, gpus=0))
        for number, zone in enumerate(case.zones):
            node_pools.join(cluster, node_pools.new_node(f"{zone}{number}", zone))
        await home.start(**case.settings)
        return await _Run(cluster, case, managed).finish()


class _Run:
    def __init__(self, cluster: mock_clusters.MockCluster, case: Case, managed: bool) -> None:
        self._cluster, self._faults = cluster, list(case.faults)
        self._submissions = {each.name: job_controllers.Submission(cluster, each, managed) for each in case.workloads}
        self._autoscaler = node_pools.Autoscaler(cluster, case.limit) if case.limit else None
        self._repairs: list[tuple[float, Fault, str]] = []
        self._hit: set[str] = set()
        self._limit, self._now = case.limit, 0

    async def finish(self) -> dict[str, Outcome]:
        """Run until nothing works any more. Users then delete the jobs that can't go on, and the others get their GPUs."""
        left, found = dict(self._submissions), {}
        while True:
            await self._until_quiet()
            found |= {name: self._outcome(each) for name, each in left.items()}
            stuck = [name for name in left if not left[name].end and found[name].end is not End.HANGS]
            if not stuck:
                return found
            for name in stuck:
                left.pop(name).delete()

    async def _until_quiet(self) -> None:
        submissions, worked_s, worked_at = self._submissions.values(), 0, self._now
        while self._now < worked_at + QUIET_S and not all(each.end for each in submissions):
            self._step(self._now)
            if (total_s := sum(each.worked_s for each in submissions)) > worked_s:
                worked_s, worked_at = total_s, self._now
            await asyncio.sleep(STEP_S)
            self._now += STEP_S

    def _step(self, now: int) -> None:
        node_pools.schedule(self._cluster)
        self._cluster.control()
        for fault in list(self._faults):
            victim = self._submissions[fault.workload]
            if victim.worked_s >= fault.after_s and (running := victim.running()):
                self._faults.remove(fault)
                self._inject(fault, running[-(len(self._faults) % 2)], now)
        for _, fault, node in (repair for repair in self._repairs if now - STEP_S < repair[0] <= now):
            self._set_broken(fault, node, False)
        for each in self._submissions.values():
            each.step(now, STEP_S)
        if self._autoscaler:
            self._autoscaler.step(now)

    def _inject(self, fault: Fault, victim: mock_clusters.Item, now: int) -> None:
        cluster, node = self._cluster, victim["spec"]["nodeName"]
        self._set_broken(fault, node, True)
        self._repairs.append((now + fault.lasts_s, fault, node))
        if fault.kind == "dead node":  # Its pods are not among those that may cost a retry.
            return
        for pod in node_pools.pods_on(cluster, node) if fault.kind == "drain" else [victim]:
            self._hit.add(name_of(pod))
            if fault.kind == "drain":
                node_pools.evict(cluster, pod, "EvictionByEvictionAPI")
            else:
                cluster.patch("pods", name_of(pod), {"status": {"phase": "Failed"}}, "status")

    def _set_broken(self, fault: Fault, name: str, broken: bool) -> None:
        if fault.kind == "drain":
            self._cluster.taint(name, mock_clusters.CORDONED, broken)
        elif fault.kind == "dead node":
            self._cluster.ready(name, not broken)
        elif node := self._cluster.node(name):
            self._cluster.advertise(name, node_pools.allocatable(node) + (-1 if broken else 1))

    def _outcome(self, submission: job_controllers.Submission) -> Outcome:
        workload = submission.workload
        records = (each for each in self._cluster.of(mock_clusters.RECORDS) if f"-{workload.name}" in name_of(each))
        status = " | ".join(each.get("status", {}).get("message", "") for each in records)
        if submission.end == "Failed":
            by_faults = any(len(self._hit.intersection(job.failures)) > workload.retries for job in submission.jobs)
            return Outcome(End.LOST if by_faults else End.FAILED, status)
        return Outcome(End.COMPLETED if submission.end else self._why_stuck(submission, status), status)

    def _why_stuck(self, submission: job_controllers.Submission, status: str) -> End:
        """Accept a warning only where a count of the nodes confirms that the job's required zone is too small."""
        workload, capacity = submission.workload, Counter[str]()
        nodes = {name_of(node): node for node in self._cluster.of("nodes") if node_pools.allocatable(node)}
        for node in (node for node in nodes.values() if not node["spec"].get("taints")):
            capacity[node["metadata"]["labels"][ZONE]] += node_pools.allocatable(node) // workload.gpus
        to_come = max(0, self._limit - len(nodes)) * (node_pools.NODE_GPUS // workload.gpus)
        needed = (1 if workload.completions else sum(workload.stages)) - to_come
        if capacity.total() < needed:
            return End.LOST
        own = {nodes[pod["spec"]["nodeName"]]["metadata"]["labels"][ZONE] for pod in submission.running()}
        is_true = workload.topology == IN_A_ZONE and all(capacity[zone] < needed for zone in own or node_pools.ZONES)
        return End.WARNED if is_true and any(warning in status for warning in WARNINGS) else End.HANGS
