"""Creates and removes the MIG instances of claims, and leaves the instances of others alone.

An instance is the driver's if `mig_records` has it, or a claim from before those records. All others are foreign. Methods that
change something are called under the lock of the GPU.
"""

import asyncio
from collections.abc import Callable, Sequence
from concurrent import futures
from typing import Any

from dra_driver import event_reasons, ownership
from dra_driver.claims import checkpoints, preparation, prepared_claims
from dra_driver.device_sharing import mig_instances, mig_records

FOREIGN_REMEDY = (
    "remove such instances with nvidia-smi mig -dci and -dgi, or annotate the node with"
    f" {ownership.ADOPT_MIG_INSTANCES}=true to let Muster remove them"
)


class MigOwner:
    """The MIG instances of one node with dynamic MIG.

    Parameters
    ----------
    note : function
        Takes reason and message of an Event about the node.
    """

    def __init__(
        self,
        hardware: mig_instances.Hardware,
        store: checkpoints.Store,
        boot_id: str,
        threads: futures.Executor,
        note: Callable[[str, str], None],
    ) -> None:
        self.records = mig_records.MigRecords(store.path.parent, boot_id)
        self._hardware, self._store, self._threads, self._note = hardware, store, threads, note

    async def _in_thread[T](self, call: Callable[..., T], *args: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, call, *args)

    async def _instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        return await self._in_thread(self._hardware.instances, gpu_uuid)

    def record_earlier(self, entry: prepared_claims.Claim) -> None:
        """Record the instances of a claim that an earlier release prepared, before the claim's own record goes."""
        for placement in () if entry.mig_recorded else mig_records.of_claim(entry):
            self.records.add(placement)

    def _own(self) -> set[mig_records.Placement]:
        earlier = (entry for entry in self._store.read().claims.values() if not entry.mig_recorded)
        return self.records.read().union(*map(mig_records.of_claim, earlier))

    async def foreign(self, gpu_uuid: str) -> list[mig_instances.Instance]:
        """Return the instances of a GPU that the driver did not create and that no prepared claim uses; needs no lock."""
        own = self._own()  # before and after the listing, during which a claim may come or go
        listed = await self._instances(gpu_uuid)
        own |= self._own()
        used = {device.uuid for entry in self._store.read().claims.values() for device in entry.devices if device.uuid}
        return [
            instance
            for instance in listed
            if not instance.fixed and mig_records.of_instance(instance) not in own and instance.uuid not in used
        ]

    async def refuse_foreign(self, entry: prepared_claims.Claim, *, adopt: bool) -> None:
        """Raise `DeviceError` if a foreign instance overlaps a device of a claim; with `adopt`, remove it instead."""
        for device in mig_records.of_claim(entry).values():
            for instance in await self.foreign(device.gpu_uuid):
                if device.partition is None or not mig_instances.overlaps(instance, device.partition):
                    continue
                if not adopt:
                    raise preparation.DeviceError(
                        f"device {device.pool}/{device.name}: {instance} occupies its slices, and Muster did not create "
                        f"it; {FOREIGN_REMEDY}"
                    )
                await self._remove(instance, f"the node has the annotation {ownership.ADOPT_MIG_INSTANCES}")

    async def ensure(self, device: prepared_claims.Device, place: prepared_claims.Partition) -> str:
        """Return the UUID of the MIG device at a placement, which is created if need be; errors as `mig_instances.ensure`."""
        return await self._in_thread(self._partition, device, place)

    def _partition(self, device: prepared_claims.Device, place: prepared_claims.Partition) -> str:
        placement = mig_records.Placement(device.gpu_uuid, place.profile_id, place.start)
        instance = mig_instances.ensure(self._hardware, device.gpu_uuid, place, lambda: self.records.add(placement))
        # A node that is itself a container gets a new boot ID while its GPUs keep their instances.
        if instance.uuid == device.uuid:
            self.records.add(placement)
        return instance.uuid

    async def release(self, entry: prepared_claims.Claim, gpu_uuid: str, place: prepared_claims.Partition) -> None:
        """Remove the instance of a claim, if the driver created it."""
        placement = mig_records.Placement(gpu_uuid, place.profile_id, place.start)
        if placement in self.records.read():
            instance = await self._in_thread(mig_instances.find, self._hardware, gpu_uuid, place)
            if instance is not None:
                await self._remove(instance)
            self.records.remove(placement)

    async def clean(self, gpu_uuid: str, *, adopt: bool) -> None:
        """Remove the driver's instances that no claim uses; with `adopt`, the foreign ones too.

        Raises
        ------
        HardwareError
            An instance stays; the others are removed all the same.
        """
        listed, recorded, failed = await self._instances(gpu_uuid), self.records.read(), []
        for placement in recorded - set(map(mig_records.of_instance, listed)):
            if placement.gpu_uuid == gpu_uuid:  # never created, or removed by somebody else
                self.records.remove(placement)
        for instance in mig_instances.orphans(listed, self._store.read()):
            try:
                if mig_records.of_instance(instance) in recorded:
                    await self._remove(instance, "Muster created it, and no claim uses it any more")
                elif adopt:
                    await self._remove(instance, f"the node has the annotation {ownership.ADOPT_MIG_INSTANCES}")
            except mig_instances.HardwareError as error:
                failed.append(error)
        if failed:
            raise failed[0]

    async def _remove(self, instance: mig_instances.Instance, why: str = "") -> None:
        """Remove an instance, with an Event if there is another reason than the end of its claim."""
        if not instance.fixed:
            await self._in_thread(mig_instances.remove, self._hardware, instance)
        if why and not instance.fixed:
            self._note(event_reasons.MIG_INSTANCE_REMOVED, f"GPU {instance.gpu_uuid}: {instance} was removed: {why}")
        self.records.remove(mig_records.of_instance(instance))
