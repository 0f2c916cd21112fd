"""The machines of the cluster: from nodes, slices and taints to the fleet that gangs are placed on.

Machines are kept decoded. What changes marks its node, and compiling decodes the marked nodes only; where neither a
machine nor its place changed, the very same `Scoring` comes back.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import structlog

from scheduler.claims import device_catalog
from scheduler.claims.selectors import cel, cel_device
from scheduler.cluster import node_domains, ownership_rules, plugin_nodes
from scheduler.model import claims, fabrics, levels, names, node_admission, other_owners, requests
from scheduler.model.devices import whole_name
from scheduler.model.machine_models.catalog import assume
from scheduler.model.nodes import NodeTopology
from scheduler.model.resource_slices import fields, node_slices, nvidia_reader, vendors, whole_reader
from scheduler.objects import device_classes, nodes, resource_slices, taint_rules, vendor_slices, volumes
from scheduler.objects.node_devices import NodeDevices, on_node
from scheduler.placement import engine, scoring_policies, scorings
from scheduler.placement.pricing import targets
from scheduler.snapshot import topologies, trees


@dataclass(frozen=True, slots=True)
class Options:
    """What the administrator may set.

    Attributes
    ----------
    level_labels : tuple of str
        Node labels, coarsest first; empty takes those of Kueue's Topologies and the conventions of `scheduler.model.levels`.
    paths : Paths
        A fabric file. Takes the place of all labels where it has levels; the NVLink domain stays a level.
    drivers : tuple of str
        Whose devices are planned.
    claimed : mapping
        Device class of each extended resource that the webhook turns into a claim.
    """

    level_labels: tuple[str, ...] = ()
    paths: node_domains.Paths = field(default_factory=node_domains.Paths)
    drivers: tuple[str, ...] = vendors.PLANNED
    claimed: Mapping[str, str] = field(default_factory=dict)

    def plans(self, row: claims.Allocation) -> bool:
        """Return whether an allocated device is of those that Muster plans."""
        return row.driver in self.drivers and not nvidia_reader.is_passthrough(row.driver, row.device)


log = structlog.get_logger()

UNPUBLISHED = resource_slices.DeviceTaint("muster.dev/unpublished", "", "NoSchedule")
"""On GPUs that their driver published once and does not any more: pods that have them run on, and no other pod gets them."""

PLUGGED = resource_slices.DeviceTaint("muster.dev/device-plugin", "", "NoSchedule")
"""On GPUs that a device plugin gives out too: which of them it has given out, or will, is known to the kubelet alone."""

RENAMED = resource_slices.DeviceTaint("muster.dev/renamed", "", "NoSchedule")
"""On GPUs that a claim has by the name that they had before: its pod goes on using the same hardware."""

CONTESTED = resource_slices.DeviceTaint("muster.dev/other-driver", "", "NoSchedule")
"""On GPUs that another driver serves too: the names of two drivers need not mean the same GPUs."""

OF_OTHER_OWNER = {ownership_rules.OtherOwner.DEVICE_PLUGIN: PLUGGED, ownership_rules.OtherOwner.DRIVER: CONTESTED}

PASSED = resource_slices.DeviceTaint("muster.dev/passthrough", "", "NoSchedule")
"""On GPUs that a claim has for a virtual machine: their driver withdraws them only when it has prepared that claim."""


_OWN_TAINTS = {
    UNPUBLISHED: "published no more",
    RENAMED: "in use under a former name",
    PASSED: "passed through to a virtual machine",
    CONTESTED: "another driver serves their node too",
    PLUGGED: "a device plugin gives them out too",
}
"""The taints that Muster adds itself, which no pod can tolerate, with what users read of each."""

UNALLOCATABLE = "not allocatable by the device plugin"
"""Why GPUs are kept from pods that a kubelet counts in its capacity and not as allocatable: unhealthy, or the plugin is down."""

FLAWED = "its devices are not published whole"
"""Start of why a node is closed whose slices can't be read: it counts with the devices that it had before."""

WITHDRAWN = "its devices are not published any more"
"""Why a node is closed whose slices are all gone: its kubelet deletes those of a driver that is down."""

SHAPES = 1000
"""Contents of slices that are kept decoded, beyond as many as there are nodes."""


@dataclass(frozen=True, slots=True)
class LevelOrder:
    """A Kueue Topology: node labels, coarsest first."""

    name: str
    labels: tuple[str, ...]


def read_topology(item: Mapping[str, Any]) -> LevelOrder:
    """Project a Topology of ``kueue.x-k8s.io``."""
    keys = (level["nodeLabel"] for level in (item.get("spec") or {}).get("levels") or ())
    return LevelOrder(item["metadata"]["name"], tuple(key for key in keys if key != levels.HOSTNAME))


