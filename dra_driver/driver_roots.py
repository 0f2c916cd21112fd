"""Where a node keeps the GPU driver: its libraries, programs and device nodes.

One list of folders serves NVML, the programs that we run, and what containers get. The GPU driver comes as packages of the
host, in a container that shares its root with the host, or unpacked into a folder of its own.
"""

import contextlib
import errno
import fnmatch
import functools
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from dra_driver import searches

KNOWN = ("/", "/run/nvidia/driver", "/home/kubernetes/bin/nvidia", "/opt/nvidia", "/usr/local", "/usr/local/nvidia")
"""Packages of the host; the driver container of the GPU Operator; GKE with Container-Optimized OS and with Ubuntu; Talos;
a container on GKE or Kaggle."""

LIBRARY_FOLDERS = (
    "usr/lib64",  # Red Hat, SUSE, Amazon
    "usr/lib/x86_64-linux-gnu",  # Debian, Ubuntu
    "usr/lib/aarch64-linux-gnu",
    "lib64",  # Container-Optimized OS
    "lib/x86_64-linux-gnu",
    "lib/aarch64-linux-gnu",
    "usr/lib64/nvidia",  # RPM Fusion
    "usr/lib/x86_64-linux-gnu/nvidia/current",  # Debian's alternatives
    "usr/lib/aarch64-linux-gnu/nvidia/current",
    "run/opengl-driver/lib",  # NixOS
    "usr/local/glibc/lib",  # Talos before 1.13, from the host's root
    "usr/local/glibc/usr/lib",
    "glibc/lib",  # the same from /usr/local
    "glibc/usr/lib",
    "usr/lib",  # Arch
    "lib",
    ".",  # the driver root is the folder of the libraries itself, such as Colab's /usr/lib64-nvidia
)
PROGRAM_FOLDERS = (
    "usr/bin",
    "bin",  # Container-Optimized OS
    "usr/sbin",
    "sbin",
    "usr/local/bin",
    "opt/bin",
    "run/current-system/sw/bin",  # NixOS
    "usr/libexec/nvidia/tesla/bin",  # Bottlerocket
)
LOADER_FILES = ("etc/ld.so.conf", "etc/ld.so.conf.d")
"""Here a distribution lists further folders of libraries."""

SHELLS = ("usr/bin/sh", "bin/sh")
"""A folder with one of them has a system around the GPU driver."""
NVML = "libnvidia-ml.so.1"
MAX_LINKS = 40
_RELEASE = re.compile(r"\b\d{3}\.\d+(?:\.\d+)?\b")
"""As in 580.65.06."""


def resolve(root: Path, path: str) -> Path:
    """Return a path below a root without links. An absolute link begins at the root, as it does for programs in it.

    Raises
    ------
    OSError
        The links lead to each other.
    """
    top = str(root).rstrip("/")
    here, parts, links = top, path.split("/")[::-1], 0
    while parts:
        part = parts.pop()
        if part in ("", "."):
            continue
        if part == "..":
            here = here if here == top else here.rpartition("/")[0]
            continue
        searches.look_at(here or "/")
        try:
            target = os.readlink(f"{here}/{part}")
        except OSError:  # no link, or not there
            here = f"{here}/{part}"
            continue
        links += 1
        if links > MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), f"{top}/{path.lstrip('/')}")
        here = top if target.startswith("/") else here
        parts += target.split("/")[::-1]
    return Path(here or "/")


def find(root: Path, path: str) -> Path | None:
    """Return a file below a root, without links; None if it is not there."""
    try:
        file = resolve(root, path)
    except OSError:
        return None
    return file if os.path.isfile(file) else None


def matching(root: Path, pattern: str) -> list[str]:
    """Return the paths below a root that match a shell pattern, sorted; links are followed as in `resolve`."""
    paths = [""]
    for part in filter(None, pattern.split("/")):
        paths = [f"{path}/{name}" for path in paths for name in _names(root, path, part)]
    return paths


def _names(root: Path, folder: str, pattern: str) -> list[str]:
    try:
        place = resolve(root, folder)
        searches.look_at(str(place))
        return [pattern] if pattern in (".", "..") else sorted(fnmatch.filter(os.listdir(place), pattern))
    except OSError:
        return []


