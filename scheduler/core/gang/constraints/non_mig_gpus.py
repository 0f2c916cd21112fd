"""Steers whole-GPU pods away from MIG-enabled GPUs, which partitions need."""

import operator
from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import TypeGuard

from scheduler.core.model import gangs, node_constraints, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.snapshot import fleet_caches, topologies


def variant_avoiding_mig_gpus(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement, running_ranks: Collection[int] = ()
) -> gangs.Gang | None:
    """Return `gang` with MIG-enabled GPUs excluded for its whole-GPU roles.

    Returns None if there is nothing to gain, because `placement` gives no such GPU to a pod outside `running_ranks`.
    """
    closed = _exclusions_for_mig_gpus(fleet)
    if not closed:
        return None
    whole = {role.name for role in gang.roles if role.request.kind is requests.RequestKind.WHOLE}
    new = (grant for rank, role, grant in placement.members() if rank not in running_ranks and role.name in whole)
    if not any(fleet.nodes[grant.node].gpus[gpu].mig_enabled for grant in new for gpu in grant.gpus):
        return None
    for name in sorted(whole):
        gang = gangs.with_excluded_domains(gang, closed, name)
    return gang


def is_equivalent_or_better_placement(
    candidate: placements.Placement | reasons.Rejection, baseline: placements.Placement, fleet: topologies.Topology
) -> TypeGuard[placements.Placement]:
    """Return whether `candidate` places the same pods on the same GPU models as `baseline`, at least as fast and as compactly."""
    if isinstance(candidate, reasons.Rejection):
        return False
    if len(candidate.grants) != len(baseline.grants) or candidate.choices != baseline.choices:
        return False
    own, before = (
        {fleet.nodes[grant.node].gpus[gpu].model.name for grant in each.grants for gpu in grant.gpus}
        for each in (candidate, baseline)
    )
    near = all(
        map(
            operator.ge,
            _smallest_enclosing_levels(fleet, baseline.gang, candidate),
            _smallest_enclosing_levels(fleet, baseline.gang, baseline),
            strict=False,
        )
    )
    return own == before and near and candidate.has_links_as_good_as(baseline)


def _smallest_enclosing_levels(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement
) -> Iterator[int]:
    """Yield the level index of the smallest domain that contains the whole gang, then the same for each role."""
    nodes = defaultdict(list)
    for (_, role, _), grant in zip(gang.pods_in_rank_order(), placement.grants, strict=False):
        nodes[role.name].append(grant.node)
    for own in (placement.nodes, *nodes.values()):
        yield int(fleet.tree.level[domain_capacity.smallest_common_domain(fleet.tree, min(own), max(own))])


@fleet_caches.cache_per_topology(1)
def _exclusions_for_mig_gpus(fleet: topologies.Topology) -> frozenset[str]:
    """Return the MIG-enabled GPUs as per-node exclusion strings; empty unless a GPU model exists with and without MIG."""
    modes = {(gpu.model.name, gpu.mig_enabled) for shape in fleet.shapes for gpu in shape.machine.gpus}
    if len(modes) == len({model for model, _ in modes}):
        return frozenset()
    cut = ((node.name, [gpu.name for gpu in node.gpus if gpu.mig_enabled]) for node in fleet.nodes)
    return frozenset(node_constraints.format_device_exclusion(node, gpus) for node, gpus in cut if gpus)
