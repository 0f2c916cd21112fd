"""A catalog of the distinct devices in the cluster's ResourceSlices, and of which devices match a selector.

The engine works with GPU models and MIG profiles instead of selectors. To translate a selector, the catalog evaluates
it on every device of every `DeviceSet`, and caches the result.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any

from scheduler.core.model import claims, devices, node_constraints, requests
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.snapshot import subsets, wiring
from scheduler.inputs.claims import request_policies
from scheduler.inputs.claims.other_drivers import named_devices, shared_counters
from scheduler.inputs.claims.selectors import budgets, cel, cel_device
from scheduler.inputs.objects import node_devices, node_selection, resource_slices

type Key = tuple[object, ...]

type Taints = tuple[tuple[str, resource_slices.DeviceTaint], ...]


type ShareSize = tuple[int, tuple[str, ...], tuple[str, ...]]


class SelectorError(ValueError):
    """The CEL selector `expression` cannot be compiled or evaluated.

    `of_nic` is true if it failed because a network driver's NIC lacks an attribute.
    """

    def __init__(self, expression: str, problem: str, of_nic: bool = False) -> None:
        super().__init__(problem)
        self.expression, self.of_nic = expression, of_nic


@dataclass(frozen=True, slots=True)
class PublishedDevice:
    """A device in two forms: `seen` is how CEL selectors see it, and `real` is Muster's own model of it."""

    seen: cel_device.Device
    real: claims.Device
    divided: request_policies.Capacities = field(default_factory=dict)

    @property
    def kind(self) -> str:
        """Return ``gpu``, ``mig``, ``nic``, or ``accelerator`` for a card that is only counted."""
        return KINDS[type(self.real)]

    @property
    def is_card(self) -> bool:
        """Return whether the device is a card of ``accelerator.muster.dev``, either whole or counted."""
        return (
            self.real.is_accelerator_planned_as_gpu
            if isinstance(self.real, devices.Gpu)
            else isinstance(self.real, devices.Accelerator)
        )

    @property
    def is_host_nic(self) -> bool:
        """Return whether the device is a port of a front-end or storage network."""
        return isinstance(self.real, devices.Nic) and self.real.network == devices.HOST_NETWORK

    @property
    def sort(self) -> str:
        """Return the GPU model of a GPU or partition, the product of a card, or "" for a NIC."""
        match self.real:
            case devices.Gpu(model=model):
                return model.name
            case claims.Partition(gpu=gpu):
                return gpu.model.name
            case devices.Accelerator(kind=kind):
                return kind
        return ""

    def part(self, driver: str, capacity: str, amount: Fraction) -> Fraction:
        """Return `amount` as a fraction of the named device capacity, or 0 without it. The name may be qualified."""
        offered = _offered(self.seen.capacity, driver, capacity)
        return amount / offered if offered else Fraction(0)

    def serves(self, wanted: DeviceFilter) -> bool:
        """Return whether the device has the wanted kind and MIG profile, and allows the wanted capacities."""
        if wanted.kind not in ("", self.kind):
            return False
        if wanted.profile and not (
            isinstance(self.real, claims.Partition) and self.real.profile.name == wanted.profile
        ):
            return False
        return not wanted.capacity or request_policies.consumed(self.divided, wanted.capacity) is not None


MANY = 1 << 20
"""The device count that stands for unlimited, used if any number of pods can share a device."""

KINDS: dict[type, str] = {
    devices.Gpu: "gpu",
    claims.Partition: "mig",
    devices.Nic: "nic",
    devices.Accelerator: "accelerator",
}


@dataclass(frozen=True, slots=True, eq=False)
class DeviceSet:
    """The devices of nodes whose ResourceSlices are equal except for identity attributes, such as UUIDs.

    Attributes
    ----------
    example : str
        The name of one such node.
    devices : dict of device name to PublishedDevice
    unpublished : dict of GPU name to model
        The GPUs of which only MIG partitions are published.
    attached : frozenset of str
        The NICs in `devices` that belong to a network driver. Muster allocates them only to a pod that also has
        its own devices.
    """

    example: str
    driver: str
    devices: Mapping[str, PublishedDevice]
    unpublished: Mapping[str, str] = field(default_factory=dict)
    attached: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, eq=False)
