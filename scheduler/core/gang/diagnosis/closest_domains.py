"""Chooses the domain that a waiting gang's message names. Its blockers are then searched in that domain.

The engine names the first of the domains that hold the most pods now, whatever runs there.
"""

import itertools
import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from scheduler.core.gang.diagnosis import blockers, probes
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.core.model.devices import WHOLE_GPU_MILLI
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.snapshot import trees

MAX_NODES_READ = 256
"""The most nodes whose gangs are read for one diagnosis. The domains that lack least come first."""

UNKNOWN, NEVER = 1e300, math.inf
"""The ends of a job without a known run time, and of a gang that runs until it is stopped."""


class _DomainOutlook(NamedTuple):
    """When a domain has the GPUs for a gang, how many of its pods it holds now, and its free GPUs."""

    free_at: float
    pods: int
    gpus: int
    vertex: int


def with_domain_that_frees_sooner(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Return the rejection with a better domain named as the closest to fitting, if there is one.

    Another domain is better if the one that the engine named never becomes free, or if known run times free it earlier.
    """
    named = trees.vertex_index_by_name(probe.fleet.tree).get(refusal.nearest, 0) if refusal.level else 0
    if (
        not named
        or not probe.effective_request.gpus
        or refusal.is_capacity_free_soon
        or probe.gang.name in probe.machine.placed_gangs
    ):
        return refusal
    outlooks = list(_estimate_when_domains_fit(probe, named))
    able = [each for each in outlooks if each.free_at < NEVER]
    if not able or outlooks[0].free_at == -math.inf:  # In the second case it lacks something other than GPUs.
        return refusal
    best = min(able, key=lambda each: (-each.pods, each.free_at, -each.gpus))
    if best.free_at < UNKNOWN:
        best = min(able, key=lambda each: (each.free_at, -each.pods, -each.gpus))
    there = (
        probe.rejection_from_resource_totals(probe.effective_request, within=best.vertex)
        if best.vertex != named
        else refusal
    )
    if there is None or there.reason is Reason.SEARCH_LIMIT or not there.nearest:
        return refusal
    lacks_more = any((each.pods, each.gpus) > (best.pods, best.gpus) for each in outlooks)
    sooner = Cause.from_facts(
        "FreeSooner",
        free=best.gpus,
        needed=gangs.truncate_to_first_pods(probe.effective_request, probe.effective_request.min_pods_to_start).gpus,
    )
    return (refusal if there is refusal else refusal.with_shortage_from(there)).with_causes_prepended(
        *[sooner] * lacks_more
    )


def _estimate_when_domains_fit(probe: probes.PlacementProbe, reported_domain: int) -> Iterator[_DomainOutlook]:
    """Yield when each domain will have enough GPUs for the gang: `reported_domain` first, then others of its level.

    Every pod is counted as if it were the gang's largest.
    """
    tree, asked = probe.fleet.tree, probe.effective_request
    request = max((role.request for role in asked.roles), key=lambda each: each.gpus)
    size, most = request.gpus, probe.pod_capacity_of_empty_nodes(request)
    need = asked.min_pods_to_start if len(asked.roles) == 1 else -(-asked.gpus // size)
    free = (probe.free_capacity.gpu_free == WHOLE_GPU_MILLI).sum(axis=1) * probe.free_capacity.up
    pods, gpus = tree.sum_by_domain(np.minimum(most, free // size)), tree.sum_by_domain(free)
    others = np.flatnonzero(
        (tree.level == tree.level[reported_domain]) & (tree.sum_by_domain(most) >= need) & (pods < need)
    )
    order = others[np.argsort(-pods[others], kind="stable")].tolist()
    read = 0
    for vertex in itertools.chain((reported_domain,), (each for each in order if each != reported_domain)):
        rows = range(int(tree.first_node[vertex]), int(tree.last_node[vertex]))
        if (read := read + len(rows)) > MAX_NODES_READ:
            return
        fitting_pods, free_at = int(pods[vertex]), -math.inf
        milli = {row: int(free[row]) * WHOLE_GPU_MILLI for row in rows}
        for at, row, freed in sorted(end for each in rows for end in _expected_gang_ends_on_node(probe, each)):
            if fitting_pods >= need:
                break
            before, after = (
                min(int(most[row]), (milli[row] + more) // (size * WHOLE_GPU_MILLI)) for more in (0, freed)
            )
            fitting_pods, free_at, milli[row] = fitting_pods + after - before, at, milli[row] + freed
        yield _DomainOutlook(free_at if fitting_pods >= need else NEVER, int(pods[vertex]), int(gpus[vertex]), vertex)


def _expected_gang_ends_on_node(probe: probes.PlacementProbe, node_index: int) -> Iterator[tuple[float, int, int]]:
    """Yield when each gang on a node ends, the node, and the thousandths of GPUs that this frees."""
    for placed in probe.machine.placed_gangs.on_node(node_index):
        latest = UNKNOWN if gang_times.run_time_considered_endless_s(placed.gang) else NEVER
        freed = sum(grant.gpu_milli for grant in placed.placement.grants if grant.node == node_index)
        yield min(blockers.known_end_time(probe.machine, placed), latest), node_index, freed
