"""Reports the resource usage of pods and claims outside Muster's gangs to the decision machine, as events.

Each usage has a unique name, its "holder". A pod holds CPU, memory and a pod slot, and a claim holds devices. A shared
claim therefore counts once, and an allocated claim counts even before its pod is bound.
"""

import functools
import itertools
import operator
from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import structlog

from scheduler.core.gang import events
from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.model import node_constraints, nodes, plugin_resources
from scheduler.core.model.claims import MILLI, AllocatedDevices, Allocation, Partition, possible_mig_partitions
from scheduler.core.model.devices import PARTITION_INFIX, WHOLE_GPU_MILLI, Gpu, parent_device_name
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import nvidia_reader
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, node_devices, pods

log = structlog.get_logger()

type Taints = tuple[node_constraints.Taint, ...]

SLICES = 12
"""The maximum number of MIG memory slices on any GPU."""

LEAVING = "leaving"
"""The holder name prefix for third-party devices that a terminating pod still uses."""

NO_CAPACITY = ("Insufficient ", "Too many pods")
"""Substrings of kube-scheduler's messages which mean that a node lacks resources for a pod."""

OTHER_OBSTACLES = ("topology spread", "affinity rules", "persistentvolumeclaim", "resourceclaim")
"""Substrings of kube-scheduler's messages, in lower case, which mean that free devices are not enough for a pod."""


