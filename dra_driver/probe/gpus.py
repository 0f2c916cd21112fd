"""Reads the properties of each GPU from NVML separately, so that a faulty GPU does not hide the others."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import calls, mig, probes, roots, sysfs
from dra_driver.probe.nvlinks import fabrics, links
from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import device_attributes

ARCHITECTURES = {2: "Kepler", 3: "Maxwell", 4: "Pascal", 5: "Volta", 6: "Turing", 7: "Ampere", 8: "Ada Lovelace",
                 9: "Hopper", 10: "Blackwell", 13: "Rubin"}  # fmt: skip
BRANDS = {1: "Quadro", 2: "Tesla", 3: "NVS", 4: "Grid", 5: "GeForce", 6: "Titan", 7: "NvidiaVApps", 8: "NvidiaVPC",
          9: "NvidiaVCS", 10: "NvidiaVWS", 11: "NvidiaCloudGaming", 12: "QuadroRTX", 13: "NvidiaRTX", 14: "Nvidia",
          15: "GeForceRTX", 16: "TitanRTX"}  # fmt: skip
UNKNOWN_BRAND = "Unknown"
PLACEMENTS = "nvmlDeviceGetGpuInstancePossiblePlacements"
GAPS = {
    (PLACEMENTS, pynvml.NVML_ERROR_NOT_SUPPORTED): (
        "no MIG partitions: branches of the GPU driver before 550 have them in MIG mode alone",
        "install branch 550 or later, or switch MIG mode on, where partitions are wanted",
    ),
    (PLACEMENTS, pynvml.NVML_ERROR_NO_PERMISSION): (
        "no MIG partitions: only a privileged user can read them",
        "run as root",
    ),
    (fabrics.HEALTH, pynvml.NVML_ERROR_ARGUMENT_VERSION_MISMATCH): (
        "no summary of the NVLink fabric's health: the GPU driver has it from branch 580 on",
        "install branch 580 or later, where it is wanted",
    ),
}
"""What is missing, and its remedy, by the call and the code that it returns."""
UNKNOWN_END = 255
"""Kind of the other end of an NVLink that the library cannot see."""
NO_ADDRESS = "0000:00:00.0"
"""The PCI address in an answer that was not filled in."""
ADDRESSING = {0: "None", 1: "HMM", 2: "ATS"}


@dataclass(slots=True)
class Survey:
    """The GPUs that answered one discovery, with their properties.

    Only handle, UUID and, for a new GPU, PCI address are needed. Any other fact that cannot be read is what it was before, else
    what GPUs of the same product have, else unknown.

    Attributes
    ----------
    unlinked : set of str
        GPUs, by UUID, whose NVLinks could not be read.
    before : mapping
        GPUs as an earlier survey had them, by UUID.
    ports, fabrics, numbers : dict
        By UUID: the NVLink ports where they could be read, whether the fabric is completed, the library's number.
    """

    gpus: list[devices.Gpu] = field(default_factory=list)
    facts: dict[str, probes.GpuFacts] = field(default_factory=dict)
    unlinked: set[str] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)
    _handles: list[Any] = field(default_factory=list)
    before: Mapping[str, devices.Gpu] = field(default_factory=dict)
    ports: dict[str, links.Ports] = field(default_factory=dict)
    fabrics: dict[str, bool] = field(default_factory=dict)
    _without_memory: set[str] = field(default_factory=set)
    numbers: dict[str, int] = field(default_factory=dict)
    _gaps: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    left_out: list[probes.LeftOut] = field(default_factory=list)
    unanswered: int = 0

    def look(self, root: roots.Root, number: int) -> None:
        """Add the GPU with a number of the library, or a problem."""

        def identify() -> tuple[Any, str, str]:
            handle = pynvml.nvmlDeviceGetHandleByIndex(number)
            uuid = calls.text(pynvml.nvmlDeviceGetUUID(handle))
            try:
                return handle, uuid, sysfs.address(calls.text(pynvml.nvmlDeviceGetPciInfo_v3(handle).busId))
            except pynvml.NVMLError as error:
                if uuid not in self.before or error.value in calls.LOST:
                    raise
                return handle, uuid, self.before[uuid].pci_bus_id

        identity = self._answer(f"GPU {number}", "discovery", identify)
        if identity is None:
            self.unanswered += 1
            return
        handle, uuid, bus_id = identity
        unfit = self._unfit(uuid)
        if unfit is not None:
            self.left_out.append(probes.LeftOut("gpu", str(number), bus_id, *unfit))
            return
        answers = calls.Answers(handle)
        product = _product(root, answers, bus_id)
        gpu = self._gpu(root, answers, (uuid, bus_id, product), f"gpu-{number}")
        self.gpus.append(gpu)
        self._handles.append(handle)
        self.numbers[uuid] = number
        if answers.unavailable.get("nvmlDeviceGetMemoryInfo") == pynvml.NVML_ERROR_NOT_SUPPORTED:
            self._without_memory.add(uuid)
        self.facts[uuid] = probes.GpuFacts(
            uuid,
            _or(answers.ask("nvmlDeviceGetMinorNumber"), -1),
            calls.text(answers.ask("nvmlDeviceGetSerial") or ""),
            product,
            bool((answers.ask("nvmlDeviceGetMigMode") or (0, 0))[1]),
            mig.is_virtual(handle),
        )
        self.problems += [f"{gpu.name}: {call}: {reason}" for call, reason in answers.failing.items()]
        for gap in answers.unavailable.items():
            if gap in GAPS:
                self._gaps.setdefault(GAPS[gap], []).append(gpu.name)

    def _unfit(self, uuid: str) -> tuple[probes.Reason, str, str] | None:
        """Return reason, cause and remedy if a GPU can't be published beside those found so far."""
        reset = "reset the GPU, or drain the node and reboot it"
        if uuid in self.facts:
            return probes.Reason.BAD_IDENTITY, f"another GPU has its UUID {uuid}", reset
        if device_attributes.truncate_attribute_text(uuid) != uuid:
            return probes.Reason.BAD_IDENTITY, f"its UUID is longer than {device_attributes.MAX_TEXT} bytes", reset
        if len(self.gpus) == nodes.MAX_GPUS:
            cause = f"at most {nodes.MAX_GPUS} GPUs of a node are supported"
            return probes.Reason.TOO_MANY, cause, "divide the machine into virtual machines to use it"
        return None

    def gaps(self) -> dict[str, str]:
        """Return a sentence with its remedy for each fact that the GPU driver or the user does not have."""
        more = {text: f" and {len(names) - 1} more" if names[1:] else "" for (text, _), names in self._gaps.items()}
        return {f"{names[0]}{more[text]}: {text}": remedy for (text, remedy), names in self._gaps.items()}

    def _gpu(self, root: roots.Root, answers: calls.Answers, identity: tuple[str, str, str], name: str) -> devices.Gpu:
        """Return a GPU; it keeps its name where one before it does not answer, since claims go by name."""
        uuid, bus_id, product = identity
        old, at, index = self.before.get(uuid), sysfs.place(root, bus_id), len(self.gpus)
        fabric = fabrics.read(answers)
        unread = any(name in answers.failing for name, _ in fabrics.FORMS)
        self.fabrics[uuid] = fabric is not None and fabric.completed
        addressing = answers.ask("nvmlDeviceGetAddressingMode")
        gpu = devices.Gpu(
            index,
            _model(answers, product, old.model if old else None),
            uuid,
            bus_id,
            at.switch,
            at.root,
            at.numa,
            old.fabric_id if old and unread else fabrics.identity(fabric),
            _in_mig_mode(answers, old),
            addressing_mode=ADDRESSING.get(addressing, "") if addressing is not None else _addressing(old),
        )
        return gpu if gpu.name == name else replace(gpu, device_name=name)

    def nvlinks(self) -> tuple[tuple[nodes.NvLink, ...], int]:
        """Return the NVLinks and the number of NVSwitches; a GPU whose links are unknown has those that its peers have.

        The library reports the links of a GPU in MIG mode as down, so they are unknown.
        """
        ends: dict[int, tuple[links.Link, ...]] = {}
        for gpu in self.gpus:
            answer = self._answer(gpu.name, "NVLinks", lambda gpu=gpu: _ends(self._handles[gpu.index]))  # type: ignore[misc]
            ends[gpu.index], ports = answer or ((), None)
            if ports is not None and not gpu.mig_enabled:
                self.ports[gpu.uuid] = ports
            if ports is None or (gpu.mig_enabled and ports.inactive):
                self.unlinked.add(gpu.uuid)
        addresses = {gpu.pci_bus_id: gpu.index for gpu in self.gpus}
        # The switches of a rack's fabric sit in other trays.
        switches = 0 if any(gpu.fabric_id for gpu in self.gpus) else links.switches(ends)
        return links.joined(ends, addresses, self._reach(ends)), switches

    def _reach(self, ends: dict[int, tuple[links.Link, ...]]) -> dict[tuple[int, int], bool]:
        """Ask which GPUs behind switches reach each other over them."""
        index = pynvml.NVML_P2P_CAPS_INDEX_NVLINK
        caps = index[0] if isinstance(index, tuple) else index
        reach: dict[tuple[int, int], bool] = {}
        switched = {gpu: own for gpu, own in ends.items() if any(end.kind == links.SWITCH for end in own)}
        for a, b in links.pairs(switched):
            status = self._answer(
                f"{self.gpus[a].name} and {self.gpus[b].name}",
                "NVLink reach",
                lambda a=a, b=b: pynvml.nvmlDeviceGetP2PStatus(self._handles[a], self._handles[b], caps),  # type: ignore[misc]
            )
            reach[a, b] = status == 0
            if status is None:
                self.unlinked |= {self.gpus[a].uuid, self.gpus[b].uuid}
        return reach

    def _answer[T](self, name: str, what: str, call: Callable[[], T]) -> T | None:
        """Return the answer; None, and a problem more, where there is none."""
        try:
            with calls.named(name, what):
                return call()
        except mig_instances.HardwareError as error:
            self.problems.append(str(error))
            return None

    def agree(self, host_mib: int = 0) -> None:
        """Publish GPUs of one product as one model, since users ask for products.

        They may differ in memory, as where error correction is off on one of them; all count as the smallest then. What
        one of them does not say, the others say for it: branches before 550 have the MIG table of GPUs in MIG mode alone.
        A product without memory of its own, as the GB10, has the host's.
        """
        for name in {gpu.model.name for gpu in self.gpus}:
            same = [gpu for gpu in self.gpus if gpu.model.name == name]
            model = _common([gpu.model for gpu in same])
            if not model.memory_mib:
                known = gpu_models.nvml_model_or_placeholder(self.facts[same[0].uuid].product).memory_mib
                model = replace(model, memory_mib=known or (host_mib if same[0].uuid in self._without_memory else 0))
            larger = [gpu.name for gpu in same if gpu.model.memory_mib > model.memory_mib]
            if larger:
                self.problems.append(
                    f"{', '.join(larger)}: published as the {name} with {model.memory_mib} MiB that others here are; set"
                    " error correction and MIG alike on all of them"
                )
            for gpu in same:
                self.gpus[gpu.index] = replace(gpu, model=model)


