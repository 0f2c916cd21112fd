"""Among equally fast GPUs, standalone pods leave the nodes of a multi-node NVLink fabric to the gangs that are expected there."""

from dataclasses import replace

import pytest

from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.model import fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import price_tables, targets
from scheduler.core.snapshot import topologies
from tests.core.placement import fleets
from tests.support.small_core import gang, nodes_of

TRAYS = catalog.build_nvl72_rack("nvl", "11111111-2222-3333-4444-555555555555")
OTHERS = tuple(catalog.build_node_of_model("hgx-h100", name) for name in ("a", "b"))


def fleet(*machines):
    paths = {each.name: ("nvl" if each in TRAYS else "other",) for each in machines}
    return topologies.compile_topology(
        fabrics.build_from_domain_paths({each.name: each for each in machines}, paths, ("rack",))
    )


def mix(gpus: int) -> targets.TargetWorkload:
    return targets.build_workload_from_requests([(requests.PodRequest(gpus=gpus), 1)])


def filled(gpus: int) -> decision_machine.Machine:
    """Return a machine that expects pods of four GPUs, after standalone pods have asked for 16 GPUs."""
    cluster = fleet(*TRAYS, *OTHERS)
    scoring = scorings.compile_scoring(fleets.equally_fast(cluster), cluster, mix(4))
    machine = decision_machine.Machine(scoring, queue_config.QueueConfig("quick"))
    for number in range(16 // gpus):
        machine.handle(
            events.GangSubmitted(gangs.build_single_pod_gang(f"pod-{number}", requests.PodRequest(gpus=gpus))), 0
        )
    return machine


@pytest.mark.parametrize("gpus", [1, 2, 4])
def test_a_gang_gets_the_whole_rack_although_its_trays_are_the_fastest_and_tightest_fit_for_pods(gpus):
    machine = filled(gpus)
    machine.handle(events.GangSubmitted(gang("rack", len(TRAYS), required="rack")), 1)
    assert not machine.queue.waiting


def test_a_pod_takes_a_tray_rather_than_wait():
    machine = filled(4)
    machine.handle(events.GangSubmitted(gang("more", 1)), 1)
    assert nodes_of(machine.placed_gangs["more"].placement, machine) == [TRAYS[0].name]


def test_a_fabric_of_one_node_costs_nothing():
    alone = replace(OTHERS[0], gpus=tuple(replace(gpu, fabric_id="own.0") for gpu in OTHERS[0].gpus))
    prices = price_tables.compile_capacity_prices(fleet(alone, OTHERS[1]), mix(8))
    assert not prices.pod_pressure.any()
