"""The last step for pods with `schedulerName: muster`: what kube-scheduler does after it has chosen a node.

Until such a pod is bound it is read as gated, so all earlier steps are those of gated pods. A Binding carries the plan's
annotations and the pod's resourceVersion. It thus replaces the patch that ungates a pod, and is fenced in the same way.
Volumes are provisioned before anything of a plan is written, so that a gang is not bound in part while one is missing.
`spare_nodes` has the exception.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from scheduler.common import faultpoint
from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.phases import bindings
from scheduler.controller.lifecycle.views.binding import spare_nodes
from scheduler.controller.lifecycle.views.binding.node_filters import Misfit, NodeFilters
from scheduler.controller.messages import binding_messages
from scheduler.controller.writer import devices_free, fenced_client, pod_patch
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import binding_limits
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import plans
from scheduler.inputs.workloads.plans import PlannedPod

POLL_S = 0.5

BINDING_LABELS_MIN_VERSION = (1, 35)
"""From this version of Kubernetes on, the API server copies a Binding's labels to the pod, as it does annotations."""


class BindTarget(NamedTuple):
    """An unbound pod, and its entry in the plan, which names its node."""

    pod: pods.Pod
    planned: PlannedPod


class Unbindable(fenced_client.Refused):
    """The pods `uids` do not fit on their planned nodes. The next plan should avoid the nodes of those in `avoid`."""

    def __init__(self, misfits: Mapping[PlannedPod, Misfit]) -> None:
        first = next(iter(misfits))
        super().__init__(binding_messages.misfit(first.name, first.node, misfits[first].cause))
        self.uids = frozenset(pod.uid for pod in misfits)
        self.avoid = frozenset(pod.uid for pod, misfit in misfits.items() if misfit.repeats)


