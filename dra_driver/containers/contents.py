"""The container edits of a prepared claim, derived each time from its record and the node's current state."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from dra_driver import searches
from dra_driver.claims import container_edits, preparation, prepared_claims
from dra_driver.containers import device_metadata, gpudirect_files, graphics_files, host_files
from dra_driver.device_sharing import mig_instances, mps_daemons
from scheduler.core.model import claims, devices, nodes
from scheduler.core.model.resource_slices import device_attributes


@dataclass(frozen=True, slots=True)
class Contents:
    """All edits of a claim.

    Attributes
    ----------
    of_device : mapping
        By the key of the device.
    of_request : mapping
        By the base name of the request.
    """

    of_device: Mapping[str, container_edits.Edits]
    of_request: Mapping[str, container_edits.Edits]
    common: container_edits.Edits


@dataclass(frozen=True, slots=True)
class Source:
    """Computes the container edits of a claim from the host's files and the MPS daemons.

    Attributes
    ----------
    driver_version : function
        Returns the release of the GPU driver now: it may be loaded, or changed, after the start.
    gives_imex_channel : function
        Returns whether whole GPUs of an NVLink domain of several nodes bring an IMEX channel.
    """

    files: host_files.HostFiles
    hardware: mig_instances.Hardware
    daemons: mps_daemons.Daemons
    driver_version: Callable[[], str]
    gives_imex_channel: Callable[[], bool] = lambda: False

    def contents(
        self,
        entry: prepared_claims.Claim,
        mounts: Mapping[str, container_edits.Mount],
        machine: nodes.NodeTopology | None = None,
    ) -> Contents:
        """Return the edits of a claim; `mounts` has the metadata file of each request, `machine` the devices as they are.

        Raises
        ------
        HostFileError, DeviceError
            Something that a device needs is not there.
        """
        return replace(self, files=self.files.at_present())._contents(entry, mounts, machine)

    def _contents(
        self,
        entry: prepared_claims.Claim,
        mounts: Mapping[str, container_edits.Mount],
        machine: nodes.NodeTopology | None,
    ) -> Contents:
        of_device = {device.key: self._device(device) for device in entry.devices}
        of_request = {name: self._request(entry, name, mounts, machine) for name in entry.requests}
        has_gpus = any(device.gpu_uuid for device in entry.devices)
        common = container_edits.Edits()
        if has_gpus:
            self.files.refuse_missing_nodes()
            release = self.driver_version()
            if not all(device.admin_access for device in entry.devices):
                self.files.refuse_missing_libraries(release)
            common = of_gpus(self.files, release)
        if machine is not None and entry.imex_channel is not None and self.has_imex_channel(entry, machine):
            common += container_edits.Edits(device_nodes=self.files.imex_nodes(entry.imex_channel))
        return Contents(of_device, of_request, container_edits.Edits(_place(entry)) + common)

    def has_imex_channel(self, entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> bool:
        """Return whether a claim's containers get an IMEX channel from this driver."""
        return _reaches_other_nodes(entry, machine) and self.needs_imex(machine)

    def needs_imex(self, machine: nodes.NodeTopology) -> bool:
        """Return whether any claim on the node would get an IMEX channel from this driver."""
        return (
            any(gpu.fabric_id for gpu in machine.gpus) and self.gives_imex_channel() and bool(self.files.imex_nodes())
        )

    def _device(self, device: prepared_claims.Device) -> container_edits.Edits:
        env: tuple[str, ...] = (f"MUSTER_DEVICE_{variable(device.name)}={identity(device)}",)
        if device.admin_access:
            env += ("DRA_ADMIN_ACCESS=true",)
        match device.kind:
            case prepared_claims.Kind.GPU:
                own = self.files.gpu_nodes(self.files.minor(device.pci_bus_id))
                return container_edits.Edits(env, own + graphics_files.nodes(self.files, device.pci_bus_id))
            case prepared_claims.Kind.MIG:
                return container_edits.Edits(env, self._mig_nodes(device))
            case prepared_claims.Kind.NIC:
                return container_edits.Edits(env, self.files.function_nodes(device.pci_bus_id))
            case prepared_claims.Kind.ACCELERATOR:
                return container_edits.Edits(env, self.files.accelerator_nodes(device.pci_bus_id))

    def _mig_nodes(self, device: prepared_claims.Device) -> tuple[container_edits.DeviceNode, ...]:
        place = device.partition
        instance = mig_instances.find(self.hardware, device.gpu_uuid, place) if place else None
        if instance is None or instance.compute_instance < 0:
            raise preparation.DeviceError(
                f"device {device.pool}/{device.name}: its MIG instance does not exist on {device.gpu_uuid}"
            )
        minor = self.files.minor(device.pci_bus_id)
        own = self.files.mig_nodes(minor, instance.gpu_instance, instance.compute_instance)
        draws = place is not None and place.profile.endswith("+gfx")
        return own + graphics_files.nodes(self.files, device.pci_bus_id) if draws else own

    def _request(
        self,
        entry: prepared_claims.Claim,
        name: str,
        mounts: Mapping[str, container_edits.Mount],
        machine: nodes.NodeTopology | None,
    ) -> container_edits.Edits:
        """Return what the devices of a request have in common."""
        devices = [device for device in entry.devices if device.base_request == name]
        names = list(dict.fromkeys(identity(device) for device in devices))
        env = [f"MUSTER_DEVICES_{variable(name)}={','.join(names)}"]
        if entry.ordered:
            env += cuda_order(devices)
        env += [text for request, text in entry.nic_variables if request == name]
        edits = container_edits.Edits(tuple(env), (), (mounts[name],) if name in mounts else ())
        served = [device for device in devices if device.mps]
        if entry.mps is not None and served:
            edits += self.daemons.edits(entry.mps, served[0].milli, _limit_mib(served[0], entry.mps, machine))
        return edits


