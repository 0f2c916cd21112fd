"""Pins pods to their nodes and removes Muster's gate. That takes one request per pod if the cache is current."""

import contextlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from scheduler.common import faultpoint
from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import fenced_client, pod_patch
from scheduler.core.model import names, node_constraints
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import plans

WAITING = "WaitingForMuster"
"""The PodScheduled reason that replaces SchedulingGated on a pod that Muster binds, which has no gate."""

type Seen = Callable[[informer_store.Key], pods.Pod | None]
"""Finds a pod in the informer store, by namespace and name."""


def nothing(_: informer_store.Key) -> None:
    """Return None. This is the default pod lookup when there is no watch cache."""


@dataclass(frozen=True, slots=True)
class PodWriter:
    """Updates the gates, node affinity, annotations and conditions of pods for the leader."""

    api: fenced_client.FencedClient
    seen: Seen = nothing

    async def ungate_all(self, whole: plans.Plan, planned: Iterable[plans.PlannedPod]) -> None:
        """Tie the `planned` pods to their nodes by affinity and ungate them, concurrently.

        One failure does not stop the others.

        Raises
        ------
        ApiError, Refused, Fenced
            The first error, after all requests have finished.
        """
        await self.api.run_concurrently(self._ungate(whole, pod) for pod in planned)

    async def let_go(
        self, pod: pods.Pod, avoided: tuple[str, ...] = (), required: tuple[node_constraints.Requirement, ...] = ()
    ) -> None:
        """Ungate a pod with the `required` node affinity, and a preference against the `avoided` nodes.

        Deleted pods are ignored.

        Raises
        ------
        ApiError, Refused
            The pod still has the gate.
        """

        def change(item: JsonDict) -> bool:
            was_gated = pod_patch.gated(item)
            if was_gated and avoided:
                pod_patch.avoid(item["spec"], avoided)
            if was_gated and required:
                pod_patch.save_affinity(item)
                pod_patch.require(item["spec"], required)
            pod_patch.ungate(item)
            return was_gated

        with contextlib.suppress(fenced_client.DeletedOrRecreated, errors.NotFound):
            if await self._change(paths.of("v1", "pods", pod.namespace, pod.name), pod.uid, change):
                faultpoint.reach("gate-dropped")

    async def unplan(self, pod: pods.Pod) -> None:
        """Remove the plan's annotations from a pod that is not tied to a node, unless the pod has changed since it was cached."""
        await self._try_patch(pod, pod_patch.unplanned(pod))

    async def set_terms(self, pod: pods.Pod, terms: str) -> None:
        """Write the annotation in which a pod keeps a copy of its PodGroup's settings."""
        await self.annotate(pod, {names.PLANNED_GROUP: terms})

    async def annotate(self, pod: pods.Pod, annotations: Mapping[str, str | None]) -> None:
        await self._try_patch(pod, {"metadata": {"uid": pod.uid, "annotations": dict(annotations)}})

    async def annotate_unchanged(self, pod: pods.Pod, annotations: Mapping[str, str | None]) -> None:
        """Set annotations, or remove them with None, unless the pod has changed since it was cached."""
        await self._try_patch(pod, {"metadata": {"resourceVersion": pod.version, "annotations": dict(annotations)}})

    async def set_notice(self, pod: pods.Pod, notice: pods.EvictionNotice | None, time: str | None) -> None:
        """Record a notice of eviction in the pod's status, and then show its end in an annotation. None removes it."""
        condition = {
            "type": names.NOTICED,
            "status": "True" if notice else "False",
            "reason": notice.reason if notice else "Withdrawn",
            "lastTransitionTime": notice.since if notice else timestamps.timestamp(),
        }
        await self._try_patch(pod, {"metadata": {"uid": pod.uid}, "status": {"conditions": [condition]}})
        await self._try_patch(pod, {"metadata": {"uid": pod.uid, "annotations": {names.EVICTION_TIME: time}}})

    async def set_hints(self, pod: pods.Pod, terms: node_selection.Terms) -> None:
        """Write the preferred node affinity for autoscalers, unless the pod has been ungated or deleted."""

        def change(item: JsonDict) -> bool:
            pod_patch.hint(item["spec"], terms)
            return pod_patch.gated(item)

        with contextlib.suppress(fenced_client.DeletedOrRecreated, errors.NotFound):
            await self._change(paths.of("v1", "pods", pod.namespace, pod.name), pod.uid, change)

    async def set_scheduled(self, pod: pods.Pod, reason: str, text: str, if_unchanged: bool = False) -> None:
        """Set the pod's PodScheduled condition to False. With `if_unchanged`, skip a pod that changed since it was cached."""
        condition = {"type": "PodScheduled", "status": "False", "reason": reason, "message": text}
        if pod.binds_directly:
            await self._set_unless_bound(pod, condition | ({"reason": WAITING} if reason == "SchedulingGated" else {}))
            return
        same = {"resourceVersion": pod.version} if if_unchanged else {"uid": pod.uid}
        await self._try_patch(pod, {"metadata": same, "status": {"conditions": [condition]}})

    async def set_waiting(self, pod: pods.Pod, text: str) -> None:
        """Set the message of a gated pod's condition. Raise `Contended` if the pod has changed meanwhile."""
        reason = WAITING if pod.binds_directly else "SchedulingGated"
        await self._set_unless_bound(
            pod, {"type": "PodScheduled", "status": "False", "reason": reason, "message": text}
        )

    async def _set_unless_bound(self, pod: pods.Pod, condition: JsonDict) -> None:
        """Write a condition that must not overtake the pod's Binding, which sets it to True."""
        latest = self.seen((pod.namespace, pod.name)) or pod
        if latest.uid != pod.uid or latest.node:
            return
        change = {"metadata": {"resourceVersion": latest.version}, "status": {"conditions": [condition]}}
        try:
            path = paths.of("v1", "pods", pod.namespace, pod.name, "status")
            await errors.ignore_not_found(self.api.patch(path, change, client.STRATEGIC))
        except errors.Conflict as error:
            raise fenced_client.Contended(f"pod {pod.key} was modified concurrently") from error

    async def reword_refusal(self, pod: pods.Pod, text: str) -> None:
        """Change the PodScheduled message of an unchanged pod. The reason is preserved, because autoscalers act on it."""
        status = {"conditions": [{"type": "PodScheduled", "message": text}]}
        await self._try_patch(pod, {"metadata": {"resourceVersion": pod.version}, "status": status})

    async def set_gated(self, pod: pods.Pod, text: str) -> None:
        """Set the message of a pod's SchedulingGated condition, unless the pod has changed and so may be ungated by now."""
        await self.set_scheduled(pod, "SchedulingGated", text, if_unchanged=True)

    async def _try_patch(self, pod: pods.Pod, change: JsonDict) -> None:
        """Patch a pod or its status, ignoring NotFound and a mismatch of the resourceVersion in `change`."""
        part, kind = ("status", client.STRATEGIC) if "status" in change else ("", client.MERGE)
        outdated = (errors.Conflict,) if "resourceVersion" in change["metadata"] else ()
        with contextlib.suppress(errors.NotFound, *outdated):
            await self.api.patch(paths.of("v1", "pods", pod.namespace, pod.name, part), change, kind)

    async def any_ungated(self, whole: plans.Plan) -> bool:
        """Read the plan's pods from the API server and return whether any is ungated. A failed read counts as ungated."""
        for planned in whole.pods:
            try:
                pod = await self.api.get(paths.of("v1", "pods", whole.identity.namespace, planned.name))
            except errors.NotFound:
                continue
            except errors.FAILED:
                return True
            if pod["metadata"]["uid"] == planned.uid and not pod_patch.is_gated_or_awaits_binding(pod):
                return True
        return False

    async def _ungate(self, whole: plans.Plan, planned: plans.PlannedPod) -> None:
        path = paths.of("v1", "pods", whole.identity.namespace, planned.name)

        def change(pod: JsonDict) -> bool:
            if pod["spec"].get("nodeName"):
                return False
            pod_patch.ungate_planned(pod, whole.identity.name, planned, len(whole.pods), pod_patch.domain_of(whole))
            return True

        if await self._patched(path, whole, planned) or await self._change(path, planned.uid, change):
            faultpoint.reach("pod-released")

    async def _patched(self, path: str, whole: plans.Plan, planned: plans.PlannedPod) -> bool:
        """Try to set a pod's node affinity and ungate it in one patch based on its cached copy; return whether that worked."""
        pod = self.seen((whole.identity.namespace, planned.name))
        if pod is None or pod.uid != planned.uid:
            return False
        change = pod_patch.patch(pod, whole.identity.name, planned, len(whole.pods), pod_patch.domain_of(whole))
        if change is None:
            return False
        try:
            await self.api.patch(path, change, client.MERGE)
        except errors.Conflict:
            return False
        return True

    async def _change(self, path: str, uid: str, change: Callable[[JsonDict], bool]) -> bool:
        """Read, change and replace a pod until no other write came in between; return whether anything was written."""
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            pod = await self.api.get_for_update(path, uid)
            if not change(pod):
                return False
            with contextlib.suppress(errors.Conflict):
                await self.api.replace(path, pod)
                return True
        raise fenced_client.Contended(f"{path.rpartition('namespaces/')[2]} was modified concurrently on every attempt")
