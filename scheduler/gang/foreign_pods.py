"""What pods that are no gangs of ours hold: kube-scheduler's own, daemons, and devices that must not be given out.

They do not ask: they hold. Where the cluster says that two hold the same, the first keeps it here and the others have
what is left, until it is free.
"""

import functools
import itertools
import math
import operator
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from scheduler.model import devices, gangs, node_admission
from scheduler.snapshot import bulk, plugin_gpus, snapshots

DETACHING = "detaching"
"""Kind of the holders that are volumes which no pod of their node uses any more."""

COMING = "daemon"
"""Kind of the holders that stand in for pods which DaemonSets are about to make."""


@dataclass(frozen=True, slots=True)
class ForeignPod:
    """One holder.

    Attributes
    ----------
    taken : Grant or None
        What of `wanted` could be taken, None on a node that the fleet does not have. It may have the node's row
        in an earlier fleet; `ForeignPods.taken` has the present one.
    taints : tuple of Taint
        The taints that close it, if no pod holds it.
    waits : int or None
        The priority of a pod that does not run yet: what is reserved for it is open to gangs that are more important.
    yields : int or None
        The priority of a pod that kube-scheduler may preempt for a higher-priority one.
    """

    node: str
    wanted: snapshots.Grant
    taken: snapshots.Grant | None = None
    taints: tuple[node_admission.Taint, ...] = ()
    waits: int | None = None
    yields: int | None = None

    def having(self, taken: snapshots.Grant | None, yields: int | None) -> "ForeignPod":
        """Return a changed copy; `replace` is too slow for every pod of the cluster."""
        return ForeignPod(self.node, self.wanted, taken, self.taints, self.waits, yields)


