"""Which device nodes belong to a PCI function.

Most kernel drivers register them below the function in sysfs. The others each have a rule here.
"""

import fcntl
import os
import re
import stat
import struct
from collections.abc import Iterator
from pathlib import Path

CLASSES = {
    "infiniband_verbs": "infiniband",
    "accel": "accel",
    "vfio-dev": "vfio/devices",
    "drm": "dri",
    "neuron_device": "",
    "tenstorrent": "tenstorrent",
    "xdma": "",
}
"""Kinds of character devices of PCI functions that containers get: folder in sysfs, folder in ``/dev``.

The kernel's own ``DEVNAME`` goes before the folder. Of `drm` only render nodes are given: the others set screen modes.
"""
COMPANIONS = {"infiniband/": "infiniband/rdma_cm", "dri/": "kfd"}
"""A node that belongs to no function, and what of a function needs it."""
OPTIONAL = ("infiniband/", "vfio/devices/")
"""An accelerator works without these: a Gaudi without its network ports, VFIO with the node of the group alone."""

NEURON_ADDRESS = 0x80084E6A
"""``NEURON_IOCTL_DEVICE_BDF_EXT`` of aws-neuron-driver."""
NEURON_ANSWER = struct.Struct("=IIIBBxx")
"""Index relative to the opened node, PCI domain, bus, slot, function."""

_DEVNAME = re.compile(r"^DEVNAME=(\S+)$", re.MULTILINE)
_PROPERTY = re.compile(r"^(\w+) (\d+)$", re.MULTILINE)
_GAUDI = re.compile(r"^(accel/accel|hl)(\d+)$")
_VIRTUAL = "sys/devices/virtual"


def present(root: Path, pci_bus_id: str) -> list[str]:
    """Return the nodes of a function that the host has, as paths below ``/dev``."""
    own = _registered(root, pci_bus_id)
    control = [_GAUDI.sub(r"\1_controlD\2", name) for name in own if _GAUDI.match(name)]
    names = [name for name in dict.fromkeys((*own, *control)) if _exists(root, name)]
    needed = [node for start, node in COMPANIONS.items() if any(name.startswith(start) for name in names)]
    return [*names, *(name for name in needed if _exists(root, name)), *_vfio_group(root, pci_bus_id)]


def missing_device_nodes(root: Path, pci_bus_id: str) -> list[str]:
    """Return the nodes that an accelerator needs and the kernel has registered, but that are not in ``/dev``."""
    return [name for name in _registered(root, pci_bus_id) if not (name.startswith(OPTIONAL) or _exists(root, name))]


def _registered(root: Path, pci_bus_id: str) -> list[str]:
    function = _function(root, pci_bus_id)
    below = [_device_name(path, folder) for kind, folder in CLASSES.items() for path in _children(function / kind)]
    apart = (*_habana(root, pci_bus_id), *_neuron(root, pci_bus_id), *_amd_partitions(root, pci_bus_id, below))
    return [name for name in (*below, *apart) if not name.startswith("/") and ".." not in name.split("/")]


def _habana(root: Path, pci_bus_id: str) -> Iterator[str]:
    """Yield the node of a Gaudi under the older drivers, which register it without a parent and name its function."""
    for kind, folder in (("accel", "accel"), ("habanalabs", "")):
        for path in _children(root / _VIRTUAL / kind):
            if pci_bus_id in (_text(path / "pci_addr"), _text(path / "device/pci_addr")):
                yield _device_name(path, folder)


def _neuron(root: Path, pci_bus_id: str) -> Iterator[str]:
    """Yield the node of a Trainium or Inferentia. The numbers of the nodes don't follow the PCI addresses."""
    names = [_device_name(path, "") for path in _children(root / _VIRTUAL / "neuron_device")]
    if not names or not _is_neuron(_function(root, pci_bus_id)):
        return
    only_card = len(names) == 1 and sum(map(_is_neuron, _children(root / "sys/bus/pci/devices"))) == 1
    yield from (name for name in names if only_card or neuron_address(root / "dev" / name) == pci_bus_id)


def _is_neuron(function: Path) -> bool:
    return _text(function / "vendor") == "0x1d0f" and _text(function / "device").startswith("0x7")


