"""The discovered topology of every machine of the model is the machine itself, through the real binding."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.containers import host_files
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import host, probes, roots
from scheduler.core.model import devices, distances, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver.hardware import library, machine, sysfs
from tests.driver.probe.machines import driven, fixture


def unnamed_switches(node: nodes.NodeTopology) -> nodes.NodeTopology:
    """Number the switches in the order of the devices: fixtures and sysfs name them differently."""
    names: dict[str, str] = {}

    def renamed(place: object) -> object:
        root, path, new = place.pcie_root, "", []
        for part in place.pcie_switch.split("/") if place.pcie_switch else []:
            path += "/" + part
            new.append(names.setdefault(root + path, str(len(names))))
        return replace(place, pcie_switch="/".join(new))

    return replace(node, gpus=tuple(map(renamed, node.gpus)), nics=tuple(map(renamed, node.nics)))


@pytest.fixture
def opened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    """Return a function that renders a machine and opens a probe on it."""
    started = []

    def make(
        rendered: nodes.NodeTopology, folder: str = "", minors: Sequence[int] = range(nodes.MAX_GPUS)
    ) -> probes.Probe:
        for probe in started:
            probe.close()  # the library has one state
        started.clear()
        home = tmp_path / folder
        monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(rendered, home, minors)))
        sysfs.render(rendered, home / "root", minors=minors)
        root = roots.Root(home / "root")
        started.append(host.probe(root, rendered.name, library.folder() / library.NAME))
        return started[-1]

    yield make
    for probe in started:
        probe.close()


def test_accelerators_are_found_beside_gpus(opened: object) -> None:
    cards = tuple(devices.Accelerator(i, "npu", "Gaudi3", f"0000:e{i}:00.0", "", f"pci0000:e{i}", i) for i in range(2))
    wanted = replace(fixture("dgx-1v"), accelerators=cards)
    assert unnamed_switches(opened(wanted).discover().topology) == unnamed_switches(driven(wanted))


@pytest.mark.parametrize("kind", catalog.KINDS)
def test_discovers_the_machine(kind: str, opened: object) -> None:
    wanted = fixture(kind)
    seen = opened(wanted).discover()
    assert unnamed_switches(seen.topology) == unnamed_switches(driven(wanted))
    assert (seen.problems, seen.unlinked, seen.driver_release) == ((), (), "580.65.06")
    assert [seen.gpus[gpu.uuid].minor for gpu in wanted.gpus] == list(range(len(wanted.gpus)))
    assert all(facts.total_functions == 16 and len(facts.functions) == 4 for facts in seen.nics.values())
    assert [disk.pcie_root for disk in seen.nvmes] == [wanted.gpus[0].pcie_root]


def test_a_lost_gpu_is_a_problem_and_the_others_are_found(opened: object, tmp_path: Path) -> None:
    probe = opened(fixture("hgx-h100"))
    machine.change(tmp_path / "nvml.state", 3, lost=1)
    seen = probe.discover()
    assert len(seen.topology.gpus) == 7
    assert seen.problems == ("GPU 3: discovery: GPU is lost",)
    assert probe.reading("GPU-node-a-3").lost
    assert not probe.reading("GPU-node-a-2").lost


@pytest.mark.parametrize("call", ["nvmlDeviceGetNvLinkRemotePciInfo_v2", "nvmlDeviceGetNvLinkState"])
def test_links_that_cannot_be_read_cost_the_other_gpus_nothing(call: str, opened: object, tmp_path: Path) -> None:
    """On a mesh the peers have the links; behind switches the GPU has none."""
    for kind, left in (("dgx-1v", 6), ("hgx-h100", 0)):
        wanted = fixture(kind)
        probe = opened(wanted, kind)
        machine.rule(tmp_path / kind / "nvml.state", call, code=999, gpu=3)
        seen = probe.discover()
        assert len(seen.topology.gpus) == 8 and seen.unlinked == ("GPU-node-a-3",)
        assert seen.problems == ("gpu-3: NVLinks: Unknown Error",)
        counts = [list(row) for row in wanted.nvlink_count_matrix()]
        for other in range(8 if not left else 0):
            counts[3][other] = counts[other][3] = 0
        assert [list(row) for row in seen.topology.nvlink_count_matrix()] == counts


def test_facts_that_cannot_be_read_cost_nothing_else(opened: object, tmp_path: Path) -> None:
    probe = opened(fixture("dgx-a100"))
    machine.rule(tmp_path / "nvml.state", "nvmlDeviceGetMinorNumber", code=999, gpu=2)
    seen = probe.discover()
    assert len(seen.topology.gpus) == 8 and seen.problems == ("gpu-2: nvmlDeviceGetMinorNumber: Unknown Error",)
    assert seen.gpus["GPU-node-a-2"].minor == -1 and seen.gpus["GPU-node-a-3"].minor == 3


def test_one_gpu_with_more_memory_does_not_cost_the_node(opened: object, tmp_path: Path) -> None:
    """As with error correction off on one of them."""
    probe = opened(fixture("l40s-8"))
    machine.change(tmp_path / "nvml.state", 3, memory_total=49_140 << 20)
    seen = probe.discover()
    assert {gpu.model.memory_mib for gpu in seen.topology.gpus} == {46_068} and len(seen.topology.gpus) == 8
    (problem,) = seen.problems
    assert problem.startswith("gpu-3: published as the L40S with 46068 MiB")


def test_more_gpus_than_are_supported_are_told(opened: object, monkeypatch: pytest.MonkeyPatch) -> None:
    probe = opened(fixture("dgx-2"))
    monkeypatch.setattr(nodes, "MAX_GPUS", 8)
    with pytest.raises(mig_instances.HardwareError, match="node 'node-a': gpus: 16 GPUs, at most 8 are supported"):
        probe.discover()


def test_every_nic_is_published(opened: object) -> None:
    built = fixture("dgx-1v")
    more = tuple(devices.Nic(i, f"mlx5_{i}", 100, f"0000:{0xC0 + i:02x}:00.0") for i in range(4, 34))
    probe = opened(replace(built, nics=(*built.nics, *(replace(nic, pcie_root="pci0000:c0") for nic in more))))
    seen = probe.discover()
    assert [nic.name for nic in seen.topology.nics] == [f"mlx5_{i}" for i in range(34)]
    assert seen.problems == ()


def test_device_nodes_have_the_numbers_of_the_kernel_and_not_ours(opened: object, tmp_path: Path) -> None:
    minors = [5, 2, 7, 0, 1, 6, 3, 4]
    seen = opened(fixture("dgx-a100"), minors=minors).discover()
    assert [seen.gpus[gpu.uuid].minor for gpu in seen.topology.gpus] == minors
    assert [gpu.name for gpu in seen.topology.gpus] == [f"gpu-{i}" for i in range(8)]
    files = host_files.HostFiles(tmp_path / "root")
    for gpu, minor in zip(seen.topology.gpus, minors, strict=True):
        assert files.minor(gpu.pci_bus_id) == minor
        assert [node.path for node in files.gpu_nodes(minor)] == [f"/dev/nvidia{minor}"]
        assert len(files.mig_nodes(files.minor(gpu.pci_bus_id), 1, 0)) == 3


def test_a_gpu_below_many_switches_fits_into_an_attribute(opened: object) -> None:
    built = fixture("dgx-1v")
    deep = "/".join("abcdef")  # six ports of twelve characters
    gpus = tuple(replace(gpu, pcie_switch=f"{deep}/{gpu.index // 2}", pcie_root="pci0000:00") for gpu in built.gpus)
    seen = opened(replace(built, gpus=gpus)).discover().topology
    paths = [gpu.pcie_switch for gpu in seen.gpus]
    assert all(len(path) <= 64 for path in paths)
    assert [distances.pcie_distance(seen.gpus[0], gpu).name for gpu in seen.gpus[1:3]] == ["PIX", "PXB"]
    assert node_slices.decode_node_from_slices(node_slices.encode_node_as_slices(seen)).gpus == seen.gpus


def test_a_link_that_is_down_is_counted_out(opened: object, tmp_path: Path) -> None:
    probe = opened(fixture("hgx-h100"))
    machine.link(tmp_path / "nvml.state", 0, 5, False)
    assert probe.discover().topology.nvlink_count_matrix()[0] == (0, *[17] * 7)
    assert probe.reading("GPU-node-a-0").links_down == (5,)


@pytest.mark.parametrize("hidden", ["by the machine", "with codes", "by an empty answer"])
def test_gpus_of_a_virtual_machine_are_joined_though_its_switches_are_not_seen(
    opened: object, tmp_path: Path, hidden: str
) -> None:
    built = fixture("hgx-h100")
    probe, state = opened(built), tmp_path / "nvml.state"
    if hidden == "by the machine":
        for gpu in built.gpus:
            machine.change(state, gpu.index, virtualization=1)
    elif hidden == "with codes":
        machine.rule(state, "nvmlDeviceGetNvLinkRemoteDeviceType", code=3)
        machine.rule(state, "nvmlDeviceGetNvLinkRemotePciInfo_v2", code=3)
    else:
        machine.blank_ends(state)
    seen = probe.discover()
    assert seen.problems == ()
    assert seen.topology.nvlink_count_matrix() == built.nvlink_count_matrix()
    islands = {device["attributes"]["nvlinkIsland"]["int"] for spec in node_slices.encode_node_as_slices(seen.topology)
               for device in spec["spec"].get("devices", ()) if device["attributes"]["type"]["string"] == "gpu"}  # fmt: skip
    assert len(islands) == 1


def test_events_and_readings(opened: object, tmp_path: Path) -> None:
    probe, state = opened(fixture("dgx-a100")), tmp_path / "nvml.state"
    assert probe.wait(0) == []
    machine.xid(state, 2, 79)
    machine.change(state, 2, remap_pending=1, recovery=1, ecc_uncorrected=4)
    (event,) = probe.wait(1)
    assert (event.gpu_uuid, event.kind, event.data, event.gpu_instance) == ("GPU-node-a-2", "xid", 79, -1)
    seen = probe.reading("GPU-node-a-2")
    assert (seen.remap_pending, seen.recovery_action, seen.ecc_uncorrected) == (True, 1, 4)
    machine.rule(state, "nvmlDeviceGetPowerUsage", code=999)
    assert probe.reading("GPU-node-a-2").failing == {"nvmlDeviceGetPowerUsage": "Unknown Error"}
