"""Chooses nodes and devices for one role by the policy's domain rule, and combines roles into a `Placement`."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from scheduler.core.model import gangs
from scheduler.core.placement import bandwidths, device_choice, placements, scorings, searches, slowdowns
from scheduler.core.placement.feasibility import domain_capacity, node_capacity
from scheduler.core.placement.packing import default_rule, kueue_rules, packs
from scheduler.core.snapshot import demands, snapshots, topologies

MAX_RUNNERS_UP = 3
"""How many runner-up domains or nodes a placement lists."""


@dataclass(frozen=True, slots=True, eq=False)
class RolePlacement:
    """The nodes and devices chosen for one role, with the score terms and the candidates that lost."""

    pack: packs.PodDistribution
    grants: tuple[snapshots.Grant, ...] = ()
    terms: placements.Terms = ()
    runners_up: tuple[default_rule.ScoredDistribution, ...] = ()


def role_capacity_in_cluster(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, constraints: domain_capacity.RoleConstraints
) -> domain_capacity.RoleCapacity:
    """Return how many pods of a role every node and domain can take now."""
    return domain_capacity.count_fitting_pods_by_domain(
        snapshot.topology.tree, node_capacity.count_fitting_pods_by_node(snapshot, pod), constraints
    )


def role_capacity_in_search_domain(
    search: searches.PlacementSearch, pod: demands.CompiledRequest, constraints: domain_capacity.RoleConstraints
) -> domain_capacity.RoleCapacity:
    """Return how many pods of a role the nodes of the search's domain, and the domains in it, can take now."""
    low, high = search.node_index_range
    counts = np.zeros(len(search.snapshot.up), dtype=np.int32)
    counts[low:high] = node_capacity.count_fitting_pods_by_node(search.snapshot, pod, low, high)
    return domain_capacity.count_fitting_pods_by_domain(search.topology_tree, counts, constraints)


def choose_nodes_for_role(
    search: searches.PlacementSearch,
    pod: demands.CompiledRequest,
    capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
) -> RolePlacement | None:
    """Choose nodes for `pods_needed` pods of one role, with the packing algorithm that the ScoringPolicy selects.

    The result is None exactly when no domain has the capacity for them.
    """
    rule = search.score.policy.spec.gangs.domains
    pack: packs.PodDistribution | None
    match rule:
        case "opportunity-cost":
            ranked = default_rule.rank_pod_distributions(search, pod, capacity, pods_needed)
            return RolePlacement(ranked[0].pack, (), ranked[0].price.terms, tuple(ranked[1:])) if ranked else None
        case "tas-best-fit" | "tas-least-free":
            pack = kueue_rules.distribute_pods_like_kueue(
                search.topology_tree, capacity, pods_needed, rule == "tas-least-free", search.within
            )
        case "first-fit":
            pack = _choose_first_fit_nodes(search, capacity, pods_needed)
    return None if pack is None else RolePlacement(pack)


def _choose_first_fit_nodes(
    search: searches.PlacementSearch, capacity: domain_capacity.RoleCapacity, pods_needed: int
) -> packs.PodDistribution | None:
    """Fill the nodes in their order inside the first domain of the required level that holds all pods."""
    fabric_tree, within = search.topology_tree, search.within
    end = int(fabric_tree.end[within])
    level = max(capacity.constraints.required, int(fabric_tree.level[within]))
    able = np.flatnonzero(
        (capacity.in_whole_segments[within:end] >= pods_needed) & (fabric_tree.level[within:end] == level)
    )
    if not len(able):
        return None
    return packs.distribute_pods_over_nodes(
        fabric_tree, capacity, int(able[0]) + within, pods_needed, "in-order", np.zeros_like(capacity.per_domain)
    )


def with_devices_chosen(
    search: searches.PlacementSearch, pod: demands.CompiledRequest, chosen: RolePlacement
) -> RolePlacement:
    """Choose devices on the nodes of `chosen`, and return a copy that includes their grants."""
    return replace(chosen, grants=choose_device_grants(search.snapshot, pod, chosen.pack, search.score))


