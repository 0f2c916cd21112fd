"""Whose devices a claim asks for: those that Muster plans, or another driver's, which kube-scheduler allocates.

A claim of another driver beside ours (an IMEX channel, a NIC of dranet) is left to kube-scheduler on the node that the pod is
pinned to. The plan takes only nodes that publish such devices, and puts no more pods on a node than these suffice for.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from scheduler.kube.device_requests import cel, cel_device, device_catalog, needs
from scheduler.kube.objects import claims, device_classes
from scheduler.model import node_admission, requests

Specs = Mapping[str, claims.Spec]
Classes = Mapping[str, device_classes.DeviceClass]


def planned(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> bool | None:
    """Return whether a request is for devices that Muster plans; None while its class is not known, or not understood."""
    device_class = classes.get(request.device_class)
    if device_class is None:
        return None
    selectors = (*device_class.selectors, *request.selectors)
    if any(driver in text for driver in catalog.drivers for text in selectors):
        return True
    try:
        return catalog.match(device_catalog.DeviceFilter(selectors)).most > 0
    except device_catalog.SelectorError:
        return None


def split(specs: Specs, classes: Classes, catalog: device_catalog.Catalog) -> tuple[Specs, Specs]:
    """Return the claims that Muster plans, and those that it leaves to kube-scheduler.

    Raises
    ------
    RequestError
        One claim asks for devices of both.
    """
    left: dict[str, claims.Spec] = {}
    for name, spec in specs.items():
        asked = [
            choice for request in spec.requests for choice in request.alternatives or (request,) if not choice.admin
        ]
        foreign = [choice for choice in asked if planned(choice, classes, catalog) is False]
        if foreign and len(foreign) == len(asked):
            left[name] = spec
        elif foreign:
            ours = next(choice for choice in asked if choice not in foreign)
            raise needs.RequestError(
                f"claim {name}",
                f"request {ours.name} is for devices that Muster plans and request {foreign[0].name} for those of another "
                "driver; a claim is allocated whole, by one scheduler: use a claim for each driver",
            )
    return {name: spec for name, spec in specs.items() if name not in left}, left


@dataclass(frozen=True, slots=True)
class Limits:
    """Where the devices of other drivers suffice for a pod.

    Attributes
    ----------
    closed : tuple of Requirement
        Nodes that lack such devices, by their class.
    most : int
        How many pods of its kind every other node can have, 0 for any.
    resources : tuple of (str, int)
        The devices that it takes where all nodes have equally many: so many are left to the pods of other gangs. Sorted.
    """

    closed: tuple[node_admission.Requirement, ...] = ()
    most: int = 0
    resources: tuple[tuple[str, int], ...] = ()


def limits(specs: Specs, classes: Classes, catalog: device_catalog.Catalog) -> Limits:
    """Return where a pod finds what its claims ask of other drivers.

    Devices that belong to no node, or can be shared, suffice for any number of pods on the nodes that can use them.
    """
    wanted: Counter[tuple[str, tuple[str, ...], bool]] = Counter()
    for request in (request for spec in specs.values() for request in spec.requests):
        if not (request.alternatives or request.admin):
            wanted[request.device_class, request.selectors, request.mode == "All"] += request.count
    closed: list[node_admission.Requirement] = []
    most, resources = 0, Counter[str]()
    for (name, selectors, every), number in wanted.items():
        counts = dict(_counts(name, selectors, classes, catalog))
        count = 1 if every else number
        if lacking := tuple(sorted(node for node, devices in counts.items() if devices < count)):
            why = f"too few devices of class {name} are published for the node"
            closed.append(node_admission.Requirement(node_admission.NAME, "NotIn", lacking, field=True, passing=why))
        rooms = {_room(devices, count, every) for devices in counts.values() if count <= devices < device_catalog.MANY}
        most = min(rooms | {most or device_catalog.MANY}) if rooms else most
        numbers = {devices for devices in counts.values() if devices}
        if len(numbers) == 1 and (each := numbers.pop()) < device_catalog.MANY:
            called = " with ".join((name, *selectors))
            resources[requests.devices_of_class(called, each)] += each if every else number
    return Limits(tuple(closed), most, tuple(sorted(resources.items())))


def _room(devices: int, count: int, every: bool) -> int:
    """Return how many pods some devices are for; one that asks for all of a node leaves none to others."""
    return 1 if every else devices // count


def _counts(
    name: str, own: tuple[str, ...], classes: Classes, catalog: device_catalog.Catalog
) -> Iterator[tuple[str, int]]:
    """Yield every node with the number of other drivers' devices on it that suit a class and a request's own selectors."""
    device_class = classes.get(name)
    selectors = (*(device_class.selectors if device_class else ()), *own)
    count_by_node, unclear = dict.fromkeys(catalog.nodes, 0), False
    for group in catalog.foreign:
        answers = [_suits(selectors, device) for device in group.devices]
        unclear |= None in answers
        suiting = [device for device, suits in zip(group.devices, answers, strict=True) if suits]
        shared = any(group.remote or device.multiple for device in suiting)
        count = device_catalog.MANY if shared else len(suiting)
        for node in group.nodes:
            count_by_node[node] = count_by_node.get(node, 0) + count
    if any(count_by_node.values()) or not unclear:  # else it is kube-scheduler's to judge
        yield from count_by_node.items()


def _suits(selectors: tuple[str, ...], device: cel_device.Device) -> bool | None:
    """Return whether a device suits, None where that can't be evaluated here."""
    try:
        return all(cel.compile_expression(text).holds(device) for text in selectors)
    except cel_device.CelError:
        return None
