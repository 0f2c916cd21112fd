"""What the extender answers from: the machine's snapshot, the plans, and what each pod asks of our devices."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.cluster import mirror, world
from scheduler.common.http import extender_messages
from scheduler.model import requests
from scheduler.service import extender_preemption
from scheduler.service.loop import control_loop
from scheduler.web.extender_api import answers
from scheduler.web.pod_rules import extended_requests
from scheduler.workloads import outlines

REMEMBERED = 100_000
"""Pods whose requests are kept."""


@dataclass(slots=True, eq=False)
class ExtenderAnswers:
    """The answers of one replica, made anew for each term and fleet.

    Parameters
    ----------
    loop : callable
        The control loop of the last term that was synced, None before the first.
    """

    loop: Callable[[], control_loop.ControlLoop | None]
    _answers: answers.Answers | None = None
    _requests: dict[str, requests.PodRequest | None] = field(default_factory=dict)

    def current(self) -> answers.Answers | None:
        """Return the answers of now."""
        loop = self.loop()
        if loop is None:
            return None
        core = loop.machine
        answering = self._answers
        if answering is None or answering.snapshot is not core.snapshot or answering.score is not core.scoring:
            self._requests.clear()
            self._answers = answers.Answers(
                core.snapshot,
                core.scoring,
                PlannedNodes(loop),
                extender_preemption.HoldersByPod(loop),
                self.requested,
                core.foreign.short,
            )
        return self._answers

    def reset(self) -> None:
        """Forget the last term."""
        self._answers = None

    def requested(self, pod: extender_messages.Pod) -> requests.PodRequest | None:
        """Return what a pod asks of our devices; None for nothing, and for a pod that the mirror does not know as it is."""
        uid = pod.metadata.uid
        if uid in self._requests:
            return self._requests[uid]
        loop = self.loop()
        known = loop.known.pod((pod.metadata.namespace, pod.metadata.name)) if loop else None
        if loop is None or known is None or known.uid != uid:
            return extended_requests.from_containers(pod, "nvidia.com/gpu")
        if known.gates and pod.spec is not None and not pod.spec.scheduling_gates:
            return None  # kube-scheduler knows better: a leader has released the pod, and its pin names the node
        try:
            request = loop.view.offered(known, loop.compiled)
        except outlines.NotYet:
            return None
        except ValueError as error:
            raise extender_messages.BadRequest(f"pod {known.key}: {error}") from None
        if request is not None and request.kind is requests.RequestKind.CPU and not request.nics:
            request = None
        if len(self._requests) > REMEMBERED:
            self._requests.clear()
        self._requests[uid] = request
        return request

    def changed(self, known: world.World, change: mirror.Change) -> None:
        """Forget what pods asked for if a change may make it something else."""
        last = change.after if change.after is not None else change.before
        match change.kind:
            case "classes" | "templates":
                self._requests.clear()
            case "pods":
                self._requests.pop(last.uid, None)
            case "claims" if self._requests:
                for pod in (known.pod(key) for key in known.gangs.users(last)):
                    self._requests.pop(pod.uid if pod is not None else "", None)


@dataclass(frozen=True, slots=True)
class PlannedNodes(Mapping[str, str]):
    """Node by UID of every pod that has a plan, here or by the claims and the pin that a leader gave it."""

    loop: control_loop.ControlLoop

    def __getitem__(self, uid: str) -> str:
        planned = self.loop.executor.members_node.get(uid)
        return planned if planned is not None else self._pinned(uid)

    def _pinned(self, uid: str) -> str:
        """Return the node that a leader chose for a pod of which this replica has no plan."""
        known = self.loop.known
        pod = known.pod(known.by_uid[uid])
        claims = [known.claim(pod.namespace, ref.claim) for ref in pod.claims] if pod else []
        has_devices = any(claim and claim.rows is not None for claim in claims) or (
            pod and pod.released and pod.plugin_devices
        )
        if pod is None or not pod.pinned or not has_devices:
            raise KeyError(uid)
        return pod.pinned

    def __iter__(self) -> Iterator[str]:
        return iter(self.loop.executor.members_node)

    def __len__(self) -> int:
        return len(self.loop.executor.members_node)
