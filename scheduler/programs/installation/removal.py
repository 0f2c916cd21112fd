"""Prepare a cluster for uninstalling Muster, so that nothing left behind blocks a pod.

The order matters: stop gating new pods, then stop the scheduler, and only then hand pending pods to kube-scheduler.
Otherwise two allocators could assign the same device. Running pods keep their devices. They can terminate only while
their node's driver runs, because the kubelet calls it to unprepare the devices.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from scheduler.common import admission_names
from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.writer import pod_patch
from scheduler.core.model import claims, names, reasons
from scheduler.programs.installation import kueue_bypass, node_owners, suspended_jobs

CHECK = "muster-placement"
"""The admission check that comes with Muster. Others that name it as their controller are the user's."""

KUEUE = kueue_bypass.KUEUE

ADMISSION = (
    ("mutatingwebhookconfigurations", admission_names.POOLS),
    ("validatingwebhookconfigurations", admission_names.REQUIREMENTS),
    ("validatingwebhookconfigurations", admission_names.APPROVALS),
    ("mutatingadmissionpolicies", admission_names.PLACEMENT),
    ("mutatingadmissionpolicies", admission_names.DRIVER_UPGRADES),
    ("mutatingadmissionpolicies", admission_names.POOLS),
    ("validatingadmissionpolicies", admission_names.REQUIREMENTS),
    ("validatingadmissionpolicies", admission_names.QUEUE),
)
"""The other webhooks and policies to delete. The gateway's would deny pods once the gateway is gone."""

BINDINGS = "mutatingadmissionpolicybindings", "validatingadmissionpolicybindings"

DRIVER = "muster-dra-driver"
"""Name of the DaemonSet, and the label `app.kubernetes.io/name` of its pods."""

AT_ONCE = 32
"""The number of ResourceSlices deleted concurrently."""

STOP_S = 45.0
"""How long to wait for Muster's pods to terminate. It exceeds their grace period, so only unreachable nodes hit it."""

type Report = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Options:
    """The options for uninstalling: Muster's namespace, and which optional parts to remove.

    Attributes
    ----------
    keep_ownership : bool
        Keep the DeviceTaintRules and the policy that reserve devices for Muster, because the caller removes them
        itself.
    remove_driver : bool
        Remove the driver before ungating pods, so that no pod gets a device that cannot be prepared.
    """

    namespace: str = "muster-system"
    keep_ownership: bool = False
    remove_driver: bool = False


async def leave(api: client.Client, service: str, report: Report, options: Options = Options()) -> None:
    """Remove Muster's webhooks, Kueue checks and device taints, stop the scheduler, and ungate all pods. Idempotent."""
    await _delete(api, paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=service), report)
    await _unbind(api, report)
    for plural, name in ADMISSION:
        await _delete(api, paths.of(paths.ADMISSION, plural, name=name), report)
    await _free_queues(api, report)
    await _stop_scheduler(api, options.namespace, service, report)
    if options.remove_driver:
        await _remove_driver(api, options.namespace, report)
    if not options.keep_ownership:
        await _disown(api, report)
    await suspended_jobs.resume_all(api, report)
    await _free_pods(api, report)
    await _name_users(api, report)


async def _stop_scheduler(api: client.Client, namespace: str, name: str, report: Report) -> None:
    """Scale the scheduler's Deployment to zero and wait for its pods to terminate. Do nothing if there is none."""
    try:
        await api.patch(paths.of("apps/v1", "deployments", namespace, name, "scale"), {"spec": {"replicas": 0}})
    except errors.NotFound:
        return
    report(f"scaled deployment/{name} to 0")
    await _wait_until_pods_deleted(api, namespace, name, report)


async def _remove_driver(api: client.Client, namespace: str, report: Report) -> None:
    """Delete the driver's DaemonSet, then the slices of its pods: kubelets would leave those for another 30 seconds."""
    nodes = {pod["spec"].get("nodeName") for pod in await _pods(api, namespace, DRIVER)}
    await _delete(api, paths.of("apps/v1", "daemonsets", namespace, DRIVER), report)
    await _wait_until_pods_deleted(api, namespace, DRIVER, report)
    path = paths.of(paths.RESOURCE, "resourceslices")
    slices, _ = await api.projected(
        path,
        lambda item: item["metadata"]["name"] if item["spec"].get("nodeName") in nodes else None,
        fieldSelector=f"spec.driver={claims.DRIVER}",
    )
    for first in range(0, len(slices), AT_ONCE):
        await asyncio.gather(*(_delete(api, f"{path}/{name}", lambda _: None) for name in slices[first:][:AT_ONCE]))
    if slices:
        report(f"deleted {reasons.format_count(len(slices), 'ResourceSlice')} of {claims.DRIVER}")


async def _pods(api: client.Client, namespace: str, name: str) -> list[dict[str, Any]]:
    selectors = {"labelSelector": f"app.kubernetes.io/name={name}", "fieldSelector": node_owners.NOT_FINISHED}
    return (await api.list(paths.of("v1", "pods", namespace), **selectors))[0]


