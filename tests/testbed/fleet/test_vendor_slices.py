"""The mock of NVIDIA's DRA driver publishes what the real driver publishes for the same machine."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.model.resource_slices import node_slices
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import BUS, NUMA, NVIDIA, ROOT, Json

RECORDING = "findings/upstream/nvidia-0.5.1-slices.json"
"""Beside the traces. The driver ran on NVIDIA's mock of NVML, whose H100 has the figures of `H100`."""


def _rounded(profile: devices.MigProfile) -> devices.MigProfile:
    engines = replace(profile.engines, multiprocessors=16 * profile.compute)
    return replace(profile, memory_mib=10_240 * profile.memory_slices, engines=engines)


H100 = replace(gpu_models.H100_SXM5_80, memory_mib=81_920, mig=tuple(map(_rounded, gpu_models.H100_SXM5_80.mig)))


def machine_of(recorded: Json, model: devices.GpuModel) -> nodes.NodeTopology:
    """Return a machine of a model, with only the identities, places and addressing modes of the recorded GPUs."""
    gpus = []
    for entry in recorded["spec"]["devices"]:
        own = {key: next(iter(value.values())) for key, value in entry["attributes"].items()}
        if own["type"] == "gpu":
            place = {"numa": own.get(NUMA, -1), "pci_bus_id": own[BUS], "pcie_root": own[ROOT]}
            index = int(entry["name"].removeprefix("gpu-"))
            gpus.append(devices.Gpu(index, model, uuid=own["uuid"], addressing_mode=own["addressingMode"], **place))
    return nodes.NodeTopology(recorded["spec"]["nodeName"], gpus=tuple(sorted(gpus, key=lambda gpu: gpu.index)))


def by_name(spec: Json) -> Json:
    """Return the spec of a slice without the order of its devices, which the driver takes from a map."""
    return spec | {"devices": {entry["name"]: entry for entry in spec["devices"]}}


def mock_slice(machine: nodes.NodeTopology, mode: str) -> Json:
    if mode != "mig":
        entries = vendor_slices.nvidia_shared(machine) if mode == "shares" else vendor_slices.nvidia(machine)
        return vendor_slices.resource_slice(NVIDIA, machine.name, entries)
    entries, counter_sets = vendor_slices.nvidia_partitionable(machine)
    made = vendor_slices.resource_slice(NVIDIA, machine.name, entries)
    made["spec"]["sharedCounters"] = counter_sets
    return made


@pytest.mark.regression
@pytest.mark.parametrize("mode", ["whole", "shares", "mig"])
def test_the_mock_equals_the_slices_of_release_0_5_1(traces: Path, mode: str) -> None:
    if not (path := traces.parent / RECORDING).is_file():
        pytest.skip(f"no recording at {path}")
    [recorded] = (item for item in json.loads(path.read_text()) if item["spec"]["nodeName"] == mode)
    assert by_name(mock_slice(machine_of(recorded, H100), mode)["spec"]) == by_name(recorded["spec"])


@pytest.mark.regression
@pytest.mark.parametrize(("node", "model"), [("aws-p4d", gpu_models.A100_SXM4_40), ("oci-gb200", gpu_models.GB200_186)])
def test_the_mock_equals_the_slices_of_real_nodes(
    traces: Path, node: str, model: devices.GpuModel, monkeypatch: pytest.MonkeyPatch
) -> None:
    document = yaml.safe_load((traces / "real-nodes" / f"{node}-gpus.yaml").read_text())
    [recorded] = document.get("items", [document])
    entries = sorted(recorded["spec"]["devices"], key=lambda entry: entry["name"])
    installed = entries[0]["attributes"]["driverVersion"]["version"]
    monkeypatch.setitem(vendor_slices.NVIDIA_VERSIONS, "driverVersion", installed)
    assert vendor_slices.nvidia(machine_of(recorded, model), numa=False) == entries


def test_the_attributes_have_the_names_and_types_of_release_0_5_1() -> None:
    texts = ("type", "productName", "brand", "architecture", "addressingMode", BUS, ROOT)
    versions = ("cudaComputeCapability", "cudaDriverVersion", "driverVersion")
    common = dict.fromkeys(texts, "string") | dict.fromkeys(versions, "version") | {NUMA: "int"}
    (whole, part, *_), _ = vendor_slices.nvidia_partitionable(catalog.build_node_of_model("hgx-h100", "a"))
    for entry, own in ((whole, ["uuid"]), (part, ["parentUUID", "profile"])):
        types = {key: next(iter(value)) for key, value in entry["attributes"].items()}
        assert types == common | dict.fromkeys(own, "string")
    assert (whole["name"], part["name"]) == ("gpu-0", "gpu-0-mig-1g10gb-19-0")


@pytest.mark.parametrize("mode", ["whole", "shares", "mig"])
def test_muster_reads_the_machine_from_the_mock(mode: str) -> None:
    machine = catalog.build_node_of_model("hgx-h100", "a")
    read = node_slices.decode_node_from_slices([mock_slice(machine, mode)])
    for gpu, real in zip(read.gpus, machine.gpus, strict=True):
        assert (gpu.uuid, gpu.numa, gpu.pcie_root) == (real.uuid, real.numa, real.pcie_root)
        assert (gpu.model.name, gpu.shareable, gpu.mig_on_demand) == (real.model.name, mode == "shares", mode == "mig")
        assert {(each.name, each.starts) for each in gpu.model.mig} == {(p.name, p.starts) for p in real.model.mig}
