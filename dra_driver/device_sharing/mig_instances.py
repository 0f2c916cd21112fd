"""Creates and removes MIG instances. Each operation can be repeated after a crash at any point.

An instance may lack its compute instance, and lists of MIG devices do not show it then. `mig_records` says whose it is.
All functions block on the hardware and are called in threads, under the lock of the GPU.
"""

from collections.abc import Callable, Iterable, Iterator

from dra_driver import faultpoint
from dra_driver.claims import preparation, prepared_claims
from dra_driver.device_sharing.mig_hardware import Hardware, HardwareError, Instance

__all__ = ["Hardware", "HardwareError", "Instance", "SlicesOccupiedError", "destroy", "ensure", "find", "orphans"]


class SlicesOccupiedError(preparation.DeviceError):
    """An instance that belongs to no claim occupies memory slices of the requested one."""


def find(hardware: Hardware, gpu_uuid: str, place: prepared_claims.Partition) -> Instance | None:
    """Return the instance of a profile at a placement."""
    for instance in hardware.instances(gpu_uuid):
        if (instance.profile_id, instance.start) == (place.profile_id, place.start):
            return instance
    return None


def ensure(
    hardware: Hardware, gpu_uuid: str, place: prepared_claims.Partition, creating: Callable[[], None] = lambda: None
) -> Instance:
    """Return the instance at a placement; make what is missing of it, and call `creating` before a new one is made.

    Raises
    ------
    SlicesOccupiedError
    HardwareError
        Also where the GPU driver does not show the MIG device yet, without whose UUID no program finds it.
    """
    instance = find(hardware, gpu_uuid, place)
    if instance is None:
        for other in hardware.instances(gpu_uuid):
            if overlaps(other, place):
                raise SlicesOccupiedError(
                    f"{place.profile} at slice {place.start} of {gpu_uuid}: {other} occupies these slices, and no "
                    "Muster claim holds it; remove it with nvidia-smi mig -dci and -dgi"
                )
        creating()
        instance = hardware.create_gpu_instance(gpu_uuid, place.profile_id, place.start)
        faultpoint.reach("mig-gpu-instance-created")
    if instance.compute_instance < 0:
        instance = hardware.create_compute_instance(instance)
        faultpoint.reach("mig-created")
    if not instance.uuid:
        raise HardwareError(f"GPU {gpu_uuid}: {instance} has no MIG device yet")
    return instance


def destroy(hardware: Hardware, gpu_uuid: str, place: prepared_claims.Partition) -> None:
    """Remove the instance at a placement, as far as it exists."""
    instance = find(hardware, gpu_uuid, place)
    if instance is not None:
        remove(hardware, instance)


def remove(hardware: Hardware, instance: Instance) -> None:
    """Remove an instance, its compute instance first; one that is not ours to remove stays whole."""
    if instance.fixed:
        return
    if instance.compute_instance >= 0:
        hardware.destroy_compute_instance(instance)
        faultpoint.reach("mig-compute-instance-destroyed")
    hardware.destroy_gpu_instance(instance)
    faultpoint.reach("mig-destroyed")


def orphans(instances: Iterable[Instance], checkpoint: prepared_claims.Checkpoint) -> Iterator[Instance]:
    """Yield the instances that no claim asks for, and that can be removed."""
    wanted = {
        (device.gpu_uuid, device.partition.profile_id, device.partition.start)
        for entry in checkpoint.claims.values()
        for device in entry.devices
        if device.partition is not None
    }
    for instance in instances:
        if not instance.fixed and (instance.gpu_uuid, instance.profile_id, instance.start) not in wanted:
            yield instance


def overlaps(instance: Instance, place: prepared_claims.Partition) -> bool:
    """Return whether an instance has a memory slice of a placement on its GPU."""
    return instance.start < place.start + place.size and place.start < instance.start + instance.size
