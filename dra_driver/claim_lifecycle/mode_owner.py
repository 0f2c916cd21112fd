"""Switches the MIG mode of GPUs: on demand, and for prepared claims after a reboot.

Nothing is recorded. The mode that a GPU needs follows from its claims and is compared with the hardware each time, so
a kill at any step loses nothing. All methods block, and are called under the lock of the GPU.

After the mode has changed, a pod waits up to a minute for the NVLinks to come up.
"""

import time
from collections.abc import Iterator

from dra_driver import faultpoint
from dra_driver.claim_lifecycle import mig_owner
from dra_driver.claims import checkpoints, preparation, prepared_claims
from dra_driver.device_sharing import mig_hardware
from scheduler.core.model import devices, nodes

STUCK_S = 900.0
"""How long a GPU is not offered in a mode to which it could not be switched: until a refused pod is long replaced."""


def needed(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> Iterator[tuple[devices.Gpu, bool]]:
    """Yield the GPUs of a claim that may be in the wrong mode, and whether the claim needs MIG mode on each."""
    modes = {device.gpu_uuid: device.partition is not None for device in entry.devices if not device.admin_access}
    for gpu in machine.gpus:
        if gpu.uuid in modes and (modes[gpu.uuid] or gpu.mig_enabled):
            yield gpu, modes[gpu.uuid]


def linked(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> list[devices.Gpu]:
    """Return the on-demand GPUs of a claim that need their NVLinks: to switches, or to another GPU of the claim."""
    whole = {gpu.index: gpu for gpu, on in needed(entry, machine) if gpu.mig_on_demand and not on}
    paired = {end for link in machine.nvlinks if link.a in whole and link.b in whole for end in (link.a, link.b)}
    return [gpu for gpu in whole.values() if machine.nvswitches or gpu.fabric_id or gpu.index in paired]


class ModeOwner:
    """The MIG modes of one node. Hardware that cannot switch counts as being in the right mode."""

    def __init__(self, hardware: mig_hardware.Hardware, store: checkpoints.Store) -> None:
        self._hardware, self._store = hardware, store
        self._modes = hardware if isinstance(hardware, mig_hardware.Switchable) else None
        self._failed: dict[str, tuple[bool, float]] = {}

    def unreachable(self) -> dict[str, bool]:
        """Return by UUID the mode to which a GPU recently could not be switched; needs no lock, and does not block."""
        return {uuid: on for uuid, (on, at) in dict(self._failed).items() if time.monotonic() - at < STUCK_S}

    def differs(self, gpu: devices.Gpu, on: bool) -> bool:
        """Return whether a GPU is in another mode. A pending one is the administrator's, unless on demand."""
        now, pending = self._modes.mig_mode(gpu.uuid) if self._modes else (on, on)
        return now != on or (gpu.mig_on_demand and pending != on)

    def awaits_links(self, gpu: devices.Gpu) -> bool:
        """Return whether NCCL would still find a GPU without its NVLinks."""
        return self._modes is not None and self._modes.awaits_links(gpu.uuid)

    def switch_for(self, entry: prepared_claims.Claim, gpu: devices.Gpu, on: bool) -> None:
        """Give a GPU the mode that a claim needs; raises `DeviceError` or `HardwareError`."""
        checkpoint = self._store.read()
        preparation.raise_on_device_conflict(entry, checkpoint)
        if not gpu.mig_on_demand and not (gpu.model.switches_mig_mode_without_reset and entry.uid in checkpoint.claims):
            raise preparation.DeviceError(
                f"{gpu.name} is {'no longer' if on else 'now'} in MIG mode; run nvidia-smi -i {gpu.uuid} -mig {on:d}"
            )
        if checkpoint.rebuilding and not entry.rebuilt:
            raise preparation.DeviceError(f"{gpu.name} keeps its MIG mode until the lost checkpoint is rebuilt")
        if not on and (instances := self._hardware.instances(gpu.uuid)):
            raise preparation.DeviceError(
                f"{gpu.name} can't leave MIG mode, because it has {instances[0]}; {mig_owner.FOREIGN_REMEDY}"
            )
        self._switch(gpu, on)

    def switch_off_if_idle(self, gpu: devices.Gpu) -> bool:
        """End the MIG mode of an unused on-demand GPU, which hides its NVLinks; return whether it was switched."""
        prepared_devices = (each for entry in self._store.read().claims.values() for each in entry.devices)
        if not gpu.mig_on_demand or any(
            each.gpu_uuid == gpu.uuid and not each.admin_access for each in prepared_devices
        ):
            return False
        if not self.differs(gpu, False) or self._hardware.instances(gpu.uuid):
            return False
        self._switch(gpu, False)
        return True

    def _switch(self, gpu: devices.Gpu, on: bool) -> None:
        assert self._modes is not None
        try:
            self._modes.set_mig_mode(gpu.uuid, on)
        except mig_hardware.HardwareError:
            self._failed[gpu.uuid] = on, time.monotonic()
            raise
        self._failed.pop(gpu.uuid, None)
        faultpoint.reach("mig-mode-switched")