@dataclass(slots=True, eq=False)
class ForeignPods:
    """All holders, in the order in which they came.

    Attributes
    ----------
    short : set of str
        Nodes on which a holder could not have all that it holds.
    ending : set of str
        Holders that are being deleted.
    waiting : set of str
        Holders that do not run yet.
    profiles : dict of holder to str
        Tainted partitions, with their MIG profiles.
    _tainted : set of str
        Holders that are taints.
    _rows : dict of node to int
        In the fleet of the last `move`.
    members : dict of holder to str
        Pods without devices, with the gangs that they leave with.
    """

    short: set[str] = field(default_factory=set)
    _by_holder: dict[str, ForeignPod] = field(default_factory=dict)
    _by_node: dict[str, dict[str, None]] = field(default_factory=dict)
    ending: set[str] = field(default_factory=set)
    waiting: set[str] = field(default_factory=set)
    _yields: Counter[int] = field(default_factory=Counter)
    profiles: dict[str, str] = field(default_factory=dict)
    _tainted: set[str] = field(default_factory=set)
    _rows: dict[str, int] = field(default_factory=dict)
    members: dict[str, str] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self._by_holder)

    def copy(self) -> "ForeignPods":
        """Return holders of their own."""
        by_node = {node: dict(holders) for node, holders in self._by_node.items()}
        marks = set(self.short), dict(self._by_holder), by_node, set(self.ending), set(self.waiting)
        more = self._yields.copy(), dict(self.profiles), set(self._tainted), self._rows, dict(self.members)
        return ForeignPods(*marks, *more)

    @property
    def least(self) -> float:
        """Return the lowest priority of those that kube-scheduler may preempt for others; infinite for none."""
        return min(self._yields, default=math.inf)

    def put(
        self,
        snapshot: snapshots.Snapshot,
        holder: str,
        node: str,
        wanted: snapshots.Grant,
        taints: tuple[node_admission.Taint, ...] = (),
        waits: int | None = None,
    ) -> bool:
        """Note what a holder has; return whether capacity may have appeared."""
        before = self._by_holder.get(holder)
        pod = ForeignPod(node, replace(wanted, node=0) if wanted.node else wanted, None, taints, waits)
        if before is not None and replace(before, taken=None, yields=None) == pod:
            return False
        ending = holder in self.ending
        free = before is not None and self.drop(snapshot, holder)
        self._by_node.setdefault(node, {})[holder] = None
        self._by_holder[holder] = pod
        if taints:
            self._tainted.add(holder)
        if waits is not None:
            self.waiting.add(holder)
        if self.waiting and not self.waiting.isdisjoint(self._by_node[node]):
            self.leave(snapshot, node)  # those that run have theirs first
            self.enter(snapshot, node)
        else:
            self._take(snapshot, holder)
        if ending:
            self.ending.add(holder)
        return free

    def put_running(
        self, snapshot: snapshots.Snapshot, places: Sequence[tuple[str, str]], use: snapshots.Grant, yields: int | None
    ) -> list[tuple[str, str]]:
        """Do as `put` and `rank` for many new pods that run and hold the same; return the holders and nodes that are left.

        Only nodes on which the order does not matter are served: all of these pods fit, and none waits there.
        """
        if len(places) < bulk.FEW or not _is_plain(use) or use.node or min(use.cpu_milli, use.memory_mib, use.pods) < 0:
            return list(places)
        holders = {holder for holder, _ in places}
        if len(holders) < len(places) or not self._by_holder.keys().isdisjoint(holders):
            return list(places)
        rows, busy = snapshot.topology.row, {self._by_holder[holder].node for holder in self.waiting}
        self._rows = self._rows or rows
        counts = Counter(node for _, node in places)
        nodes = [node for node in counts if node not in busy and self._rows.get(node, -1) == rows.get(node)]
        fits = bulk.hold_copies(snapshot, use, [rows[node] for node in nodes], [counts[node] for node in nodes])
        served = {node: ForeignPod(node, use, use, (), None, yields) for node in itertools.compress(nodes, fits)}
        left = []
        for holder, node in places:
            if (pod := served.get(node)) is None:
                left.append((holder, node))
            else:
                self._by_holder[holder] = pod
                self._by_node.setdefault(node, {})[holder] = None
        self._count(yields, len(places) - len(left))
        return left

    def rank(self, holder: str, yields: int | None) -> None:
        """Note the priority of a holder that kube-scheduler may preempt for higher-priority pods, None for one that stays."""
        pod = self._by_holder[holder]
        if pod.yields != yields:
            self._count(pod.yields, -1)
            self._count(yields, +1)
            self._by_holder[holder] = pod.having(pod.taken, yields)

    def narrow(self, holder: str, profile: str) -> None:
        """Note that a holder keeps its slices from partitions of one MIG profile only; "" for one that keeps them from all."""
        if profile:
            self.profiles[holder] = profile

    def join(self, holder: str, gang: str) -> None:
        """Note with which gang a holder leaves; "" for none."""
        if gang:
            self.members[holder] = gang
        else:
            self.members.pop(holder, None)

    def of_other_profiles(self, gang: gangs.Gang) -> set[str]:
        """Return the tainted partitions that keep nothing from a gang: it asks for partitions, and none of their profile."""
        if not self.profiles:
            return set()
        asked = [pod for role in gang.roles for pod in (role.request, *role.request.alternatives) if pod.mig]
        own = {profile for pod in asked for profile in pod.mig.split(devices.BESIDE)}
        return {holder for holder, profile in self.profiles.items() if own and profile not in own}

    def _count(self, yields: int | None, change: int) -> None:
        """Count the holders of a priority that leave for others."""
        if yields is not None:
            self._yields[yields] += change
            if not self._yields[yields]:
                del self._yields[yields]

    def end(self, holder: str) -> None:
        """Note that a holder is being deleted."""
        if holder in self._by_holder:
            self.ending.add(holder)

    def yielding(self, tolerations: Sequence[node_admission.Toleration], priority: int) -> set[str]:
        """Return the holders that keep nothing from a gang: taints that it tolerates, and lower-priority pods that wait.

        kube-scheduler counts the pods for which it frees capacity on a node where they are as important as the pod that it
        places, or more so.
        """
        wanted = node_admission.Admission(tolerations=tuple(tolerations))
        tainted = self._tainted if tolerations else ()
        tolerated = (holder for holder in tainted if wanted.tolerates(self._by_holder[holder].taints))
        return {*tolerated, *(holder for holder in self.waiting if (self._by_holder[holder].waits or 0) < priority)}

    def closed_gpus(self, tolerations: Sequence[node_admission.Toleration]) -> Iterator[tuple[str, int]]:
        """Yield the whole GPUs that taints close to pods with some tolerations, each with its node."""
        wanted = node_admission.Admission(tolerations=tuple(tolerations))
        for pod in (self._by_holder[holder] for holder in sorted(self._tainted)):
            if not (pod.wanted.partitions or wanted.tolerates(pod.taints)):
                mask = pod.wanted.mask
                yield from ((pod.node, gpu) for gpu in range(mask.bit_length()) if mask >> gpu & 1)

    def preemptible(self, nodes: Iterable[str], priority: int) -> set[str]:
        """Return the holders on some nodes that kube-scheduler may preempt for a pod of a priority."""
        there = (holder for node in nodes for holder in self._by_node.get(node, ()))
        yields = ((holder, self._by_holder[holder].yields) for holder in there)
        return {holder for holder, own in yields if own is not None and own < priority}

    def ends_on(self, node: str) -> bool:
        """Return whether a holder on a node is being deleted."""
        return not self.ending.isdisjoint(self._by_node.get(node, ()))

    def is_overfull(self, node: str) -> bool:
        """Return whether holders on a node lack something beside devices, even when those that end now are gone."""
        lacking = Counter[str]()
        for holder in self._by_node.get(node, ()) if node in self.short else ():
            pod = self._by_holder[holder]
            lacking.update(() if holder in self.ending else _amounts(pod.wanted))
            lacking.subtract(_amounts(pod.taken) if pod.taken else ())
        return bool(+lacking)

    def crowding(
        self, snapshot: snapshots.Snapshot, gang: gangs.Gang, grant: snapshots.Grant, counts: Callable[[str], bool]
    ) -> frozenset[str]:
        """Return the holders for which a node lacks something of a gang's grant, even when those that end now are gone.

        They have taken what was meant for the gang, and kube-scheduler preempts none of them for it. `counts` says which
        holders may be such.
        """
        node = snapshot.topology.nodes[grant.node].name
        if node not in self.short:
            return frozenset()
        there = {holder: self._by_holder[holder] for holder in self._by_node.get(node, ())}
        gone = self.ending | self.yielding((), gang.in_pods)
        gone |= self.preemptible((node,), gang.in_pods) if gang.preempts else set()
        staying = {holder: pod for holder, pod in there.items() if holder not in gone and counts(holder)}
        free = {name: snapshot.resource_free(name) for name, _ in grant.resources}
        free |= {"cpu": snapshot.cpu_free, "memory": snapshot.memory_free, "pods": snapshot.pods_free}
        left = Counter({name: max(0, int(amounts[grant.node])) for name, amounts in free.items()})
        for holder, pod in there.items():
            if pod.taken and (holder in gone or holder in staying):
                left.update(_amounts(pod.taken))
        for pod in staying.values():
            left.subtract(_amounts(pod.wanted))
        return frozenset(staying if any(left[name] < 0 for name in +_amounts(grant)) else ())

    def without(
        self, snapshot: snapshots.Snapshot, gone: Collection[str], given_back: Sequence[snapshots.Grant] = ()
    ) -> snapshots.Snapshot:
        """Return a snapshot as it is without some holders, and with what gangs give back; a copy where that differs.

        What they leave goes first to other holders that could not have all that they hold.
        """
        grants = [*given_back, *self._all_taken(sorted(gone))]
        if not grants:
            return snapshot
        free = snapshot.copy()
        bulk.release_all(free, grants)
        nodes = {snapshot.topology.nodes[grant.node].name for grant in grants} if self.short else set()
        for node in sorted(self.short & nodes):
            staying = [holder for holder in self._in_turn(node) if holder not in gone]
            bulk.release_all(free, list(self._all_taken(staying)))
            for holder in staying:
                wanted = replace(self._by_holder[holder].wanted, node=free.topology.row[node])
                _take(free, plugin_gpus.on_free(free, wanted))
        return free

    def drop(self, snapshot: snapshots.Snapshot, holder: str) -> bool:
        """Forget a holder; return whether capacity may have appeared."""
        taken, pod = self.taken(holder), self._by_holder.pop(holder, None)
        self.ending.discard(holder)
        self.waiting.discard(holder)
        self.profiles.pop(holder, None)
        self.members.pop(holder, None)
        self._tainted.discard(holder)
        if pod is None:
            return False
        self._count(pod.yields, -1)
        if taken is not None:
            snapshot.release(taken)
        del self._by_node[pod.node][holder]
        if not self._by_node[pod.node]:
            del self._by_node[pod.node]
        self.settle(snapshot, pod.node)
        return taken is not None

    def taken(self, holder: str) -> snapshots.Grant | None:
        """Return what a holder has on the snapshot now."""
        pod = self._by_holder.get(holder)
        if pod is None or pod.taken is None:
            return None
        if (row := self._rows.get(pod.node, pod.taken.node)) != pod.taken.node:
            pod = self._by_holder[holder] = pod.having(pod.taken.on(row), pod.yields)
        return pod.taken

    def gpus_on(self, node: str, in_use: bool = False) -> int:
        """Return the mask of the GPUs that the holders on a node have; with `in_use` without those that only a taint has."""
        holders = (each for each in self._by_node.get(node, ()) if not (in_use and each in self._tainted))
        return functools.reduce(operator.or_, (grant.mask for grant in self._all_taken(holders)), 0)

    def _all_taken(self, holders: Iterable[str]) -> Iterator[snapshots.Grant]:
        return filter(None, map(self.taken, holders))

    def settle(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Something became free on a node: those who could not have all try again."""
        if node in self.short:
            self.leave(snapshot, node)
            self.enter(snapshot, node)

    def leave(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Give everything on a node back, to be taken again by `enter`."""
        for holder in self._by_node.get(node, ()):
            if (taken := self.taken(holder)) is not None:
                snapshot.release(taken)
                self._by_holder[holder] = replace(self._by_holder[holder], taken=None)

    def enter(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Take what is held on a node, as far as it is free."""
        self.short.discard(node)
        for holder in self._in_turn(node):
            self._take(snapshot, holder)

    def move(self, snapshot: snapshots.Snapshot, nodes: Collection[str] | None = None) -> None:
        """Go on in the snapshot of another fleet, in which nothing is taken yet on some `nodes`, or on any.

        Those that are `short` have to be among them.
        """
        short, self.short, self._rows = self.short, set(), snapshot.topology.row
        for node in self._by_node if nodes is None else sorted(self._by_node.keys() & nodes):
            holders = self._in_turn(node)
            for holder in holders if node in short else self._take_together(snapshot, node, holders):
                self._by_holder[holder] = replace(self._by_holder[holder], taken=None)
                self._take(snapshot, holder)

    def _take_together(self, snapshot: snapshots.Snapshot, node: str, holders: list[str]) -> list[str]:
        """Take again what the holders without devices had on a node, if the order does not matter; return the others.

        Most pods of a cluster are such. One by one they would take many seconds whenever a node comes or goes.
        """
        plain, others = [], []
        for holder in holders:
            had = self._by_holder[holder].taken
            if had is None or node not in self._rows:
                return holders
            if not (had.mask or had.nic_mask or had.accelerators):
                plain.append(had)
            elif +_amounts(had):
                return holders
            else:
                others.append(holder)
        whole = _sum(self._rows[node], plain)
        if not plain or _possible(snapshot, whole) != whole:
            return holders
        snapshot.hold(whole)
        return others

    def grants(self) -> Iterator[snapshots.Grant]:
        """Yield what is taken."""
        return self._all_taken(self._by_holder)

    def _in_turn(self, node: str) -> list[str]:
        """Return the holders on a node: those that run as they came, then those that wait, the most important first."""
        holders = list(self._by_node.get(node, ()))
        if not self.waiting.isdisjoint(holders):
            waits = {holder: self._by_holder[holder].waits for holder in holders}
            holders.sort(key=lambda holder: -math.inf if waits[holder] is None else -(waits[holder] or 0))
        return holders

    def _take(self, snapshot: snapshots.Snapshot, holder: str) -> None:
        pod = self._by_holder[holder]
        row = snapshot.topology.row.get(pod.node)
        if row is None:
            return
        wanted = plugin_gpus.on_free(snapshot, _on_row(pod.wanted, row))
        taken = _take(snapshot, wanted)
        self._by_holder[holder] = pod.having(taken, pod.yields)
        if taken is not wanted and taken != wanted:
            self.short.add(pod.node)


def _on_row(grant: snapshots.Grant, row: int) -> snapshots.Grant:
    """Return a grant on another node; `replace` is too slow for every pod of the cluster."""
    if _is_plain(grant):
        return snapshots.Grant(row, 0, 0, grant.cpu_milli, grant.memory_mib, pods=grant.pods)
    return replace(grant, node=row)


def _amounts(grant: snapshots.Grant) -> Counter[str]:
    """Return what a grant takes of its node beside devices."""
    return Counter({"cpu": grant.cpu_milli, "memory": grant.memory_mib, "pods": grant.pods, **dict(grant.resources)})


def _sum(row: int, grants: Sequence[snapshots.Grant]) -> snapshots.Grant:
    """Return grants without devices as one."""
    resources = Counter[str]()
    for name, amount in (each for grant in grants for each in grant.resources):
        resources[name] += amount
    return snapshots.Grant(
        row,
        cpu_milli=sum(grant.cpu_milli for grant in grants),
        memory_mib=sum(grant.memory_mib for grant in grants),
        pods=sum(grant.pods for grant in grants),
        resources=tuple(resources.items()),
    )


def _take(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> snapshots.Grant:
    """Take what is free of a grant; return that."""
    row = wanted.node
    up = bool(snapshot.up[row])
    if not up:
        snapshot.set_up(row, True)
    possible = _possible(snapshot, wanted)
    snapshot.hold(possible)  # gangs that run may have more CPU than the node has left
    if not up:
        snapshot.set_up(row, False)
    return possible


def _possible(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> snapshots.Grant:
    """Return the part of a grant that is free on its node."""
    row = wanted.node
    if _is_plain(wanted) and (
        0 <= wanted.cpu_milli <= snapshot.cpu_free.item(row)
        and 0 <= wanted.memory_mib <= snapshot.memory_free.item(row)
        and 0 <= wanted.pods <= snapshot.pods_free.item(row)
    ):
        return wanted
    milli = _share(snapshot, wanted)
    gpus = tuple(gpu for gpu in wanted.gpus if _free(snapshot, row, gpu, milli)) if milli else ()
    partitions = _partitions(snapshot, wanted)
    held = {*gpus, *(gpu for gpu, _ in partitions)}
    accelerators = (
        (kind, min(count, int(snapshot.accelerators_free[kind][row])))
        for kind, count in wanted.accelerators
        if kind in snapshot.accelerators_free
    )
    return snapshots.Grant(
        row,
        mask=sum(1 << gpu for gpu in held),
        milli=milli if gpus else 0,
        order=gpus if wanted.order and gpus else (),
        partitions=partitions,
        cpu_milli=max(0, min(wanted.cpu_milli, int(snapshot.cpu_free[row]))),
        memory_mib=max(0, min(wanted.memory_mib, int(snapshot.memory_free[row]))),
        nic_mask=wanted.nic_mask & int(snapshot.nic_mask[row]),
        accelerators=tuple((kind, count) for kind, count in accelerators if count),
        pods=max(0, min(wanted.pods, int(snapshot.pods_free[row]))),
        resources=tuple(
            (name, most)
            for name, amount in wanted.resources
            if (most := min(amount, int(snapshot.resource_free(name)[row]))) > 0
        ),
    )


def _is_plain(grant: snapshots.Grant) -> bool:
    """Return whether a grant is only CPU, memory and a pod slot, as those of most pods are."""
    of_gpus = grant.mask or grant.milli or grant.order or grant.partitions
    return not (of_gpus or grant.nic_mask or grant.accelerators or grant.resources)


def _share(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> int:
    """Return how much of each GPU is taken: of a single one what is left of it."""
    if len(wanted.gpus) != 1 or wanted.partitions or wanted.gpus[0] >= int(snapshot.topology.gpus[wanted.node]):
        return wanted.milli
    return min(wanted.milli, int(snapshot.gpu_free[wanted.node, wanted.gpus[0]]))


def _free(snapshot: snapshots.Snapshot, row: int, gpu: int, milli: int) -> bool:
    return gpu < int(snapshot.topology.gpus[row]) and int(snapshot.gpu_free[row, gpu]) >= milli


def _partitions(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> tuple[tuple[int, int], ...]:
    """Return what is free of the partitions, each beside those before it."""
    used: dict[int, int] = {}
    free = []
    for gpu, slices in wanted.partitions:
        if gpu >= int(snapshot.topology.gpus[wanted.node]):
            continue
        before = used.get(gpu, int(snapshot.slices_used[wanted.node, gpu]))
        left = slices & ~before
        if left and (before or int(snapshot.gpu_free[wanted.node, gpu]) == snapshots.FULL):
            used[gpu] = before | left
            free.append((gpu, left))
    return tuple(free)
