"""Machines and fabrics for property tests: small, odd on purpose, deterministic when shrunk."""

from itertools import combinations

from hypothesis import strategies

from scheduler.core.model import devices, nodes
from scheduler.core.model.fabrics import Fabric, build_from_domain_paths
from scheduler.core.model.machine_models import catalog, gpu_models

MODELS = (
    devices.GpuModel("V100-SXM2-32GB", "Volta", 32768),
    gpu_models.A100_SXM4_40,
    gpu_models.A100_SXM4_80,
    gpu_models.H100_SXM5_80,
    gpu_models.A30,
    devices.GpuModel("NoName", "", 0),
)

buses = strategies.builds(
    "{:04x}:{:02x}:{:02x}.{:x}".format,
    strategies.integers(0, 0xFFFF),
    strategies.integers(0, 255),
    strategies.integers(0, 31),
    strategies.integers(0, 7),
)
switches = strategies.sampled_from(["", "a", "a/0", "a/1", "b", "b/0/0", "b/0/1"])
roots = strategies.sampled_from(["", "pci0000:00", "pci0000:80", "pci0008:00"])
numas = strategies.integers(-1, 3)
names = strategies.from_regex(r"[a-z]([a-z0-9-]{0,8}[a-z0-9])?(\.[a-z0-9]{1,5})?", fullmatch=True)


@strategies.composite
def gpus(draw: strategies.DrawFn, count: int) -> tuple[devices.Gpu, ...]:
    """Some GPUs of up to two models, some cut, some divisible, some with foreign names."""
    models = draw(strategies.lists(strategies.sampled_from(MODELS), min_size=1, max_size=2))
    return tuple(
        devices.Gpu(
            index,
            draw(strategies.sampled_from(models)),
            uuid=draw(strategies.sampled_from(["", f"GPU-{index}"])),
            pci_bus_id=draw(strategies.one_of(strategies.just(""), buses)),
            pcie_switch=draw(switches),
            pcie_root=draw(roots),
            numa=draw(numas),
            fabric_id=draw(strategies.sampled_from(["", "7d3b5e6a-0000-4000-8000-0123456789ab.3"])),
            mig_enabled=draw(strategies.booleans()),
            shareable=draw(strategies.booleans()),
            device_name=draw(strategies.sampled_from(["", f"card-{index}"])),
            addressing_mode=draw(strategies.sampled_from(["", "HMM", "ATS"])),
        )
        for index in range(count)
    )


@strategies.composite
def nics(draw: strategies.DrawFn) -> tuple[devices.Nic, ...]:
    """Some NICs."""
    return tuple(
        devices.Nic(
            index,
            f"mlx5_{index}",
            draw(strategies.sampled_from([25, 100, 400])),
            draw(strategies.one_of(strategies.just(""), buses)),
            draw(switches),
            draw(roots),
            draw(numas),
            draw(strategies.booleans()),
            draw(strategies.sampled_from(["", f"port-{index}"])),
        )
        for index in range(draw(strategies.integers(0, 4)))
    )


@strategies.composite
def nvlinks(draw: strategies.DrawFn, count: int) -> tuple[nodes.NvLink, ...]:
    """NVLinks between some of the pairs, of up to three kinds."""
    kinds = draw(
        strategies.lists(
            strategies.tuples(strategies.integers(1, 18), strategies.sampled_from([25.0, 26.562, 53.125])),
            min_size=1,
            max_size=3,
        )
    )
    pairs = list(combinations(range(count), 2))
    chosen = draw(strategies.lists(strategies.sampled_from(pairs), unique=True)) if pairs else []
    return tuple(nodes.NvLink(a, b, *draw(strategies.sampled_from(kinds))) for a, b in chosen)


@strategies.composite
def topologies(
    draw: strategies.DrawFn, max_gpus: int = 8, name: strategies.SearchStrategy[str] = names
) -> nodes.NodeTopology:
    """Any machine, possible or not in a shop."""
    count = draw(strategies.integers(0, max_gpus))
    numa = draw(strategies.integers(0, 4))
    distances = tuple(
        tuple(10 if a == b else draw(strategies.sampled_from([12, 21, 32])) for b in range(numa)) for a in range(numa)
    )
    accelerators = draw(strategies.lists(strategies.sampled_from(["fpga", "tpu"]), max_size=2))
    return nodes.NodeTopology(
        name=draw(name),
        machine=draw(strategies.sampled_from(["", "odd-box"])),
        gpus=draw(gpus(count)),
        nics=draw(nics()),
        accelerators=tuple(devices.Accelerator(i, kind, "X1", numa=draw(numas)) for i, kind in enumerate(accelerators)),
        nvlinks=draw(nvlinks(count)),
        nvswitches=draw(strategies.sampled_from([0, 0, 2, 4, 12])),
        numa_distances=distances,
        sockets=draw(strategies.sampled_from([(), tuple(n // 2 for n in range(numa))])),
    )


@strategies.composite
def fabrics(draw: strategies.DrawFn, max_nodes: int = 8) -> Fabric:
    """A fabric of up to three levels with unequal branches; some nodes skip levels, some have no GPUs."""
    count = draw(strategies.integers(1, max_nodes))
    levels = ("block", "rack", "nvlink-domain")[: draw(strategies.integers(0, 3))]
    paths, nodes = {}, {}
    for i in range(count):
        name = f"node-{i}"
        kind = draw(strategies.sampled_from(["plain", "l40s-8", "a100-pcie-pairs", "cpu"]))
        if kind in catalog.KINDS:
            nodes[name] = catalog.build_node_of_model(kind, name)
        else:
            nodes[name] = catalog.build_node_without_links(
                name, 0 if kind == "cpu" else draw(strategies.integers(1, 3)), "T4", 8000, 4096
            )
        paths[name] = tuple(draw(strategies.sampled_from(["", f"{level}-0", f"{level}-1"])) for level in levels)
    return build_from_domain_paths(nodes, paths, levels)