@dataclass(frozen=True, slots=True, eq=False)
class Compiled:
    """A fleet ready to be placed on.

    Attributes
    ----------
    scoring : Scoring
        The same object as before where only taints and states of nodes changed.
    rejected : dict of node to reason
        Nodes that are left out of the fleet.
    closed : dict of node to reason
        Nodes of the fleet on which nothing new can start: cordoned, not ready, tainted, being deleted, or with devices
        that are not published whole at the moment.
    entrances : dict of node to tuple of Taint
        Closed nodes that are open to pods which tolerate these taints by name.
    failed : tuple of (node, GPU)
        GPUs that a taint keeps off, ascending.
    tainted : tuple of (node, device, Taint)
        All devices that a taint keeps off: partitions, NICs and accelerators too.
    spellings : dict of str to str
        Level of everything that users may write for it.
    closed_gpus : dict of reason to int
        GPUs that a taint keeps off, whole or in part, on nodes that are open.
    closed_gpus_at : tuple of (node, reason)
        Each of these GPUs.
    withdrawn, flawed : frozenset of str
        The closed nodes whose slices are all gone, and those whose slices can't be read.
    """

    scoring: scorings.Scoring
    rejected: Mapping[str, str]
    closed: Mapping[str, str]
    failed: tuple[tuple[str, int], ...]
    tainted: tuple[tuple[str, str, resource_slices.DeviceTaint], ...]
    spellings: Mapping[str, str]
    entrances: Mapping[str, tuple[node_admission.Taint, ...]] = field(default_factory=dict)
    closed_gpus: Mapping[str, int] = field(default_factory=dict)
    closed_gpus_at: tuple[tuple[str, str], ...] = ()
    withdrawn: frozenset[str] = frozenset()
    flawed: frozenset[str] = frozenset()

    def closes(self, node: str, pod: node_admission.Admission) -> bool:
        """Return whether nothing new can start on a node, not even a pod with these tolerations."""
        return node in self.closed and not pod.enters(self.entrances.get(node, ()))

    def closes_within(self, domain: str, pod: node_admission.Admission) -> bool:
        """Return whether a domain, which may be one node, has a node with GPUs that is closed to such a pod."""
        topology, tree = self.topology, self.topology.tree
        vertex = trees.vertices(tree).get(domain)
        rows = range(0) if vertex is None else range(tree.first_node[vertex], tree.last_node[vertex])
        inside = (node for node in self.closed if topology.row.get(node, -1) in rows)
        return any(topology.gpus[topology.row[node]] and self.closes(node, pod) for node in inside)

    @property
    def topology(self) -> topologies.Topology:
        """Return the compiled fleet itself."""
        return self.scoring.topology


Value = (
    nodes.Node
    | resource_slices.ResourceSlice
    | taint_rules.Rule
    | LevelOrder
    | device_classes.DeviceClass
    | volumes.AttachLimits
)


def _unheard(new_kinds: bool) -> None:
    """Ignore that devices came or went."""


def _unused(node: str) -> Iterable[tuple[str, str]]:
    """Return that no claim has devices."""
    return ()


