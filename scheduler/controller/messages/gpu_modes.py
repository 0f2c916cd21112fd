"""Finds free GPU capacity that a gang cannot use because of a GPU's MIG mode or sharing mode."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from scheduler.controller.messages import waits, wording
from scheduler.core.model import gangs, mig_modes, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import device_capacity, node_capacity
from scheduler.core.snapshot import demands

wording.define(
    GPUsInMigMode=lambda count: (
        f"{reasons.format_count(count, 'GPU is', 'GPUs are')} in MIG mode, which rules out multi-GPU pods and time "
        "slicing: switch MIG mode off, or start Muster's driver with --mig-on-demand"
    ),
    OtherSharingMode=lambda count, mode: (
        f"{reasons.format_count(count, 'GPU has', 'GPUs have')} enough free capacity, but a sharing mode other than "
        f"{mode}: all shares of a GPU need the same strategy and interval"
    ),
)


def in_mig_mode(wait: waits.Wait) -> Iterator[Cause]:
    """Report the GPUs that would suit a gang if they were not in MIG mode, on nodes that have the rest of a pod's request."""
    gang, scoring = wait.workload.gang, wait.machine.scoring
    if gang is None or not demands.has_gpu_fixed_in_mig_mode(scoring.topology):
        return
    snapshot = (
        node_capacity.empty_cluster_snapshot(scoring.topology) if wait.refusal.permanent else wait.machine.snapshot
    )
    excluded = np.zeros_like(scoring.topology.all_gpus)
    for pod in (role.request for role in gang.roles if mig_modes.rules_out_mig_mode_gpus(role.request)):
        rest = {name: getattr(pod, name) for name in ("cpu_milli", "memory_mib", "resources", "gpu_models")}
        single = scoring.compile_request(requests.PodRequest(gpus=1, nodes=pod.nodes.permanent_constraints, **rest))
        free = single.eligible & snapshot.free_mask
        would_fit = (node_capacity.count_fitting_pods_by_node(snapshot, single) > 0) & (
            np.bitwise_count(free) >= pod.gpus
        )
        excluded |= (free & ~scoring.compile_request(replace(single.request, no_mig_mode=True)).eligible) * would_fit
    if excluded.any():
        yield Cause.from_facts("GPUsInMigMode", count=int(np.bitwise_count(excluded).sum()))


@waits.when()
def shared_otherwise(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Report the GPUs on which a gang's share would fit if their shares had its mode."""
    snapshot = wait.machine.snapshot
    for pod in (role.request for role in gang.roles if role.request.kind is requests.RequestKind.SHARE):
        usable = device_capacity.eligible_gpu_matrix(wait.machine.scoring.compile_request(pod), snapshot.topology.width)
        barred = (
            usable & (snapshot.gpu_free >= pod.gpu_milli) & (snapshot.free_milli_for_sharing_mode(pod.sharing) == 0)
        )
        if barred.any():
            yield Cause.from_facts(
                "OtherSharingMode", count=int(barred.sum()), mode=pod.sharing or "default time slices"
            )
            return
