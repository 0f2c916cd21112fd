"""Devices, slices and DeviceClasses in the form in which the DRA drivers of other projects publish them.

The names and types of attributes follow the source of each driver. NVIDIA's are those of its release 0.5.1, and
``test_vendor_slices.py`` compares them with recordings.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import gpu_models

NVIDIA, AMD, INTEL, GAUDI = "gpu.nvidia.com", "gpu.amd.com", "gpu.intel.com", "gaudi.intel.com"
TPU, DRANET, CPUS = "tpu.google.com", "dra.net", "dra.cpu"
BUS, ROOT = "resource.kubernetes.io/pciBusID", "resource.kubernetes.io/pcieRoot"
NUMA = "resource.kubernetes.io/numaNode"
CLASSES = "/apis/resource.k8s.io/v1/deviceclasses"

PRODUCTS = {model.name: product for product, model in gpu_models.PRODUCTS.items()}
NVIDIA_VERSIONS = {"driverVersion": "580.65.6", "cudaDriverVersion": "13.0.0"}

type Json = dict[str, Any]


def device(name: str, attributes: Mapping[str, str | int | bool], **capacity: str) -> Json:
    """Return an entry of a slice; the type of an attribute is that of its value."""
    kinds = {str: "string", int: "int", bool: "bool"}
    entry = {"name": name, "attributes": {key: {kinds[type(value)]: value} for key, value in attributes.items()}}
    return entry | ({"capacity": {key: {"value": value} for key, value in capacity.items()}} if capacity else {})


def resource_slice(driver: str, node: str, entries: Sequence[Json]) -> Json:
    """Return the only slice of a driver on a node."""
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": driver, "nodeName": node, "pool": pool, "devices": list(entries)}
    metadata = {"name": f"{node}-{driver}"}
    return {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": metadata, "spec": spec}


def device_class(driver: str) -> Json:
    """Return the DeviceClass that the chart of a driver installs."""
    expression = f"device.driver == '{driver}'"
    if driver == NVIDIA:
        expression += f" && device.attributes['{driver}'].type == 'gpu'"
    spec = {"selectors": [{"cel": {"expression": expression}}]}
    return {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": {"name": driver}, "spec": spec}


def nvidia(machine: nodes.NodeTopology, *, numa: bool = True) -> list[Json]:
    """Return the whole GPUs of a machine, without links and NICs. Older releases of the driver omit the NUMA node."""
    return [_nvidia_gpu(gpu, numa=numa) for gpu in machine.gpus]


def nvidia_shared(machine: nodes.NodeTopology) -> list[Json]:
    """Return the GPUs of a machine on which the driver shares them by memory."""
    entries = nvidia(machine)
    for entry in entries:
        memory = entry["capacity"]["memory"]
        limits = {"min": "1Mi", "max": memory["value"], "step": "1Mi"}
        memory["requestPolicy"] = {"default": memory["value"], "validRange": limits}
        entry["allowMultipleAllocations"] = True
    return entries


def nvidia_partitionable(machine: nodes.NodeTopology) -> tuple[list[Json], list[Json]]:
    """Return the GPUs with all their possible MIG partitions, and the slice's ``sharedCounters``, as with DynamicMIG."""
    entries, counter_sets = [], []
    for gpu in machine.gpus:
        counter_set, whole = f"{gpu.name}-counter-set", _nvidia_gpu(gpu, numa=True)
        largest = max(gpu.model.mig, key=lambda profile: profile.compute)
        entries.append(whole | _consuming(counter_set, largest, 0))
        counter_sets.append({"name": counter_set, "counters": entries[-1]["consumesCounters"][0]["counters"]})
        inherited = {key: value for key, value in whole["attributes"].items() if key != "uuid"}
        for profile in gpu.model.mig:
            spelled = profile.name.replace(".", "").replace("+", "-")
            own = {"type": "mig", "profile": profile.name, "parentUUID": gpu.uuid}
            for start in profile.starts:
                part = device(f"{gpu.name}-mig-{spelled}-{profile.profile_id}-{start}", own)
                part["attributes"] = inherited | part["attributes"]
                entries.append(part | _consuming(counter_set, profile, start))
    return entries, counter_sets


def _nvidia_gpu(gpu: devices.Gpu, *, numa: bool) -> Json:
    own: dict[str, str | int] = {
        "type": "gpu",
        "uuid": gpu.uuid,
        "productName": PRODUCTS.get(gpu.model.name, gpu.model.name),
        "brand": gpu.model.brand,
        "architecture": gpu.model.architecture,
        "addressingMode": gpu.addressing_mode or "None",
        BUS: gpu.pci_bus_id,
        ROOT: gpu.pcie_root,
    }
    entry = device(gpu.name, own | ({NUMA: gpu.numa} if numa else {}), memory=_quantity(gpu.model.memory_mib))
    versions = NVIDIA_VERSIONS | {"cudaComputeCapability": gpu.model.compute_capability}
    entry["attributes"] |= {key: {"version": value} for key, value in versions.items()}
    return entry


