"""Translates a pod's claims into `DeviceRules`, if numbers of GPUs and NICs do not describe them.

That is so if a constraint restricts the choice, if a claim also requests another driver's devices, or if requests select
different NICs or partitioned GPUs. The rules of a node list the candidates of each request, so they work for any
attribute and any driver.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import cast

from scheduler.core.model import claims, device_rules, devices, node_constraints, nodes, requests
from scheduler.core.model.resource_slices import fields
from scheduler.inputs.claims import (
    claim_drivers,
    constraints,
    device_catalog,
    gpu_layouts,
    needs,
    nics_per_gpu,
    request_policies,
)
from scheduler.inputs.claims.other_drivers import named_devices
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import node_devices, node_selection

MAX_DEVICES = 256
"""The most devices of a pod with rules. The search goes one call deeper for each."""

MAX_CACHED = 256
"""How many different sets of requests a catalog keeps the rules of."""

IMPOSSIBLE = (device_rules.DeviceRequest(device_rules.OTHER, 1),)
"""The requests on a node that cannot serve the pod."""

type Device = str | named_devices.NamedDevice
"""The name of a GPU or NIC, or another driver's device."""

type OnNode = tuple[device_rules.DeviceRules, Sequence[Sequence[Device]]]

type Values = tuple[frozenset[Hashable], ...]
"""A device's values for each constraint of a request."""


@dataclass(frozen=True, slots=True)
class Slot:
    """So many devices, each of which serves all of `served`: one request, or the shares or partitions of one GPU.

    `pooled` has the equal requests for another driver's devices among which the slot's devices are divided.
    """

    served: tuple[needs.Need, ...]
    count: int
    pooled: tuple[needs.Need, ...] = ()

    @property
    def kind(self) -> str:
        """Return the kind of request in the rules."""
        return device_rules.GPU if self.served[0].kind == "mig" else self.served[0].kind


def slots_of(wanted: Sequence[needs.Need], layout: gpu_layouts.Layout | None, is_on_one_gpu: bool) -> tuple[Slot, ...]:
    """Group a pod's requests by the devices that serve them. Counted cards and shared NICs have no slot."""
    joined = tuple(need for need in wanted if need.kind == "mig" and is_on_one_gpu)
    slots = [Slot(load, count) for load, count in Counter(layout.loads if layout else ()).items()]
    slots += [Slot(joined, 1)] if joined else []
    grouped = ("accelerator", nics_per_gpu.SHARED, "gpu" if layout else "", "mig" if joined else "")
    return *slots, *(Slot((need,), need.count) for need in wanted if need.kind not in grouped)


def are_needed(
    slots: Sequence[Slot], rules: Sequence[constraints.Narrowing], layout: gpu_layouts.Layout | None
) -> bool:
    """Return whether a pod needs rules."""
    if rules or any(slot.kind == device_rules.OTHER for slot in slots):
        return True
    if layout and len(layout.parts) > requests.MAX_PARTS:
        return True
    single = [slot.served[0] for slot in slots if len(slot.served) == 1]
    return any(needs.select_different_devices([n for n in single if n.kind == kind]) for kind in ("nic", "mig"))


