"""Explains a placement decision: the chosen domain and its cost, the runners-up, and why other domains were skipped."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import bandwidths, engine, placements, scorings
from scheduler.core.placement.feasibility import domain_capacity, node_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import demands, snapshots

MAX_SKIPPED_DOMAINS = 5
"""The maximum number of skipped domains listed per level."""

UNUSABLE = "the nodes that the gang is allowed to use"


@dataclass(frozen=True, slots=True)
class Explanation:
    """A placement decision together with the candidates that were compared or skipped.

    Attributes
    ----------
    decision : Placement or Rejection
        The result of `engine.place` on the same snapshot.
    policy : str
        The name of the scoring policy.
    compared : tuple of Candidate
        The chosen domain, then the runners-up, with their score terms.
    passed_over : tuple of Candidate
        The domains that were not compared, finest level first, each with the reason.

    Notes
    -----
    A standalone pod's terms add up to its cost in the unit of the pod rule (nano-GPUs for the opportunity cost). A
    gang's terms are unweighted milli-GPUs.
    """

    gang: str
    policy: str
    decision: placements.Placement | reasons.Rejection
    compared: tuple[placements.Candidate, ...]
    passed_over: tuple[placements.Candidate, ...]


def explain_placement(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    max_skipped_per_level: int = MAX_SKIPPED_DOMAINS,
) -> Explanation:
    """Run the placement of a gang again, and return the decision with the compared and the skipped domains.

    Parameters
    ----------
    max_skipped_per_level : int
        The maximum number of skipped domains listed per level, those closest to fitting first.

    Notes
    -----
    Placement is deterministic, so calling this on a past snapshot explains the decision of that time.
    """
    score = score.with_policy_of_gang(gang)
    decision = engine.place(snapshot, gang, score, tiers)
    compared: tuple[placements.Candidate, ...] = ()
    if isinstance(decision, placements.Placement):
        compared = (
            tuple(_best_node_candidates(snapshot, gang, score))
            if engine.is_unconstrained_single_pod(gang)
            else decision.winner_and_runners_up
        )
    known = set(engine.hard_constraint_levels(gang)) <= set(snapshot.topology.tree.levels)
    passed = tuple(_list_skipped_domains(snapshot, gang, score, compared, max_skipped_per_level)) if known else ()
    return Explanation(gang.name, score.policy.metadata.name, decision, compared, passed)


def score_own_and_best_other_nodes(
    snapshot: snapshots.Snapshot, gang: gangs.Gang, grant: snapshots.Grant, score: scorings.Scoring
) -> list[placements.Candidate]:
    """Score the node of a standalone pod that holds `grant`, and then the best other nodes, as if it were not placed yet.

    The result is empty if the pod could not be placed on its node again.
    """
    free, score, fleet = snapshot.copy(), score.with_policy_of_gang(gang), snapshot.topology
    free.release(grant)
    wanted, name = score.compile_request(gang.roles[0].request), fleet.nodes[grant.node].name
    if (own := score.choose_best_node(free, wanted, grant.node, grant.node + 1)) is None:
        return []
    others = (each for each in _best_node_candidates(free, gang, score) if each.domain != name)
    return [placements.Candidate(name, fleet.tree.levels[-1], score.break_down_cost(free, wanted, own)), *others]


def _best_node_candidates(
    snapshot: snapshots.Snapshot, gang: gangs.Gang, score: scorings.Scoring
) -> Iterator[placements.Candidate]:
    """Yield the best nodes for a standalone pod, with the terms that make up their costs."""
    fleet = snapshot.topology
    wanted = score.compile_request(gang.roles[0].request)
    for node in score.list_best_nodes(snapshot, wanted, 0, len(fleet.nodes), 1 + role_choice.MAX_RUNNERS_UP):
        yield placements.Candidate(
            fleet.nodes[node.node].name, fleet.tree.levels[-1], score.break_down_cost(snapshot, wanted, node)
        )


def _list_skipped_domains(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    compared: Sequence[placements.Candidate],
    max_skipped_per_level: int,
) -> Iterator[placements.Candidate]:
    """Yield up to `max_skipped_per_level` skipped domains per level, each with its reason, those closest to fitting first."""
    tree = snapshot.topology.tree
    wanted = [score.compile_request(role.request) for role in gang.roles]
    limits = [domain_capacity.resolve_role_constraints(tree, gang.constraint, role) for role in gang.roles]
    capacities = [
        domain_capacity.count_fitting_pods_by_domain(
            tree, node_capacity.count_fitting_pods_by_node(snapshot, pod), limit
        )
        for pod, limit in zip(wanted, limits, strict=True)
    ]
    shown = {candidate.domain for candidate in compared}
    coarsest = tree.level_index(compared[0].level) if compared else max(limit.required for limit in limits)
    for level in range(len(tree.levels) - 1, (coarsest or 0) - 1, -1):
        vertices = np.flatnonzero(tree.level == level)
        nearest = np.lexsort((vertices, -capacities[0].in_whole_segments[vertices]))
        rest = [v for v in vertices[nearest].tolist() if tree.names[v] not in shown]
        for vertex in rest[:max_skipped_per_level]:
            why = _describe_missing_capacity(snapshot, gang, wanted, capacities, vertex) or _describe_why_not_chosen(
                gang, placed=bool(compared)
            )
            yield placements.Candidate(tree.names[vertex], tree.levels[level], refusal=why)


def _describe_missing_capacity(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    request_by_role: Sequence[demands.CompiledRequest],
    capacities: Sequence[domain_capacity.RoleCapacity],
    vertex: int,
) -> str:
    """Describe the first role that does not fit in a domain, or return "" if each role fits on its own."""
    for role, pod, capacity in zip(gang.roles, request_by_role, capacities, strict=True):
        fits = int(capacity.in_whole_segments[vertex])
        if fits < role.count:
            who = f" of role {role.name}" if len(gang.roles) > 1 else ""
            who += " with their first alternative" * bool(role.request.alternatives)
            pods = f"{fits} of {reasons.format_count(role.count, 'pod')}{who}"
            return (
                f"has capacity for {pods}, "
                f"limited by {_describe_limiting_resources(snapshot, pod, capacity, vertex, role.count)}"
            )
    return ""


def _describe_why_not_chosen(gang: gangs.Gang, placed: bool) -> str:
    """Return the explanation for a domain that fits each role on its own but was not chosen.

    Whether the roles fit there together has not been checked.
    """
    holds = "has capacity for each role separately" if len(gang.roles) > 1 else "has capacity for all pods"
    if not placed:
        return f"{holds}, but no placement for the whole gang was found in it"
    return (
        f"{holds}, but the scoring policy ranked other "
        f"{'nodes' if engine.is_unconstrained_single_pod(gang) else 'domains'} higher"
    )


def _describe_limiting_resources(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    capacity: domain_capacity.RoleCapacity,
    vertex: int,
    pods_needed: int,
) -> str:
    """Name each resource of which a domain has too little for `pods_needed` pods, and topology constraints that cost pods."""
    tree = snapshot.topology.tree
    part = slice(int(tree.first_node[vertex]), int(tree.last_node[vertex]))
    if int(np.count_nonzero(pod.eligible[part] * snapshot.up[part])) == 0:
        return UNUSABLE
    limits = list(node_capacity.pod_limits_by_resource(snapshot, pod))
    fitting = node_capacity.count_fitting_pods_by_node(snapshot, pod, part.start, part.stop)
    short = [each for each in limits if int(each.pods[part].sum(dtype=np.int64)) < pods_needed]
    if not short and int(fitting.sum()) < pods_needed:  # Each node lacks something else.
        best = np.max([each.pods[part] for each in limits], axis=0)
        short = [each for each in limits if ((each.pods[part] == fitting) & (fitting < best)).any()]
    own = [each for each in short if each.reason is not reasons.Reason.PODS] or short
    words = [_describe_free_resource(each) for each in own]
    if int(capacity.in_whole_segments[vertex]) < int(fitting.sum()):
        words.append("the gang's segment or spread constraints, or a missing topology label")
    return " and ".join(dict.fromkeys(words)) or UNUSABLE


def _describe_free_resource(limit: node_capacity.ResourceLimit) -> str:
    """Return a resource's name for messages, such as "free memory"."""
    return f"free {'memory' if limit.reason is reasons.Reason.MEMORY else reasons.resource_display_name(limit.unit)}"
