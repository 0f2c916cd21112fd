"""Discovery, readings and MIG on every machine, with the library of every branch of the GPU driver.

Each combination is a machine as real nodes have it: MIG mode off, on for one GPU, on for all, and PCIe cards without bridges.
"""

import ctypes
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.devices import inventories, known_devices, naming
from dra_driver.probe import probes, roots
from scheduler.core.model import nodes
from tests.driver.hardware import library, machine
from tests.driver.probe.machines import driven
from tests.support.probe_rigs import EVERY, KINDS, Rig, host_files, names, rig, sick

__all__ = ["host_files", "rig"]  # fixtures


@EVERY
@KINDS
def test_every_gpu_is_found_well_and_complete(kind: str, branch: int, rig: Callable[..., Rig]) -> None:
    node = rig(kind, branch)
    seen = node.probe.discover()
    release, cuda = library.RELEASES[branch]
    assert (seen.driver_release, seen.topology.cuda_version) == (release, f"{cuda // 1000}.{cuda % 1000 // 10}.0")
    wanted = driven(node.machine)
    facts = [(gpu.uuid, gpu.model.name, gpu.model.memory_mib, gpu.numa, gpu.fabric_id) for gpu in seen.topology.gpus]
    assert facts == [(gpu.uuid, gpu.model.name, gpu.model.memory_mib, gpu.numa, gpu.fabric_id) for gpu in wanted.gpus]
    assert (
        seen.topology.nvlink_count_matrix() == wanted.nvlink_count_matrix() and seen.topology.machine == wanted.machine
    )
    assert [bool(gpu.model.mig) for gpu in seen.topology.gpus] == [
        bool(gpu.model.mig) and branch >= 550 for gpu in wanted.gpus
    ]
    assert not seen.unlinked and sick(node.polled()) == {}
    assert all(not node.probe.reading(gpu.uuid).failing for gpu in node.machine.gpus)


@EVERY
@KINDS
@pytest.mark.parametrize("cut", [range(1), range(nodes.MAX_GPUS)], ids=["one", "all"])
def test_mig_mode_is_no_fault_and_shows_the_partitions(
    kind: str, branch: int, cut: range, rig: Callable[..., Rig]
) -> None:
    node = rig(kind, branch, cut)
    seen = node.probe.discover()
    assert names(seen) == names(probes.Discovered(node.machine))
    assert sick(node.polled(node.polled())) == {}


@EVERY
@pytest.mark.parametrize("kind", ["l40s-8", "a100-pcie-pairs", "hgx-h100"])
def test_ports_without_a_bridge_are_no_fault(kind: str, branch: int, rig: Callable[..., Rig]) -> None:
    node = rig(kind, branch)
    machine.unlink(node.path, 12)
    seen = node.probe.discover()
    assert len(seen.topology.gpus) == len(node.machine.gpus) and not seen.topology.nvlinks
    assert sick(node.polled(node.polled())) == {}


@EVERY
def test_a_mig_instance_is_made_and_removed(branch: int, rig: Callable[..., Rig]) -> None:
    node = rig("hgx-h100", branch, range(1))
    node.probe.discover()
    uuid = node.machine.gpus[0].uuid
    made = node.probe.create_compute_instance(node.probe.create_gpu_instance(uuid, 9, 4))
    assert made.uuid and node.probe.instances(uuid) == [made]
    assert node.probe.reading(uuid).parts[0][0] == made.gpu_instance
    node.probe.destroy_compute_instance(made)
    node.probe.destroy_gpu_instance(made)
    assert node.probe.instances(uuid) == []


@EVERY
@KINDS
def test_one_lost_gpu_is_the_only_one_with_a_fault(kind: str, branch: int, rig: Callable[..., Rig]) -> None:
    node = rig(kind, branch)
    node.probe.discover()
    last = node.machine.gpus[-1]
    known = node.polled()
    machine.change(node.path, last.index, lost=1)
    for gpu in node.machine.gpus:  # what led to it is down at the other end too
        for number, place in enumerate(links_to(node.path, gpu.index, last.index)):
            if place:
                machine.link(node.path, gpu.index, number, False)
    for _ in range(2):
        known = node.polled(known)
        assert sick(known) == {last.uuid: ["gpu-lost"]}
    seen = node.probe.discover()
    assert [gpu.uuid for gpu in seen.topology.gpus] == [gpu.uuid for gpu in node.machine.gpus[:-1]]
    node.probe.wait(0)
    machine.xid(node.path, 0, 79)
    assert [event.data for event in node.probe.wait(1)] == [79]


