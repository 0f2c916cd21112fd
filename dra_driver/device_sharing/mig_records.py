"""Records the MIG instances that this driver created, which are the only ones that it removes by default.

An instance is recorded before it is created and until it is gone, so a kill at any point leaks none. The records are apart
from the checkpoint, so they survive its loss, and earlier releases ignore them.
"""

import contextlib
import shutil
from pathlib import Path
from typing import NamedTuple

from dra_driver.claims import prepared_claims
from dra_driver.device_sharing.mig_hardware import Instance

FOLDER = "mig-instances"
"""In the driver's."""


class Placement(NamedTuple):
    """What identifies an instance. Its ID and UUID would add nothing: the GPU driver derives them from the placement."""

    gpu_uuid: str
    profile_id: int
    start: int


def of_instance(instance: Instance) -> Placement:
    """Return where an instance is."""
    return Placement(instance.gpu_uuid, instance.profile_id, instance.start)


def of_claim(entry: prepared_claims.Claim) -> dict[Placement, prepared_claims.Device]:
    """Return the devices of a claim that are MIG instances; admin access holds none."""
    return {
        Placement(device.gpu_uuid, device.partition.profile_id, device.partition.start): device
        for device in entry.devices
        if device.partition is not None and not device.admin_access
    }


class MigRecords:
    """One empty file for each instance, in a folder for each boot; changed under the lock of the GPU.

    No instance survives a reboot, and another program may then create one at the same placement. So only the records of this
    boot count, and they need no fsync.
    """

    def __init__(self, folder: Path, boot_id: str) -> None:
        self._folder = folder / FOLDER / f"boot-{boot_id}"

    def add(self, placement: Placement) -> None:
        """Record an instance; raises `OSError`."""
        if not self._path(placement).exists():  # a repeated prepare needs no writable disk
            self._folder.mkdir(parents=True, exist_ok=True)
            self._path(placement).touch()

    def remove(self, placement: Placement) -> None:
        """Forget an instance that does not exist."""
        self._path(placement).unlink(missing_ok=True)

    def read(self) -> set[Placement]:
        """Return the recorded instances; raises `OSError`."""
        recorded = set()
        for path in self._folder.iterdir() if self._folder.exists() else ():
            with contextlib.suppress(ValueError):  # not a record
                gpu_uuid, profile_id, start = path.name.rsplit("_", 2)
                recorded.add(Placement(gpu_uuid, int(profile_id), int(start)))
        return recorded

    def remove_earlier_boots(self) -> None:
        """Delete the records of earlier boots."""
        for folder in self._folder.parent.glob("boot-*"):
            if folder != self._folder:
                shutil.rmtree(folder, ignore_errors=True)

    def _path(self, placement: Placement) -> Path:
        return self._folder / "_".join(map(str, placement))
