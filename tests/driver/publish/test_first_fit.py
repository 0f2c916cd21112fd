"""What first fit takes from our slices: device lists in our order against the same devices by index."""

import copy
import random
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import permutations
from typing import Any

import pytest

from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import device_order, node_slices
from scheduler.core.snapshot import subsets, wiring
from tests.driver.publish import first_fit

BETTER = {"dgx-1v": 0.25, "a100-pcie-pairs-crossed": 0.25}
"""Machines whose index order is not already the best, and the least that the share must rise.

Pairs 0-1 and 2-3 are numbered as they are bridged, and of four GPUs joined each to each any two are as good: there no
order beats the index.
"""


def shares(kind: str, seed: int) -> tuple[float, float]:
    machine = catalog.build_node_of_model(kind, "n")
    tables, ours = subsets.tables_for_wiring(wiring.build_wiring(machine)), node_slices.encode_node_as_slices(machine)
    return first_fit.share(tables, ours, 500, seed), first_fit.share(tables, first_fit.by_index(ours), 500, seed)


@pytest.mark.parametrize("kind", list(catalog.KINDS))
def test_our_order_is_never_worse_than_the_index_and_better_where_that_is_possible(kind: str) -> None:
    ours, index = shares(kind, seed=1)
    assert ours >= index + BETTER.get(kind, 0.0)


@pytest.mark.parametrize("kind", ["a100-pcie-pairs", "a100-pcie-pairs-crossed", "h100-pcie-pairs", "hgx-h100-4"])
def test_no_order_of_four_gpus_beats_ours(kind: str) -> None:
    machine = catalog.build_node_of_model(kind, "n")
    tables, ours = subsets.tables_for_wiring(wiring.build_wiring(machine)), node_slices.encode_node_as_slices(machine)
    best = max(first_fit.share(tables, _ordered(ours, order), 100) for order in permutations(range(4)))
    assert first_fit.share(tables, ours, 100) >= best - 0.02


def test_no_sampled_order_of_a_cube_mesh_beats_ours() -> None:
    machine = catalog.build_node_of_model("dgx-1v", "n")
    tables, ours = subsets.tables_for_wiring(wiring.build_wiring(machine)), node_slices.encode_node_as_slices(machine)
    chance = random.Random(5)
    others = [_ordered(ours, chance.sample(range(8), 8)) for _ in range(150)]
    assert first_fit.share(tables, ours, 60) >= max(first_fit.share(tables, other, 60) for other in others)


def _ordered(items: Sequence[Mapping[str, Any]], ranks: Sequence[int]) -> list[dict[str, Any]]:
    """Return the slices with each GPU at the rank that it is given."""
    made = [dict(copy.deepcopy(item)) for item in items]
    for item in made:
        item["spec"]["devices"].sort(
            key=lambda entry: (
                not first_fit.is_gpu(entry),
                ranks[entry["attributes"]["index"]["int"]] if first_fit.is_gpu(entry) else 0,
            )
        )
    return made


@cache
def profile(name: str) -> first_fit.Selector:
    return lambda entry: entry["attributes"].get("profile") == {"string": name}


def cut(minor: int) -> list[dict[str, Any]]:
    machine = catalog.build_node_of_model("dgx-a100", "n")
    gpus = tuple(replace(gpu, mig_enabled=gpu.index == 0) for gpu in machine.gpus)
    return node_slices.encode_node_as_slices(
        replace(machine, gpus=gpus), features=node_slices.features_of_kubernetes_version(minor, partitionable=True)
    )


def _ascending(items: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    made = [dict(copy.deepcopy(item)) for item in items]
    for item in made:
        item["spec"].get("devices", []).sort(key=lambda e: e["attributes"].get("start", {"int": 9})["int"])
    return made


@pytest.mark.parametrize("minor", [34, 37])
def test_three_small_partitions_leave_a_large_one(minor: int) -> None:
    model = catalog.build_node_of_model("dgx-a100", "n").gpus[0].model
    small, large = (next(p.name for p in model.mig if p.name.startswith(shape)) for shape in ("1g", "4g"))
    for arranged, fits in ((cut(minor), True), (_ascending(cut(minor)), False)):
        allocator = first_fit.Allocator(arranged)
        for _ in range(3):
            assert allocator.allocate(first_fit.Request(profile(small)))
        assert bool(allocator.allocate(first_fit.Request(profile(large)))) is fits


@pytest.mark.parametrize("minor", [34, 37])
def test_a_cut_gpu_is_given_whole_only_when_nothing_else_is_left(minor: int) -> None:
    allocator = first_fit.Allocator(cut(minor))
    others = allocator.allocate(first_fit.Request(first_fit.is_gpu, 7))
    assert others and "gpu-0" not in {entry["name"] for entry in others}
    assert [entry["name"] for entry in allocator.allocate(first_fit.Request(first_fit.is_gpu)) or ()] == ["gpu-0"]


@pytest.mark.parametrize("minor", [34, 35])
@pytest.mark.parametrize("kind", ["hgx-h100", "a100-pcie-pairs-crossed"])
def test_two_mig_gpus_are_neighbours_in_any_order_of_the_slices(kind: str, minor: int) -> None:
    """Before 1.36, kube-scheduler takes a pool's slices in the order of a Go map, which differs for each pod."""
    machine = catalog.build_node_of_model(kind, "n")
    machine = replace(machine, gpus=tuple(replace(gpu, mig_enabled=True) for gpu in machine.gpus))
    pairs = [{f"gpu-{a}", f"gpu-{b}"} for a, b in device_order.pair_gpus_by_nvlink(machine)]
    features = node_slices.features_of_kubernetes_version(minor, partitionable=True)
    items, chance = node_slices.encode_node_as_slices(machine, features=features), random.Random(1)
    for _ in range(20):
        allocator = first_fit.Allocator(items)
        for _ in pairs:
            shuffled = chance.sample(items, len(items))
            allocator.devices = [entry for item in shuffled for entry in item["spec"].get("devices", ())]
            assert {entry["name"] for entry in allocator.allocate(first_fit.Request(first_fit.is_gpu, 2))} in pairs


def test_a_whole_gpu_and_its_partitions_exclude_each_other() -> None:
    allocator = first_fit.Allocator(cut(37))
    allocated = allocator.allocate(first_fit.Request(first_fit.is_gpu, 8))
    assert allocated and len({entry["name"] for entry in allocated}) == 8
    assert allocator.allocate(first_fit.Request(profile("1g.10gb"))) is None
    allocator.release(allocated)
    assert allocator.allocate(first_fit.Request(profile("1g.10gb")))
    assert allocator.allocate(first_fit.Request(first_fit.is_gpu, 8)) is None


def test_an_incomplete_pool_gives_nothing() -> None:
    assert first_fit.Allocator(cut(37)[:-1]).devices == []
