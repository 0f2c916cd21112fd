"""Find holders of the devices that a waiting gang needs, such as orphaned claims, that no gang listing shows."""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.common.apiserver import timestamps
from scheduler.controller.messages import waits, wording
from scheduler.core.gang import decision_machine
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import alternatives
from scheduler.core.placement.feasibility import node_capacity, refusals
from scheduler.core.snapshot import node_masks, snapshots
from scheduler.inputs.cluster import caches, foreign_devices
from scheduler.inputs.objects import claims

type Grants = Sequence[snapshots.Grant]

FEW = 4
"""The maximum number of holders listed, and the most matching GPUs that still count as few."""

LACKING = frozenset({reasons.Reason.GPUS, reasons.Reason.SHAPE, reasons.Reason.PARTITION, reasons.Reason.DOMAIN})
"""Rejection reasons that more free GPUs would resolve."""

CPU_OR_MEMORY = frozenset({reasons.Reason.CPU, reasons.Reason.MEMORY})


def _few(count: int, total: int, held: Iterable[tuple[str, str, Sequence[str]]]) -> str:
    each = (
        f"{gpu} of {node}, which {first} "
        + (f"shares with {reasons.format_count(len(others), 'other')}" if others else "holds")
        for gpu, node, (first, *others) in held
    )
    return f"only {count} of {total} GPUs {'matches' if count == 1 else 'match'} its request: {', '.join(each)}"


def _unused(claim: str, reserved: bool, deleting: bool) -> str:
    """Format the message and remedy for an allocated ResourceClaim that no pod uses.

    kube-controller-manager deallocates a claim only when it removes the last consumer itself, or when a claim without
    consumers is deleted.
    """
    remedy = "it is being deleted, which kube-controller-manager has to finish" if deleting else "delete it"
    if reserved:
        remedy = "delete the consumers in status.reservedFor" + (
            "" if deleting else ", and delete the claim if it stays allocated"
        )
    return f"GPUs are allocated to {wording.called('ResourceClaim', claim)}, which no pod uses: {remedy}"


def _shared(claim: str, pods: Sequence[str]) -> str:
    """Format the message for a ResourceClaim of several gangs. The `pods` are in its namespace, and hidden with it."""
    users = "several pods" if isinstance(claim, wording.Hidden) else f"pods {reasons.summarize_names(pods, FEW)}"
    return (
        f"GPUs are allocated to {wording.called('ResourceClaim', claim)}, which {users} share: some of them cannot be "
        "preempted, so Muster preempts none"
    )


wording.define(
    FewSuitableGPUs=_few,
    UnusedClaim=_unused,
    UnreleasedClaim=lambda claim: (
        f"GPUs are still allocated to {wording.called('ResourceClaim', claim)}, whose pod has ended: "
        "kube-controller-manager has to release it; check that it is running, and check the claim's finalizers"
    ),
    ClaimOfSeveralGangs=_shared,
    ReservedGPUs=lambda count, gang, until: (
        f"{reasons.format_count(count, 'GPU is', 'GPUs are')} reserved for {wording.gang(gang)}, which "
        + (
            "is missing pods"
            if until is None
            else f"will lose them unless its pods start by {timestamps.timestamp(until)}"
        )
    ),
    ReservedSlices=lambda gang, count, resource: (
        f"{wording.gang(gang)}, which is missing pods, has reserved {count} {resource}"
    ),
    TerminatingCounted="the GPUs of pods that were terminating count as in use until the next attempt",
    NeverEnoughDevices="it can never run on these nodes: too few of their devices match its claims",
    OwnPodOnNode=(
        "its own pod {pod} is using CPU and memory on {node}: if the other pods need them, recreate that pod on "
        "another node"
    ),
)