@dataclass(slots=True, eq=False)
class ForeignUsage:
    """Tracks the usage outside Muster's gangs that was reported to the decision machine, so that only changes are sent.

    A holder is the unique name of one usage, such as `pod/UID` or `claim/UID/POOL`.

    Attributes
    ----------
    pools : dict of claim UID to set of str
        The holder name suffixes under which each claim was reported.
    terminating : dict of str to float
        Holders that are about to free their resources, with the time when this was first seen.
    stuck : set of str
        Holders whose pods are stuck terminating. They are reported under a new name, so that the decision machine no
        longer expects their capacity.
    users : dict of claim UID to set of pod UID
        The `reservedFor` pods of each reported claim. If there are none, this is the owning pod, or the claim's own UID
        while it is being deleted.
    attached : dict of node to set of str
        The holders of each node's volumes.
    coming : dict of str to float
        Placeholders for pods that DaemonSets are about to create, with their expiry times.
    retained : set of pod UID
        Pods whose usage stays reported after their end, because it is reserved for their replacements.
    _by_kind : dict of str to holders
        Reported holders by name prefix. Most are pods, and each loop iteration looks up the other kinds.
    """

    reported: dict[str, events.Occupied] = field(default_factory=dict)
    pools: dict[str, frozenset[str]] = field(default_factory=dict)
    terminating: dict[str, float] = field(default_factory=dict)
    users: dict[str, frozenset[str]] = field(default_factory=dict)
    stuck: set[str] = field(default_factory=set)
    attached: dict[str, set[str]] = field(default_factory=dict)
    coming: dict[str, float] = field(default_factory=dict)
    _by_kind: dict[str, dict[str, None]] = field(default_factory=dict)
    retained: set[str] = field(default_factory=set, init=False)

    def __post_init__(self) -> None:
        for holder in self.reported:
            self._by_kind.setdefault(_kind(holder), {})[holder] = None

    def pod(
        self, pod: pods.Pod, ours: bool, live: fleet.Fleet | None = None, gang: str = "", has_budget: bool = False
    ) -> Iterator[events.Event]:
        """Yield events for changes in the resources that a pod occupies.

        `ours` means that the pod is deleted or already accounted for with its gang, so its usage is cleared. `gang`
        names its gang, if any. A pod with device-plugin GPUs on a node where a DRA driver also publishes them occupies
        all remaining GPUs, because only the kubelet knows which GPUs it has.
        """
        name = f"pod/{pod.uid}"
        node = pod.node or pod.nominated or _awaiting(pod)  # a nominated node is reserved for the pod
        if ours or not node or pod.finished:
            yield from self._vacate(name)
            return
        use = _use(pod)
        if pod.extended and live is not None and (host := live.machine(node)) is not None and host.plugin_devices:
            use = with_plugin_devices(use, host, pod.plugin_devices)
        # A pod that Muster has placed is only evicted with its gang, and a static pod outlives its deletion.
        is_victim = bool(pod.node and (use.mask or use.accelerators)) and not pod.ungated and pod.owner.kind != "Node"
        machine = live.machine(pod.node) if live is not None and pod.node and is_plugged(pod, live) else None
        if machine is not None and machine.driver and machine.topology.gpus:
            log.warning("GPUs are also allocated by a device plugin", node=pod.node, pod=pod.key)
            use = replace(use, mask=(1 << len(machine.topology.gpus)) - 1, milli=WHOLE_GPU_MILLI)
            is_victim = False
        more: dict[str, Any] = {"plugin_priority": pod.priority, "has_budget": has_budget} if is_victim else {}
        yields = pod.priority if pod.node and not (use.mask or use.accelerators or pod.claims) else None
        waits, member_of = None if pod.node else pod.priority, "" if yields is None else gang
        yield from self._there(name, node, use, waits=waits, yields=yields, member_of=member_of, **more)
        if self.coming and self.coming.pop(stand_in := _stand_in(node, pod), None) is not None:
            yield from self._vacate(stand_in)

    def forget(self) -> None:
        """Forget which resource usage outside Muster's gangs was reported, because the decision machine was discarded."""
        for table in (self.reported, self._by_kind, self.terminating, self.stuck):
            table.clear()

    def inherit(self, group: Sequence[events.Occupied]) -> events.Occupied:
        """Record pod usage that was reported to a previous decision machine, and merge it into one event.

        The events in `group` must differ only in pod and node.
        """
        holders = [each.holder for each in group]
        self.reported.update(zip(holders, group, strict=True))
        self._by_kind.setdefault("pod", {}).update(dict.fromkeys(holders))
        return replace(group[0], also_there=tuple([(each.holder, each.node) for each in group[1:]]))

    def ended(self, uids: Iterable[str]) -> Iterator[events.Event]:
        """Clear the resource usage of the given pods, and yield one event that frees all of it, if any had usage."""
        if vacated := [
            event.holder for uid in uids if uid not in self.retained for event in self._vacate(f"pod/{uid}")
        ]:
            yield events.Vacated(vacated[0], tuple(vacated[1:]))

    def retain(self, pod: pods.Pod, use: snapshots.Grant) -> Iterator[events.Event]:
        """Yield events that keep what an ended pod used occupied, for as long as the pod is in `retained`."""
        self.retained.add(pod.uid)
        yield from self._there(f"pod/{pod.uid}", pod.node, use)

    def expect(self, node: str, like: pods.Pod, until: float) -> Iterator[events.Event]:
        """Yield events that reserve node capacity, until time `until`, for a pod that a DaemonSet is about to create.

        The pod is only a prediction, so the capacity counts as soon to be free: a gang that needs it waits and does not
        preempt.
        """
        holder = _stand_in(node, like)
        self.coming[holder] = until
        yield from self._there(holder, node, _use(like), waits=like.priority)
        yield events.Ending(holder)

    def not_coming(self, now: float) -> Iterator[events.Event]:
        """Yield events that free the expired reservations for DaemonSet pods that were never created."""
        for holder in [holder for holder, until in self.coming.items() if until <= now]:
            del self.coming[holder]
            yield from self._vacate(holder)

    def claim(self, claim: claims.Claim, ours: bool, live: fleet.Fleet) -> Iterator[events.Event]:
        """Yield events for changes in the devices that a claim occupies in each pool. `ours` clears its usage."""
        pools = {} if ours or claim.rows is None else by_pool(claim.rows)
        prefix, had = f"claim/{claim.uid}/", self.pools.pop(claim.uid, frozenset())
        apart = {
            f"{pool}/{gpu}": (pool, use)
            for pool, rows in pools.items()
            for gpu, use in unpublished(live.machine(pool), rows)
        }
        for pool, rows in pools.items():
            pools[pool], shares = _further_shares(live.machine(pool), rows)
            apart |= {f"{pool}/{gpu}": (pool, use) for gpu, use in shares.items()}
        for name, (pool, use) in apart.items():
            yield from self._there(prefix + name, pool, use)
        for pool in sorted(had - pools.keys() - apart.keys()):
            yield from self._vacate(prefix + pool)
        self.users.pop(claim.uid, None)
        if pools:
            self.pools[claim.uid] = frozenset((*pools, *apart))
            made_for = (claim.owner.uid,) if claim.owner.kind == "Pod" else ()
            self.users[claim.uid] = frozenset(claim.reserved or ((claim.uid,) if claim.deleting else made_for))
        for pool, part in pools.items():
            machine = live.machine(pool)
            if machine is None:
                yield from self._vacate(prefix + pool)
                continue
            allocated = devices(machine, part)
            if allocated is not None:
                yield from self._there(prefix + pool, pool, allocated)

    def volumes(
        self, node: str, used: Mapping[str, int], unused: Iterable[tuple[str, str]], now: float
    ) -> Iterator[events.Event]:
        """Yield events for changes in a node's attached volumes that are not charged to any pod.

        Parameters
        ----------
        used : mapping of resource to int
            The number of volumes that are in use.
        unused : iterable of (str, resource)
            The volumes that are about to be detached, by name.
        """
        detaching: dict[str, tuple[tuple[str, int], ...]] = {
            f"{foreign_pods.DETACHING}/{node}/{name}": ((resource, 1),) for name, resource in unused
        }
        detached = self.attached.pop(node, set())
        for holder, counted in (detaching | ({f"volumes/{node}": tuple(sorted(used.items()))} if used else {})).items():
            self.attached.setdefault(node, set()).add(holder)
            detached.discard(holder)
            yield from self._there(holder, node, snapshots.Grant(0, resources=counted, pods=0))
        yield from self._terminating(detaching, now)
        for holder in sorted(detached):
            yield from self._vacate(holder)

    def foreign_devices(self, missing: Mapping[str, Mapping[str, int]]) -> Iterator[events.Event]:
        """Yield events that mark third-party DRA devices as occupied where they are missing, tainted or taken, or free
        them again.

        `missing` has the amounts by node and resource. Only changes are reported.
        """
        names = {f"devices/{node}": node for node in sorted(missing)}
        yield from self._vacate_all("devices", names)
        for holder, node in names.items():
            use = snapshots.Grant(0, resources=tuple(sorted(missing[node].items())), pods=0)
            yield from self._there(holder, node, use)

    def leaving_devices(
        self, devices_by_pod: Mapping[tuple[str, str], Mapping[str, int]], now: float
    ) -> Iterator[events.Event]:
        """Yield events for changes in the third-party devices of terminating pods, which are keyed by (pod UID, node)."""
        names = {f"{LEAVING}/{uid}/{node}": (uid, node) for uid, node in sorted(devices_by_pod)}
        yield from self._vacate_all(LEAVING, names)
        for holder, (uid, node) in names.items():
            use = snapshots.Grant(0, resources=tuple(sorted(devices_by_pod[uid, node].items())), pods=0)
            yield from self._there(holder, node, use)
            yield from self._terminating((holder,), now)

    def ends(self, moved: Iterable[str], leaves: Callable[[str], bool], now: float) -> Iterator[events.Event]:
        """Yield events announcing that the terminating pods in `moved`, and claims that only such pods use, will free capacity.

        Parameters
        ----------
        leaves : callable
            Returns whether the pod with a given UID is terminating, finished or deleted. Its claims stay allocated
            briefly afterwards.
        """
        left = set(filter(leaves, moved))
        if not left:
            return
        free = [claim for claim, users in self.users.items() if users & left and all(map(leaves, users))]
        holders = {f"pod/{uid}" for uid in left} | {
            f"claim/{claim}/{pool}" for claim in free for pool in self.pools[claim]
        }
        yield from self._terminating(holders, now)

    def _terminating(self, holders: Iterable[str], now: float) -> Iterator[events.Event]:
        """Yield an event announcing that each given pod, claim or volume will free its resources soon.

        Skip those whose usage was never reported, or that are already marked as terminating or stuck.
        """
        for holder in sorted(holders):
            if holder in self.reported and holder not in self.stuck and holder not in self.terminating:
                self.terminating[holder] = now
                yield events.Ending(holder)

    def users_of(self, holder: str) -> frozenset[str]:
        """Return the UIDs of the pods that must terminate before the resources of a pod or claim (`holder`) are freed.

        For a detaching volume, the result contains the node name instead.
        """
        kind, uid, *_ = holder.split("/")
        return (
            frozenset((uid,)) if kind in ("pod", LEAVING, foreign_pods.DETACHING) else self.users.get(uid, frozenset())
        )

    def consumers(self, called: str) -> frozenset[str] | None:
        """Return the UIDs of the pods behind a holder of the machine, or None if it is neither a pod nor a claim."""
        holder = called.removeprefix(f"{foreign_pods.STUCK}/")
        return self.users_of(holder) if _kind(holder) in ("pod", "claim") else None

    def mark_stuck(self, holders: Iterable[str]) -> Iterator[events.Event]:
        """Mark terminating pods, claims or volumes as stuck, and yield events so that gangs stop waiting for their resources."""
        for holder in sorted(holders):
            self.terminating.pop(holder, None)
            before = self.reported[holder]
            self.stuck.add(holder)
            self.reported[holder] = replace(before, holder=self._called(holder))
            yield from (self.reported[holder], events.Vacated(before.holder))  # occupy first, so nothing is free

    def unreleased(self) -> set[tuple[str, str]]:
        """Return (node, claim UID) for each claim that is stuck waiting for deallocation."""
        claims = (holder for holder in self.stuck if holder.startswith("claim/"))
        return {(self.reported[holder].node, holder.split("/")[1]) for holder in claims}

    def _called(self, holder: str) -> str:
        """Return the name under which a pod's or claim's usage is reported, with a prefix if it is stuck terminating."""
        return f"{foreign_pods.STUCK}/{holder}" if holder in self.stuck else holder

    def conflicts(self, closed: Mapping[tuple[str, str], snapshots.Grant]) -> Iterator[events.Event]:
        """Yield events that block double-allocated devices, keyed by (node, name), and unblock resolved conflicts."""
        names = {f"conflict/{node}/{name}": (node, blocked) for (node, name), blocked in closed.items()}
        yield from self._vacate_all("conflict", names)
        for holder, (node, blocked) in names.items():
            yield from self._there(holder, node, blocked)

    def uncounted(self, machines: Iterable[nodes.NodeTopology]) -> Iterator[events.Event]:
        """Yield events that block all accelerators of nodes whose claims are not counted yet, and unblock other nodes."""
        names = {f"uncounted/{machine.name}": machine for machine in machines}
        yield from self._vacate_all("uncounted", names)
        for holder, machine in names.items():
            kinds = Counter(accelerator.kind for accelerator in machine.accelerators)
            every = (1 << len(machine.gpus)) - 1
            use = snapshots.Grant(
                0, mask=every, milli=WHOLE_GPU_MILLI, accelerators=tuple(sorted(kinds.items())), pods=0
            )
            yield from self._there(holder, machine.name, use)

    def taints(self, tainted: Iterable[tuple[str, str]], live: fleet.Fleet) -> Iterator[events.Event]:
        """Yield events that restrict unallocated tainted devices, given as (node, name), to pods that tolerate the taints.

        Devices that a device plugin reports as unallocatable are blocked for all pods.
        """
        names = {f"taint/{node}/{name}": (node, name) for node, name in tainted}
        short = {unallocatable(each.topology.name): each for each in live.machines() if each.unallocatable}
        yield from self._vacate_all("taint", names.keys() | short.keys())
        for holder, host in short.items():
            use = with_plugin_devices(snapshots.Grant(0, pods=0), host, host.unallocatable)
            yield from self._there(holder, host.topology.name, use)
        closing: dict[str, dict[str, tuple[int, int]]] = {}
        for holder, (node, name) in names.items():
            machine = live.machine(node)
            tainted_devices = (
                None if machine is None else devices(machine, [Allocation(machine.driver_of(name), node, name, "")])
            )
            if machine is not None and tainted_devices is not None:
                profile = ""
                if isinstance(part := machine.devices().get(name), Partition) and live.device_taints(node, name):
                    if node not in closing:
                        closing[node] = dict(_closing_slices(machine, live))
                    tainted_devices = replace(tainted_devices, partitions=(closing[node][name],))
                    profile = part.profile.name
                yield from self._there(holder, node, tainted_devices, live.device_taints(node, name), profile=profile)

    def _vacate_all(self, kind: str, but: Container[str]) -> Iterator[events.Event]:
        """Yield events that free every reported resource usage whose name has the prefix `kind`, except the names in `but`."""
        for holder in [name for name in self._by_kind.get(kind, ()) if name not in but]:
            yield from self._vacate(holder)

    def _there(
        self, holder: str, node: str, use: snapshots.Grant, taints: Taints = (), **more: Any
    ) -> Iterator[events.Event]:
        """Yield an event that `holder`, such as a pod or claim, occupies resources on a node, unless that was already reported.

        `more` sets further event fields.
        """
        there = events.Occupied(self._called(holder), node, use, taints, **more)
        if self.reported.get(holder) != there:
            self.reported[holder] = there
            self._by_kind.setdefault(_kind(holder), {})[holder] = None
            yield there

    def _vacate(self, holder: str) -> Iterator[events.Vacated]:
        if self.reported.pop(holder, None) is not None:
            self._by_kind[_kind(holder)].pop(holder)
            called = self._called(holder)
            self.stuck.discard(holder)
            self.terminating.pop(holder, None)
            yield events.Vacated(called)