def choose_device_grants(
    snapshot: snapshots.Snapshot, pod: demands.CompiledRequest, chosen: packs.PodDistribution, score: scorings.Scoring
) -> tuple[snapshots.Grant, ...]:
    """Choose devices for one role's pods on their chosen nodes, and return each pod's allocation in rank order."""
    rules = score.policy.spec.gangs
    nodes, pods = chosen.nodes, chosen.pods
    if rules.domains in ("tas-best-fit", "tas-least-free"):
        order = kueue_rules.kueue_node_rank_order(snapshot.topology.tree, nodes)
        nodes, pods = nodes[order], pods[order]
    return device_choice.choose_devices_for_role(snapshot, pod, nodes.tolist(), pods.tolist(), rules.devices)


def build_gang_placement(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    chosen: Sequence[RolePlacement],
    score: scorings.Scoring,
    tiers: bandwidths.Tiers,
) -> placements.Placement:
    """Combine the roles' choices into the gang's `Placement`, with its common domain, bandwidth and score terms."""
    fleet = snapshot.topology
    grants = tuple(grant for role in chosen for grant in role.grants)
    nodes = [grant.node for grant in grants]
    domain = domain_capacity.smallest_common_domain(fleet.tree, min(nodes), max(nodes))
    return placements.Placement(
        gang=gang,
        grants=grants,
        domain=fleet.tree.names[domain],
        level=fleet.tree.levels[int(fleet.tree.level[domain])],
        bandwidth_mb_s=predict_bandwidth_of_grants(fleet, grants, score, tiers),
        terms=_sum_score_terms(chosen),
        runners_up=_runner_up_domains(fleet, chosen[0]),
        links_assumed=bandwidths.uses_assumed_gpu_links(fleet, grants),
        crossing=slowdowns.crossing_slowdown_of_gang(score, gang, grants),
    )


def _sum_score_terms(chosen: Sequence[RolePlacement]) -> placements.Terms:
    """Add the score terms of all roles, by name."""
    sums: dict[str, int] = {}
    for role in chosen:
        for name, value in role.terms:
            sums[name] = sums.get(name, 0) + value
    return tuple(sums.items())


def predict_bandwidth_of_grants(
    fleet: topologies.Topology, grants: Sequence[snapshots.Grant], score: scorings.Scoring, tiers: bandwidths.Tiers
) -> int:
    """Predict the bandwidth of the collective over the whole GPUs of some grants, MB/s.

    It is 0 with shares or partitions, and where the links of a node are unknown.
    """
    return min(
        bandwidth_ignoring_pod_isolation(fleet, grants, score, tiers),
        bandwidths.bandwidth_between_colocated_pods(fleet, grants),
    )


def bandwidth_ignoring_pod_isolation(
    fleet: topologies.Topology,
    grants: Sequence[snapshots.Grant],
    score: scorings.Scoring,
    tiers: bandwidths.Tiers,
    as_one_fabric: bool = False,
) -> int:
    """Predict the MB/s of a collective over some grants, if pods on one node could use the links between them.

    It is 0 with shares or partitions, and where the links of a node are unknown.
    """
    if any(grant.mask and grant.milli != snapshots.FULL for grant in grants):
        return 0
    masks: dict[int, int] = {}
    nics: dict[int, int] = {}
    for grant in grants:
        masks[grant.node] = masks.get(grant.node, 0) | grant.mask
        if grant.mask and grant.nic_mask:
            nics[grant.node] = nics.get(grant.node, 0) | grant.nic_mask
    nodes = np.array(sorted(masks), dtype=np.int64)
    used = np.array([masks[node] for node in sorted(masks)], dtype=np.int64)
    if bandwidths.nodes_with_unknown_links(fleet)[nodes[used > 0]].any():
        return 0
    start = np.zeros(1, dtype=np.int64)
    nic_masks = [nics.get(node, 0) for node in sorted(masks)] if nics else []
    return int(
        bandwidths.predict_gang_bandwidths(
            fleet, score.policy.spec.gangs.devices, tiers, nodes, used, start, as_one_fabric, nic_masks
        )[0]
    )


def _runner_up_domains(fleet: topologies.Topology, chosen: RolePlacement) -> tuple[placements.Candidate, ...]:
    """Return the best domains that were not chosen for a role, each with the score of its best candidate placement."""
    best: dict[int, placements.Terms] = {}
    for other in chosen.runners_up:
        if other.pack.domain != chosen.pack.domain:
            best.setdefault(other.pack.domain, other.price.terms)
    names, levels = fleet.tree.names, fleet.tree.levels
    return tuple(
        placements.Candidate(names[domain], levels[int(fleet.tree.level[domain])], terms)
        for domain, terms in list(best.items())[:MAX_RUNNERS_UP]
    )
