"""Gauges of fleet, queue and tenants from machines in known states."""

import random
import time
from collections import Counter
from collections.abc import Iterable

import pytest
from prometheus_client import metrics_core

from benchmarks import large_fleets
from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.model import gangs, requests
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.placement.score import fragmentation
from scheduler.core.snapshot import snapshots
from scheduler.inputs import policies
from scheduler.programs.service.metrics import fleet, tenants, waste
from tests.support.catalog_core import core


def gang(name: str, pods: int = 1, gpus: int = 8, tenant: str = "default", **more: object) -> gangs.Gang:
    return gangs.Gang(name, (gangs.Role("worker", pods, requests.PodRequest(gpus=gpus, **more)),), tenant=tenant)


def samples(families: Iterable[metrics_core.Metric]) -> dict[tuple[str, ...], float]:
    """Return values by name and labels in the order of the family."""
    return {
        (sample.name.removeprefix("muster_"), *sample.labels.values()): sample.value
        for family in families
        for sample in family.samples
    }


def fleet_of(machine: decision_machine.Machine) -> dict[tuple[str, ...], float]:
    return samples(fleet.families(machine.snapshot, fleet.models(machine.snapshot.topology), machine.placed_gangs))


def slowly(snapshot: snapshots.Snapshot) -> Counter[tuple[str, str]]:
    """Count GPUs by model and state, GPU by GPU."""
    count: Counter[tuple[str, str]] = Counter()
    for n, node in enumerate(snapshot.topology.nodes):
        for gpu in node.gpus:
            left, slices = int(snapshot.gpu_free[n, gpu.index]), int(snapshot.slices_used[n, gpu.index])
            if int(snapshot.failed_gpus[n]) >> gpu.index & 1:
                word = "failed"
            elif slices or 0 < left < 1000:
                word = "partial"
            elif left == 1000:
                word = "free" if snapshot.up[n] else "closed"
            else:
                word = "used"
            count[gpu.model.name, word] += 1
    return count


@pytest.mark.parametrize("seed", range(6))
def test_gpus_by_state_are_what_counting_one_by_one_gives(seed: int) -> None:
    draw = random.Random(seed)
    machine = core([draw.choice(("hgx-h100", "dgx-a100", "dgx-1v")) for _ in range(6)])
    for i in range(12):
        more = draw.choice(({"gpus": 1, "gpu_milli": 300}, {"gpus": 1}, {"gpus": 4}, {"gpus": 1, "mig": "1g.10gb"}))
        machine.handle(events.GangSubmitted(gang(f"g{i}", **more)), float(i))
    last_with_free = machine.snapshot.free_mask.nonzero()[0][-1]
    machine.handle(events.NodeCordoned(machine.snapshot.topology.nodes[last_with_free].name), 20.0)
    machine.handle(events.DeviceFailed("n0", 7), 21.0)
    exported, counted = fleet_of(machine), slowly(machine.snapshot)
    models = {model for model, _ in counted}
    assert {word for _, word in counted} >= {"free", "closed", "failed"}
    for model in models:
        for word in fleet.STATES:
            assert exported["gpus", model, word] == counted[model, word], (model, word)
        assert sum(exported["gpus", model, word] for word in fleet.STATES) == sum(
            gpu.model.name == model for node in machine.snapshot.topology.nodes for gpu in node.gpus
        )


def test_rooms_are_the_largest_and_the_idle_domains() -> None:
    machine = core(["hgx-h100"] * 4)
    model = "H100-SXM5-80GB"
    machine.handle(events.Adopted(gang("a", gpus=3), (snapshots.Grant(0, 0b111, 1000),)), 0.0)
    machine.handle(events.Adopted(gang("b", gpus=8), (snapshots.Grant(2, 0xFF, 1000),)), 0.0)
    exported = fleet_of(machine)
    assert exported["domain_free_gpus_max", "node", model] == 8
    assert exported["domain_free_gpus_max", "rack", model] == 13
    assert exported["domain_free_gpus_max", "cluster", model] == 21
    assert (exported["idle_domains", "node", model], exported["idle_domains", "rack", model]) == (2, 0)
    assert (exported["domains", "node", model], exported["domains", "rack", model]) == (4, 2)
    machine.handle(events.NodeCordoned("n1"), 1.0)
    assert fleet_of(machine)["idle_domains", "node", model] == 1, "nothing starts on a node that is shut"


def test_reservations_are_reported_until_they_are_confirmed() -> None:
    machine = core(["hgx-h100"] * 2, reservation_s=60.0)
    machine.handle(events.GangSubmitted(gang("g", 2, 4)), 0.0)
    assert fleet_of(machine)["reserved_gpus", "H100-SXM5-80GB"] == 8
    machine.handle(events.Bound("g"), 1.0)
    assert fleet_of(machine)["reserved_gpus", "H100-SXM5-80GB"] == 0


