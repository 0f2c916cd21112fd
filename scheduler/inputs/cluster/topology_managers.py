"""Knows which kubelets reject pods whose device-plugin GPUs are not aligned with the NUMA nodes.

A NodeResourceTopology states a node's policy and its free GPUs in each NUMA node. Without one, only a rejected pod
reveals the policy. It is then assumed for all nodes of the same machine model, and the free GPUs are inferred from the
sizes of the running pods. Exclusions that rest on a rejection expire, because the inference can be wrong.

After a rejection, nodes whose free GPUs may be unsuitable are excluded for 30 minutes, and then used last for 30 days.
The node that rejected the pod gets no equal or larger pod until one of its GPU pods ends, or for at most a day. A new
leader remembers the rejections. A NodeResourceTopology that lacks some of the healthy GPUs counts as missing. If one is
out of date and the answer depends on it, the pod waits up to 90 seconds for an update.

Until an object is updated after a GPU has failed, the NUMA node of that GPU is unknown. The node then gets a pod that
it might reject only if no other node fits.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from scheduler.inputs.cluster import fleet, numa_admission
from scheduler.inputs.cluster.numa_admission import Counts, Verdict
from scheduler.inputs.objects import node_devices, numa_zones, pods

CAUTION_S = 1800.0
"""For this long after a rejection, pods wait rather than go to a node that may reject them. Later it is a last resort."""

EVIDENCE_S = 86_400.0
"""For this long, a node gets no pod like the one that it rejected, unless one of its GPU pods has ended."""

FORGET_S = 30 * 86_400.0
"""After this time without a rejection, the kubelets are no longer assumed to align GPUs."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """The last pod that a node's Topology Manager rejected. `at` is a Unix time, and `beside` has UIDs of GPU pods."""

    at: float
    machine: str
    gpus: Counts
    cpu_milli: int
    beside: tuple[str, ...]


