"""Translates the `matchAttribute` and `distinctAttribute` constraints of claims into constraints for the engine.

A constraint that every possible choice of devices satisfies is dropped. The engine enforces the others, for the
attributes that it supports. `gpu_layouts` handles constraints on only some of a pod's GPUs, and `outer_constraints` those
that enclose a constraint of another scope.
"""

import itertools
from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.model import reasons, requests
from scheduler.core.model.claims import DRIVER
from scheduler.core.model.devices import WHOLE_GPU_MILLI
from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.objects import claims, device_classes, node_devices, resource_slices

PLANNED = {
    "numaNode": "numa",
    "parentUUID": "gpu",
    "pcieRoot": "pcie_root",
    "productName": "model",
    f"{DRIVER}/nvlinkIsland": "nvlink_island",
    f"{DRIVER}/nvlinkPair": "nvlink_pair",
    f"{DRIVER}/pcieSwitch": "pcie_switch",
    f"{DRIVER}/rail": "rail",
}
"""Maps each supported ResourceSlice attribute to its name in `requests.DEVICE_ATTRIBUTES`.

A name without a domain means the same for all drivers.
"""

type Devices = tuple[str, bool, int, int]
"""A constraint's attribute, whether it is a distinct constraint, and the numbers of GPUs and NICs that it covers."""


@dataclass(frozen=True, slots=True)
class Narrowing:
    """A claim constraint that actually restricts the choice of devices, with the device requests that it covers."""

    claim: str
    constraint: Mapping[str, Any]
    concerned: tuple[needs.Need, ...]

    @property
    def attribute(self) -> str:
        """Return the published name of the attribute."""
        return _attribute(self.constraint)

    @property
    def distinct(self) -> bool:
        """Return whether this is a `distinctAttribute` constraint."""
        return bool(self.constraint.get("distinctAttribute"))

    @property
    def scope(self) -> tuple[int, int]:
        """Return the numbers of GPUs and of NICs that the constraint covers."""
        return _counts(self.concerned)


