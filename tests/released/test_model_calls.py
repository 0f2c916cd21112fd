"""What the releases offered of the model and of the readers, and no program of Muster calls, still gives its results."""

import networkx as nx
import pytest
from hypothesis import given
from hypothesis.strategies import DrawFn, composite, integers, lists, sampled_from, sets

from scheduler.core.model import claims, fabrics, nodes, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots
from scheduler.inputs.objects import kueue
from tests.core.model import strategies

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_cpu_pods_claim_nothing() -> None:
    assert claims.claims_of(requests.PodRequest(cpu_milli=1000)) == ()


def test_a_whole_request_names_models_partitions_and_accelerators() -> None:
    pod = requests.PodRequest(gpus=2, mig="1g.10gb", gpu_models=("A", "B"), nics=1, accelerators=(("FPGA", 3),))
    (only,) = claims.claims_of(pod)
    rows = [(r.name, r.device_class, r.count) for r in only.requests]
    assert rows == [
        ("gpus", "mig.muster.dev", 2),
        ("nics", "nic.muster.dev", 1),
        ("accelerator-fpga", "accelerator.muster.dev", 3),
    ]
    assert only.requests[0].selectors == (
        "device.attributes['gpu.muster.dev'].productName in ['A', 'B']",
        "device.attributes['gpu.muster.dev'].profile == '1g.10gb'",
    )


def test_more_than_32_devices_make_several_claims() -> None:
    asked = claims.claims_of(requests.PodRequest(gpus=16, nics=20, accelerators=(("fpga", 10),)))
    assert [(c.name, sum(r.count for r in c.requests)) for c in asked] == [("devices", 16), ("devices-1", 30)]


@composite
def holdings(draw: DrawFn) -> tuple[nodes.NodeTopology, claims.AllocatedHolding, str]:
    """A machine, something held on it, and the MIG profile of its partitions."""
    machine = draw(strategies.topologies(max_gpus=4))
    nic_mask = draw(integers(0, (1 << len(machine.nics)) - 1))
    chosen = draw(lists(sampled_from(range(len(machine.gpus))), unique=True)) if machine.gpus else []
    accelerators = tuple(draw(sets(sampled_from(range(len(machine.accelerators)))))) if machine.accelerators else ()
    parts = [part for gpu in machine.gpus for part in claims.partitions_of(gpu)]
    part = draw(sampled_from([None, *parts]))
    if part:
        held = claims.AllocatedHolding((), 0, ((part.gpu.index, part.slices),), nic_mask, accelerators)
        return machine, held, part.profile.name
    divisible = all(machine.gpus[g].divisible for g in chosen)
    milli = draw(integers(1, 1000)) if divisible and len(chosen) == 1 else 1000
    return machine, claims.AllocatedHolding(tuple(chosen), milli if chosen else 0, (), nic_mask, accelerators), ""


@given(holdings())
def test_allocations_come_back_as_what_is_held(case: tuple[nodes.NodeTopology, claims.AllocatedHolding, str]) -> None:
    machine, held, profile = case
    ids = [f"00000000-0000-4000-8000-{i:012d}" for i in range(4)]
    rows = claims.allocations(machine, held, profile=profile, share_ids=ids, accelerators=held.accelerators)
    assert claims.held(machine, rows) == held
    assert len({row.device for row in rows}) == len(rows)
    for row in rows:
        gpu = next((gpu for gpu in machine.gpus if gpu.name == row.device), None)
        assert bool(row.share_id) == bool(row.consumed) == bool(gpu and gpu.divisible)


def test_rows_keep_the_rank_order_of_the_gpus() -> None:
    machine = catalog.build("dgx-1v", "n")
    held = claims.AllocatedHolding((0, 3, 2, 1), 1000)
    assert [row.device for row in claims.allocations(machine, held)] == ["gpu-0", "gpu-3", "gpu-2", "gpu-1"]


def test_a_part_of_a_gpu_needs_a_share_id() -> None:
    machine = catalog.build("l40s-8", "n")
    with pytest.raises(claims.ClaimError, match="gpu-1 of node n: 250 of 1000 given out without a share id"):
        claims.allocations(machine, claims.AllocatedHolding((1,), 250))


def test_a_grant_becomes_allocations_and_comes_back() -> None:
    machine = catalog.build("a100-pcie-pairs", "pairs")
    grant = snapshots.Grant(0, 0b1101, 1000, order=(0, 3, 2), nic_mask=0b10)
    rows = claims.allocations(machine, grant, share_ids=("a", "b", "c"))
    held = claims.held(machine, rows)
    assert (held.gpus, held.mask, held.nic_mask, held.milli) == (grant.gpus, grant.mask, grant.nic_mask, 1000)


def test_the_levels_of_a_topology_are_read() -> None:
    assert kueue.read_topology({"spec": {"levels": [{"nodeLabel": "rack"}, {"nodeLabel": "host"}]}}) == ("rack", "host")


def test_the_common_domain_is_the_finest_that_holds_all() -> None:
    paths = {"n0": ("b0", "r0"), "n1": ("b0", "r1"), "n2": ("b1", "r0"), "n3": ("b1", "")}
    machines = {name: catalog.plain(name, 1, "T4", 1000, 1024) for name in paths}
    source = fabrics.from_paths(machines, paths, ("block", "rack"))
    assert source.common_domain(["n0", "n1"]) == "b0"
    assert source.common_domain(["n2", "n3"]) == "b1"
    assert source.common_domain(["n0", "n2"]) == "cluster"
    assert source.common_domain(["n1"]) == "n1"
    assert source.common_domain([]) == "cluster"


@given(strategies.fabrics())
def test_common_domain_agrees_with_networkx(source: fabrics.Fabric) -> None:
    names = [machine.name for machine in source.nodes()]
    for a in names:
        for b in names:
            assert source.common_domain([a, b]) == nx.lowest_common_ancestor(source.graph, a, b)