@dataclass(frozen=True)
class DriverRoot:
    """The folder with the GPU driver's libraries and programs.

    Attributes
    ----------
    root, folder : Path
        Where we see the host's root, and the folder below it.
    """

    root: Path
    folder: Path

    @functools.cached_property
    def libraries(self) -> tuple[str, ...]:
        """The folders of libraries that are there, each once, from `folder`."""
        return _there(self.folder, (*LIBRARY_FOLDERS, *_of_loader(self.folder)))

    @functools.cached_property
    def programs(self) -> tuple[str, ...]:
        """The folders of programs that are there, each once, from `folder`."""
        on_path = _of_variable("PATH", self.root) if self.folder == self.root else ()
        return _there(self.folder, (*PROGRAM_FOLDERS, *on_path))

    @property
    def devices(self) -> Path:
        """The ``/dev`` with the GPU driver's nodes: a driver container has one of its own."""
        own = self.folder / "dev"
        return own if own.is_dir() else self.root / "dev"

    @property
    def program_root(self) -> Path:
        """What the driver's programs need as their root: the host's if the folder has no system around them."""
        return self.folder if any(find(self.folder, shell) for shell in SHELLS) else self.root

    def library(self, name: str) -> Path | None:
        """Return where we see a library."""
        return self._first(self.libraries, name)

    def program(self, name: str) -> Path | None:
        """Return where we see a program; a folder without a system around it may have only the libraries."""
        own = self._first(self.programs, name)
        if own is not None or self.program_root == self.folder:
            return own
        return DriverRoot(self.root, self.root).program(name)

    def _first(self, folders: tuple[str, ...], name: str) -> Path | None:
        there = (find(self.folder, f"{folder}/{name}") for folder in folders)
        return next((file for file in there if file is not None), None)


def locate(root: Path, path: str = "") -> DriverRoot:
    """Return the GPU driver's folder; `path` is what the host calls it.

    For "", the folders of `KNOWN` are searched for NVML, and then those of ``LD_LIBRARY_PATH``, which is all that names
    them in a hosted notebook. A leftover is chosen last: a library of another release than the kernel's module, or the
    empty file that a mount leaves in an image. To be asked at each use: a driver container or an installer may bring the
    folder later.
    """
    if path:
        return DriverRoot(root, resolve(root, path))
    return _search(root, loaded_release(root), (*KNOWN, *_of_variable("LD_LIBRARY_PATH", root)))


@searches.kept
def _search(root: Path, release: str, folders: tuple[str, ...]) -> DriverRoot:
    places = [DriverRoot(root, resolve(root, folder)) for folder in _there(root, folders)]
    ranks = {
        place: (not _fits(nvml, release), nvml.stat().st_size == 0)
        for place in places
        if (nvml := place.library(NVML)) is not None
    }
    chosen = min(ranks, key=ranks.__getitem__, default=DriverRoot(root, root))
    _ = chosen.libraries, chosen.programs  # read here, so that a change of their folders counts too
    return chosen


def loaded_release(root: Path) -> str:
    """Return the release of the kernel's module; "" if none is loaded."""
    try:
        line = _RELEASE.search((root / "proc/driver/nvidia/version").read_text(errors="replace"))
    except OSError:
        return ""
    return line[0] if line else ""


def _fits(library: Path, release: str) -> bool:
    """Return whether a library is of a release; one whose name has no release may be."""
    own = _RELEASE.search(library.name)
    return not release or own is None or own[0] == release


def _there(driver: Path, folders: tuple[str, ...]) -> tuple[str, ...]:
    """Return the folders that exist; of several names for one folder the first."""
    names: dict[Path, str] = {}
    for name in folders:
        with contextlib.suppress(OSError):
            folder = resolve(driver, name)
            if folder not in names and folder.is_dir():
                names[folder] = name
    return tuple(names.values())


def _of_variable(name: str, root: Path) -> tuple[str, ...]:
    """Return the folders of one of our search paths that are below the host's root, from that root.

    The others belong to the container in which the driver runs, and say nothing about the host.
    """
    folders = map(Path, os.environ.get(name, "").split(os.pathsep))
    return tuple(str(folder.relative_to(root)) for folder in folders if folder.is_relative_to(root))


def _of_loader(driver: Path) -> Iterator[str]:
    """Yield the folders that the loader below a driver root is configured to search."""
    main, drop_ins = LOADER_FILES
    for name in (main, *matching(driver, f"{drop_ins}/*.conf")):
        try:
            file = resolve(driver, name)
            searches.look_at(str(file))
            lines = [line.partition("#")[0].strip() for line in file.read_text(errors="replace").splitlines()]
        except OSError:
            continue
        yield from (line.strip("/") for line in lines if line.startswith("/"))