def _common(models: list[devices.GpuModel]) -> devices.GpuModel:
    """Return one model with the smallest memory, the longest MIG table and every fact that some of them have."""
    widest = max(models, key=lambda model: len(model.mig))
    return replace(
        widest,
        memory_mib=min((model.memory_mib for model in models if model.memory_mib), default=0),
        architecture=next((model.architecture for model in models if model.architecture), ""),
        brand=next((model.brand for model in models if model.brand != UNKNOWN_BRAND), UNKNOWN_BRAND),
        compute_capability=next((model.compute_capability for model in models if model.compute_capability), ""),
    )


def _or[T](value: T | None, default: T) -> T:
    return default if value is None else value


def _product(root: roots.Root, answers: calls.Answers, bus_id: str) -> str:
    """Return the product's name; the kernel has it too."""
    name = answers.ask("nvmlDeviceGetName")
    if name is not None:
        return calls.text(name)
    information = roots.text(root.at("proc/driver/nvidia/gpus", bus_id, "information"))
    line = re.search(r"^Model:\s*(.+)$", information, re.MULTILINE)
    return line[1].strip() if line else "GPU"


def _in_mig_mode(answers: calls.Answers, old: devices.Gpu | None) -> bool:
    """Return the mode now; where it cannot be read, a GPU that may have MIG devices is in it."""
    modes = answers.ask("nvmlDeviceGetMigMode")
    if modes is not None:
        return bool(modes[0])
    count = answers.ask("nvmlDeviceGetMaxMigDeviceCount")
    return count > 0 if count is not None else old is not None and old.mig_enabled