@dataclass(slots=True, eq=False)
class Fleet:
    """All nodes with their devices, as far as they are published.

    Attributes
    ----------
    notify : callable
        Is called by `compile` when other devices are published than before: a request may mean something else now. Its
        argument says whether there are other kinds of devices; else the same kinds are on other nodes.
    dirty : set of str
        Nodes to look at again.
    generation : int
        Counts the topologies compiled.
    allocated : callable
        Returns the devices of a node that claims have, as UID of the claim and name of the device.
    renamed : dict of node to dict of (claim, device) to UUID
        Which GPUs claims have whose names have come to mean other ones.
    in_use : Counter of (node, driver)
        GPUs and partitions that claims have, of the drivers whose devices are planned.
    passed : Counter of node
        GPUs that claims have for virtual machines.
    plugins : PluginNodes
    """

    options: Options = field(default_factory=Options)
    notify: Callable[[bool], None] = _unheard
    dirty: set[str] = field(default_factory=set)
    generation: int = 0
    _nodes: dict[str, nodes.Node] = field(default_factory=dict)
    _parts: dict[str, dict[str, resource_slices.ResourceSlice]] = field(default_factory=dict)
    _classes: dict[str, tuple[str, ...]] = field(default_factory=dict)
    _attachable: dict[str, tuple[tuple[str, int], ...]] = field(default_factory=dict)
    _limited: Counter[str] = field(default_factory=Counter)
    _rules: dict[str, taint_rules.Rule] = field(default_factory=dict)
    _orders: dict[str, LevelOrder] = field(default_factory=dict)
    _machines: dict[str, NodeDevices] = field(default_factory=dict)
    _whole: dict[str, NodeDevices] = field(default_factory=dict)
    _gaps: dict[str, str | None] = field(default_factory=dict)  # why slices can't be read; None where all are gone
    _nics: dict[str, vendor_slices.Entries] = field(default_factory=dict, init=False)  # of network drivers, by node
    _problems: dict[str, str] = field(default_factory=dict)
    _templates: dict[tuple[object, ...], NodeTopology] = field(default_factory=dict)
    _catalog: device_catalog.Catalog | None = None
    _moved: bool = True
    _published: tuple[frozenset[Hashable], frozenset[Hashable]] = (frozenset(), frozenset())
    _labels: frozenset[str] = frozenset()
    _stale: bool = True
    _places: node_domains.NodeDomains = field(default_factory=node_domains.NodeDomains)
    _scoring: scorings.Scoring | None = None
    _topology: topologies.Topology | None = None
    _asked: frozenset[str] = frozenset()
    _tolerations: set[node_admission.Toleration] = field(default_factory=set)
    _device_taints: dict[tuple[str, str], tuple[node_admission.Taint, ...]] = field(default_factory=dict)
    allocated: Callable[[str], Iterable[tuple[str, str]]] = _unused
    renamed: dict[str, dict[tuple[str, str], str]] = field(default_factory=dict)
    in_use: Counter[tuple[str, str]] = field(default_factory=Counter)
    passed: Counter[str] = field(default_factory=Counter)
    plugins: plugin_nodes.PluginNodes = field(default_factory=plugin_nodes.PluginNodes, init=False)
    _unowned: dict[str, tuple[str, ...]] = field(default_factory=dict, init=False)
    _candidates: dict[tuple[str, ...], ownership_rules.Candidates] = field(default_factory=dict, init=False)
    _unchecked: set[str] = field(default_factory=set, init=False)  # nodes whose entry in `_unowned` may be outdated

    def __post_init__(self) -> None:
        self._reorder()

    def update(self, value: Value) -> None:
        """Take a new or changed node, slice, taint rule or Kueue Topology."""
        match value:
            case nodes.Node(name=name):
                if self._parts.get("") and name in self._nodes and self._nodes[name].labels != value.labels:
                    self._forget_catalog()  # slices of no node select their nodes by labels
                self._nodes[name] = value
                self.dirty.add(name)
            case resource_slices.ResourceSlice(name=name, node=owner):
                if before := self._parts.setdefault(owner, {}).get(name):
                    self._slice_changed(before)
                self._parts[owner][name] = value
                self._slice_changed(value)
            case taint_rules.Rule(name=name):
                self._rules[name] = value
                self._rules_changed()
            case device_classes.DeviceClass(name=name):
                self._classes[name] = value.selectors
            case volumes.AttachLimits():
                # A driver leaves the CSINode while its plugin restarts, and its volumes stay attached.
                away = (limit for limit in self._attachable.get(value.node, ()) if limit[0] not in value.drivers)
                self._limit(replace(value, most=tuple(sorted((*value.most, *away)))))
            case LevelOrder(name=name):
                self._orders[name] = value
                self._reorder()

    def remove(self, value: Value) -> None:
        """Forget a node, slice, taint rule or Kueue Topology."""
        match value:
            case nodes.Node(name=name):
                self._nodes.pop(name, None)
                self._whole.pop(name, None)
                self._nics.pop(name, None)
                self.plugins.forget(name)
                self.renamed.pop(name, None)
                self.dirty.add(name)
            case resource_slices.ResourceSlice(name=name, node=owner):
                self._parts.get(owner, {}).pop(name, None)
                self._slice_changed(value)
            case taint_rules.Rule(name=name):
                self._rules.pop(name, None)
                self._rules_changed()
            case device_classes.DeviceClass(name=name):
                self._classes.pop(name, None)
            case volumes.AttachLimits(node=name):
                self._limit(volumes.AttachLimits(name))
            case LevelOrder(name=name):
                self._orders.pop(name, None)
                self._reorder()

    def set_paths(self, paths: node_domains.Paths) -> bool:
        """Take the domains of nodes from another fabric file; return whether it differs."""
        if paths == self.options.paths:
            return False
        self.options, self._stale = replace(self.options, paths=paths), True
        return True

    def compile(
        self, chosen: scoring_policies.ScoringPolicy, expected: targets.TargetWorkload | None = None, seed: int = 0
    ) -> Compiled:
        """Bring the fleet up to date and return it, ready to be placed on. Bad nodes are left out, never an error."""
        self.refresh()
        topology = self._topology
        if topology is None or self._stale:
            topology = self._topology = self._compiled()
            self._stale, self._scoring = False, None
        ready = self._scoring
        if ready is None or (ready.policy, ready.seed) != (chosen, seed) or (expected and ready.target != expected):
            ready = self._scoring = scorings.compile_scoring(chosen, topology, expected, seed)
            engine.prepare(ready)
        self._compare_devices()
        tainted = tuple(self._tainted())
        self._device_taints = {}
        for name, device, taint in tainted:
            if taint not in _OWN_TAINTS:
                before = self._device_taints.get((name, device), ())
                self._device_taints[name, device] = (*before, (taint.key, taint.value, taint.effect))
        closed = self._closed()
        barred = {(name, gpu): taint for name, device, taint in tainted for gpu in self._gpus(name, device)}
        reasons = dict(self._partly_closed()) | {gpu: _in_words(taint) for gpu, taint in barred.items()}
        reasons |= self._unallocatable()
        gaps = {name: gap for name, gap in self._gaps.items() if not self._nodes[name].away}
        gpus_at = tuple((name, reason) for (name, _), reason in reasons.items() if name not in closed)
        return Compiled(
            scoring=ready,
            rejected={**self._problems, **self._places.rejected},
            closed=closed,
            entrances={
                name: taints
                for name in closed
                if name not in self._gaps and (taints := nodes.entrance(self._nodes[name]))
            },
            failed=tuple(sorted(barred)),
            tainted=tainted,
            spellings=levels.spellings(self._places.named),
            closed_gpus=Counter(reason for _, reason in gpus_at),
            closed_gpus_at=gpus_at,
            withdrawn=frozenset(name for name, error in gaps.items() if error is None),
            flawed=frozenset(name for name, error in gaps.items() if error is not None),
        )

    def device_taints(self, node: str, device: str) -> tuple[node_admission.Taint, ...]:
        """Return the taints that keep a device from pods, as of the last compilation."""
        return self._device_taints.get((node, device), ())

    def look_for(self, wanted: node_admission.Admission) -> bool:
        """Keep the labels, and tell apart the taints, that a pod's placement depends on; return whether that is news.

        Nodes have many labels, some of which change all the time: one that no pod asks for makes no new fleet.
        """
        labels, tolerations = wanted.keys - self._asked, set(wanted.tolerations) - self._tolerations
        self._asked |= labels
        self._tolerations |= tolerations
        before = len(self.dirty)
        for name, node in self._nodes.items() if labels or tolerations else ():
            if any(key in labels for key, _ in node.labels) or nodes.opened(node, tolerations):
                self.dirty.add(name)
        self._labels |= labels
        return len(self.dirty) > before

    def refresh(self) -> None:
        """Decode the nodes that changed; `machine`, `machines` and `catalog` are up to date then."""
        for name in sorted(self.dirty):
            self._refresh(name)
        self.dirty.clear()

    def machine(self, name: str) -> NodeDevices | None:
        """Return a node of the fleet, None for one that is unknown or left out."""
        return None if name in self._places.rejected else self._machines.get(name)

    def lacks_driver(self, name: str) -> bool:
        """Return whether a node of the fleet publishes no devices, as of the last `compile`."""
        machine = self.machine(name)
        return machine is not None and (not machine.driver or self._gaps.get(name, "") is None)

    def publishes(self, node: str, driver: str) -> bool:
        """Return whether a driver has a slice for a node."""
        return any(part.driver == driver for part in self._parts.get(node, {}).values())

    def binding_conditions(self, row: claims.Allocation) -> Mapping[str, Any]:
        """Return the fields of a device that say what its driver has to do before a pod can use it; none for most."""
        machine = self.machine(row.pool)
        contents = machine.contents if machine is not None and machine.driver_of(row.device) == row.driver else ()
        conditions = (resource_slices.binding_conditions(content).get(row.device) for content in contents)
        return next(filter(None, conditions), {})

    def uuids(self, claim: str, rows: Iterable[claims.Allocation]) -> str:
        """Return the value of `names.PLANNED_GPUS` for the devices of a claim, which is given by its UID."""
        entries = []
        for row in rows:
            machine, former = self.machine(row.pool), self.renamed.get(row.pool, {}).get((claim, row.device))
            if uuid := former or (machine and machine.uuid_of(row.device)):
                entries.append(f"{row.pool}/{row.device}={uuid}")
        return ",".join(entries)

    def count_use(self, rows: Sequence[claims.Allocation], step: int) -> bool:
        """Take that a claim has devices (1), or had them (-1); return whether that may close or open the GPUs of a node."""
        gpus = [
            (row.pool, row.driver)
            for row in rows
            if row.driver in self.options.drivers
            and (row.driver not in vendors.WITH_OWN_READER or row.device.startswith("gpu-"))
        ]
        for key in gpus:
            self.in_use[key] += step
            if not self.in_use[key]:
                del self.in_use[key]
        freed = {node for node, driver in gpus if (node, driver) not in self.in_use and self._has_rival(node, driver)}
        self.dirty |= freed  # another driver may serve them now
        beside_plugin = [node for node, _ in gpus if node in self._nodes and plugin_nodes.advertised(self._nodes[node])]
        self.dirty.update(beside_plugin)
        passed = Counter(row.pool for row in rows if nvidia_reader.is_passthrough(row.driver, row.device))
        self.passed = self.passed + passed if step > 0 else self.passed - passed
        return bool(passed or beside_plugin or freed) or any(
            node in self._machines and self._machines[node].driver not in ("", driver) for node, driver in gpus
        )

    def _has_rival(self, node: str, driver: str) -> bool:
        """Return whether another planned driver has a slice for a node."""
        parts = self._parts.get(node, {}).values()
        return any(part.driver != driver and part.driver in self.options.drivers for part in parts)

    def note_gpu(self, claim: str, row: claims.Allocation, uuid: str) -> None:
        """Take which GPU a device was when a claim got it, unless its node is known to call it so still."""
        machine = self._whole.get(row.pool)
        if machine is None or row.pool in self.dirty or machine.uuid_of(row.device) != uuid:
            self.renamed.setdefault(row.pool, {})[claim, row.device] = uuid

    def machines(self) -> Iterator[NodeDevices]:
        """Yield the nodes by name, those without devices too."""
        return (self._machines[name] for name in sorted(self._machines) if name not in self._places.rejected)

    def catalog(self) -> device_catalog.Catalog:
        """Return the distinct devices that the machines publish; the same object while no machine changes."""
        if self._catalog is None:
            labels = {name: dict(node.labels) for name, node in self._nodes.items()} if self._parts.get("") else None
            self._catalog = device_catalog.of(self.machines(), self.options.drivers, self._others(), labels)
        return self._catalog

    def unowned(self) -> Mapping[str, tuple[str, ...]]:
        """Return the devices of planned drivers that lack the ownership taint, sorted, by node."""
        self._check_ownership()
        return self._unowned

    def candidates(self, selectors: tuple[str, ...]) -> ownership_rules.Candidates:
        """Return the nodes with devices that some selectors select, by who allocates these."""
        unowned = self.unowned()
        if selectors not in self._candidates:
            suiting = frozenset(_suiting_nodes(selectors, self.catalog()))
            others = frozenset(node for node in suiting if node in unowned)
            self._candidates[selectors] = ownership_rules.Candidates(suiting - others, others)
        return self._candidates[selectors]

    def _check_ownership(self) -> None:
        """Read the nodes again whose slices or rules have changed; `candidates` depend on the result."""
        if not self._unchecked:
            return
        rules = list(self._rules.values())
        for name in filter(None, self._unchecked):
            parts = (part for own in self._pools(name).values() for part in own)
            devices = sorted(device for part in parts for device in ownership_rules.unowned_devices(part, rules))
            if bool(devices) != bool(self._unowned.pop(name, ())):
                self._forget_catalog()
            if devices:
                self._unowned[name] = tuple(devices)
        self._unchecked.clear()

    def _others(self) -> Iterator[resource_slices.ResourceSlice]:
        """Yield the slices, or parts of them, from which kube-scheduler allocates, with the taints that rules put on them."""
        pools: dict[tuple[str, str, str], list[resource_slices.ResourceSlice]] = {}
        for part in (part for parts in self._parts.values() for part in parts.values()):
            if part.driver != claims.DRIVER or part.driver not in self.options.drivers:
                pools.setdefault((part.driver, part.pool, part.node), []).append(part)
        published = Counter((part.driver, part.pool, part.generation) for parts in pools.values() for part in parts)
        for (driver, pool, _), parts in pools.items():
            rules = [rule for rule in self._rules.values() if rule.driver in ("", driver) and rule.pool in ("", pool)]
            generation = max(part.generation for part in parts)
            for part in parts:
                left = self._unplanned(part)
                if left and part.generation == generation and published[driver, pool, generation] >= part.count:
                    yield _with_rules(left, rules) if rules else left

    def _unplanned(self, part: resource_slices.ResourceSlice) -> resource_slices.ResourceSlice | None:
        """Return a slice without the devices that Muster plans, None if it has no others."""
        if part.driver not in self.options.drivers:
            return part
        if part.driver in vendors.WITH_OWN_READER:
            return resource_slices.passthrough(part)
        return vendor_slices.rest(part) if part.driver in self._pools(part.node) else part

    def _forget_catalog(self) -> None:
        self._catalog, self._moved, self._candidates = None, True, {}

    def _compare_devices(self) -> None:
        """Notify of devices that came or went since the last compilation, or changed hands."""
        unowned = self.unowned()
        if not self._moved:
            return
        self._moved, (kinds, places) = False, self._published
        machines = list(self.machines())
        reached = [group.nodes for group in self.catalog().foreign if group.remote] if self._parts.get("") else []
        published = (
            (part.node, part.pool, part.content, part.reach, part.taints, part.counters) for part in self._others()
        )
        self._published = (
            frozenset(machine.contents or (machine.topology.gpus, machine.plugin_devices) for machine in machines),
            frozenset((*published, tuple(reached), frozenset(unowned), *(each.topology.name for each in machines))),
        )
        if self._published != (kinds, places):
            self.notify(self._published[0] != kinds)

    def offered(self, resource: str) -> int:
        """Return the least of an extended resource that a node with GPUs has."""
        with_gpus = (machine.topology.name for machine in self.machines() if machine.topology.gpus)
        return min((dict(self._nodes[name].extended).get(resource, 0) for name in with_gpus), default=0)

    def anywhere(self, resource: str) -> bool:
        """Return whether any node offers an extended resource."""
        return any(amount for node in self._nodes.values() for name, amount in node.extended if name == resource)

    @property
    def limited_drivers(self) -> frozenset[str]:
        """Return the storage drivers of which any node takes a limited number of volumes."""
        return frozenset(driver for driver, count in self._limited.items() if count > 0)

    def limited(self, driver: str) -> bool:
        """Return whether any node takes a limited number of volumes of a storage driver."""
        return self._limited[driver] > 0

    def unfit(self, pod: node_admission.Admission) -> tuple[str, ...]:
        """Return the nodes with a taint that a pod does not tolerate, also those that Kubernetes taints itself; sorted."""
        taints = {name: nodes.barring(node) for name, node in self._nodes.items()}
        tolerated = {several: pod.tolerates(several) for several in set(taints.values())}
        return tuple(sorted(name for name, several in taints.items() if not tolerated[several]))

    def absent(self) -> tuple[str, ...]:
        """Return the nodes that are only kept in case their objects come back; sorted."""
        return tuple(sorted(name for name, node in self._nodes.items() if node.absent))

    def is_absent(self, name: str) -> bool:
        """Return whether a node is among those that `absent` returns."""
        return name in self._nodes and self._nodes[name].absent

    def is_level(self, label: str) -> bool:
        """Return whether a node label names a level, as of the last compilation."""
        return label == levels.HOSTNAME or label in levels.spellings(self._places.named)

    def node(self, name: str) -> nodes.Node | None:
        """Return the projection of a node."""
        return self._nodes.get(name)

    def _limit(self, limits: volumes.AttachLimits) -> None:
        """Take how many volumes a node attaches, and count the nodes that limit each storage driver."""
        self._limited.subtract(driver for driver, _ in self._attachable.pop(limits.node, ()))
        self._limited.update(driver for driver, _ in limits.most)
        self._attachable[limits.node] = limits.most
        self.dirty.add(limits.node)

    def _slice_changed(self, part: resource_slices.ResourceSlice) -> None:
        """Look at a node again, or only at what other drivers publish."""
        if part.driver in self.options.drivers:
            self.dirty.add(part.node)
            self._unchecked.add(part.node)
        elif part.driver in vendors.NICS:
            self.dirty.add(part.node)
        if part.driver not in vendors.WITH_OWN_READER or resource_slices.passthrough(part):
            self._forget_catalog()

    def _rules_changed(self) -> None:
        self._unchecked.update(self._parts)
        self._forget_catalog()

    def _reorder(self) -> None:
        """Take the labels of levels anew; all machines keep others of their labels then."""
        orders = (order.labels for order in self._orders.values())
        usual = (*levels.COARSE, *levels.FINE, levels.NODE_POOL, levels.TPU_TOPOLOGY)
        self._labels = frozenset(self.options.level_labels).union(usual, *orders, self._asked)
        self._stale = True
        self.dirty.update(self._nodes)

    def _refresh(self, name: str) -> None:
        """Decode one node again."""
        before, after = self._machines.pop(name, None), None
        self._problems.pop(name, None)
        self._gaps.pop(name, None)
        if name in self._nodes:
            try:
                after = self._machines[name] = self._with_nics(self._decoded(self._nodes[name]))
            except (AttributeError, KeyError, TypeError, ValueError) as error:
                self._problems[name] = str(error) or type(error).__name__
        if before != after:
            self._forget_catalog()
        if (before and before.driver) != (after and after.driver):  # a device plugin may have come or gone
            self._unchecked.add(name)
        if before is None or after is None or before.topology != after.topology:
            self._stale |= before is not after

    def _decoded(self, node: nodes.Node) -> NodeDevices:
        """Return a node with the devices of the pool that has most GPUs.

        A pool with a gap (slices on their way, or wiped by the kubelet while the driver starts) says nothing of devices
        that gangs run on: the node keeps those that it last published whole, and nothing new starts on it.
        """
        attachable = ((requests.volumes(driver), most) for driver, most in self._attachable.get(node.name, ()))
        node = replace(node, resources=(*node.resources, *attachable))
        last, opened = self._whole.get(node.name), nodes.opened(node, self._tolerations)
        try:
            pools = [self._pool(node, driver, parts) for driver, parts in self._pools(node.name).items()]
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            if last is None:
                raise
            self._gaps[node.name] = str(error)
            return on_node(last, node, self._labels, opened)
        best = max(pools, key=lambda pool: len(pool.topology.gpus), default=NodeDevices(NodeTopology(node.name, "cpu")))
        claimed = any((node.name, driver) in self.in_use for driver in (*vendors.WITH_OWN_READER, last and last.driver))
        if self._is_plugin_node(node, bool(best.topology.gpus), claimed):
            return on_node(self.plugins.devices(node, claimed or bool(best.topology.gpus)), node, self._labels, opened)
        self.plugins.forget(node.name)
        if last is not None and not best.driver:
            self._gaps[node.name] = None
            return on_node(last, node, self._labels, opened)
        if best.driver:
            if last is not None and last.identities != best.identities:
                self._note_renamed(node.name, last, best)
            in_use = (device for _, device in self.allocated(node.name))
            best = self._whole[node.name] = best if last is None else _with_lost(last, best, in_use)
        return on_node(best, node, self._labels, opened)

    def _is_plugin_node(self, node: nodes.Node, published: bool, claimed: bool) -> bool:
        """Return whether the GPUs of a node count as a device plugin's. Whoever has gangs running there keeps the node.

        Parameters
        ----------
        published, claimed : bool
            Whether a DRA driver publishes GPUs there, and whether claims have some.
        """
        if self.plugins.has_own_pods(node) and self.plugins.is_known(node):
            return True
        if published or (claimed and node.name in self._whole):
            return False
        if plugin_nodes.advertised(node):
            self._whole.pop(node.name, None)
            return True
        return node.name not in self._whole and self.plugins.is_known(node)

    def _unallocatable(self) -> dict[tuple[str, int], str]:
        """Return an entry for each GPU of a device plugin that no new pod can get; the numbers only count them."""
        missing = ((each, dict(each.unallocatable)) for each in self._machines.values() if each.unallocatable)
        return {
            (machine.topology.name, number): UNALLOCATABLE
            for machine, counts in missing
            for number in range(counts.get(machine.gpu_resource, 0))
        }

    def _with_nics(self, machine: NodeDevices) -> NodeDevices:
        """Return a node with the NICs of network drivers; one that a claim has stays as it was last published whole."""
        name = machine.topology.name
        before = self._nics.pop(name, {})
        parts = [part for part in self._parts.get(name, {}).values() if part.driver in vendors.NICS]
        if not machine.driver or not (parts or before):
            return machine
        entries: dict[str, tuple[str, Mapping[str, Any]]] = {}
        for driver in sorted({part.driver for part in parts}):
            entries |= vendor_slices.nic_entries([part for part in parts if part.driver == driver])
        in_use = {device for _, device in self.allocated(name)}
        lost = sorted(in_use & before.keys() - entries.keys())
        moved = [device for device in sorted(in_use) if vendor_slices.has_lost_attributes(device, before, entries)]
        self._nics[name] = entries | {device: before[device] for device in (*lost, *moved)}
        machine = vendor_slices.with_nics(machine, self._nics[name], in_use)
        taints = (*(taint for part in parts for taint in part.taints), *((device, UNPUBLISHED) for device in lost))
        barring = ((device, taint) for device, taint in taints if device in machine.nic_drivers and _bars(taint))
        return replace(machine, taints=(*machine.taints, *barring))

    def _note_renamed(self, name: str, last: NodeDevices, current: NodeDevices) -> None:
        """Keep which GPUs the claims on a node have, as far as their names do not say so any more."""
        for claim, device in self.allocated(name):
            if last.uuid_of(device) not in ("", current.uuid_of(device)):
                self.renamed.setdefault(name, {}).setdefault((claim, device), last.uuid_of(device))

    def _held_by_former_names(self, machine: NodeDevices) -> list[str]:
        """Return the devices of the GPUs that claims have by another name; claims that are free are forgotten."""
        name = machine.topology.name
        if name not in self.renamed:
            return []
        allocated = set(self.allocated(name))
        held = {key: uuid for key, uuid in self.renamed.pop(name).items() if key in allocated}
        if machine.driver:  # else the names are still to come
            held = {key: uuid for key, uuid in held.items() if machine.uuid_of(key[1]) != uuid}
        if held:
            self.renamed[name] = held
        # A partition that is gone from a GPU which keeps its name holds only its own slices.
        partitioned = {(gpu.name, gpu.uuid) for gpu in machine.topology.gpus if gpu.mig_enabled}
        moved = {
            uuid
            for (_, device), uuid in held.items()
            if device == whole_name(device) or (whole_name(device), uuid) not in partitioned
        }
        return [device for device in machine.devices() if machine.uuid_of(device) in moved]

    def _passed_through(self, machine: NodeDevices) -> list[str]:
        """Return the GPUs of a node that claims have for virtual machines."""
        name = machine.topology.name
        if name not in self.passed:
            return []
        contents = (*machine.contents, *(part.content for part in self._pools(name).get(machine.driver, ())))
        addresses = {device: bus for content in contents for device, bus in resource_slices.bus_ids(content).items()}
        held = (device for _, device in self.allocated(name) if nvidia_reader.is_passthrough(machine.driver, device))
        taken = set(map(addresses.get, held))
        return [gpu.name for gpu in machine.topology.gpus if gpu.pci_bus_id in taken]

    def _pools(self, name: str) -> dict[str, list[resource_slices.ResourceSlice]]:
        """Return the slices with the planned devices of a node by driver, in the drivers' order."""
        parts = self._parts.get(name, {}).values()
        grouped = {driver: [part for part in parts if part.driver == driver] for driver in self.options.drivers}
        grouped = {driver: own for driver, own in grouped.items() if own}
        first = {driver: own for driver, own in grouped.items() if driver in vendors.WITH_OWN_READER}
        if len(first) == len(grouped) or nvidia_reader.DRIVER in first or self._has_other_source(name):
            return first
        counts = {driver: vendor_slices.count_whole(own) for driver, own in grouped.items() if driver not in first}
        driver = vendors.serving(counts)
        # Muster's driver stands by beside another one for GPUs, so its slices there are left over.
        if not driver or (first and not other_owners.is_other_gpu_driver(driver)):
            return first
        return {driver: list(map(vendor_slices.whole, grouped[driver]))}

    def _has_other_source(self, name: str) -> bool:
        """Return whether a device plugin offers the GPUs of a node, or claims have those of a driver with its own reader.

        Whoever has pods running there keeps the node.
        """
        last = self._whole.get(name)
        if last is not None and (name, last.driver) in self.in_use:
            return last.driver in vendors.WITH_OWN_READER
        claimed = any((name, driver) in self.in_use for driver in vendors.WITH_OWN_READER)
        return claimed or (name in self._nodes and bool(plugin_nodes.advertised(self._nodes[name])))

    def _pool(self, node: nodes.Node, driver: str, parts: list[resource_slices.ResourceSlice]) -> NodeDevices:
        """Return what one driver published, as a machine of its shape; a shape seen before is not decoded again."""
        for part in parts:
            if part.pool != node.name:
                raise ValueError(
                    f"slice {part.name}: spec.pool.name: is {part.pool}; a pool must be named after its node"
                )
        current = resource_slices.newest(parts)
        resource_slices.check_skipped(current, node.features)
        contents = tuple(part.content for part in current)
        template = self._templates.get((driver, *contents))
        if template is None:
            if len(self._templates) > len(self._machines) + SHAPES:
                self._templates.clear()  # what nodes were once; those in use are decoded again as nodes change
            resource_slices.check_groups(current)
            template = self._templates[driver, *contents] = _decode(driver, current)
        if driver != claims.DRIVER:  # no other driver publishes links
            template = assume(template, dict(node.labels))
        identities = {(device, key): value for part in current for device, key, value in part.identities}
        taints = tuple((device, taint) for part in current for device, taint in part.taints if _bars(taint))
        return NodeDevices(template, driver, contents, identities, taints)

    def _compiled(self) -> topologies.Topology:
        """Compile the tree of domains over all machines that fit into it."""
        machines = {name: machine.topology for name, machine in sorted(self._machines.items())}
        orders = [order.labels for _, order in sorted(self._orders.items())]
        self._places = node_domains.places(
            machines, self.options.paths, self.options.level_labels, orders, self._places.paths, self._places.owners
        )
        kept = {name: machines[name] for name in self._places.paths}
        self.generation += 1
        self._forget_catalog()
        tree = fabrics.from_paths(kept, self._places.paths, list(self._places.named.values()))
        return topologies.compile_topology(tree, self.generation)

    def _closed(self) -> dict[str, str]:
        """Return why nothing can start on some nodes."""
        nodes_of = ((name, self._nodes[name]) for name in sorted(self._machines))
        reasons = {name: nodes.closed(node, nodes.opened(node, self._tolerations)) for name, node in nodes_of}
        there = ((name, error) for name, error in self._gaps.items() if not self._nodes[name].away)
        gaps = {name: WITHDRAWN if error is None else f"{FLAWED}: {error}" for name, error in there}
        return {name: reason for name, reason in (reasons | gaps).items() if reason}

    def _tainted(self) -> Iterator[tuple[str, str, resource_slices.DeviceTaint]]:
        """Yield the devices that a taint keeps off, by node."""
        rules = [(rule, rule.taint) for _, rule in sorted(self._rules.items()) if rule.taint and _bars(rule.taint)]
        for machine in self.machines():
            name = machine.topology.name
            yield from ((name, device, taint) for device, taint in machine.taints)
            yield from ((name, device, RENAMED) for device in self._held_by_former_names(machine))
            yield from ((name, device, PASSED) for device in self._passed_through(machine))
            for owner in self._other_owners(machine):
                yield from ((name, gpu.name, OF_OTHER_OWNER[owner]) for gpu in machine.topology.gpus)
            for rule, taint in rules:
                if rule.driver in ("", machine.driver, *machine.nic_drivers.values()) and rule.pool in ("", name):
                    named = (
                        each
                        for each in machine.devices()
                        if rule.device in ("", each) and rule.driver in ("", machine.driver_of(each))
                    )
                    yield from ((name, device, taint) for device in named if self._selects(rule, machine, device))

    def _other_owners(self, machine: NodeDevices) -> list[ownership_rules.OtherOwner]:
        """Return who else gives out the GPUs that a driver publishes on a node."""
        if not machine.driver:
            return []
        name = machine.topology.name
        publishing = {part.driver for part in self._parts.get(name, {}).values()}
        allocated = (driver for driver in vendors.WITH_OWN_READER if (name, driver) in self.in_use)
        return ownership_rules.other_owners_of(machine.driver, self._nodes[name].extended, publishing, allocated)

    def _selects(self, rule: taint_rules.Rule, machine: NodeDevices, device: str) -> bool:
        """Return whether the class and the selectors of a rule are for a device; what can't be evaluated selects nothing."""
        if not (rule.device_class or rule.selectors):
            return True
        if rule.device_class and rule.device_class not in self._classes:
            return False
        selectors = (*self._classes.get(rule.device_class, ()), *rule.selectors)
        shape = self.catalog().shape(machine)
        published = shape.devices.get(device) if shape else None
        try:
            return published is not None and all(
                cel.compile_expression(text).holds(published.seen) for text in selectors
            )
        except cel_device.CelError as error:
            log.warning("a taint rule can't be evaluated, and is not followed", rule=rule.name, problem=str(error))
            return False

    def _partly_closed(self) -> Iterator[tuple[tuple[str, int], str]]:
        """Yield the GPUs (node, index) of which partitions are tainted, with words for it."""
        for name, several in itertools.groupby(self._device_taints.items(), key=lambda entry: entry[0][0]):
            devices = self._machines[name].devices()
            for (_, device), (taint, *_) in several:
                if isinstance(part := devices.get(device), claims.Partition):
                    yield (name, part.gpu.index), f"in the partitions with taint {node_admission.spelled(taint)}"

    def _gpus(self, name: str, device: str) -> Iterator[int]:
        """Yield the GPU that a device name means, if it is a whole GPU."""
        yield from (gpu.index for gpu in self._machines[name].topology.gpus if gpu.name == device)


