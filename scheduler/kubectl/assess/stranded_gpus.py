"""Finds the free GPUs that no pending job can use, and what keeps the jobs from each node."""

from collections.abc import Iterator
from typing import get_args

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import decision_machine
from scheduler.core.placement.feasibility import device_capacity, node_capacity
from scheduler.core.snapshot import snapshots
from scheduler.kubectl.assess import report_types

OBSTACLES: tuple[report_types.Obstacle, ...] = get_args(report_types.Obstacle)
"""Obstacles in the order in which they are checked. A node counts under the furthest one that any pod reaches."""


def free_milli(snapshot: snapshots.Snapshot) -> NDArray[np.int64]:
    """Return the thousandths of GPUs that are free on each schedulable node."""
    return np.asarray(snapshot.gpu_free.sum(axis=1, dtype=np.int64) * snapshot.up)


def by_obstacle(
    machine: decision_machine.MachineView, free: NDArray[np.int64]
) -> Iterator[tuple[int, report_types.Stranded]]:
    """Group the GPUs that remain free by the reason why no queued gang can use them, as (milli-GPUs, details).

    The simulated scheduler `machine` must already have started every gang that fits. Yields nothing if no queued gang
    needs GPUs.
    """
    snapshot, nodes = machine.snapshot, machine.snapshot.topology.nodes
    roles = (role for entry in machine.queue.waiting.values() for role in entry.gang.roles)
    asked = {option for role in roles for option in (role.request, *role.request.alternatives) if option.gpus}
    if not asked:
        return
    reached = np.zeros(len(nodes), dtype=np.int64)
    for demand in map(machine.scoring.compile_request, asked):
        has_gpus, fits = (
            device_capacity.count_pods_fitting_free_gpus(snapshot, demand),
            node_capacity.count_fitting_pods_by_node(snapshot, demand),
        )
        np.maximum(reached, np.count_nonzero((demand.eligible, has_gpus, fits), axis=0), out=reached)
    for step, obstacle in enumerate(OBSTACLES):
        rows = np.flatnonzero((reached == step) & (free > 0))
        if milli := int(free[rows].sum()):
            yield (
                milli,
                report_types.Stranded(obstacle, report_types.gpus(milli), sorted(nodes[row].name for row in rows)),
            )
