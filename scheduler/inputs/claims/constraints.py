"""The `matchAttribute` and `distinctAttribute` constraints of claims, by Kubernetes' rules.

Every attribute is a set of values: a list has several, and values of different types differ. A constraint that every
possible choice of devices satisfies is dropped. `constrained_devices` translates the others for the engine.
"""

import itertools
from collections import Counter
from collections.abc import Container, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import claims, device_classes, node_devices, resource_slices

type Identities = Mapping[tuple[str, str], str]

type Values = frozenset[Hashable]
"""The values of a device's attribute, each with its type. There are none if it lacks the attribute."""

VALUE_TYPES = (str, int, bool, cel_device.Version)


@dataclass(frozen=True, slots=True)
class Narrowing:
    """A constraint of a claim, with the device requests that it covers."""

    claim: str
    attribute: str
    distinct: bool
    concerned: tuple[needs.Need, ...]

    @property
    def where(self) -> str:
        """Return the prefix that identifies this constraint in error messages."""
        return f"claim {self.claim}: constraint on {self.attribute or 'no attribute'}"

    @property
    def identities(self) -> set[str]:
        """Return the node-specific attributes, such as UUIDs, that the constraint may read."""
        texts = [text for need in self.concerned for name, text in need.derived if name == self.attribute]
        short = self.attribute.rpartition("/")[2]
        return {name for name in resource_slices.IDENTITIES if name == short or any(name in text for text in texts)}

    def values(
        self, need: needs.Need, device: cel_device.Device, identities: Identities, budget: budgets.Budget
    ) -> Values:
        """Return a device's values of the attribute, which the request may derive. Raises `RequestError`."""
        if (text := dict(need.derived).get(self.attribute)) is None:
            return published_values(device, identities, self.attribute)
        try:
            return _as_values(
                budget.evaluate(text, cel_device.identified(device, identities) if identities else device)
            )
        except cel_device.MissingField:
            return frozenset()
        except (cel_device.CelError, budgets.OverBudget) as error:
            problem = f"derivedAttributes {self.attribute}: can't be planned by Muster: {error}; rewrite the expression"
            raise needs.RequestError(need.where, problem) from error

    def holds(self, values: Sequence[Values]) -> bool:
        """Return whether devices with these values satisfy the constraint together."""
        if not all(values):
            return False
        if self.distinct:
            return sum(map(len, values)) == len(frozenset[Hashable]().union(*values))
        return not values or bool(values[0].intersection(*values))


def of(specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need]) -> list[Narrowing]:
    """Return the constraints of a pod's claims that cover any of the requests. One that repeats another is left out."""
    every = (
        Narrowing(name, _attribute(constraint), bool(constraint.get("distinctAttribute")), concerned)
        for name, spec in specs.items()
        for constraint in spec.constraints
        if (concerned := tuple(need for need in wanted if need.claim == name and concerns(constraint, need.request)))
    )
    return list(dict.fromkeys(every))


def narrowing(
    specs: Mapping[str, claims.Spec],
    wanted: Sequence[needs.Need],
    catalog: device_catalog.Catalog,
    only: node_devices.NodeDevices | None = None,
) -> list[Narrowing]:
    """Return the constraints that restrict the choice of devices on any node, or on `only` one."""
    return [rule for rule in of(specs, wanted) if not _always(rule, catalog, only)]


def on_suitable_nodes(
    specs: Mapping[str, claims.Spec], wanted: tuple[needs.Need, ...], catalog: device_catalog.Catalog
) -> tuple[needs.Need, ...] | None:
    """Exclude the nodes whose counted cards could violate a constraint, because the engine does not choose among them.

    Return None if no node is left. Constraints that also cover other devices are left to `constrained_devices`.
    """
    for rule in of(specs, wanted):
        if not _are_counted(rule.concerned):
            continue
        first = next(need for need in wanted if need.where == rule.concerned[0].where)
        suits = _suits_by_node(rule, catalog)
        if not any(does for node, does in suits.items() if node not in first.closed):
            return None
        unsuited = {node for node, does in suits.items() if not does}
        closed = replace(first, closed=tuple(sorted(unsuited.union(first.closed))))
        wanted = tuple(closed if need is first else need for need in wanted)
    return wanted


def _are_counted(concerned: Sequence[needs.Need]) -> bool:
    return {need.kind for need in concerned} == {"accelerator"}


def _suits_by_node(rule: Narrowing, catalog: device_catalog.Catalog) -> dict[str, bool]:
    """Return, for each node that has the requested counted cards, whether every choice of them satisfies a constraint."""
    asked = sum((Counter(dict(need.cards)) for need in rule.concerned), Counter[str]())
    closed = {node for need in rule.concerned for node in need.closed}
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
        for alike in [(own,) for own in machines] if rule.identities else [machines]:
            values = {
                n: published_values(device_set.devices[n].seen, alike[0].identities, rule.attribute) for n in cards
            }
            does = all(rule.holds([values[name] for name in pair]) for pair in pairs)
            suits |= {own.topology.name: does for own in alike if own.topology.name not in closed}
    return suits