def _decode(driver: str, parts: Sequence[resource_slices.ResourceSlice]) -> NodeTopology:
    items = resource_slices.pool_slices(parts)
    if driver in vendors.WITH_OWN_READER:
        return node_slices.decode(items)
    return whole_reader.topology(parts[0].pool, fields.devices(items))


def _with_rules(part: resource_slices.ResourceSlice, rules: list[taint_rules.Rule]) -> resource_slices.ResourceSlice:
    """Return a slice with the taints that some rules put on its devices."""
    devices = [entry["name"] for entry in part.content.entries()]
    added = ((name, rule.taint) for rule in rules for name in devices if rule.selects(part.driver, part.pool, name))
    return replace(part, taints=(*part.taints, *((name, taint) for name, taint in added if taint)))


def _in_words(taint: resource_slices.DeviceTaint) -> str:
    """Say why a taint keeps a GPU from pods."""
    return _OWN_TAINTS.get(taint) or f"has taint {node_admission.spelled((taint.key, taint.value, taint.effect))}"


def _with_lost(last: NodeDevices, current: NodeDevices, in_use: Iterable[str]) -> NodeDevices:
    """Return a node with the devices that it has lost, marked; one that has others than before is what it is now.

    A lost device that is `in_use` stays in any case: its pod would else be counted on the GPU that moves up to its place.
    """
    had, has = _names(last), _names(current)
    lost = had - has
    if last.driver != current.driver or not lost:
        return current
    used = lost.intersection(map(whole_name, in_use))
    if last.stand_ins or not has < had or not (used or _kinds(current) <= _kinds(last)):
        return _with_stand_ins(last, current, used)
    renewed = {gpu.name: gpu for gpu in current.topology.gpus}
    gpus = tuple(
        replace(renewed.get(gpu.name, gpu), index=gpu.index, device_name=gpu.device_name) for gpu in last.topology.gpus
    )
    ports = {nic.device_name: nic for nic in current.topology.nics}
    nics = tuple(
        replace(ports.get(nic.device_name, nic), index=nic.index, kept_name=nic.kept_name) for nic in last.topology.nics
    )
    try:
        topology = replace(last.topology, gpus=gpus, nics=nics)
    except ValueError:  # they can't be GPUs of one node
        return _with_stand_ins(last, current, used)
    return _marked(last, replace(current, topology=topology), lost)


