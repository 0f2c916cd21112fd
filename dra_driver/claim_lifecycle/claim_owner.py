"""Prepares and unprepares claims: applies the steps from `preparation` to the GPUs, the CDI files and the checkpoint.

To prepare a claim, the driver writes its checkpoint record in phase ``STARTED``, changes the hardware, marks the record
``COMPLETED``, and writes the files for the container last. A claim that changes no hardware needs only one write. To
unprepare a claim, it sets the record back to ``STARTED``, restores the hardware, removes the files, and then deletes
the record. So a crash at any point leaves either a record from which the call can be repeated, or a claim that is
completely prepared or completely removed.

While the driver is in stand-by (see `ownership`), it only confirms and unprepares claims that are already prepared.
"""

import asyncio
import contextlib
import functools
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

import structlog

from dra_driver import event_reasons, faultpoint, ownership, threads
from dra_driver.claim_lifecycle import mig_owner, mode_owner, unusable_gpus
from dra_driver.claims import allocated_claims, checkpoints, locks, pod_containers, preparation, prepared_claims
from dra_driver.claims.allocated_claims import ClaimUid
from dra_driver.containers import cdi_files, contents, device_metadata, host_files, namespace_nodes
from dra_driver.device_sharing import driver_programs, imex_daemons, mig_instances, mps_daemons, unfinished_gpus
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import devices, nodes

Step = preparation.Step  # inside the class, `prepare` is a method for the type checker

log = structlog.get_logger()


HARDWARE_THREADS = 64
"""More threads than a node has GPUs, so that a GPU whose calls hang does not delay the others."""


NVLINK_POLL_S = 0.5

UNDO_TIMEOUT_S = 20.0
"""The timeout for destroying a MIG instance, or asking whether a GPU is usable. The GPU then counts as hanging."""


class UnreachableError(RuntimeError):
    """A request to the API server failed; a retry may succeed."""


class StandingByError(RuntimeError):
    """The driver is in stand-by, because another program may serve the node's GPUs. The message has the remedy."""


EXPECTED_ERRORS = (
    checkpoints.CheckpointError,
    allocated_claims.ClaimError,
    host_files.HostFileError,
    mig_instances.HardwareError,
    driver_programs.SharingError,
    UnreachableError,
    StandingByError,
    OSError,
)
"""The errors that are reported for a single claim. Any other exception is a bug in the driver."""


class ClaimReader(Protocol):
    """The interface for reading ResourceClaims, and their pods and devices, from the API server."""

    async def get(self, reference: allocated_claims.Reference) -> JsonObject:
        """Return a claim.

        Raises
        ------
        ClaimError
            The claim does not exist.
        UnreachableError
            The API server did not answer.
        """

    async def list_allocated_claims(self) -> list[JsonObject]:
        """Return all claims that are allocated and reserved for a pod; raises `UnreachableError`."""

    async def find(self, namespace: str, name: str) -> JsonObject | None:
        """Return a claim, or None if it does not exist; raises `UnreachableError`."""

    async def pod(self, namespace: str, name: str) -> pod_containers.Pod:
        """Return a pod, which is empty if it does not exist; raises `UnreachableError`."""

    async def pci_addresses(self, node: str) -> Mapping[tuple[str, str, str], str]:
        """Return the PCI address, or "", of each device of a node by driver, pool and name; raises `UnreachableError`."""


class TopologySource(Protocol):
    """The interface for getting the node's current devices."""

    def current(self) -> nodes.NodeTopology:
        """Return the node's current devices. Raise `HardwareError` if they have not been discovered yet."""


async def _claims_in_use_unknown() -> None:
    """Return None, because it is unknown which claims are in use. This is the default for `Collaborators`."""


async def _skip_rediscovery() -> None:
    """Do nothing. This is the default for `Collaborators`."""


async def _default_imex_channel(namespace: str, channel_count: int) -> int:
    """Return 0, so that all namespaces use the same IMEX channel (NVIDIA's access key for NVLink between nodes)."""
    return 0


async def _ownership_without_other_gpu_manager() -> ownership.Ownership:
    """Return the ownership decision for a node on which no other program manages the GPUs."""
    return ownership.Ownership()