def _consuming(counter_set: str, profile: devices.MigProfile, start: int) -> Json:
    """Return the capacities of a partition, and the counters that it takes. These have the same names as DNS labels."""
    engines = profile.engines
    amounts = {
        "memory": _quantity(profile.memory_mib),
        "multiprocessors": engines.multiprocessors,
        "copyEngines": engines.copy,
        "decoders": engines.decoders,
        "encoders": engines.encoders,
        "jpegEngines": engines.jpeg,
        "ofaEngines": engines.ofa,
    }
    counters = {key.replace("Engines", "-engines"): {"value": str(amount)} for key, amount in amounts.items()}
    counters |= {f"memory-slice-{i}": {"value": "1"} for i in range(start, start + profile.memory_slices)}
    return {
        "capacity": {key: {"value": str(amount)} for key, amount in amounts.items()},
        "consumesCounters": [{"counterSet": counter_set, "counters": counters}],
    }


def _quantity(mib: int) -> str:
    """Return an amount of memory in Kubernetes' canonical form."""
    return f"{mib}Mi" if mib % 1024 else f"{mib // 1024}Gi"


def nvidia_labels(machine: nodes.NodeTopology) -> dict[str, str]:
    """Return the labels of GPU feature discovery."""
    product = PRODUCTS[machine.gpus[0].model.name].replace(" ", "-")
    count = str(len(machine.gpus))
    return {"nvidia.com/gpu.present": "true", "nvidia.com/gpu.product": product, "nvidia.com/gpu.count": count}


def _bus(index: int) -> str:
    return f"{0x10 + 8 * index:02x}"


def _position(index: int) -> dict[str, str]:
    """Return an address; two devices share a root complex."""
    return {BUS: f"0000:{_bus(index)}:00.0", ROOT: f"pci0000:{_bus(index // 2 * 2)}"}


def amd(count: int = 8, kind: str = "amdgpu") -> list[Json]:
    """Return MI300X, four on a NUMA node; or with ``amdgpu-partition`` eight partitions of each."""
    each = 1 if kind == "amdgpu" else 8
    common = {"type": kind, "productName": "AMD_Instinct_MI300X_OAM", "deviceID": "0x74a1"}
    return [
        device(
            f"gpu-{card + 1}-{card + 128}",
            {**common, "numaNode": card // 32, **_position(card // 8)},
            memory=f"{192 // each}Gi",
            computeUnits=str(304 // each),
        )
        for card in range(0, 8 * count, 8 // each)
    ]


def intel(count: int = 8) -> list[Json]:
    """Return Data Center GPUs Max 1550."""
    common = {"type": "gpu", "model": "Max 1550", "family": "Data Center Max", "driver": "i915", "sriov": True}
    return [
        device(f"0000-{_bus(i)}-00-0-0x0bd5", {**common, **_position(i)}, memory="131072Mi", millicores="1k")
        for i in range(count)
    ]


def gaudi(node: str, count: int = 8) -> list[Json]:
    """Return Gaudi 3 accelerators."""
    common = {"model": "Gaudi3", "healthy": True}
    return [
        device(f"0000-{_bus(i)}-00-0-0x1060", {**common, "serial": f"{node}-{i}", ROOT: _position(i)[ROOT]})
        for i in range(count)
    ]


def tpu(node: str, count: int = 4) -> list[Json]:
    """Return the chips of a TPU v6e host."""
    common = {"uuid": f"tpu-{node}", "tpuGen": "v6e", "brand": "Google", "accelerator": "tpu-v6e-slice"}
    return [device(str(i), {**common, "index": i, "chipCount": count, "topology": "4x4"}) for i in range(count)]


def cpus(*sizes: int) -> list[Json]:
    """Return the CPUs of a node, grouped by NUMA node."""
    return [
        device(
            f"cpudevnuma{numa:03}",
            {NUMA: numa, "dra.cpu/socketID": numa, "dra.cpu/numCPUs": size},
            **{"dra.cpu/cpu": str(size)},
        )
        | {"allowMultipleAllocations": True}
        for numa, size in enumerate(sizes)
    ]


def dranet(node: str, roots: Sequence[str]) -> list[Json]:
    """Return an RDMA NIC for each of some root complexes, after an Ethernet NIC on the first and a virtual interface."""
    nics = [device("net-bridge", {"dra.net/ifName": "br0", "dra.net/virtual": True, "dra.net/rdma": False})]
    for i, root in enumerate((roots[0], *roots)):
        own = {"ifName": f"eth{i}", "pciAddress": f"0001:{i:02x}:00.0", "mac": f"{node}-{i}", "rdma": i > 0}
        nics.append(
            device(f"pci-0001-{i:02x}-00-0", {f"dra.net/{key}": value for key, value in own.items()} | {ROOT: root})
        )
    return nics
