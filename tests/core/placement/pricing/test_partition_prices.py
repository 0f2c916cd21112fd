"""MIG partitions: what a cut GPU is worth, and that the price is that of the very slices which the device rule gives."""

import numpy as np
from hypothesis import given, settings, strategies

from scheduler.core.model import devices, nodes, requests
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.placement import device_choice
from scheduler.core.placement.feasibility import partitions
from scheduler.core.placement.pricing import partition_prices, targets
from scheduler.core.placement.score import feasible
from scheduler.core.snapshot import demands, snapshots, topologies
from tests.core.placement import states

A100 = gpu_models.A100_SXM4_40
NAMES = [profile.name for profile in A100.mig]


def mig(name: str, count: int = 1, cpu: int = 0) -> requests.PodRequest:
    return requests.PodRequest(cpu_milli=cpu, gpus=count, mig=name)


def wants(**counts: int) -> targets.TargetWorkload:
    """Return a target of A100 partitions, for example ``wants(_1g=7)``."""
    by_compute = {f"_{p.compute}g": p.name for p in reversed(A100.mig) if "+me" not in p.name and p.profile_id != 15}
    return targets.build_workload_from_requests([(mig(by_compute[key]), count) for key, count in counts.items()])


def profile(compute: int) -> devices.MigProfile:
    """Return the plain A100 profile with so many compute slices."""
    return next(p for p in A100.mig if p.compute == compute and "+me" not in p.name)


def machine(name: str, gpus: int = 2) -> nodes.NodeTopology:
    own = tuple(devices.Gpu(i, A100, f"{name}/{i}", mig_enabled=True) for i in range(gpus))
    return nodes.NodeTopology(name, f"mig{gpus}", 64_000, 64_000, own)


def test_a_gpu_for_small_partitions_is_worth_the_ones_that_still_fit() -> None:
    table = partition_prices.gpu_value_by_used_slices(A100, wants(_1g=10))
    assert table[0] == 1_000_000
    assert [int(table[used]) for used in (0b1, 0b11, 0b1111111)] == [857_143, 714_286, 0]
    assert table[A100.partition_slice_mask(profile(4), 0)] == 428_571  # three singles beside a 4g


def test_a_gpu_that_can_no_longer_be_whole_has_lost_what_whole_ones_are_worth() -> None:
    """Only full-size partitions are asked for: the first slice takes everything."""
    table = partition_prices.gpu_value_by_used_slices(A100, wants(_7g=3))
    assert table[0] == 1_000_000
    assert not table[1:].any()


def test_the_middle_of_a_gpu_is_dear_where_halves_are_wanted() -> None:
    """Only 3g is asked for: a slice in a half that is gone already costs nothing more."""
    table = partition_prices.gpu_value_by_used_slices(A100, wants(_3g=5))
    assert [int(table[used]) for used in (0, 0b1, 0b1000, 0b10000, 0b11, 0b10001)] == [
        *(1_000_000, 500_000, 500_000, 500_000, 500_000, 0)
    ]


def test_what_the_target_does_not_ask_for_is_valued_by_its_slices() -> None:
    table = partition_prices.gpu_value_by_used_slices(
        A100, targets.build_workload_from_requests([(requests.PodRequest(gpus=1), 5)])
    )
    assert (
        table.tolist()
        == (
            partitions.mig_capacity_score_table(A100).astype(np.int64)
            * 1_000_000
            // partitions.mig_capacity_score_table(A100)[0]
        ).tolist()
    )
    other = targets.build_workload_from_requests([(requests.PodRequest(gpus=1, mig=NAMES[0], gpu_models=("H100",)), 5)])
    assert partition_prices.gpu_value_by_used_slices(A100, other).tolist() == table.tolist()


def test_small_partitions_have_a_price_where_large_ones_dominate() -> None:
    """Each 4g leaves three slices, which is more than the 1g and 3g need on average. They still compete for them."""
    table = partition_prices.gpu_value_by_used_slices(A100, wants(_1g=5, _3g=10, _4g=50, _7g=30))
    large = A100.partition_slice_mask(profile(4), 0)
    first, second = (A100.partition_slice_mask(profile(1), start) for start in (4, 5))
    spoils_a_half = table[large] - table[large | first]
    fills_a_gap = table[large | first] - table[large | first | second]
    assert spoils_a_half > fills_a_gap > 0


@settings(max_examples=20)
@given(strategies.dictionaries(strategies.sampled_from(NAMES), strategies.integers(1, 20), min_size=1))
def test_slices_in_use_never_add_worth(counts: dict[str, int]) -> None:
    table = partition_prices.gpu_value_by_used_slices(
        A100, targets.build_workload_from_requests([(mig(name), n) for name, n in counts.items()])
    )
    assert abs(int(table[0]) - 1_000_000) <= 1 and table.min() >= 0
    for bit in range(9):
        without = np.array([used for used in range(512) if not used >> bit & 1])
        assert (table[without] >= table[without | 1 << bit]).all()


