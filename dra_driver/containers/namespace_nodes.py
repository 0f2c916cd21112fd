"""Device nodes for pods with a user namespace of their own (`hostUsers: false`).

No process may make nodes there, so the container runtime binds those of the host: at the container's path, not at the one that
a CDI file names. A GPU driver in a container has its nodes elsewhere, and capabilities of MIG may have none at all.
"""

import os
import stat
from collections.abc import Iterable
from pathlib import Path

import structlog

from dra_driver.claims import container_edits
from dra_driver.containers import host_files

FOR_ALL = 0o666

log = structlog.get_logger()


def provide(files: host_files.HostFiles, nodes: Iterable[container_edits.DeviceNode]) -> None:
    """Make the nodes at their containers' paths on the host, if they are not there with the same numbers."""
    for node in nodes:
        place = files.root / node.path.lstrip("/")
        numbers = _numbers(files, node)
        if numbers is None or _character_device(place) == numbers:
            continue
        try:
            place.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            place.unlink(missing_ok=True)  # stale: the module was reloaded with other device numbers
            os.mknod(place, stat.S_IFCHR | FOR_ALL, os.makedev(*numbers))
            place.chmod(FOR_ALL)  # whatever the umask is
        except OSError as error:
            log.warning("pods with a user namespace of their own lack a device", node=str(place), error=str(error))


def _numbers(files: host_files.HostFiles, node: container_edits.DeviceNode) -> tuple[int, int] | None:
    """Return major and minor of what the container gets; None if it is where the container has it, or is no device."""
    if node.major >= 0:
        return node.major, node.minor
    if not node.host_path or node.host_path == files.on_host(node.path):
        return None
    return _character_device(files.root / Path(node.host_path).relative_to(files.host_root))


def _character_device(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return (os.major(status.st_rdev), os.minor(status.st_rdev)) if stat.S_ISCHR(status.st_mode) else None