def links_to(path: Path, gpu: int, far: int) -> list[bool]:
    """Return for each link of a GPU whether it ends at another one."""
    with machine.state.changed(path) as nvml:
        end = nvml.gpu[far]
        rows = nvml.gpu[gpu].link[: nvml.gpu[gpu].links]
        return [
            row.remote_type == 0 and (row.domain, row.bus, row.device) == (end.domain, end.bus, end.device)
            for row in rows
        ]


@EVERY
@pytest.mark.parametrize(("kind", "gone"), [("hgx-h100-4", 0), ("hgx-h100-4", 1), ("dgx-1v", 7)])
@pytest.mark.parametrize("plugged_in", [True, False])
def test_links_to_a_gpu_that_was_never_counted_are_no_fault(
    kind: str, gone: int, plugged_in: bool, branch: int, rig: Callable[..., Rig]
) -> None:
    """Its kernel driver gave it up at the boot, or it is for virtual machines, or it is off the bus and known from before."""
    node = rig(kind, branch)
    if not plugged_in:
        node.probe._root = roots.Root(node.path.parent / "empty")
    leave_out(node.path, gone)
    before = known_devices.File()
    before.change(lambda _: naming.merged(node.machine, known_devices.KnownNode()))
    inventories.Inventory(node.probe, node.probe.discover(), before)
    left = [gpu for gpu in node.machine.gpus if gpu.index != gone]
    gpus = tuple(replace(gpu, index=index) for index, gpu in enumerate(left))
    node.machine = replace(node.machine, gpus=gpus, nvlinks=())
    assert sick(node.polled(node.polled())) == {}


def leave_out(path: Path, number: int) -> None:
    """Take a GPU from those that the library counts; links to it are down."""
    ends = [links_to(path, gpu, number) for gpu in range(nodes.MAX_GPUS)]
    with machine.state.changed(path) as nvml:
        for gpu, row in enumerate(nvml.gpu[: nvml.gpus]):
            for place, leads_there in zip(row.link, ends[gpu], strict=False):
                place.active = 0 if leads_there else place.active
        nvml.gpus -= 1
        size = ctypes.sizeof(machine.state.Gpu)
        for gpu in range(number, nvml.gpus):
            ctypes.memmove(ctypes.addressof(nvml.gpu[gpu]), ctypes.addressof(nvml.gpu[gpu + 1]), size)


@EVERY
@KINDS
def test_an_ordinary_user_sees_every_gpu(kind: str, branch: int, rig: Callable[..., Rig]) -> None:
    node = rig(kind, branch)
    machine.unprivileged(node.path)
    seen = node.probe.discover()
    assert len(seen.topology.gpus) == len(node.machine.gpus) and sick(node.polled()) == {}
    cuttable = any(gpu.model.mig for gpu in node.machine.gpus)
    assert ("run as root" in seen.remedies.values()) == cuttable and set(seen.remedies) <= set(seen.problems)


@EVERY
@pytest.mark.parametrize("kind", ["hgx-h100", "dgx-a100", "gb200-nvl72"])
def test_a_gpu_that_never_had_its_links_is_found_beside_the_others(
    kind: str, branch: int, rig: Callable[..., Rig]
) -> None:
    node = rig(kind, branch)
    with machine.state.changed(node.path) as nvml:
        for place in nvml.gpu[2].link:
            place.active = 0
    node.probe.discover()
    assert sick(node.polled()) == {node.machine.gpus[2].uuid: ["nvlink"]}


@EVERY
def test_a_gpu_without_memory_of_its_own_has_the_hosts(branch: int, rig: Callable[..., Rig]) -> None:
    """As the GB10 of a DGX Spark."""
    node = rig("l40s-8", branch)
    machine.rule(node.path, "nvmlDeviceGetMemoryInfo", code=3)
    machine.rule(node.path, "nvmlDeviceGetMemoryInfo_v2", code=3)
    with machine.state.changed(node.path) as nvml:
        for gpu in nvml.gpu[: nvml.gpus]:
            gpu.name = b"NVIDIA GB10"
    seen = node.probe.discover()
    assert {gpu.model.memory_mib for gpu in seen.topology.gpus} == {node.machine.memory_mib}
    assert sick(node.polled()) == {} and not node.probe.reading(node.machine.gpus[0].uuid).failing


@EVERY
def test_a_gpu_in_no_nvlink_partition_works_alone(branch: int, rig: Callable[..., Rig]) -> None:
    node = rig("gb200-nvl72", branch)
    machine.change(node.path, 1, fabric_mask=4 << 8 | 2 << 12)
    domains = [bool(gpu.fabric_id) for gpu in node.probe.discover().topology.gpus]
    assert domains == [True, branch < 550, *[True] * (len(domains) - 2)]
    assert sick(node.polled()) == {}
    machine.change(node.path, 1, fabric_health=2)
    assert bool(sick(node.polled())) == (branch >= 580)
