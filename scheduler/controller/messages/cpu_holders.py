"""Names the pods without devices whose CPU or memory keeps a gang off nodes with free GPUs."""

import itertools
from collections.abc import Iterator

import numpy as np

from scheduler.controller.messages import device_holders, waits, wording
from scheduler.core.gang.queries import placing
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.objects import pods

NAMED = 3
"""The maximum number of pods listed in a message."""

SPARE_NODES = 64
"""How many more nodes are examined than the gang has pods. It bounds the cost in a large cluster."""

wording.define(
    HeldByPodsWithoutGPUs=lambda resource, pods: (
        f"pods without GPUs are using the {resource} of the nodes that have free GPUs: {reasons.summarize_names(pods, NAMED)}"
    )
)


@waits.when(device_holders.CPU_OR_MEMORY)
def beside_free_gpus(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause naming such pods, largest first, if the gang would fit without them."""
    machine, lacks_cpu = wait.machine, wait.refusal.reason is reasons.Reason.CPU
    if wait.refusal.permanent or wait.refusal.is_capacity_free_soon:
        return
    own = {pod.uid for pod in wait.companions}
    nodes = itertools.islice(_crowded_nodes(wait, gang, lacks_cpu), gang.size + SPARE_NODES)
    there = (pod for node in nodes for pod in wait.cache.indexed.on_node(node) if _is_movable(pod))
    holders = {f"pod/{pod.uid}": pod for pod in there if pod.uid not in own}
    amounts = {pod.key: pod.cpu_milli if lacks_cpu else pod.memory_mib for pod in holders.values()}
    if not any(amounts.values()):
        return
    own_grants = machine.placed_gangs[gang.name].placement.grants if gang.name in machine.placed_gangs else ()
    if placing.fits_under_hard_constraints(
        machine, machine.foreign.snapshot_without_holders(machine.snapshot, holders, own_grants), gang
    ):
        largest = sorted(filter(amounts.get, amounts), key=lambda key: (-amounts[key], key))
        yield Cause.from_facts("HeldByPodsWithoutGPUs", resource="CPUs" if lacks_cpu else "memory", pods=tuple(largest))


def _crowded_nodes(wait: waits.Wait, gang: gangs.Gang, lacks_cpu: bool) -> Iterator[str]:
    """Yield the gang's nodes whose free GPUs would hold more of its pods than their free CPU or memory does."""
    snapshot = wait.machine.snapshot
    gpus, free = (
        np.bitwise_count(snapshot.free_mask).astype(np.int64),
        snapshot.cpu_free if lacks_cpu else snapshot.memory_free,
    )
    crowded = np.zeros_like(snapshot.up)
    for role in (role for role in gang.roles if role.request.gpus):
        each = role.request.cpu_milli if lacks_cpu else role.request.memory_mib
        crowded |= free < each * np.minimum(gpus // role.request.gpus, role.count)
    usable = node_masks.nodes_eligible_for_any_pod(snapshot.topology, gang).allowed_by_all_constraints & snapshot.up
    return (snapshot.topology.nodes[row].name for row in np.flatnonzero(crowded & usable).tolist())


def _is_movable(pod: pods.Pod) -> bool:
    """Return whether a pod runs without devices, and is neither a DaemonSet's nor a static pod."""
    return not (pod.has_devices or pod.finished or pod.deleting or pod.owner.kind in ("DaemonSet", "Node"))
