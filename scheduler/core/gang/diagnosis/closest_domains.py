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

NODES = 256
"""The most nodes whose gangs are read for one diagnosis. The domains that lack least come first."""

UNKNOWN, NEVER = 1e300, math.inf
"""The ends of a job without a known run time, and of a gang that runs until it is stopped."""


class _Outlook(NamedTuple):
    """When a domain has the GPUs for a gang, how many of its pods it holds now, and its free GPUs."""

    free_at: float
    pods: int
    gpus: int
    vertex: int


def with_prospect(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Return the rejection with a better domain named as the closest to fitting, if there is one.

    Another domain is better if the one that the engine named never becomes free, or if known run times free it earlier.
    """
    named = trees.vertices(probe.fleet.tree).get(refusal.nearest, 0) if refusal.level else 0
    if not named or not probe.asked.gpus or refusal.ends_soon or probe.gang.name in probe.machine.held:
        return refusal
    outlooks = list(_outlooks(probe, named))
    able = [each for each in outlooks if each.free_at < NEVER]
    if not able or outlooks[0].free_at == -math.inf:  # In the second case it lacks something other than GPUs.
        return refusal
    best = min(able, key=lambda each: (-each.pods, each.free_at, -each.gpus))
    if best.free_at < UNKNOWN:
        best = min(able, key=lambda each: (each.free_at, -each.pods, -each.gpus))
    there = probe.refuse(probe.asked, within=best.vertex) if best.vertex != named else refusal
    if there is None or there.reason is Reason.SEARCH_LIMIT or not there.nearest:
        return refusal
    lacks_more = any((each.pods, each.gpus) > (best.pods, best.gpus) for each in outlooks)
    sooner = Cause.of("FreeSooner", free=best.gpus, needed=gangs.first(probe.asked, probe.asked.minimum).gpus)
    return (refusal if there is refusal else refusal.lacking_as(there)).preceded_by(*[sooner] * lacks_more)


def _outlooks(probe: probes.Probe, named: int) -> Iterator[_Outlook]:
    """Yield when each domain will have enough GPUs for the gang: first the `named` one, then others of its level.

    Every pod is counted as if it were the gang's largest.
    """
    tree, asked = probe.fleet.tree, probe.asked
    request = max((role.request for role in asked.roles), key=lambda each: each.gpus)
    size, most = request.gpus, probe.when_empty(request)
    need = asked.minimum if len(asked.roles) == 1 else -(-asked.gpus // size)
    free = (probe.free.gpu_free == WHOLE_GPU_MILLI).sum(axis=1) * probe.free.up
    pods, gpus = tree.sums(np.minimum(most, free // size)), tree.sums(free)
    others = np.flatnonzero((tree.level == tree.level[named]) & (tree.sums(most) >= need) & (pods < need))
    order = others[np.argsort(-pods[others], kind="stable")].tolist()
    read = 0
    for vertex in itertools.chain((named,), (each for each in order if each != named)):
        rows = range(int(tree.first_node[vertex]), int(tree.last_node[vertex]))
        if (read := read + len(rows)) > NODES:
            return
        held, free_at = int(pods[vertex]), -math.inf
        milli = {row: int(free[row]) * WHOLE_GPU_MILLI for row in rows}
        for at, row, freed in sorted(end for each in rows for end in _ends(probe, each)):
            if held >= need:
                break
            before, after = (
                min(int(most[row]), (milli[row] + more) // (size * WHOLE_GPU_MILLI)) for more in (0, freed)
            )
            held, free_at, milli[row] = held + after - before, at, milli[row] + freed
        yield _Outlook(free_at if held >= need else NEVER, int(pods[vertex]), int(gpus[vertex]), vertex)


def _ends(probe: probes.Probe, row: int) -> Iterator[tuple[float, int, int]]:
    """Yield when each gang on a node ends, the node, and the thousandths of GPUs that this frees."""
    for holding in probe.machine.held.on_node(row):
        latest = UNKNOWN if gang_times.endless_after_s(holding.gang) else NEVER
        freed = sum(grant.gpu_milli for grant in holding.placement.grants if grant.node == row)
        yield min(blockers.known_end(probe.machine, holding), latest), row, freed