class ForeignDevices:
    """A set of devices that Muster does not allocate, with the nodes that publish this same set.

    Attributes
    ----------
    remote : bool
        Whether the devices belong to no node, so that all of `nodes` share them.
    taints : tuple of (device, Taint)
        The device taints that prevent scheduling.
    divided : mapping of device to Capacities
        The node-local devices that have consumable capacity, or are shared and consume counters.
    counted : frozenset of str
        The devices that consume counters.
    """

    devices: tuple[cel_device.Device, ...]
    nodes: tuple[str, ...]
    remote: bool = False
    taints: Taints = ()
    divided: Mapping[str, request_policies.Capacities] = field(default_factory=dict)
    counted: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class DeviceFilter:
    """The criteria that a device must meet: CEL selectors, minimum capacities and, optionally, a MIG profile or a kind.

    `rails` is the count of a request that should get rails if it can; see `Catalog._with_rails_only`.
    """

    selectors: tuple[str, ...]
    capacity: tuple[tuple[str, Fraction], ...] = ()
    profile: str = ""
    kind: str = ""
    rails: int = 0


@dataclass(frozen=True, slots=True, eq=False)
class Match:
    """The published devices that match a request's selectors and capacities, per group of identical nodes.

    Attributes
    ----------
    devices : tuple of frozenset of str
        The device names for each device set, in the order of `Catalog.device_sets`.
    read : frozenset of str
        The attributes and capacities that the result depends on.
    own : dict of node to frozenset of str
        The names per node, if they can differ within a device set. `devices` then holds their union.
    problem : SelectorError or None
        The error from the first device that lacks a field which a selector reads. Here such a device simply does not
        match. kube-scheduler would fail on it, but evaluates only the nodes that the pod may use.
    profiles : tuple of str
        The MIG profiles of the devices, smallest first, if all are partitions.
    kinds : frozenset of str
        The `PublishedDevice.kind` of each device.
    are_cards : bool
        Whether all devices are cards of ``accelerator.muster.dev``.
    has_host_nics : bool
        Whether any device is a front-end or storage port.
    """

    devices: tuple[frozenset[str], ...]
    read: frozenset[str]
    own: Mapping[str, frozenset[str]] = field(default_factory=dict)
    problem: SelectorError | None = None
    profiles: tuple[str, ...] = ()
    kinds: frozenset[str] = frozenset()
    are_cards: bool = False
    has_host_nics: bool = False

    @property
    def most(self) -> int:
        """Return the largest number of matching devices on any one type of node."""
        return max((len(suiting) for suiting in self.devices), default=0)


