"""The device nodes and files that containers need for GPUDirect Storage and GDRCopy.

Both access GPU memory directly, from disks or from the processor. Without the nodes, programs copy through host memory.
"""

from collections.abc import Iterator

from dra_driver import driver_roots
from dra_driver.claims import container_edits
from dra_driver.containers import host_files

COPY = "gdrdrv"
STORAGE = "nvidia-fs"
"""Begins the names of the nodes for disks, which are numbered from 0."""
DISKS, SETTINGS = "run/udev", "etc/cufile.json"
"""Here cuFile, the library for disks, looks for them, and for its settings."""


def edits(files: host_files.HostFiles) -> container_edits.Edits:
    """Return the nodes of the modules that the host has loaded, and the files beside them."""
    places = (files.driver.devices / COPY, files.root / "dev" / COPY)
    copying = next((files.gpu_driver_node(place) for place in places if place.exists()), None)
    disks = tuple(_storage(files))
    mounts = tuple(_beside_disks(files)) if disks else ()
    return container_edits.Edits((), (*disks, *((copying,) if copying else ())), mounts)


def _storage(files: host_files.HostFiles) -> Iterator[container_edits.DeviceNode]:
    number = 0
    while (files.root / f"dev/{STORAGE}{number}").exists():
        yield files.node(f"/dev/{STORAGE}{number}")
        number += 1


def _beside_disks(files: host_files.HostFiles) -> Iterator[container_edits.Mount]:
    if driver_roots.resolve(files.root, DISKS).is_dir():
        yield container_edits.Mount(files.on_host(DISKS), f"/{DISKS}")
    settings = driver_roots.find(files.driver.folder, SETTINGS) or driver_roots.find(files.root, SETTINGS)
    if settings is not None:
        yield container_edits.Mount(files.host_path(settings), f"/{SETTINGS}")
