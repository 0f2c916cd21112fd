"""Decides whether Muster or kube-scheduler allocates a claim, and accounts for the devices of other DRA drivers.

kube-scheduler allocates a claim of another driver (an IMEX channel, or the NIC of a pod without GPUs) on the node that
the pod is pinned to. So Muster uses only nodes that publish such devices, and places no more pods on a node than
its devices can serve.

A claim is allocated once and as a whole. If it requests Muster's devices together with those of other drivers, Muster
allocates all of them; see `named_devices`. `joined_claims` adds the separate claims of a pod with GPUs.
"""

import contextlib
import functools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import cast

from scheduler.core.model import causes, node_constraints, quantities, requests
from scheduler.core.model.resource_slices import vendors
from scheduler.inputs.claims import device_catalog, needs, passthrough_requests
from scheduler.inputs.claims.other_drivers import device_shares
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import claims, device_classes, node_selection

type Specs = Mapping[str, claims.Spec]
type Classes = Mapping[str, device_classes.DeviceClass]

TOO_FEW = "nodes that publish too few devices of class "
"""The prefix of the message that explains why such nodes are excluded for a pod."""


def planned(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> bool | None:
    """Return whether Muster allocates the request's devices, or None if its class is missing or cannot be evaluated."""
    if request.device_class not in classes:
        return None
    selectors = device_classes.selectors_of(request, classes)
    named = _named(catalog.drivers, selectors)
    has_reader = not named.isdisjoint(vendors.WITH_OWN_READER)
    is_passthrough = has_reader and passthrough_requests.are_meant(selectors)
    if has_reader and not is_passthrough:
        return not catalog.is_for_others(selectors)
    if not named and _named(tuple(vendors.NICS), selectors):
        return False
    try:
        if any(catalog.unattached(catalog.match(device_catalog.DeviceFilter(selectors)))):
            return True
    except device_catalog.SelectorError:
        if not named:
            return None
    if is_passthrough or not named:
        return False
    # Muster plans only whole devices of these drivers. If no other device matches either, assume that the whole devices
    # are not published yet.
    return not supply(kind_of(request), classes, catalog).each


@functools.lru_cache(maxsize=1024)
def _named(drivers: tuple[str, ...], selectors: tuple[str, ...]) -> frozenset[str]:
    return frozenset(driver for driver in drivers if any(driver in text for text in selectors))


def split(specs: Specs, classes: Classes, catalog: device_catalog.Catalog) -> tuple[Specs, Specs]:
    """Split claims into those that only Muster can allocate and those that kube-scheduler can.

    Raises
    ------
    RequestError
        One claim mixes Muster's devices with devices that it cannot allocate.
    """
    own: dict[str, claims.Spec] = {}
    left: dict[str, claims.Spec] = {}
    for name, spec in specs.items():
        asked = [
            choice for request in spec.requests for choice in request.alternatives or (request,) if not choice.admin
        ]
        foreign = [choice for choice in asked if planned(choice, classes, catalog) is False]
        if foreign and len(foreign) == len(asked):
            left[name] = spec
            continue
        own[name] = spec
        for request in foreign:
            if what := _beyond_limits(request, classes, catalog):
                problem = f"Muster allocates a claim as a whole, and cannot allocate {what}; request these in a separate claim"
                raise needs.RequestError(needs.place(name, request.name), problem)
        others = [each for each in foreign if catalog.is_for_others(device_classes.selectors_of(each, classes))]
        if others and all(any(each in others for each in r.alternatives or (r,)) for r in spec.requests):
            problem = (
                "Muster allocates another driver's devices only together with a GPU or NIC, and this firstAvailable may "
                "leave the claim without one; keep only the alternatives of one driver"
            )
            raise needs.RequestError(needs.place(name, others[0].name), problem)
    return own, left


def _beyond_limits(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> str:
    """Describe the devices of a request for another driver, if some exist and Muster can allocate none of them."""
    selectors = device_classes.selectors_of(request, classes)
    with contextlib.suppress(device_catalog.SelectorError):
        if catalog.match(device_catalog.DeviceFilter(selectors)).most or catalog.match_others(selectors):
            return ""
    groups = supply(kind_of(request), classes, catalog).groups
    if not groups:
        return ""
    if (driver := groups[0].devices[0].driver) in catalog.drivers:
        return f"those devices of {driver} that it does not plan as GPUs"
    if driver in vendors.NICS:
        return f"NICs of {driver} that are not on a node whose GPUs have a DRA driver"
    return (
        f"devices of {driver} that belong to no single node, or whose shared counters have groups or variable amounts"
    )


@dataclass(frozen=True, slots=True)
class Limits:
    """The placement constraints that follow from a pod's claims for other drivers' devices.

    Attributes
    ----------
    closed : tuple of Requirement
        For each device class, a requirement that excludes the nodes with too few devices.
    most : int
        The maximum number of such pods per node, or 0 for no limit.
    resources : tuple of (str, int)
        The node-local devices that the pod uses, as sorted countable resources, so that other gangs cannot count on
        them.
    """

    closed: tuple[node_constraints.Requirement, ...] = ()
    most: int = 0
    resources: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class DeviceKind:
    """The fields of a device request that determine which devices match it."""

    device_class: str
    selectors: tuple[str, ...] = ()
    tolerations: tuple[node_constraints.Toleration, ...] = ()
    capacity: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Supply:
    """The devices of other drivers that match a kind of request.

    Attributes
    ----------
    counts : mapping of node to int
        `device_catalog.MANY` means enough for any number of pods. The mapping is empty if only kube-scheduler can
        evaluate the request.
    devices : mapping of node to set of (driver, device)
    groups : tuple of ForeignDevices
        The groups that contain matching devices.
    each : int
        The largest count on any node, including tainted devices.
    resource : str
        The resource name under which the decision machine counts the devices, or "" if it does not.
    tainted : bool
        Whether untolerated taints exclude some devices.
    divided : tuple of SharedDevice
        The devices that have consumable capacity, or are shared and consume counters.
    able : mapping of node to int, or None
        How many devices could serve the request if they were free. None unless all are in `divided`.
    shares : tuple of Shares
        In that case, the amounts that the decision machine counts instead of `resource`.
    """

    counts: Mapping[str, int]
    devices: Mapping[str, frozenset[tuple[str, str]]]
    groups: tuple[device_catalog.ForeignDevices, ...] = ()
    each: int = 0
    resource: str = ""
    tainted: bool = False
    divided: tuple[device_shares.SharedDevice, ...] = ()
    able: Mapping[str, int] | None = None
    shares: tuple[device_shares.Shares, ...] = ()


def kind_of(request: claims.Request) -> DeviceKind:
    """Return the class, selectors, tolerations and capacity of a request without alternatives, as a hashable key."""
    tolerations = node_selection.device_tolerations(request.tolerations)
    return DeviceKind(request.device_class, request.selectors, tolerations, request.capacity)


def limits(specs: Specs, classes: Classes, catalog: device_catalog.Catalog) -> Limits:
    """Translate a pod's claims for other drivers' devices into excluded nodes, a pod limit per node, and resources.

    Devices that belong to no node, or are shared without a capacity, serve any number of pods on the nodes that can use
    them.
    """
    wanted: Counter[tuple[DeviceKind, bool]] = Counter()
    closed: list[node_constraints.Requirement] = []
    resources = Counter[str]()
    for request in (request for spec in specs.values() for request in spec.requests):
        if request.alternatives:
            each = (
                _lacking(supply(kind_of(option), classes, catalog), option.count) for option in request.alternatives
            )
            closed += _closed(
                set.intersection(*each), " or ".join(option.device_class for option in request.alternatives)
            )
        elif request.admin:
            continue
        elif (there := supply(kind_of(request), classes, catalog)).able is not None:
            # Each share must be on a different device.
            lacking = {node for node in there.counts if there.able.get(node, 0) < request.count}
            closed += _closed(lacking, request.device_class, there.tainted)
            resources.update({shares.resource: shares.takes * request.count for shares in there.shares})
        else:
            wanted[kind_of(request), request.mode == "All"] += request.count
    most = 0
    for (kind, every), number in wanted.items():
        there, count = supply(kind, classes, catalog), 1 if every else number
        closed += _closed(_lacking(there, count), kind.device_class, there.tainted)
        numbers = {devices for devices in there.counts.values() if count <= devices < device_catalog.MANY}
        counted = bool(there.resource) and (not every or numbers == {there.each})
        if numbers:
            per_node = max(numbers) if counted else min(numbers)
            capacity = 1 if every else per_node // count
            most = min(capacity, most or capacity)
        if counted:
            resources[there.resource] += there.each if every else number
    return Limits(tuple(closed), most, tuple(sorted(resources.items())))


def limits_with_tied(
    specs: Specs, tied: Sequence[claims.Request], classes: Classes, catalog: device_catalog.Catalog
) -> Limits:
    """Return the `limits` of a pod that also has requests for other drivers' devices in claims that Muster allocates.

    Its rules choose those devices exactly. They also count against their class, which pods with separate claims draw on
    before kube-scheduler has chosen a device. That count ignores selectors, so that any eviction frees it.
    """
    plain = tuple(
        replace(each, selectors=(), mode="ExactCount", count=1 if each.mode == "All" else each.count) for each in tied
    )
    exact, counted = (limits({**specs, "": claims.Spec(tuple(own))}, classes, catalog) for own in (tied, plain))
    return replace(exact, resources=counted.resources)


def _lacking(there: Supply, count: int) -> set[str]:
    return {node for node, devices in there.counts.items() if devices < count}


def _closed(names: set[str], name: str, tainted: bool = False) -> Iterator[node_constraints.Requirement]:
    """Yield a requirement that excludes the nodes `names` for lacking devices of the class `name`, if there are any."""
    if names:
        why = f"{TOO_FEW}{name}{' without a taint' if tainted else ''}"
        yield node_constraints.build_excluded_nodes_requirement(sorted(names), why, causes.Source.OTHER_DEVICES)


def supply(kind: DeviceKind, classes: Classes, catalog: device_catalog.Catalog) -> Supply:
    """Return the devices of other drivers that suit a class, a request's own selectors and its tolerations."""
    selectors = device_classes.selectors_of(kind, classes)
    if (selectors, kind) not in catalog.supplies:
        try:
            catalog.supplies[selectors, kind] = _supply(kind, selectors, classes, catalog)
        except budgets.OverBudget:  # as for any selector that Muster cannot evaluate
            catalog.supplies[selectors, kind] = Supply({}, {})
    return cast(Supply, catalog.supplies[selectors, kind])


def _supply(kind: DeviceKind, selectors: tuple[str, ...], classes: Classes, catalog: device_catalog.Catalog) -> Supply:
    counts, published, unclear = dict.fromkeys(catalog.nodes, 0), Counter[str](), False
    devices: dict[str, frozenset[tuple[str, str]]] = {}
    groups, asker = [], node_constraints.NodeConstraints(tolerations=kind.tolerations)
    try:
        asked = [(name, quantities.parse(amount)) for name, amount in kind.capacity]
    except quantities.QuantityError:
        return Supply({}, {})
    divided: list[device_shares.SharedDevice] = []
    whole = narrowed = False
    budget = catalog.budget()
    for group in catalog.foreign:
        answers = [_suits(selectors, device, budget) for device in group.devices]
        unclear |= None in answers
        selected = [device for device, suits in zip(group.devices, answers, strict=True) if suits]
        suiting = [each for each in selected if each.name in group.divided or device_catalog.has_capacity(each, asked)]
        narrowed |= len(suiting) < len(selected)
        barred = {name for name, taint in group.taints if not asker.tolerates([(taint.key, taint.value, taint.effect)])}
        usable = [device for device in suiting if device.name not in barred]
        shared = any(group.remote or device.multiple for device in usable)
        names = frozenset((device.driver, device.name) for device in usable)
        groups += [group] if usable else []
        whole |= any(device.name not in group.divided for device in suiting)
        divided += _divided(group, suiting, barred)
        for node in group.nodes if suiting else ():
            counts[node] = counts.get(node, 0) + (device_catalog.MANY if shared else len(usable))
            published[node] += device_catalog.MANY if shared else len(suiting)
            devices[node] = devices[node] | names if node in devices else names
    if unclear and not published:
        return Supply({}, {})
    each = max(published.values(), default=0)
    tolerated = (f"toleration of {toleration.key or 'any taint'}" for toleration in kind.tolerations)
    least = (f"at least {amount} {name}" for name, amount in kind.capacity if narrowed)
    called = " with ".join((kind.device_class, *kind.selectors, *tolerated, *least))
    resource = requests.device_class_resource_name(called, each) if 0 < each < device_catalog.MANY else ""
    tainted = any(counts[node] < number for node, number in published.items())
    there = Supply(counts, devices, tuple(groups), each, resource, tainted, tuple(divided))
    if whole or not divided:
        return there
    plain = DeviceKind(kind.device_class)
    every = there.divided if kind == plain else supply(plain, classes, catalog).divided
    capacities = device_shares.of_capacities(kind.device_class, every, divided, asked)
    # On a subset of the class's devices, count only requests of this kind. No eviction would free what other pods hold
    # under another resource name.
    own = device_shares.of_capacities(called, divided, divided, asked) if len(divided) < len(every) else ()
    shares = (
        *capacities,
        *(replace(each, names={}) for each in own),
        *device_shares.of_counters(called, divided),
    )
    return replace(there, able=device_shares.able(divided, asked), shares=shares)


def _divided(
    group: device_catalog.ForeignDevices, suiting: Sequence[cel_device.Device], barred: set[str]
) -> Iterator[device_shares.SharedDevice]:
    for device in (device for device in suiting if device.name in group.divided):
        name, usable = (device.driver, device.name), device.name not in barred
        yield device_shares.SharedDevice(
            name, group.divided[device.name], group.nodes, usable, device.name in group.counted
        )


def _suits(selectors: tuple[str, ...], device: cel_device.Device, budget: budgets.Budget) -> bool | None:
    """Return whether a device matches all CEL selectors, or None if Muster cannot evaluate them."""
    try:
        return all(budget.holds(text, device) for text in selectors)
    except cel_device.CelError:
        return None
