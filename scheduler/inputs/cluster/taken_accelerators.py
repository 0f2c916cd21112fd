"""Finds the names of the counted cards that are in use; `accelerator_cards` explains which cards are only counted."""

from collections.abc import Container, Iterable, Mapping

from scheduler.core.model import node_constraints
from scheduler.core.placement import placements
from scheduler.core.snapshot import topologies
from scheduler.inputs.cluster import caches
from scheduler.inputs.workloads import plans


def accelerators(
    cache: caches.ClusterCache,
    placement: placements.Placement,
    fleet: topologies.Topology,
    in_force: Iterable[plans.Plan],
    leaving: Container[str],
) -> Mapping[str, set[str]]:
    """Return the names of allocated or planned devices on each node where `placement` uses counted cards.

    Parameters
    ----------
    in_force : iterable of Plan
        Active plans, whether or not they have been written.
    leaving : container of str
        UIDs of claims to ignore. Their devices were reassigned, and will be free before the new plan is written.
    """
    nodes = {fleet.nodes[grant.node].name for grant in placement.grants if grant.accelerators}
    names: dict[str, set[str]] = {node: set() for node in nodes}
    for node in nodes:
        for claim in cache.claim_index.on_pool.get(node, {}).values():
            if claim.uid not in leaving:
                names[node].update(row.device for row in claim.rows or () if row.pool == node)
    for plan in in_force if nodes else ():
        kept = (claim for pod in plan.pods if pod.node in nodes for claim in pod.claims if claim.uid not in leaving)
        for row in (row for claim in kept for row in claim.rows):
            if row.pool in nodes:
                names[row.pool].add(row.device)
    return names


def untolerated(
    cache: caches.ClusterCache, node: str, tolerations: tuple[node_constraints.Toleration, ...]
) -> set[str]:
    """Return the names of a node's counted cards and NICs that have a taint which a pod does not tolerate."""
    machine, pod = cache.live.machine(node), node_constraints.NodeConstraints(tolerations=tolerations)
    cards, nics = (machine.topology.accelerators, machine.topology.nics) if machine else ((), ())
    own = (*(card.device_name for card in cards), *(nic.device_name for nic in nics))
    return {name for name in own if not pod.tolerates(cache.live.device_taints(node, name))}


def leaving_claims(cache: caches.ClusterCache, node: str, victims: Container[str]) -> dict[str, list[str]]:
    """Return the devices of each claim on a node that the decision machine may count as free already, by claim UID.

    The claims of terminating pods come first. Then come those that have neither a running pod nor a plan, which
    may belong to a plan that is being rolled back. `victims` has the UIDs of evicted pods that the API does not show yet.
    """
    of_terminating_pods: dict[str, list[str]] = {}
    unused: dict[str, list[str]] = {}
    for claim in cache.claim_index.on_pool.get(node, {}).values():
        users = [pod for pod in map(cache.pod, cache.gangs.users(claim)) if pod is not None]
        staying = [pod for pod in users if not (pod.deleting or pod.finished or pod.evicted or pod.uid in victims)]
        if not any(pod.node or pod.uid in cache.plans.holders for pod in staying):
            (of_terminating_pods if users and not staying else unused)[claim.uid] = [
                row.device for row in claim.rows or ()
            ]
    return of_terminating_pods | unused
