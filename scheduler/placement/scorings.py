"""A policy compiled for a fleet and a target workload: what the engine asks when it has to choose."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from scheduler.model import gangs, requests
from scheduler.placement import expected_pods, placements, scoring_policies
from scheduler.placement.pricing import targets
from scheduler.placement.score import cost_rows, kubernetes, openings, opportunity, published, tables
from scheduler.snapshot import demands, snapshots, topologies

RULES: dict[scoring_policies.PodRule, cost_rows.Rule] = {
    "opportunity-cost": opportunity.opportunity_cost,
    "fgd": published.fgd,
    "best-fit": published.best_fit,
    "dot-product": published.dot_product,
    "clustering": published.clustering,
    "packing": published.packing,
    "random": published.random,
    "least-allocated": kubernetes.least_allocated,
    "most-allocated": kubernetes.most_allocated,
    "first-fit": kubernetes.first_fit,
}

_added_rules: dict[str, cost_rows.Rule] = {}
"""Kept apart from `RULES`, by whose positions the compiled replay numbers its own rules."""

MAX_ROWS = 1024
"""Rows kept; the oldest goes first. 60 kB each at 5,000 nodes."""


MAX_DEMANDS = 4096
"""Compiled requests kept; domains that are closed for a while make new ones without end."""


@dataclass(frozen=True, slots=True)
class NodeChoice:
    """The best node for one pod.

    Attributes
    ----------
    gpu : int
        GPU to share, -1 for every other kind of pod.
    cost : int
        What the rule says, lower is better; nano-GPU for the opportunity cost.
    """

    node: int
    gpu: int
    cost: int


@dataclass(slots=True, eq=False)
class Scoring:
    """A policy, ready to choose.

    Its caches (requests, cost rows) change what a decision costs, never what it is.

    Attributes
    ----------
    policy : ScoringPolicy
        That of the cluster; `for_gang` has the others.
    target : TargetWorkload
        For a policy that states no expected pods; empty in a live scheduler.
    compiled_with : ScoringPolicy or None
        What `policy` was before an assignment, and is again when that names none for the cluster.
    ancestors : mapping of tenant to tenants
        Each with those above it, the nearest first; a tenant without a policy has that of the nearest with one.
    """

    policy: scoring_policies.ScoringPolicy
    topology: topologies.Topology
    target: targets.TargetWorkload
    tables: tables.Tables
    seed: int = 0
    _demands: dict[requests.PodRequest, demands.Demand] = field(default_factory=dict)
    _rows: dict[requests.PodRequest, cost_rows.Row] = field(default_factory=dict)
    _opened: openings.Openings | None = None
    _by_tie: NDArray[np.intp] = field(init=False)
    assignment: scoring_policies.Assignment = field(default_factory=scoring_policies.Assignment, kw_only=True)
    compiled_with: scoring_policies.ScoringPolicy | None = field(default=None, kw_only=True)
    ancestors: Mapping[str, tuple[str, ...]] = field(default_factory=dict, kw_only=True)
    _others: dict[str, "Scoring"] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        self._by_tie = np.argsort(self.topology.tie)

    def for_gang(self, gang: gangs.Gang) -> "Scoring":
        """Return the scoring under the policy that a gang names if that exists, else its tenant's, else the cluster's."""
        named = self.assignment.named
        if not named:
            return self
        inherited = filter(None, map(self.assignment.tenants.get, self.ancestors.get(gang.tenant, (gang.tenant,))))
        name = gang.policy if gang.policy in named else next(inherited, None)
        if name is None:
            return self
        if name not in self._others:
            own = scoring_policies.ScoringPolicy.model_validate(named[name])
            expected = own.spec.expected or self.policy.spec.expected
            self._others[name] = self._under(scoring_policies.expecting(own, expected))
        return self._others[name]

    def fresh(self) -> "Scoring":
        """Return the same scoring with caches of its own, for another snapshot or thread."""
        same = self._under(self.policy)
        same.assignment, same.ancestors, same.compiled_with = self.assignment, self.ancestors, self.compiled_with
        return same

    def assigned(self, assignment: scoring_policies.Assignment, ancestors: Mapping[str, tuple[str, ...]]) -> "Scoring":
        """Return the scoring of the same fleet under other policies."""
        if (assignment, ancestors) == (self.assignment, self.ancestors):
            return self
        first, cluster = self.compiled_with or self.policy, assignment.cluster
        other = self._under(scoring_policies.ScoringPolicy.model_validate(cluster) if cluster else first)
        other.assignment, other.ancestors, other.compiled_with = assignment, ancestors, first
        return other

    def _under(self, chosen: scoring_policies.ScoringPolicy) -> "Scoring":
        """Compile one other policy. Tables depend on it only in its expected pods, and whether it has weights at all."""
        if chosen is self.policy:
            return Scoring(chosen, self.topology, self.target, self.tables, self.seed)
        weights = scoring_policies.pod_weights(chosen)
        same_pods = chosen.spec.expected == self.policy.spec.expected
        if not same_pods or any(weights.values()) != any(self.tables.weights.values()):
            return compile_scoring(chosen, self.topology, self.target, self.seed)
        return Scoring(chosen, self.topology, self.target, replace(self.tables, weights=weights), self.seed)

    def demand(self, pod: requests.PodRequest) -> demands.Demand:
        """Return the request compiled for the fleet."""
        demand = self._demands.get(pod)
        if demand is None:
            if len(self._demands) >= MAX_DEMANDS:
                del self._demands[next(iter(self._demands))]
            demand = self._demands[pod] = demands.compile_demand(self.topology, pod)
        return demand

    def choose(
        self, snapshot: snapshots.Snapshot, wanted: demands.Demand, low: int = 0, high: int | None = None
    ) -> NodeChoice | None:
        """Return the best node in ``[low, high)`` for one pod, None if it fits nowhere.

        Notes
        -----
        The total order is (cost with the scarcity price, tie rank of the node). Nothing in the snapshot changes.
        """
        row = self.row(snapshot, wanted)
        if low or high not in (None, len(row.cost)):
            return self._choose_within(row, low, high)
        cost = row.ranked
        for opens in self._openings(snapshot, wanted):
            cost = cost + opens[self._by_tie]
        best = int(cost.argmin()) if len(cost) else 0
        if not len(cost) or cost[best] >= cost_rows.INFEASIBLE:
            return None
        node = int(self._by_tie[best])
        return NodeChoice(node, int(row.gpu[node]), int(cost[best]))

    def _choose_within(self, row: cost_rows.Row, low: int, high: int | None) -> NodeChoice | None:
        """Choose among the nodes of an interval."""
        cost = row.cost[low:high]
        for opens in self._openings(row.snapshot, row.wanted):
            cost = cost + opens[low:high]
        if not len(cost) or cost.min() >= cost_rows.INFEASIBLE:
            return None
        ties = np.flatnonzero(cost == cost.min())
        node = low + int(ties[self.topology.tie[low:high][ties].argmin()])
        return NodeChoice(node, int(row.gpu[node]), int(cost[node - low]))

    def ranking(
        self, snapshot: snapshots.Snapshot, wanted: demands.Demand, low: int, high: int, most: int
    ) -> list[NodeChoice]:
        """Return the best nodes in ``[low, high)`` for one pod, at most `most`; the first is what `choose` returns."""
        row = self.row(snapshot, wanted)
        cost = row.cost[low:high]
        for opens in self._openings(snapshot, wanted):
            cost = cost + opens[low:high]
        order = np.lexsort((self.topology.tie[low:high], cost))[:most]
        able = order[cost[order] < cost_rows.INFEASIBLE]
        return [NodeChoice(low + n, int(row.gpu[low + n]), int(cost[n])) for n in able.tolist()]

    def terms(self, snapshot: snapshots.Snapshot, wanted: demands.Demand, chosen: NodeChoice) -> placements.Terms:
        """Take the cost of a choice apart: a signed term for each weight that mattered; their sum is the cost.

        Notes
        -----
        Costs are linear in the weights once the GPU is chosen, so the term of a weight is the cost of that node and GPU
        when all other weights are nothing. Rules without weights have one term, the cost.
        """
        terms: dict[str, int] = {}
        if self.policy.spec.pods.rule == "opportunity-cost":
            nodes = np.array([chosen.node])
            if chosen.gpu >= 0:
                wanted = replace(wanted, eligible=np.full_like(wanted.eligible, 1 << chosen.gpu))
            for name, weight in self.tables.weights.items():
                alone = replace(self.tables, weights=dict.fromkeys(self.tables.weights, 0) | {name: weight})
                terms[name] = int(opportunity.opportunity_cost(alone, snapshot, wanted, nodes)[0][0])
            terms["scarcity"] = sum(int(opens[chosen.node]) for opens in self._openings(snapshot, wanted))
        return tuple((name, term) for name, term in terms.items() if term) or (("cost", chosen.cost),)

    def grant(self, snapshot: snapshots.Snapshot, wanted: demands.Demand, chosen: NodeChoice) -> snapshots.Grant:
        """Return what a lone pod takes on its node: the shared GPU chosen, or the lowest free GPUs.

        The published experiments' rule. The engine's own device rules, which see links and NICs, are in `devices`.
        """
        mask = 1 << chosen.gpu if chosen.gpu >= 0 else 0
        free = int(snapshot.free_mask[chosen.node] & wanted.eligible[chosen.node])
        for _ in range(wanted.gpus if chosen.gpu < 0 else 0):
            mask |= free & -free
            free &= free - 1
        milli = wanted.gpu_milli if mask else 0
        return snapshots.Grant(chosen.node, mask, milli, wanted.cpu_milli, wanted.memory_mib)

    def costs(
        self, snapshot: snapshots.Snapshot, wanted: demands.Demand, nodes: NDArray[np.int64]
    ) -> NDArray[np.int64]:
        """Return the cost of one pod on each of `nodes`; `cost_rows.INFEASIBLE` where it doesn't fit."""
        return self.row(snapshot, wanted).cost[nodes]

    def row(self, snapshot: snapshots.Snapshot, wanted: demands.Demand) -> cost_rows.Row:
        """Return the up-to-date cost row of a request."""
        row = self._rows.get(wanted.request)
        if row is None or row.snapshot is not snapshot:
            if row is None and len(self._rows) >= MAX_ROWS:
                del self._rows[next(iter(self._rows))]
            row = self._rows[wanted.request] = cost_rows.new_row(snapshot, wanted)
        if self.policy.spec.pods.rule == "random":
            row.version = -1  # its order changes with every version, on all nodes
        rule = self.policy.spec.pods.rule
        row.refresh(RULES.get(rule) or _added_rules[rule], self.tables)
        return row

    def scarcity(self, snapshot: snapshots.Snapshot, wanted: demands.Demand) -> NDArray[np.int64]:
        """Return the scarcity price of one pod on every node, the only part of a cost that reads the whole fleet, (N,)."""
        nothing = np.zeros(len(snapshot.up), dtype=np.int64)
        return sum(self._openings(snapshot, wanted), nothing)

    def _openings(self, snapshot: snapshots.Snapshot, wanted: demands.Demand) -> Iterator[NDArray[np.int64]]:
        """Yield, per machine size that has one, the scarcity price on the untouched machines larger than the pod."""
        if self.policy.spec.pods.rule != "opportunity-cost" or not wanted.gpus:
            return
        if self._opened is None or self._opened.snapshot is not snapshot:
            self._opened = openings.new_openings(snapshot)
        self._opened.refresh()
        for size, price in opportunity.prices_of(self.tables, self._opened.free, self._opened.whole).items():
            smaller = wanted.kind is not requests.RequestKind.WHOLE or wanted.gpus < size
            if price and smaller:
                yield price * (self._opened.opens & (self.topology.gpus == size))


