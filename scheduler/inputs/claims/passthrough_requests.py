"""Recognises requests for NVIDIA's VFIO passthrough GPUs for virtual machines, which kube-scheduler allocates.

The driver withdraws a passthrough device while a container uses its GPU, so the published devices cannot reveal what a
request selects. The selectors are evaluated on a sample device of each type instead. A sample has that type's attribute
names, but no values except the type.

References
----------
kubernetes-sigs/dra-driver-nvidia-gpu, cmd/gpu-kubelet-plugin: the attributes and capacities of each type.
"""

import enum
import functools
from collections.abc import Iterator, Mapping

from scheduler.core.model import devices
from scheduler.core.model.resource_slices import muster_reader, nvidia_reader
from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import claims, device_classes

type Specs = Mapping[str, claims.Spec]
type Classes = Mapping[str, device_classes.DeviceClass]

VFIO = "vfio"

UNKNOWN: Mapping[str, str] = {}
"""A placeholder for an attribute or capacity without a value. Reading it is an error."""

OF_GPUS = "uuid productName brand architecture cudaComputeCapability driverVersion cudaDriverVersion addressingMode"

FIELDS = {
    "gpu": (OF_GPUS, "memory"),
    "mig": (
        f"{OF_GPUS} profile parentUUID",
        "memory multiprocessors copyEngines decoders encoders jpegEngines ofaEngines",
    ),
    VFIO: ("uuid productName deviceID vendorID numa iommuFDEnabled", "addressableMemory"),
}
"""Names of the attributes and of the capacities, by type of device."""


class Answer(enum.IntEnum):
    """Whether selectors can match a sample device.

    `LACKING` means that they read a field which the sample lacks, but which a later driver release may publish.
    """

    NO = 0
    LACKING = 1
    MAYBE = 2


@functools.lru_cache(maxsize=1024)
def are_meant(selectors: tuple[str, ...]) -> bool:
    """Return whether the selectors request NVIDIA's VFIO passthrough GPUs rather than its GPUs or MIG partitions."""
    return _answer(selectors, VFIO) > max(_answer(selectors, kind) for kind in FIELDS if kind != VFIO)


def check_apart(planned: Specs, left: Specs, classes: Classes, catalog: device_catalog.Catalog) -> None:
    """Raise `RequestError` if a pod's passthrough request could get a GPU that Muster allocates to the same pod.

    kube-scheduler sees the two devices of one GPU as unrelated, and the driver prepares only one of them.
    """
    for where, passed in (each for each in _asked(left, classes) if are_meant(each[1])):
        for other, selectors in _asked(planned, classes):
            if any(_answer(passed, VFIO, bus) for bus in _addresses(selectors, catalog)):
                raise needs.RequestError(
                    where,
                    f"may get the same GPU as {other}, since kube-scheduler chooses GPUs for virtual machines by itself; "
                    f"select different GPUs in the two by {muster_reader.STANDARD_BUS}",
                )


def _asked(specs: Specs, classes: Classes) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield a name for messages and the selectors of each request or alternative, except those for admin access."""
    for name, spec in specs.items():
        for request in spec.requests:
            options = (
                option
                for option in request.alternatives or (request,)
                if not option.admin and option.device_class in classes
            )
            yield from (
                (needs.place(name, option.name), device_classes.selectors_of(option, classes)) for option in options
            )


def _addresses(selectors: tuple[str, ...], catalog: device_catalog.Catalog) -> set[str]:
    """Return the PCI addresses of NVIDIA's whole GPUs that selectors choose; "" for one that has none."""
    try:
        match = catalog.match(device_catalog.DeviceFilter(selectors))
    except device_catalog.SelectorError:
        return set()  # The invalid selector is reported elsewhere.
    own = (
        each for each in zip(catalog.device_sets, match.devices, strict=True) if each[0].driver == nvidia_reader.DRIVER
    )
    chosen = (device_set.devices[name].real for device_set, names in own for name in names)
    return {device.pci_bus_id for device in chosen if isinstance(device, devices.Gpu)}


def _answer(selectors: tuple[str, ...], kind: str, bus: str = "") -> Answer:
    try:
        return on_sample(selectors, kind, budgets.Budget(), bus)
    except budgets.OverBudget:
        return Answer.MAYBE


def on_sample(selectors: tuple[str, ...], kind: str, budget: budgets.Budget, bus: str = "") -> Answer:
    """Evaluate selectors on a sample NVIDIA device of type `kind`, optionally with the PCI address `bus`."""
    named, capacities = (dict.fromkeys(names.split(), UNKNOWN) for names in FIELDS[kind])
    known = {"type": {"string": kind}, muster_reader.STANDARD_BUS: {"string": bus} if bus else UNKNOWN}
    attributes = {**named, muster_reader.STANDARD_ROOT: UNKNOWN, **known}
    sample = cel_device.device(nvidia_reader.DRIVER, {"name": kind, "attributes": attributes, "capacity": capacities})
    return min((_evaluate(text, sample, budget) for text in selectors), default=Answer.MAYBE)


def _evaluate(text: str, sample: cel_device.Device, budget: budgets.Budget) -> Answer:
    try:
        return Answer.MAYBE if budget.holds(text, sample) else Answer.NO
    except cel_device.MissingField:
        return Answer.LACKING
    except cel_device.CelError:  # The result depends on a value that the sample lacks.
        return Answer.MAYBE
