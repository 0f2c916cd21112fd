"""Pairs the GPUs of a container with its RDMA NICs, and puts the result into environment variables.

The variables describe a container, but CDI can attach them only to a request of a claim, and the runtime lets one value
overwrite another. So a request carries a variable only if all containers that use the request need the same value.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from scheduler.core.model import devices, distances, nodes, rails

NICS, GPU_NICS, PCI_PAIRS = "MUSTER_NICS", "MUSTER_GPU_NICS", "MUSTER_GPU_NIC_PCI_PAIRS"

type Card = devices.Gpu | devices.Accelerator
type Variables = Mapping[str, str]


def describe_container(machine: nodes.NodeTopology, gpus: Sequence[Card], nics: Collection[devices.Nic]) -> Variables:
    """Return the variables of a container whose programs number its `gpus` in this order."""
    usable = sorted(_without_front_end(machine, [nic for nic in nics if nic.rdma]), key=rails.pci_address_sort_key)
    if not usable:
        return {}
    paired = _pair(machine, gpus, usable)
    variables = {NICS: ",".join(dict.fromkeys(nic.name for nic in (*paired, *usable)))}
    if gpus:
        variables[GPU_NICS] = ",".join(nic.name for nic in paired)
        variables[PCI_PAIRS] = ",".join(
            f"{gpu.pci_bus_id}={nic.pci_bus_id}" for gpu, nic in zip(gpus, paired, strict=True)
        )
    return variables


def _without_front_end(machine: nodes.NodeTopology, nics: Sequence[devices.Nic]) -> Sequence[devices.Nic]:
    """Leave out the NICs that are not on the GPUs' network, unless the container has no others."""
    others = {nic.pci_bus_id for nic in machine.nics if nic.network == devices.HOST_NETWORK}
    return [nic for nic in nics if nic.pci_bus_id not in others] or nics


def _pair(machine: nodes.NodeTopology, gpus: Sequence[Card], nics: Sequence[devices.Nic]) -> list[devices.Nic]:
    """Return a NIC for each GPU. Two GPUs share one only if there are too few, and then they share a nearest one.

    PCIe is a tree, so matching the nearest pairs first is best. Among equally near NICs, as in a virtual machine, a GPU
    prefers the one that is its rail on the node.
    """
    ranks = {}
    for at, gpu in enumerate(gpus):
        own = rails.nics_paired_with_gpu(gpu, machine.gpus, machine.nics) if isinstance(gpu, devices.Gpu) else []
        addresses = {nic.pci_bus_id for nic in own}
        for nic in nics:
            ranks[at, nic] = distances.pcie_distance(gpu, nic), nic.pci_bus_id not in addresses
    paired: dict[int, devices.Nic] = {}
    for at, nic in sorted(ranks, key=ranks.__getitem__):
        if at not in paired and nic not in paired.values():
            paired[at] = nic
    for at in range(len(gpus)):
        if at not in paired:
            load = Counter(paired.values())
            paired[at] = min(nics, key=lambda nic: (ranks[at, nic][0], load[nic]))
    return [paired[at] for at in range(len(gpus))]


def attach_to_requests[Request](
    containers: Sequence[tuple[Collection[Request], Variables]], shareable: Collection[Request]
) -> dict[Request, Variables]:
    """Return the variables that each request carries, given the requests and the variables of every container.

    A container lacks a variable if each of its requests is also used by a container that needs another value.
    The `shareable` requests carry only what no other can: a pod can join their claims without a call to the driver.
    """
    agreed: dict[Request, Variables] = {}
    for used, variables in containers:
        for request in used:
            earlier = agreed.get(request, variables)
            agreed[request] = {name: value for name, value in variables.items() if earlier.get(name) == value}
    lacking: dict[Request, set[str]] = {request: set() for request in agreed}
    for used, variables in containers:
        given = {name for request in used if request not in shareable for name in agreed[request]}
        for request in used:
            lacking[request] |= variables.keys() - given
    return {
        request: {
            name: value for name, value in variables.items() if request not in shareable or name in lacking[request]
        }
        for request, variables in agreed.items()
    }
