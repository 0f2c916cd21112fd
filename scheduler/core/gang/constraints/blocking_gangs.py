"""Preempts gangs whose pods exclude a waiting gang from nodes by anti-affinity or topology spread.

kube-scheduler runs its filters on a node as if the lower-priority pods were gone. In the same way, victims here stop
counting for anti-affinity, in either direction, and for topology spread.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.core.gang.constraints import separate_roles, spread_placement
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs, node_constraints, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.placement.evictions import preemption, victim_search
from scheduler.core.snapshot import node_masks, snapshots

type RequestAfterEvictions = Callable[[Collection[str]], gangs.Gang]
"""A callback that returns the waiting gang with the node constraints it would have if the named gangs were gone."""

type Victims = Sequence[victim_search.CandidateVictim]


def may_be_excluded_by_other_gangs(gang: gangs.Gang) -> bool:
    """Return whether other gangs might exclude `gang` from some nodes, so that their eviction would open those."""
    rules = (rule for nodes in node_masks.node_constraints_of_gang(gang) for rule in nodes.selector)
    return bool(gang.apart or gang.balances) or any(rule.kept_by for rule in rules)


def drop_exclusions_caused_by(gang: gangs.Gang, evicted_gangs: Collection[str]) -> gangs.Gang:
    """Return `gang` without the node exclusions that are caused only by the `evicted_gangs`."""

    def drop_exclusions(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
        selector = tuple(_drop_values_excluded_by(requirement, evicted_gangs) for requirement in nodes.selector)
        if selector == nodes.selector:
            return nodes
        return replace(nodes, selector=tuple(each for each in selector if each is not None))

    after = gangs.map_node_constraints(gang, drop_exclusions)
    return gang if after.roles == gang.roles else after


def _drop_values_excluded_by(
    requirement: node_constraints.Requirement, evicted_gangs: Collection[str]
) -> node_constraints.Requirement | None:
    """Drop the values that a node requirement excludes only because of `evicted_gangs`; None if no value remains."""
    if not requirement.kept_by:
        return requirement
    left = [
        (value, keepers)
        for value, keepers in zip(requirement.values, requirement.kept_by, strict=True)
        if not keepers or any(keeper not in evicted_gangs for keeper in keepers)
    ]
    if len(left) == len(requirement.values):
        return requirement
    values, kept_by = zip(*left, strict=True) if left else ((), ())
    return replace(requirement, values=values, kept_by=kept_by) if left else None


@dataclass(slots=True, eq=False)
class BlockingGangSearch:
    """A search for victims whose eviction both frees capacity and lifts anti-affinity or spread exclusions.

    `priority` maps each candidate's name to its priority. `quota` is the quota that the victims must free, as in
    `preemption.add_victims_to_free_quota`. For a running gang, `fit` places a request in a snapshot without the named gangs.
    """

    search: searches.PlacementSearch
    request_after_evictions: RequestAfterEvictions
    placed_gangs: gang_allocations.PlacedGangs
    priority: Mapping[str, float]
    quota: int = 0
    fit: Callable[[gangs.Gang, snapshots.Snapshot, Collection[str]], Answer] | None = None

    def find_victims_that_lift_exclusions(self, candidates: Victims) -> preemption.PreemptionPlan | None:
        """Choose a minimal set of victims among `candidates`, of the lowest priorities that let the gang fit.

        Returns None if the candidates exclude the gang from no node, or if evicting all of them is not enough.
        """
        able = [victim for victim in candidates if victim.gang.preemptible]
        names = {victim.gang.name for victim in able}
        # Any victim at all trims an elastic gang to its nominal quota, so the comparison is with one that has no pods.
        if not able or self.request_after_evictions(names) == self.request_after_evictions({""}):
            return None
        return self.find_minimal_victims(able)

    def find_minimal_victims(self, candidates: Victims) -> preemption.PreemptionPlan | None:
        """Choose a minimal set of victims that lets the gang fit, lowest priorities first; None if all are not enough.

        This respects every hard constraint, whichever of them blocks the gang, but it does not find the cheapest set.
        """
        able = sorted(
            candidates,
            key=lambda victim: (self.priority[victim.gang.name], victim.cost_with_pdb_tie_break, victim.gang.name),
        )
        answer = self._place_after_evicting(able)
        if answer is None:
            return None
        low, high = 0, len(able)
        while low + 1 < high:
            middle = (low + high) // 2
            trial = self._place_after_evicting(able[:middle])
            low, high, answer = (middle, high, answer) if trial is None else (low, middle, trial)
        # Of those that the placement does not need, the most costly are spared first.
        leaving, placement = victim_search.drop_victims_by_bisection(
            able[:high], [able[:high]], answer, self._place_after_evicting
        )
        return preemption.PreemptionPlan(tuple(leaving), placement, sum(victim.eviction_cost for victim in leaving))

    def _place_after_evicting(
        self, victims: Victims, on_nodes_of: placements.Placement | None = None
    ) -> placements.Placement | None:
        """Place the gang as if `victims` were evicted, or return None. With `on_nodes_of`, use exactly those nodes."""
        if victim_search.total_freed_quota(victims) < self.quota:
            return None
        names = {victim.gang.name for victim in victims if not victim.kept_ranks}
        search = self.search.with_snapshot(victim_search.snapshot_without_victims(self.search.snapshot, victims))
        gang = self.request_after_evictions(names)
        if on_nodes_of is not None:
            gang = spread_placement.pin_pods_to_placement_nodes(search.snapshot.topology, gang, on_nodes_of)
        staying = (each for each in self.placed_gangs if each.gang.name not in names)
        answer = (
            self.fit(gang, search.snapshot, names)
            if self.fit
            else separate_roles.place_under_all_hard_rules(search, gang, staying)
        )
        return None if isinstance(answer, reasons.Rejection) else answer
