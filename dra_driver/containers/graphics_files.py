"""The configuration files and graphics device nodes that containers need for Vulkan, EGL and OpenCL."""

import os
import re
from collections.abc import Iterator

from dra_driver import driver_roots, searches
from dra_driver.claims import container_edits
from dra_driver.containers import host_files

FOLDERS = (
    "etc/OpenCL/vendors",
    "usr/share/glvnd/egl_vendor.d",
    "usr/share/egl/egl_external_platform.d",
    *(f"{place}/vulkan/{kind}" for place in ("etc", "usr/share") for kind in ("icd.d", "implicit_layer.d")),
)
"""Here each vendor has files of its own, whose names differ with package and branch."""
VENDOR = re.compile(r"(?!.*\.i\d86\.).*nvidia")
"""Begins the names of NVIDIA's, but for those of libraries of 32 bits, which containers don't get."""
OPTIX = "usr/share/nvidia/nvoptix.bin"
OPTIX_FILES = (OPTIX, "usr/local/share/nvidia/nvoptix.bin")
"""Where hosts keep it; the second on Talos from 1.13 on."""
INSTALLED_APART = {"vulkan/": "etc/vulkan/"}
"""On Google's nodes, where these files are below the GPU driver's folder, and where containers look for them."""


def mounts(files: host_files.HostFiles, driver: driver_roots.DriverRoot) -> Iterator[container_edits.Mount]:
    """Yield the files that the host has."""
    places = {folder: folder for folder in FOLDERS}
    for start, end in INSTALLED_APART.items():
        places |= {f"{start}{folder.removeprefix(end)}": folder for folder in FOLDERS if folder.startswith(end)}
    names = {f"{folder}/{name}": f"{places[folder]}/{name}" for folder in places for name in _vendors(driver, folder)}
    known = set[str]()
    for name, container_path in (names | dict.fromkeys(OPTIX_FILES, OPTIX)).items():
        path = driver_roots.find(driver.folder, name)
        if path is not None and container_path not in known:
            known.add(container_path)
            yield container_edits.Mount(files.host_path(path), f"/{container_path}")


def _vendors(driver: driver_roots.DriverRoot, folder: str) -> list[str]:
    """Return the names of NVIDIA's files in a folder, none if it is not there."""
    try:
        place = driver_roots.resolve(driver.folder, folder)
        searches.look_at(str(place))
        names = os.listdir(place)
    except OSError:
        return []
    return sorted(name for name in names if VENDOR.match(name))


def nodes(files: host_files.HostFiles, pci_bus_id: str) -> tuple[container_edits.DeviceNode, ...]:
    """Return the graphics nodes of a GPU; none if its kernel module for them is not loaded."""
    names = sorted(path.name for path in (files.root / "sys/bus/pci/devices" / pci_bus_id / "drm").glob("*[0-9]"))
    paths = (f"/dev/dri/{name}" for name in names if name.startswith(("card", "renderD")))
    return tuple(files.node(path) for path in paths if (files.root / path.lstrip("/")).exists())