def neuron_address(node: Path) -> str:
    """Ask a Neuron device for its PCI address; "" if it does not answer."""
    answer = bytearray(NEURON_ANSWER.size)
    try:
        if not stat.S_ISCHR(node.stat().st_mode):
            return ""
        # The driver takes a write-only open for a query: it neither waits for a reset nor counts as a user.
        descriptor = os.open(node, os.O_WRONLY | os.O_CLOEXEC)
        try:
            fcntl.ioctl(descriptor, NEURON_ADDRESS, answer)
        finally:
            os.close(descriptor)
    except OSError:
        return ""
    _, domain, bus, slot, function = NEURON_ANSWER.unpack(answer)
    return f"{domain:04x}:{bus:02x}:{slot:02x}.{function:x}"


def _amd_partitions(root: Path, pci_bus_id: str, own: list[str]) -> Iterator[str]:
    """Yield the render nodes of the further partitions of an AMD GPU.

    They belong to platform devices, which exist also for partitions that are not in use. KFD lists those in use.
    """
    if not any(name.startswith("dri/") for name in own):
        return
    platform = {
        path.name: _device_name(path, "dri")
        for device in _children(root / "sys/devices/platform")
        if device.name.startswith("amdgpu_xcp")
        for path in _children(device / "drm")
    }
    folders = (root / top / "kfd/kfd/topology/nodes" for top in ("sys/class", _VIRTUAL))
    listed = next(filter(None, map(_children, folders)), []) if platform else []
    properties = [dict(_PROPERTY.findall(_text(path / "properties"))) for path in listed]
    cards = {f"renderD{each.get('drm_render_minor')}": _kfd_card(each) for each in properties}
    mine = {_kfd_slot(pci_bus_id), *(cards.get(name.removeprefix("dri/")) for name in own)} - {None}
    yield from (name for node, name in platform.items() if cards.get(node) in mine)


def _kfd_card(properties: dict[str, str]) -> tuple[int, ...] | None:
    """Return what the partitions of one card share. The bits around bus and slot hold the partition's number."""
    if "location_id" in properties:
        return int(properties.get("domain", 0)), int(properties["location_id"]) & 0xFFF8
    unique = int(properties.get("unique_id", 0))
    return (unique,) if unique else None


def _kfd_slot(pci_bus_id: str) -> tuple[int, ...]:
    domain, bus, slot = (int(part, 16) for part in pci_bus_id.partition(".")[0].split(":"))
    return domain, bus << 8 | slot << 3


def _vfio_group(root: Path, pci_bus_id: str) -> list[str]:
    """Return the nodes of a function that is bound to VFIO, as TPUs are from v5 on.

    The node of an IOMMU group reaches all its functions, so a group with another card in it is not given.
    """
    function = _function(root, pci_bus_id)
    group = os.path.basename(os.path.realpath(function / "iommu_group"))
    nodes = [name for name in (f"vfio/{group}", f"vfio/noiommu-{group}") if _exists(root, name)]
    card = pci_bus_id.partition(".")[0]
    others = [path for path in _children(function / "iommu_group/devices") if not path.name.startswith(card)]
    if not nodes or any("vfio" in os.path.basename(os.path.realpath(path / "driver")) for path in others):
        return []
    return [name for name in (*nodes, "vfio/vfio") if _exists(root, name)]


def _function(root: Path, pci_bus_id: str) -> Path:
    return root / "sys/bus/pci/devices" / pci_bus_id


def _exists(root: Path, name: str) -> bool:
    return os.path.exists(root / "dev" / name)


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


def _children(folder: Path) -> list[Path]:
    """Return the entries of a folder of sysfs; of the class `drm` the render nodes."""
    try:
        paths = sorted(folder.iterdir())
    except OSError:
        return []
    return [path for path in paths if path.name.startswith("renderD")] if folder.name == "drm" else paths


def _device_name(path: Path, folder: str) -> str:
    """Return the name of a device below ``/dev``: what the kernel says, else folder and name."""
    match = _DEVNAME.search(_text(path / "uevent"))
    return match[1] if match else f"{folder}/{path.name.replace('!', '/')}".lstrip("/")
