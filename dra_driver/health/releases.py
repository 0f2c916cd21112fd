"""Passes the requests of ``health release`` to the running driver: one file for each GPU, with an expiry time.

A GPU that asks for a reset, or waits for another MIG mode, is closed between readings without this.
"""

import time
from pathlib import Path

import msgspec
import structlog

from dra_driver.claims import checkpoints

log = structlog.get_logger()

FOLDER = "release"
"""In the driver's."""
MAX_FILE = 1 << 12

RELEASED = {"key": "gpu.muster.dev/released", "effect": "NoSchedule"}
"""Marks a GPU that an administrator has taken out of service with `muster-dra-driver health release`.

Kind: device taint
Object: devices in a ResourceSlice
Set by: Muster
Values: none; the effect is `NoSchedule`
"""


class Release(msgspec.Struct, frozen=True):
    """A released GPU, and the Unix time at which the release expires."""

    gpu_uuid: str
    until_s: float


class Releases:
    """The files of the releases. The command writes them, and each driver instance reads them at every poll."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def add(self, release: Release) -> None:
        """Write or replace the file of a GPU; raises `OSError`."""
        self.path.mkdir(exist_ok=True)
        checkpoints.replace_file(self.path / f"{release.gpu_uuid}.json", msgspec.json.encode(release), "releases")

    def current(self) -> frozenset[str]:
        """Return the UUIDs of the GPUs that are released now; files of the past and damaged ones are removed."""
        uuids = set()
        for path in self.path.glob("*.json"):
            try:
                release = msgspec.json.decode(path.read_bytes()[:MAX_FILE], type=Release)
                if release.until_s > time.time():
                    uuids.add(release.gpu_uuid)
                    continue
            except FileNotFoundError:  # another instance was faster
                continue
            except (msgspec.MsgspecError, UnicodeDecodeError) as error:
                log.error("no release of a GPU; the file is removed", file=str(path), error=str(error))
            path.unlink(missing_ok=True)
        return frozenset(uuids)