def together(follows: Iterable[events.Event]) -> Iterator[events.Event]:
    """Merge consecutive events that report identical resource usage for different pods or claims, preserving event order."""
    for _, run in itertools.groupby(follows, _usage_key):
        first, *others = run
        if others and isinstance(first, events.Occupied):
            places = ((each.holder, each.node) for each in others if isinstance(each, events.Occupied))
            yield replace(first, also_there=tuple(places))
        else:
            yield from (first, *others)


def _usage_key(event: events.Event) -> Hashable:
    if not isinstance(event, events.Occupied):
        return None
    as_victim = event.yields, event.plugin_priority, event.has_budget
    return event.use, event.device_taints, event.waits, as_victim, event.profile, event.member_of


def _kind(holder: str) -> str:
    return holder.partition("/")[0]


def _use(pod: pods.Pod) -> snapshots.Grant:
    return _grant(pod.cpu_milli, pod.memory_mib, pod.resources + pod.extended)


@functools.lru_cache(maxsize=1024)  # replicas of a workload share one grant object
def _grant(cpu_milli: int, memory_mib: int, others: tuple[tuple[str, int], ...]) -> snapshots.Grant:
    counted = tuple(sorted((name, count) for name, count in others if count))
    return snapshots.Grant(0, cpu_milli=cpu_milli, memory_mib=memory_mib, resources=counted)