def _addressing(old: devices.Gpu | None) -> str:
    return old.addressing_mode if old else ""


def _model(answers: calls.Answers, product: str, old: devices.GpuModel | None) -> devices.GpuModel:
    """Return the product; what the GPU has goes before what we know of it."""
    known = gpu_models.nvml_model_or_placeholder(device_attributes.truncate_attribute_text(product))
    memory = answers.ask("nvmlDeviceGetMemoryInfo")
    major, minor = answers.ask("nvmlDeviceGetCudaComputeCapability") or (0, 0)
    profiles = answers.call(PLACEMENTS, lambda: mig.profiles(answers.handle))
    if not profiles:
        profiles = old.mig if old else ()
    brand = BRANDS.get(answers.ask("nvmlDeviceGetBrand") or 0)
    old_memory_mib = old.memory_mib if old else 0
    old_capability = old.compute_capability if old else ""
    return devices.GpuModel(
        known.name,
        ARCHITECTURES.get(answers.ask("nvmlDeviceGetArchitecture") or 0, known.architecture),
        int(memory.total) >> 20 if memory else old_memory_mib,
        max((profile.compute for profile in profiles), default=0),
        profiles,
        brand or (old.brand if old else UNKNOWN_BRAND),
        f"{major}.{minor}.0" if major else old_capability,
    )


