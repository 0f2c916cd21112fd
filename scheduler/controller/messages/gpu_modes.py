"""Finds free GPU capacity that a gang cannot use because of a GPU's MIG mode or sharing mode."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from scheduler.controller.messages import waits, wording
from scheduler.core.model import gangs, mig_modes, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import device_capacity
from scheduler.core.snapshot import demands

wording.define(
    GPUsInMigMode=lambda count: (
        f"{reasons.counted(count, 'GPU is', 'GPUs are')} in MIG mode, which rules out multi-GPU pods and time "
        "slicing: switch MIG mode off, or start Muster's driver with --mig-on-demand"
    ),
    OtherSharingMode=lambda count, mode: (
        f"{reasons.counted(count, 'GPU has', 'GPUs have')} enough free capacity, but a sharing mode other than "
        f"{mode}: all shares of a GPU need the same strategy and interval"
    ),
)


def in_mig_mode(wait: waits.Wait) -> Iterator[Cause]:
    """Report the GPUs that would suit a gang if they were not in MIG mode."""
    gang, scoring = wait.workload.gang, wait.machine.scoring
    if gang is None or not demands.has_mig_mode(scoring.topology):
        return
    excluded = np.zeros_like(scoring.topology.all_gpus)
    for pod in (role.request for role in gang.roles if mig_modes.is_excluded_for(role.request)):
        single = requests.PodRequest(gpus=1, gpu_models=pod.gpu_models, nodes=pod.nodes.lasting)
        excluded |= scoring.demand(single).eligible & ~scoring.demand(replace(single, no_mig_mode=True)).eligible
    if not wait.refusal.permanent:
        excluded &= wait.machine.snapshot.free_mask
    if excluded.any():
        yield Cause.of("GPUsInMigMode", count=int(np.bitwise_count(excluded).sum()))


@waits.when()
def shared_otherwise(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Report the GPUs on which a gang's share would fit if their shares had its mode."""
    snapshot = wait.machine.snapshot
    for pod in (role.request for role in gang.roles if role.request.kind is requests.RequestKind.SHARE):
        usable = device_capacity.usable_gpus(wait.machine.scoring.demand(pod), snapshot.topology.width)
        barred = usable & (snapshot.gpu_free >= pod.gpu_milli) & (snapshot.free_for(pod.sharing) == 0)
        if barred.any():
            yield Cause.of("OtherSharingMode", count=int(barred.sum()), mode=pod.sharing or "default time slices")
            return