def unallocatable(node: str) -> str:
    """Return the name under which a node's unallocatable device-plugin devices are reported as occupied."""
    return f"taint/{node}"


def with_plugin_devices(
    use: snapshots.Grant, machine: node_devices.NodeDevices, amounts: plugin_resources.Amounts
) -> snapshots.Grant:
    """Return a copy of `use` in which the device-plugin resources in `amounts` count as devices of the node.

    The GPU mask only encodes the number of GPUs, not their identity.
    """
    own = {name: count for name, count in amounts if name in dict(machine.plugin_devices)}
    others = tuple(each for each in use.resources if each[0] not in own)
    gpus = min(own.pop(machine.gpu_resource, 0), len(machine.topology.gpus))
    milli = WHOLE_GPU_MILLI if gpus else 0
    return replace(use, mask=(1 << gpus) - 1, milli=milli, accelerators=tuple(sorted(own.items())), resources=others)


def holders(running: Iterable[pods.Pod], own: Iterable[claims.Claim]) -> tuple[str, ...]:
    """Return the sorted names, such as `pod/UID`, under which the usage of pods and claims outside placed gangs is reported."""
    allocated = {f"claim/{claim.uid}/{row.pool}" for claim in own for row in claim.rows or ()}
    return tuple(sorted({f"pod/{pod.uid}" for pod in running} | allocated))


