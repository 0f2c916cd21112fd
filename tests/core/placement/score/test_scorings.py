"""The compiled policy: its total order, its intervals, what it grants, and that its caches change no decision."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, strategies

from scheduler.core.model import requests
from scheduler.core.placement import scoring_policies, scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import cost_rows
from scheduler.core.snapshot import snapshots
from tests.core.placement import states

WANTED = targets.build_workload_from_requests(
    [
        (requests.PodRequest(cpu_milli=3152, gpus=1, gpu_milli=810), 9),
        (requests.PodRequest(cpu_milli=8000, gpus=2), 2),
        (requests.PodRequest(cpu_milli=16_000, gpus=8), 1),
    ]
)

rules = strategies.sampled_from(states.RULES)


@given(states.snapshots(), states.pods(), rules, strategies.integers(0, 7), strategies.integers(0, 7))
def test_the_best_node_of_an_interval_is_the_least_by_cost_and_tie(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, rule: scoring_policies.PodRule, one_end: int, other_end: int
) -> None:
    """For rules whose cost is the whole story; the scarcity price is tested below."""
    nodes = len(snapshot.up)
    low, high = sorted((min(one_end, nodes), min(other_end, nodes)))
    scored = states.compiled(rule, snapshot.topology, WANTED, **({"scarcity": 0} if rule == "opportunity-cost" else {}))
    wanted = scored.compile_request(pod)
    cost = scored.pod_costs_on_nodes(snapshot, wanted, np.arange(nodes))
    keys = [
        (int(cost[n]), int(snapshot.topology.tie[n]), n) for n in range(low, high) if cost[n] < cost_rows.INFEASIBLE
    ]
    chosen = scored.choose_best_node(snapshot, wanted, low, high)
    if not keys:
        assert chosen is None
    else:
        assert chosen is not None
        assert (chosen.cost, chosen.node) == (min(keys)[0], min(keys)[2])


@given(states.snapshots(), states.pods(), rules)
def test_a_choice_can_be_granted_and_nothing_is_chosen_only_where_nothing_fits(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, rule: scoring_policies.PodRule
) -> None:
    scored = states.compiled(rule, snapshot.topology, WANTED)
    wanted = scored.compile_request(pod)
    before, version = snapshot.copy(), snapshot.version
    chosen = scored.choose_best_node(snapshot, wanted)
    assert snapshot.version == version
    snapshots.check_same_occupancy(snapshot, before)
    if chosen is None:
        assert states.place(snapshot, pod, 0) is None
        return
    grant = scored.build_first_fit_grant(snapshot, wanted, chosen)
    free = snapshot.gpu_free[chosen.node].copy()
    snapshot.take(grant)
    assert (grant.cpu_milli, grant.memory_mib, grant.mask.bit_count()) == (pod.cpu_milli, pod.memory_mib, pod.gpus)
    assert int(free.sum() - snapshot.gpu_free[chosen.node].sum()) == pod.total_gpu_milli
    assert (chosen.gpu >= 0) == (pod.gpus == 1 and pod.gpu_milli < 1000)


def test_whole_gpus_are_granted_from_the_lowest_eligible_index() -> None:
    fleet = states.fleet([states.machine("a", 4)])
    snapshot, scored = snapshots.empty(fleet), states.compiled("best-fit", fleet)
    states.loads(snapshot, 0, (0b0001, 500, 0), (0b0100, 1000, 0))
    wanted = scored.compile_request(requests.PodRequest(gpus=2))
    chosen = scored.choose_best_node(snapshot, wanted)
    assert chosen is not None
    assert scored.build_first_fit_grant(snapshot, wanted, chosen).mask == 0b1010


def test_ties_follow_the_order_of_the_topology_and_not_that_of_the_rows() -> None:
    machines = [states.machine(name, 1) for name in "abc"]
    for tie, node in (((0, 1, 2), 0), ((2, 0, 1), 1), ((1, 2, 0), 2)):
        fleet = states.fleet(machines, tie)
        scored = states.compiled("best-fit", fleet)
        chosen = scored.choose_best_node(snapshots.empty(fleet), scored.compile_request(requests.PodRequest(gpus=1)))
        assert chosen is not None and chosen.node == node


@given(states.snapshots(), states.pods())
def test_the_scarcity_price_falls_on_untouched_larger_machines_only(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest
) -> None:
    free, priced = (
        states.compiled("opportunity-cost", snapshot.topology, WANTED, scarcity=weight) for weight in (0, 1_000_000)
    )
    cheapest, other = (
        free.choose_best_node(snapshot, free.compile_request(pod)),
        priced.choose_best_node(snapshot, priced.compile_request(pod)),
    )
    assert (cheapest is None) == (other is None)
    if cheapest is None or other is None:
        return
    row = priced.up_to_date_node_costs(snapshot, priced.compile_request(pod)).cost
    size = snapshot.topology.gpus[other.node]
    every = int(snapshot.topology.all_gpus[other.node])
    untouched = every and int(snapshot.free_mask[other.node]) == every
    smaller = pod.gpus and (pod.gpu_milli < 1000 or pod.gpus < size)
    extra = other.cost - int(row[other.node])
    assert extra >= 0
    if not (untouched and smaller and size in priced.tables.prices.whole_node_shares):
        assert extra == 0


def test_an_empty_interval_holds_no_node() -> None:
    fleet = states.fleet([states.machine("a", 1)])
    scored = states.compiled("best-fit", fleet)
    assert scored.choose_best_node(snapshots.empty(fleet), scored.compile_request(requests.PodRequest()), 1, 1) is None


def test_requests_are_compiled_once() -> None:
    fleet = states.fleet([states.machine("a", 1)])
    scored = states.compiled("best-fit", fleet)
    assert scored.compile_request(requests.PodRequest(gpus=1)) is scored.compile_request(requests.PodRequest(gpus=1))


@given(states.snapshots(), strategies.lists(states.pods(), min_size=3, max_size=8))
def test_forgotten_rows_change_no_decision(snapshot: snapshots.Snapshot, pods: list[requests.PodRequest]) -> None:
    scored = states.compiled("opportunity-cost", snapshot.topology, WANTED)
    kept = replace(scored, _cost_caches={})
    with pytest.MonkeyPatch.context() as patch:
        for turn, pod in enumerate(pods * 2):
            patch.setattr(scorings, "MAX_COST_CACHES", 2)
            mine = scored.choose_best_node(snapshot, scored.compile_request(pod))
            assert len(scored._cost_caches) <= 2
            patch.undo()
            assert mine == kept.choose_best_node(snapshot, kept.compile_request(pod))
            states.place(snapshot, pod, turn)


def test_a_policy_without_a_target_still_decides() -> None:
    fleet = states.fleet([states.machine("a", 4), states.machine("b", 8)])
    snapshot = snapshots.empty(fleet)
    for rule in states.RULES:
        scored = scorings.compile_scoring(states.named(rule), fleet)
        for pod in (
            requests.PodRequest(cpu_milli=1),
            requests.PodRequest(gpus=1, gpu_milli=300),
            requests.PodRequest(gpus=4),
        ):
            assert scored.choose_best_node(snapshot, scored.compile_request(pod)) is not None


@given(states.snapshots(), states.pods(), rules)
def test_the_terms_of_a_choice_add_up_to_its_cost(
    snapshot: snapshots.Snapshot, pod: requests.PodRequest, rule: scoring_policies.PodRule
) -> None:
    scored = states.compiled(rule, snapshot.topology, WANTED)
    wanted = scored.compile_request(pod)
    ranked = scored.list_best_nodes(snapshot, wanted, 0, len(snapshot.up), 3)
    if rule != "random":  # its order is drawn anew
        assert ranked[:1] == [choice for choice in [scored.choose_best_node(snapshot, wanted)] if choice]
    assert [choice.cost for choice in ranked] == sorted(choice.cost for choice in ranked)
    for choice in ranked:
        terms = dict(scored.break_down_cost(snapshot, wanted, choice))
        assert sum(terms.values()) == choice.cost
        assert terms.keys() <= ({"cost"} | scored.tables.weights.keys())
        if rule == "opportunity-cost" and pod.kind is requests.RequestKind.SHARE:
            # A rest that no request of the target can use is worth nothing, so a share of it costs nothing.
            worth, frees = scored.tables.prices.residual, snapshot.gpu_free[choice.node]
            losses = {worth[free] - worth[free - pod.gpu_milli] for free in frees if free >= pod.gpu_milli}
            assert terms.get("value", 0) in {scored.tables.weights["value"] * loss for loss in losses}
        elif rule == "opportunity-cost" and pod.gpus:
            assert terms["value"] > 0


def test_terms_report_which_weight_a_choice_owes_its_cost_to() -> None:
    """One share on an untouched machine of two GPUs: written out by hand."""
    fleet = states.fleet([states.machine("a", 2)])
    snapshot = snapshots.empty(fleet)
    scored = states.compiled(
        "opportunity-cost", fleet, targets.build_workload_from_requests([(requests.PodRequest(gpus=1), 1)])
    )
    wanted = scored.compile_request(requests.PodRequest(gpus=1))
    chosen = scored.choose_best_node(snapshot, wanted)
    assert chosen is not None
    weights = scored.tables.weights
    terms = dict(scored.break_down_cost(snapshot, wanted, chosen))
    assert terms == {
        "left": weights["left"] * 125 * 1000,
        "open": weights["open"] * 1_000_000,
        "value": weights["value"] * 1_000_000,
    }
