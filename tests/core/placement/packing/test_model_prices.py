"""Gangs that take any GPU keep off models on which others insist, and do not mix fast and slow ones without need."""

from collections.abc import Sequence

import pytest

from scheduler.core.model import devices, requests
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.placement import engine, placements, scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies
from tests.core.placement import fleets

FAST, SLOW = gpu_models.B200_SXM_180, gpu_models.H100_SXM5_80


def fleet(racks: Sequence[Sequence[devices.GpuModel]]) -> topologies.Topology:
    """Return racks with a machine of each of some models."""
    names = {f"r{rack}n{row}": model for rack, models in enumerate(racks) for row, model in enumerate(models)}
    paths = {name: ("b0", name[:2]) for name in names}
    return fleets.fleet(paths, {name: fleets.machine(name, 4, model=model) for name, model in names.items()})


def models(topology: topologies.Topology, wanted: targets.TargetWorkload, priced: bool) -> list[str]:
    """Return the GPU models on which a gang of two whole machines is placed."""
    chosen = policies.load("muster")
    weights = {} if priced else dict.fromkeys(("pressure", "mixed"), 0)
    weights["bandwidth"] = 0  # Speed alone would choose the fast model.
    gangs = chosen.spec.gangs.model_copy(update={"weights": chosen.spec.gangs.weights | weights})
    chosen = chosen.model_copy(update={"spec": chosen.spec.model_copy(update={"gangs": gangs})})
    scoring = scorings.compile_scoring(chosen, topology, wanted)
    answer = engine.place(snapshots.empty(topology), fleets.workers(2, gpus=4), scoring)
    assert isinstance(answer, placements.Placement)
    return sorted({topology.nodes[node].gpus[0].model.name for node in answer.nodes})


ANYTHING = requests.PodRequest(gpus=4)
SLOW_ONES = requests.PodRequest(gpus=4, gpu_models=(SLOW.name,))


@pytest.mark.parametrize(("priced", "expected"), [(True, FAST), (False, SLOW)])
def test_a_gang_keeps_off_a_model_on_which_others_insist(priced: bool, expected: devices.GpuModel) -> None:
    topology = fleet([[SLOW, SLOW], [FAST] * 4])
    wanted = targets.build_workload_from_requests([(SLOW_ONES, 1), (ANYTHING, 1)])
    assert models(topology, wanted, priced) == [expected.name]


@pytest.mark.parametrize(("priced", "expected"), [(True, [FAST]), (False, [SLOW, FAST])])
def test_a_gang_does_not_mix_models_where_one_suffices(priced: bool, expected: list[devices.GpuModel]) -> None:
    topology = fleet([[SLOW, FAST], [FAST] * 4])
    wanted = targets.build_workload_from_requests([(ANYTHING, 1)])
    assert models(topology, wanted, priced) == sorted(model.name for model in expected)
