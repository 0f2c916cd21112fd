"""Accounts for resources used outside Muster's gangs, by "holders": ordinary pods, DaemonSets and tainted devices.

Holders are observed, not scheduled. If two claim the same resource, the first is charged for it, and the other gets
only the remainder until it is free.
"""

import functools
import itertools
import math
import operator
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.core.model import devices, gangs, node_constraints
from scheduler.core.snapshot import bulk, plugin_gpus, snapshots

DETACHING = "detaching"
"""The name prefix of holders that represent attached volumes which no pod on the node uses any more."""

EXPECTED_DAEMON = "daemon"
"""The name prefix of holders that represent pods which a DaemonSet is about to create."""

STUCK = "stuck"
"""The name prefix of holders that should have terminated long ago. No gang waits for their resources."""


class PreemptionRank(NamedTuple):
    """A pod's priority and whether a budget protects it, by which kube-scheduler orders its victims."""

    priority: int
    has_budget: bool


@dataclass(frozen=True, slots=True)
class ForeignPod:
    """The resources that one pod, claim or device taint outside Muster's gangs uses on a node.

    `taken` is the part of `wanted` that is charged to the snapshot, or None if the node is not in the topology. Its
    node index may be stale, so use `ForeignPods.grant_charged_to`. For the other fields, see `events.Occupied`.
    """

    node: str
    wanted: snapshots.Grant
    taken: snapshots.Grant | None = None
    taints: tuple[node_constraints.Taint, ...] = ()
    waits: int | None = None
    yields: int | None = None

    def with_charge_and_priority(
        self, charged_grant: snapshots.Grant | None, preemptible_priority: int | None
    ) -> ForeignPod:
        """Return a copy with a new `charged_grant` and a new `preemptible_priority`.

        `dataclasses.replace` is too slow to call for every pod in the cluster.
        """
        return ForeignPod(self.node, self.wanted, charged_grant, self.taints, self.waits, preemptible_priority)