def with_attributes(
    name: str, spec: claims.Spec, classes: needs.Classes, catalog: device_catalog.Catalog
) -> claims.Spec:
    """Return the claim with added selectors that exclude devices lacking an attribute that its constraints use.

    Raises
    ------
    RequestError
        No matching device has the attribute, which is transient (`passing`).
    """

    def with_alternatives(request: claims.Request) -> claims.Request:
        # Not a recursive closure: that reference cycle would keep outdated catalogs until a full collection.
        alternatives = tuple(narrowed(each, only=False) for each in request.alternatives)
        return replace(request, alternatives=alternatives) if alternatives else narrowed(request, only=True)

    def narrowed(request: claims.Request, only: bool) -> claims.Request:
        where, own = needs.place(name, request.name), classes.get(request.device_class)
        for attribute in filter(None, (_attribute(each) for each in spec.constraints if concerns(each, request.name))):
            if attribute in dict(request.derived):
                continue
            has_it = _published(device_classes.selectors_of(request, classes), attribute, catalog) if own else set()
            if only and has_it == {False}:
                problem = f"none of the devices that match has {attribute}, which a constraint needs"
                raise needs.RequestError(where, problem, passing=True)
            if False in has_it and request.mode != "All":  # `All` fails on a node where one of them lacks it.
                domain, _, short = attribute.rpartition("/")
                request = replace(
                    request, selectors=(*request.selectors, f"{short!r} in device.attributes[{domain!r}]")
                )
        return request

    return replace(spec, requests=tuple(map(with_alternatives, spec.requests))) if spec.constraints else spec


def _published(selectors: tuple[str, ...], attribute: str, catalog: device_catalog.Catalog) -> set[bool]:
    """Return a set with True if any matching device has the attribute, and with False if any lacks it."""
    if catalog.is_for_others(selectors):
        return {_has(device.seen, attribute) for own in set(catalog.match_others(selectors).values()) for device in own}
    try:
        match = catalog.match(device_catalog.DeviceFilter(selectors))
    except device_catalog.SelectorError:
        return set()  # `needs` reports the invalid selectors.
    return {
        _has(device_set.devices[device].seen, attribute)
        for device_set, devices in zip(catalog.device_sets, match.devices, strict=True)
        for device in devices
    }


def missing_attributes(
    specs: Mapping[str, claims.Spec], catalog: device_catalog.Catalog, nodes: Container[str]
) -> list[str]:
    """Return the attributes that the claims' constraints use, and that no device of the `nodes` has."""
    there = [
        device
        for device_set, machines in zip(catalog.device_sets, catalog.machines, strict=True)
        for node in itertools.islice((each.topology.name for each in machines if each.topology.name in nodes), 1)
        for device in (
            *(each.seen for each in device_set.devices.values()),
            *(each.seen for each in catalog.others.on_node(node).values()),
        )
    ]
    used = dict.fromkeys(_attribute(each) for spec in specs.values() for each in spec.constraints)
    asked = (option for spec in specs.values() for each in spec.requests for option in each.alternatives or (each,))
    derived = {name for option in asked for name, _ in option.derived}
    return [name for name in used if there and name not in derived and not any(_has(each, name) for each in there)]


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


def _has(device: cel_device.Device, attribute: str) -> bool:
    domain, _, short = attribute.rpartition("/")
    return short in device.attributes.get(domain or device.driver, {})


def published_values(device: cel_device.Device, identities: Identities, attribute: str) -> Values:
    """Return the values of a device's attribute. `identities` has those that differ from node to node."""
    domain, _, short = attribute.rpartition("/")
    published = device.attributes.get(domain or device.driver, {}).get(short)
    return _as_values(identities.get((device.name, short)) if published is cel_device.IDENTITY else published)


def elements(value: Any) -> list[Any]:
    """Return the elements of a list attribute, or any other value as the only element."""
    return value if isinstance(value, list) else [value]


def _as_values(value: Any) -> Values:
    return frozenset((type(each).__name__, each) for each in elements(value) if type(each) in VALUE_TYPES)


def _always(rule: Narrowing, catalog: device_catalog.Catalog, only: node_devices.NodeDevices | None) -> bool:
    """Return whether every possible choice of devices satisfies a constraint, on every node or on `only` one."""
    if any(need.of_other or rule.attribute in dict(need.derived) for need in rule.concerned):
        return False
    if _are_counted(rule.concerned):
        return all(_suits_by_node(rule, catalog).values())
    is_single = sum(need.rows for need in rule.concerned) == 1
    for device_set, own, names in _possible(rule, catalog, only):
        values = [published_values(device_set.devices[name].seen, own.identities, rule.attribute) for name in names]
        if not (all(values) if is_single else rule.holds(values)):
            return False
    return True


def _possible(
    rule: Narrowing, catalog: device_catalog.Catalog, only: node_devices.NodeDevices | None
) -> Iterator[tuple[device_catalog.DeviceSet, node_devices.NodeDevices, frozenset[str]]]:
    """Yield the nodes that have enough devices for each request that a constraint covers, with the matching devices.

    Nodes with identical hardware (one `DeviceSet`) differ only in identity attributes, such as UUIDs. For any other
    attribute, one node represents its device set.
    """
    matches = [(catalog.match(need.wanted).devices, need.count) for need in rule.concerned]
    for row, device_set in enumerate(catalog.device_sets):
        if only is not None and catalog.device_set(only) is not device_set:
            continue
        if all(len(devices[row]) >= count for devices, count in matches):
            suit = frozenset[str]().union(*(devices[row] for devices, _ in matches))
            for own in [only] if only else catalog.machines[row] if rule.identities else catalog.machines[row][:1]:
                yield device_set, own, suit
