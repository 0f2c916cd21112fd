"""Remembered costs equal those that the rule computes, on nodes that differ in a single respect."""

import random
from dataclasses import replace
from unittest import mock

import pytest

from scheduler.core.model import node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import cost_rows, known_costs, opportunity
from scheduler.core.snapshot import snapshots
from tests.core.placement import states

KINDS = "hgx-h100", "hgx-h100", "dgx-1v", "a100-pcie-pairs", "a100-pcie-pairs"
MACHINES = [catalog.build_node_of_model(kind, f"n{row}") for row, kind in enumerate(KINDS * 2)]
FLEET = states.fleet([replace(each, max_pods=2 if row == 1 else 100) for row, each in enumerate(MACHINES)])
MIX = targets.build_workload_from_requests(
    (requests.PodRequest(cpu_milli=12_000 * gpus, gpus=gpus), 5) for gpus in (1, 2, 8)
)


def draw_pod(dice: random.Random) -> requests.PodRequest:
    gpus = dice.choice([0, 1, 1, 2, 2, 4])
    closed = [(), (), ("n0", "n1", "n5", "n6"), (f"n0/{MACHINES[0].gpus[1].name},{MACHINES[0].gpus[2].name}",)]
    return requests.PodRequest(
        cpu_milli=dice.choice([0, 20_000]),
        memory_mib=dice.choice([0, 0, 400_000]),
        gpus=gpus,
        gpu_milli=dice.choice([500, 1000, 1000]) if gpus == 1 else 1000,
        nics=dice.choice([0, 0, 0, 1]) if gpus else 0,
        nodes=node_constraints.NodeConstraints(closed=dice.choice(closed)),
    )


@pytest.mark.parametrize(("seed", "most"), [(0, known_costs.MAX_COSTS), (1, known_costs.MAX_COSTS), (2, 40)])
def test_remembered_costs_are_those_of_the_rule(seed, most, monkeypatch):
    monkeypatch.setattr(known_costs, "MAX_COSTS", most)
    dice, scoring = random.Random(seed), states.compiled("opportunity-cost", FLEET, MIX)
    snapshot, held = snapshots.empty(FLEET), list[snapshots.Grant]()
    for _ in range(400):
        if dice.random() < 0.05:
            snapshot.set_schedulable(row := dice.randrange(len(MACHINES)), not snapshot.up[row])
        elif dice.random() < len(held) / 24:
            snapshot.release(held.pop(dice.randrange(len(held))))
        elif grant := states.place(snapshot, draw_pod(dice), dice.randrange(1 << 16)):
            held.append(grant)
        wanted = scoring.compile_request(draw_pod(dice))
        expected, found = cost_rows.create_cost_cache(snapshot, wanted), scoring.up_to_date_node_costs(snapshot, wanted)
        expected.rescore_changed_nodes(opportunity.score_by_opportunity_cost, scoring.tables)
        assert (found.cost.tolist(), found.gpu.tolist()) == (expected.cost.tolist(), expected.gpu.tolist())
        assert len(scoring._known_costs._costs) <= most


def test_a_state_is_scored_once_for_all_snapshots():
    scoring, snapshot = states.compiled("opportunity-cost", FLEET, MIX), snapshots.empty(FLEET)
    wanted = scoring.compile_request(requests.PodRequest(gpus=2))
    states.loads(snapshot, 0, (0b11, 1000, 8000))
    scoring.up_to_date_node_costs(snapshot, wanted)
    states.loads(other := snapshot.copy(), 5, (0b11, 1000, 8000))
    with mock.patch.object(opportunity, "score_by_opportunity_cost", side_effect=AssertionError):
        assert (
            scoring.up_to_date_node_costs(other, wanted).cost[5]
            == scoring.up_to_date_node_costs(snapshot, wanted).cost[0]
        )