def _with_stand_ins(last: NodeDevices, current: NodeDevices, lost: set[str]) -> NodeDevices:
    """Return a node as it is published, with some lost GPUs and NICs after its own; these have no links."""
    if not lost:
        return current
    own = current.topology
    gpus, nics, models = list(own.gpus), list(own.nics), {gpu.model.name: gpu.model for gpu in own.gpus}
    for gpu in sorted((gpu for gpu in last.topology.gpus if gpu.name in lost), key=lambda gpu: gpu.name):
        like = models.get(gpu.model.name, gpu.model)  # a node has one model of a name, but for the tables of MIG
        model = replace(like, mig=gpu.model.mig, compute_slices=gpu.model.compute_slices)
        gpus.append(replace(gpu, index=len(gpus), device_name=gpu.name, model=model, numa=-1))
    for nic in sorted((nic for nic in last.topology.nics if nic.device_name in lost), key=lambda nic: nic.device_name):
        nics.append(replace(nic, index=len(nics), kept_name=nic.device_name, numa=-1))
    try:
        topology = replace(own, gpus=tuple(gpus), nics=tuple(nics))
    except ValueError:  # more than a node can have
        return current
    marked = _marked(last, replace(current, topology=topology), lost)
    # Nodes with equal contents share their positions, so these must differ from those of a node with the devices in place.
    return replace(marked, contents=(marked.contents[-1], *current.contents), stand_ins=True)


