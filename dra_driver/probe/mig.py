"""Reads MIG profiles and placements from NVML, and creates, lists and removes instances."""

import contextlib
import ctypes
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import calls
from scheduler.core.model import devices

SKIPPED = (pynvml.NVML_ERROR_NOT_SUPPORTED, pynvml.NVML_ERROR_INVALID_ARGUMENT)
MAX_PLACEMENTS = 64
MOST_DEVICES = 7
"""That any GPU can be cut into, where the library does not say how many this one has."""


def is_cut(handle: Any) -> bool:
    """Return whether a GPU is in MIG mode; where it does not say, whether it may have MIG devices."""
    modes = calls.optional(lambda: pynvml.nvmlDeviceGetMigMode(handle), None)
    if modes is not None:
        return bool(modes[0])
    return int(calls.optional(lambda: pynvml.nvmlDeviceGetMaxMigDeviceCount(handle), 0)) > 0


def mode(handle: Any) -> tuple[bool, bool]:
    """Return whether a GPU is in MIG mode now, and after a reset."""
    now, pending = calls.optional(lambda: pynvml.nvmlDeviceGetMigMode(handle), None) or (is_cut(handle),) * 2
    return bool(now), bool(pending)


def set_mode(handle: Any, on: bool) -> None:
    """Switch MIG mode; raises `NVMLError`. A refused change is taken back, or the next reset would carry it out."""
    before = is_cut(handle)
    if before != on and calls.optional(lambda: pynvml.nvmlDeviceGetComputeRunningProcesses_v3(handle), ()):
        raise pynvml.NVMLError(pynvml.NVML_ERROR_IN_USE)
    try:
        activation = pynvml.nvmlDeviceSetMigMode(handle, int(on))
        if is_cut(handle) != on:
            raise pynvml.NVMLError(activation or pynvml.NVML_ERROR_RESET_REQUIRED)
    except pynvml.NVMLError:
        with contextlib.suppress(pynvml.NVMLError):
            pynvml.nvmlDeviceSetMigMode(handle, int(before))
        raise


def is_virtual(handle: Any) -> bool:
    """Return whether a GPU is a vGPU, whose MIG mode and instances are the hypervisor's."""
    kind = calls.optional(lambda: pynvml.nvmlDeviceGetVirtualizationMode(handle), None)
    return bool(kind == pynvml.NVML_GPU_VIRTUALIZATION_MODE_VGPU)


def profiles(handle: Any) -> tuple[devices.MigProfile, ...]:
    """Return the profiles of a GPU, small ones first; () where it has no MIG.

    Raises
    ------
    NVMLError
        It has profiles, and no placement of any can be read.
    """
    infos = list(_infos(handle))
    table = [profile for info in infos if (profile := _profile(handle, info))]
    if infos and not table:
        _placements(handle, infos[0].id)
    return tuple(sorted(table, key=lambda p: (p.compute, p.memory_slices, "+" in p.name, p.profile_id)))


def _infos(handle: Any) -> Iterator[Any]:
    for number in range(pynvml.NVML_GPU_INSTANCE_PROFILE_COUNT):
        try:
            yield pynvml.nvmlDeviceGetGpuInstanceProfileInfo(handle, number, version=2)
        except pynvml.NVMLError as error:
            if error.value not in SKIPPED:
                raise


def _profile(handle: Any, info: Any) -> devices.MigProfile | None:
    """Return a profile; None where it cannot be placed, as on GPUs out of MIG mode with branches before 550."""
    name = info.name.decode() if isinstance(info.name, bytes) else str(info.name)
    try:
        places = _placements(handle, info.id)
    except pynvml.NVMLError as error:
        if error.value not in SKIPPED:
            raise
        return None
    if not places:
        return None
    starts = tuple(sorted(start for start, _ in places))
    engines = devices.Engines(
        info.multiprocessorCount,
        info.copyEngineCount,
        info.decoderCount,
        info.encoderCount,
        info.jpegCount,
        info.ofaCount,
    )
    return devices.MigProfile(
        name.removeprefix("MIG "),
        info.id,
        info.sliceCount,
        places[0][1],
        starts,
        info.instanceCount,
        info.memorySizeMB,
        engines,
    )


def _placements(handle: Any, profile_id: int) -> list[tuple[int, int]]:
    count = ctypes.c_uint(0)
    pynvml.nvmlDeviceGetGpuInstancePossiblePlacements(handle, profile_id, None, ctypes.byref(count))
    array = (pynvml.c_nvmlGpuInstancePlacement_t * min(count.value, MAX_PLACEMENTS))()
    count = ctypes.c_uint(len(array))
    pynvml.nvmlDeviceGetGpuInstancePossiblePlacements(handle, profile_id, array, ctypes.byref(count))
    return [(row.start, row.size) for row in array[: count.value]]


def instances(handle: Any, gpu_uuid: str) -> Iterator[mig_instances.Instance]:
    """Yield the GPU instances of a GPU; none where it is not in MIG mode."""
    fixed = is_virtual(handle)
    uuids = _uuids(handle)
    for info in _infos(handle):
        for gi in _listed(pynvml.c_nvmlGpuInstance_t, info.instanceCount, pynvml.nvmlDeviceGetGpuInstances)(
            handle, info.id
        ):
            yield replace(_instance(gi, gpu_uuid, uuids), fixed=fixed)