@dataclass(frozen=True, slots=True)
class PodBinder:
    """Binds pods during one leadership term. Each method ignores the pods of other schedulers."""

    api: fenced_client.FencedClient
    cache: caches.ClusterCache
    binds_labels: bool = True

    def is_bound_by_muster(self, planned: PlannedPod) -> bool:
        """Return whether Muster binds a planned pod itself, instead of ungating it for kube-scheduler."""
        return (pod := self.cache.pod_of(planned.uid)) is not None and pod.binds_directly

    async def provision_volumes_and_await_fit(
        self, planned: Sequence[PlannedPod], report_long_wait: Callable[[str], Awaitable[None]]
    ) -> None:
        """Have the pods' volumes provisioned, and wait for them and for terminating pods. A long wait is reported.

        Another scheduler does not see a Binding that is in progress, so its pending pods go first on a node that
        does not have capacity for all pods.

        Raises
        ------
        Unbindable, ApiError, Refused
        """
        nominated: list[BindTarget] = []
        try:
            await self._provision_nominate_and_wait(planned, report_long_wait, nominated)
        except (*errors.FAILED, fenced_client.Refused):
            await self.api.run_concurrently(self._set_nominated_node(pod, None) for pod, _ in nominated)
            raise

    async def _provision_nominate_and_wait(
        self,
        planned: Sequence[PlannedPod],
        report_long_wait: Callable[[str], Awaitable[None]],
        nominated: list[BindTarget],
    ) -> None:
        """Do the work of `provision_volumes_and_await_fit`, and list in `nominated` the pods that get a nominated node."""
        loop = asyncio.get_running_loop()
        began, selected, yields_until = loop.time(), set[str](), math.inf
        while targets := self._pods_to_bind(planned):
            self._raise_if_pod_deleted(planned)
            waited_s, misfits = loop.time() - began, self._refresh_and_find_unfit_pods(targets)
            overdue = waited_s >= bindings.PROVISION_S
            if lasting := {
                pod: misfit for pod, misfit in misfits.items() if overdue or not _will_fit_after_terminations(misfit)
            }:
                raise Unbindable(lasting)
            waits = [
                (pod, Cause.from_facts("TerminationAwaited", count=len(each.terminating)))
                for pod, each in misfits.items()
            ]
            unbound = {name: target for target in targets for name in self._unbound_volume_claims(target.pod)}
            if unbound and not self._must_bind_before_provisioning(targets, unbound):
                waits += [
                    (place, Cause.from_facts("VolumeAwaited", claim=name)) for name, (_, place) in unbound.items()
                ]
            yields_until = math.inf if waits else min(yields_until, loop.time() + patience.BACKOFF_S)
            if not waits and loop.time() < yields_until:
                node = NodeFilters(self.cache, {place.uid: place.node for _, place in targets}).contested_node(
                    time.time()
                )
                waits = [(place, Cause("CompetitorAwaited")) for _, place in targets if place.node == node]
            if not waits:
                return
            if unbound and not nominated:
                nominated += targets
                await self.api.run_concurrently(self._set_nominated_node(pod, place.node) for pod, place in targets)
            await self.api.run_concurrently(
                self._request_volume_provisioning(name, each, name in selected, overdue)
                for name, each in unbound.items()
            )
            selected.update(unbound)
            if waited_s >= patience.REPORT_S:
                place, cause = waits[0]
                await report_long_wait(binding_messages.awaited(place.name, place.node, cause))
            await asyncio.sleep(POLL_S)

    async def yield_to_other_schedulers(self, planned: Sequence[PlannedPod]) -> None:
        """Wait briefly so that other schedulers can bind their pending pods to the planned nodes first.

        Raise `Unbindable` if those pods fill one of the nodes.
        """
        loop, nodes = asyncio.get_running_loop(), {place.uid: place.node for _, place in self._pods_to_bind(planned)}
        until = loop.time() + patience.BACKOFF_S
        if not (nodes and NodeFilters(self.cache, nodes).contested_node(time.time())):
            return
        while loop.time() < until:
            await asyncio.sleep(POLL_S)
            if not NodeFilters(self.cache, nodes).contested_node(time.time()):
                break
        misfits = self._refresh_and_find_unfit_pods(self._pods_to_bind(planned)).items()
        if full := {
            pod: each
            for pod, each in misfits
            if each.cause.reason == "NodeLacksResource" and not _will_fit_after_terminations(each)
        }:
            raise Unbindable(full)

    def _must_bind_before_provisioning(self, targets: Sequence[BindTarget], unbound_claim_names: Iterable[str]) -> bool:
        """Return whether a plan's pods must be bound now, to keep their nodes while their volumes are provisioned.

        That is so if the plan is in effect, every unbound volume claim already has its node, and no spare nodes exist.
        """
        first, claims = targets[0].pod, self.cache.store["volumeclaims"]
        in_progress = all(
            (claim := claims.get((first.namespace, name))) and claim.selected for name in unbound_claim_names
        )
        return in_progress and first.uid in self.cache.plans.planned and not spare_nodes.exist(self.cache, targets)

    async def _set_nominated_node(self, pod: pods.Pod, node: str | None) -> None:
        """Set a pod's ``nominatedNodeName`` for autoscalers and users, or clear it with None. A failure is ignored."""
        path = paths.of("v1", "pods", pod.namespace, pod.name, "status")
        with contextlib.suppress(*errors.FAILED):
            await self.api.patch(path, {"metadata": {"uid": pod.uid}, "status": {"nominatedNodeName": node}})

    def raise_unless_pods_fit(self, planned: Iterable[PlannedPod]) -> None:
        """Raise `Unbindable` unless all the pods fit on their nodes now."""
        if (targets := self._pods_to_bind(planned)) and (misfits := self._refresh_and_find_unfit_pods(targets)):
            raise Unbindable(misfits)

    async def bind_pods(self, plan: plans.Plan | None, planned: Iterable[PlannedPod]) -> None:
        """Reserve the pods' shared claims, and then bind them concurrently. `plan` is their plan, if they have one.

        Raises
        ------
        ApiError, Refused, Fenced
            The first error, after all requests have finished.
        """
        targets = self._pods_to_bind(planned)
        unbound = {pod.uid for pod, _ in targets}

        async def bind(pod: pods.Pod, place: PlannedPod) -> None:
            await self._bind_pod(pod, place, plan)
            unbound.discard(pod.uid)

        for pod, place in targets:
            self.cache.assume(pod.uid, place.node)
        try:
            if shared := _pods_by_unreserved_claim(targets):
                await self.api.run_concurrently(
                    self._reserve_claim_for_pods(name, users) for name, users in shared.items()
                )
            await self.api.run_concurrently(bind(pod, place) for pod, place in targets)
        finally:
            for uid in unbound:
                self.cache.assume(uid, "")

    def _raise_if_pod_deleted(self, planned: Iterable[PlannedPod]) -> None:
        """Raise `Refused` if a pod was deleted while the plan waited, because the others must not start without it."""
        for place in planned:
            if (pod := self.cache.pod_of(place.uid)) is None or (pod.deleting and not pod.node):
                raise fenced_client.Refused(f"pod {place.name} was deleted")

    def _pods_to_bind(self, planned: Iterable[PlannedPod]) -> list[BindTarget]:
        """Return the planned pods that Muster binds itself and that are still unbound."""
        found = ((self.cache.pod_of(place.uid), place) for place in planned)
        return [
            BindTarget(pod, place) for pod, place in found if pod is not None and pod.binds_directly and not pod.node
        ]

    def _refresh_and_find_unfit_pods(self, targets: Sequence[BindTarget]) -> dict[PlannedPod, Misfit]:
        """Apply pending watch events, and return the pods that do not fit on their planned nodes, with the reasons."""
        self.cache.store.catch_up()
        filters, misfits = NodeFilters(self.cache, {place.uid: place.node for _, place in targets}), {}
        for pod, place in targets:
            rows = (row for claim in place.claims for row in claim.rows)
            if any("bindingConditions" in self.cache.live.binding_conditions(row) for row in rows):
                misfits[place] = Misfit(Cause("DevicesNeedAttaching"), repeats=True)
            elif misfit := filters.misfit(pod, place.node):
                misfits[place] = misfit
        return misfits

    def _unbound_volume_claims(self, pod: pods.Pod) -> Iterable[str]:
        store = self.cache.store
        for volume in pod.volumes:
            claim = store["volumeclaims"].get((pod.namespace, volume.claim))
            if claim is None or not claim.bound or ("", claim.volume) not in store["volumes"]:
                yield volume.claim

    async def _request_volume_provisioning(
        self, claim_name: str, target: BindTarget, was_requested_before: bool, has_timed_out: bool
    ) -> None:
        """Ask for a PersistentVolumeClaim's volume by writing its selected node, unless it has a node or a volume.

        Raise `Unbindable` after the timeout, or if an earlier selection is gone: a provisioner that gives up on the
        node removes the annotation.
        """
        pod, place = target
        failure = Unbindable({place: Misfit(Cause.from_facts("ProvisioningFailed", claim=claim_name), repeats=True)})
        if has_timed_out:
            raise failure
        seen = self.cache.store["volumeclaims"].get((pod.namespace, claim_name))
        if seen and (
            seen.volume or seen.selected or binding_limits.has_reserved_volume(pod.namespace, claim_name, self.cache)
        ):
            return
        await self.set_selected_node_of_volume_claim(
            pod.namespace, claim_name, place.node, failure if was_requested_before else None
        )

    async def set_selected_node_of_volume_claim(
        self, namespace: str, name: str, node: str, error_if_unset: Unbindable | None = None
    ) -> None:
        """Unless a claim has a node or volume, write the node to provision it for, or raise `error_if_unset` if given."""
        path = paths.of("v1", "persistentvolumeclaims", namespace, name)
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            claim = volumes.read_claim(item := await self.api.get(path))
            if claim.volume or claim.selected:
                return
            if error_if_unset is not None:
                raise error_if_unset
            version, notes = item["metadata"]["resourceVersion"], {volumes.SELECTED_NODE: node}
            with contextlib.suppress(errors.Conflict):
                await self.api.patch(path, {"metadata": {"resourceVersion": version, "annotations": notes}})
                return
        raise _build_conflict_error(path)

    async def _reserve_claim_for_pods(self, claim_name: str, users: Sequence[pods.Pod]) -> None:
        """Add pods to the `reservedFor` of an allocated claim, without which the kubelet does not start them."""
        path = paths.of(paths.RESOURCE, "resourceclaims", users[0].namespace, claim_name)
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            item = await self.api.get(path)
            if "deletionTimestamp" in item["metadata"] or not (item.get("status") or {}).get("allocation"):
                raise fenced_client.Refused(f"claim {users[0].namespace}/{claim_name} has lost its devices")
            reserved = item["status"].setdefault("reservedFor", [])
            present = {each["uid"] for each in reserved}
            if not (new := [pod for pod in users if pod.uid not in present]):
                return
            reserved += ({"resource": "pods", "name": pod.name, "uid": pod.uid} for pod in new)
            with contextlib.suppress(errors.Conflict):
                await self.api.replace(f"{path}/status", item)
                return
        raise _build_conflict_error(path)

    async def _bind_pod(self, pod: pods.Pod, planned_pod: PlannedPod, plan: plans.Plan | None) -> None:
        """Bind a pod to its planned node, with the plan's metadata, and retry after a conflict.

        This usually takes one request. The pod is read first if it has changed or a leader has annotated it, and is
        patched first if it has Muster's scheduling gate or needs labels that a binding cannot set.
        """
        path, version = paths.of("v1", "pods", pod.namespace, pod.name), pod.version
        added = _binding_metadata(pod, planned_pod, plan) if plan else {}
        for attempt in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            change: JsonDict = {"metadata": {"labels": added["labels"]}} if added and not self.binds_labels else {}
            if attempt or names.TERM in pod.annotations:
                item = await self.api.get_for_update(path, pod.uid)
                if item["spec"].get("nodeName"):
                    return
                version = item["metadata"]["resourceVersion"]
                if pod_patch.gated(item):
                    pod_patch.ungate(item)
                    change["spec"] = {"schedulingGates": item["spec"]["schedulingGates"]}
            with contextlib.suppress(errors.Conflict):
                if change:
                    change.setdefault("metadata", {})["resourceVersion"] = version
                    version = (await self.api.patch(path, change))["metadata"]["resourceVersion"]
                metadata = {"name": pod.name, "uid": pod.uid, "resourceVersion": version, **added}
                binding = {"metadata": metadata, "target": {"kind": "Node", "name": planned_pod.node}}
                await self.api.bind_pod(path, {"apiVersion": "v1", "kind": "Binding", **binding})
                faultpoint.reach("pod-released" if plan else "gate-dropped")
                return
        raise _build_conflict_error(path)