@dataclass(frozen=True, slots=True, eq=False)
class Catalog:
    """The cluster's published devices, grouped by identical nodes (device sets), with caches of derived results.

    Attributes
    ----------
    machines : tuple of tuple of NodeDevices
        The nodes of each device set.
    plugged : tuple of str
        The GPU models that device plugins offer as extended resources.
    drivers : tuple of str
        The drivers whose devices Muster allocates.
    foreign : tuple of ForeignDevices
        The devices of other drivers.
    nodes : tuple of str
        All node names.
    meanings : dict of DeviceFilter
        The cache of `needs` for translated filters.
    supplies : dict
        The cache of `claim_drivers.supply` and of `joined_claims`.
    shares : dict of (DeviceFilter, milli) to tuple of (milli, models, exclusions)
        A cache of the sizes that a share has, each with the GPUs on which it has that size.
    others : NamedDevices
        Those of the `foreign` devices that Muster can allocate in one claim with its own.
    doubles : mapping of (driver, pool, device) to nodes
        Other drivers' devices that several nodes publish as their own. kube-scheduler allocates each only once.
    layouts : mapping of (node, driver, pool) to Layout
        The counters that other drivers' devices share.
    pod_requests : dict
        The cache of `pod_requests`, keyed by the content of the claims.
    device_rules : dict
        The cache of `constrained_devices`.
    narrowed_by_labels : set of NodeConstraints
        The node selections for which `pod_requests` has dropped an alternative, so that node labels matter.
    plugin_slices : frozenset of str
        The extended resources that count partitions or time slices on some node.
    per_gpu_classes : frozenset of str
        The DeviceClasses to which an administrator converts a resource with ``:per-gpu``.
    costs : KnownCosts
        The cache of `selector_costs`.
    """

    device_sets: tuple[DeviceSet, ...]
    machines: tuple[tuple[node_devices.NodeDevices, ...], ...]
    plugged: tuple[str, ...] = ()
    drivers: tuple[str, ...] = (claims.DRIVER,)
    foreign: tuple[ForeignDevices, ...] = ()
    nodes: tuple[str, ...] = ()
    meanings: dict[DeviceFilter, tuple[str, tuple[str, ...] | None, str, tuple[str, ...]]] = field(default_factory=dict)
    _row: Mapping[Key, int] = field(default_factory=dict)
    _matches: dict[DeviceFilter, Match] = field(default_factory=dict)
    supplies: dict[Key, object] = field(default_factory=dict)
    shares: dict[tuple[DeviceFilter, int], tuple[ShareSize, ...]] = field(default_factory=dict)
    others: named_devices.NamedDevices = field(default_factory=named_devices.NamedDevices)
    doubles: Mapping[tuple[str, str, str], list[str]] = field(default_factory=dict)
    layouts: Mapping[tuple[str, str, str], shared_counters.Layout] = field(default_factory=dict)
    plugin_slices: frozenset[str] = field(default=frozenset(), kw_only=True)
    per_gpu_classes: frozenset[str] = field(default=frozenset(), kw_only=True)
    pod_requests: dict[bytes, tuple[requests.PodRequest, ...]] = field(default_factory=dict, init=False)
    device_rules: dict[Key, dict[Hashable, Any]] = field(default_factory=dict, init=False)
    narrowed_by_labels: set[node_constraints.NodeConstraints] = field(default_factory=set, init=False)
    costs: budgets.KnownCosts = field(default_factory=budgets.KnownCosts, kw_only=True)
    _link_tables: dict[Key, subsets.GpuSubsetTables] = field(default_factory=dict, init=False)

    @property
    def size(self) -> int:
        """Return the number of devices that a selector may have to be evaluated on."""
        own = (
            len(device_set.devices) * len(alike)
            for device_set, alike in zip(self.device_sets, self.machines, strict=True)
        )
        return sum(own) + sum(len(group.devices) for group in self.foreign)

    def budget(self) -> budgets.Budget:
        return budgets.Budget(self.size)

    def device_set(self, machine: node_devices.NodeDevices) -> DeviceSet | None:
        """Return the device description that a node shares with identical nodes, or None if it publishes no devices."""
        row = self._row.get(_key(machine))
        return None if row is None else self.device_sets[row]

    def row_of(self, machine: node_devices.NodeDevices) -> int:
        """Return the position of the device set of a node that publishes devices."""
        return self._row[_key(machine)]

    def match_others(self, selectors: tuple[str, ...]) -> Mapping[str, tuple[named_devices.NamedDevice, ...]]:
        """Return the devices in `others` that match CEL selectors, by node."""
        return self.others.matching(selectors, self.budget()) if self.others.slices else {}

    def is_for_others(self, selectors: tuple[str, ...]) -> bool:
        """Return whether CEL selectors match devices in `others`, and none that the engine has as GPUs, NICs or cards."""
        try:
            is_ours = not self.others.slices or self.match(DeviceFilter(selectors)).most
        except SelectorError:
            return False
        return not is_ours and bool(self.match_others(selectors))

    def link_tables(self, machine: NodeTopology) -> subsets.GpuSubsetTables:
        """Return the tables of how well a node's devices are connected, caching them for identically wired nodes."""
        key = wiring.hardware_layout_key(machine)
        if key not in self._link_tables:
            self._link_tables[key] = subsets.tables_for_wiring(wiring.build_wiring(machine))
        return self._link_tables[key]

    def match(self, wanted: DeviceFilter) -> Match:
        """Return the devices that match a filter, caching the result.

        Raises
        ------
        SelectorError
            A selector cannot be compiled, fails on a device, or takes too many steps.
        """
        match = self._matches.get(wanted)
        if match is None:
            try:
                match = self.evaluate(wanted, self.budget())
            except budgets.OverBudget as error:
                problem = SelectorError(max(wanted.selectors, key=len), str(error))
                match = self._matches[wanted] = Match((), frozenset(), problem=problem)
        if match.problem and not match.most:
            raise match.problem.with_traceback(None)
        return match

    def evaluate(self, wanted: DeviceFilter, budget: budgets.Budget) -> Match:
        """Evaluate a filter on all devices, and cache the result or the error for `match`. Raises `OverBudget`."""
        try:
            for text in wanted.selectors:
                _understood(text)
            try:
                match = self._match_by_device_set(wanted, budget)
            except SelectorError as error:
                if not isinstance(error.__cause__, cel_device.IdentityRead):
                    raise
                match = self._by_node(wanted, budget)
            match = self._summarised(self._with_rails_only(match, wanted.rails) if wanted.rails else match)
        except SelectorError as error:
            match = Match((), frozenset(), problem=error)
        return self._matches.setdefault(wanted, match)

    def by_node(self, match: Match) -> Iterator[tuple[str, DeviceSet, frozenset[str]]]:
        """Yield the name of each node, with its device set and its matching devices."""
        for device_set, names, machines in zip(self.device_sets, match.devices, self.machines, strict=True):
            for node in (machine.topology.name for machine in machines):
                yield node, device_set, match.own.get(node, names)

    def unattached(self, match: Match) -> list[frozenset[str]]:
        """Return the matching devices of each group of identical nodes, without the NICs of network drivers."""
        return [names - device_set.attached for device_set, names in zip(self.device_sets, match.devices, strict=True)]

    def _with_rails_only(self, match: Match, count: int) -> Match:
        """Drop the front-end and storage ports from a match, unless the request itself selects them.

        It does so on a node where it matches nothing else, and everywhere if no node has `count` other matching NICs.
        """

        def narrowed(device_set: DeviceSet, names: frozenset[str]) -> frozenset[str]:
            return frozenset(name for name in names if not device_set.devices[name].is_host_nic)

        rails = list(map(narrowed, self.device_sets, match.devices, strict=True))
        if max(map(len, rails), default=0) < count:
            return match
        own = {
            node: narrowed(device_set, match.own[node]) or match.own[node]
            for device_set, alike in zip(self.device_sets, self.machines, strict=True)
            for node in (machine.topology.name for machine in alike if match.own)
        }
        every = (
            frozenset[str]().union(*(own[each.topology.name] for each in alike)) if own else some or names
            for some, names, alike in zip(rails, match.devices, self.machines, strict=True)
        )
        return replace(match, devices=tuple(every), own=own)

    def _summarised(self, match: Match) -> Match:
        own = zip(self.device_sets, match.devices, strict=True)
        suit = [device_set.devices[name] for device_set, names in own for name in names]
        parts = [device.real.profile for device in suit if isinstance(device.real, claims.Partition)]
        sizes = sorted({(part.memory_slices, part.compute, part.name) for part in parts})
        profiles = tuple(dict.fromkeys(name for *_, name in sizes)) if len(parts) == len(suit) else ()
        are_cards = bool(suit) and all(device.is_card for device in suit)
        kinds, has_host_nics = frozenset(device.kind for device in suit), any(device.is_host_nic for device in suit)
        return replace(match, profiles=profiles, kinds=kinds, are_cards=are_cards, has_host_nics=has_host_nics)

    def _match_by_device_set(self, wanted: DeviceFilter, budget: budgets.Budget) -> Match:
        seen = _Evaluation({name for name, _ in wanted.capacity}, budget)
        devices = tuple(
            frozenset(
                name
                for name, device in device_set.devices.items()
                if _suits(wanted, device.seen, device_set, seen) and device.serves(wanted)
            )
            for device_set in self.device_sets
        )
        return Match(devices, frozenset(seen.read), problem=seen.problem)

    def _by_node(self, wanted: DeviceFilter, budget: budgets.Budget) -> Match:
        """Evaluate the filter on every node separately, for selectors that read identity attributes such as UUIDs."""
        seen = _Evaluation({name for name, _ in wanted.capacity}, budget)
        own = {
            machine.topology.name: frozenset(
                name
                for name, device in device_set.devices.items()
                if _suits(wanted, _identified(device, machine, budget), device_set, seen)
                if device.serves(wanted)
            )
            for device_set, machines in zip(self.device_sets, self.machines, strict=True)
            for machine in machines
        }
        devices = (frozenset().union(*(own[node.topology.name] for node in alike)) for alike in self.machines)
        return Match(tuple(devices), frozenset(seen.read), own, seen.problem)