def _uuids(handle: Any) -> dict[tuple[int, int], str]:
    """Return the UUIDs of the MIG devices of a GPU by GPU instance and compute instance.

    No call leads from a compute instance to its MIG device: what its description has as its device is the whole GPU.
    """
    uuids: dict[tuple[int, int], str] = {}
    for index in range(calls.optional(lambda: int(pynvml.nvmlDeviceGetMaxMigDeviceCount(handle)), MOST_DEVICES)):
        with contextlib.suppress(pynvml.NVMLError):  # a place without a device, or one that goes just now
            device = pynvml.nvmlDeviceGetMigDeviceHandleByIndex(handle, index)
            place = pynvml.nvmlDeviceGetGpuInstanceId(device), pynvml.nvmlDeviceGetComputeInstanceId(device)
            uuids[place] = calls.text(pynvml.nvmlDeviceGetUUID(device))
    return uuids


def _listed(kind: Any, size: int, call: Callable[..., Any]) -> Callable[[Any, int], list[Any]]:
    """Return a function that fills an array of handles."""

    def fill(owner: Any, profile_id: int) -> list[Any]:
        array, count = (kind * max(1, size))(), ctypes.c_uint(0)
        try:
            call(owner, profile_id, array, ctypes.byref(count))
        except pynvml.NVMLError as error:
            if error.value in SKIPPED:
                return []
            raise
        return list(array[: count.value])

    return fill


def _instance(gi: Any, gpu_uuid: str, uuids: Mapping[tuple[int, int], str]) -> mig_instances.Instance:
    info = pynvml.nvmlGpuInstanceGetInfo(gi)
    place = info.placement
    instance = mig_instances.Instance(gpu_uuid, info.profileId, place.start, place.size, info.id)
    for ci in _compute_instances(gi):
        inner = pynvml.nvmlComputeInstanceGetInfo_v2(ci)
        return replace(instance, compute_instance=inner.id, uuid=uuids.get((info.id, inner.id), ""))
    return instance


def _compute_instance_profiles(gi: Any) -> Iterator[Any]:
    for number in range(pynvml.NVML_COMPUTE_INSTANCE_PROFILE_COUNT):
        try:
            yield pynvml.nvmlGpuInstanceGetComputeInstanceProfileInfo(gi, number, 0, version=1)
        except pynvml.NVMLError as error:
            if error.value not in SKIPPED:
                raise


def _compute_instances(gi: Any) -> Iterator[Any]:
    for compute_profile in _compute_instance_profiles(gi):
        call = pynvml.nvmlGpuInstanceGetComputeInstances
        yield from _listed(pynvml.c_nvmlComputeInstance_t, compute_profile.instanceCount, call)(gi, compute_profile.id)


def create_gpu_instance(handle: Any, gpu_uuid: str, profile_id: int, start: int) -> mig_instances.Instance:
    """Make a GPU instance at a placement."""
    places = dict(_placements(handle, profile_id))
    if start not in places:
        raise mig_instances.HardwareError(
            f"GPU {gpu_uuid}: profile {profile_id} cannot start at {start}, only at {list(places)}"
        )
    place = pynvml.c_nvmlGpuInstancePlacement_t(start, places[start])
    gi = pynvml.nvmlDeviceCreateGpuInstanceWithPlacement(handle, profile_id, ctypes.byref(place))
    return _instance(gi, gpu_uuid, {})


def create_compute_instance(handle: Any, instance: mig_instances.Instance) -> mig_instances.Instance:
    """Make the compute instance with all of a GPU instance: of the profiles with all slices, some have fewer processors."""
    gi = pynvml.nvmlDeviceGetGpuInstanceById(handle, instance.gpu_instance)
    compute_profiles = list(_compute_instance_profiles(gi))
    if not compute_profiles:
        raise mig_instances.HardwareError(f"GPU {instance.gpu_uuid}: {instance} can have no compute instance")
    compute_profile = max(
        compute_profiles, key=lambda compute_profile: (compute_profile.sliceCount, compute_profile.multiprocessorCount)
    )
    pynvml.nvmlGpuInstanceCreateComputeInstance(gi, compute_profile.id)
    return _instance(gi, instance.gpu_uuid, _uuids(handle))


def destroy_compute_instance(handle: Any, instance: mig_instances.Instance) -> None:
    """Remove all compute instances of a GPU instance."""
    gi = pynvml.nvmlDeviceGetGpuInstanceById(handle, instance.gpu_instance)
    for ci in list(_compute_instances(gi)):
        pynvml.nvmlComputeInstanceDestroy(ci)


def destroy_gpu_instance(handle: Any, instance: mig_instances.Instance) -> None:
    """Remove a GPU instance without compute instances."""
    pynvml.nvmlGpuInstanceDestroy(pynvml.nvmlDeviceGetGpuInstanceById(handle, instance.gpu_instance))
