"""The devices that a node has had, in a file, so that names outlive restarts, lost devices and other orders of discovery.

Claims, taints and health go by name, and the numbers of the vendor's library change when a GPU falls off the bus. So a name
belongs to a UUID or a PCI address for good, and a GPU that does not answer stays known with its place and NVLinks. Two
instances of the driver share the file: names are given under its lock, from what it has.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import structlog

from dra_driver.claims import checkpoints, prepared_claims
from scheduler.common import files
from scheduler.core.model import nodes
from scheduler.core.model.devices import parent_device_name

log = structlog.get_logger()

FILE = "devices.json"
"""In the driver's folder."""
MAX_FILE = 4 << 20

type Names = Mapping[str, str]
"""Device names by UUID for GPUs and by PCI address for the others."""


@dataclass(frozen=True, slots=True)
class KnownNode:
    """The devices that earlier discoveries found on the node.

    Other versions of the driver read it too: fields that they add are passed over, and ones that are missing have their
    defaults.

    Attributes
    ----------
    machine : NodeTopology or None
        As published last, with the GPUs that did not answer.
    names : mapping
        Also those of devices that are gone: nothing else may be called so.
    top_gbps : mapping
        The highest speed at which each NIC has had a link, by its PCI address.
    rail_patterns : tuple of str
        The administrator's names for the rails, for a start during which the Node cannot be read.
    """

    machine: nodes.NodeTopology | None = None
    names: dict[str, str] = field(default_factory=dict)
    top_gbps: dict[str, int] = field(default_factory=dict)
    rail_patterns: tuple[str, ...] = ()


class File:
    """Reads and writes the file of known devices. Without a folder, they are kept only in memory.

    Parameters
    ----------
    prepared_names : function
        Returns the names that prepared claims have, for a file that is missing or cannot be read.
    """

    def __init__(self, folder: Path | None = None, prepared_names: Callable[[], Names] = dict) -> None:
        self._path = folder / FILE if folder is not None else None
        self._prepared_names = prepared_names
        self._last: KnownNode | None = None

    def change(self, change: Callable[[KnownNode], KnownNode]) -> KnownNode:
        """Apply a change to what is known and keep the result; a disk that takes nothing is logged."""
        if self._path is None:
            self._last = change(self._last or KnownNode(None, dict(self._prepared_names())))
            return self._last
        try:
            with files.locked(self._path.with_suffix(".lock")):
                before = self._read(self._path)
                after = change(before)
                if after != before:
                    checkpoints.replace_file(self._path, msgspec.json.encode(after), "devices")
        except OSError as error:
            log.error("names of devices are not kept over a restart", file=str(self._path), error=str(error))
            after = change(self._last or KnownNode(None, dict(self._prepared_names())))
        self._last = after
        return after

    def prepared_device_names(self) -> Names:
        """Return the names that prepared claims have."""
        return self._prepared_names()

    def _read(self, path: Path) -> KnownNode:
        try:
            data = path.read_bytes()
        except FileNotFoundError:
            return self._last or KnownNode(None, dict(self._prepared_names()))
        try:
            return _decoded(data)
        except ValueError as error:
            log.error("the file of known devices is unreadable and is set aside", file=str(path), error=str(error))
            path.replace(path.with_suffix(".corrupt"))
            return self._last or KnownNode(None, dict(self._prepared_names()))


def published(folder: Path) -> nodes.NodeTopology | None:
    """Return the node as the driver published it last; raises `ValueError` or `OSError` if the file can't be read."""
    path = folder / FILE
    data = path.read_bytes()
    try:
        return _decoded(data).machine
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error


def _decoded(data: bytes) -> KnownNode:
    """Return what the file has; raises `ValueError`."""
    if len(data) > MAX_FILE:
        raise ValueError(f"{len(data)} bytes")
    return msgspec.json.decode(data, type=KnownNode)


def prepared_device_names(store: checkpoints.Store) -> Names:
    """Return the names of the devices of prepared claims; none if the checkpoint cannot be read."""
    try:
        claims = store.read().claims.values()
    except checkpoints.CheckpointError, OSError:
        return {}
    return {
        _key(device): parent_device_name(device.name) for entry in claims for device in entry.devices if _key(device)
    }


def _key(device: prepared_claims.Device) -> str:
    return device.gpu_uuid or device.pci_bus_id