def of(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> tuple[requests.DeviceConstraint, ...]:
    """Translate the `matchAttribute` and `distinctAttribute` constraints of a pod's claims for the placement engine.

    Raises
    ------
    RequestError
        A constraint uses an unsupported attribute, or covers only some of the pod's NICs or partitions.
    """
    every = _narrowing(specs, wanted, catalog)
    elsewhere = *_apart(every, wanted), *_outer(every, wanted)
    sets = Counter(_devices(each) for each in every if each not in elsewhere)
    gpus, nics = _counts(wanted)
    for (attribute, distinct, some_gpus, some_nics), count in sets.items():
        if (some_gpus and some_gpus * count != gpus) or (some_nics and some_nics * count != nics):
            raise needs.RequestError(
                f"claims {', '.join(specs)}: constraints on {attribute}",
                f"are for {some_gpus * count} of the pod's {gpus} GPUs and {some_nics * count} of its "
                f"{reasons.format_count(nics, 'NIC')}: Muster "
                "plans equal groups of all of them; write the constraint for every device, or use two pods",
            )
        if distinct and count > 1:
            raise needs.RequestError(
                f"claims {', '.join(specs)}: constraints on {attribute}",
                "each claim requires distinct values separately: put the devices into one claim",
            )
    return tuple(
        sorted(
            requests.DeviceConstraint(attribute, distinct, some_gpus > 0, some_nics > 0, count)
            for (attribute, distinct, some_gpus, some_nics), count in sets.items()
        )
    )


def for_layouts(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> list[Narrowing]:
    """Return the claims' GPU constraints that the placement engine cannot enforce directly.

    `gpu_layouts` resolves them by listing the valid assignments of requests to GPUs.
    """
    return _apart(_narrowing(specs, wanted, catalog), wanted)


def outer(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> list[Narrowing]:
    """Return the match constraints that `outer_constraints` resolves, because the engine enforces only one scope."""
    return _outer(_narrowing(specs, wanted, catalog), wanted)


def _outer(every: Sequence[Narrowing], wanted: Sequence[needs.Need]) -> list[Narrowing]:
    """Return the match constraints on all GPUs or all NICs whose scope is not the one that the engine gets.

    The engine gets the distinct constraints and those on sets of devices, or else the constraints with the widest scope.
    """
    apart, (gpus, nics) = _apart(every, wanted), _counts(wanted)
    rest = [each for each in every if each not in apart]
    whole = [
        each
        for each in rest
        if _planned(each.attribute) and not each.distinct and each.scope in ((gpus, 0), (0, nics), (gpus, nics))
        if all(need.kind != "accelerator" for need in each.concerned)
    ]
    if len(whole) < len(rest):
        return whole
    return [each for each in whole if each.scope != max(other.scope for other in whole)]


def _counts(wanted: Sequence[needs.Need]) -> tuple[int, int]:
    """Return how many GPUs or partitions, and how many NICs, the requests are for."""
    gpus = sum(need.count for need in wanted if need.kind in ("gpu", "mig"))
    return gpus, sum(need.count for need in wanted if need.kind == "nic")


def _planned(attribute: str) -> str:
    """Return the engine's name for a published attribute, or "" if the engine does not know it."""
    return PLANNED.get(attribute) or PLANNED.get(attribute.rpartition("/")[2], "")


def on_suitable_nodes(
    specs: Mapping[str, claims.Spec], wanted: tuple[needs.Need, ...], catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...] | None:
    """Exclude the nodes whose counted cards could violate a constraint, because the engine does not choose among them.

    Return None if no node is left. Constraints that also cover other devices are left to `of`.
    """
    for name, spec in specs.items():
        for constraint in spec.constraints:
            concerned = [need for need in wanted if need.claim == name and concerns(constraint, need.request)]
            if not _are_counted(concerned):
                continue
            suits = _suits_by_node(constraint, concerned, catalog)
            if not any(suits.values()):
                return None
            unsuited = {node for node, does in suits.items() if not does}
            closed = replace(concerned[0], closed=tuple(sorted(unsuited.union(concerned[0].closed))))
            wanted = tuple(closed if need is concerned[0] else need for need in wanted)
    return wanted


def _are_counted(concerned: Sequence[needs.Need]) -> bool:
    return {need.kind for need in concerned} == {"accelerator"}


def _suits_by_node(
    constraint: Mapping[str, Any], concerned: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> dict[str, bool]:
    """Return, for each node that has the requested counted cards, whether every choice of them satisfies a constraint."""
    asked = sum((Counter(dict(need.cards)) for need in concerned), Counter[str]())
    closed = {node for need in concerned for node in need.closed}
    is_by_node = _attribute(constraint).rpartition("/")[2] in resource_slices.IDENTITIES
    suits: dict[str, bool] = {}
    for device_set, machines in zip(catalog.device_sets, catalog.machines, strict=True):
        cards = {name: each.sort for name, each in device_set.devices.items() if each.kind == "accelerator"}
        if not asked <= Counter(cards.values()):
            continue
        pairs = [
            pair
            for pair in itertools.combinations(cards, 2)
            if Counter(cards[name] for name in pair) <= asked  # These two can be chosen together.
        ]
        for alike in [(own,) for own in machines] if is_by_node else [machines]:
            does = all(fulfilled(constraint, device_set, alike[0], pair, 2) for pair in pairs)
            suits |= {own.topology.name: does for own in alike if own.topology.name not in closed}
    return suits


def _narrowing(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> list[Narrowing]:
    """Return the constraints that restrict the choice of devices. One that repeats another is left out."""
    every = (
        Narrowing(name, constraint, concerned)
        for name, spec in specs.items()
        for constraint in spec.constraints
        for concerned in (tuple(need for need in wanted if need.claim == name and concerns(constraint, need.request)),)
        if not _always(constraint, concerned, catalog)
    )
    return list({(each.claim, each.attribute, each.distinct, each.concerned): each for each in every}.values())


def _apart(every: Sequence[Narrowing], wanted: Sequence[needs.Need]) -> list[Narrowing]:
    """Return the GPU-only constraints that the placement engine cannot enforce.

    There are none unless one covers only some GPUs.
    """
    gpus = [need for need in wanted if need.kind in ("gpu", "mig")]
    if any(need.kind == "mig" or not need.claim for need in gpus):
        return []
    own = [each for each in every if _planned(each.attribute) and all(need.kind == "gpu" for need in each.concerned)]
    some = [each for each in own if len(each.concerned) < len(gpus)]
    if not some or (len(some) == len(every) and _are_equal_sets(some, gpus)):
        return []
    return [each for each in own if each.distinct or each in some]


def _are_equal_sets(some: Sequence[Narrowing], gpus: Sequence[needs.Need]) -> bool:
    """Return whether the match constraints split identical whole GPUs into equal-sized sets, the same for all attributes."""
    sets = {each.concerned for each in some}
    return (
        not any(each.distinct for each in some)
        and {(need.milli, need.models, need.closed) for need in gpus}
        == {(WHOLE_GPU_MILLI, gpus[0].models, gpus[0].closed)}
        and Counter(need for concerned in sets for need in concerned) == Counter(gpus)
        and len({sum(need.count for need in concerned) for concerned in sets}) == 1
        and len(some) == len({(each.attribute, each.concerned) for each in some})
        and set(Counter(each.attribute for each in some).values()) == {len(sets)}
    )


def with_attributes(
    name: str, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog
) -> claims.Spec:
    """Return the claim with added selectors that exclude devices lacking an attribute that its constraints use.

    Raises
    ------
    RequestError
        No matching device has the attribute, which is transient (`passing`), or it is one of the claim's derived
        attributes.
    """

    def with_alternatives(request: claims.Request) -> claims.Request:
        # Not a recursive closure: that reference cycle would keep outdated catalogs until a full collection.
        alternatives = tuple(narrowed(each, only=False) for each in request.alternatives)
        return replace(request, alternatives=alternatives) if alternatives else narrowed(request, only=True)

    def narrowed(request: claims.Request, only: bool) -> claims.Request:
        where, own = needs.place(name, request.name), classes.get(request.device_class)
        for attribute in filter(None, (_attribute(each) for each in spec.constraints if concerns(each, request.name))):
            if attribute in request.derived:
                problem = f"derivedAttributes {attribute}: can't be planned by Muster; use a published attribute"
                raise needs.RequestError(where, problem)
            has_it = _published(device_classes.selectors_of(request, classes), attribute, catalog) if own else set()
            if only and has_it == {False}:
                problem = f"none of the devices that match has {attribute}, which a constraint needs"
                raise needs.RequestError(where, problem, passing=True)
            if False in has_it:
                domain, _, short = attribute.rpartition("/")
                request = replace(
                    request, selectors=(*request.selectors, f"{short!r} in device.attributes[{domain!r}]")
                )
        return request

    return replace(spec, requests=tuple(map(with_alternatives, spec.requests))) if spec.constraints else spec


def _published(selectors: tuple[str, ...], attribute: str, catalog: device_catalog.Catalog) -> set[bool]:
    """Return a set with True if any matching device has the attribute, and with False if any lacks it."""
    try:
        match = catalog.match(device_catalog.DeviceFilter(selectors))
    except device_catalog.SelectorError:
        return set()  # `needs` reports the invalid selectors.
    domain, _, short = attribute.rpartition("/")
    return {
        short in device_set.devices[device].seen.attributes.get(domain or device_set.driver, {})
        for device_set, devices in zip(catalog.device_sets, match.devices, strict=True)
        for device in devices
    }


def missing_attributes(
    specs: Mapping[str, claims.Spec], catalog: device_catalog.Catalog, nodes: Container[str]
) -> list[str]:
    """Return the attributes that the claims' constraints use, and that no device of the `nodes` has."""
    there = [
        (device_set, own)
        for device_set, machines in zip(catalog.device_sets, catalog.machines, strict=True)
        for own in itertools.islice((each for each in machines if each.topology.name in nodes), 1)
    ]
    used = dict.fromkeys(_attribute(each) for spec in specs.values() for each in spec.constraints)
    return [
        attribute
        for attribute in used
        if there
        and all(
            value(device_set, own, name, attribute) is None for device_set, own in there for name in device_set.devices
        )
    ]


def _attribute(constraint: Mapping[str, Any]) -> str:
    return str(constraint.get("matchAttribute") or constraint.get("distinctAttribute") or "")


def on_one_gpu(specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need]) -> bool:
    """Return whether a pod's only GPU requests are for several MIG profiles, constrained to one `parentUUID`."""
    gpus = [need for need in wanted if need.kind in ("gpu", "mig")]
    if {need.kind for need in gpus} != {"mig"} or len({need.sort for need in gpus}) == 1:
        return False
    return any(
        all(need.claim == name and concerns(constraint, need.request) for need in gpus)
        for name, spec in specs.items()
        for constraint in spec.constraints
        if str(constraint.get("matchAttribute")).endswith("/parentUUID")
    )


def concerns(constraint: Mapping[str, Any], request: str) -> bool:
    """Return whether a claim constraint applies to the named request or subrequest."""
    named = constraint.get("requests") or ()
    return not named or request in named or request.partition("/")[0] in named


def fulfilled(
    constraint: Mapping[str, Any],
    device_set: device_catalog.DeviceSet,
    own: node_devices.NodeDevices,
    devices: Sequence[str],
    total: int,
) -> bool:
    """Return whether every choice of `total` of a node's `devices` satisfies a claim constraint."""
    same, different = constraint.get("matchAttribute"), constraint.get("distinctAttribute")
    if not same and not different:
        return False
    values = [value(device_set, own, device, str(same or different)) for device in devices]
    if any(published is None for published in values):
        return False
    if total <= 1:
        return True
    pairs = ((a, b) for i, a in enumerate(values) for b in values[:i])
    return all(cel_device.same(a, b) is bool(same) for a, b in pairs)


def value(device_set: device_catalog.DeviceSet, own: node_devices.NodeDevices, device: str, attribute: str) -> Any:
    """Return the value of an attribute of a device of a node, None where it has none."""
    domain, _, short = attribute.rpartition("/")
    published = device_set.devices[device].seen.attributes.get(domain or device_set.driver, {}).get(short)
    if published is cel_device.IDENTITY:
        return own.identities.get((device, short))
    return None if published is cel_device.BROKEN else published


def _devices(rule: Narrowing) -> Devices:
    """Convert a claim constraint to ``(engine attribute, distinct, GPUs, NICs)``, or raise if it is unsupported."""
    planned = _planned(rule.attribute)
    if not planned or any(need.kind == "accelerator" for need in rule.concerned):
        known = ", ".join(sorted(name.rpartition("/")[2] for name in PLANNED))
        problem = f"it can't be planned by Muster, which chooses GPUs and NICs by {known}"
        if products := ", ".join(sorted({product for need in rule.concerned for product, _ in need.cards})):
            problem = f"Muster only counts the {products} cards beside a node's GPUs, and cannot choose among them"
        raise needs.RequestError(
            f"claim {rule.claim}: constraint on {rule.attribute or 'no attribute'}", f"{problem}; remove the constraint"
        )
    return planned, rule.distinct, *rule.scope


def _always(constraint: Mapping[str, Any], concerned: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether every possible choice of devices, on every node, satisfies a claim constraint."""
    if _are_counted(concerned):
        return all(_suits_by_node(constraint, concerned, catalog).values())
    attribute = _attribute(constraint)
    total = sum(need.count for need in concerned)
    possible = _possible(concerned, catalog, attribute)
    return not concerned or all(
        fulfilled(constraint, device_set, own, devices, total) for device_set, own, devices in possible
    )


def _possible(
    concerned: Sequence[needs.Need], catalog: device_catalog.Catalog, attribute: str
) -> Iterator[tuple[device_catalog.DeviceSet, node_devices.NodeDevices, list[str]]]:
    """Yield the nodes that have enough devices for each request in `concerned`, with the matching devices.

    Nodes with identical hardware (one `DeviceSet`) differ only in identity attributes, such as UUIDs. For any other
    attribute, one node represents its device set.
    """
    matches = [(catalog.match(need.wanted).devices, need.count) for need in concerned]
    single = attribute.rpartition("/")[2] not in resource_slices.IDENTITIES
    for row, device_set in enumerate(catalog.device_sets):
        if matches and all(len(devices[row]) >= count for devices, count in matches):
            suit = sorted({name for devices, _ in matches for name in devices[row]})
            for own in catalog.machines[row][:1] if single else catalog.machines[row]:
                yield device_set, own, suit