def _marked(last: NodeDevices, current: NodeDevices, lost: set[str]) -> NodeDevices:
    """Return a node with what was last published of some lost devices, and a taint on them."""
    gone = [entry for content in last.contents for entry in content.entries() if whole_name(entry["name"]) in lost]
    published = set(current.identities.values())
    kept = {key: value for key, value in last.identities.items() if key[1] == "nvlinkDomain" or value not in published}
    taints = (*current.taints, *((name, UNPUBLISHED) for name in sorted(lost)))
    contents = (*current.contents, resource_slices.content_of(gone))
    return replace(current, contents=contents, identities={**kept, **current.identities}, taints=taints)


def _kinds(machine: NodeDevices) -> set[tuple[object, ...]]:
    """Return what each GPU of a node is, where, and how it is divided; none of that changes when another one is lost."""
    return {(gpu.name, gpu.model, gpu.pci_bus_id, gpu.mig_enabled, gpu.shareable) for gpu in machine.topology.gpus}


def _names(machine: NodeDevices) -> set[str]:
    """Return the names of the whole devices of a node."""
    own = machine.topology
    others = {nic.device_name for nic in own.nics} | {device.device_name for device in own.accelerators}
    return others | {gpu.name for gpu in own.gpus}


def _bars(taint: resource_slices.DeviceTaint) -> bool:
    """Return whether a taint is a fault of the device rather than our mark of ownership."""
    return taint.effect == "NoExecute" or taint.key != names.OWNED


def _suiting_nodes(selectors: tuple[str, ...], catalog: device_catalog.Catalog) -> list[str]:
    try:
        match = catalog.match(device_catalog.DeviceFilter(selectors))
    except device_catalog.SelectorError:
        return []
    alike = (machines for machines, devices in zip(catalog.machines, catalog.unattached(match), strict=True) if devices)
    nodes = (machine.topology.name for machines in alike for machine in machines)
    return [node for node in nodes if match.own.get(node, True)]
