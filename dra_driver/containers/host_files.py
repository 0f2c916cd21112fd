"""Files of the GPU driver on the host that a container needs: device nodes, libraries, programs, sockets.

The driver may see the host's root at another place than the host does; paths in CDI files are the host's.
"""

import os
import re
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from dra_driver import driver_roots, searches
from dra_driver.claims import container_edits
from dra_driver.containers import cdi_hooks, driver_libraries, function_nodes

CONTROL_NODES = ("nvidiactl", "nvidia-uvm", "nvidia-uvm-tools", "nvidia-modeset")
NEEDED_NODES = ("nvidiactl", "nvidia-uvm")
"""Without these CUDA doesn't start."""
PROGRAMS = (
    "nvidia-smi",
    "nvidia-debugdump",
    "nvidia-persistenced",
    "nvidia-cuda-mps-control",
    "nvidia-cuda-mps-server",
    "nvidia-imex",
    "nvidia-imex-ctl",
)
IMEX_CHANNEL = "/dev/nvidia-caps-imex-channels/channel{}"
DEFAULT_IMEX_CHANNELS = 2048

_INFORMATION = re.compile(r"^Device Minor:\s*(\d+)\s*$", re.MULTILINE)
_ACCESS = re.compile(r"^DeviceFileMinor:\s*(\d+)\s*$", re.MULTILINE)
_MAJOR = re.compile(r"^\s*(\d+)\s+(\S+)\s*$", re.MULTILINE)


class HostFileError(LookupError):
    """The host lacks a file without which a device cannot be used; the message names both."""