def of(
    machines: Iterable[node_devices.NodeDevices],
    drivers: tuple[str, ...] = (claims.DRIVER,),
    slices: Iterable[resource_slices.ResourceSlice] = (),
    labels: Mapping[str, Mapping[str, str]] | None = None,
    before: Catalog | None = None,
    *,
    per_gpu_classes: frozenset[str] = frozenset(),
) -> Catalog:
    """Build the device catalog of the given nodes.

    Parameters
    ----------
    slices : iterable of ResourceSlice
        The slices of other drivers.
    labels : mapping of node to mapping
        All labels of each node, needed if any of those slices is not node-local.
    before : Catalog, optional
        The previous catalog. A device set whose first node is the same object is reused without decoding it again.
    """
    machines, slices = tuple(machines), tuple(slices)
    grouped: dict[Key, list[node_devices.NodeDevices]] = {}
    plugged: set[str] = set()
    sliced: set[str] = set()
    by_ids: dict[tuple[str, int, int, int], list[node_devices.NodeDevices]] = {}
    for node in machines:  # Identical nodes share these objects, which are slow to hash.
        ids = node.driver, id(node.contents), id(node.plugin_devices), 0 if node.driver else id(node.topology.gpus)
        if (group := by_ids.get(ids)) is None:
            group = by_ids[ids] = grouped.setdefault(_key(node), []) if node.driver else []
            sliced.update(name for name, _ in node.plugin_devices if name != node.gpu_resource)
            if not node.driver and node.topology.gpus:
                plugged.add(node.topology.gpus[0].model.name)  # A device plugin has one model per node.
        group.append(node)
    known = (
        {id(alike[0]): device_set for device_set, alike in zip(before.device_sets, before.machines, strict=True)}
        if before
        else {}
    )
    device_sets = tuple(known.get(id(alike[0])) or _decode_device_set(alike[0]) for alike in grouped.values())
    rows = {key: row for row, key in enumerate(grouped)}
    doubles = _doubles(slices)
    shared = {(driver, pool) for driver, pool, _ in doubles}
    local = (part for part in slices if part.node and not part.problem and part.driver not in drivers)
    catalog = Catalog(
        device_sets=device_sets,
        machines=tuple(map(tuple, grouped.values())),
        plugged=tuple(sorted(plugged)),
        plugin_slices=frozenset(sliced),
        per_gpu_classes=per_gpu_classes,
        drivers=drivers,
        foreign=(*_foreign(slices), *_remote(slices, labels or {})),
        nodes=tuple([machine.topology.name for machine in machines]),
        _row=rows,
        others=named_devices.NamedDevices([part for part in local if (part.driver, part.pool) not in shared]),
        doubles=doubles,
        layouts=shared_counters.layouts(slices),
    )
    if before:
        catalog.costs.inherit(before.costs, catalog.size < before.size)
    return catalog