def _stand_in(node: str, pod: pods.Pod) -> str:
    return f"{foreign_pods.EXPECTED_DAEMON}/{node}/{pod.owner.uid}"


def _awaiting(pod: pods.Pod) -> str:
    """Return the target node of a pending DaemonSet pod for which capacity should be reserved, or "" for other pods.

    Such a pod can run nowhere else, and queued gangs would fill a new node first. Nothing is reserved once the pod has
    failed to fit, because it may never fit. A pod with claims is planned like any other.
    """
    if pod.owner.kind != "DaemonSet" or pod.claims or pod.gates or pod.deleting:
        return ""
    return "" if any(words in pod.unbound for words in NO_CAPACITY) else pod.pinned


def _closing_slices(machine: node_devices.NodeDevices, live: fleet.Fleet) -> Iterator[tuple[str, tuple[int, int]]]:
    """Yield (name, (GPU index, slice bit)) for each tainted partition: the memory slice to occupy in order to block it.

    Occupying one slice is enough, so the slice that the fewest untainted partitions need is chosen. A driver taints
    every partition that overlaps a faulty instance, including the full-GPU one, although the remaining memory is
    healthy.
    """
    parts = {name: part for name, part in machine.devices().items() if isinstance(part, Partition)}
    tainted = {name: part for name, part in parts.items() if live.device_taints(machine.topology.name, name)}
    closed = {part.device_name for part in tainted.values()}  # a partition has two names
    sound = (part for name, part in parts.items() if name == part.device_name and name not in closed)
    needs = Counter((part.gpu.index, index) for part in sound for index in _memory_slices(part))
    for name, part in tainted.items():
        _, index = min((needs[part.gpu.index, index], index) for index in _memory_slices(part))
        yield name, (part.gpu.index, 1 << index)


