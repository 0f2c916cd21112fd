"""The check that keeps a simulation off nodes with real accelerators. It only reads sysfs, and needs no vendor's library.

It does not detect the GPU of a Jetson or of WSL 2, or a Radeon card with an old ``amdgpu`` kernel driver. On such a
node the driver simulates GPUs, and leaves the real one alone.
"""

from dra_driver.device_sharing import mig_hardware
from dra_driver.probe import pci, roots, sysfs

AMD, INTEL = "0x1002", "0x8086"
PROCESSING_ACCELERATOR = "0x12"
"""Begins the class of Instinct cards from MI300 on, and of the NPU of a laptop's processor."""
OLDER_INSTINCT = frozenset({"0x66a0", "0x66a1", "0x7388", "0x738c", "0x738e", "0x7390"})
"""MI50, MI60 and MI100. They have the same class as integrated graphics."""
INTEL_INTEGRATED = "0000:00:02."
"""Begins the address of the graphics in Intel's processors, and of their virtual functions."""


def refuse(root: roots.Root, node_name: str, known: pci.Mapped) -> None:
    """Raise `HardwareError` if the node has an accelerator, with or without its kernel driver, or if that can't be told."""
    # Not the folder of the PCI bus: a small virtual machine may have none.
    if not roots.names(root.at("sys/bus")):
        raise mig_hardware.HardwareError(
            f"cannot check that node {node_name} has no real GPUs, because {root.at('sys/bus')} cannot be read. Mount the"
            " host's root and name it with --root"
        )
    found = {bus_id: what for bus_id in roots.names(root.at("sys/bus/pci/devices")) if (what := _card(root, bus_id))}
    found |= {card.pci_bus_id: f"the accelerator {card.model}" for card in pci.accelerators(root, known)}
    found |= dict.fromkeys(sysfs.plugged_in(root), "an NVIDIA GPU")
    if found:
        first = min(found)
        more = f" and {len(found) - 1} more" if len(found) > 1 else ""
        raise mig_hardware.HardwareError(
            f"node {node_name} has {found[first]} at {first}{more}, so the driver refuses to simulate devices there: pods"
            " would get simulated GPUs instead of the real ones. Unset driver.simulate, or choose nodes without GPUs with"
            " driver.nodeSelector"
        )


def _card(root: roots.Root, bus_id: str) -> str:
    """Name a card of AMD or Intel; "" for integrated graphics, a server's display adapter and everything else."""
    function = sysfs.function(root, bus_id)
    vendor, device, kind = (roots.text(function / name) for name in ("vendor", "device", "class"))
    if vendor == INTEL and kind.startswith(sysfs.DISPLAY) and not bus_id.startswith(INTEL_INTEGRATED):
        return "an Intel GPU"
    if vendor == AMD and (kind.startswith(PROCESSING_ACCELERATOR) or device in OLDER_INSTINCT):
        return "an AMD accelerator"
    # amdgpu creates this file for every card, and not for the graphics in a processor.
    return "an AMD GPU" if vendor == AMD and "board_info" in roots.names(function) else ""