@dataclass(frozen=True, slots=True)
class Collaborators:
    """The dependencies of a `ClaimOwner`.

    Attributes
    ----------
    dynamic_mig : bool
        Whether the driver creates and removes MIG instances. Otherwise they must already exist.
    in_use : function
        Returns the namespace and name of each claim that the kubelet reports as in use, or None if that is unknown.
    decision : function
        Returns the decision on which program manages the node's GPUs.
    rediscover : function
        Brings `machine` up to date.
    released : function
        Returns whether an administrator needs the GPUs closed, so that only claims may open them.
    warn : function
        Reports a warning about the node, given its reason and message.
    checks : function
        Checks whether CUDA can start.
    user_namespace_claims : function
        Returns namespace and name of the claims of pods with their own user namespace.
    imex_channel : function
        Takes a namespace and the number of IMEX channels, and returns the namespace's channel.
    find_rdma_nic : function
        Returns the RDMA device at a PCI address, also if another driver publishes it.
    """

    driver: str
    store: checkpoints.Store
    locks: locks.Locks
    cdi: cdi_files.CdiFolder
    metadata: device_metadata.MetadataFolder
    container: contents.Source
    hardware: mig_instances.Hardware
    daemons: mps_daemons.Daemons
    programs: driver_programs.Programs
    machine: TopologySource
    claims: ClaimReader
    dynamic_mig: bool = True
    in_use: Callable[[], Awaitable[Collection[tuple[str, str]] | None]] = _claims_in_use_unknown
    decision: Callable[[], Awaitable[ownership.Ownership]] = _ownership_without_other_gpu_manager
    rediscover: Callable[[], Awaitable[None]] = _skip_rediscovery
    released: Callable[[], bool] = lambda: False
    warn: Callable[[str, str], None] = lambda reason, message: None
    checks: unusable_gpus.Checks = lambda gpus, modprobe_failed: ()
    user_namespace_claims: Callable[[], frozenset[tuple[str, str]]] = frozenset
    imex_channel: Callable[[str, int], Awaitable[int]] = _default_imex_channel
    find_rdma_nic: Callable[[str], devices.Nic | None] = lambda pci_bus_id: None

    @property
    def gpus_needing_cleanup(self) -> unfinished_gpus.UnfinishedGpus:
        """The on-disk list of GPUs whose settings still have to be restored. It is stored next to the checkpoint."""
        return unfinished_gpus.UnfinishedGpus(self.store.path.parent / unfinished_gpus.FOLDER, self.programs)


