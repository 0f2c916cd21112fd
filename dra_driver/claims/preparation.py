"""Computes the steps that prepare and unprepare a claim. It changes nothing itself: `claim_owner` runs the steps.

`build_claim_record` turns a ResourceClaim into its checkpoint record, which describes what is to be prepared.
`plan_prepare_steps` and `plan_unprepare_steps` list the hardware changes for a record. The record is written before its
first step, so the driver can continue from it after a crash at any point.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from dra_driver.claims import allocated_claims, device_configs, prepared_claims
from scheduler.core.model import claims, devices, mig_modes, nodes, quantities
from scheduler.inputs.objects import sharing_configs

MIG_MODE_REMEDY = 'switch MIG mode off, or select GPUs with !device.attributes["gpu.muster.dev"].migEnabled'


class DeviceError(allocated_claims.ClaimError):
    """A device of the claim cannot be prepared. The message names it and the reason."""


@dataclass(frozen=True, slots=True)
class EnsurePartition:
    """The step that creates the MIG instance of a device, unless it exists."""

    device: prepared_claims.Device
    partition: prepared_claims.Partition


@dataclass(frozen=True, slots=True)
class DestroyPartition:
    """The step that removes the MIG instance of a device."""

    device: prepared_claims.Device
    partition: prepared_claims.Partition


@dataclass(frozen=True, slots=True)
class SetTimeSlices:
    """The step that sets the length of a GPU's time slices; 0 is the default."""

    gpu_uuid: str
    interval: int


@dataclass(frozen=True, slots=True)
class EnsureMps:
    """The step that starts an MPS control daemon for a claim's devices, unless it runs."""

    settings: prepared_claims.Mps
    devices: tuple[prepared_claims.Device, ...]


@dataclass(frozen=True, slots=True)
class StopMps:
    """The step that stops an MPS control daemon."""

    daemon: str
    devices: tuple[prepared_claims.Device, ...]


Step = EnsurePartition | DestroyPartition | SetTimeSlices | EnsureMps | StopMps


def build_claim_record(
    resource_claim: allocated_claims.ResourceClaim,
    machine: nodes.NodeTopology,
    checkpoint: prepared_claims.Checkpoint,
    *,
    alone: bool = True,
) -> prepared_claims.Claim:
    """Return the checkpoint record for a claim that is to be prepared, in phase ``STARTED``.

    Parameters
    ----------
    machine : NodeTopology
        The devices that exist now.
    alone : bool
        No other claim with GPUs is prepared for the same pod at the same time; otherwise the order of the GPUs is left
        alone, because the variables of two claims would hide each other's GPUs.

    Raises
    ------
    ClaimError
        The configuration does not fit, or a device does not exist or is held by another claim.
    """
    decoded = [(config, device_configs.decode(config)) for config in resource_claim.configs]
    known = claims.devices_by_name(machine)
    devices, settings = [], []
    for result in resource_claim.results:
        made = _build_device_record(result, machine, known)
        config = device_configs.effective(
            result, decoded, sharing_configs.config_kinds_for_device(known[result.device])
        )
        devices.append(_with_sharing_config(made, config))
        settings.append(config)
    entry = prepared_claims.Claim(
        resource_claim.reference.namespace,
        resource_claim.reference.name,
        resource_claim.reference.uid,
        resource_claim.generation,
        resource_claim.pod_claim_name,
        prepared_claims.Phase.STARTED,
        tuple(devices),
        _build_mps_settings(resource_claim, devices, settings),
        alone and _should_expose_gpus_in_claim_order(devices, settings),
        place=resource_claim.place,
    )
    raise_on_device_conflict(entry, checkpoint)
    return entry


def raise_on_device_conflict(entry: prepared_claims.Claim, checkpoint: prepared_claims.Checkpoint) -> None:
    """Raise `DeviceError` if another claim has one of this claim's devices, or the shares of a GPU are incompatible."""
    _raise_if_device_taken(entry, checkpoint)
    for other in checkpoint.claims.values():
        if other.uid != entry.uid:
            _raise_if_sharing_modes_differ(entry, other)
    for gpu in {device.gpu_uuid for device in _fractional_gpus_of_claim(entry)}:
        _raise_if_gpu_overcommitted(entry, gpu, checkpoint)


