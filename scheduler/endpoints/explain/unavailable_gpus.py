"""Classify the GPUs that Muster cannot allocate: failed, or managed by a device plugin or another driver."""

from collections import Counter
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import fleet, foreign_usage
from scheduler.inputs.cluster.machines import own_taints
from scheduler.inputs.objects import resource_slices

type Masks = NDArray[np.uint32]

FOREIGN_MIG = resource_slices.DeviceTaint("muster.dev/foreign-mig-instance", "", "NoSchedule")
"""Muster's driver puts it on a GPU with MIG instances that it did not create."""

HOLDERS = {
    own_taints.PLUGGED: "held by the device plugin",
    own_taints.CONTESTED: "held by another driver",
    own_taints.PASSED: "passed through to a virtual machine",
    own_taints.RENAMED: "in use under a former name",
    FOREIGN_MIG: "held by MIG instances that Muster did not create",
}
"""Descriptions of Muster's taints for healthy GPUs that are held elsewhere. Any other taint counts as a failure."""


@dataclass(frozen=True, slots=True, eq=False)
class Unavailable:
    """Per-node bitmasks of the GPUs that have failed, or that a device plugin or another DRA driver manages.

    Each has shape (N,), and a GPU appears only in the first field that applies. GPUs passed through to a VM, claimed
    under a former name, or with MIG instances that Muster did not create count as used instead.
    """

    failed: Masks
    held_by_plugin: Masks
    held_by_driver: Masks

    @property
    def every(self) -> Masks:
        """Per-node bitmasks of all GPUs that have failed, or that a device plugin or another DRA driver manages."""
        return self.failed | self.held_by_plugin | self.held_by_driver


def of(
    compiled: fleet.Compiled, snapshot: snapshots.Snapshot, foreign: foreign_pods.ForeignPods | None = None
) -> Unavailable:
    """Classify the GPUs that Muster cannot allocate: failed, managed by a device plugin, or managed by another DRA driver.

    This reads device taints, because `snapshot` cannot distinguish tainted from allocated GPUs. GPUs that a device
    plugin reports as not allocatable count as failed, and `foreign` supplies their indices.
    """
    topology = snapshot.topology
    failed = snapshot.failed_gpus.copy()
    masks_by_taint = {own_taints.PLUGGED: np.zeros_like(failed), own_taints.CONTESTED: np.zeros_like(failed)}
    bits: dict[int, dict[str, int]] = {}
    for node, device, taint in compiled.tainted:
        row, masks = topology.row.get(node), masks_by_taint.get(taint) if taint in HOLDERS else failed
        if row is not None and masks is not None:
            if row not in bits:
                bits[row] = {gpu.name: 1 << gpu.index for gpu in topology.nodes[row].gpus}
            masks[row] |= bits[row].get(device, 0)
    counts = Counter(
        node for node, why in compiled.closed_gpus_at if why == fleet.UNALLOCATABLE and node in topology.row
    )
    for node, count in counts.items():
        row, taken = (
            topology.row[node],
            foreign.grant_charged_to(foreign_usage.unallocatable(node)) if foreign else None,
        )
        idle = taken.gpus if taken else ()
        in_use = (gpu for gpu in reversed(range(int(topology.gpus[row]))) if gpu not in idle)
        failed[row] |= sum(1 << gpu for gpu in (*idle, *in_use)[:count])
    by_plugin = masks_by_taint[own_taints.PLUGGED] & ~failed
    return Unavailable(failed, by_plugin, masks_by_taint[own_taints.CONTESTED] & ~failed & ~by_plugin)
