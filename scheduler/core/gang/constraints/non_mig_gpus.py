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
    fleet: topologies.Topology, gang: gangs.Gang, answer: placements.Placement, kept: Collection[int] = ()
) -> gangs.Gang | None:
    """Return `gang` with MIG-enabled GPUs excluded for its whole-GPU roles.

    Returns None if there is nothing to gain, because `answer` gives no such GPU to a pod outside the ranks in `kept`.
    """
    closed = _exclusions_for_mig_gpus(fleet)
    if not closed:
        return None
    whole = {role.name for role in gang.roles if role.request.kind is requests.RequestKind.WHOLE}
    new = (grant for rank, role, grant in answer.members() if rank not in kept and role.name in whole)
    if not any(fleet.nodes[grant.node].gpus[gpu].mig_enabled for grant in new for gpu in grant.gpus):
        return None
    for name in sorted(whole):
        gang = gangs.with_excluded_domains(gang, closed, name)
    return gang


def is_as_fast_and_compact(
    other: placements.Placement | reasons.Rejection, answer: placements.Placement, fleet: topologies.Topology
) -> TypeGuard[placements.Placement]:
    """Return whether `other` places the same pods on the same GPU models as `answer`, at least as fast and as compactly."""
    if isinstance(other, reasons.Rejection):
        return False
    if len(other.grants) != len(answer.grants) or other.choices != answer.choices:
        return False
    own, before = (
        {fleet.nodes[grant.node].gpus[gpu].model.name for grant in each.grants for gpu in grant.gpus}
        for each in (other, answer)
    )
    near = all(
        map(
            operator.ge,
            _smallest_enclosing_levels(fleet, answer.gang, other),
            _smallest_enclosing_levels(fleet, answer.gang, answer),
            strict=False,
        )
    )
    return own == before and near and other.has_links_as_good_as(answer)


def _smallest_enclosing_levels(
    fleet: topologies.Topology, gang: gangs.Gang, answer: placements.Placement
) -> Iterator[int]:
    """Yield the level index of the smallest domain that contains the whole gang, then the same for each role."""
    nodes = defaultdict(list)
    for (_, role, _), grant in zip(gang.pods_in_rank_order(), answer.grants, strict=False):
        nodes[role.name].append(grant.node)
    for own in (answer.nodes, *nodes.values()):
        yield int(fleet.tree.level[domain_capacity.smallest_common_domain(fleet.tree, min(own), max(own))])


@fleet_caches.cache_per_topology(1)
def _exclusions_for_mig_gpus(fleet: topologies.Topology) -> frozenset[str]:
    """Return the MIG-enabled GPUs as per-node exclusion strings; empty unless a GPU model exists with and without MIG."""
    modes = {(gpu.model.name, gpu.mig_enabled) for shape in fleet.shapes for gpu in shape.machine.gpus}
    if len(modes) == len({model for model, _ in modes}):
        return frozenset()
    cut = ((node.name, [gpu.name for gpu in node.gpus if gpu.mig_enabled]) for node in fleet.nodes)
    return frozenset(node_constraints.format_device_exclusion(node, gpus) for node, gpus in cut if gpus)