def _binding_metadata(pod: pods.Pod, planned_pod: PlannedPod, plan: plans.Plan) -> JsonDict:
    """Return the label and the annotations that a gated pod gets when it is ungated."""
    notes = pod_patch.plan_annotations(plan, planned_pod, pod.annotations)
    return {"labels": {names.GANG: plan.identity.name}, "annotations": notes}


def _will_fit_after_terminations(misfit: Misfit) -> bool:
    """Return whether a pod is only waiting for terminating pods, none of which is overdue."""
    return bool(misfit.terminating) and all(
        devices_free.seconds_until_termination_timeout(pod) > 0 for pod in misfit.terminating
    )


def _pods_by_unreserved_claim(targets: Iterable[BindTarget]) -> dict[str, list[pods.Pod]]:
    """Return, by claim name, the pods that may still have to be added to the claim's `reservedFor` before binding."""
    users: dict[str, list[pods.Pod]] = {}
    for pod, place in targets:
        allocated = {claim.name for claim in place.claims}
        for name in {ref.claim for ref in pod.claims if not (ref.template and ref.claim in allocated)}:
            users.setdefault(name, []).append(pod)
    return users


def _build_conflict_error(path: str) -> fenced_client.Contended:
    return fenced_client.Contended(f"{path.rpartition('namespaces/')[2]} was modified concurrently on every attempt")