@dataclass(frozen=True, slots=True)
class HostFiles:
    """Finds the GPU driver's files below the host's root, and turns them into container edits.

    Attributes
    ----------
    root : Path
        Where the driver sees the root of the host.
    host_root : str
        What the host calls that place: ``/`` in a container that mounts the host's root, `root` itself in a test tree.
    driver_root : str
        Where the GPU driver's libraries and programs are, from the root of the host; "" for the first place that has them.
    bundled : Bundled or None
        The hook program that came with the driver.
    """

    root: Path
    host_root: str = "/"
    driver_root: str = "/"
    bundled: cdi_hooks.Bundled | None = None

    def on_host(self, path: str) -> str:
        """Return a path below the root as the host calls it."""
        return str(Path(self.host_root) / path.lstrip("/"))

    def node(self, path: str) -> container_edits.DeviceNode:
        """Return the edit that puts a node of the host's ``/dev`` at the same place in the container."""
        return container_edits.DeviceNode(path, self.on_host(path), gid=_group(self.root / path.lstrip("/")))

    def at_present(self) -> HostFiles:
        """Return the same with the GPU driver where it is now, so that one claim looks for it once."""
        folder = self.driver.folder
        return replace(self, driver_root=f"/{folder.relative_to(self.root)}")

    @property
    def driver(self) -> driver_roots.DriverRoot:
        """Where the GPU driver is."""
        return driver_roots.locate(self.root, self.driver_root)

    def missing_nodes(self, minors: Iterable[int] = ()) -> list[Path]:
        """Return the nodes that CUDA needs and the host lacks or has with an old number; `minors` are the GPUs'."""
        folder = self.driver.devices
        names = (*NEEDED_NODES, *(f"nvidia{minor}" for minor in minors))
        try:
            majors = self._majors()
        except OSError:
            majors = []
        return [folder / name for name in names if not _is_usable(f"{folder}/{name}", majors)]

    def refuse_missing_nodes(self) -> None:
        """Raise `HostFileError` if a node is missing without which CUDA doesn't start."""
        missing = self.missing_nodes()
        if missing:
            raise HostFileError(
                f"{', '.join(str(node) for node in missing)}: missing or of a module that is gone, and CUDA doesn't start"
                " without; run `nvidia-modprobe -c 255` and `nvidia-modprobe -u -c 0` on the node"
            )

    def refuse_missing_libraries(self, release: str) -> None:
        """Raise `HostFileError` if containers would get no CUDA library of a known release."""
        if release and not _has_cuda(self, release):
            raise HostFileError("; ".join(driver_libraries.lack(self.driver, release)))

    def gpu_nodes(self, minor: int) -> tuple[container_edits.DeviceNode, ...]:
        """Return the nodes of a whole GPU."""
        path = self.driver.devices / f"nvidia{minor}"
        if not path.exists():
            raise HostFileError(
                f"{path} is missing; the GPU with minor number {minor} has no device node; run `nvidia-modprobe -c {minor}`"
                " on the node"
            )
        return (self.gpu_driver_node(path),)

    def gpu_driver_node(self, path: Path) -> container_edits.DeviceNode:
        """Return the edit for a node of the GPU driver, which may be in the ``/dev`` of a driver container."""
        return container_edits.DeviceNode(f"/dev/{path.name}", self.host_path(path), gid=_group(path))

    def imex_nodes(self, channel: int = 0) -> tuple[container_edits.DeviceNode, ...]:
        """Return the IMEX channel through which GPUs of several nodes share memory; none if the GPU driver has none."""
        major = self.major("nvidia-caps-imex-channels")
        return () if major is None else (container_edits.DeviceNode(IMEX_CHANNEL.format(channel), "", major, channel),)

    def imex_channel_count(self) -> int:
        """Return how many IMEX channels the GPU driver has."""
        path = self.root / "proc/driver/nvidia/params"
        found = re.search(r"^ImexChannelCount: (\d+)", path.read_text(), re.MULTILINE) if path.exists() else None
        return int(found[1]) if found else DEFAULT_IMEX_CHANNELS

    def mig_nodes(self, minor: int, gpu_instance: int, compute_instance: int) -> tuple[container_edits.DeviceNode, ...]:
        """Return the nodes of a MIG device: its GPU and the two capabilities, which need not exist on the host."""
        major = self._caps_major()
        folder = self.root / f"proc/driver/nvidia/capabilities/gpu{minor}/mig/gi{gpu_instance}"
        return (
            *self.gpu_nodes(minor),
            _capability(folder / "access", major),
            _capability(folder / f"ci{compute_instance}" / "access", major),
        )

    def function_nodes(self, pci_bus_id: str) -> tuple[container_edits.DeviceNode, ...]:
        """Return the nodes of a NIC or another accelerator: those that the kernel made for its PCI function."""
        return tuple(self.node(f"/dev/{name}") for name in function_nodes.present(self.root, pci_bus_id))

    def accelerator_nodes(self, pci_bus_id: str) -> tuple[container_edits.DeviceNode, ...]:
        """Return the nodes of an accelerator.

        Raises
        ------
        HostFileError
            It lacks them.
        """
        lack = self.accelerator_lack(pci_bus_id)
        if lack is not None:
            raise HostFileError(f"accelerator {pci_bus_id} {lack[0]}; {lack[1]}")
        return self.function_nodes(pci_bus_id)

    def accelerator_lack(self, pci_bus_id: str) -> tuple[str, str] | None:
        """Return why no container can use an accelerator, and the remedy; None if it has its nodes."""
        missing = function_nodes.missing_device_nodes(self.root, pci_bus_id)
        if missing:
            return f"has no device node {self.root / 'dev' / missing[0]}", "reload its kernel driver"
        if not function_nodes.present(self.root, pci_bus_id):
            return (
                f"has no device node below {self.root / 'dev'}",
                "load its kernel driver, or bind it to vfio-pci in an IOMMU group of its own",
            )
        return None

    def _caps_major(self) -> int:
        major = self.major("nvidia-caps")
        if major is None:
            raise HostFileError(
                f"{self.root}/proc/devices has no nvidia-caps; the GPU driver does not support MIG here"
            )
        return major

    def major(self, kind: str) -> int | None:
        """Return the major number of a kind of character devices; None if the kernel has none."""
        return next((number for number, name in self._majors() if name == kind), None)

    def _majors(self) -> list[tuple[int, str]]:
        text = (self.root / "proc/devices").read_text().partition("Block devices:")[0]
        return [(int(number), name) for number, name in _MAJOR.findall(text)]

    def minor(self, pci_bus_id: str) -> int:
        """Return the minor number of a GPU."""
        path = self.root / f"proc/driver/nvidia/gpus/{pci_bus_id}/information"
        try:
            match = _INFORMATION.search(path.read_text())
        except FileNotFoundError:
            match = None
        if match is None:
            raise HostFileError(f"{path} names no minor number; the GPU driver does not know {pci_bus_id}")
        return int(match[1])

    def common(self, driver_version: str) -> container_edits.Edits:
        """Return what every container with a GPU needs, as far as the host has it."""
        driver = self.driver
        searches.look_at(str(driver.devices))
        nodes = [driver.devices / name for name in CONTROL_NODES]
        libraries, hook = tuple(driver_libraries.libraries(driver, driver_version)), self.hook()
        mounts = (
            *(self._mount(library.file, path) for library in libraries for path in library.mounts(hook is not None)),
            *self._programs(driver),
        )
        # `void` keeps the older runtime hook of the vendor from adding all GPUs.
        return container_edits.Edits(
            ("NVIDIA_VISIBLE_DEVICES=void",),
            tuple(self.gpu_driver_node(node) for node in nodes if node.exists()),
            mounts,
            hook.hooks(libraries, driver_version) if hook else (),
        )

    def host_path(self, path: Path) -> str:
        """Return a path that we see as the host calls it."""
        return self.on_host(str(path.relative_to(self.root)))

    def _mount(self, path: Path, container_path: str) -> container_edits.Mount:
        return container_edits.Mount(self.host_path(path), container_path)

    def _programs(self, driver: driver_roots.DriverRoot) -> Iterator[container_edits.Mount]:
        for name in PROGRAMS:
            path = driver.program(name)
            if path is not None:
                yield self._mount(path, f"/usr/bin/{name}")

    def hook(self) -> cdi_hooks.Program | None:
        """Return the driver's own hook program, else the host's; None if neither can run."""
        return (self.bundled and self.bundled.program()) or cdi_hooks.of_host(self.root, self.host_root)