async def _wait_until_pods_deleted(api: client.Client, namespace: str, name: str, report: Report) -> None:
    end = time.monotonic() + STOP_S
    while pods := await _pods(api, namespace, name):
        if time.monotonic() >= end:
            report(
                f"pod {namespace}/{pods[0]['metadata']['name']} has not terminated within {STOP_S:.0f} s; continuing"
            )
            return
        await asyncio.sleep(0.5)


async def _delete(api: client.Client, path: str, report: Report) -> None:
    with contextlib.suppress(errors.NotFound):
        await api.delete(path)
        report(f"deleted {path.rsplit('/', 2)[-2]}/{path.rsplit('/', 1)[-1]}")


async def _listed(api: client.Client, path: str) -> list[dict[str, Any]]:
    """Return the objects of a kind, none where the server does not have it."""
    listed = await errors.ignore_not_found(api.list(path))
    return listed[0] if listed else []


async def _unbind(api: client.Client, report: Report) -> None:
    """Delete all bindings of Muster's admission policies. The pool policy has one binding per pool."""
    ours = {name for _, name in ADMISSION}
    for plural in BINDINGS:
        for binding in await _listed(api, paths.of(paths.ADMISSION, plural)):
            if binding["spec"].get("policyName") in ours:
                await _delete(api, paths.of(paths.ADMISSION, plural, name=binding["metadata"]["name"]), report)


async def _free_queues(api: client.Client, report: Report) -> None:
    """Take Muster's checks out of Kueue's queues: a queue with an unknown check admits nothing."""
    if ours := await kueue_bypass.own_checks(api):
        await kueue_bypass.remove_checks(api, ours, report, remember=False)
    if CHECK in ours:
        await _delete(api, paths.of(KUEUE, "admissionchecks", name=CHECK), report)


async def _disown(api: client.Client, report: Report) -> None:
    """Delete the DeviceTaintRules and the admission policies that reserve devices for Muster.

    They stay if Muster's driver publishes GPUs that a device plugin or another driver also manages.
    """
    rules = await _listed(api, paths.of(paths.RESOURCE, "devicetaintrules"))
    rules = [rule for rule in rules if rule["spec"]["taint"]["key"] == names.OWNED]
    nodes = (await node_owners.survey(api)).values() if rules else ()
    if contested := [node for node in nodes if node.contested]:
        report(
            f"kept the taint {names.OWNED}: on node {contested[0].name}, {contested[0].others[0]}, and Muster's driver "
            f"publishes the same GPUs. Remove that driver from {reasons.summarize_names([node.name for node in contested], 3)}, "
            "then run this command again"
        )
        return
    for plural in ("validatingadmissionpolicybindings", "validatingadmissionpolicies"):
        await _delete(api, paths.of(paths.ADMISSION, plural, name=names.OWNED_POLICY), report)
    for plural in ("mutatingadmissionpolicybindings", "mutatingadmissionpolicies"):
        await _delete(api, paths.of(paths.ADMISSION, plural, name=admission_names.ADMIN_ACCESS), report)
    for rule in rules:
        await _delete(api, paths.of(paths.RESOURCE, "devicetaintrules", name=rule["metadata"]["name"]), report)


async def _free_pods(api: client.Client, report: Report) -> None:
    """Remove Muster's scheduling gate from all pending pods, so that kube-scheduler places them."""
    pods, _ = await api.list(paths.of("v1", "pods"), fieldSelector="spec.nodeName=")
    count = 0
    for pod in filter(pod_patch.gated, pods):
        pod_patch.ungate(pod)
        path = paths.of("v1", "pods", pod["metadata"]["namespace"], pod["metadata"]["name"])
        with contextlib.suppress(errors.NotFound):
            await api.patch(path, {"spec": {"schedulingGates": pod["spec"]["schedulingGates"]}})
            count += 1
    if count:
        report(f"ungated {count} waiting pods")
    if named := [pod["metadata"] for pod in pods if pod["spec"].get("schedulerName") == names.SCHEDULER]:
        report(
            f"{reasons.format_count(len(named), 'pod has', 'pods have')} schedulerName: {names.SCHEDULER} and will stay "
            f"Pending, for example {named[0]['namespace']}/{named[0]['name']}. Recreate their workloads without that "
            "field"
        )


async def _name_users(api: client.Client, report: Report) -> None:
    """Report the pods that still hold Muster's devices, and so need the driver in order to terminate."""
    users = set()
    for claim in await _listed(api, paths.of(paths.RESOURCE, "resourceclaims")):
        status = claim.get("status") or {}
        rows = ((status.get("allocation") or {}).get("devices") or {}).get("results") or ()
        if any(row["driver"] == claims.DRIVER for row in rows):
            pods = (user["name"] for user in status.get("reservedFor") or () if user["resource"] == "pods")
            users |= {f"{claim['metadata']['namespace']}/{name}" for name in pods}
    if users:
        report(
            f"{reasons.format_count(len(users), 'pod has', 'pods have')} devices, for example {min(users)}. Keep the "
            "driver until these pods have ended: without it, they stay Terminating"
        )
