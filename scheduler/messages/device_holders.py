"""Who has the room that a gang lacks, where no list of gangs shows it: a claim may ask for one GPU, or have no gang."""

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.cluster import world
from scheduler.common.apiserver import timestamps
from scheduler.gang import decision_machine
from scheduler.messages import true_reasons
from scheduler.model import gangs, reasons, requests
from scheduler.objects import claims, pods
from scheduler.placement import alternatives
from scheduler.placement.feasibility import node_capacity, refusals
from scheduler.snapshot import admissions, snapshots, topologies
from scheduler.workloads import observed_gangs, well_known

Grants = Sequence[snapshots.Grant]

FEW = 4
"""So many are named; a gang for which more GPUs suit waits for any of them."""

LACKING = frozenset({reasons.Reason.GPUS, reasons.Reason.SHAPE, reasons.Reason.PARTITION, reasons.Reason.DOMAIN})
"""Reasons to wait that GPUs would end."""


def text(known: world.World, machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Name the GPUs that suit a gang, if these are a few of many, and the pods that have them; "" else."""
    [first, *others] = gang.roles
    fleet = machine.snapshot.topology
    if (
        others
        or alternatives.exist(gang)
        or first.request.kind not in (requests.RequestKind.WHOLE, requests.RequestKind.SHARE)
    ):
        return ""
    present = fleet.all_gpus.copy()
    present[[fleet.row[name] for name in known.live.absent() if name in fleet.row]] = 0
    suiting = machine.scoring.demand(first.request).eligible & present
    count, total = int(np.bitwise_count(suiting).sum()), int(np.bitwise_count(present).sum())
    if not 0 < count <= FEW or count == total:
        return ""
    said = []
    for row in np.flatnonzero(suiting).tolist():
        node = fleet.nodes[row]
        users = _users(known, node.name)
        said += [
            f"{gpu.name} of {node.name}, which {_having(users[gpu.name])}"
            for gpu in node.gpus
            if int(suiting[row]) >> gpu.index & 1 and gpu.name in users
        ]
    only = f"only {count} of {total} GPUs {'suits' if count == 1 else 'suit'} what it asks for"
    return f"; {only}: {', '.join(said)}" if said else ""


def too_few(machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Say that the devices which the claims of a gang select could never hold it; "" else.

    The machine takes them for closed domains, which come and go, and so lets the gang wait.
    """
    selects = any(role.request.nodes.closed or role.request.gpu_parts for role in gang.roles)
    if not selects or alternatives.exist(gang) or gang.name in machine.held:
        return ""
    asked = (
        replace(role.request, nodes=replace(role.request.nodes.lasting, closed=role.request.nodes.closed))
        for role in gang.roles
    )
    empty = node_capacity.empty_fleet(machine.scoring.topology)
    refusal = refusals.refuse(empty, gang, [machine.scoring.demand(each) for each in asked])
    proven = refusal.reason is not reasons.Reason.SEARCH_LIMIT
    return "; it can never run on these nodes: too few of their devices suit its claims" if proven else ""


def claims_text(known: world.World, machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Name the claims with GPUs that suit a gang which no pod uses, or whose pods leave for nobody; "" for none."""
    if not (known.standalone or known.unreleased):
        return ""
    late = {
        key: claim
        for pool, uid in known.unreleased
        for key, claim in known.on_pool.get(pool, {}).items()
        if claim.uid == uid
    }
    fleet, said = machine.snapshot.topology, list[str]()
    suiting = _suiting(machine, gang)
    for key, claim in sorted((known.standalone | late).items()):
        pools = {row.pool for row in claim.rows or () if known.options.plans(row)}
        if any(pool in fleet.row and suiting[fleet.row[pool]] for pool in pools):
            said += filter(None, [(key in late and _why_late(known, claim)) or _why_kept(known, machine, claim, gang)])
        if len(said) == FEW:
            break
    return "".join(f"; GPUs stay with ResourceClaim {why}" for why in said)


def kept_text(machine: decision_machine.Machine, gang: gangs.Gang, kept_until: Mapping[str, float]) -> str:
    """Name the gangs without pods that have GPUs which suit a gang, those first that give them back first; "" for none."""
    held = {key: machine.held[key].placement.grants for _, key in sorted((at, key) for key, at in kept_until.items())}
    return "".join(
        f"; {kept}, which loses them unless its pods start by {timestamps.timestamp(kept_until[key])}"
        for key, kept in itertools.islice(_kept(machine, gang, held), FEW)
    )


def idle_text(machine: decision_machine.Machine, gang: gangs.Gang, idle: Mapping[str, Grants]) -> str:
    """Name the gangs that keep GPUs which suit a gang for pods that they lack; "" for none."""
    held = {key: idle[key] for key in sorted(idle) if key in machine.held}
    return "".join(f"; {kept}, which lacks pods" for _, kept in itertools.islice(_kept(machine, gang, held), FEW))


def ending_text(machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Say that a refusal to Kueue counts pods which end, since it stands for longer than they do; "" for none."""
    held = [grant for grant in map(machine.foreign.taken, machine.foreign.ending) if grant and grant.mask]
    if not held:
        return ""
    suiting = _suiting(machine, gang) * admissions.of_any_pod(machine.scoring.topology, gang).lasting
    counts = any(grant.mask & int(suiting[grant.node]) for grant in held)
    return "; the GPUs of pods that were ending at this try count as taken, and the next try counts anew" * counts


def companions_text(machine: decision_machine.Machine, gang: gangs.Gang, companions: Sequence[pods.Pod]) -> str:
    """Name a member without devices on a node that has free GPUs for the gang; "" for none."""
    fleet = machine.scoring.topology
    bound = [pod for pod in companions if pod.node in fleet.row and (pod.cpu_milli or pod.memory_mib)]
    free = machine.snapshot.free_mask & _suiting(machine, gang) if bound else ()
    there = next((pod for pod in bound if free[fleet.row[pod.node]]), None)
    if there is None:
        return ""
    remedy = "if the others need that, have it made anew for another node"
    return f"; its own pod {there.name} has CPU and memory of {there.node}: {remedy}"


def _kept(machine: decision_machine.Machine, gang: gangs.Gang, held: Mapping[str, Grants]) -> Iterator[tuple[str, str]]:
    """Yield the other gangs that keep GPUs which suit a gang, each with words for how many."""
    if not held:
        return
    suiting = _suiting(machine, gang)
    for key, grants in held.items():
        own = (grant for grant in grants if key != gang.name and grant.mask & int(suiting[grant.node]))
        if count := len({(grant.node, gpu) for grant in own for gpu in grant.gpus}):
            yield key, f"{reasons.counted(count, 'GPU')} {'is' if count == 1 else 'are'} kept for gang {key}"


def _suiting(machine: decision_machine.Machine, gang: gangs.Gang) -> NDArray[np.uint32]:
    """Return by node the GPUs that some pod of a gang could have."""
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    suiting: NDArray[np.uint32] = np.bitwise_or.reduce([machine.scoring.demand(each).eligible for each in asked])
    return suiting


def drivers_text(
    known: world.World, fleet: topologies.Topology, workload: observed_gangs.ObservedGang, refusal: reasons.Rejection
) -> str:
    """Say that drivers of Spark which wait for executors have the CPU, memory or GPUs that executors lack; "" else.

    Such drivers may be of other namespaces, so they are only counted. One with GPUs is no news: it is the gang's own.
    """
    of_gpus = refusal.reason in LACKING
    if refusal.permanent or not (of_gpus or refusal.reason in (reasons.Reason.CPU, reasons.Reason.MEMORY)):
        return ""
    executor = next(
        (each.pod for each in workload.members if each.pod.labels.get(well_known.SPARK_ROLE) == "executor"), None
    )
    if executor is None or true_reasons.says_soon(refusal.detail):
        return ""
    if (there := admissions.rows_of(fleet, refusal.nearest)) is None:
        return ""
    usable = admissions.admitted(fleet, executor.nodes).lasting[there]
    nodes = (node for node, is_usable in zip(fleet.nodes[there], usable, strict=True) if is_usable)
    running = [pod for node in nodes for pod in known.indexed.on_node(node.name)]
    if of_gpus and any(pod.claims and not (pod.finished or _is_lone_driver(known, pod)) for pod in running):
        return ""  # that work may end, and leave enough
    count = sum(_is_lone_driver(known, pod) for pod in running if pod.claims or not of_gpus)
    remedy = "delete an application, and give drivers other nodes than executors"
    drivers = f"{reasons.counted(count, 'driver')} of Spark without a running executor"
    return f"; {refusal.nearest} has {drivers}, so this wait may never end: {remedy}" if count > of_gpus else ""


def rollout_text(known: world.World, workload: observed_gangs.ObservedGang) -> str:
    """Say that older replicas of a LeaderWorkerSet have GPUs while an updated one waits; the last are updated first."""
    own = next((member.pod for member in workload.members), None)
    if own is None or workload.identity.kind != well_known.LWS:
        return ""

    def is_older(pod: pods.Pod) -> bool:
        runs = pod.namespace == own.namespace and pod.node and pod.claims and not (pod.gone or pod.deleting)
        differs = pod.labels.get(well_known.LWS_REVISION) != own.labels.get(well_known.LWS_REVISION)
        return bool(runs) and differs and _replica(pod) < _replica(own)

    if not any(map(is_older, known.indexed.with_label(well_known.LWS_NAME, workload.identity.owner))):
        return ""
    remedy = "if no room comes, scale the set down until all its replicas are updated"
    return f"; replicas of an older revision keep their GPUs, also when their pods are made anew: {remedy}"


def _replica(pod: pods.Pod) -> int:
    number = pod.labels.get(well_known.LWS_GROUP, "")
    return int(number) if number.isdecimal() else 0


def _is_lone_driver(known: world.World, pod: pods.Pod) -> bool:
    """Return whether a pod is a driver of Spark that stays, and no other pod of its application has a place."""
    if pod.labels.get(well_known.SPARK_ROLE) != "driver" or pod.gone or pod.deleting:
        return False
    own = known.indexed.with_label(well_known.SPARK_APPLICATION, pod.labels.get(well_known.SPARK_APPLICATION, ""))
    others = (each for each in own if each.namespace == pod.namespace and each.uid != pod.uid)
    return not any(known.node_of(each) and not each.gone for each in others)


def _why_late(known: world.World, claim: claims.Claim) -> str:
    """Say that a claim outlives its pods; "" where one of them is still to end, which is said of that pod."""
    users = map(known.pod_of, claim.reserved or (claim.owner.uid,))
    if any("/" in user for user in claim.reserved) or any(pod is not None and not pod.finished for pod in users):
        return ""
    remedy = "kube-controller-manager has to release it; look at that, and at the claim's finalizers"
    return f"{claim.key}, whose pod has ended: {remedy}"


def _why_kept(known: world.World, machine: decision_machine.Machine, claim: claims.Claim, gang: gangs.Gang) -> str:
    """Say why a claim keeps its devices from a gang; "" where it is about to be free, or one gang has it as any other."""
    users = [pod for pod in map(known.pod, known.gangs.users(claim)) if pod is not None and not pod.gone]
    if not users:
        stays = not claim.reserved or any("/" in user for user in claim.reserved)
        return f"{claim.key}, which no pod uses: {_remedy(claim)}" if stays else ""
    shared = len({known.gangs.gang_of((pod.namespace, pod.name)) for pod in users}) > 1
    holders = filter(None, (known.holders.get(pod.uid) for pod in users))
    # A holder that the machine has no more was evicted by the decision that is being reported.
    leaves = any(name not in machine.held or machine.held[name].gang.preemptible for name in holders)
    leaves |= any(pod.evicted or pod.uid in known.leaving for pod in users)
    if not shared or leaves or all(pod.priority >= gang.priority for pod in users):
        return ""
    some = reasons.some([pod.name for pod in users], FEW)
    return f"{claim.key}, which pods {some} share: not all of them can be evicted, so none is"


def _remedy(claim: claims.Claim) -> str:
    """Say what frees a claim that no pod uses.

    kube-controller-manager frees a claim when it takes the last user off itself, or when one without users is deleted.
    """
    if not claim.reserved:
        return "it is being deleted, which kube-controller-manager has to finish" if claim.deleting else "delete it"
    return "end what status.reservedFor names" + ("" if claim.deleting else ", and delete the claim if it keeps them")


def _users(known: world.World, node: str) -> dict[str, list[str]]:
    """Return who has the devices of a node, by device."""
    users: dict[str, list[str]] = {}
    for claim in known.on_pool.get(node, {}).values():
        named = [f"pod {space}/{name}" for space, name in known.gangs.users(claim) if known.pod((space, name))]
        for device in {row.device for row in claim.rows or () if row.pool == node}:
            users.setdefault(device, []).append((named or [f"claim {claim.key}"])[0])
    return users


def _having(users: list[str]) -> str:
    first, *others = sorted(users)
    return f"{first} shares with {reasons.counted(len(others), 'other')}" if others else f"{first} has"
