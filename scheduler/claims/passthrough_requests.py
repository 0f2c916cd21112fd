"""Requests for NVIDIA's GPUs for virtual machines, which kube-scheduler allocates.

The driver withdraws such a device while a container has its GPU, so what is published can't say what a request means. Its
selectors are evaluated on a sample of each type of device instead. A sample has the names of that type's attributes, and
no values but the type.

References
----------
kubernetes-sigs/dra-driver-nvidia-gpu, cmd/gpu-kubelet-plugin: the attributes and capacities of each type.
"""

import enum
import functools
from collections.abc import Iterator, Mapping

from scheduler.claims import device_catalog, needs
from scheduler.claims.selectors import cel, cel_device
from scheduler.model import devices
from scheduler.model.resource_slices import muster_reader, nvidia_reader
from scheduler.objects import claims, device_classes

Specs = Mapping[str, claims.Spec]
Classes = Mapping[str, device_classes.DeviceClass]

VFIO = "vfio"

UNKNOWN: Mapping[str, str] = {}
"""An attribute or capacity without a value: to read it is an error."""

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
    """What selectors say of a sample. `LACKING`: they read what it does not have, which a later release may publish."""

    NO = 0
    LACKING = 1
    MAYBE = 2


@functools.lru_cache(maxsize=1024)
def are_meant(selectors: tuple[str, ...]) -> bool:
    """Return whether selectors ask for GPUs for virtual machines, and for no other device of the driver."""
    return _answer(selectors, VFIO) > max(_answer(selectors, kind) for kind in FIELDS if kind != VFIO)


def check_apart(planned: Specs, left: Specs, classes: Classes, catalog: device_catalog.Catalog) -> None:
    """Check that kube-scheduler can't pass a GPU through which Muster gives to the same pod.

    The two devices of a GPU look unrelated to it, and the driver prepares only one of them.

    Raises
    ------
    RequestError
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
    """Yield the name and the selectors of each request that takes devices, alternatives one by one."""
    for name, spec in specs.items():
        for request in spec.requests:
            ways = (way for way in request.alternatives or (request,) if not way.admin and way.device_class in classes)
            yield from ((needs.place(name, way.name), device_classes.selectors_of(way, classes)) for way in ways)


def _addresses(selectors: tuple[str, ...], catalog: device_catalog.Catalog) -> set[str]:
    """Return the PCI addresses of NVIDIA's whole GPUs that selectors choose; "" for one that has none."""
    try:
        match = catalog.match(device_catalog.DeviceFilter(selectors))
    except device_catalog.SelectorError:
        return set()  # the request is refused for that
    own = (each for each in zip(catalog.shapes, match.devices, strict=True) if each[0].driver == nvidia_reader.DRIVER)
    chosen = (shape.devices[name].real for shape, names in own for name in names)
    return {device.pci_bus_id for device in chosen if isinstance(device, devices.Gpu)}


def _answer(selectors: tuple[str, ...], kind: str, bus: str = "") -> Answer:
    """Return what selectors say of the devices of a type, or of those at a PCI address."""
    named, capacities = (dict.fromkeys(names.split(), UNKNOWN) for names in FIELDS[kind])
    known = {"type": {"string": kind}, muster_reader.STANDARD_BUS: {"string": bus} if bus else UNKNOWN}
    attributes = {**named, muster_reader.STANDARD_ROOT: UNKNOWN, **known}
    sample = cel_device.device(nvidia_reader.DRIVER, {"name": kind, "attributes": attributes, "capacity": capacities})
    return min((_said(text, sample) for text in selectors), default=Answer.MAYBE)


def _said(text: str, sample: cel_device.Device) -> Answer:
    try:
        return Answer.MAYBE if cel.compile_expression(text).holds(sample) else Answer.NO
    except cel_device.MissingField:
        return Answer.LACKING
    except cel_device.CelError:  # it depends on a value
        return Answer.MAYBE
