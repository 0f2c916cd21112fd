"""Which unplanned pods with a device plugin's devices a gang may be placed over, so that kube-scheduler preempts them.

Muster chooses only the node. There, kube-scheduler removes all pods of a lower priority, and puts back those that still
fit: first those that a disruption budget protects, then the others by descending priority (`SelectVictimsOnNode`). So a
pod counts as a victim only if it comes after every pod that has to stay.
"""

import bisect
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Set
from typing import NamedTuple

from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.gang.preemption import rights
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.snapshot import node_masks, snapshots

MAX_SINGLE_CHECKS = 32
"""How many of a placement's victims are checked singly for whether the gang needs them."""


def may_preempt_unplanned_pods(state: StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang might preempt a pod that Muster did not place.

    Preemption must be on, the gang must preempt, and some such pod with devices must have a low enough priority.
    """
    return (
        state.config.preempt
        and gang.preempts
        and state.foreign.lowest_priority_with_plugin_devices < gang.kube_preemption_priority_threshold
    )


def preemptible_foreign_pod_priorities(
    state: StateView, gang: gangs.Gang, evicted_grants: Collection[snapshots.Grant] = ()
) -> dict[str, int]:
    """Return the foreign pods that kube-scheduler could preempt for a gang, each with its priority.

    The pods with `evicted_grants`, which Muster placed, are taken to be gone. Pods without devices on the same nodes
    are included, because the gang may need their CPUs too.
    """
    if not may_preempt_unplanned_pods(state, gang):
        return {}
    foreign, fleet, below = state.foreign, state.scoring.topology, gang.kube_preemption_priority_threshold
    nodes = {foreign.node_of(holder) for holder, pod in foreign.on_plugins.items() if pod.priority < below}
    usable, covered = (
        node_masks.nodes_eligible_for_any_pod(fleet, gang).allowed_by_all_constraints,
        find_quota_protected_pods(state, gang),
    )
    own = (node for node in sorted(nodes) if node in fleet.row and usable[fleet.row[node]])
    return dict(
        each for node in own for each in _preemptible_foreign_pods_on_node(state, gang, node, covered, evicted_grants)
    )


def find_victim_pods_outside_gangs(state: StateView, gang: gangs.Gang) -> set[str]:
    """Return the unplanned pods that the gang may preempt, except those of gangs that count against a quota.

    A reservation can count on their devices.
    """
    able = set(preemptible_foreign_pod_priorities(state, gang))
    return able and able - state.gang_history.all_untracked_pods_and_claims()


def find_quota_protected_pods(state: StateView, gang: gangs.Gang) -> set[str]:
    """Return the pods and claims that other tenants' quotas protect: all but placeholders and what the gang may reclaim."""
    ledger = state.ledger
    if not (ledger.quotas and state.gang_history.untracked_gangs):
        return set()
    own = rights.PreemptionRights(gang, state.build_eviction_context(state.now))
    return {
        holder
        for each in state.gang_history.untracked_gangs.values()
        if not own.may_preempt_untracked_gang(each.gang)
        for holder in each.holders
    }


def _preemptible_foreign_pods_on_node(
    state: StateView,
    gang: gangs.Gang,
    node: str,
    quota_protected_pods: Set[str],
    evicted_grants: Collection[snapshots.Grant],
) -> Iterator[tuple[str, int]]:
    """Yield the pods on a node that kube-scheduler would preempt for a gang and not put back, each with its priority."""
    foreign, row = state.foreign, state.scoring.topology.row[node]
    staying = [
        each.gang.kube_scheduler_priority
        for each in state.placed_gangs.on_node(row)
        if each.gang.name != gang.name
        and any(grant.node == row and grant not in evicted_grants for grant in each.placement.grants)
    ]
    able: list[tuple[str, foreign_pods.PreemptionRank, int]] = []
    for holder, pod in foreign.running_pods_on(node):
        # The budgets of pods without devices are not tracked.
        own = foreign.on_plugins.get(holder) if pod.yields is None else foreign_pods.PreemptionRank(pod.yields, True)
        if own is None:
            if pod.wanted.mask or pod.wanted.accelerators:
                return  # It is stuck, or belongs to a gang that is not adopted yet.
        elif holder in quota_protected_pods or foreign.members.get(holder, "") in state.placed_gangs:
            staying.append(own.priority)
        elif own.priority < gang.kube_preemption_priority_threshold:
            able.append((holder, own, pod.wanted.mask.bit_count()))
    lowest, beside = min(staying, default=math.inf), int(state.scoring.topology.gpus[row]) - _min_gpus_per_pod(gang)
    is_safe = lowest >= max(gang.kube_scheduler_priority, gang.top_priority or gang.kube_scheduler_priority)
    for holder, own, gpus in able:
        # A pod that cannot share the node with one of the gang is never put back.
        if is_safe or gpus > beside or (own.priority < lowest and not own.has_budget):
            yield holder, own.priority


def _min_gpus_per_pod(gang: gangs.Gang) -> int:
    return min(pod.gpus for role in gang.roles for pod in (role.request, *role.request.alternatives))


def find_fewest_foreign_victims(
    state: StateView, gang: gangs.Gang, place_in_state: Callable[[StateView], object], below_priority: float = math.inf
) -> frozenset[str]:
    """Return the fewest foreign pods, of the lowest priorities, whose removal lets a gang fit, plus terminating pods.

    `place_in_state` places it in a simulated state. The result is empty if victims under `below_priority` do not help,
    or are not needed.
    """
    foreign = state.foreign
    able = {
        holder: priority
        for holder, priority in preemptible_foreign_pod_priorities(state, gang).items()
        if priority < below_priority
    }

    def place_without(removed_pods: Iterable[str], pods: int) -> placements.Placement | None:
        answer = place_in_state(
            TrialState(state, removed_pods=frozenset({*removed_pods, *foreign.terminating})).simulated_state
        )
        return answer if isinstance(answer, placements.Placement) and len(answer.grants) >= pods else None

    if not able or (best := place_without(able, 1)) is None or place_without((), pods := len(best.grants)):
        return frozenset()

    def needed_of(offered: list[str]) -> list[str]:
        nodes = set(state.capacity.node_names_of((place_without(offered, pods) or best).grants))
        there = [holder for holder in offered if foreign.node_of(holder) in nodes]
        needed = there if place_without(there, pods) else offered  # Its followers may need other nodes.
        for spared in needed[::-1][:MAX_SINGLE_CHECKS]:
            if place_without(fewer := [holder for holder in needed if holder != spared], pods):
                needed = fewer
        return needed

    order = list(costs := _victim_costs_cheapest_first(state, gang, able))
    count = bisect.bisect(range(len(order)), False, lo=1, key=lambda count: bool(place_without(order[:count], pods)))
    # Among victims of equal cost, the gang's preferences decide.
    with_equals = bisect.bisect(order, costs[order[count - 1]], key=costs.__getitem__)
    choices = (needed_of(order[:end]) for end in dict.fromkeys((with_equals, count)))
    return frozenset(min(choices, key=lambda some: [costs[holder] for holder in some][::-1])) | foreign.terminating


class _VictimCost(NamedTuple):
    priority: int
    pods_lost_on_node: int
    largest_pod_gpus: int


class _VictimRank(NamedTuple):
    """The sort key of a victim. The fields after `cost` only break ties."""

    cost: _VictimCost
    node: str
    negated_gpus: int
    holder: str


def _victim_costs_cheapest_first(
    state: StateView, gang: gangs.Gang, priorities: dict[str, int]
) -> dict[str, _VictimCost]:
    """Sort victims by their cost: their priority, then how many pods and GPUs their node loses for one more pod of the gang."""
    need, free = max(1, _min_gpus_per_pod(gang)), state.capacity.free_capacity_after_terminations(gang)
    ranks: list[_VictimRank] = []
    for node in set(map(state.foreign.node_of, priorities)):
        sizes = {
            holder: pod.wanted.mask.bit_count()
            for holder, pod in state.foreign.running_pods_on(node)
            if holder in priorities
        }
        lacking = need - int(free.free_mask[free.topology.row[node]]).bit_count() % need
        largest = max(1, *sizes.values())
        lost_pods = math.ceil(lacking / largest)
        ranks += (
            _VictimRank(_VictimCost(priorities[holder], lost_pods, largest), node, -gpus, holder)
            for holder, gpus in sizes.items()
        )
    return {rank.holder: rank.cost for rank in sorted(ranks)}


def find_victims_on_overcommitted_nodes(state: StateView, gang: gangs.Gang, nodes: Iterable[str]) -> set[str]:
    """Return the possible victims on those nodes of a placed gang where kube-scheduler has to preempt for it."""
    full = set(filter(state.foreign.are_devices_overcommitted, nodes))
    return (
        {holder for holder in preemptible_foreign_pod_priorities(state, gang) if state.foreign.node_of(holder) in full}
        if full
        else set()
    )
