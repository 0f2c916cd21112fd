"""Describe in words how the devices of a pod or a gang are connected."""

import math
from collections import Counter

from scheduler.core.model import devices, reasons
from scheduler.core.placement.links import pod_links

SOURCES: dict[pod_links.Source, str] = {
    "discovered": "links discovered by the driver",
    "assumed": "links assumed from the GPU model",
    "unknown": "links unknown",
}


def of_pod(links: pod_links.PodLinks) -> str:
    """Describe the devices of one pod and their connections.

    >>> from scheduler.core.model.machine_models import catalog
    >>> node = catalog.build("hgx-h100", "node-0")
    >>> of_pod(pod_links.describe(node, pod_links.grant_of(node, ["gpu-0", "gpu-1", "nic-0", "nic-1"])))
    '2 GPUs connected by NVLink, on one socket, each with a NIC on its PCIe switch'
    >>> of_pod(pod_links.describe(node, pod_links.grant_of(node, ["gpu-0", "nic-7"])))
    '1 GPU, with a NIC on another socket'
    """
    if not links.gpus:
        return reasons.counted(len(links.nics), "NIC") if links.nics else ""
    return ", ".join(filter(None, (_gpus(links) + _path(links), _sockets(links), _nics(links))))


def _gpus(links: pod_links.PodLinks) -> str:
    if links.partitions:
        carriers = "one GPU" if links.gpus == 1 else f"{links.gpus} GPUs"
        partitions = reasons.counted(links.partitions, "MIG partition")
        return partitions if links.partitions == 1 else f"{partitions} of {carriers}, isolated from each other"
    if links.milli < devices.WHOLE_GPU_MILLI:
        return f"a {links.milli / 10:g} % share of {'a GPU' if links.gpus == 1 else f'each of {links.gpus} GPUs'}"
    return reasons.counted(links.gpus, "GPU")


def _path(links: pod_links.PodLinks) -> str:
    match links.path:
        case "nvlink":
            return " connected by NVLink"
        case "pcie":
            return " connected only by PCIe"
        case "mixed":
            return f" with NVLink between {links.nvlink_pairs} of their {math.comb(links.gpus, 2)} pairs"
        case "unknown" if links.source != "unknown":
            return " that may or may not be connected by NVLink"
    return ""


def _sockets(links: pod_links.PodLinks) -> str:
    if links.gpus == 1:
        return ""
    if links.gpu_reach == "switch" and links.path != "nvlink":
        return "on one PCIe switch"
    if links.sockets:
        numa = f" ({links.numa_nodes} NUMA nodes)" if links.numa_nodes > 1 else ""
        return ("on one socket" if links.sockets == 1 else f"across {links.sockets} sockets") + numa
    if links.numa_nodes:
        return "on one NUMA node" if links.numa_nodes == 1 else f"across {links.numa_nodes} NUMA nodes"
    return ""


def _nics(links: pod_links.PodLinks) -> str:
    count, places = len(links.nics), Counter(links.nics)
    if not count:
        return ""
    is_even = count % links.gpus == 0 and len(places) == 1 and links.nics[0] != "unknown"
    if is_even:
        each = count // links.gpus
        nics = "a NIC" if each == 1 else f"{each} NICs"
        return f"{'each ' * (links.gpus > 1)}with {nics} {_place(links, links.nics[0], 'its')}"
    owner = "its" if links.gpus == 1 else "a GPU's"
    parts = (f"{reasons.counted(number, 'NIC')} {_place(links, reach, owner)}" for reach, number in places.items())
    return f"with {' and '.join(parts)}"


def _place(links: pod_links.PodLinks, reach: pod_links.Reach, owner: str) -> str:
    """Describe where a NIC is, as seen from the GPU that it serves. `owner` is the possessive for that GPU."""
    socket = "socket" if links.has_sockets else "NUMA node"
    return {
        "switch": f"on {owner} PCIe switch",
        "root": f"on {owner} PCIe root",
        "socket": f"on {owner} {socket}",
        "remote": f"on another {socket}",
        "unknown": "at an unknown distance",
    }[reach]
