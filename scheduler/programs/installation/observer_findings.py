"""The `doctor` checks of the observer: it is recording, and in observe mode no object still depends on the scheduler."""

import dataclasses
import time
from collections.abc import AsyncIterator, Sequence

from scheduler.common import lazy_imports
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject

with lazy_imports.deferred():
    import asyncio

    from scheduler.common.apiserver import client, errors, paths
    from scheduler.core.model import names, reasons
    from scheduler.inputs.objects import kueue
    from scheduler.programs.installation import connections, findings

NAME = "muster-observer"
"""The name of the observer's Deployment, and its pod's `app.kubernetes.io/name` label."""

SCHEDULER = "muster-scheduler"

BESIDE_SCHEDULER, BACKUP = "--beside-scheduler", "--backup-config-map"

RECORD_PORT, RECORD_PATH = 9445, "/record"
DECISIONS_PATH = "/decisions"


async def pods(api: client.Client, namespace: str, name: str = NAME) -> list[JsonDict]:
    """Return the pods of a program that have not ended and are not terminating, the running ones first."""
    items, _ = await api.list(paths.of("v1", "pods", namespace), labelSelector=f"app.kubernetes.io/name={name}")
    staying = [item for item in items if "deletionTimestamp" not in item["metadata"]]
    return [item for wanted in ("Running", "Pending") for item in staying if phase(item) == wanted]


def phase(pod: JsonObject) -> str:
    return str((pod.get("status") or {}).get("phase") or "Pending")


async def observers(api: client.Client, namespace: str, start_s: float = 0.0) -> list[JsonDict]:
    """Return the observer's pods if Muster is installed only to record jobs (observe mode), else an empty list.

    This waits up to `start_s` for one to get ready. Other checks report a request that fails.
    """
    end = time.monotonic() + start_s
    try:
        while (own := await pods(api, namespace)) and not await pods(api, namespace, SCHEDULER):
            if _is_beside_scheduler(own[0]):  # The scheduler is down, which other checks report.
                break
            if of_pod(own[0]).verdict == "ok" or time.monotonic() >= end:
                return own
            await asyncio.sleep(1)
    except errors.FAILED:
        pass
    return []


def _is_beside_scheduler(pod: JsonObject) -> bool:
    return any(BESIDE_SCHEDULER in (container.get("args") or ()) for container in pod["spec"]["containers"])


async def beside_scheduler(api: client.Client, namespace: str) -> list[findings.Finding]:
    """Check the observer of an installation that schedules, if it has one. No job depends on it, so nothing fails."""
    try:
        own = await pods(api, namespace)
    except errors.FAILED:
        return []
    if own and (finding := of_pod(own[0])).verdict != "ok":
        return [dataclasses.replace(finding, verdict="warn")]
    return [_volume(pod) for pod in own[:1]]


async def examine(api: client.Client, own: Sequence[JsonObject]) -> AsyncIterator[findings.Finding]:
    """Check an installation that only records jobs: its observer pod `own[0]`, its volume, and leftovers of the scheduler."""
    yield of_pod(own[0])
    yield _volume(own[0])
    try:
        left = [each async for each in _leftovers(api)]
    except errors.FAILED as error:
        yield connections.unanswered("leftovers", error, api)
        return
    if left:
        yield findings.Finding(
            "leftovers", "fail", f"no scheduler serves {', '.join(left)}", "run muster-scheduler leave"
        )
    else:
        yield findings.Finding(
            "leftovers", "ok", "no webhook, gate, taint or admission check of Muster is in the cluster"
        )


def of_pod(pod: JsonObject) -> findings.Finding:
    """Return a health check result: the pod that records the cluster's jobs is ready, or why it is not."""
    name, status = pod["metadata"]["name"], pod.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    if (conditions.get("Ready") or {}).get("status") == "True":
        return findings.Finding("observer", "ok", f"{name} is recording")
    if (scheduled := conditions.get("PodScheduled") or {}).get("status") == "False":
        remedy = "see the chart values record.storageClass, record.persistent, scheduler.nodeSelector and scheduler.tolerations"
        return findings.Finding("observer", "fail", f"{name} is not scheduled: {scheduled.get('message', '')}", remedy)
    logs = f"kubectl -n {pod['metadata']['namespace']} logs {name}"
    for container in status.get("containerStatuses") or ():
        state = container.get("state") or {}
        if ended := state.get("terminated") or (container.get("lastState") or {}).get("terminated"):
            last_lines = (ended.get("message") or ended.get("reason") or "").strip().splitlines()[-1:]
            return findings.Finding("observer", "fail", f"{name} has exited: {''.join(last_lines)}", logs)
        if waiting := state.get("waiting"):
            why = f"{waiting.get('reason', '')} {waiting.get('message', '')}".strip()
            return findings.Finding(
                "observer", "fail", f"{name} has not started: {why}", logs.replace("logs", "describe pod", 1)
            )
    return findings.Finding("observer", "fail", f"{name} is not ready", logs)


def _volume(pod: JsonObject) -> findings.Finding:
    volumes = (volume for volume in pod["spec"].get("volumes") or () if volume["name"] == "record")
    if claim := next((volume.get("persistentVolumeClaim") for volume in volumes), None):
        return findings.Finding("record", "ok", f"in the PersistentVolumeClaim {claim['claimName']}")
    remedy = "set record.storageClass or record.existingClaim, or keep a copy: kubectl muster report --save FOLDER"
    arguments = (each for container in pod["spec"].get("containers") or () for each in container.get("args") or ())
    if not any(each.startswith(BACKUP) for each in arguments):
        return findings.Finding("record", "warn", "in an emptyDir, which is lost with the pod", remedy)
    where = "in an emptyDir, with a backup in a ConfigMap"
    if not _is_beside_scheduler(pod):
        return findings.Finding("record", "ok", where)
    remedy = "set record.storageClass or record.existingClaim"
    return findings.Finding("record", "warn", f"{where}; the decision log is lost with the pod", remedy)


async def _leftovers(api: client.Client) -> AsyncIterator[str]:
    """Describe Muster's remaining webhook, gated pods, taint rules and AdmissionCheck.

    They remain if the mode changes without the chart's hook, as in `helm rollback`.
    """
    if await errors.ignore_not_found(
        api.get(paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=SCHEDULER))
    ):
        yield f"the webhook {SCHEDULER}"

    def gated(item: JsonDict) -> bool | None:
        return {"name": names.GATE} in (item["spec"].get("schedulingGates") or ()) or None

    waiting, _ = await api.projected(paths.of("v1", "pods"), gated, fieldSelector="spec.nodeName=")
    if waiting:
        yield f"{reasons.format_count(len(waiting), 'pod')} with the gate {names.GATE}"
    for rule in await _listed(api, paths.of(paths.RESOURCE, "devicetaintrules")):
        if rule["spec"]["taint"]["key"] == names.OWNED:
            yield f"the DeviceTaintRule {rule['metadata']['name']}"
    for check in await _listed(api, paths.of(f"{kueue.GROUP}/{kueue.VERSIONS[0]}", kueue.CHECKS)):
        if check["metadata"]["name"] == "muster-placement":
            yield "the AdmissionCheck muster-placement"


async def _listed(api: client.Client, path: str) -> list[JsonDict]:
    listed = await errors.ignore_not_found(api.list(path))
    return listed[0] if listed else []