@dataclass(slots=True, eq=False)
class TopologyManagers:
    """The kubelets' policies, as far as they are known.

    Attributes
    ----------
    published : dict of node to NodeZones
        What the NodeResourceTopology objects say.
    next_change : float
        The Unix time at which `advance` has to be called again.
    """

    live: fleet.Fleet
    published: dict[str, numa_zones.NodeZones] = field(default_factory=dict)
    rejections: dict[str, Rejection] = field(default_factory=dict)
    next_change: float = math.inf
    _strict: set[str] = field(default_factory=set)
    _rejected_at: dict[str, float] = field(default_factory=dict)
    _today: float = 0.0

    def __bool__(self) -> bool:
        """Return whether any kubelet is known to reject pods."""
        return bool(self._strict or self.rejections)

    def publish(self, node: str, zones: numa_zones.NodeZones | None) -> None:
        """Record a node's new, changed or deleted NodeResourceTopology."""
        self.published.pop(node, None)
        self._strict.discard(node)
        if zones is not None:
            self.published[node] = zones
            self._strict.update([node] if zones.resources else ())

    def rejection_of(self, pod: pods.Pod, at: float) -> Rejection | None:
        """Describe the rejection of a pod by its kubelet, or return None if it requests none of its node's GPUs."""
        machine = self.live.machine(pod.node)
        if machine is None or not (gpus := _requests([pod], machine)):
            return None
        beside = sorted(other.uid for other in self.live.plugins.pods_on(pod.node) if other.node)
        return Rejection(at, machine.topology.machine, gpus, pod.cpu_milli, tuple(beside))

    def remember(self, node: str, rejection: Rejection | None, today: float) -> None:
        """Store a node's last rejection, or forget it with None."""
        self.rejections.pop(node, None)
        if rejection is not None:
            self.rejections[node] = rejection
        self.advance(today)

    def advance(self, today: float) -> None:
        """Let the consequences of old rejections expire."""
        self._today = today
        self.rejections = {node: each for node, each in self.rejections.items() if today < each.at + FORGET_S}
        self._rejected_at = {
            each.machine: each.at for each in sorted(self.rejections.values(), key=lambda each: each.at)
        }
        ends = (each.at + lasts for each in self.rejections.values() for lasts in (CAUTION_S, EVIDENCE_S, FORGET_S))
        self.next_change = min((end for end in ends if end > today), default=math.inf)

    def verdict(self, node: str, running: Sequence[pods.Pod], coming: Sequence[pods.Pod]) -> Verdict:
        """Predict whether a node's kubelet admits the pods `coming` beside the pods `running`.

        A node that simply has too few free GPUs is not this rule's concern, and counts as admitting them.
        """
        machine = self.live.machine(node)
        if machine is None or machine.driver or not _requests(coming, machine):
            return Verdict.ADMITS
        if sum(_requests([*running, *coming], machine)) > _healthy_gpus(machine):
            return Verdict.ADMITS
        if self._has_rejected(machine, running, coming):
            return Verdict.REJECTS
        if node in self.published and not self.published[node].is_strict:
            return Verdict.ADMITS
        if (zones := self._zones(machine)) is not None:
            return self._by_zones(machine, zones, running, coming)
        if (at := self._rejected_at.get(machine.topology.machine)) is None:
            return Verdict.ADMITS
        sizes = _assumed_zones(machine)
        if (
            numa_admission.verdict(sizes, sizes, _requests(running, machine), _requests(coming, machine))
            is Verdict.ADMITS
        ):
            return Verdict.ADMITS
        return Verdict.REJECTS if self._today < at + CAUTION_S else Verdict.UNSURE

    def is_outdated(self, node: str, running: Sequence[pods.Pod]) -> bool:
        """Return whether a node's NodeResourceTopology counts other GPUs in use than the pods `running` have."""
        machine = self.live.machine(node)
        if machine is None or (zones := self._zones(machine)) is None:
            return False
        return sum(zones.allocatable) - sum(zones.available) != sum(_requests(running, machine))

    def _zones(self, machine: node_devices.NodeDevices) -> numa_zones.Zones | None:
        """Return the GPUs of a node's NodeResourceTopology, unless it lacks some of the healthy ones.

        An exporter lists the GPUs that were healthy when it started.
        """
        policy = self.published.get(machine.topology.name)
        zones = policy.resources.get(machine.gpu_resource) if policy else None
        return zones if zones and _healthy_gpus(machine) <= sum(zones.capacity) <= len(machine.topology.gpus) else None

    def _by_zones(
        self,
        machine: node_devices.NodeDevices,
        zones: numa_zones.Zones,
        running: Sequence[pods.Pod],
        coming: Sequence[pods.Pod],
    ) -> Verdict:
        policy = self.published[machine.topology.name]
        had, asked = (_requests(some, machine, policy.aligns_whole_pods) for some in (running, coming))
        is_outdated = self.is_outdated(machine.topology.name, running)
        free, taken = (zones.allocatable, had) if is_outdated else (zones.available, ())
        # A GPU that failed after the exporter started is still listed, and can be in any NUMA node.
        failed = (1,) * (sum(zones.allocatable) - _healthy_gpus(machine))
        # The kubelet also counts failed GPUs when it decides how many NUMA nodes a request may span.
        sizes = zones.capacity if sum(zones.capacity) == len(machine.topology.gpus) else _assumed_zones(machine)
        return numa_admission.verdict(sizes, free, (*taken, *failed), asked, policy.is_single_zone)

    def _has_rejected(
        self, machine: node_devices.NodeDevices, running: Sequence[pods.Pod], coming: Sequence[pods.Pod]
    ) -> bool:
        """Return whether the kubelet has rejected a pod that needed no more than one of `coming`, beside the same pods."""
        last = self.rejections.get(machine.topology.name)
        if last is None or self._today >= last.at + EVIDENCE_S or not {pod.uid for pod in running} >= set(last.beside):
            return False
        sizes = _assumed_zones(machine)

        def needs_as_much(gpus: Counts) -> bool:
            # A larger request may be admitted if it is allowed to span more NUMA nodes.
            is_as_wide = numa_admission.width(sizes, gpus[-1]) == numa_admission.width(sizes, last.gpus[-1])
            return is_as_wide and gpus[-1] >= last.gpus[-1] and sum(gpus) >= sum(last.gpus)

        asked = (_requests([pod], machine) for pod in coming if pod.cpu_milli >= last.cpu_milli)
        return any(needs_as_much(gpus) for gpus in asked if gpus)


def _requests(some: Iterable[pods.Pod], machine: node_devices.NodeDevices, whole_pods: bool = False) -> Counts:
    """Return the sorted sizes of the requests for a node's GPUs that the kubelet aligns one by one."""
    each = (pod.extended if whole_pods else pod.container_devices or pod.extended for pod in some)
    return tuple(sorted(count for amounts in each for name, count in amounts if count and name == machine.gpu_resource))


def _healthy_gpus(machine: node_devices.NodeDevices) -> int:
    return len(machine.topology.gpus) - dict(machine.unallocatable).get(machine.gpu_resource, 0)


def _assumed_zones(machine: node_devices.NodeDevices) -> Counts:
    """Return the GPUs in each NUMA node according to the machine model. An unknown machine has two equal halves."""
    gpus = machine.topology.gpus
    if all(gpu.numa >= 0 for gpu in gpus):
        return tuple(Counter(gpu.numa for gpu in gpus).values())
    return len(gpus) - len(gpus) // 2, len(gpus) // 2
