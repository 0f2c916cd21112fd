"""Rows that are kept and re-scored where something changed say what rows made anew say."""

import numpy as np
import pytest
from hypothesis import given, settings, strategies

from scheduler.core.model import requests
from scheduler.core.placement import scoring_policies, scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import cost_rows, published, tables
from scheduler.core.snapshot import demands, snapshots
from tests.core.placement import states

OTHERS = targets.build_workload_from_requests(
    [(requests.PodRequest(cpu_milli=8000, gpus=n, gpu_milli=1000), 5) for n in (1, 8)]
)


@strategies.composite
def histories(draw: strategies.DrawFn) -> tuple[snapshots.Snapshot, list[tuple[requests.PodRequest, int]]]:
    """Draw a snapshot and what happens to it next."""
    return draw(states.snapshots()), draw(
        strategies.lists(strategies.tuples(states.pods(), strategies.integers(0, 1 << 16)), max_size=12)
    )


def step(snapshot: snapshots.Snapshot, held: list[snapshots.Grant], pod: requests.PodRequest, pick: int) -> None:
    """Let a pod come or go, or a node be cordoned."""
    if held and pick % 3 == 0:
        snapshot.release(held.pop(pick % len(held)))
    elif pick % 7 == 0:
        row = pick % len(snapshot.up)
        snapshot.set_schedulable(row, not snapshot.up[row])
    elif (grant := states.place(snapshot, pod, pick)) is not None:
        held.append(grant)


@pytest.mark.parametrize("rule", states.RULES)
@settings(max_examples=25)
@given(history=histories(), asked=strategies.lists(states.pods(), min_size=1, max_size=3))
def test_incremental_is_naive(
    rule: scoring_policies.PodRule,
    history: tuple[snapshots.Snapshot, list[tuple[requests.PodRequest, int]]],
    asked: list[requests.PodRequest],
) -> None:
    """The same costs, GPUs and decisions after any history, whichever request is asked when."""
    snapshot, events = history
    kept = states.compiled(rule, snapshot.topology, OTHERS)
    held: list[snapshots.Grant] = []
    for turn, (pod, pick) in enumerate(events):
        step(snapshot, held, pod, pick)
        wanted = kept.compile_request(asked[turn % len(asked)])
        naive = scorings.Scoring(kept.policy, kept.topology, kept.target, kept.tables, kept.seed)
        mine, fresh = kept.up_to_date_node_costs(snapshot, wanted), naive.up_to_date_node_costs(snapshot, wanted)
        assert mine.cost.tolist() == fresh.cost.tolist()
        assert mine.gpu.tolist() == fresh.gpu.tolist()
        assert kept.choose_best_node(snapshot, wanted) == naive.choose_best_node(snapshot, wanted)


def counted(scored: list[int]) -> cost_rows.Rule:
    """Return a rule that writes down the nodes that it scores; the cost is the node's free CPU."""

    def rule(
        t: tables.ScoringTables,
        s: snapshots.Snapshot,
        w: demands.CompiledRequest,
        nodes: np.ndarray[tuple[int], np.dtype[np.int64]],
    ) -> published.Costs:
        scored.extend(nodes.tolist())
        return s.cpu_free[nodes], np.full(len(nodes), -1, dtype=np.int8)

    return rule


def test_only_what_changed_is_scored_again() -> None:
    fleet = states.fleet([states.machine(f"n{i}", 1) for i in range(4)])
    snapshot, scoring = snapshots.empty(fleet), states.compiled("best-fit", fleet)
    row = cost_rows.create_cost_cache(snapshot, scoring.compile_request(requests.PodRequest(cpu_milli=1)))
    scored: list[int] = []
    row.rescore_changed_nodes(counted(scored), scoring.tables)
    assert scored == [0, 1, 2, 3]
    row.rescore_changed_nodes(counted(scored), scoring.tables)
    assert scored == [0, 1, 2, 3]
    states.loads(snapshot, 2, (0, 0, 500))
    states.loads(snapshot, 0, (0, 0, 500))
    states.loads(snapshot, 2, (0, 0, 500))
    scored.clear()
    row.rescore_changed_nodes(counted(scored), scoring.tables)
    assert scored == [0, 2]
    assert row.cost.tolist() == [31_500, 32_000, 31_000, 32_000]


def test_a_node_that_can_no_longer_take_the_pod_is_struck_off_and_comes_back() -> None:
    fleet = states.fleet([states.machine("a", 1), states.machine("b", 1)])
    snapshot, scoring = snapshots.empty(fleet), states.compiled("first-fit", fleet)
    wanted = scoring.compile_request(requests.PodRequest(gpus=1, gpu_milli=600))
    assert scoring.up_to_date_node_costs(snapshot, wanted).gpu.tolist() == [0, 0]
    held = snapshots.Grant(0, 1, 500)
    snapshot.take(held)
    row = scoring.up_to_date_node_costs(snapshot, wanted)
    assert (row.cost.tolist(), row.gpu.tolist()) == ([cost_rows.INFEASIBLE, 1], [-1, 0])
    snapshot.release(held)
    assert scoring.up_to_date_node_costs(snapshot, wanted).cost.tolist() == [0, 1]


def test_a_copy_is_never_answered_from_the_row_of_its_original() -> None:
    """Original and copy reach the same version by different ways."""
    fleet = states.fleet([states.machine("a", 1), states.machine("b", 1)])
    original, scoring = snapshots.empty(fleet), states.compiled("first-fit", fleet)
    wanted = scoring.compile_request(requests.PodRequest(gpus=1))
    scoring.choose_best_node(original, wanted)
    copy = original.copy()
    copy.take(snapshots.Grant(0, 1, 1000))
    original.take(snapshots.Grant(1, 1, 1000))
    assert original.version == copy.version
    choices = [scoring.choose_best_node(snapshot, wanted) for snapshot in (copy, original, copy)]
    assert [choice.node for choice in choices if choice] == [1, 0, 1]


def test_no_cost_of_any_rule_comes_near_that_of_an_infeasible_node() -> None:
    """The largest fleet that is meant: costs stay a thousandfold below, so that prices can be added."""
    fleet = states.fleet([states.machine("a", 16, 512_000)])
    wanted = targets.build_workload_from_requests([(requests.PodRequest(cpu_milli=1, gpus=16), 10**6)])
    snapshot = snapshots.empty(fleet)
    for rule in states.RULES:
        scoring = states.compiled(rule, fleet, wanted)
        cost = scoring.pod_costs_on_nodes(
            snapshot, scoring.compile_request(requests.PodRequest(cpu_milli=512_000, gpus=16)), np.array([0])
        )
        assert abs(int(cost[0])) < cost_rows.INFEASIBLE // (1 if rule == "random" else 1000)