def _doubles(slices: Iterable[resource_slices.ResourceSlice]) -> dict[tuple[str, str, str], list[str]]:
    pools: dict[tuple[str, str], list[resource_slices.ResourceSlice]] = {}
    for part in (part for part in slices if part.node and not part.problem):
        pools.setdefault((part.driver, part.pool), []).append(part)
    nodes: dict[tuple[str, str, str], set[str]] = {}
    for pool, parts in pools.items():
        for part in parts if len({part.node for part in parts}) > 1 else ():
            for entry in part.content.entries():
                nodes.setdefault((*pool, entry["name"]), set()).add(part.node)
    return {device: sorted(names) for device, names in nodes.items() if len(names) > 1}


def _foreign(slices: Iterable[resource_slices.ResourceSlice]) -> Iterator[ForeignDevices]:
    """Yield other drivers' node-local devices, with one entry for all nodes that publish identical slices."""
    nodes: dict[tuple[str, resource_slices.Content, Taints], list[str]] = {}
    for part in slices:
        if part.node and not part.problem:
            nodes.setdefault((part.driver, part.content, part.taints), []).append(part.node)
    for (driver, content, taints), names in nodes.items():
        entries = content.entries()
        devices = tuple(cel_device.device(driver, entry) for entry in entries)
        counted = frozenset(entry["name"] for entry in entries if entry.get("basic", entry).get("consumesCounters"))
        divided = {
            device.name: capacities
            for device, entry in zip(devices, entries, strict=True)
            for capacities in (request_policies.read(driver, entry),)
            if device.multiple and (capacities or device.name in counted)
        }
        yield ForeignDevices(devices, tuple(sorted(names)), taints=taints, divided=divided, counted=counted)