def _memory_slices(part: Partition) -> range:
    return part.gpu.model.partition_memory_bit_positions(part.profile, part.start)


def is_plugged(pod: pods.Pod, live: fleet.Fleet) -> bool:
    """Return whether a pod uses GPUs from a device plugin, even if the plugin has since been removed from its node.

    Such a node still lists the resource with a count of 0. If the node does not list it, the kubelet starts the pod
    without GPUs.
    """
    if not pod.extended:
        return False
    node = live.node(pod.node)
    known = dict(node.extended) if node is not None else {}
    return any(name in known for name, _ in pod.plugin_devices)


def by_pool(rows: Iterable[Allocation]) -> dict[str, list[Allocation]]:
    """Group allocated devices by pool, which is the node."""
    pools: dict[str, list[Allocation]] = {}
    for row in rows:
        pools.setdefault(row.pool, []).append(row)
    return pools


def devices(machine: node_devices.NodeDevices, rows: Iterable[Allocation]) -> snapshots.Grant | None:
    """Convert the allocations on a node to a devices-only grant. Return None if none is in Muster's inventory."""
    mine = [row for row in rows if row.driver == machine.driver_of(row.device) and row.pool == machine.topology.name]
    known = machine.devices()
    strange = [
        row.device
        for row in mine
        if row.device not in known and not nvidia_reader.is_vm_passthrough_device(row.driver, row.device)
    ]
    if strange:
        log.warning("allocated devices are not published", node=machine.topology.name, devices=strange)
    allocated = machine.allocated_devices([row for row in mine if row.device in known])
    if not (allocated.gpus or allocated.partitions or allocated.nic_mask or allocated.accelerators):
        return None
    return grant(machine.topology, allocated)


