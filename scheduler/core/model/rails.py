"""Which NICs of a node carry collectives, and which of them belong to each GPU.

A GPU gets the nearest rails; `nic_networks` decides what is a rail. A virtual machine hides the PCIe switches, so
several GPUs are equally near to several rails. Those are paired in the order of their PCI addresses, as the topology
files of Azure (``ndv5-topo.xml``) and AWS (``p4d-24xl-topo.xml``, ``p5.48xl-topo.xml``) pair them.
"""

from collections.abc import Sequence

from scheduler.core.model import devices, distances


def pci_address_sort_key(device: devices.Gpu | devices.Nic) -> tuple[int, str, int]:
    """Return a key that sorts devices by PCI address; a domain may have more than four digits."""
    return len(device.pci_bus_id), device.pci_bus_id, device.index


def nics_for_collectives(nics: Sequence[devices.Nic]) -> list[devices.Nic]:
    """Return the NICs for collective traffic, by PCI address: the fastest with a link, apart from the host's ports."""
    working = [nic for nic in nics if nic.network != devices.HOST_NETWORK and not nic.link_down]
    best = max(((nic.rdma, nic.gbps) for nic in working), default=None)
    return sorted((nic for nic in working if (nic.rdma, nic.gbps) == best), key=pci_address_sort_key)


def nics_paired_with_gpu(
    gpu: devices.Gpu, gpus: Sequence[devices.Gpu], nics: Sequence[devices.Nic]
) -> list[devices.Nic]:
    """Return the NICs that `gpu` should use, by PCI address, given all the node's `gpus` and `nics`.

    The nearest fast NICs are divided evenly among equally near GPUs. The result is empty only if no NIC has a link.
    """
    every = nics_for_collectives(nics)
    if not every:
        return []
    near = _nics_nearest_to_gpu(gpu, every)
    distance = distances.pcie_distance(gpu, near[0])
    peers = [
        other
        for other in sorted(gpus, key=pci_address_sort_key)
        if distances.pcie_distance(other, near[0]) == distance and _nics_nearest_to_gpu(other, every) == near
    ]
    # A NIC that lost its link or speed keeps its slot, so that the other GPUs keep their NICs.
    alike = [nic for nic in nics if (nic.rdma, nic.link_layer) == (near[0].rdma, near[0].link_layer)]
    alike = sorted((nic for nic in alike if distances.pcie_distance(gpu, nic) == distance), key=pci_address_sort_key)
    keeps_turns = len(near) % len(peers) != 0 and (len(alike) % len(peers) == 0 or len(peers) % len(alike) == 0)
    dealt = alike if keeps_turns else near
    turn = [other.index for other in peers].index(gpu.index)
    first = turn * len(dealt) // len(peers)
    own = dealt[first : max(first + 1, (turn + 1) * len(dealt) // len(peers))]
    return [nic for nic in own if nic in near] or [near[turn % len(near)]]


def _nics_nearest_to_gpu(gpu: devices.Gpu, nics: Sequence[devices.Nic]) -> list[devices.Nic]:
    apart = [distances.pcie_distance(gpu, nic) for nic in nics]
    least = min(apart)
    return [nic for nic, distance in zip(nics, apart, strict=True) if distance == least]