@strategies.composite
def cut_fleets(draw: strategies.DrawFn) -> snapshots.Snapshot:
    """Draw up to three machines with partitions on them; one may have no GPU in MIG mode."""
    machines = [machine(f"m{i}", draw(strategies.integers(1, 3))) for i in range(draw(strategies.integers(1, 3)))]
    if draw(strategies.booleans()):
        machines.append(states.machine("plain", 2))
    snapshot = snapshots.empty(states.fleet(machines))
    for name, row in draw(
        strategies.lists(strategies.tuples(strategies.sampled_from(NAMES), strategies.integers(0, 2)), max_size=10)
    ):
        wanted = demands.compile_pod_request(snapshot.topology, mig(name))
        if row < len(machines) and feasible.nodes_that_fit_pod(snapshot, wanted, np.array([row]))[0]:
            rule = draw(strategies.sampled_from(("best-subset", "first-fit")))
            for grant in device_choice.choose_devices_on_node(snapshot, wanted, row, 1, rule):  # type: ignore[arg-type]
                snapshot.take(grant)
    return snapshot


def fits(snapshot: snapshots.Snapshot, wanted: demands.CompiledRequest, row: int) -> bool:
    """Return whether the device rule finds all instances of a pod."""
    try:
        return len(device_choice.choose_devices_on_node(snapshot, wanted, row, 1, "best-subset")) == 1
    except snapshots.InvariantError:
        return False


@given(cut_fleets(), strategies.sampled_from(NAMES), strategies.integers(1, 4))
def test_a_node_is_feasible_exactly_when_the_device_rule_finds_capacity(
    snapshot: snapshots.Snapshot, name: str, count: int
) -> None:
    wanted = demands.compile_pod_request(snapshot.topology, mig(name, count))
    rows = np.arange(len(snapshot.up))
    assert feasible.nodes_that_fit_pod(snapshot, wanted, rows).tolist() == [
        fits(snapshot, wanted, row) for row in rows.tolist()
    ]


def test_two_media_engines_need_two_gpus() -> None:
    """Seven places of a slice with the media engine are free, but a GPU has one engine."""
    media = next(p.name for p in A100.mig if "+me" in p.name)
    snapshot = snapshots.empty(states.fleet([machine("a", 1), machine("b", 2)]))
    wanted = demands.compile_pod_request(snapshot.topology, mig(media, 2))
    assert feasible.nodes_that_fit_pod(snapshot, wanted, np.array([0, 1])).tolist() == [False, True]


def worth_of(fleet: topologies.Topology, snapshot: snapshots.Snapshot, row: int, wanted: targets.TargetWorkload) -> int:
    """Return what a node's GPUs in MIG mode are worth, micro-GPU."""
    table = partition_prices.gpu_value_by_used_slices(A100, wanted)
    own = fleet.nodes[row].gpus
    return sum(int(table[snapshot.slices_used[row, gpu.index]]) for gpu in own if gpu.mig_enabled)


@given(cut_fleets(), strategies.sampled_from(NAMES), strategies.integers(1, 3))
def test_the_price_is_the_worth_lost_where_the_device_rule_puts_the_partitions(
    snapshot: snapshots.Snapshot, name: str, count: int
) -> None:
    wanted = targets.build_workload_from_requests([(mig(NAMES[0]), 5), (mig(NAMES[-1]), 2), (mig(NAMES[4]), 3)])
    weights = dict.fromkeys(states.scoring_policies.POD_WEIGHTS["opportunity-cost"], 0) | {"value": 1000}
    scoring = states.compiled("opportunity-cost", snapshot.topology, wanted, **weights)
    pod = scoring.compile_request(mig(name, count))
    row = scoring.up_to_date_node_costs(snapshot, pod)
    for at in np.flatnonzero(feasible.nodes_that_fit_pod(snapshot, pod, np.arange(len(snapshot.up)))).tolist():
        work = snapshot.copy()
        for grant in device_choice.choose_devices_on_node(snapshot, pod, at, 1, "best-subset"):
            work.take(grant)
        fleet = snapshot.topology
        lost = worth_of(fleet, snapshot, at, wanted) - worth_of(fleet, work, at, wanted)
        assert (int(row.cost[at]), int(row.gpu[at])) == (1000 * lost, -1)


def test_a_small_partition_goes_where_the_large_one_is_lost_already() -> None:
    """Full-size ones are wanted too: the GPU that is cut already takes the small one, whole or not."""
    fleet = states.fleet([machine("a", 1), machine("b", 1)])
    scoring = states.compiled("opportunity-cost", fleet, wants(_1g=7, _7g=3))
    snapshot = snapshots.empty(fleet)
    snapshot.take(snapshots.Grant(1, 1, partitions=((0, 1 << 6),)))
    chosen = scoring.choose_best_node(snapshot, scoring.compile_request(mig(profile(1).name)))
    assert chosen is not None and chosen.node == 1
    terms = dict(scoring.break_down_cost(snapshot, scoring.compile_request(mig(profile(1).name)), chosen))
    assert sum(terms.values()) == chosen.cost and "value" in terms
