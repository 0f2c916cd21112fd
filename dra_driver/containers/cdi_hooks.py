"""NVIDIA's ``nvidia-cdi-hook``, which makes the links to a container's libraries and writes its loader's cache.

The container runtime runs it on the host. The driver's image has a static build and an ``ldconfig`` for it, which the driver
copies into its folder. A driver without them, as pip installs it, uses the container toolkit of the host.
"""

import filecmp
import mmap
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from dra_driver import driver_roots, searches
from dra_driver.claims import checkpoints, container_edits
from dra_driver.containers import driver_libraries

NAME, LDCONFIG = "nvidia-cdi-hook", "ldconfig"
HOOK_PROGRAM = f"usr/bin/{NAME}"
HOOK_PROGRAMS = {
    HOOK_PROGRAM: (),
    f"usr/local/nvidia/toolkit/{NAME}": (),  # the GPU Operator's
    f"home/kubernetes/bin/nvidia/toolkit/{NAME}": (),  # the same, on GKE
    f"run/current-system/sw/bin/{NAME}": (),
    "usr/bin/nvidia-ctk": ("hook",),  # before release 1.17 of the toolkit
    "usr/local/nvidia/toolkit/nvidia-ctk": ("hook",),
}
"""Where hosts have the toolkit's program, each with its first arguments."""

COMPATIBILITY_HOOK = "enable-cuda-compat"
"""Lets images with a newer CUDA than the GPU driver's load the libraries that they bring for that. In toolkits since 1.17.5."""
NODES_HOOK = "disable-device-node-modification"
"""Keeps NVML from making nodes of GPUs in a container that may not use them. In toolkits since 1.18."""
PROFILE_HOOK = "update-application-profile"
"""Limits EGL and Vulkan to the container's own GPUs. In toolkits since 1.20."""
NEWER_HOOKS = frozenset({COMPATIBILITY_HOOK, NODES_HOOK, PROFILE_HOOK})


@dataclass(frozen=True, slots=True)
class Program:
    """A hook program. Paths are the host's.

    Attributes
    ----------
    known : frozenset of str
        Which of `NEWER_HOOKS` it has. An old toolkit fails a container that names another one.
    ldconfig : str
        "" for the host's own.
    """

    path: str
    arguments: tuple[str, ...] = ()
    known: frozenset[str] = NEWER_HOOKS
    ldconfig: str = ""

    def hooks(self, libraries: Sequence[driver_libraries.Library], release: str) -> tuple[container_edits.Hook, ...]:
        """Return the calls for a container with these libraries, in order: the cache lists what those before it add."""
        if not libraries:
            return ()
        links = [f"--link={target}::{link}" for library in libraries for link, target in library.links()]
        folders = sorted({f"--folder={os.path.dirname(library.container_paths[0])}" for library in libraries})
        calls = [
            ("create-symlinks", *links),
            (COMPATIBILITY_HOOK, f"--host-driver-version={release}"),
            ("update-ldcache", *([f"--ldconfig-path={self.ldconfig}"] if self.ldconfig else []), *folders),
            (NODES_HOOK,),
            (PROFILE_HOOK,),
        ]
        return tuple(
            container_edits.Hook("createContainer", self.path, (Path(self.path).name, *self.arguments, *call))
            for call in calls
            if call[0] not in NEWER_HOOKS - self.known
        )


@dataclass(frozen=True, slots=True)
class Bundled:
    """The hook programs in the image's folder `source`, and their copies in `folder`, which has the same path on the host."""

    source: Path
    folder: Path

    def install(self, *, replace: bool) -> None:
        """Copy the programs that are missing, and with `replace` those that differ; raises `OSError`.

        The paths never change, so the CDI files of other releases stay valid during an upgrade.
        """
        for name in (LDCONFIG, NAME):
            source, copy = self.source / name, self.folder / name
            if not copy.exists() or (replace and not filecmp.cmp(source, copy, shallow=False)):
                self.folder.mkdir(parents=True, exist_ok=True)
                checkpoints.replace_file(copy, source.read_bytes(), "hook", mode=0o755)
        if self.program() is None:
            raise OSError(f"{self.folder / NAME} cannot be run: its file system is mounted noexec")

    def program(self) -> Program | None:
        """Return the copy; None if it is missing, or on a file system that is mounted ``noexec``."""
        searches.look_at(str(self.folder))
        hook, ldconfig = self.folder / NAME, self.folder / LDCONFIG
        return Program(str(hook), ldconfig=str(ldconfig)) if os.access(hook, os.X_OK) and ldconfig.exists() else None


@searches.kept
def of_host(root: Path, host_root: str) -> Program | None:
    """Return the program of the host's container toolkit, if it has one."""
    for name, arguments in HOOK_PROGRAMS.items():
        if file := driver_roots.find(root, name):
            # The GPU Operator installs a script, which starts the program beside it.
            known = _named_in(file) | _named_in(file.with_name(f"{file.name}.real"))
            return Program(str(Path(host_root) / name), arguments, known)
    return None


def _named_in(program: Path) -> frozenset[str]:
    searches.look_at(str(program))
    try:
        with program.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            return frozenset(hook for hook in NEWER_HOOKS if content.find(hook.encode()) >= 0)
    except OSError, ValueError:  # it is missing, or empty because an installer is about to write it
        return frozenset()
