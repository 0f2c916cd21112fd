"""In a mixed cluster of equally fast GPUs, small pods spare the machines that the expected pods need, and only those."""

from dataclasses import replace

import numpy as np
import pytest

from scheduler.core.gang import decision_machine, effects, events, queue_config
from scheduler.core.model import fabrics, gangs
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.requests import PodRequest
from scheduler.core.placement import learned_mixes, scorings
from scheduler.core.placement.pricing import price_tables, targets
from scheduler.core.snapshot import topologies
from tests.core.placement import fleets
from tests.support.small_core import gang, only

HGX, TRAY, PAIRS, PCIE = "hgx-h100", "gb200-nvl72", "a100-pcie-pairs", "l40s-8"
SINGLE, NODE = PodRequest(gpus=1), PodRequest(gpus=8)


def of_machines(*machines):
    named = {each.name: each for each in machines}
    return topologies.compile_topology(fabrics.build_from_domain_paths(named, dict.fromkeys(named, ("r",)), ("rack",)))


def fleet(*kinds):
    return of_machines(*(catalog.build_node_of_model(kind, f"n{number}") for number, kind in enumerate(kinds)))


def mix(*pods):
    return targets.build_workload_from_requests((pod, 1) for pod in pods)


def scheduler(cluster, expected):
    scoring = scorings.compile_scoring(fleets.equally_fast(cluster), cluster, expected)
    return decision_machine.Machine(scoring, queue_config.QueueConfig("quick", least_bandwidth=60))


def started_on(machine, submitted):
    start = only(machine.handle(events.GangSubmitted(submitted), 0), effects.Start)
    return machine.scoring.topology.nodes[start.placement.nodes[0]].machine


@pytest.mark.parametrize("gpus", [1, 2, 4])
@pytest.mark.parametrize(("needed", "taken"), [(NODE, TRAY), (PodRequest(gpus=4, gpu_models=("GB200-186GB",)), HGX)])
def test_trays_are_spared_only_while_gangs_need_them(gpus, needed, taken):
    machine = scheduler(fleet(HGX, HGX, TRAY, TRAY), mix(needed, SINGLE))
    assert started_on(machine, gang("pod", 1, gpus)) == taken


def test_a_single_gpu_comes_from_the_slow_machine_but_pairs_do_not_follow_it():
    machine = scheduler(fleet(HGX, HGX, HGX, PCIE), mix(NODE, SINGLE, SINGLE, SINGLE, PodRequest(gpus=2)))
    assert [started_on(machine, gang(f"of-{gpus}", 1, gpus)) for gpus in (1, 2, 8)] == [PCIE, HGX, HGX]


def test_a_single_gpu_opens_the_slow_machine_rather_than_fill_a_gap_on_a_fast_one():
    machine = scheduler(fleet(HGX, HGX, HGX, PCIE), mix(NODE, SINGLE, SINGLE, SINGLE, PodRequest(gpus=2)))
    assert [started_on(machine, gang(f"of-{gpus}", 1, gpus)) for gpus in (2, 1)] == [HGX, PCIE]


def test_nothing_is_charged_without_demand_or_known_differences():
    counted = of_machines(*(catalog.build_node_without_links(f"n{gpus}", gpus, "G2", 1000, 1000) for gpus in (2, 8)))
    cases = (fleet(HGX, TRAY, TRAY), SINGLE), (fleet(HGX, HGX), NODE), (counted, NODE), (of_machines(), NODE)
    for cluster, pod in cases:
        assert not price_tables.compile_capacity_prices(cluster, mix(pod)).pod_pressure.any()


def test_gangs_and_pods_pay_for_the_only_node_in_mig_mode():
    plain, other = (catalog.build_node_of_model("dgx-a100", name) for name in "ab")
    cluster = of_machines(plain, replace(other, gpus=tuple(replace(gpu, mig_enabled=True) for gpu in other.gpus)))
    prices = price_tables.compile_capacity_prices(cluster, mix(NODE, SINGLE, PodRequest(gpus=1, mig="2g.20gb")))
    assert prices.pressure.tolist() == prices.pod_pressure.tolist() == [0, 200]


@pytest.mark.parametrize(("pods", "effect"), [(1, effects.Start), (2, effects.Wait)])
def test_only_a_gang_of_several_pods_waits_for_a_faster_kind_of_machine(pods, effect):
    machine = scheduler(fleet(HGX, HGX, PCIE, PCIE), mix())
    assert started_on(machine, gang("first", 2, 8, expected_s=600)) == HGX
    only(machine.handle(events.GangSubmitted(gang("next", pods, 8, expected_s=3600)), 1), effect)


def test_a_pair_waits_for_a_bridge_if_all_machines_have_one():
    machine = scheduler(fleet(PAIRS), mix())
    for name in "abcd":
        started_on(machine, gang(name, 1, 1, expected_s=600))
    for name in [each.gang.name for each in machine.placed_gangs if each.placement.grants[0].mask & 0b0101]:
        machine.handle(events.GangFinished(name), 1)
    only(machine.handle(events.GangSubmitted(gang("pair", 1, 2, expected_s=3600)), 2), effects.Wait)


def test_the_first_replicas_of_a_new_installation_leave_the_large_nodes_whole():
    cluster, first = fleet(HGX, HGX, PAIRS, PAIRS), gangs.build_single_pod_gang("first", PodRequest(gpus=4))
    learned = learned_mixes.PodMixLearner().observe_submitted_gang(first, cluster)
    assert list(learned_mixes.precompute_mix_updates([first], np.array([0]), cluster)) == [(1, learned)]
    assert started_on(scheduler(cluster, learned), gang("replica", 1, 2)) == PAIRS
    assert started_on(scheduler(cluster, mix(PodRequest(gpus=4))), gang("replica", 1, 2)) == HGX