def raise_if_multi_gpu_claim_has_mig(entry: prepared_claims.Claim) -> None:
    """Raise `DeviceError` if one of a claim's whole GPUs is in MIG mode, and so could not work with the others."""
    whole = [
        device for device in entry.devices if device.gpu_uuid and device.name == devices.parent_device_name(device.name)
    ]
    for device in whole:
        if device.partition is not None and not mig_modes.is_mig_mode_acceptable(len(whole)):
            raise DeviceError(
                f"device {device.pool}/{device.name} is in MIG mode, and can't be one of {len(whole)} GPUs; {MIG_MODE_REMEDY}"
            )


def record_matches_allocation(entry: prepared_claims.Claim, resource_claim: allocated_claims.ResourceClaim) -> bool:
    """Return whether a checkpoint record lists the same devices as the claim's current allocation."""
    return [(d.request, d.pool, d.name, d.share_id) for d in entry.devices] == [
        (r.request, r.pool, r.device, r.share_id) for r in resource_claim.results
    ]


def raise_if_device_missing(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> None:
    """Raise `DeviceError` if a device in a claim's record no longer exists on the node."""
    uuids = {gpu.uuid for gpu in machine.gpus}
    others = {nic.pci_bus_id or nic.name for nic in machine.nics} | {other.pci_bus_id for other in machine.accelerators}
    for device in entry.devices:
        is_missing = device.gpu_uuid not in uuids if device.gpu_uuid else device.pci_bus_id not in others
        if is_missing:
            raise DeviceError(
                f"device {device.pool}/{device.name} ({device.gpu_uuid or device.pci_bus_id}) does not exist any more; delete the"
                " pods of the claim"
            )


def has_replaced_gpu(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> bool:
    """Return whether one of a claim's GPUs was replaced by another at the same PCI address, and so with the same name.

    A card was changed, or the virtual machine started on another host: no container can use the old GPU any more.
    """
    uuids = {gpu.pci_bus_id: gpu.uuid for gpu in machine.gpus}
    here = set(uuids.values())
    return any(
        device.gpu_uuid and device.gpu_uuid not in here and device.pci_bus_id in uuids for device in entry.devices
    )


def plan_prepare_steps(entry: prepared_claims.Claim) -> tuple[Step, ...]:
    """Return the hardware changes that prepare a claim, in order.

    MIG comes first, because MPS serves the new instances.
    """
    steps: list[Step] = []
    for device in entry.devices:
        if device.partition is not None and not device.admin_access:
            steps.append(EnsurePartition(device, device.partition))
        if device.time_slices is not None:
            steps.append(SetTimeSlices(device.gpu_uuid, device.time_slices.interval))
    if entry.mps is not None:
        steps.append(EnsureMps(mps_daemon_settings(entry.mps, entry), devices_under_mps(entry)))
    return tuple(dict.fromkeys(steps))


def mps_daemon_settings(mps: prepared_claims.Mps, entry: prepared_claims.Claim) -> prepared_claims.Mps:
    """Return the settings for a claim's MPS control daemon: `mps`, but without its limits if a GPU is shared.

    The daemon of a shared GPU gets no limits, because it serves other claims too.
    """
    return prepared_claims.Mps(mps.daemon) if any(device.is_share for device in devices_under_mps(entry)) else mps


def plan_unprepare_steps(entry: prepared_claims.Claim, checkpoint: prepared_claims.Checkpoint) -> tuple[Step, ...]:
    """Return the hardware changes that release a claim's devices, except what other claims in `checkpoint` need.

    The order is the reverse of `plan_prepare_steps`.
    """
    steps: list[Step] = []
    others = [other for other in checkpoint.claims.values() if other.uid != entry.uid]
    if entry.mps is not None and not any(other.mps and other.mps.daemon == entry.mps.daemon for other in others):
        steps.append(StopMps(entry.mps.daemon, devices_under_mps(entry)))
    for device in entry.devices:
        if device.time_slices is not None and not any(
            _sets_time_slices_on_gpu(other, device.gpu_uuid) for other in others
        ):
            steps.append(SetTimeSlices(device.gpu_uuid, 0))
        if device.partition is not None and not device.admin_access:
            steps.append(DestroyPartition(device, device.partition))
    return tuple(dict.fromkeys(steps))


def validate_pinned_memory_limits(devices_with_limits: Iterable[str], served_uuids: Collection[str]) -> None:
    """Raise `OpaqueError` if a limit of pinned memory is for a device that the daemon does not serve."""
    unknown = sorted(set(devices_with_limits) - {*served_uuids, *map(str, range(len(served_uuids)))})
    if unknown:
        raise device_configs.OpaqueError(
            f"mpsConfig.pinnedDeviceMemoryLimits: {', '.join(unknown)} is no device of the claim, which has"
            f" {', '.join(served_uuids)} under MPS; use defaultPinnedDeviceMemoryLimit for all of them"
        )


def devices_under_mps(entry: prepared_claims.Claim) -> tuple[prepared_claims.Device, ...]:
    """Return the devices that the MPS control daemon of a claim serves."""
    return tuple(device for device in entry.devices if device.mps)


def _build_device_record(
    result: allocated_claims.Result, machine: nodes.NodeTopology, devices_by_name: dict[str, claims.Device]
) -> prepared_claims.Device:
    """Return the record of an allocated device."""
    device = devices_by_name.get(result.device)
    if result.pool != machine.name or device is None:
        raise DeviceError(
            f"device {result.pool}/{result.device} does not exist on node {machine.name}; it may have failed"
        )
    made = prepared_claims.Device(
        prepared_claims.Kind.GPU,
        result.request,
        result.pool,
        result.device,
        share_id=result.share_id,
        milli=_consumed_capacity(result, claims.MILLI, devices.WHOLE_GPU_MILLI),
        memory_mib=_consumed_capacity(result, "memory", 0) >> 20,
        admin_access=result.admin_access,
    )
    match device:
        case devices.Gpu():
            if made.is_share and not device.can_be_shared:
                raise DeviceError(f"device {result.pool}/{result.device} is in MIG mode and cannot be shared")
            return _build_gpu_record(made, device)
        case claims.Partition():
            return _build_mig_device_record(made, device)
        case devices.Nic():
            return replace(made, kind=prepared_claims.Kind.NIC, pci_bus_id=device.pci_bus_id or device.name)
        case devices.Accelerator():
            return replace(made, kind=prepared_claims.Kind.ACCELERATOR, pci_bus_id=device.pci_bus_id)


def _build_gpu_record(base_record: prepared_claims.Device, gpu: devices.Gpu) -> prepared_claims.Device:
    """Return the record of a whole GPU; if it stays in MIG mode, that is its full-size instance."""
    if not gpu.uuid:
        raise DeviceError(f"device {base_record.pool}/{base_record.name} has no UUID; the GPU does not answer")
    if not gpu.stays_in_mig_mode or base_record.admin_access:
        return replace(base_record, gpu_uuid=gpu.uuid, uuid=gpu.uuid, pci_bus_id=gpu.pci_bus_id)
    if not gpu.model.mig:
        raise DeviceError(
            f"device {base_record.pool}/{base_record.name} is in MIG mode but names no profile; reset it or disable MIG"
        )
    largest = max(gpu.model.mig, key=lambda profile: (profile.memory_slices, profile.compute))
    return _build_mig_device_record(base_record, claims.Partition(gpu, largest, largest.starts[0]))


def _build_mig_device_record(
    base_record: prepared_claims.Device, partition: claims.Partition
) -> prepared_claims.Device:
    """Return the record of a MIG device, whose own UUID is not known yet."""
    place = prepared_claims.Partition(
        partition.profile.name, partition.profile.profile_id, partition.start, partition.profile.memory_slices
    )
    return replace(
        base_record,
        kind=prepared_claims.Kind.MIG,
        gpu_uuid=partition.gpu.uuid,
        pci_bus_id=partition.gpu.pci_bus_id,
        partition=place,
    )


def _consumed_capacity(result: allocated_claims.Result, capacity: str, default: int) -> int:
    """Return how much of the named capacity of a GPU an allocation consumes, or `default` if it does not say."""
    for name, amount in result.consumed:
        if name.rpartition("/")[2] == capacity:
            return int(quantities.parse(amount))
    return default


def _with_sharing_config(
    record: prepared_claims.Device, config: sharing_configs.Config | None
) -> prepared_claims.Device:
    """Return a device's record with MPS or time slicing set as configured. Admin access changes no settings."""
    if record.admin_access:
        return record
    if sharing_configs.mps_settings_of(config) is not None:
        return replace(record, mps=True)
    interval = sharing_configs.time_slice_index_of_config(config)
    if interval and record.kind is prepared_claims.Kind.MIG:
        raise DeviceError(
            f"device {record.pool}/{record.name} is in MIG mode, which has no time slices; {MIG_MODE_REMEDY}"
        )
    return replace(record, time_slices=prepared_claims.TimeSlices(interval)) if interval else record


def _build_mps_settings(
    resource_claim: allocated_claims.ResourceClaim,
    devices: Sequence[prepared_claims.Device],
    config_per_device: Sequence[sharing_configs.Config | None],
) -> prepared_claims.Mps | None:
    """Return the settings of the claim's MPS control daemon, or None without MPS.

    A process can reach only one daemon.
    """
    pairs = zip(devices, config_per_device, strict=True)
    uses = [(config, device.gpu_uuid if device.is_share else "") for device, config in pairs if device.mps]
    with device_configs.checked():
        mps = sharing_configs.common_mps_settings(uses)
    if mps is None:
        return None
    _, shared_gpu = uses[0]
    daemon = shared_gpu or resource_claim.reference.uid
    limit = mps.default_pinned_device_memory_limit
    served = [device for device in devices if device.mps]
    if all(device.uuid for device in served):  # else it is checked once the MIG devices exist
        validate_pinned_memory_limits(mps.pinned_device_memory_limits, [device.uuid for device in served])
    return prepared_claims.Mps(
        daemon,
        mps.default_active_thread_percentage or 0,
        quantities.parse_as_mib(limit) if limit else 0,
        tuple(sorted((uuid, quantities.parse_as_mib(size)) for uuid, size in mps.pinned_device_memory_limits.items())),
    )


def _should_expose_gpus_in_claim_order(
    devices: Sequence[prepared_claims.Device], config_per_device: Sequence[sharing_configs.Config | None]
) -> bool:
    """Return whether containers should see the GPUs in the claim's order.

    This requires that one request has all the GPUs, and that no configuration asks for another order.
    """
    requests = {device.base_request for device in devices if device.gpu_uuid}
    return len(requests) == 1 and all(config is None or config.device_order == "Plan" for config in config_per_device)


def _fractional_gpus_of_claim(entry: prepared_claims.Claim) -> list[prepared_claims.Device]:
    """Return the fractions of GPUs that a claim takes; admin access takes nothing."""
    return [device for device in entry.devices if device.gpu_uuid and device.is_share and not device.admin_access]


def _raise_if_device_taken(entry: prepared_claims.Claim, checkpoint: prepared_claims.Checkpoint) -> None:
    """Raise `DeviceError` if another claim has one of this claim's devices, unless both have only a share of it."""
    for mine, other, theirs in checkpoint.conflicts(entry):
        raise DeviceError(
            f"device {mine.pool}/{mine.name} is held by {other.reference.shown_to(entry.namespace)} as {theirs.name};"
            " it is free once that claim's pods have ended"
        )


def _raise_if_gpu_overcommitted(
    entry: prepared_claims.Claim, gpu_uuid: str, checkpoint: prepared_claims.Checkpoint
) -> None:
    """Raise `DeviceError` if the shares of all claims on a GPU would add up to more than the whole GPU."""
    mine = [device for device in _fractional_gpus_of_claim(entry) if device.gpu_uuid == gpu_uuid]
    asked, taken = sum(device.milli for device in mine), checkpoint.taken_milli(gpu_uuid, entry.uid)
    if asked + taken > devices.WHOLE_GPU_MILLI:
        raise DeviceError(
            f"device {mine[0].pool}/{mine[0].name}: {asked} thousandths asked, but other claims hold {taken} of"
            f" {devices.WHOLE_GPU_MILLI}; the rest is free once their pods have ended"
        )


def _sets_time_slices_on_gpu(claim: prepared_claims.Claim, gpu_uuid: str) -> bool:
    return any(device.gpu_uuid == gpu_uuid and device.time_slices is not None for device in claim.devices)


def _raise_if_sharing_modes_differ(entry: prepared_claims.Claim, other: prepared_claims.Claim) -> None:
    """Raise `DeviceError` if two claims share a GPU with different sharing modes. A GPU has only one such setting."""
    theirs = {other_share.gpu_uuid: other_share for other_share in _fractional_gpus_of_claim(other)}
    for mine in _fractional_gpus_of_claim(entry):
        other_share = theirs.get(mine.gpu_uuid)
        if other_share is None:
            continue
        if mine.sharing_mode != other_share.sharing_mode:
            raise DeviceError(
                f"device {mine.pool}/{mine.name} is shared with {other.reference.shown_to(entry.namespace)}, whose"
                " sharing configuration differs; all claims on one GPU need the same strategy and interval"
            )
