"""Makes a replay behave like Kueue beyond its scoring policy: flavors, a preferred level, and ties by topology path.

The configured one also uses what Muster knows about a job: its declared run time, its size, and whether it communicates.
"""

from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs
from scheduler.core.placement import engine, gpu_speeds, scoring_policies, scorings
from scheduler.core.snapshot import fleet_caches, snapshots, topologies
from simulator import defaults
from simulator.trace import jobs

KUEUE, CONFIGURED = "kueue", "kueue-configured"

CLASS_LIMITS_S = (3600, 8 * 3600)


def priority_class(declared_s: float) -> int:
    """Return the class of a declared run time: 2 under an hour, 1 under eight, and 0 for a longer one or none.

    >>> [priority_class(seconds) for seconds in (60, 3600, 8 * 3600, 0)]
    [2, 1, 0, 0]
    """
    return sum(0 < declared_s < limit for limit in CLASS_LIMITS_S)


def is_kueue(policy: scoring_policies.ScoringPolicy) -> bool:
    """Return whether a policy is a built-in one that this module completes."""
    return policy.metadata.name in (KUEUE, CONFIGURED) and defaults.is_peer(policy)


def ties(policy: scoring_policies.ScoringPolicy, nodes: int, seed: int) -> list[int] | None:
    """Return each node's rank among equal ones: by path for Kueue, else drawn; None, which is by name, for seed 0."""
    if is_kueue(policy):
        return list(range(nodes))
    return np.random.default_rng(seed).permutation(nodes).tolist() if seed else None


def submitted(trace: jobs.Trace, scored: scorings.Scoring, preempts: bool = False) -> jobs.Trace:
    """Return the jobs as a policy's scheduler gets them. Run times and reports go by the jobs as they were.

    A queue that `preempts` gets no priority classes, because every short job would evict a longer one.
    """
    if not is_kueue(scored.policy):
        return trace
    configured = scored.policy.metadata.name == CONFIGURED
    if configured and not preempts and trace.expected_s.any():
        trace = with_classes(trace)
    shapes = (replace(each, gang=_for_kueue(each.gang, scored, configured)) for each in trace.shapes)
    return replace(trace, shapes=tuple(shapes))


def with_classes(trace: jobs.Trace) -> jobs.Trace:
    """Divide each priority of the jobs by `priority_class`."""
    _, rank = np.unique(trace.priority, return_inverse=True)
    classes = [priority_class(seconds) for seconds in trace.expected_s.tolist()]
    return replace(trace, priority=(rank * (len(CLASS_LIMITS_S) + 1) + classes).astype(np.int32))


def _for_kueue(gang: gangs.Gang, scored: scorings.Scoring, configured: bool) -> gangs.Gang:
    """Add flavors and a level. Neither may keep a gang from ever starting, so that all policies do the same work."""
    slowest_first = configured and jobs.gpus_of(gang) <= 1
    flavored = replace(gang, roles=tuple(_with_flavors(role, scored, slowest_first) for role in gang.roles))
    gang = gang if engine.find_permanent_rejection(flavored, scored) else flavored
    levels = scored.topology.tree.levels
    if gang.size == 1 or not gang.communicates or len(levels) <= 2 or gang.constraint != gangs.TopologyConstraint():
        return gang
    confined = replace(gang, constraint=gangs.TopologyConstraint(required=levels[-2]))
    if configured and engine.minimum_size_fits(
        snapshots.empty(scored.topology), replace(confined, min_member=0), scored
    ):
        return confined
    return replace(gang, constraint=gangs.TopologyConstraint(preferred=levels[-2]))


def _with_flavors(role: gangs.Role, scored: scorings.Scoring, slowest_first: bool) -> gangs.Role:
    """Let a role take the first GPU model that holds all its pods."""
    pod, eligible = role.request, scored.compile_request(role.request).eligible
    models = [model for model, nodes in _flavors(scored.topology).items() if eligible[nodes].any()]
    if not pod.gpus or pod.alternatives or len(models) < 2:
        return role
    first, *others = (replace(pod, gpu_models=(model,)) for model in (models[::-1] if slowest_first else models))
    if role.count > 1 and not role.constraint.required:  # Pods with a common constraint take the same alternative.
        role = replace(role, constraint=replace(role.constraint, required=scored.topology.tree.levels[0]))
    return replace(role, request=replace(first, alternatives=tuple(others)))


@fleet_caches.cache_per_topology(1)
def _flavors(fleet: topologies.Topology) -> dict[str, list[int]]:
    """Return the nodes of each GPU model, the fastest model first."""
    found: dict[str, list[int]] = {}
    for node in np.argsort(-gpu_speeds.relative_speed_by_node(fleet), kind="stable").tolist():
        for gpu in fleet.nodes[node].gpus[:1]:
            found.setdefault(gpu.model.name, []).append(node)
    return found
