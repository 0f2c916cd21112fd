"""Reports on single pods: their PodScheduled condition, and Events that no gang's status covers."""

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import errors
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.controller.messages import (
    binding_messages,
    event_messages,
)
from scheduler.controller.writer import (
    background_writes,
    event_recorder,
    fenced_client,
    kubernetes_events,
    plan_writer,
)
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.inputs.workloads.groups import group_objects

FLIGHT = 4
"""How many conditions of gated pods are written at once. All writes share one queue, which a sweep would fill."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class PodReports:
    """Writes the conditions and Events of pods."""

    cache: caches.ClusterCache
    writer: plan_writer.PlanWriter
    recorder: event_recorder.EventRecorder
    tasks: background_writes.BackgroundWrites
    _conditions: background_writes.LatestWrites = field(init=False)

    def __post_init__(self) -> None:
        self._conditions = background_writes.LatestWrites(self.tasks, FLIGHT)

    def report_without_level(self, group: group_objects.PodGroup, pod: pods.Pod) -> None:
        """Record an Event, on an untracked PodGroup and one of its pods, that its topology requirement is ignored."""
        text = event_messages.without_level(group, pod)
        own = group.reference
        for subject in (kubernetes_events.Subject.owner(group.namespace, own), kubernetes_events.Subject.pod(pod)):
            self.recorder.record(subject, kubernetes_events.Reason.ANNOTATION_NOT_READ, text)

    def report_not_planned(self, pod: pods.Pod, text: str) -> None:
        """Record an Event, on a pod and its controller, that Muster does not schedule these pods as a gang."""
        owners = [kubernetes_events.Subject.owner(pod.namespace, pod.owner)] if pod.owner.uid else []
        for subject in (*owners, kubernetes_events.Subject.pod(pod)):
            self.recorder.record(subject, kubernetes_events.Reason.GANG_NOT_PLANNED, text)

    def report_unranked(self, pod: pods.Pod, identity: observed_gangs.Identity, problem: str = "") -> None:
        """Record an Event on a pod that has no rank in its gang and so is never planned. The gang is unaffected.

        `problem` explains why its PodGroup can't be planned, or why its LeaderWorkerSet has a pod too many.
        """
        text, is_fault = operators.of(identity).unranked_pod_message_and_is_error(identity, pod, problem)
        reason = kubernetes_events.Reason.GANG_INVALID if is_fault else kubernetes_events.Reason.GANG_INCOMPLETE
        self.recorder.record(kubernetes_events.Subject.pod(pod), reason, text)

    def mark_unschedulable(
        self,
        waiting: Sequence[pods.Pod],
        why: str = "",
        alone: bool = False,
        hints: Mapping[str, node_selection.Terms] = {},
        fits: bool = False,
    ) -> None:
        """Set the PodScheduled reason of gated pods to Unschedulable, so that autoscalers react to them.

        The pods first get their `hints`, by UID, because an autoscaler acts on the condition at once.
        """
        for pod in waiting:
            text = scheduler_signs.no_nodes(why, alone, gated=not pod.binds_directly, fits=fits)
            self._show(pod, "Unschedulable", text, hints=hints.get(pod.uid))

    def report_unbound(self, pod: pods.Pod, why: str, needs_node: bool) -> None:
        """Report in a condition and an Event why Muster does not bind a pod that is in no plan."""
        self._show(pod, "Unschedulable" if needs_node else "SchedulingGated", why)
        reason = kubernetes_events.Reason.GANG_WAITING if needs_node else kubernetes_events.Reason.GANG_INVALID
        self.recorder.record(kubernetes_events.Subject.pod(pod), reason, why)

    def annotate(self, pod: pods.Pod, annotations: Mapping[str, str | None]) -> None:
        """Add annotations to a pod, or remove them with None, retrying while it exists."""
        self.tasks.until_written(
            f"annotate {pod.key}",
            lambda: self.writer.pods.annotate(pod, annotations),
            lambda: self.cache.pod_of(pod.uid) is not None,
        )

    def annotate_unchanged(self, pod: pods.Pod, annotations: Mapping[str, str | None]) -> None:
        """Change annotations that others may write too, retrying while the pod is unchanged."""
        self.tasks.until_written(
            f"annotate {pod.key}",
            lambda: self.writer.pods.annotate_unchanged(pod, annotations),
            lambda: self.cache.pod_of(pod.uid) is pod,
        )

    def mark_gated(self, waiting: Sequence[pods.Pod], why: str = "") -> None:
        """Reset the PodScheduled reason of pods to SchedulingGated, by default with the API server's original message."""
        for pod in waiting:
            original = binding_messages.WAITING if pod.binds_directly else event_messages.GATED
            self._show(pod, "SchedulingGated", why or original)

    def explain_wait(self, waiting: Sequence[pods.Pod], why: str) -> None:
        """Write why gated pods wait into their condition, retrying while they wait and nothing else was written there."""

        async def write(pod: pods.Pod) -> None:
            now = self.cache.pod_of(pod.uid)
            if now is not None and (now.gates, now.unbound, now.gate_message) == (pod.gates, "", pod.gate_message):
                await self.writer.pods.set_waiting(now, why)

        for pod in waiting:
            self._conditions.until_written(f"explain {pod.key}", functools.partial(write, pod), lambda: True)

    def keep_gated(self, pod: pods.Pod, why: str) -> None:
        """Report in a condition and an Event why a pod stays gated, for pods that no gang status covers."""
        self._show(pod, "SchedulingGated", why)
        self.recorder.record(kubernetes_events.Subject.pod(pod), kubernetes_events.Reason.GANG_WAITING, why)

    def ask_again(self, pod: pods.Pod) -> None:
        """Append a marker to an ungated pod's Unschedulable message, to detect when kube-scheduler refuses it again."""
        text = pod.unbound + scheduler_signs.ASKED_AGAIN
        self.tasks.later(f"ask about {pod.key}", self.writer.pods.reword_refusal(pod, text))

    def _show(self, pod: pods.Pod, reason: str, text: str, hints: node_selection.Terms | None = None) -> None:
        """Write a gated pod's PodScheduled condition, retrying while its gates and its condition are unchanged."""

        def holds() -> bool:
            now = self.cache.pod((pod.namespace, pod.name))
            return now is not None and (now.uid, now.gates, now.unbound) == (pod.uid, pod.gates, pod.unbound)

        async def write() -> None:
            now = self.cache.pod((pod.namespace, pod.name))
            if now is None or now.gates != pod.gates:
                return
            if hints is not None and hints != pod.hints:
                await self._hint(pod, hints)
                if not holds():
                    return
            await self.writer.pods.set_scheduled(pod, reason, text)

        self._conditions.until_written(f"show {pod.key}", write, holds)

    async def _hint(self, pod: pods.Pod, hints: node_selection.Terms) -> None:
        """Write a pod's hints. If an admission policy denies that, the pod requests a node without them."""
        try:
            await self.writer.pods.set_hints(pod, hints)
        except errors.ApiError as error:
            if not fenced_client.is_permanent_refusal(error):
                raise
            log.warning("the node affinity for the autoscaler was denied", pod=pod.key, problem=str(error))
