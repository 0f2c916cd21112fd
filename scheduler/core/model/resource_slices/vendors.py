"""The vendor-specific details of the DRA drivers that `whole_reader` reads. Supporting another takes one entry.

Muster's and NVIDIA's drivers have readers of their own, for partitions and shares. All drivers name a pool after its
node.

References
----------
The kubelet plugins of ROCm/k8s-gpu-dra-driver, intel/intel-resource-drivers-for-kubernetes,
kubernetes-sigs/dra-driver-google-tpu, kubernetes-sigs/dranet and k8snetworkplumbingwg/dra-driver-sriov.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from scheduler.core.model import claims, nodes
from scheduler.core.model.resource_slices import nvidia_reader


@dataclass(frozen=True, slots=True)
class Vendor:
    """The attribute conventions of one vendor's DRA driver.

    Attributes
    ----------
    product : tuple of str
        The attributes that may hold the product name. The first one present is used.
    other_types : tuple of str
        The values of ``type`` for devices to ignore, such as partitions and passthrough devices.
    identities : tuple of str
        Driver-specific attributes that differ from node to node, such as serial numbers.
    claim_size : str
        The attribute with the number of devices that a claim must take on a node, or "" for any number.
    numa : str
        The attribute with the NUMA node, if the standard one is missing.
    """

    product: tuple[str, ...] = ("productName", "model")
    other_types: tuple[str, ...] = ()
    identities: tuple[str, ...] = ()
    claim_size: str = ""
    numa: str = "numaNode"


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkVendor(Vendor):
    """The further attributes of a network driver. "" stands for one that it does not have.

    Attributes
    ----------
    names : tuple of str
        The names under which an administrator knows the port.
    rdma, link_layer : str
    port_address : str
        The PCI address of a virtual function's physical port.
    is_virtual, function_count : str
        Whether the device is a virtual function, and how many of those a physical port has.
    """

    names: tuple[str, ...]
    rdma: str
    link_layer: str
    port_address: str = ""
    is_virtual: str = ""
    function_count: str = ""


ACCELERATORS = {
    "gpu.amd.com": Vendor(other_types=("amdgpu-partition", "vfio")),
    "gpu.intel.com": Vendor(),
    "gaudi.intel.com": Vendor(identities=("serial",)),
    "tpu.google.com": Vendor(product=("accelerator", "tpuGen"), claim_size="chipCount"),
}
"""Drivers whose whole devices Muster plans as GPUs."""

NICS = {
    "dra.net": NetworkVendor(
        product=("pciDevice",),
        identities=("mac", "ipv4", "ipv6"),
        names=("ifName", "rdmaDevice"),
        rdma="rdma",
        link_layer="encapsulation",
        is_virtual="isSriovVf",
        function_count="sriovVfs",
    ),
    "sriovnetwork.k8snetworkplumbingwg.io": NetworkVendor(
        product=("pfDeviceID",),
        numa="dra.net/numaNode",
        names=("PFName",),
        rdma="rdmaCapable",
        link_layer="linkType",
        port_address="pfPciAddress",
    ),
}
"""Drivers whose PCI devices are a node's NICs, which slices do not say. Muster aligns these into rails across nodes.

A driver needs no row for Muster to allocate its devices in one claim with GPUs.
"""

WITH_OWN_READER = (claims.DRIVER, nvidia_reader.DRIVER)
PLANNED = (*WITH_OWN_READER, *ACCELERATORS)

DEFAULT = Vendor()

IDENTITIES = tuple(name for vendor in (*ACCELERATORS.values(), *NICS.values()) for name in vendor.identities)


def conventions_of_driver(driver: str) -> Vendor:
    """Return a DRA driver's attribute conventions, or the defaults if it is not listed here."""
    return ACCELERATORS.get(driver) or NICS.get(driver) or DEFAULT


def choose_gpu_driver(device_counts_by_driver: Mapping[str, int]) -> str:
    """Choose the DRA driver that supplies a node's GPUs: the one with the most whole devices up to `MAX_GPUS`, or "".

    A node has one source of GPUs. This applies only if neither NVIDIA's driver nor a device plugin serves the node, so
    that an integrated GPU cannot hide the others.

    >>> choose_gpu_driver({"gpu.intel.com": 1, "gaudi.intel.com": 8}), choose_gpu_driver({"gpu.intel.com": 64})
    ('gaudi.intel.com', '')
    """
    able = (
        driver for driver in sorted(device_counts_by_driver) if 0 < device_counts_by_driver[driver] <= nodes.MAX_GPUS
    )
    return max(able, key=device_counts_by_driver.__getitem__, default="")
