"""Supplies the scheduler extender with the decision machine's snapshot, the plans, and the pods' device requests."""

import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

import msgspec

from scheduler.common.http import extender_messages
from scheduler.core.model import requests
from scheduler.endpoints.extender import answers
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, services
from scheduler.programs.service import extender_preemption
from scheduler.programs.service.loop import control_loop

REMEMBERED = 100_000
"""The maximum number of cached pod requests."""


@dataclass(slots=True, eq=False)
class ExtenderAnswers:
    """Caches the object that answers kube-scheduler's extender calls, until leadership or the cluster's topology changes.

    Parameters
    ----------
    loop : callable
        Returns the control loop of the latest synced term, or None before the first sync.
    """

    loop: Callable[[], control_loop.ControlLoop | None]
    _answers: answers.ExtenderAnswers | None = None
    _requests: dict[str, requests.PodRequest | None] = field(default_factory=dict)

    def current(self) -> answers.ExtenderAnswers | None:
        """Return the object that answers kube-scheduler's extender calls from current state, or None before the first sync."""
        loop = self.loop()
        if loop is None:
            return None
        core = loop.machine
        answering = self._answers
        if answering is None or answering.snapshot is not core.snapshot or answering.score is not core.scoring:
            self._requests.clear()
            self._answers = answers.ExtenderAnswers(
                core.snapshot,
                core.scoring,
                PlannedNodes(loop),
                extender_preemption.HoldersByPod(loop),
                self.requested,
                core.foreign.overcommitted_nodes,
                is_standby=not loop.leads,
                unhealthy=loop.health.excluded,
                queued=functools.partial(_queued, loop),
            )
        return self._answers

    def reset(self) -> None:
        """Discard the cached object that answers extender calls, after a change of leadership."""
        self._answers = None

    def requested(self, pod: extender_messages.Pod) -> requests.PodRequest | None:
        """Return a pod's request for Muster's devices, or None if it has none or the cached copy is stale.

        kube-scheduler often asks before the pod is in the informer store. The request is then read from the call.
        """
        uid = pod.metadata.uid
        if uid in self._requests:
            return self._requests[uid]
        loop = self.loop()
        if loop is None:
            return None
        known = loop.cache.pod_of(uid)
        if known and known.gates and pod.spec is not None and not pod.spec.scheduling_gates:
            return None  # the informer store is stale: a leader has ungated the pod and pinned it to its node
        read = known or _read(pod)
        try:
            request = _device_request(loop, read)
        except gang_specs.NotYet:
            return None
        except ValueError as error:
            # The claims of a new pod may be just as new. An error would fail a pod with plugin devices, or let it
            # preempt a part of a gang.
            if known is None or known.plugin_devices:
                return None
            raise extender_messages.BadRequest(f"pod {known.key}: {error}") from None
        if len(self._requests) > REMEMBERED:
            self._requests.clear()
        if known:  # Only for such a pod does `changed` hear of everything that the request depends on.
            self._requests[uid] = request
        return request

    def changed(self, cache: caches.ClusterCache, change: informer_store.Change) -> None:
        """Invalidate the cached pod requests that a watch event may affect."""
        last = change.after if change.after is not None else change.before
        match change.kind:
            case "classes" | "templates":
                self._requests.clear()
            case "pods":
                self._requests.pop(last.uid, None)
            case "claims" if self._requests:
                for pod in (cache.pod(key) for key in cache.gangs.users(last)):
                    self._requests.pop(pod.uid if pod is not None else "", None)


def _device_request(loop: control_loop.ControlLoop, pod: pods.Pod) -> requests.PodRequest | None:
    """Return a pod's request, or None if it needs none of Muster's devices. Raise `ValueError` if it can't be planned."""
    request = loop.view.offered(pod, loop.compiled)
    return None if request is not None and request.kind is requests.RequestKind.CPU and not request.nics else request


def _read(sent: extender_messages.Pod) -> pods.Pod:
    """Read the pod of an extender call as if it had come from the API server."""
    try:
        return pods.read(msgspec.to_builtins(sent))
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise extender_messages.BadRequest(f"pod {sent.key}: spec is malformed: {error!r}") from None


def _queued(loop: control_loop.ControlLoop, sent: extender_messages.Pod) -> answers.QueuedPod | None:
    """Describe a pod in kube-scheduler's queue, which the informer store often has not seen yet.

    Return None if kube-scheduler has checked nothing: the pod is gated, or an explanation asks, which sends no spec.
    """
    pod = loop.cache.pod_of(sent.metadata.uid) or _read(sent)
    if sent.spec is None or sent.spec.scheduling_gates:
        return None
    return answers.QueuedPod(
        has_claims=bool(pod.claims) and not pod.plugin_devices,
        has_preferences=_has_preferences(pod, loop.cache),
        tolerations=pod.nodes.tolerations,
        yields_on=lambda node: not sent.essential and _is_gang_starting(loop, node, pod.priority),
    )


def _has_preferences(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    """Return whether a pod has soft constraints, is selected by those of another, or is a replica, which gets spread."""
    own = pod.nodes.preferred or pod.wishes or pod.prefers_apart or pod.soft_spreads
    return bool(
        own
        or services.is_serving_pod(pod, cache.gangs.objects)
        or cache.wishing.about(pod, cache.namespace_labels(pod))
    )


def _is_gang_starting(loop: control_loop.ControlLoop, node: str, priority: int) -> bool:
    """Return whether a gang counts on capacity of a node that kube-scheduler still takes for free.

    Until it is ungated, a gang yields to a higher `priority`: it can be planned again without a partial start.
    """
    cache, row = loop.cache, loop.machine.snapshot.topology.row.get(node)
    if any(not pod.node for pod in cache.live.plugins.pods_on(node)):
        return True
    for placed in () if row is None else loop.machine.placed_gangs.on_node(row):
        if placed.gang.priority >= priority and (gang := loop.tracked.get(placed.gang.name)):
            there = (cache.pod_of(planned.uid) for planned in gang.planned_pods if planned.node == node)
            if gang.plan is None or any(pod and not pod.node for pod in there):
                return True
    return False


@dataclass(frozen=True, slots=True)
class PlannedNodes(Mapping[str, str]):
    """Maps pod UIDs to planned nodes, from this replica's plans or from the node affinity and allocation that a leader wrote."""

    loop: control_loop.ControlLoop

    def __getitem__(self, uid: str) -> str:
        planned = self.loop.cache.plans.planned.get(uid)
        return planned if planned is not None else self._pinned(uid)

    def _pinned(self, uid: str) -> str:
        """Return the node that a leader chose for a pod of which this replica has no plan."""
        cache = self.loop.cache
        pod = cache.pod(cache.by_uid[uid])
        claims = [cache.claim(pod.namespace, ref.claim) for ref in pod.claims] if pod else []
        has_devices = any(claim and claim.rows is not None for claim in claims) or (
            pod and pod.ungated and pod.plugin_devices
        )
        if pod is None or not pod.pinned or not has_devices:
            raise KeyError(uid)
        return pod.pinned

    def __iter__(self) -> Iterator[str]:
        return iter(self.loop.cache.plans.planned)

    def __len__(self) -> int:
        return len(self.loop.cache.plans.planned)