def test_series_of_models_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fleet, "MAX_MODELS", 1)
    machine = core(["hgx-h100", "hgx-h100", "dgx-a100", "dgx-1v"])
    exported = fleet_of(machine)
    assert exported["gpus", "H100-SXM5-80GB", "free"] == 16
    assert exported["gpus", "other", "free"] == 16
    assert {labels[1] for labels in exported if labels[0] == "gpus"} == {"H100-SXM5-80GB", "other"}


def test_series_of_tenants_are_bounded_and_nobody_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tenants, "MAX_TENANTS", 3)
    machine = core(["hgx-h100"] * 4)
    for i in range(5):
        machine.handle(events.GangSubmitted(gang(f"g{i}", 1, 5 - i, f"t{i}")), float(i))
    for i in range(5, 9):
        machine.handle(events.GangSubmitted(gang(f"g{i}", 4, 8, f"t{i}")), float(i))
    exported = samples(tenants.families(machine, (), 100.0))
    held = {labels[1]: value for labels, value in exported.items() if labels[0] == "tenant_gpus"}
    assert held == {"t0": 5, "t1": 4, "t2": 3, "other": 3}
    waiting = {labels[1:]: value for labels, value in exported.items() if labels[0] == "waiting_gangs"}
    assert waiting == {("InsufficientGPUs", "other"): 4}
    assert exported["oldest_wait_seconds", "other"] == 95.0


def test_the_bandwidth_is_the_engines_by_level() -> None:
    machine = core(["hgx-h100"] * 2)
    machine.handle(events.GangSubmitted(gang("wide", 2, 4)), 0.0)
    machine.handle(events.GangSubmitted(gang("near", 1, 2)), 0.0)
    machine.handle(events.GangSubmitted(gang("lone", 1, 1)), 0.0)
    exported = samples(tenants.families(machine, (), 1.0))
    wanted: dict[str, list[int]] = {}
    for held in machine.placed_gangs:
        wanted.setdefault(held.placement.level, []).append(held.placement.bandwidth_mb_s)
    assert sum(exported["placed_gangs", level] for level in wanted) == 3
    for level, values in wanted.items():
        predicted = [value for value in values if value]
        assert exported["predicted_bandwidth_bytes_per_second", level, "min"] == min(predicted) * 1e6
        assert exported["predicted_bandwidth_bytes_per_second", level, "max"] == max(predicted) * 1e6


def test_fragmentation_is_what_the_workload_can_not_use() -> None:
    machine = core(["hgx-h100"] * 2)
    kept = waste.Waste()
    assert kept.gpus(machine) is None, "without a workload nothing is wasted"
    machine.handle(events.Adopted(gang("a", gpus=2), (snapshots.Grant(0, 0b11, 1000),)), 0.0)
    machine.handle(events.GangSubmitted(gang("big", 2, 8)), 1.0)
    # pods seen: one of 2 GPUs, two of 8; node 0 has 6 free GPUs that the pods of 8 can't use: 2/3 of 6
    assert kept.gpus(machine) == pytest.approx(4.0)
    exported = samples(kept.families(machine))
    assert exported["fragmentation_ratio",] == pytest.approx(4.0 / 16)
    machine.handle(events.GangCancelled("big"), 2.0)
    assert kept.gpus(machine) == 0.0, "a pod of 2 GPUs fits into 6"


def test_fragmentation_is_the_simulators_where_the_policy_has_a_target() -> None:
    wanted = targets.build_workload_from_requests([(requests.PodRequest(gpus=n), n) for n in (1, 2, 4, 8)])
    machine = core(["hgx-h100"] * 4, wanted)
    for i in range(5):
        machine.handle(events.GangSubmitted(gang(f"g{i}", 1, 3)), float(i))
    measure = fragmentation.compile_fragmentation_measure(machine.snapshot.topology, wanted)
    nodes = range(len(machine.snapshot.up))
    unusable = measure.unusable_gpu_capacity(
        machine.snapshot.gpu_free.astype("int64"), machine.snapshot.cpu_free, list(nodes)
    )
    assert waste.Waste().gpus(machine) == pytest.approx(unusable.sum() / measure.total / 1000)


def test_a_scrape_of_5000_nodes_does_not_hold_the_loop_for_long() -> None:
    scoring = scorings.compile_scoring(policies.load("muster"), large_fleets.large())
    machine = decision_machine.Machine(scoring, queue_config.QueueConfig())
    for i in range(2000):
        size = (1, 2, 4, 8)[i % 4]
        machine.handle(events.GangSubmitted(gang(f"g{i}", 2, size, f"t{i % 40}")), float(i))
    kinds, kept = fleet.models(machine.snapshot.topology), waste.Waste()

    def scrape() -> float:
        began = time.thread_time()  # other programs of the machine do not count
        list(fleet.families(machine.snapshot, kinds, machine.placed_gangs))
        list(tenants.families(machine, (), 5000.0))
        list(kept.families(machine))
        return time.thread_time() - began

    scrape()  # the first after a change of the fleet or the workload compiles
    took = []
    for i in range(3):
        machine.handle(events.GangFinished(f"g{4 * i}"), 6000.0 + i)
        took.append(scrape())
    print(f"scrape of 5,000 nodes: {min(took) * 1e3:.1f} ms")
    assert min(took) < 0.25