def _remote(
    slices: Iterable[resource_slices.ResourceSlice], labels: Mapping[str, Mapping[str, str]]
) -> Iterator[ForeignDevices]:
    """Yield the devices of ResourceSlices that are not node-local, grouped by the nodes that can access them."""
    reached: dict[tuple[str, node_selection.Terms, Taints], list[cel_device.Device]] = {}
    for part in (part for part in slices if not part.node):
        for entry in part.content.entries():
            where = entry.get("nodeName") or "", node_selection.terms(entry.get("nodeSelector")) or part.reach
            # The API server accepts several selector terms for a device, but kube-scheduler cannot allocate it.
            if len(where[1]) > 1:
                continue
            taints = tuple(each for each in part.taints if each[0] == entry["name"])
            reached.setdefault((*where, taints), []).append(cel_device.device(part.driver, entry))
    for (only, terms, taints), several in reached.items():
        names = [only] if only else [name for name, own in labels.items() if node_selection.selects(terms, name, own)]
        yield ForeignDevices(tuple(several), tuple(sorted(names)), remote=not only, taints=taints)


def _key(machine: node_devices.NodeDevices) -> Key:
    # An administrator can name other rails on nodes whose network drivers publish the same.
    networks = tuple(nic.network for nic in machine.topology.nics) if machine.nic_drivers else ()
    return machine.driver, networks, *machine.contents


def _decode_device_set(machine: node_devices.NodeDevices) -> DeviceSet:
    """Decode a node's ResourceSlices into the devices that identical nodes share, omitting those Muster cannot allocate."""
    real = machine.devices()
    entries = [entry for content in machine.contents for entry in content.entries()]
    devices = {
        name: PublishedDevice(
            cel_device.device(machine.driver_of(name), entry), real[name], request_policies.read(machine.driver, entry)
        )
        for entry in entries
        if (name := str(entry["name"])) in real
    }
    hidden = {gpu.name: gpu.model.name for gpu in machine.topology.gpus if gpu.name not in devices}
    return DeviceSet(machine.topology.name, machine.driver, devices, hidden, frozenset(machine.nic_drivers))


def _understood(text: str) -> None:
    try:
        cel.compile_expression(text)
    except cel_device.CelError as error:
        raise SelectorError(text, str(error)) from error


@dataclass(slots=True, eq=False)
class _Evaluation:
    """Collects the fields that selectors have read so far, and the first error about a missing field."""

    read: set[str]
    budget: budgets.Budget
    problem: SelectorError | None = None


def _identified(
    device: PublishedDevice, machine: node_devices.NodeDevices, budget: budgets.Budget
) -> cel_device.Device:
    budget.charge(2)
    return cel_device.identified(device.seen, machine.identities)


def _suits(wanted: DeviceFilter, device: cel_device.Device, device_set: DeviceSet, seen: _Evaluation) -> bool:
    """Return whether a device meets a filter's selectors and capacities, recording the fields read in `seen`.

    As in kube-scheduler, evaluation stops at the first selector that is false.
    """
    device.read.clear()
    for text in wanted.selectors:
        try:
            if not seen.budget.holds(text, device):
                return False
        except cel_device.CelError as error:
            problem = f"{error} (device {device.name} of node {device_set.example})"
            if not isinstance(error, cel_device.MissingField):
                raise SelectorError(text, problem) from error
            seen.problem = seen.problem or SelectorError(text, problem, device.name in device_set.attached)
            return False
        finally:
            seen.read |= device.read
    return has_capacity(device, wanted.capacity)


def has_capacity(device: cel_device.Device, asked: Iterable[tuple[str, Fraction]]) -> bool:
    """Return whether each of a device's total capacities is at least the requested amount, ignoring current use."""
    offers = ((_offered(device.capacity, device.driver, name), amount) for name, amount in asked)
    return all(offered is not None and offered >= amount for offered, amount in offers)


def _offered(own: Mapping[str, Mapping[str, object]], driver: str, name: str) -> Fraction | None:
    domain, _, short = name.rpartition("/")
    offered = own.get(domain or driver, {}).get(short)
    return offered if isinstance(offered, Fraction) else None
