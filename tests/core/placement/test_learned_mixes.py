"""The learned pod mix: what it counts, when it is updated, and how the machine uses it."""

from dataclasses import replace

import msgspec
import numpy as np
import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import expected_pods, learned_mixes, scoring_policies, scorings
from scheduler.core.placement.pricing import price_tables, targets
from scheduler.inputs import policies
from tests.core.placement import states

FLEET = states.fleet(
    [
        replace(catalog.build_node_without_links(name, 8, name.upper(), 96_000, 1 << 20), labels=(("pool", name),))
        for name in "ab"
    ]
)


def gang(gpus=1, count=1, **more):
    return gangs.Gang("g", (gangs.Role("r", count, requests.PodRequest(gpus=gpus, **more)),))


def pool(name):
    return node_constraints.NodeConstraints((node_constraints.Requirement("pool", "In", (name,)),))


def mix_of(submitted):
    return learned_mixes.PodMixLearner().observe_submitted_gang(submitted, FLEET)


def test_a_steady_workload_needs_few_updates():
    shapes = [gang(gpus, cpu_milli=1000 * cpus) for gpus in (1, 2, 8) for cpus in (2, 8, 32)]
    updates = dict(
        learned_mixes.precompute_mix_updates(shapes, np.random.default_rng(0).integers(9, size=20_000), FLEET)
    )
    assert min(updates) == 1 and len(updates) <= 32
    last = updates[max(updates)]
    assert [item.count / last.total_pod_count for item in last.items] == pytest.approx([1 / 9] * 9, abs=0.03)


def test_old_pods_are_forgotten():
    updates = list(learned_mixes.precompute_mix_updates([gang(8), gang(1)], np.repeat([0, 1], 9000), FLEET))
    assert 9000 < updates[1][0] < 10_000
    assert price_tables.demand_fraction_by_pod_size(updates[-1][1]).get(8, 0) < learned_mixes.REFINEMENT


def test_a_restored_learner_makes_the_same_updates():
    shapes, order = [gang(1), gang(4, 2), gang(gpu_milli=300)], np.random.default_rng(1).integers(3, size=300)
    learner, updates = learned_mixes.PodMixLearner(), []
    for number, shape in enumerate(order, 1):
        if mix := learner.observe_submitted_gang(shapes[shape], FLEET):
            updates.append((number, mix))
        stored = msgspec.json.encode(learner.export_history())
        learner = learned_mixes.PodMixLearner.from_history(msgspec.json.decode(stored, type=learned_mixes.History))
    assert updates == list(learned_mixes.precompute_mix_updates(shapes, order, FLEET))


@pytest.mark.parametrize(
    ("more", "models"),
    [({"nodes": pool("b")}, ("B",)), ({"gpu_models": ("A", "C")}, ("A",)), ({"gpu_models": ("A", "B")}, ())],
)
def test_a_pod_requires_the_models_that_it_can_get(more, models):
    assert [item.pod for item in mix_of(gang(**more)).items] == [requests.PodRequest(gpus=1, gpu_models=models)]


@pytest.mark.parametrize("more", [{"gpus": 16}, {"cpu_milli": 10**9}, {"nodes": pool("c")}, {"gpu_models": ("C",)}])
def test_pods_that_fit_on_no_node_do_not_count(more):
    assert mix_of(gang(**more)) is None


@pytest.mark.parametrize(
    ("profile", "count", "fits"),
    [("1g.10gb", 14, True), ("1g.10gb", 15, False), ("1g.10gb", 1 << 41, False), ("9g.1gb", 1, False)],
)
def test_partitions_count_only_if_a_node_holds_them(profile, count, fits):
    node = catalog.build_node_of_model("hgx-h100", "cut")
    fleet = states.fleet([replace(node, gpus=tuple(replace(gpu, mig_enabled=gpu.index < 2) for gpu in node.gpus))])
    learner = learned_mixes.PodMixLearner()
    learner.observe_submitted_gang(gang(count, mig=profile), fleet)
    assert bool(learner.export_history().weights) == fits


@pytest.mark.parametrize("kind", ['[64,1000,"",[],0]', '[100000,1000,"1g.10gb",[],0]'])
def test_a_stored_pod_that_exceeds_every_possible_node_is_refused(kind):
    with pytest.raises(msgspec.ValidationError, match="out of range"):
        msgspec.json.decode(f'{{"published":[[{kind},256]]}}', type=learned_mixes.History)


def test_rare_kinds_are_merged_without_losing_their_demand():
    common = [(requests.PodRequest(cpu_milli, gpus=1), 50) for cpu_milli in range(100)]
    rare = [(requests.PodRequest(cpu_milli, gpus=8, gpu_models=("B",)), 1) for cpu_milli in range(100)]
    whole = targets.build_workload_from_requests(common + rare)
    short = whole.with_rare_kinds_merged()
    assert (len(short.items), short.total_pod_count) == (targets.MAX_KINDS, whole.total_pod_count)
    assert (
        price_tables.gpu_model_demand_by_node(FLEET, short).tolist()
        == price_tables.gpu_model_demand_by_node(FLEET, whole).tolist()
    )


@pytest.mark.parametrize("needed", "ab")
@pytest.mark.parametrize("overridden", [False, True])
def test_the_machine_spares_the_model_that_is_needed_even_after_nodes_change(needed, overridden):
    [other], policy = set("ab") - {needed}, policies.load("muster")
    if overridden:
        listed = expected_pods.ExpectedPod(count=1, gpus=1, gpu_models=(needed.upper(),))
        policy = scoring_policies.with_expected_pods(policy, (listed,))
    machine = decision_machine.Machine(scorings.compile_scoring(policy, FLEET))
    assert not machine.handle(events.PodMixChanged(mix_of(gang(nodes=pool(other if overridden else needed)))), 0)
    machine.handle(events.TopologyChanged(scorings.compile_scoring(policy, FLEET)), 0)
    [start] = machine.handle(events.GangSubmitted(gang()), 0)
    assert [grant.node for grant in start.placement.grants] == [FLEET.row[other]]
