"""Fleets of several GPU models at random occupancy, pods of every kind, and targets: what tests of scoring rules draw."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from hypothesis import strategies

from scheduler.core.model import devices, fabrics, nodes, requests
from scheduler.core.placement import scoring_policies, scorings
from scheduler.core.placement.pricing.targets import TargetWorkload, build_workload_from_requests
from scheduler.core.placement.score import feasible, tables
from scheduler.core.snapshot import demands, topologies
from scheduler.core.snapshot.snapshots import FULL, Grant, Snapshot, empty

MODELS = (devices.GpuModel("P4", "Pascal", 8_000), devices.GpuModel("T4", "Turing", 16_000))

RULES: tuple[scoring_policies.PodRule, ...] = tuple(scorings.RULES)


def machine(
    name: str, gpus: int, cpu: int = 32_000, model: devices.GpuModel = MODELS[0], max_pods: int = 100
) -> nodes.NodeTopology:
    """Return a machine without links."""
    own = tuple(devices.Gpu(i, model, f"{name}/{i}") for i in range(gpus))
    return nodes.NodeTopology(name, f"{model.name}x{gpus}", cpu, 64_000, own, max_pods=max_pods)


def fleet(machines: Sequence[nodes.NodeTopology], tie: Sequence[int] | None = None) -> topologies.Topology:
    """Compile machines that hang directly below the root, rows in the order given."""
    built = {machine.name: machine for machine in machines}
    compiled = topologies.compile_topology(
        fabrics.build_from_domain_paths(built, dict.fromkeys(built, ("r",)), ("rack",))
    )
    rows = [compiled.row[machine.name] for machine in machines]
    assert rows == list(range(len(machines))), "machines must be given in order of name"
    if tie is None:
        return compiled
    again = fabrics.build_from_domain_paths(built, dict.fromkeys(built, ("r",)), ("rack",))
    return topologies.compile_topology(again, tie=tie)


@strategies.composite
def fleets(draw: strategies.DrawFn, most: int = 7) -> topologies.Topology:
    """Draw up to `most` machines of two models with unequal capacities, ties in random order."""
    count = draw(strategies.integers(1, most))
    machines = [
        machine(
            f"n{index}",
            draw(strategies.sampled_from((0, 1, 2, 4, 4, 8))),
            draw(strategies.sampled_from((4_000, 16_000, 48_000, 96_000))),
            draw(strategies.sampled_from(MODELS)),
            draw(strategies.sampled_from((2, 100, 100))),
        )
        for index in range(count)
    ]
    return fleet(machines, draw(strategies.permutations(range(count))))


@strategies.composite
def pods(draw: strategies.DrawFn) -> requests.PodRequest:
    """Draw a CPU-only, shared or whole-GPU pod."""
    gpus = draw(strategies.sampled_from((0, 1, 1, 1, 2, 4, 8)))
    share = gpus == 1 and draw(strategies.booleans())
    models = draw(strategies.sampled_from(((), (), ("P4",), ("T4",), ("P4", "T4"), ("none",)))) if gpus else ()
    return requests.PodRequest(
        cpu_milli=draw(strategies.sampled_from((0, 500, 3_152, 8_000, 20_000))),
        memory_mib=draw(strategies.sampled_from((0, 512, 30_000))),
        gpus=gpus,
        gpu_milli=draw(strategies.sampled_from((100, 370, 500, 810))) if share else 1000,
        gpu_models=models,
    )


def targets() -> strategies.SearchStrategy[TargetWorkload]:
    """Draw a small target workload."""
    counted = strategies.tuples(pods(), strategies.integers(1, 40))
    return strategies.lists(counted, min_size=0, max_size=6).map(build_workload_from_requests)


def place(snapshot: Snapshot, pod: requests.PodRequest, pick: int) -> Grant | None:
    """Put a pod on the feasible node that `pick` says, devices as `pick` says; None where it fits nowhere."""
    wanted = demands.compile_pod_request(snapshot.topology, pod)
    able = np.flatnonzero(feasible.nodes_that_fit_pod(snapshot, wanted, np.arange(len(snapshot.up))))
    if not len(able):
        return None
    row = int(able[pick % len(able)])
    size = len(snapshot.topology.nodes[row].gpus)
    room = [g for g in range(size) if snapshot.gpu_free[row, g] >= pod.gpu_milli and int(wanted.eligible[row]) >> g & 1]
    start = pick % len(room) if pod.gpus and room else 0
    chosen = (room[start:] + room[:start])[: pod.gpus]
    mask = sum(1 << g for g in chosen)
    grant = Grant(row, mask, pod.gpu_milli if mask else 0, pod.cpu_milli, pod.memory_mib)
    snapshot.take(grant)
    return grant


@strategies.composite
def snapshots(draw: strategies.DrawFn, most: int = 7) -> Snapshot:
    """Draw a fleet on which pods came and went, a node may be cordoned and a GPU may have failed."""
    snapshot = empty(draw(fleets(most)))
    held: list[Grant] = []
    for pod, pick in draw(strategies.lists(strategies.tuples(pods(), strategies.integers(0, 1 << 16)), max_size=12)):
        if held and pick % 5 == 0:
            snapshot.release(held.pop(pick % len(held)))
        elif (grant := place(snapshot, pod, pick)) is not None:
            held.append(grant)
    for row, node in enumerate(snapshot.topology.nodes):
        if draw(strategies.integers(0, 9)) == 0:
            snapshot.set_schedulable(row, False)
        if node.gpus and draw(strategies.integers(0, 9)) == 0 and snapshot.gpu_free[row, 0] == FULL:
            snapshot.set_gpu_failed(row, 0, True)
    return snapshot


def named(rule: scoring_policies.PodRule, **weights: int) -> scoring_policies.ScoringPolicy:
    """Return a policy with a pod rule."""
    spec = scoring_policies.Spec(pods=scoring_policies.PodScoring(rule=rule, weights=weights))
    return scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name=rule), spec=spec)


def compiled(
    rule: scoring_policies.PodRule,
    fleet_topology: topologies.Topology,
    expected: TargetWorkload | None = None,
    seed: int = 0,
    **weights: int,
) -> scorings.Scoring:
    """Compile a pod rule for a fleet."""
    return scorings.compile_scoring(named(rule, **weights), fleet_topology, expected, seed)


def tables_of(
    fleet_topology: topologies.Topology, expected: TargetWorkload | None = None, **weights: int
) -> tables.ScoringTables:
    """Compile the tables of the opportunity cost."""
    return compiled("opportunity-cost", fleet_topology, expected, **weights).tables


def loads(snapshot: Snapshot, row: int, *pairs: Any) -> None:
    """Take ``(GPU mask, milli, CPU milli)`` of a node, one grant per pair."""
    for mask, milli, cpu in pairs:
        snapshot.take(Grant(row, mask, milli if mask else 0, cpu))
