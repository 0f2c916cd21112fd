"""The GPU driver's libraries in a container, under the names and in the folders in which its loader looks.

A container has its own distribution, which may keep libraries elsewhere than the host's. So each library is mounted at one
path on every host, and a hook links its other names there. Those must not be mounts: a package cannot replace a mount, and a
mount follows a link of the image and covers the library behind it.
"""

import functools
import os
import platform
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from dra_driver import driver_roots, searches
from dra_driver.containers import shared_objects

VENDOR = re.compile("cuda|nv|NVIDIA|GL|CL", re.ASCII)
"""In the names of all libraries of the GPU driver."""
WITHOUT_RELEASE = re.compile(r"lib(cuda|nvidia-[a-z0-9-]+)\.so\.\d+|libnvidia-egl-[a-z0-9]+\.so(\.\d+)+")
"""Files whose names don't end with the GPU driver's release, such as ``libnvidia-nvvm70.so.4`` and the libraries by which EGL
draws on X and Wayland; links are no such files."""
SECOND_NAMES = {
    "libcuda.so.1": "libcuda.so",
    "libnvidia-allocator.so.1": "gbm/nvidia-drm_gbm.so",
    "libGLX_nvidia.so.0": "libGLX_indirect.so.0",
    "libnvidia-opticalflow.so.1": "libnvidia-opticalflow.so",
}
"""Names that programs open, and that NVIDIA's toolkit provides even if the host lacks them."""
RED_HAT = "/usr/lib64"
OF_MESA_TOO = "libGLX_indirect.so.0"
"""A name that Mesa's package installs as well."""
GOOGLE_FOLDER = "/usr/local/nvidia/lib64"
"""Where GKE's device plugin mounts the libraries. CUDA's images have it in ``LD_LIBRARY_PATH``, where Triton looks too."""
ASKED_AS = "1"
"""The usual end of the name that programs ask for, for a file that doesn't say it."""


@dataclass(frozen=True, slots=True)
class Library:
    """A library's file on the host, and its paths in a container: the real one first, then its aliases."""

    file: Path
    container_paths: tuple[str, ...]

    def mounts(self, linked: bool) -> tuple[str, ...]:
        """Return where it is mounted. Unless a hook makes `links`, that is wherever a loader looks without its cache."""
        if linked:
            return self.container_paths[:1]
        paths = [path for path in self.container_paths if os.path.basename(path) != OF_MESA_TOO]
        further = (GOOGLE_FOLDER + path.removeprefix(RED_HAT) for path in paths if path.startswith(f"{RED_HAT}/"))
        return (*paths, *further)

    def links(self) -> Iterator[tuple[str, str]]:
        """Yield its other paths, each with the target of a link there."""
        own, *others = self.container_paths
        folder, name = os.path.split(own)
        for path in others:
            # An image may link one folder to the other, and a link of the same name would then have to replace the mount.
            if os.path.basename(path) != name:
                yield path, name if os.path.dirname(path) == folder else own


def libraries(driver: driver_roots.DriverRoot, release: str) -> Iterator[Library]:
    """Yield the libraries of a release of the GPU driver, each once."""
    if not release:
        return
    known: set[str] = set()
    for folder in driver.libraries:
        for part in ("", "vdpau/"):
            for name, file in _of_folder(driver.folder, f"{folder}/{part}", release):
                soname = _soname(name, file, release)
                paths = _container_paths(part, name, _names(driver, part, soname)) if soname else ()
                fresh = tuple(path for path in paths if path not in known)
                if fresh:
                    known.update(fresh)
                    yield Library(file, fresh)


def cuda(among: Iterable[Library]) -> Library | None:
    """Return the library without which CUDA does not start."""
    return next((library for library in among if library.file.name.startswith("libcuda.so")), None)


def lack(driver: driver_roots.DriverRoot, release: str) -> tuple[str, str]:
    """Return the cause and the remedy for a host without `cuda`."""
    state = f"no libcuda.so.{release or '<release>'} below {driver.folder}: containers can't load CUDA"
    if release and any(driver_roots.matching(driver.folder, f"{each}/libcuda.so.*.*") for each in driver.libraries):
        return (
            f"{state}; the library there has another release than the kernel module, as after a package upgrade",
            f"drain and reboot the node, install release {release} again, or name its folder with --driver-root",
        )
    return state, "install the GPU driver's CUDA libraries, or name their folder on the host with --driver-root"


def _of_folder(driver: Path, folder: str, release: str) -> list[tuple[str, Path]]:
    """Return names and files of a release in a folder."""
    try:
        place = driver_roots.resolve(driver, folder)
        searches.look_at(str(place))
        names = _vendors(str(place), place.stat().st_mtime_ns)
    except OSError:
        return []
    of_release = [name for name in names if name.endswith(f".so.{release}")]
    others = [name for name in names if WITHOUT_RELEASE.fullmatch(name) and not (place / name).is_symlink()]
    files = ((name, driver_roots.find(driver, f"{folder}/{name}")) for name in (*of_release, *others))
    return [(name, file) for name, file in files if file is not None]


@functools.lru_cache(maxsize=64)
def _vendors(folder: str, changed_ns: int) -> tuple[str, ...]:
    """Return the names in a folder that can be libraries of the GPU driver; its time is there for the cache."""
    return tuple(sorted(name for name in os.listdir(folder) if ".so." in name and VENDOR.search(name)))


def _soname(name: str, file: Path, release: str) -> str:
    """Return the name that programs ask for; "" for a library of 32 bits or of another processor."""
    library = shared_objects.read(file)
    if library is not None:
        return (library.soname or name) if library.is_native else ""
    return f"{name.removesuffix(release)}{ASKED_AS}" if name.endswith(release) else name


def _names(driver: driver_roots.DriverRoot, part: str, soname: str) -> list[str]:
    """Return the names that programs ask for, with the one for linkers (``libnvidia-ml.so``) if the host has it."""
    bare = f"{soname.partition('.so.')[0]}.so"
    on_host = any(driver_roots.find(driver.folder, f"{folder}/{part}{bare}") for folder in driver.libraries)
    return [name for name in (soname, SECOND_NAMES.get(soname), bare if on_host else None) if name]


def _container_paths(part: str, name: str, asked: list[str]) -> tuple[str, ...]:
    """Return the paths in a container: the full name once, the others in the folders of all common images.

    They are the same on every host: where the host keeps a library says nothing about the image.
    """
    folders = (f"/usr/lib/{platform.machine()}-linux-gnu", RED_HAT)
    paths = [f"{folders[0]}/{part}{name}", *(f"{where}/{part}{wanted}" for where in folders for wanted in asked)]
    return tuple(dict.fromkeys(paths))