def add_rule(name: str, rule: cost_rows.Rule) -> scoring_policies.ScoringPolicy:
    """Make a rule for single pods known to this process, and return a policy that uses it.

    Raises
    ------
    ValueError
        The name is that of a built-in rule, or is not a DNS label.
    """
    if name in RULES:
        raise ValueError(f"scoring rule {name} is built in; choose another name")
    metadata = scoring_policies.Metadata(name=name)
    _added_rules[name] = rule
    pods = scoring_policies.PodScoring().model_copy(update={"rule": name})  # documents can name built-in rules only
    return scoring_policies.ScoringPolicy(metadata=metadata, spec=scoring_policies.Spec(pods=pods))


def compile_scoring(
    chosen: scoring_policies.ScoringPolicy,
    fleet: topologies.Topology,
    expected: targets.TargetWorkload | None = None,
    seed: int = 0,
) -> Scoring:
    """Compile a policy for a fleet.

    Parameters
    ----------
    expected : TargetWorkload, optional
        What the fleet is expected to serve, unless the policy says so; without either, rules see an empty target.
    seed : int
        For the random baseline only.
    """
    given = expected or targets.TargetWorkload(())
    wanted = expected_pods.target(chosen.spec.expected, fleet) if chosen.spec.expected else given
    weights = scoring_policies.pod_weights(chosen)
    return Scoring(chosen, fleet, given, tables.compile_tables(fleet, wanted, weights, seed), seed)
