"""Tries the last write of a start as a dry run, because an admission policy that denies only some pods would split a gang."""

from collections.abc import Hashable, Iterable

from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import fenced_client, pod_patch
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import plans


class Denied(fenced_client.Refused):
    """The API server would refuse to ungate or bind a pod."""


async def check(
    api: fenced_client.FencedClient,
    gang: str,
    starting: Iterable[tuple[pods.Pod, plans.PlannedPod]],
    binds_labels: bool,
) -> None:
    """Raise `Denied` unless one pod of each kind may start. Pods that are all alike share their fate, and need no request."""
    waiting = ((pod, place) for pod, place in starting if names.GATE in pod.gates)
    kinds = {_kind(pod, place.role): (pod, place) for pod, place in waiting}
    if len(kinds) > 1:
        await api.run_concurrently(_try(api, gang, pod, place, binds_labels) for pod, place in kinds.values())


def _kind(pod: pods.Pod, role: str) -> Hashable:
    """Return a key that is equal for the pods of one template. A policy on Bindings does not see a pod's spec."""
    return role, frozenset(pod.labels), pod.owner.uid or ("" if pod.binds_directly else pod.uid)


async def _try(
    api: fenced_client.FencedClient, gang: str, pod: pods.Pod, place: plans.PlannedPod, binds_labels: bool
) -> None:
    path = paths.of("v1", "pods", pod.namespace, pod.name)
    metadata: JsonDict = {"name": pod.name, "labels": {names.GANG: gang}}
    try:
        if pod.binds_directly:
            target = {"kind": "Node", "name": place.node}
            await api.dry_run_binding(
                path, {"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": target}
            )
        if pod.has_devices and not pod.binds_directly:
            await api.dry_run_patch(path, await _with_pin(api, path, gang, pod, place))
        elif not pod.binds_directly or (pod.has_devices and not binds_labels):
            await api.dry_run_patch(path, {"metadata": metadata, "spec": {"schedulingGates": []}})
    except errors.Conflict:
        return  # admission comes first, so the request has passed it
    except errors.ApiError as error:
        if error.passing or isinstance(error, errors.NotFound):
            raise
        verb = "bound" if pod.binds_directly else "ungated"
        raise Denied(f"pod {pod.name} can't be {verb}, so none of the gang's pods will be: {error}") from error


async def _with_pin(
    api: fenced_client.FencedClient, path: str, gang: str, pod: pods.Pod, place: plans.PlannedPod
) -> JsonDict:
    """Return the patch that ungates a planned pod, without a resourceVersion."""
    if (change := pod_patch.patch(pod, gang, place)) is None:
        change = await api.get(path)
        pod_patch.ungate_planned(change, gang, place)
    return {"metadata": {key: change["metadata"][key] for key in ("labels", "annotations")}, "spec": change["spec"]}
