"""Explains a placement decision: the chosen domain and its cost, the runners-up, and why other domains were skipped."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import bandwidths, engine, placements, scorings
from scheduler.core.placement.feasibility import domain_capacity, node_capacity
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import demands, snapshots

MOST = 5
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


def explain(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    most: int = MOST,
) -> Explanation:
    """Run the placement of a gang again, and return the decision with the compared and the skipped domains.

    Parameters
    ----------
    most : int
        The maximum number of skipped domains listed per level, those closest to fitting first.

    Notes
    -----
    Placement is deterministic, so calling this on a past snapshot explains the decision of that time.
    """
    score = score.for_gang(gang)
    decision = engine.place(snapshot, gang, score, tiers)
    compared: tuple[placements.Candidate, ...] = ()
    if isinstance(decision, placements.Placement):
        compared = tuple(_nodes(snapshot, gang, score)) if engine.lone(gang) else decision.compared
    known = set(engine.levels(gang)) <= set(snapshot.topology.tree.levels)
    passed = tuple(_passed_over(snapshot, gang, score, compared, most)) if known else ()
    return Explanation(gang.name, score.policy.metadata.name, decision, compared, passed)


def beside(
    snapshot: snapshots.Snapshot, gang: gangs.Gang, grant: snapshots.Grant, score: scorings.Scoring
) -> list[placements.Candidate]:
    """Score the node of a standalone pod that holds `grant`, and then the best other nodes, as if it were not placed yet.

    The result is empty if the pod could not be placed on its node again.
    """
    free, score, fleet = snapshot.copy(), score.for_gang(gang), snapshot.topology
    free.release(grant)
    wanted, name = score.demand(gang.roles[0].request), fleet.nodes[grant.node].name
    if (own := score.choose(free, wanted, grant.node, grant.node + 1)) is None:
        return []
    others = (each for each in _nodes(free, gang, score) if each.domain != name)
    return [placements.Candidate(name, fleet.tree.levels[-1], score.terms(free, wanted, own)), *others]


def _nodes(snapshot: snapshots.Snapshot, gang: gangs.Gang, score: scorings.Scoring) -> Iterator[placements.Candidate]:
    """Yield the best nodes for a standalone pod, with the terms that make up their costs."""
    fleet = snapshot.topology
    wanted = score.demand(gang.roles[0].request)
    for node in score.ranking(snapshot, wanted, 0, len(fleet.nodes), 1 + role_choice.RUNNERS_UP):
        yield placements.Candidate(
            fleet.nodes[node.node].name, fleet.tree.levels[-1], score.terms(snapshot, wanted, node)
        )


def _passed_over(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    score: scorings.Scoring,
    compared: Sequence[placements.Candidate],
    most: int,
) -> Iterator[placements.Candidate]:
    """Yield up to `most` skipped domains per level, each with its reason, those closest to fitting first."""
    tree = snapshot.topology.tree
    wanted = [score.demand(role.request) for role in gang.roles]
    limits = [domain_capacity.bounds(tree, gang.constraint, role) for role in gang.roles]
    held = [
        domain_capacity.capacity(tree, node_capacity.pods_that_fit(snapshot, pod), limit)
        for pod, limit in zip(wanted, limits, strict=True)
    ]
    shown = {candidate.domain for candidate in compared}
    coarsest = tree.level_index(compared[0].level) if compared else max(limit.required for limit in limits)
    for level in range(len(tree.levels) - 1, (coarsest or 0) - 1, -1):
        vertices = np.flatnonzero(tree.level == level)
        nearest = np.lexsort((vertices, -held[0].whole[vertices]))
        rest = [v for v in vertices[nearest].tolist() if tree.names[v] not in shown]
        for vertex in rest[:most]:
            why = _lacks(snapshot, gang, wanted, held, vertex) or _others_first(gang, placed=bool(compared))
            yield placements.Candidate(tree.names[vertex], tree.levels[level], refusal=why)


def _lacks(
    snapshot: snapshots.Snapshot,
    gang: gangs.Gang,
    wanted: Sequence[demands.Demand],
    held: Sequence[domain_capacity.Capacity],
    vertex: int,
) -> str:
    """Describe the first role that does not fit in a domain, or return "" if each role fits on its own."""
    for role, pod, capacity in zip(gang.roles, wanted, held, strict=True):
        fits = int(capacity.whole[vertex])
        if fits < role.count:
            who = f" of role {role.name}" if len(gang.roles) > 1 else ""
            who += " with their first alternative" * bool(role.request.alternatives)
            pods = f"{fits} of {reasons.format_count(role.count, 'pod')}{who}"
            return f"has capacity for {pods}, limited by {_limits(snapshot, pod, capacity, vertex, role.count)}"
    return ""


def _others_first(gang: gangs.Gang, placed: bool) -> str:
    """Return the explanation for a domain that fits each role on its own but was not chosen.

    Whether the roles fit there together has not been checked.
    """
    holds = "has capacity for each role separately" if len(gang.roles) > 1 else "has capacity for all pods"
    if not placed:
        return f"{holds}, but no placement for the whole gang was found in it"
    return f"{holds}, but the scoring policy ranked other {'nodes' if engine.lone(gang) else 'domains'} higher"


def _limits(
    snapshot: snapshots.Snapshot, pod: demands.Demand, capacity: domain_capacity.Capacity, vertex: int, need: int
) -> str:
    """Name each resource of which a domain has too little for `need` pods, and topology constraints that cost pods."""
    tree = snapshot.topology.tree
    part = slice(int(tree.first_node[vertex]), int(tree.last_node[vertex]))
    if int(np.count_nonzero(pod.eligible[part] * snapshot.up[part])) == 0:
        return UNUSABLE
    limits = list(node_capacity.limits(snapshot, pod))
    fitting = node_capacity.pods_that_fit(snapshot, pod, part.start, part.stop)
    short = [each for each in limits if int(each.pods[part].sum(dtype=np.int64)) < need]
    if not short and int(fitting.sum()) < need:  # Each node lacks something else.
        best = np.max([each.pods[part] for each in limits], axis=0)
        short = [each for each in limits if ((each.pods[part] == fitting) & (fitting < best)).any()]
    own = [each for each in short if each.reason is not reasons.Reason.PODS] or short
    words = [_resource(each) for each in own]
    if int(capacity.whole[vertex]) < int(fitting.sum()):
        words.append("the gang's segment or spread constraints, or a missing topology label")
    return " and ".join(dict.fromkeys(words)) or UNUSABLE


def _resource(limit: node_capacity.Limit) -> str:
    """Return a resource's name for messages, such as "free memory"."""
    return f"free {'memory' if limit.reason is reasons.Reason.MEMORY else reasons.resource_display_name(limit.unit)}"
