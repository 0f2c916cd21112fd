"""What differs between the DRA drivers that `whole_reader` reads. A further driver is one row.

Muster's and NVIDIA's drivers have readers of their own, for partitions and shares. All drivers name a pool after its node.

References
----------
The kubelet plugins of ROCm/k8s-gpu-dra-driver, intel/intel-resource-drivers-for-kubernetes,
kubernetes-sigs/dra-driver-google-tpu and kubernetes-sigs/dranet.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from scheduler.model import claims, nodes
from scheduler.model.resource_slices import nvidia_reader


@dataclass(frozen=True, slots=True)
class Vendor:
    """How one driver publishes its devices.

    Attributes
    ----------
    product : tuple of str
        Attributes that may name the product; the first that a device has counts.
    other_types : tuple of str
        Values of the attribute ``type`` that mean no whole device for containers.
    identities : tuple of str
        Attributes that differ from node to node, beside those that do so with every driver.
    claim_size : str
        The attribute that says how many devices a claim must have on a node; "" where any number will do.
    """

    product: tuple[str, ...] = ("productName", "model")
    other_types: tuple[str, ...] = ()
    identities: tuple[str, ...] = ()
    claim_size: str = ""


ACCELERATORS = {
    "gpu.amd.com": Vendor(other_types=("amdgpu-partition", "vfio")),
    "gpu.intel.com": Vendor(),
    "gaudi.intel.com": Vendor(identities=("serial",)),
    "tpu.google.com": Vendor(product=("accelerator", "tpuGen"), claim_size="chipCount"),
}
"""Drivers whose whole devices Muster plans as GPUs."""

NICS = {"dra.net": Vendor(identities=("mac", "ipv4", "ipv6"))}
"""Drivers whose NICs Muster allocates where one claim asks for them together with GPUs."""

WITH_OWN_READER = (claims.DRIVER, nvidia_reader.DRIVER)
PLANNED = (*WITH_OWN_READER, *ACCELERATORS)

DEFAULT = Vendor()

IDENTITIES = tuple(name for vendor in (*ACCELERATORS.values(), *NICS.values()) for name in vendor.identities)


def of(driver: str) -> Vendor:
    """Return the row of a driver; the defaults for one that only a setting names."""
    return ACCELERATORS.get(driver) or NICS.get(driver) or DEFAULT


def serving(whole: Mapping[str, int]) -> str:
    """Return the driver whose devices are the GPUs of a node, by the whole devices of each there; "" for none.

    A node has the GPUs of one source. This choice is made only where neither NVIDIA's driver nor a device plugin
    serves it, so that an integrated GPU hides no others.

    >>> serving({"gpu.intel.com": 1, "gaudi.intel.com": 8}), serving({"gpu.intel.com": 64})
    ('gaudi.intel.com', '')
    """
    able = (driver for driver in sorted(whole) if 0 < whole[driver] <= nodes.MAX_GPUS)
    return max(able, key=whole.__getitem__, default="")
