"""Which NICs and accelerators of a node are offered to pods, and why the others are not."""

import os
from collections.abc import Collection, Sequence
from dataclasses import replace

from dra_driver.containers import host_files
from dra_driver.probe import probes, roots, sysfs
from scheduler.core.model import devices

NIC_REASONS = {
    probes.Reason.MANAGEMENT: ("it manages the NVSwitches", ""),
    probes.Reason.HOST_NETWORK: ("it has no RDMA, and other NICs of the node do", ""),
}
"""Cause and remedy."""


def accelerators(
    root: roots.Root, found: Sequence[devices.Accelerator]
) -> tuple[tuple[devices.Accelerator, ...], tuple[probes.LeftOut, ...]]:
    """Return the accelerators that can be prepared, and the others.

    A copy of sysfs without ``/dev`` shows no device nodes at all, so nothing is left out of it.
    """
    files, visible = host_files.HostFiles(root.path), os.path.isdir(root.at("dev"))
    ready: list[devices.Accelerator] = []
    left = []
    for card in found:
        lack = files.accelerator_lack(card.pci_bus_id) if visible else None
        if lack is None:
            ready.append(replace(card, index=len(ready)))
        else:
            reason, (cause, remedy) = probes.Reason.NO_DEVICE_NODES, lack
            left.append(probes.LeftOut("accelerator", card.model, card.pci_bus_id, reason, f"it {cause}", remedy))
    return tuple(ready), tuple(left)


def nics(root: roots.Root, cards: Collection[str]) -> tuple[tuple[devices.Nic, ...], tuple[probes.LeftOut, ...]]:
    """Return the NICs to publish, and the network functions that are left out.

    Parameters
    ----------
    cards : collection of str
        PCI addresses of the accelerators. Their network ports come with them, and are no devices of their own.
    """
    found = [nic for nic in sysfs.nics(root) if nic.pci_bus_id not in cards]
    reasons = {nic: probes.Reason.MANAGEMENT for nic in found if sysfs.manages_switches(root, nic.pci_bus_id)}
    rest = [nic for nic in found if nic not in reasons]
    if any(nic.rdma for nic in rest):  # with or without a link, so that the list does not change when one flaps
        reasons |= {nic: probes.Reason.HOST_NETWORK for nic in rest if not nic.rdma}
    offered = (nic for nic in found if nic not in reasons)
    return (
        tuple(replace(nic, index=i) for i, nic in enumerate(offered)),
        tuple(
            probes.LeftOut("nic", nic.name, nic.pci_bus_id, reason, *NIC_REASONS[reason], nic=nic)
            for nic, reason in reasons.items()
        ),
    )


def reported(node: probes.Discovered, left_out: Sequence[probes.LeftOut]) -> probes.Discovered:
    """Return a discovery with further devices that are left out, the faults among them as problems too."""
    remedies = {each.message: each.remedy for each in left_out if each.remedy}
    return replace(
        node,
        problems=(*node.problems, *remedies),
        remedies={**node.remedies, **remedies},
        left_out=(*node.left_out, *left_out),
    )