@dataclass(slots=True, eq=False)
class ForeignPods:
    """Tracks the pods, claims and device taints outside Muster's gangs ("holders"), and charges them to the snapshot.

    Attributes
    ----------
    overcommitted_nodes : set of str
        Overcommitted nodes, on which a holder could not be charged in full.
    terminating : set of str
        Terminating holders.
    nominated : set of str
        Pending pods that are nominated to a node.
    profiles : dict of holder to str
        The MIG profile of each tainted partition.
    _tainted : set of str
        Holders that represent device taints.
    _rows : dict of node to int
        Node indexes in the topology of the last `charge_usage_after_topology_change`.
    members : dict of holder to str
        For pods without devices, the gang that they are evicted with.
    on_plugins : dict of holder to PreemptionRank
        The pods that kube-scheduler can preempt for the devices that they have from a device plugin.
    """

    overcommitted_nodes: set[str] = field(default_factory=set)
    _by_holder: dict[str, ForeignPod] = field(default_factory=dict)
    _by_node: dict[str, dict[str, None]] = field(default_factory=dict)
    terminating: set[str] = field(default_factory=set)
    nominated: set[str] = field(default_factory=set)
    _preemptible_priority_counts: Counter[int] = field(default_factory=Counter)
    profiles: dict[str, str] = field(default_factory=dict)
    _tainted: set[str] = field(default_factory=set)
    _rows: dict[str, int] = field(default_factory=dict)
    members: dict[str, str] = field(default_factory=dict)
    _on_gpus: set[str] = field(default_factory=set)
    on_plugins: dict[str, PreemptionRank] = field(default_factory=dict)
    _plugin_priorities: Counter[int] = field(default_factory=Counter)

    def __len__(self) -> int:
        return len(self._by_holder)

    def copy(self) -> ForeignPods:
        by_node = {node: dict(holders) for node, holders in self._by_node.items()}
        marks = (
            set(self.overcommitted_nodes),
            dict(self._by_holder),
            by_node,
            set(self.terminating),
            set(self.nominated),
        )
        more = (
            self._preemptible_priority_counts.copy(),
            dict(self.profiles),
            set(self._tainted),
            self._rows,
            dict(self.members),
        )
        return ForeignPods(*marks, *more, set(self._on_gpus), dict(self.on_plugins), self._plugin_priorities.copy())

    @property
    def lowest_preemptible_priority(self) -> float:
        """The lowest priority among the pods without devices that kube-scheduler can preempt, or infinity."""
        return min(self._preemptible_priority_counts, default=math.inf)

    @property
    def lowest_priority_with_plugin_devices(self) -> float:
        """The lowest priority among the preemptible pods that have a device plugin's devices, or infinity."""
        return min(self._plugin_priorities, default=math.inf)

    @property
    def has_gpu_users(self) -> bool:
        """Whether any pod or claim outside Muster's gangs uses GPUs. Device taints do not count."""
        return bool(self._on_gpus)

    def add_or_update_holder(
        self,
        snapshot: snapshots.Snapshot,
        holder: str,
        node: str,
        wanted: snapshots.Grant,
        taints: tuple[node_constraints.Taint, ...] = (),
        nominated_priority: int | None = None,
    ) -> bool:
        """Add or update a non-gang pod, claim or device taint, and subtract its resources from the free capacity.

        Returns whether capacity may have been freed.
        """
        before = self._by_holder.get(holder)
        pod = ForeignPod(node, replace(wanted, node=0) if wanted.node else wanted, None, taints, nominated_priority)
        if before is not None and replace(before, taken=None, yields=None) == pod:
            return False
        is_terminating = holder in self.terminating
        free = before is not None and self.remove_holder(snapshot, holder)
        self._by_node.setdefault(node, {})[holder] = None
        self._by_holder[holder] = pod
        if taints:
            self._tainted.add(holder)
        elif wanted.mask:
            self._on_gpus.add(holder)
        if nominated_priority is not None:
            self.nominated.add(holder)
        if self.nominated and not self.nominated.isdisjoint(self._by_node[node]):
            self.temporarily_uncharge_node(snapshot, node)  # Running pods are charged before nominated ones.
            self.charge_usage_on_node(snapshot, node)
        else:
            self._charge_holder(snapshot, holder)
        if is_terminating:
            self.terminating.add(holder)
        return free

    def bulk_add_pods_and_get_rest(
        self,
        snapshot: snapshots.Snapshot,
        pod_node_pairs: Sequence[tuple[str, str]],
        grant_per_pod: snapshots.Grant,
        preemptible_priority: int | None,
    ) -> list[tuple[str, str]]:
        """Account for many new non-gang pods with equal requests at once; return the (pod, node) pairs left to add singly.

        Only nodes where order does not matter are handled: all the pods fit, and no pod is nominated there.
        """
        if (
            len(pod_node_pairs) < bulk.MIN_GRANTS_TO_VECTORIZE
            or not _is_cpu_and_memory_only(grant_per_pod)
            or grant_per_pod.node
            or min(grant_per_pod.cpu_milli, grant_per_pod.memory_mib, grant_per_pod.pods) < 0
        ):
            return list(pod_node_pairs)
        holders = {holder for holder, _ in pod_node_pairs}
        if len(holders) < len(pod_node_pairs) or not self._by_holder.keys().isdisjoint(holders):
            return list(pod_node_pairs)
        rows, busy = snapshot.topology.row, {self._by_holder[holder].node for holder in self.nominated}
        self._rows = self._rows or rows
        counts = Counter(node for _, node in pod_node_pairs)
        nodes = [node for node in counts if node not in busy and self._rows.get(node, -1) == rows.get(node)]
        fits = bulk.try_take_cpu_pods_per_node(
            snapshot, grant_per_pod, [rows[node] for node in nodes], [counts[node] for node in nodes]
        )
        served = {
            node: ForeignPod(node, grant_per_pod, grant_per_pod, (), None, preemptible_priority)
            for node in itertools.compress(nodes, fits)
        }
        left = []
        for holder, node in pod_node_pairs:
            if (pod := served.get(node)) is None:
                left.append((holder, node))
            else:
                self._by_holder[holder] = pod
                self._by_node.setdefault(node, {})[holder] = None
        self._adjust_preemptible_pod_count(preemptible_priority, len(pod_node_pairs) - len(left))
        return left

    def set_preemptible_priority(self, holder: str, priority: int | None) -> None:
        """Record the priority at which kube-scheduler can preempt a non-gang pod, or None if it cannot."""
        pod = self._by_holder[holder]
        if pod.yields != priority:
            self._adjust_preemptible_pod_count(pod.yields, -1)
            self._adjust_preemptible_pod_count(priority, +1)
            self._by_holder[holder] = pod.with_charge_and_priority(pod.taken, priority)

    def set_device_plugin_pod_priority(self, holder: str, preemption_rank: PreemptionRank | None) -> bool:
        """Record how kube-scheduler ranks a pod with a device plugin's devices as a victim. None clears that.

        Returns whether the pod was recorded with other values before.
        """
        if before := self.on_plugins.pop(holder, None):
            self._plugin_priorities -= Counter((before.priority,))
        if preemption_rank and not holder.startswith(f"{STUCK}/"):
            self.on_plugins[holder] = preemption_rank
            self._plugin_priorities[preemption_rank.priority] += 1
        return before not in (None, preemption_rank)

    def set_tainted_mig_profile(self, holder: str, profile: str) -> None:
        """Record that a tainted partition blocks only partitions of the given MIG profile. With "", it blocks all."""
        if profile:
            self.profiles[holder] = profile

    def set_owning_gang(self, holder: str, gang: str) -> None:
        """Record the gang together with which a pod without devices is evicted. An empty name clears it."""
        if gang:
            self.members[holder] = gang
        else:
            self.members.pop(holder, None)

    def ignorable_tainted_mig_partitions(self, gang: gangs.Gang) -> set[str]:
        """Return the tainted MIG partitions that a gang can ignore because it requests only other profiles."""
        if not self.profiles:
            return set()
        asked = [pod for role in gang.roles for pod in (role.request, *role.request.alternatives) if pod.mig]
        own = {profile for pod in asked for profile in pod.mig.split(devices.PROFILE_SEPARATOR)}
        return {holder for holder, profile in self.profiles.items() if own and profile not in own}

    def _adjust_preemptible_pod_count(self, priority: int | None, change: int) -> None:
        """Add `change` to the number of preemptible non-gang pods with this `priority`."""
        if priority is not None:
            self._preemptible_priority_counts[priority] += change
            if not self._preemptible_priority_counts[priority]:
                del self._preemptible_priority_counts[priority]

    def mark_terminating(self, holder: str) -> None:
        """Mark a pod or other resource user outside Muster's gangs as terminating."""
        if holder in self._by_holder:
            self.terminating.add(holder)

    def ignorable_taints_and_nominated_pods(
        self, tolerations: Sequence[node_constraints.Toleration], priority: int
    ) -> set[str]:
        """Return the names of the tolerated device taints and lower-priority nominated pods, whose resources a gang may use.

        kube-scheduler likewise only counts nominated pods of equal or higher priority. It also nominates the pods that
        it is already binding, so a gang that it does not check again must pass the lowest `priority`.
        """
        if not (tolerations or self.nominated):
            return set()
        wanted = node_constraints.NodeConstraints(tolerations=tuple(tolerations))
        tainted = self._tainted if tolerations else ()
        tolerated = (holder for holder in tainted if wanted.tolerates(self._by_holder[holder].taints))
        return {*tolerated, *(holder for holder in self.nominated if (self._by_holder[holder].waits or 0) < priority)}

    def gpus_with_untolerated_taints(
        self, tolerations: Sequence[node_constraints.Toleration]
    ) -> Iterator[tuple[str, int]]:
        """Yield (node, GPU index) for each whole GPU with a device taint that `tolerations` do not tolerate."""
        wanted = node_constraints.NodeConstraints(tolerations=tuple(tolerations))
        for pod in (self._by_holder[holder] for holder in sorted(self._tainted)):
            if not (pod.wanted.partitions or wanted.tolerates(pod.taints)):
                mask = pod.wanted.mask
                yield from ((pod.node, gpu) for gpu in range(mask.bit_length()) if mask >> gpu & 1)

    def preemptible_pods_on(self, nodes: Iterable[str], priority: int) -> set[str]:
        """Return the non-gang pods on `nodes` that kube-scheduler can preempt for a pod of the given priority."""
        there = (holder for node in nodes for holder in self._by_node.get(node, ()))
        yields = ((holder, self._by_holder[holder].yields) for holder in there)
        return {holder for holder, own in yields if own is not None and own < priority}

    def node_of(self, holder: str) -> str:
        return self._by_holder[holder].node

    def running_pods_on(self, node: str) -> Iterator[tuple[str, ForeignPod]]:
        """Yield the pods of a node that are neither terminating nor merely nominated, with their names."""
        there = ((holder, self._by_holder[holder]) for holder in self._by_node.get(node, ()))
        return (
            (holder, pod)
            for holder, pod in there
            if pod.wanted.pods and pod.waits is None and holder not in self.terminating
        )

    def are_devices_overcommitted(self, node: str) -> bool:
        """Return whether a node's devices are overcommitted, even without the terminating and nominated pods."""
        return node in self.overcommitted_nodes and self._is_overcommitted(
            node, _device_counts, self.terminating | self.nominated
        )

    def has_terminating_pods_on(self, node: str) -> bool:
        """Return whether a pod or other resource user outside Muster's gangs is terminating on the node."""
        return not self.terminating.isdisjoint(self._by_node.get(node, ()))

    def are_non_device_resources_overcommitted(self, node: str) -> bool:
        """Return whether non-gang pods overcommit the node's non-device resources, even without the terminating pods."""
        return self._is_overcommitted(node, _non_device_resources, self.terminating)

    def _is_overcommitted(
        self, node: str, amounts_of_grant: Callable[[snapshots.Grant], Counter[str]], ignored_holders: Collection[str]
    ) -> bool:
        """Return whether a node's non-gang pods, except `ignored_holders`, need more than the node can give them.

        `amounts_of_grant` selects the resources of a grant that are compared.
        """
        lacking = Counter[str]()
        for holder in self._by_node.get(node, ()) if node in self.overcommitted_nodes else ():
            pod = self._by_holder[holder]
            lacking.update(() if holder in ignored_holders else amounts_of_grant(pod.wanted))
            lacking.subtract(amounts_of_grant(pod.taken) if pod.taken else ())
        return bool(+lacking)

    def pods_crowding_out_grant(
        self,
        snapshot: snapshots.Snapshot,
        gang: gangs.Gang,
        grant: snapshots.Grant,
        should_count: Callable[[str], bool],
    ) -> frozenset[str]:
        """Return the non-gang pods that have taken the CPU, memory or other capacity allocated to a gang's pod on its node.

        Pods that are terminating, that kube-scheduler would preempt for the gang, or that `should_count` rejects are
        ignored. The result is empty if the grant fits.
        """
        node = snapshot.topology.nodes[grant.node].name
        if node not in self.overcommitted_nodes:
            return frozenset()
        there = {holder: self._by_holder[holder] for holder in self._by_node.get(node, ())}
        ignored_holders = self.terminating | self.ignorable_taints_and_nominated_pods(
            (), gang.kube_preemption_priority_threshold
        )
        ignored_holders |= (
            self.preemptible_pods_on((node,), gang.kube_preemption_priority_threshold) if gang.preempts else set()
        )
        staying = {
            holder: pod for holder, pod in there.items() if holder not in ignored_holders and should_count(holder)
        }
        free = {name: snapshot.free_extra_resource_by_node(name) for name, _ in grant.resources}
        free |= {"cpu": snapshot.cpu_free, "memory": snapshot.memory_free, "pods": snapshot.pods_free}
        left = Counter({name: max(0, int(amounts[grant.node])) for name, amounts in free.items()})
        for holder, pod in there.items():
            if pod.taken and (holder in ignored_holders or holder in staying):
                left.update(_non_device_resources(pod.taken))
        for pod in staying.values():
            left.subtract(_non_device_resources(pod.wanted))
        return frozenset(staying if any(left[name] < 0 for name in +_non_device_resources(grant)) else ())

    def snapshot_without_holders(
        self,
        snapshot: snapshots.Snapshot,
        removed_holders: Collection[str],
        freed_grants: Sequence[snapshots.Grant] = (),
    ) -> snapshots.Snapshot:
        """Return the snapshot as it would be with the resources of `removed_holders` and the `freed_grants` released.

        A holder is a pod, claim or device taint that uses node resources outside Muster's gangs. The input is not
        modified. On overcommitted nodes, the remaining holders get the freed resources first. The `freed_grants` of a
        hidden gang are the charges of its holders, which then do not remain.
        """
        grants = [*freed_grants, *self._iterate_charged_grants(sorted(removed_holders))]
        if not grants:
            return snapshot
        free = snapshot.copy()
        bulk.release_all(free, grants)
        nodes = {snapshot.topology.nodes[grant.node].name for grant in grants} if self.overcommitted_nodes else set()
        if not (short := self.overcommitted_nodes & nodes):
            return free
        rows = {free.topology.row[node] for node in short}
        freed = Counter(grant for grant in freed_grants if grant.node in rows)
        for node in sorted(short):
            staying = []
            for holder in (each for each in self._holders_in_charging_order(node) if each not in removed_holders):
                if (charged := self.grant_charged_to(holder)) is not None and freed[charged] > 0:
                    freed[charged] -= 1
                else:
                    staying.append(holder)
            bulk.release_all(free, list(self._iterate_charged_grants(staying)))
            for holder in staying:
                wanted = replace(self._by_holder[holder].wanted, node=free.topology.row[node])
                _allocate_available_portion(free, plugin_gpus.renumber_device_plugin_gpus(free, wanted))
        return free

    def remove_holder(self, snapshot: snapshots.Snapshot, holder: str) -> bool:
        """Remove a non-gang pod, claim or device taint and free its resources in the snapshot; return whether it had any."""
        taken, pod = self.grant_charged_to(holder), self._by_holder.pop(holder, None)
        self._on_gpus.discard(holder)
        self.set_device_plugin_pod_priority(holder, None)
        self.terminating.discard(holder)
        self.nominated.discard(holder)
        self.profiles.pop(holder, None)
        self.members.pop(holder, None)
        self._tainted.discard(holder)
        if pod is None:
            return False
        self._adjust_preemptible_pod_count(pod.yields, -1)
        if taken is not None:
            snapshot.release(taken)
        del self._by_node[pod.node][holder]
        if not self._by_node[pod.node]:
            del self._by_node[pod.node]
        self.recount_usage_if_overcommitted(snapshot, pod.node)
        return taken is not None

    def grants_charged_to(self, holders: Iterable[str]) -> tuple[snapshots.Grant, ...]:
        """Return the resources that currently count as used by each of these non-gang pods, claims or device taints."""
        return tuple(filter(None, map(self.grant_charged_to, holders)))

    def grant_charged_to(self, holder: str) -> snapshots.Grant | None:
        """Return the resources that currently count as used by a non-gang pod, claim or device taint, or None."""
        pod = self._by_holder.get(holder)
        if pod is None or pod.taken is None:
            return None
        if (row := self._rows.get(pod.node, pod.taken.node)) != pod.taken.node:
            pod = self._by_holder[holder] = pod.with_charge_and_priority(pod.taken.copy_for_node(row), pod.yields)
        return pod.taken

    def occupied_gpu_mask(self, node: str, in_use: bool = False) -> int:
        """Return the bitmask of a node's GPUs that are used outside Muster's gangs, or that have a device taint.

        With `in_use`, device taints do not count.
        """
        holders = (each for each in self._by_node.get(node, ()) if not (in_use and each in self._tainted))
        return functools.reduce(operator.or_, (grant.mask for grant in self._iterate_charged_grants(holders)), 0)

    def running_gpu_users(self) -> set[str]:
        """Return the pods and claims that use GPUs, and are neither terminating nor merely nominated."""
        return {each for each in self._on_gpus - self.terminating - self.nominated if not each.startswith(f"{STUCK}/")}

    def gpu_holders_on(self, node: str) -> list[tuple[str, ForeignPod]]:
        """Return the non-gang pods, claims and device taints that use or block GPUs of a node, with their names."""
        return [(name, pod) for name in self._by_node.get(node, ()) if (pod := self._by_holder[name]).wanted.mask]

    def _iterate_charged_grants(self, holders: Iterable[str]) -> Iterator[snapshots.Grant]:
        """Yield the resources that count as used by each of these non-gang pods, claims or device taints."""
        return filter(None, map(self.grant_charged_to, holders))

    def recount_usage_if_overcommitted(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Recount the usage of non-gang pods, claims and device taints on an overcommitted node, after resources were freed."""
        if node in self.overcommitted_nodes:
            self.temporarily_uncharge_node(snapshot, node)
            self.charge_usage_on_node(snapshot, node)

    def temporarily_uncharge_node(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Temporarily free the resources of a node's non-gang pods, claims and device taints.

        `charge_usage_on_node` subtracts them again.
        """
        for holder in self._by_node.get(node, ()):
            if (taken := self.grant_charged_to(holder)) is not None:
                snapshot.release(taken)
                self._by_holder[holder] = replace(self._by_holder[holder], taken=None)

    def charge_usage_on_node(self, snapshot: snapshots.Snapshot, node: str) -> None:
        """Subtract the resources of a node's non-gang pods, claims and device taints from its free capacity, down to zero."""
        self.overcommitted_nodes.discard(node)
        for holder in self._holders_in_charging_order(node):
            self._charge_holder(snapshot, holder)

    def charge_usage_after_topology_change(
        self, snapshot: snapshots.Snapshot, nodes: Collection[str] | None = None
    ) -> None:
        """After a topology change, count the usage of non-gang pods, claims and device taints in the new snapshot.

        `nodes` (by default all) must have no such usage counted yet, and must include all overcommitted nodes.
        """
        short, self.overcommitted_nodes, self._rows = self.overcommitted_nodes, set(), snapshot.topology.row
        for node in self._by_node if nodes is None else sorted(self._by_node.keys() & nodes):
            holders = self._holders_in_charging_order(node)
            for holder in holders if node in short else self._charge_deviceless_and_get_rest(snapshot, node, holders):
                self._by_holder[holder] = replace(self._by_holder[holder], taken=None)
                self._charge_holder(snapshot, holder)

    def _charge_deviceless_and_get_rest(self, snapshot: snapshots.Snapshot, node: str, holders: list[str]) -> list[str]:
        """Charge a node's non-gang pods without devices as one sum, if order does not matter; return the uncharged names.

        Most pods have no devices. Charging them one by one would take many seconds whenever a node is added or removed.
        """
        plain, others = [], []
        for holder in holders:
            had = self._by_holder[holder].taken
            if had is None or node not in self._rows:
                return holders
            if not (had.mask or had.nic_mask or had.accelerators):
                plain.append(had)
            elif +_non_device_resources(had):
                return holders
            else:
                others.append(holder)
        whole = _sum_grants_without_devices(self._rows[node], plain)
        if not plain or _available_portion_of_grant(snapshot, whole) != whole:
            return holders
        snapshot.take_allowing_overcommit(whole)
        return others

    def all_charged_grants(self) -> Iterator[snapshots.Grant]:
        """Yield the resources that count as used by each pod, claim or device taint outside Muster's gangs."""
        return self._iterate_charged_grants(self._by_holder)

    def grants_awaited_by_starving_gang(
        self, gang: gangs.Gang, ignored_holders: Collection[str] = ()
    ) -> list[snapshots.Grant]:
        """Return the resources of foreign pods that a long-waiting (starving) gang waits for, with no known end time.

        These are the resources of terminating pods. A gang with `keeps_order` also waits for running pods with GPUs.
        """
        holders = self.terminating | self.running_gpu_users() if gang.keeps_order else self.terminating
        return list(self._iterate_charged_grants(sorted(holders.difference(ignored_holders))))

    def _holders_in_charging_order(self, node: str) -> list[str]:
        """Return a node's holders in charging order: running ones by arrival, then nominated ones by descending priority.

        A holder is a pod, claim or device taint that uses node resources outside Muster's gangs.
        """
        holders = list(self._by_node.get(node, ()))
        if not self.nominated.isdisjoint(holders):
            waits = {holder: self._by_holder[holder].waits for holder in holders}
            holders.sort(key=lambda holder: -math.inf if waits[holder] is None else -(waits[holder] or 0))
        return holders

    def _charge_holder(self, snapshot: snapshots.Snapshot, holder: str) -> None:
        """Subtract the resources of one non-gang pod, claim or device taint from the snapshot, as far as they are free.

        If some are not, the node is marked as overcommitted.
        """
        pod = self._by_holder[holder]
        row = snapshot.topology.row.get(pod.node)
        if row is None:
            return
        wanted = plugin_gpus.renumber_device_plugin_gpus(snapshot, _with_node_index(pod.wanted, row))
        taken = _allocate_available_portion(snapshot, wanted)
        self._by_holder[holder] = pod.with_charge_and_priority(taken, pod.yields)
        if taken is not wanted and taken != wanted:
            self.overcommitted_nodes.add(pod.node)


def _with_node_index(grant: snapshots.Grant, node_index: int) -> snapshots.Grant:
    """Return a copy of `grant` with a new `node_index`. `replace` is too slow to call for every pod in the cluster."""
    if _is_cpu_and_memory_only(grant):
        return snapshots.Grant(node_index, 0, 0, grant.cpu_milli, grant.memory_mib, pods=grant.pods)
    return replace(grant, node=node_index)


def _non_device_resources(grant: snapshots.Grant) -> Counter[str]:
    """Return a grant's non-device resources by name: CPU, memory, pod slots and others."""
    return Counter({"cpu": grant.cpu_milli, "memory": grant.memory_mib, "pods": grant.pods, **dict(grant.resources)})


def _device_counts(grant: snapshots.Grant) -> Counter[str]:
    return Counter({"gpus": grant.mask.bit_count(), **dict(grant.accelerators)})


def _sum_grants_without_devices(node_index: int, grants: Sequence[snapshots.Grant]) -> snapshots.Grant:
    """Sum grants without devices into one grant on the given node."""
    resources = Counter[str]()
    for name, amount in (each for grant in grants for each in grant.resources):
        resources[name] += amount
    return snapshots.Grant(
        node_index,
        cpu_milli=sum(grant.cpu_milli for grant in grants),
        memory_mib=sum(grant.memory_mib for grant in grants),
        pods=sum(grant.pods for grant in grants),
        resources=tuple(resources.items()),
    )


def _allocate_available_portion(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> snapshots.Grant:
    """Allocate the part of `wanted` that is free, even on an unschedulable node, and return that part."""
    row = wanted.node
    up = bool(snapshot.up[row])
    if not up:
        snapshot.set_schedulable(row, True)
    possible = _available_portion_of_grant(snapshot, wanted)
    snapshot.take_allowing_overcommit(possible)  # Running gangs may already overcommit the node's CPU.
    if not up:
        snapshot.set_schedulable(row, False)
    return possible


def _available_portion_of_grant(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> snapshots.Grant:
    """Return the part of a grant that is free on its node."""
    row = wanted.node
    if _is_cpu_and_memory_only(wanted) and (
        0 <= wanted.cpu_milli <= snapshot.cpu_free.item(row)
        and 0 <= wanted.memory_mib <= snapshot.memory_free.item(row)
        and 0 <= wanted.pods <= snapshot.pods_free.item(row)
    ):
        return wanted
    milli = _chargeable_milli_per_gpu(snapshot, wanted)
    gpus = tuple(gpu for gpu in wanted.gpus if _has_free_gpu_share(snapshot, row, gpu, milli)) if milli else ()
    partitions = _free_mig_partitions(snapshot, wanted)
    used_gpus = {*gpus, *(gpu for gpu, _ in partitions)}
    accelerators = (
        (kind, min(count, int(snapshot.accelerators_free[kind][row])))
        for kind, count in wanted.accelerators
        if kind in snapshot.accelerators_free
    )
    return snapshots.Grant(
        row,
        mask=sum(1 << gpu for gpu in used_gpus),
        milli=milli if gpus else 0,
        sharing=wanted.sharing if gpus else "",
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
            if (most := min(amount, int(snapshot.free_extra_resource_by_node(name)[row]))) > 0
        ),
    )


def _is_cpu_and_memory_only(grant: snapshots.Grant) -> bool:
    """Return whether a grant is only CPU, memory and a pod slot, as those of most pods are."""
    of_gpus = grant.mask or grant.milli or grant.order or grant.partitions
    return not (of_gpus or grant.nic_mask or grant.accelerators or grant.resources)


def _chargeable_milli_per_gpu(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> int:
    """Return the thousandths of each GPU to charge for a grant. For a single GPU, this is capped at the free amount."""
    if len(wanted.gpus) != 1 or wanted.partitions or wanted.gpus[0] >= int(snapshot.topology.gpus[wanted.node]):
        return wanted.milli
    return min(wanted.milli, int(snapshot.gpu_free[wanted.node, wanted.gpus[0]]))


def _has_free_gpu_share(snapshot: snapshots.Snapshot, node_index: int, gpu: int, milli: int) -> bool:
    return gpu < int(snapshot.topology.gpus[node_index]) and int(snapshot.gpu_free[node_index, gpu]) >= milli


def _free_mig_partitions(snapshot: snapshots.Snapshot, wanted: snapshots.Grant) -> tuple[tuple[int, int], ...]:
    """Return the free MIG slices of the grant's partitions, as (GPU, slice mask) pairs that do not overlap."""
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
