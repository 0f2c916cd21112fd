"""All hardware of a node: its GPUs through NVML where there are any, beside the accelerators that sysfs shows."""

import os
from pathlib import Path

from dra_driver import driver_roots
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import nvml, offers, pci, probes, roots, sysfs
from scheduler.core.model import devices

LIBRARY = driver_roots.NVML

REPAIR = "install or repair its driver, or name the library with --library"
"""What to do where there is a GPU, and NVML can't be used."""
WSL = "WSL is not supported, because its GPUs belong to Windows and have no /dev/nvidia* device nodes"
WSL_REMEDY = "use a machine on which Linux runs NVIDIA's GPU driver itself"


class HostProbe(nvml.NvmlProbe):
    """GPUs and accelerators; everything but discovery is about the GPUs alone."""

    def __init__(self, root: roots.Root, node_name: str, known: pci.Mapped, library: Path | None = None) -> None:
        super().__init__(root, node_name, library)
        self._known = known

    def discover(self) -> probes.Discovered:
        """Return the devices, and name the accelerators that the mapping lacks."""
        return offers.reported(super().discover(), pci.unknown(self._root, self._known))

    def _accelerators(self) -> tuple[devices.Accelerator, ...]:
        return pci.accelerators(self._root, self._known)


def probe(
    root: roots.Root,
    node_name: str,
    library: Path | None = None,
    mapping: Path | None = None,
    driver_root: str = "",
) -> probes.Probe:
    """Return the probe for the hardware of this node.

    Without a `library` it is looked for below the root of the GPU driver, then by the loader. NVML may be missing only
    where no NVIDIA GPU is plugged in, or all are for virtual machines: else the GPUs would vanish from the cluster without
    a word.

    Raises
    ------
    HardwareError, OSError
        NVML can't be used, and there is an NVIDIA GPU, or no accelerator to publish instead. Or the host is WSL.
    ValueError
        The mapping is malformed.
    """
    known = pci.mapping(mapping or pci.MAPPING)
    if is_wsl(root):
        raise mig_instances.HardwareError(f"{WSL}; {WSL_REMEDY}")
    try:
        return HostProbe(root, node_name, known, library or find_library(root, driver_root))
    except (mig_instances.HardwareError, OSError) as error:
        if sysfs.gpus(root) or not (pci.accelerators(root, known) or sysfs.passed_on(root)):
            kind = type(error) if isinstance(error, mig_instances.HardwareError) else mig_instances.HardwareError
            raise kind(f"{error}; {_remedy(root, known)}") from error
    return pci.PciProbe(root, node_name, known)


def is_wsl(root: roots.Root) -> bool:
    """Return whether the host is the Windows Subsystem for Linux, or a container in it. NVML may answer there."""
    has_files = any(os.path.exists(root.at(name)) for name in ("dev/dxg", "usr/lib/wsl/lib"))
    has_kernel = "microsoft" in roots.text(root.at("proc/sys/kernel/osrelease")).lower()
    return (has_files or has_kernel) and not os.path.exists(root.at("dev/nvidiactl"))


def find_library(root: roots.Root, driver_root: str = "") -> Path | None:
    """Return NVML below the root of the GPU driver; None if it is not there."""
    return driver_roots.locate(root.path, driver_root).library(LIBRARY)


def _remedy(root: roots.Root, known: pci.Mapped) -> str:
    there = sysfs.gpus(root)
    if there:
        many = f" and {len(there) - 1} more" if len(there) > 1 else ""
        return f"an NVIDIA GPU is at {there[0]}{many}: {REPAIR}"
    if others := pci.unknown(root, known):
        return f"and {others[0].message}"
    return f"and {root.at('sys/bus/pci/devices')} has no accelerator of the mapping: there is nothing to publish"
