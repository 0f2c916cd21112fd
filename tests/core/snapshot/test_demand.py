"""Requests compile to the GPUs and MIG placements that suit them."""

from dataclasses import replace

from scheduler.core.model import devices, fabrics, requests
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.snapshot import demands, topologies


def fleet(*nodes: NodeTopology) -> topologies.Topology:
    return topologies.compile_topology(
        fabrics.build_from_domain_paths({machine.name: machine for machine in nodes}, {}, ())
    )


def mixed() -> NodeTopology:
    """A GPU in MIG mode, one for shares, one indivisible, one of another model."""
    a100, t4 = gpu_models.A100_SXM4_40, gpu_models.T4
    gpus = (
        devices.Gpu(0, a100, mig_enabled=True),
        devices.Gpu(1, a100),
        devices.Gpu(2, a100, shareable=False),
        devices.Gpu(3, t4),
    )
    return NodeTopology("mixed", gpus=gpus)


def eligible(pod: requests.PodRequest, *nodes: NodeTopology) -> list[int]:
    mask: list[int] = demands.compile_pod_request(fleet(*nodes), pod).eligible.tolist()
    return mask


def test_whole_gpus_of_any_or_of_named_models_suit() -> None:
    assert eligible(requests.PodRequest(gpus=1), mixed()) == [0b1111]
    assert eligible(requests.PodRequest(gpus=1, gpu_models=("T4",)), mixed()) == [0b1000]
    assert eligible(requests.PodRequest(gpus=1, gpu_models=("A100-SXM4-40GB", "T4")), mixed()) == [0b1111]
    assert eligible(requests.PodRequest(gpus=1, gpu_models=("B300",)), mixed()) == [0]


def test_shares_need_divisible_gpus() -> None:
    assert eligible(requests.PodRequest(gpus=1, gpu_milli=500), mixed()) == [0b1010]


def test_partitions_need_mig_mode_and_the_profile() -> None:
    assert eligible(requests.PodRequest(gpus=1, mig="1g.5gb"), mixed()) == [0b0001]
    assert eligible(requests.PodRequest(gpus=1, mig="1g.10gb"), mixed()) == [0b0001]
    assert eligible(requests.PodRequest(gpus=1, mig="1g.18gb"), mixed()) == [0]
    assert eligible(requests.PodRequest(gpus=1, mig="1g.5gb", gpu_models=("T4",)), mixed()) == [0]


def test_every_gpu_suits_a_pod_without_gpus() -> None:
    assert eligible(requests.PodRequest(cpu_milli=1), mixed(), NodeTopology("cpu")) == [0xFFFF_FFFF] * 2


def test_each_node_is_judged_by_its_own_shape() -> None:
    h100 = catalog.build_node_of_model("hgx-h100", "h100")
    cut = replace(h100, name="cut", gpus=tuple(replace(gpu, mig_enabled=True, uuid="") for gpu in h100.gpus))
    nodes = (catalog.build_node_of_model("l40s-8", "l40s"), h100, cut, NodeTopology("cpu"))
    assert eligible(requests.PodRequest(gpus=1, mig="1g.10gb"), *nodes) == [0, 0, 0xFF, 0]
    assert eligible(requests.PodRequest(gpus=1, gpu_milli=1), *nodes) == [0xFF, 0xFF, 0, 0]


def placements(name: str) -> tuple[int, ...]:
    compiled = demands.compile_pod_request(fleet(mixed()), requests.PodRequest(gpus=1, mig=name))
    return compiled.partitions[0]


def test_placements_are_in_the_order_that_keeps_large_partitions_possible() -> None:
    assert placements("1g.5gb") == tuple(1 << start for start in (6, 4, 5, 2, 3, 0, 1))
    assert placements("1g.10gb") == tuple(0b11 << start for start in (6, 4, 2, 0))
    assert placements("3g.20gb") == (0xF0, 0x0F)


def test_the_media_engine_is_held_by_the_media_profile_and_by_the_full_size_one() -> None:
    media = devices.MEDIA_BIT
    assert all(mask & media for mask in placements("1g.5gb+me"))
    assert placements("7g.40gb") == (0xFF | media,)
    assert not any(mask & media for mask in placements("4g.20gb"))


def test_one_name_for_two_shapes_offers_only_one_of_them_on_a_node() -> None:
    gpus = (
        devices.Gpu(0, gpu_models.A100_SXM4_80, mig_enabled=True),
        devices.Gpu(1, gpu_models.A100_SXM4_40, mig_enabled=True),
        devices.Gpu(2, gpu_models.A100_SXM4_80, mig_enabled=True),
    )
    compiled = demands.compile_pod_request(
        fleet(NodeTopology("n", gpus=gpus)), requests.PodRequest(gpus=1, mig="1g.10gb")
    )
    assert compiled.eligible.tolist() == [0b101]
    assert all(mask.bit_count() == 1 for mask in compiled.partitions[0])


def test_numbers_are_copied_from_the_request() -> None:
    pod = requests.PodRequest(cpu_milli=2000, memory_mib=512, gpus=3, nics=2)
    compiled = demands.compile_pod_request(fleet(mixed()), pod)
    assert (compiled.cpu_milli, compiled.memory_mib, compiled.gpus, compiled.nics) == (2000, 512, 3, 2)
    assert (compiled.kind, compiled.total_gpu_milli, compiled.partitions) == (requests.RequestKind.WHOLE, 3000, ())