@searches.kept
def _has_cuda(files: HostFiles, release: str) -> bool:
    return driver_libraries.cuda(driver_libraries.libraries(files.driver, release)) is not None


def _is_usable(node: str, majors: Iterable[tuple[int, str]]) -> bool:
    """Return whether a device node exists with the major number of its kernel module, which may have been reloaded."""
    modules = ("nvidia-uvm",) if "/nvidia-uvm" in node else ("nvidia", "nvidia-frontend")
    try:
        status = os.stat(node)
    except OSError:
        return False
    numbers = [number for number, name in majors if name in modules]
    return not stat.S_ISCHR(status.st_mode) or not numbers or os.major(status.st_rdev) in numbers


def _group(path: Path) -> int:
    """Return the group of a device node, by which programs that don't run as root may use it; 0 for none."""
    searches.look_at(str(path))
    try:
        status = path.stat()
    except OSError:
        return 0
    return status.st_gid if stat.S_ISCHR(status.st_mode) else 0


def _capability(path: Path, major: int) -> container_edits.DeviceNode:
    """Read which capability node stands for a MIG instance."""
    try:
        match = _ACCESS.search(path.read_text())
    except FileNotFoundError:
        match = None
    if match is None:
        raise HostFileError(f"{path} names no DeviceFileMinor; the MIG instance has no capability node")
    minor = int(match[1])
    return container_edits.DeviceNode(f"/dev/nvidia-caps/nvidia-cap{minor}", "", major, minor)