class ClaimOwner:
    """Prepares and unprepares individual claims on this node. Calls for different GPUs run concurrently."""

    def __init__(
        self, parts: Collaborators, boot_id: str = "", note: Callable[[str, str], None] = lambda reason, message: None
    ) -> None:
        self.parts = parts
        # Calls into hardware that hangs must not take the threads away from those who write the checkpoint.
        self._threads = threads.Threads(HARDWARE_THREADS, "hardware")
        self._closed = False
        self.mig = mig_owner.MigOwner(parts.hardware, parts.store, boot_id, self._threads, note)
        self.modes, self._note = mode_owner.ModeOwner(parts.hardware, parts.store), note
        self.unusable = unusable_gpus.UnusableGpus(parts.checks, parts.container.files, parts.programs)

    async def close(self) -> None:
        """Refuse new calls into the hardware, and wait for those in progress unless they hang."""
        self._closed = True
        await self._threads.close()

    async def run_in_hardware_thread[T](self, call: Callable[..., T], *args: Any) -> T:
        """Run a blocking call into the GPU driver or its files in a hardware thread, and return its result."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, call, *args)

    async def fetch_claim(self, reference: allocated_claims.Reference) -> allocated_claims.ResourceClaim | None:
        """Read a ResourceClaim from the API server.

        Return None if the server is unreachable but the claim already has a record in the checkpoint.

        Raises
        ------
        ClaimError, UnreachableError
        """
        try:
            obj = await self.parts.claims.get(reference)
        except UnreachableError:
            if reference.uid in self.parts.store.read().claims:
                return None
            raise
        return allocated_claims.read(obj, reference, self.parts.driver)

    def claim_may_have_gpus(self, resource_claim: allocated_claims.ResourceClaim | None) -> bool:
        """Return whether a claim has GPUs or parts of GPUs.

        Return True if the claim or the node's devices are unknown.
        """
        try:
            machine = self.parts.machine.current()
        except mig_instances.HardwareError:
            return True
        others = {nic.device_name for nic in machine.nics}
        others |= {other.device_name for other in machine.accelerators}
        return resource_claim is None or any(result.device not in others for result in resource_claim.results)

    async def disable_gpu_ordering(self, uid: ClaimUid) -> None:
        """Stop setting the order in which new containers see the GPUs of a prepared claim.

        Raises the errors of `prepare`. The claim's files are checked even if its record already has no order, because
        an earlier attempt may have failed between the two writes.
        """
        await self._amend(uid, lambda entry: replace(entry, ordered=False))

    async def set_nic_variables(self, uid: ClaimUid, variables: tuple[tuple[str, str], ...]) -> None:
        """Give new containers of a prepared claim these `Claim.nic_variables`. Raises the errors of `prepare`."""
        await self._amend(uid, lambda entry: replace(entry, nic_variables=variables))

    async def _amend(self, uid: ClaimUid, change: Callable[[prepared_claims.Claim], prepared_claims.Claim]) -> None:
        """Change a claim's record, if it has one, and its files if it is completely prepared."""
        parts = self.parts
        async with parts.locks.claim(uid):
            entry = parts.store.read().claims.get(uid)
            if entry is None:
                return
            changed = change(entry)
            if entry.phase is not prepared_claims.Phase.COMPLETED:
                await self._save_to_checkpoint(changed)
                return
            machine = parts.machine.current()
            async with parts.locks.devices(entry.locks):
                await self._reconcile_claim(changed, machine)

    async def prepare(
        self,
        reference: allocated_claims.Reference,
        wanted: allocated_claims.ResourceClaim | None,
        *,
        alone: bool = True,
        rebuilt: bool = False,
    ) -> prepared_claims.Claim:
        """Set up a claim's devices and write its files for containers.

        If the claim is already prepared, only make sure that its devices and files are still set up.

        Parameters
        ----------
        wanted : ResourceClaim or None
            The result of `fetch_claim`.
        alone : bool
            As in `preparation.build_claim_record`.
        rebuilt : bool
            The call does not come from the kubelet: the driver has found the claim again after losing its checkpoint.

        Raises
        ------
        Exception
            One of `EXPECTED_ERRORS`. If a checkpoint record was written, it is kept for the next attempt.
        """
        parts = self.parts
        async with parts.locks.claim(reference.uid):
            entry = parts.store.read().claims.get(reference.uid)
            if entry is not None and wanted is not None and not preparation.record_matches_allocation(entry, wanted):
                log.warning("the claim was allocated again without an unprepare", claim=str(reference))
                async with parts.locks.devices(entry.locks):
                    await self._tear_down_claim(entry)
                entry = None
            if entry is None and not rebuilt and (decision := await parts.decision()).stands_by:
                raise StandingByError(decision.message)  # the devices may not even be known
            machine = parts.machine.current()
            if entry is not None and wanted is not None and preparation.has_replaced_gpu(entry, machine):
                log.warning("a GPU of the claim was replaced; its pods get the new one", claim=str(reference))
                async with parts.locks.devices(entry.locks):
                    await self._tear_down_claim(entry)
                entry = None
            if entry is None:
                if wanted is None:
                    raise UnreachableError(
                        f"{reference}: the API server cannot be reached, and the claim is not prepared yet"
                    )
                entry = await self._create_claim_record(wanted, machine, alone=alone, rebuilt=rebuilt)
                if entry.mps is not None or any(device.time_slices is not None for device in entry.devices):
                    await asyncio.to_thread(driver_programs.refuse_missing, parts.programs, mps=entry.mps is not None)
            preparation.raise_if_device_missing(entry, machine)
            async with parts.locks.devices(entry.locks):
                return await self._reconcile_claim(entry, machine)

    async def _create_claim_record(
        self, resource_claim: allocated_claims.ResourceClaim, machine: nodes.NodeTopology, *, alone: bool, rebuilt: bool
    ) -> prepared_claims.Claim:
        """Check that a new claim can be prepared, assign its IMEX channel, and return its record.

        If the claim has a CDI file, it had a record before, perhaps from an earlier release, and the checks are
        skipped.
        """
        entry = preparation.build_claim_record(resource_claim, machine, self.parts.store.read(), alone=alone)
        had_record = rebuilt and entry.uid in self.parts.cdi.claims()
        has_channel = self.parts.container.has_imex_channel(entry, machine)
        if not had_record:
            preparation.raise_if_multi_gpu_claim_has_mig(entry)
            await self.unusable.refuse(entry, machine)
            spans_nodes = (
                resource_claim.place is not None and resource_claim.place.size > 1 and not resource_claim.single_node
            )
            if spans_nodes and has_channel and (why := await self._find_imex_problem_and_warn()):
                raise preparation.DeviceError(why)
        if had_record and (await self.parts.decision()).stands_by:
            entry = replace(entry, phase=prepared_claims.Phase.COMPLETED)
        channel = None
        if has_channel:
            channel = await self.parts.imex_channel(entry.namespace, self.parts.container.files.imex_channel_count())
        return replace(entry, rebuilt=rebuilt, mig_recorded=not had_record, imex_channel=channel)

    async def check_for_missing_programs(self, machine: nodes.NodeTopology) -> tuple[str, ...]:
        """Return the names of the host programs that some claims need but that are missing.

        IMEX (NVIDIA's service for NVLink between nodes) is listed too, with a warning, if the node needs it and it
        is not ready. So is the IMEX channel if the driver gives none. Raises one of `EXPECTED_ERRORS`.
        """
        missing = await asyncio.to_thread(driver_programs.missing, self.parts.programs, mps=True)
        if (
            await asyncio.to_thread(self.parts.container.needs_imex, machine)
            and await self._find_imex_problem_and_warn()
        ):
            missing.append(nodes.IMEX)
        gives_channel = self.parts.container.gives_imex_channel
        if any(gpu.fabric_id for gpu in machine.gpus) and not await asyncio.to_thread(gives_channel):
            missing.append(nodes.IMEX_CHANNEL)
        return tuple(missing)

    async def _find_imex_problem_and_warn(self) -> str:
        """Return why an IMEX channel would not work, or "" if it would. A problem is also reported as a warning."""
        if problem := await imex_daemons.problem(self.parts.container.files.root, self.parts.programs):
            problem += f", so NCCL can't use NVLink between nodes; {imex_daemons.REMEDY}"
            self.parts.warn(event_reasons.IMEX_NOT_READY, problem)
        return problem

    async def restore_prepared_claim(self, uid: ClaimUid) -> prepared_claims.Claim | None:
        """Set up a claim again that the checkpoint lists as prepared, from local state only.

        Raises the errors of `prepare`. Returns the claim's record, or None if the claim is not completely prepared or
        one of its GPUs was replaced.
        """
        parts = self.parts
        if not _is_claim_prepared(parts.store.read(), uid):
            return None  # another instance may be at work on it, and a start must not wait for its hardware
        async with parts.locks.claim(uid):
            if not _is_claim_prepared(parts.store.read(), uid):
                return None
            entry = parts.store.read().claims[uid]
            machine = parts.machine.current()
            if preparation.has_replaced_gpu(entry, machine):
                return None  # The kubelet calls again for pods that restart, and the claim itself is needed then.
            preparation.raise_if_device_missing(entry, machine)
            async with parts.locks.devices(entry.locks):
                return await self._reconcile_claim(entry, machine)

    async def _reconcile_claim(
        self, entry: prepared_claims.Claim, machine: nodes.NodeTopology
    ) -> prepared_claims.Claim:
        """Make the hardware, the checkpoint and the files match a claim's record. The caller has locked its devices."""
        decision = await self.parts.decision()
        if not decision.stands_by:
            await self.unusable.make_nodes(sorted({device.pci_bus_id for device in entry.devices if device.gpu_uuid}))
            machine = await self._ensure_mig_modes(entry, machine)
        made = await (
            self._verify_claim_in_standby(entry, decision)
            if decision.stands_by
            else self._set_up_devices(entry, decision)
        )
        if made != self.parts.store.read().claims.get(entry.uid):
            await self._save_to_checkpoint(made)
        await self.run_in_hardware_thread(self._write_cdi_and_metadata_files, made, machine)
        return made

    async def _ensure_mig_modes(self, entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> nodes.NodeTopology:
        """Switch a claim's GPUs to the MIG mode that it needs, and return the node's devices after the switch."""
        for gpu, on in mode_owner.needed(entry, machine):
            if await self.run_in_hardware_thread(self.modes.differs, gpu, on):
                await self.clean_up_gpu(gpu.uuid)
                await self.run_in_hardware_thread(self.modes.switch_for, entry, gpu, on)
                self._report_mig_mode_change(gpu, f"{'on' if on else 'off'} for {entry.reference}")
            if gpu.mig_enabled != on and not gpu.mig_on_demand:  # restored, and still published in the other mode
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.parts.rediscover(), UNDO_TIMEOUT_S)
                machine = self.parts.machine.current()
        for gpu in mode_owner.linked(entry, machine):
            while entry.phase is prepared_claims.Phase.STARTED and await self.run_in_hardware_thread(
                self.modes.awaits_links, gpu
            ):
                await asyncio.sleep(NVLINK_POLL_S)
        return machine

    async def disable_mig_if_idle(self, gpu: devices.Gpu) -> None:
        """Turn MIG mode off on an on-demand GPU if nothing uses it.

        The caller has locked the GPU. May raise `HardwareError`.
        """
        if await self.run_in_hardware_thread(self.modes.switch_off_if_idle, gpu):
            self._report_mig_mode_change(gpu, "off, because it has no partitions")

    def _report_mig_mode_change(self, gpu: devices.Gpu, new_mode_and_reason: str) -> None:
        self._note(
            event_reasons.MIG_MODE_CHANGED, f"{gpu.name} ({gpu.uuid}): MIG mode was switched {new_mode_and_reason}"
        )

    async def _verify_claim_in_standby(
        self, entry: prepared_claims.Claim, gpu_ownership: ownership.Ownership
    ) -> prepared_claims.Claim:
        """Check, without changing hardware, that a claim's devices are still set up, and return its record.

        This is for stand-by, in which another program manages the node's GPUs. The claim's MPS daemon is kept. Raise
        `StandingByError` if the hardware would have to be changed.
        """
        parts = self.parts
        # A reboot removes the CDI files, and the MPS daemon with them.
        if entry.phase is not prepared_claims.Phase.COMPLETED or (entry.mps and entry.uid not in parts.cdi.claims()):
            raise StandingByError(gpu_ownership.message)
        devices = []
        for device in entry.devices:
            uuid = device.uuid
            if device.partition is not None and not device.admin_access:
                instance = await self.run_in_hardware_thread(
                    mig_instances.find, parts.hardware, device.gpu_uuid, device.partition
                )
                if instance is None or not instance.uuid or uuid not in ("", instance.uuid):
                    raise StandingByError(f"the MIG instance of {device.name} is gone, and {gpu_ownership.message}")
                uuid = instance.uuid
            devices.append(replace(device, uuid=uuid))
        if entry.mps is not None:
            names = list(dict.fromkeys(device.uuid for device in devices if device.mps))
            settings = preparation.mps_daemon_settings(entry.mps, entry)
            parts.daemons.keep(settings, names, _supports_multi_user_mps(parts.machine.current(), names))
        return replace(entry, devices=tuple(devices))

    async def _set_up_devices(
        self, entry: prepared_claims.Claim, gpu_ownership: ownership.Ownership
    ) -> prepared_claims.Claim:
        """Set up the devices of a claim, and return its record in phase ``COMPLETED``."""
        for gpu in sorted(self.parts.gpus_needing_cleanup.gpus() & {device.gpu_uuid for device in entry.devices}):
            await self.clean_up_gpu(gpu)
        if self.parts.dynamic_mig and entry.mig_recorded:
            await self.mig.refuse_foreign(entry, adopt=self._may_adopt_mig_instances(gpu_ownership))
        made = entry
        if preparation.plan_prepare_steps(entry):
            if entry.phase is prepared_claims.Phase.STARTED:
                await self._save_to_checkpoint(entry)
            made = await self._apply_hardware_steps(entry)
            if entry.phase is prepared_claims.Phase.COMPLETED and made != entry:  # A reboot removed MIG devices.
                made = replace(made, metadata_generation=entry.metadata_generation + 1)
        return replace(made, phase=prepared_claims.Phase.COMPLETED)

    def _may_adopt_mig_instances(self, gpu_ownership: ownership.Ownership) -> bool:
        """Return whether the driver may take over MIG instances that it did not create.

        It may if the ownership decision allows it, except while it rebuilds a lost checkpoint.
        """
        return gpu_ownership.adopts_mig_instances and not self.parts.store.read().rebuilding

    async def _save_to_checkpoint(self, entry: prepared_claims.Claim) -> None:
        """Write a claim's record, or raise `DeviceError` if another claim has taken one of its devices in the meantime.

        That claim may have been prepared by another instance of the driver.
        """

        def add(checkpoint: prepared_claims.Checkpoint) -> prepared_claims.Checkpoint:
            preparation.raise_on_device_conflict(entry, checkpoint)
            return checkpoint.having(entry)

        await self.parts.store.change(add)

    async def _apply_hardware_steps(self, entry: prepared_claims.Claim) -> prepared_claims.Claim:
        """Run the steps that prepare a claim's hardware, and return its record with the UUIDs of its MIG devices."""
        uuids: dict[prepared_claims.Device, str] = {}
        for step in preparation.plan_prepare_steps(entry):
            match step:
                case preparation.EnsurePartition(device, place):
                    try:
                        uuids[device] = await self._ensure_mig_instance(device, place)
                    except mig_instances.SlicesOccupiedError:  # left over
                        await self.clean_up_gpu(device.gpu_uuid)
                        uuids[device] = await self._ensure_mig_instance(device, place)
                case preparation.SetTimeSlices(gpu_uuid, interval):
                    await driver_programs.set_time_slices(self.parts.programs, gpu_uuid, interval)
                case preparation.EnsureMps(settings, served):
                    names = [uuids.get(device, device.uuid) for device in served]
                    preparation.validate_pinned_memory_limits((uuid for uuid, _ in settings.pinned_mib_of), names)
                    many = _supports_multi_user_mps(self.parts.machine.current(), names)
                    await self.parts.daemons.ensure(settings, list(dict.fromkeys(names)), many)
            faultpoint.reach("hardware-changed")
        devices = tuple(replace(device, uuid=uuids.get(device, device.uuid)) for device in entry.devices)
        return replace(entry, devices=devices)

    async def _ensure_mig_instance(self, device: prepared_claims.Device, partition: prepared_claims.Partition) -> str:
        """Return the UUID of a device's MIG instance. With dynamic MIG, create the instance if it does not exist."""
        if self.parts.dynamic_mig:
            return await self.mig.ensure(device, partition)
        instance = await self.run_in_hardware_thread(
            mig_instances.find, self.parts.hardware, device.gpu_uuid, partition
        )
        if instance is None or not instance.uuid:
            raise preparation.DeviceError(
                f"device {device.pool}/{device.name}: its MIG instance does not exist, and dynamic MIG is off; create it with"
                f" nvidia-smi mig -cgi {partition.profile_id}:{partition.start} -C"
            )
        return instance.uuid

    def _write_cdi_and_metadata_files(self, entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> None:
        """Write the files that the container runtime and the containers read; does nothing if they are there."""
        parts = self.parts
        mounts = parts.metadata.ensure(entry, contents.described(entry, machine))
        source = parts.container
        if (entry.namespace, entry.name) in parts.user_namespace_claims():
            # Hooks run as the pod's root user, who may not enter the kubelet's folder with the driver's own program.
            source = replace(source, files=replace(source.files, bundled=None))
        edits = source.contents(entry, mounts, machine)
        own = (*edits.of_device.values(), *edits.of_request.values(), edits.common)
        namespace_nodes.provide(parts.container.files, (node for changes in own for node in changes.device_nodes))
        spec = cdi_files.render(entry, parts.driver, edits.of_device, edits.of_request, edits.common)
        parts.cdi.ensure(entry.uid, spec)

    async def unprepare(self, uid: ClaimUid) -> None:
        """Release the devices of a claim, using only local state. It is not an error if the claim is not prepared."""
        parts = self.parts
        async with parts.locks.claim(uid):
            entry = parts.store.read().claims.get(uid)
            if entry is None:
                await asyncio.to_thread(self.remove_claim_files, uid)
                return
            async with parts.locks.devices(entry.locks):
                await self._tear_down_claim(entry)

    async def _tear_down_claim(self, entry: prepared_claims.Claim) -> None:
        """Undo a claim's hardware changes, and remove its files and its checkpoint record.

        The caller has locked its devices, or no other claim uses them.
        """
        store = self.parts.store
        steps = preparation.plan_unprepare_steps(entry, store.read())
        if steps:
            if self.parts.dynamic_mig:
                self.mig.record_earlier(entry)
            if entry.phase is prepared_claims.Phase.COMPLETED:
                started = replace(entry, phase=prepared_claims.Phase.STARTED)
                await store.change(lambda checkpoint: checkpoint.having(started))
            for step in steps:
                await self._run_or_defer_undo_step(entry, step)
        await asyncio.to_thread(self.remove_claim_files, entry.uid)
        await store.change(lambda checkpoint: checkpoint.lacking(entry.uid))

    async def _run_or_defer_undo_step(self, entry: prepared_claims.Claim, step: Step) -> None:
        """Run one step of an unprepare.

        If it fails on an unusable GPU, record it for later, so that the pods can terminate.
        """
        try:
            await self._run_undo_step(entry, step)
        except (mig_instances.HardwareError, driver_programs.SharingError, TimeoutError) as error:
            gpus = _gpu_uuids_of_step(step)
            unusable = [gpu for gpu in gpus if not await self._is_gpu_usable(gpu)]
            if isinstance(error, driver_programs.SharingError) and await self._are_driver_programs_missing():
                unusable = gpus
            if not unusable:
                raise
            log.warning("a GPU that cannot be used is unprepared without a clean-up", gpus=unusable, error=str(error))
            match step:
                case preparation.DestroyPartition():
                    self.parts.gpus_needing_cleanup.add(gpus[0])
                case preparation.SetTimeSlices():
                    self.parts.gpus_needing_cleanup.add(gpus[0], unfinished_gpus.SLICES)
                case preparation.StopMps(daemon, _):
                    for gpu in gpus:
                        self.parts.gpus_needing_cleanup.add(gpu, unfinished_gpus.MODE)
                    try:
                        await self.parts.daemons.stop(daemon, unusable)
                    except driver_programs.SharingError as stays:
                        log.warning("an MPS control daemon is left to the next sweep", daemon=daemon, error=str(stays))

    async def _run_undo_step(self, entry: prepared_claims.Claim, step: Step) -> None:
        """Run one step of an unprepare: destroy a MIG instance, reset the time slices, or stop an MPS daemon."""
        match step:
            case preparation.DestroyPartition(device, place):
                if self.parts.dynamic_mig:
                    async with asyncio.timeout(UNDO_TIMEOUT_S):
                        await self.mig.release(entry, device.gpu_uuid, place)
            case preparation.SetTimeSlices(gpu_uuid, interval):
                await driver_programs.set_time_slices(self.parts.programs, gpu_uuid, interval)
            case preparation.StopMps(daemon, _):
                await self.parts.daemons.stop(daemon)

    async def _is_gpu_usable(self, gpu_uuid: str) -> bool:
        """Return whether retrying a step on a GPU can succeed, which it cannot if the GPU is missing or needs a reset.

        It also cannot without a GPU driver: the GPU Operator installs one only after the pods with GPUs have
        terminated.
        """
        try:
            async with asyncio.timeout(UNDO_TIMEOUT_S):
                return await self.run_in_hardware_thread(self.parts.hardware.is_usable, gpu_uuid)
        except TimeoutError, mig_instances.HardwareError:
            return False

    async def _are_driver_programs_missing(self) -> bool:
        """Return whether the GPU driver's programs are missing, for example while its container is being replaced."""
        return bool(
            await self.run_in_hardware_thread(
                functools.partial(driver_programs.missing, self.parts.programs, mps=False)
            )
        )

    async def clean_up_gpu(self, gpu_uuid: str) -> None:
        """Remove this driver's unclaimed MIG instances from a GPU, and finish deferred undo steps.

        The caller has locked it.

        Raises
        ------
        HardwareError, SharingError
        """
        parts = self.parts
        decision = await parts.decision()
        # During a rebuild, a claim that is not known yet may have what seems to be left over.
        if decision.stands_by or parts.store.read().rebuilding:
            return
        if parts.dynamic_mig:
            await self.mig.clean(gpu_uuid, adopt=decision.adopts_mig_instances)
        if gpu_uuid in parts.gpus_needing_cleanup.gpus():
            await parts.gpus_needing_cleanup.finish(gpu_uuid)

    async def list_foreign_mig_instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        """Return the MIG instances that others have created on a GPU, and that claims can't use.

        Without dynamic MIG there are none, because claims then use the instances that the administrator has created.
        """
        self._raise_if_stopping_or_gpus_released()
        return await self.mig.foreign(gpu_uuid) if self.parts.dynamic_mig else ()

    async def list_static_mig_instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        """Return the MIG instances that claims can use without dynamic MIG.

        Those of prepared claims count even if a reboot has removed them, because the administrator may restore them.
        """
        self._raise_if_stopping_or_gpus_released()
        listed = await self.run_in_hardware_thread(self.parts.hardware.instances, gpu_uuid)
        claimed_devices = (each for entry in self.parts.store.read().claims.values() for each in entry.devices)
        places = (
            each.partition for each in claimed_devices if each.partition and each.gpu_uuid == gpu_uuid and each.uuid
        )
        return [
            *(instance for instance in listed if instance.uuid),
            *(mig_instances.Instance(gpu_uuid, place.profile_id, place.start, place.size, -1) for place in places),
        ]

    def _raise_if_stopping_or_gpus_released(self) -> None:
        """Raise `HardwareError` if the driver is stopping, or has released the GPUs for an administrator."""
        if self._closed:
            raise mig_instances.HardwareError("the driver is stopping")
        if self.parts.released():
            raise mig_instances.HardwareError("the GPUs are released")

    def remove_claim_files(self, uid: ClaimUid) -> None:
        """Remove the CDI file and the device metadata that were written for a claim's containers."""
        self.parts.cdi.remove(uid)
        self.parts.metadata.remove(uid)


def _gpu_uuids_of_step(step: Step) -> list[str]:
    """Return the UUIDs of the GPUs that a step of an unprepare changes."""
    match step:
        case preparation.DestroyPartition(device, _):
            return [device.gpu_uuid]
        case preparation.SetTimeSlices(gpu_uuid, _):
            return [gpu_uuid]
        case preparation.StopMps(_, served):
            return list(dict.fromkeys(device.gpu_uuid for device in served))
    return []


def _is_claim_prepared(checkpoint: prepared_claims.Checkpoint, uid: ClaimUid) -> bool:
    return uid in checkpoint.claims and checkpoint.claims[uid].phase is prepared_claims.Phase.COMPLETED


def _supports_multi_user_mps(machine: nodes.NodeTopology, uuids: Collection[str]) -> bool:
    """Return whether MPS can serve different users on these devices at once: GPUs from Volta on can, and so can partitions."""
    return not any(gpu.model.is_older_than(devices.VOLTA) for gpu in machine.gpus if gpu.uuid in uuids)
