"""Fragmentation: the free GPUs that the workload can't use, by the measure that scoring and the simulator use."""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from prometheus_client import metrics_core

from scheduler.core.gang import decision_machine
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import fragmentation
from scheduler.core.snapshot import snapshots, topologies

MAX_ITEMS = 16
"""How many of the most frequent pod requests the fragmentation measure considers."""


@dataclass(slots=True, eq=False)
class Waste:
    """Computes the GPU fragmentation gauges, and caches the compiled measure and its last result.

    Fragmentation is relative to a target mix of pod requests: that of the scoring policy if it has one, otherwise that
    of the running and waiting gangs. `scheduler.core.placement.score.fragmentation` defines the measure.
    """

    _key: tuple[topologies.Topology, targets.TargetWorkload] | None = None
    _measure: fragmentation.FragmentationMeasure | None = None
    _version: int = -1
    _gpus: float = 0.0

    def families(self, core: decision_machine.MachineView) -> Iterator[metrics_core.Metric]:
        """Yield the fragmentation gauges. They have no samples if there is no target mix of pod requests."""
        gpus = self.gpus(core)
        yield metrics_core.GaugeMetricFamily(
            "muster_fragmented_gpus",
            "Free GPUs that the average pod cannot use (the fragmentation measure of FGD, ATC'23). The "
            "average is over the policy's expected pods, or else over the 16 most frequent requests of "
            "running and waiting gangs. There is no sample without either.",
            gpus,
        )
        usable = open_gpus(core.snapshot)
        ratio: float | None = None
        if gpus is not None:
            ratio = gpus / usable if usable else 0.0
        yield metrics_core.GaugeMetricFamily(
            "muster_fragmentation_ratio",
            "Fragmented GPUs as a fraction of the healthy GPUs on schedulable nodes.",
            ratio,
        )

    def gpus(self, core: decision_machine.MachineView) -> float | None:
        """Return the number of free GPUs that the average pod can't use, or None if there is no target mix of pod requests."""
        measure = self._compiled(core)
        if not measure.total:
            return None
        snapshot = core.snapshot
        if self._version != snapshot.version:
            nodes = np.arange(len(snapshot.up))
            wasted = measure.unusable_gpu_capacity(snapshot.gpu_free.astype(np.int64), snapshot.cpu_free, nodes)
            self._gpus, self._version = float(wasted.sum()) / measure.total / snapshots.FULL, snapshot.version
        return self._gpus

    def _compiled(self, core: decision_machine.MachineView) -> fragmentation.FragmentationMeasure:
        """Return the fragmentation measure for the policy's target workload, or else for the current gangs."""
        if core.scoring.target.items and not core.scoring.learned:  # A learned mix includes gangs that have ended.
            return core.scoring.tables.reported
        wanted = observed(core)
        key = core.scoring.topology, wanted
        if self._measure is None or self._key is None or self._key[0] is not key[0] or self._key[1] != wanted:
            self._measure, self._key, self._version = fragmentation.compile_fragmentation_measure(*key), key, -1
        return self._measure


def observed(core: decision_machine.MachineView) -> targets.TargetWorkload:
    """Return the `MAX_ITEMS` most frequent GPU pod requests of the running and waiting gangs, with their counts."""
    roles = [role for gang in core.placed_gangs for role in gang.gang.roles]
    roles += [role for entry in core.queue.waiting.values() for role in entry.submitted_gang.roles]
    workload = targets.build_workload_from_requests((role.request, role.count) for role in roles if role.request.gpus)
    most = sorted(workload.items, key=lambda item: -item.count)[:MAX_ITEMS]
    return targets.TargetWorkload(tuple(most))


def open_gpus(snapshot: snapshots.Snapshot) -> int:
    """Count the healthy GPUs on schedulable nodes."""
    failed = np.bitwise_count(snapshot.failed_gpus).astype(np.int64)
    return int((snapshot.topology.gpus - failed)[snapshot.up].sum())
