"""The emergency exit for gated pods: suspends the admission policy, and removes gates. It needs only the API server."""

import asyncio
import functools

from scheduler.common import admission_names
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import pod_patch
from scheduler.core.model import reasons
from scheduler.inputs.objects import pods
from scheduler.programs.installation import connections, kueue_bypass, suspended_jobs
from scheduler.programs.installation.findings import Finding
from scheduler.programs.installation.kueue_bypass import Report

POLICY = paths.of(paths.ADMISSION, "mutatingadmissionpolicies", name=admission_names.PLACEMENT)

SUSPENDED = {"name": "bypassed", "expression": "false"}
"""The match condition that suspends the policy. The policy stays, so `--undo` needs no copy of it."""

RELOAD_S = 2.0
"""How long the policy may still gate pods after a change. An API server compiles its policies once a second."""


async def bypass(api: client.Client, home: str, undo: bool) -> dict[str, list[str]]:
    """Let workloads start without the scheduler in the namespace `home`, or end that.

    Return the `changes`, what keeps `waiting`, and the `problems`. A step that fails does not stop the others.
    """
    changes, waiting, problems = list[str](), list[str](), list[str]()

    async def change_checks() -> None:
        if undo:
            await kueue_bypass.restore_checks(api, changes.append)
        else:
            await kueue_bypass.remove_checks(api, await kueue_bypass.own_checks(api), changes.append, remember=True)

    steps = {
        "the admission policy": lambda: _suspend(api, not undo, changes.append),
        "Kueue's queues": change_checks,
    }
    if not undo:
        steps["the suspended jobs"] = lambda: suspended_jobs.resume_all(api, changes.append)
        steps["the gated pods"] = lambda: _ungate(api, home, changes.append, waiting.append, problems.append)
    for subject, step in steps.items():
        try:
            await step()
        except errors.ApiError as error:
            problems.append(f"{subject} can't be changed: {error.message}")
    return {"changes": changes, "waiting": waiting, "problems": problems}


async def examine(api: client.Client) -> list[Finding]:
    """Warn about a policy that a bypass has left suspended."""
    try:
        policy = await api.get(POLICY)
    except errors.FAILED:
        return []
    remedy = "once Muster has a leader: kubectl muster bypass --undo"
    return [Finding("gate", "warn", "the admission policy is bypassed", remedy)] if _with(False, policy) else []


async def _suspend(api: client.Client, suspended: bool, report: Report) -> None:
    policy = await errors.ignore_not_found(api.get(POLICY))
    if policy and await kueue_bypass.patch_one(api, POLICY, policy, functools.partial(_with, suspended)):
        report(f"{'suspended' if suspended else 'resumed'} mutatingadmissionpolicy/{admission_names.PLACEMENT}")
        await asyncio.sleep(RELOAD_S)


def _with(suspended: bool, policy: JsonDict) -> JsonDict | None:
    conditions = policy["spec"].get("matchConditions") or []
    if (SUSPENDED in conditions) == suspended:
        return None
    others = [each for each in conditions if each != SUSPENDED]
    return {"spec": {"matchConditions": [*others, SUSPENDED] if suspended else others}}


async def _ungate(api: client.Client, home: str, changed: Report, waits: Report, failed: Report) -> None:
    """Leave the gated pods to kube-scheduler, unless a leader may be planning them."""
    unbound, _ = await api.list(paths.of("v1", "pods"), fieldSelector="spec.nodeName=")
    # They are listed by name, so the pods of a job stay together, and few jobs start in part.
    gated = sorted(filter(pod_patch.gated, unbound), key=lambda pod: -pod["spec"].get("priority", 0))
    if await connections.has_leader(api, home):
        if gated:
            waits(
                f"{reasons.format_count(len(gated), 'pod stays', 'pods stay')} gated, because Muster has a leader. If the "
                f"leader starts no pods, run `kubectl scale deployment muster-scheduler -n {home} --replicas=0`, and "
                f"repeat this command after {connections.LEASE_SILENCE_S:.0f} seconds"
            )
        return
    count, refusals = 0, []
    for pod in gated:
        path = paths.of("v1", "pods", pod["metadata"]["namespace"], pod["metadata"]["name"])
        try:
            count += bool(await errors.ignore_not_found(kueue_bypass.patch_one(api, path, pod, _ungated)))
        except errors.ApiError as error:
            refusals.append(f"{pod['metadata']['namespace']}/{pod['metadata']['name']}: {error.message}")
    if count:
        changed(f"ungated {reasons.format_count(count, 'pod')}")
    if refusals:
        failed(f"{reasons.format_count(len(refusals), 'pod')} can't be ungated; the first is {refusals[0]}")
    if named := sum(pods.awaits_binding(pod["spec"]) for pod in unbound):
        waits(f"only Muster can start {reasons.format_count(named, 'pod')} with schedulerName: muster")


def _ungated(pod: JsonDict) -> JsonDict | None:
    if not pod_patch.gated(pod):
        return None
    pod_patch.ungate(pod)
    return {"spec": {"schedulingGates": pod["spec"]["schedulingGates"]}}