@dataclass(eq=False)
class Translation:
    """Builds the rules for one choice among a pod's alternatives. `rules` are the constraints that restrict it."""

    slots: Sequence[Slot]
    rules: Sequence[constraints.Narrowing]
    catalog: device_catalog.Catalog
    _budget: budgets.Budget = field(init=False)

    def __post_init__(self) -> None:
        self._budget = self.catalog.budget()
        for rule in (rule for rule in self.rules if any(need.cards for need in rule.concerned)):
            products = ", ".join(sorted({product for need in rule.concerned for product, _ in need.cards}))
            problem = f"Muster only counts the {products} cards beside a node's GPUs, and cannot choose among them"
            raise needs.RequestError(rule.where, f"{problem}; select the cards by product instead")
        self.slots = list(self._pooled())
        if sum(slot.count for slot in self.slots) > MAX_DEVICES:
            problem = f"Muster plans at most {MAX_DEVICES} devices for a pod with such requests; use several pods"
            raise needs.RequestError(self.slots[0].served[0].where, problem)

    def _pooled(self) -> Iterator[Slot]:
        """Yield the slots, with one for all equal requests for another driver's devices that have no constraint.

        The engine spreads the devices of one slot over the PCIe roots of the pod's GPUs.
        """
        pools: dict[Hashable, list[Slot]] = {}
        for position, slot in enumerate(self.slots):
            need, key = slot.served[0], cast(Hashable, position)
            if need.of_other and not (need.takes_all or self._covering(need)):
                matching = set(self.catalog.match_others(need.wanted.selectors).values())
                is_shareable = any(device.seen.multiple for own in matching for device in own)
                key = position if is_shareable else claim_drivers.kind_of(need.of_other)
            pools.setdefault(key, []).append(slot)
        for first, *rest in pools.values():
            pooled = tuple(slot.served[0] for slot in (first, *rest))
            yield Slot(first.served, sum(need.count for need in pooled), pooled) if rest else first

    def for_cluster(self) -> tuple[device_rules.DeviceRules, ...]:
        """Return the rules for all nodes. For each GPU model, those of the most nodes do not list their nodes."""
        by_model: dict[str, dict[device_rules.DeviceRules, list[str]]] = {}
        for row, machines in enumerate(self.catalog.machines):
            for own in machines:
                alike = by_model.setdefault(device_rules.model_of(own.topology), {})
                alike.setdefault(self.for_node(row, own)[0], []).append(own.topology.name)
        every = []
        for model, alike in sorted(by_model.items()):
            usual, *others = sorted(alike, key=lambda rules: (-len(alike[rules]), rules))
            every += [replace(usual, model=model)] * (usual.requests != IMPOSSIBLE)
            every += [replace(rules, nodes=tuple(sorted(alike[rules]))) for rules in others]
        return tuple(every) or (self._rules(IMPOSSIBLE),)

    def for_node(self, row: int, own: node_devices.NodeDevices) -> OnNode:
        """Return the rules for a node of the catalog's device set `row`, and the device behind each candidate."""
        if (key := self._key(row, own)) not in self._known:
            self._known[key] = self._translate(row, own)
        return self._known[key]

    @cached_property
    def _known(self) -> dict[Hashable, OnNode]:
        """Return the catalog's cache for pods with these requests. Their claims may have other names."""
        numbers = {claim: str(number) for number, claim in enumerate(dict.fromkeys(need.claim for need in self._needs))}
        slots = (
            (slot.count, *((replace(need, claim=numbers[need.claim]), self._covering(need)) for need in slot.served))
            for slot in self.slots
        )
        if len(self.catalog.device_rules) >= MAX_CACHED:
            self.catalog.device_rules.clear()
        key = *slots, *((rule.attribute, rule.distinct) for rule in self.rules)
        return self.catalog.device_rules.setdefault(key, {})

    def _covering(self, need: needs.Need) -> tuple[int, ...]:
        return tuple(n for n, rule in enumerate(self.rules) if rule.claim == need.claim and need in rule.concerned)

    def _translate(self, row: int, own: node_devices.NodeDevices) -> OnNode:
        numbers: list[dict[Hashable, int]] = [{} for _ in self._constraints]
        asked, behind, results = [], [], Counter[str]()
        for position, slot in enumerate(self.slots):
            covering = tuple(number for number, (_, slots) in enumerate(self._constraints) if position in slots)
            candidates = dict(self._others(slot, own) if slot.kind == device_rules.OTHER else self._own(slot, row, own))
            count = len(self._others_on(slot, own)) if slot.served[0].takes_all else slot.count
            able = {}
            for device, (candidate, values) in candidates.items():
                values = (*values, *[frozenset([device])] * (len(covering) - len(values)))
                if all(values):
                    numbered = (_numbered(each, numbers[n]) for n, each in zip(covering, values, strict=True))
                    able[device] = replace(candidate, values=tuple(numbered))
            results[slot.served[0].claim] += count - 1 if slot.served[0].takes_all else 0
            asked.append(device_rules.DeviceRequest(slot.kind, count, tuple(able.values()), covering))
            behind.append(list(able))
        for need in self._needs:
            results[need.claim] += need.rows
        is_possible = all(each.count and each.candidates for each in asked)
        is_possible &= max(results.values()) <= claims.MAX_RESULTS and results.total() <= MAX_DEVICES
        return self._rules(tuple(asked) if is_possible else IMPOSSIBLE), behind

    def _rules(self, asked: tuple[device_rules.DeviceRequest, ...]) -> device_rules.DeviceRules:
        classes = tuple(sorted({need.of_other.device_class for need in self._needs if need.of_other}))
        return device_rules.DeviceRules(asked, tuple(each for each, _ in self._constraints), classes)

    @cached_property
    def _needs(self) -> list[needs.Need]:
        return list(dict.fromkeys(need for slot in self.slots for need in slot.served))

    @cached_property
    def _constraints(self) -> list[tuple[device_rules.Constraint, frozenset[int]]]:
        """Return the constraints with the positions of their slots: first the claims' own, then the implied ones.

        The devices of one request differ, and so do the GPUs that a pod has shares of.
        """
        slots = list(enumerate(self.slots))
        own = [
            (device_rules.Constraint(rule.attribute, rule.distinct), frozenset(covered))
            for rule in self.rules
            for covered in ((position for position, slot in slots if set(slot.served) & set(rule.concerned)),)
        ]
        implied = [
            [position]
            for position, slot in slots
            if slot.kind == device_rules.OTHER and (slot.count > 1 or slot.served[0].takes_all)
            if any(device.seen.multiple for some in self._matches[slot.served[0]].values() for device in some)
        ]
        gpus = {position: slot for position, slot in slots if slot.served[0].kind == "gpu"}
        if sum(slot.count for slot in gpus.values()) > 1 and gpu_layouts.is_shared(self._needs):
            implied.append(list(gpus))
        return [*own, *((device_rules.Constraint("", distinct=True), frozenset(each)) for each in implied)]

    @cached_property
    def _matches(self) -> dict[needs.Need, Mapping[str, tuple[named_devices.NamedDevice, ...]]]:
        others = (need for need in self._needs if need.of_other)
        return {need: self.catalog.match_others(need.wanted.selectors) for need in others}

    @cached_property
    def _closed(self) -> list[dict[str, frozenset[str]]]:
        """Return the GPUs and NICs that each request excludes, by node."""
        return [node_constraints.excluded_devices_by_node(need.closed) for need in self._needs]

    @cached_property
    def _by_node(self) -> list[Mapping[str, frozenset[str]]]:
        """Return the exclusions and matches that differ among the nodes of a device set."""
        matches = (self.catalog.match(need.wanted).own for need in self._needs if not need.of_other)
        return [each for each in (*self._closed, *matches) if each]

    @cached_property
    def _identities(self) -> frozenset[str]:
        """Return the node-specific attributes that the constraints read."""
        return frozenset[str]().union(*(rule.identities for rule in self.rules))

    def _key(self, row: int, own: node_devices.NodeDevices) -> Hashable:
        """Return a key that is equal for nodes with the same rules."""
        node = own.topology.name
        others = tuple(match.get(node) for match in self._matches.values())
        key = row, others, *(by_node.get(node) for by_node in self._by_node)
        if not self._identities:
            return key
        if others or any(need.derived for need in self._needs):
            return node
        numbers: dict[str, int] = {}
        values = (value for (_, name), value in own.identities.items() if name in self._identities)
        return key, *(numbers.setdefault(value, len(numbers)) for value in values)

    def _own(
        self, slot: Slot, row: int, own: node_devices.NodeDevices
    ) -> Iterator[tuple[Device, tuple[device_rules.Candidate, Values]]]:
        """Yield the GPUs or NICs that can serve a slot. A GPU stands for its matching partitions."""
        device_set, node = self.catalog.device_sets[row], own.topology.name
        found: dict[devices.Gpu | devices.Nic, dict[needs.Need, list[cel_device.Device]]] = {}
        for need in slot.served:
            match, closed = self.catalog.match(need.wanted), self._closed[self._needs.index(need)].get(node, ())
            for name in sorted(match.devices[row]):
                device = device_set.devices[name]
                whole = device.real.gpu if isinstance(device.real, claims.Partition) else device.real
                assert not isinstance(whole, devices.Accelerator)
                is_open = name in match.own.get(node, (name,)) and _name(whole) not in closed
                is_divisible = device.seen.multiple or need.milli == devices.WHOLE_GPU_MILLI
                if is_open and is_divisible and (need.models is None or device.sort in need.models):
                    found.setdefault(whole, {}).setdefault(need, []).append(device.seen)
        for whole in sorted((each for each in found if len(found[each]) == len(slot.served)), key=lambda d: d.index):
            yield _name(whole), (device_rules.Candidate(whole.index), self._values(slot, found[whole], own.identities))

    def _others_on(self, slot: Slot, own: node_devices.NodeDevices) -> list[named_devices.NamedDevice]:
        """Return the devices of other drivers that a request selects on a node, tainted or not."""
        wanted, matching = slot.served[0].wanted, self._matches[slot.served[0]].get(own.topology.name, ())
        return [
            device
            for device in matching
            if device_catalog.has_capacity(device.seen, wanted.capacity)
            if request_policies.consumed(device.capacities, wanted.capacity) is not None
        ]

    def _others(
        self, slot: Slot, own: node_devices.NodeDevices
    ) -> Iterator[tuple[Device, tuple[device_rules.Candidate, Values]]]:
        """Yield the devices of other drivers that can serve a slot."""
        (need,) = slot.served
        assert need.of_other is not None
        asker = node_constraints.NodeConstraints(
            tolerations=node_selection.device_tolerations(need.of_other.tolerations)
        )
        for device in (device for device in self._others_on(slot, own) if asker.tolerates(device.taints)):
            takes = device.takes(request_policies.consumed(device.capacities, need.consumed) or {})
            identities = self.catalog.others.identities(own.topology.name, device) if self._identities else {}
            candidate = device_rules.Candidate(takes=takes, near=_gpus_near(device.seen, own.topology))
            yield device, (candidate, self._values(slot, {need: [device.seen]}, identities))

    def _values(
        self, slot: Slot, seen: Mapping[needs.Need, Sequence[cel_device.Device]], identities: named_devices.Identities
    ) -> Values:
        """Return a candidate's values for the claims' constraints on its slot. It has none for one that it cannot meet."""
        every = []
        for rule in self.rules:
            if not (covered := [need for need in slot.served if need in rule.concerned]):
                continue
            each = [{rule.values(need, device, identities, self._budget) for device in seen[need]} for need in covered]
            if covered[0].kind == "mig" and len(set[frozenset[Hashable]]().union(*each)) > 1:
                problem = "Muster cannot tell apart the partitions of one GPU; constrain an attribute of their GPU"
                raise needs.RequestError(rule.where, problem)
            own = [values.pop() for values in each]
            if not rule.distinct:
                every.append(own[0].intersection(*own))
                continue
            rows = sum(need.rows for need in covered) // slot.count if covered[0].kind == "mig" else len(covered)
            union = frozenset[Hashable]().union(*own)
            every.append(union if rows == len(own) and all(own) and sum(map(len, own)) == len(union) else frozenset())
        return tuple(every)


def _name(device: devices.Gpu | devices.Nic) -> str:
    return device.name if isinstance(device, devices.Gpu) else device.device_name


def _numbered(values: Iterable[Hashable], numbers: dict[Hashable, int]) -> tuple[int, ...]:
    return tuple(sorted(numbers.setdefault(value, len(numbers)) for value in sorted(values, key=repr)))


def _gpus_near(device: cel_device.Device, machine: nodes.NodeTopology) -> tuple[int, int]:
    """Return the masks of the GPUs on a device's PCIe roots and on its NUMA node, which is the first of a list."""
    standard, own = (device.attributes.get(domain, {}) for domain in (fields.STANDARD_DOMAIN, device.driver))
    roots = constraints.elements(standard.get("pcieRoot"))
    numa = constraints.elements(standard.get("numaNode", own.get("numaNode")))[:1]
    return (
        sum(1 << gpu.index for gpu in machine.gpus if gpu.pcie_root and gpu.pcie_root in roots),
        sum(1 << gpu.index for gpu in machine.gpus if gpu.numa >= 0 and gpu.numa in numa),
    )