def _limit_mib(device: prepared_claims.Device, mps: prepared_claims.Mps, machine: nodes.NodeTopology | None) -> int:
    """Return the memory limit of a share under MPS, which its configuration can only lower; 0 for any other device."""
    if not device.is_share:
        return 0
    total = next((gpu.model.memory_mib for gpu in (machine.gpus if machine else ()) if gpu.uuid == device.uuid), 0)
    size = device.memory_mib or total * device.milli // devices.WHOLE_GPU_MILLI
    return min(filter(None, (size, mps.limit_mib(device.uuid, 0))), default=0)


@searches.kept
def of_gpus(files: host_files.HostFiles, release: str) -> container_edits.Edits:
    """Return what every container with a GPU gets of the GPU driver, and of what works beside it."""
    searches.look_at(str(files.root / "dev"))
    graphics = container_edits.Edits(mounts=tuple(graphics_files.mounts(files, files.driver)))
    return files.common(release) + graphics + gpudirect_files.edits(files)


def cuda_order(devices: Sequence[prepared_claims.Device]) -> tuple[str, ...]:
    """Return the variables by which CUDA counts several whole GPUs in the order of their allocation.

    They have numbers, which count PCI addresses, since programs such as vLLM read the variable as numbers. A partition has no
    number, and under MPS the control daemon has the order already.
    """
    whole = [
        device
        for device in devices
        if device.kind is prepared_claims.Kind.GPU and not (device.admin_access or device.mps)
    ]
    addresses = list(dict.fromkeys(device.pci_bus_id for device in whole))
    if len(whole) < len(devices) or len(addresses) < 2:
        return ()
    places = sorted(addresses, key=lambda address: (len(address), address))
    numbers = [places.index(address) for address in addresses]
    visible = () if addresses == places else (f"CUDA_VISIBLE_DEVICES={','.join(map(str, numbers))}",)
    return ("CUDA_DEVICE_ORDER=PCI_BUS_ID", *visible)


def _reaches_other_nodes(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> bool:
    """Return whether a claim has a whole GPU whose NVLinks lead to other nodes; parts and shares have no peers."""
    joined = {gpu.uuid for gpu in machine.gpus if gpu.fabric_id}
    return any(device.uuid in joined and not device.is_share for device in entry.devices)


def _place(entry: prepared_claims.Claim) -> tuple[str, ...]:
    """Return the variables by which programs know their place in the gang."""
    at = entry.place
    return () if at is None else (f"MUSTER_GANG={at.gang}", f"MUSTER_RANK={at.rank}", f"MUSTER_GANG_SIZE={at.size}")


def variable(name: str) -> str:
    """Return a name of the API as part of a variable's name.

    Examples
    --------
    >>> variable("gpu-0-mig-1g10gb-19-6")
    'GPU_0_MIG_1G10GB_19_6'
    """
    return "".join(c if c.isalnum() else "_" for c in name).upper()


def identity(device: prepared_claims.Device) -> str:
    """Return what names a device for programs: the UUID of a GPU or MIG device, the PCI address of others."""
    return device.uuid or device.pci_bus_id


def described(entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> dict[str, device_metadata.Attributes]:
    """Return the attributes of a claim's devices as the ResourceSlices have them, by the key of the device."""
    known = device_attributes.build_nvlink_context(machine, lists=False, shares=True)
    devices = claims.devices_by_name(machine)
    attributes = {}
    for device in entry.devices:
        listed = _attributes(known, devices.get(device.name))
        if device.kind is prepared_claims.Kind.MIG and device.uuid:
            listed = {**listed, "uuid": {"string": device.uuid}}
        attributes[device.key] = listed
    return attributes


def _attributes(known: device_attributes.NodeContext, device: claims.Device | None) -> device_metadata.Attributes:
    match device:
        case devices.Gpu():
            entry = device_attributes.build_gpu_entry(known, device)
        case claims.Partition():
            entry = device_attributes.build_partition_entry(known, device)
        case devices.Nic():
            entry = device_attributes.build_nic_entry(known, device)
        case devices.Accelerator():
            entry = device_attributes.build_accelerator_entry(known, device)
        case None:
            return {}
    attributes_of: device_metadata.Attributes = entry["attributes"]
    return attributes_of