def has_unequal_shares(machine: node_devices.NodeDevices | None, rows: Iterable[Allocation]) -> bool:
    """Return whether allocations take different fractions of different GPUs, which a single grant cannot represent."""
    return len(set(_milli_by_gpu(machine, rows).values())) > 1


def _milli_by_gpu(machine: node_devices.NodeDevices | None, rows: Iterable[Allocation]) -> dict[str, int]:
    if machine is None:
        return {}
    known = machine.devices()
    allocated = machine.allocated_devices([row for row in rows if row.driver == machine.driver and row.device in known])
    return {machine.topology.gpus[gpu].name: milli for gpu, milli in allocated.milli_by_gpu.items()}


def _further_shares(
    machine: node_devices.NodeDevices | None, rows: list[Allocation]
) -> tuple[list[Allocation], dict[str, snapshots.Grant]]:
    """Split a claim with shares of several GPUs into the rows that fit one grant, and a grant for each further GPU.

    A grant has the same fraction of each of its GPUs, and the decision machine ignores a GPU with less than that left.
    A share without a milli amount counts as the whole GPU, which other claims may also use.
    """
    milli = _milli_by_gpu(machine, rows) if len(rows) > 1 else {}
    unsized = any(row.share_id and MILLI not in dict(row.consumed) for row in rows)
    if machine is None or not (unsized or any(each < WHOLE_GPU_MILLI for each in milli.values())):
        return rows, {}
    further = {gpu: devices(machine, [row for row in rows if row.device == gpu]) for gpu in list(milli)[1:]}
    return [row for row in rows if row.device not in further], {gpu: use for gpu, use in further.items() if use}


def unpublished(
    machine: node_devices.NodeDevices | None, rows: Iterable[Allocation]
) -> Iterator[tuple[str, snapshots.Grant]]:
    """Yield (GPU name, grant) to block the memory of partitions that are still allocated but no longer published.

    The whole GPU is blocked if the memory slices cannot be derived from the partition's name.
    """
    if machine is None:
        return
    cut = {row.device for row in rows if row.driver == machine.driver and PARTITION_INFIX in row.device}
    lost = cut - machine.devices().keys() if cut else set()
    for gpu in machine.topology.gpus if lost else ():
        if not (own := [name for name in lost if parent_device_name(name) == gpu.name]):
            continue
        use = snapshots.Grant(0, mask=1 << gpu.index, pods=0)
        offered = functools.reduce(operator.or_, (part.slice_mask for part in possible_mig_partitions(gpu)), 0)
        if not offered:
            yield gpu.name, replace(use, milli=WHOLE_GPU_MILLI)
        elif slices := offered & functools.reduce(operator.or_, (_slices_named(gpu, name) or offered for name in own)):
            yield gpu.name, replace(use, partitions=((gpu.index, slices),))


def _slices_named(gpu: Gpu, name: str) -> int:
    """Return the memory-slice mask of the named partition, or 0 if it matches no MIG profile of the GPU or its model."""
    profiles = (*gpu.model.mig, *gpu_models.catalog_model_or_placeholder(gpu.model.name).mig)
    possible = (Partition(gpu, profile, start) for profile in profiles for start in range(SLICES))
    return next((part.slice_mask for part in possible if name in part.possible_device_names), 0)


def grant(machine: nodes.NodeTopology, allocated: AllocatedDevices) -> snapshots.Grant:
    """Convert allocated devices to a grant that has no CPU, memory or pod slot."""
    kinds = sorted(machine.accelerators[index].kind for index in allocated.accelerators)
    return snapshots.Grant(
        0,
        mask=allocated.gpu_mask,
        milli=allocated.milli,
        sharing=allocated.sharing,
        partitions=allocated.partitions,
        order=allocated.gpus,
        nic_mask=allocated.nic_mask,
        accelerators=tuple((kind, kinds.count(kind)) for kind in dict.fromkeys(kinds)),
        pods=0,
    )