def _ends(handle: Any) -> tuple[tuple[links.Link, ...], links.Ports]:
    """Return the active NVLinks of a GPU, and all its ports."""
    active, inactive = states(handle)
    ends = tuple(_end(handle, number) for number in sorted(active))
    return ends, links.Ports(active, inactive, {end.number: (end.kind, end.remote) for end in ends})


def states(handle: Any) -> tuple[frozenset[int], frozenset[int]]:
    """Return the numbers of the active and the inactive NVLink ports; raises `NVMLError` where they cannot be read."""
    active: set[int] = set()
    inactive: set[int] = set()
    for number in range(links.MAX_LINKS):
        try:
            state = pynvml.nvmlDeviceGetNvLinkState(handle, number)
        except pynvml.NVMLError as error:
            if error.value == pynvml.NVML_ERROR_INVALID_ARGUMENT:  # the number after the last port
                break
            if error.value in calls.UNAVAILABLE:
                continue
            raise
        (active if state else inactive).add(number)
    return frozenset(active), frozenset(inactive)


def _end(handle: Any, number: int) -> links.Link:
    """Return where an active link leads: to a switch, where a virtual machine does not see its other end."""
    kind = _visible(lambda: pynvml.nvmlDeviceGetNvLinkRemoteDeviceType(handle, number), UNKNOWN_END)
    bus_id = _visible(lambda: calls.text(pynvml.nvmlDeviceGetNvLinkRemotePciInfo(handle, number).busId), "")
    remote = sysfs.address(bus_id)
    remote = "" if remote == NO_ADDRESS else remote
    if kind == UNKNOWN_END or (kind == links.GPU and not remote):
        kind = links.SWITCH
    return links.Link(kind, remote, _gbps(handle, number), number)


def _visible[T](call: Callable[[], T], default: T) -> T:
    """Return a fact about the other end of a link, or a default where there is none; raises other `NVMLError`s."""
    try:
        return call()
    except pynvml.NVMLError as error:
        if error.value not in calls.UNAVAILABLE:
            raise
        return default


def _gbps(handle: Any, number: int) -> float:
    """Return the speed of a link; where it cannot be read, that of its version."""
    values: Any = calls.optional(
        lambda: pynvml.nvmlDeviceGetFieldValues(handle, [(pynvml.NVML_FI_DEV_NVLINK_GET_SPEED, number)]), ()
    )
    for value in values:
        if value.nvmlReturn == pynvml.NVML_SUCCESS and value.value.uiVal:
            return float(value.value.uiVal) / 1000
    return links.GBPS.get(calls.optional(lambda: pynvml.nvmlDeviceGetNvLinkVersion(handle, number), 0), 25.0)