@waits.when({reasons.Reason.GPUS})
def few_suitable(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """If at most `FEW` of the cluster's GPUs match a pending gang's request, report the pods or claims that use them."""
    [first, *others], fleet = gang.roles, wait.machine.snapshot.topology
    by_gpu = first.request.kind in (requests.RequestKind.WHOLE, requests.RequestKind.SHARE)
    if others or alternatives.has_alternative_requests(gang) or not by_gpu:
        return
    present = fleet.all_gpus.copy()
    present[[fleet.row[name] for name in wait.cache.live.deleted_node_names() if name in fleet.row]] = 0
    suiting = wait.machine.scoring.compile_request(first.request).eligible & present
    count, total = int(np.bitwise_count(suiting).sum()), int(np.bitwise_count(present).sum())
    if not 0 < count <= FEW or count == total:
        return
    gpus_in_use = []
    for row in np.flatnonzero(suiting).tolist():
        node = fleet.nodes[row]
        users = _users(wait.cache, node.name)
        gpus = (gpu.name for gpu in node.gpus if int(suiting[row]) >> gpu.index & 1)
        gpus_in_use += [(gpu, node.name, tuple(sorted(users[gpu]))) for gpu in gpus if gpu in users]
    if gpus_in_use:
        yield Cause.from_facts("FewSuitableGPUs", count=count, total=total, held=tuple(gpus_in_use))


@waits.when()
def never_enough(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Report if too few devices match a pending gang's claim selectors, even in an empty cluster.

    The scheduler treats such selectors as temporary exclusions, so it queues the gang instead of rejecting it.
    """
    machine, asked = wait.machine, [role.request for role in gang.roles]
    selects = any(pod.nodes.closed or pod.gpu_parts for pod in asked)
    if (
        not selects
        or wait.avoids_nodes
        or alternatives.has_alternative_requests(gang)
        or gang.name in machine.placed_gangs
    ):
        return
    lasting = (replace(pod, nodes=replace(pod.nodes.permanent_constraints, closed=pod.nodes.closed)) for pod in asked)
    empty = node_capacity.empty_cluster_snapshot(machine.scoring.topology)
    if (
        refusals.diagnose_rejection(empty, gang, list(map(machine.scoring.compile_request, lasting))).reason
        is not reasons.Reason.SEARCH_LIMIT
    ):
        yield Cause("NeverEnoughDevices")


@waits.when(LACKING)
def unused_claims(wait: waits.Wait, gang: gangs.Gang) -> Iterable[Cause]:
    """Return causes for claims that hold GPUs the gang could use, and are unused or shared by non-preemptible pods."""
    cache, fleet = wait.cache, wait.machine.snapshot.topology
    if not (cache.claim_index.standalone or cache.plans.unreleased):
        return ()
    on_pools = (
        (uid, *each) for pool, uid in cache.plans.unreleased for each in cache.claim_index.on_pool.get(pool, {}).items()
    )
    late, suiting = {key: claim for uid, key, claim in on_pools if claim.uid == uid}, _suiting(wait.machine, gang)
    found = (
        (key in late and _unreleased(cache, claim)) or _retained(wait, claim, gang)
        for key, claim in sorted((cache.claim_index.standalone | late).items())
        if any(
            cache.options.plans(row) and row.pool in fleet.row and suiting[fleet.row[row.pool]]
            for row in claim.rows or ()
        )
    )
    return itertools.islice(filter(None, found), FEW)


@waits.when(LACKING)
def reserved(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield causes for matching GPUs that are reserved for other gangs' missing pods, earliest expiry first.

    For a Kueue admission check, also report matching GPUs of terminating pods.
    """
    machine, until = wait.machine, wait.reserved_until
    if wait.refusal.is_capacity_free_soon:
        return
    for_kueue = {
        key: machine.placed_gangs[key].placement.grants for _, key in sorted((at, key) for key, at in until.items())
    }
    yield from itertools.islice(_reserved_gpu_causes(machine, gang, for_kueue, until), FEW)
    yield from itertools.islice(_reserved_gpu_causes(machine, gang, _idle(wait), {}), FEW)
    # The admission check's message outlasts the terminating pods.
    terminating = map(machine.foreign.grant_charged_to, machine.foreign.terminating) if wait.for_kueue else ()
    if grants := [grant for grant in terminating if grant and grant.mask]:
        suiting = (
            _suiting(machine, gang)
            * node_masks.nodes_eligible_for_any_pod(machine.scoring.topology, gang).allowed_by_permanent_constraints
        )
        if any(grant.mask & int(suiting[grant.node]) for grant in grants):
            yield Cause("TerminatingCounted")


@waits.when(LACKING | {reasons.Reason.ACCELERATORS})
def reserved_slices(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield causes for requested time slices, MIG devices and other accelerators that are reserved for missing pods."""
    options = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    requested, counts = {kind for option in options for kind, _ in option.accelerators}, Counter[tuple[str, str]]()
    for key, grants in _idle(wait).items() if requested else ():
        for grant in grants if key != gang.name else ():
            counts.update({(key, kind): count for kind, count in grant.accelerators if kind in requested})
    for (key, resource), count in counts.most_common(FEW):
        yield Cause.from_facts("ReservedSlices", gang=key, count=count, resource=resource)


@waits.when({reasons.Reason.RESOURCE})
def published_twice(wait: waits.Wait, gang: gangs.Gang) -> Iterable[Cause]:
    """Return a cause if the gang needs a device that several nodes publish and a claim already holds."""
    return wording.advice(foreign_devices.doubles_text(wait.cache, gang))


@waits.when(CPU_OR_MEMORY)
def own_pods(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Report if a pending gang's own device-less pod uses CPU or memory on a node with free GPUs that the gang could use."""
    row = wait.machine.scoring.topology.row
    bound = [pod for pod in wait.companions if pod.node in row and (pod.cpu_milli or pod.memory_mib)]
    free = wait.machine.snapshot.free_mask & _suiting(wait.machine, gang) if bound else ()
    if there := next((pod for pod in bound if free[row[pod.node]]), None):
        yield Cause.from_facts("OwnPodOnNode", pod=there.name, node=there.node)


def _idle(wait: waits.Wait) -> dict[str, Grants]:
    """Return, by gang, what is reserved for missing pods on schedulable nodes."""
    placed_gangs, up = wait.machine.placed_gangs, wait.machine.snapshot.up
    # The grants may be older than the last change of the topology.
    return {
        key: [grant for grant in wait.idle[key] if grant.node < len(up) and up[grant.node]]
        for key in sorted(wait.idle)
        if key in placed_gangs
    }


def _reserved_gpu_causes(
    machine: decision_machine.MachineView,
    gang: gangs.Gang,
    reserved_grants: Mapping[str, Grants],
    until: Mapping[str, float],
) -> Iterator[Cause]:
    """Explain why `gang` waits: report each other gang for which `reserved_grants` reserves GPUs that `gang` could use."""
    suiting = _suiting(machine, gang) if reserved_grants else ()
    for key, grants in reserved_grants.items():
        own = (grant for grant in grants if key != gang.name and grant.mask & int(suiting[grant.node]))
        if count := len({(grant.node, gpu) for grant in own for gpu in grant.gpus}):
            yield Cause.from_facts("ReservedGPUs", count=count, gang=key, until=until.get(key))


def _suiting(machine: decision_machine.MachineView, gang: gangs.Gang) -> NDArray[np.uint32]:
    """Return, for each node, the bitmask of GPUs that match any of the gang's requests, free or not."""
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    suiting: NDArray[np.uint32] = np.bitwise_or.reduce(
        [machine.scoring.compile_request(each).eligible for each in asked]
    )
    return suiting


def _unreleased(cache: caches.ClusterCache, claim: claims.Claim) -> Cause | None:
    """Return a cause if a claim is still allocated after all its pods have finished, else None.

    A pod that is still terminating is reported separately.
    """
    users = map(cache.pod_of, claim.reserved or (claim.owner.uid,))
    if any("/" in user for user in claim.reserved) or any(pod is not None and not pod.finished for pod in users):
        return None
    return Cause.from_facts("UnreleasedClaim", claim=claim.key)


def _retained(wait: waits.Wait, claim: claims.Claim, gang: gangs.Gang) -> Cause | None:
    """Return a cause if a claim stays allocated without pods, or is shared by gangs that cannot all be preempted."""
    cache, placed_gangs = wait.cache, wait.machine.placed_gangs
    users = [
        pod for pod in map(cache.pod, cache.gangs.users(claim)) if pod is not None and not pod.is_finished_or_abandoned
    ]
    if not users:
        stays = not claim.reserved or any("/" in user for user in claim.reserved)
        unused = Cause.from_facts(
            "UnusedClaim", claim=claim.key, reserved=bool(claim.reserved), deleting=claim.deleting
        )
        return unused if stays else None
    shared = len({cache.gangs.gang_of((pod.namespace, pod.name)) for pod in users}) > 1
    holders = filter(None, (cache.plans.holders.get(pod.uid) for pod in users))
    # A holder missing from the machine was evicted by the decision being reported.
    leaves = any(name not in placed_gangs or placed_gangs[name].gang.preemptible for name in holders)
    leaves |= any(pod.evicted or pod.uid in cache.plans.leaving for pod in users)
    if not shared or leaves or all(pod.priority >= gang.priority for pod in users):
        return None
    return Cause.from_facts("ClaimOfSeveralGangs", claim=claim.key, pods=tuple(pod.name for pod in users))


def _users(cache: caches.ClusterCache, node: str) -> dict[str, list[str]]:
    """Map each allocated device of a node to the pods that use it, or to its claim if no pod does."""
    users: dict[str, list[str]] = {}
    for claim in cache.claim_index.on_pool.get(node, {}).values():
        named = [f"pod {space}/{name}" for space, name in cache.gangs.users(claim) if cache.pod((space, name))]
        for device in {row.device for row in claim.rows or () if row.pool == node}:
            users.setdefault(device, []).append((named or [f"claim {claim.key}"])[0])
    return users
