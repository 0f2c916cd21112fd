"""Health checks for a Muster installation, with a finding per component and a remedy for each problem.

They run with the user's RBAC permissions, and cover Muster's pods, their connections, the nodes and the gangs.
"""

import datetime
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass

from scheduler.common import scheduler_client
from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import reasons
from scheduler.kubectl import views
from scheduler.programs.installation import connections, findings
from scheduler.programs.installation.findings import Finding

OLDEST = (1, 34, 2)
"""The oldest supported Kubernetes version. Earlier ones could give a pod devices that were already in use."""

PARTS = {
    "muster-scheduler": "scheduler",
    "muster-dra-driver": "driver pods",
    "muster-gateway": "gateway",
}
"""Display names of Muster's components, by `app.kubernetes.io/name` label."""

IMAGES = (
    "set the chart value image.registry to the registry that has your images, and image.pullSecrets if it needs a "
    "password"
)

REMEDIES = {
    "ErrImagePull": IMAGES,
    "ImagePullBackOff": IMAGES,
    "InvalidImageName": "correct the chart value image.registry",
    "CreateContainerConfigError": "check that the Secrets and ConfigMaps that the pod names exist",
    "OOMKilled": "raise resources.limits.memory of this component in the chart's values",
    "Unschedulable": "see nodeSelector and tolerations of this component in the chart's values",
}

STUCK_S = 600.0
"""How long a gang may be Allocating before it counts as stuck. Writing a plan normally takes seconds."""


type Ask = Callable[[str], Awaitable[scheduler_client.Answer]]


@dataclass(frozen=True, slots=True)
class Examined:
    """The installation to check: an API client, Muster's namespace, and a function that queries the explain API."""

    api: client.Client
    namespace: str
    ask: Ask


async def examine(examined: Examined, now: datetime.datetime) -> AsyncIterator[Finding]:
    """Run all health checks and yield their findings. A check that cannot run, as without permission, yields one too."""
    for subject, check in (("kubernetes", _kubernetes), ("pods", _pods)):
        async for finding in _tried(subject, check, examined):
            yield finding
    installation = connections.Installation(examined.api, examined.namespace, "muster-scheduler", "muster-scheduler")
    async for finding in connections.examine(installation, now):
        yield finding
    for subject, check in (("fleet", _fleet), ("gangs", _gangs)):
        async for finding in _tried(subject, check, examined):
            yield finding


async def _tried(
    subject: str, check: Callable[[Examined], AsyncIterator[Finding]], examined: Examined
) -> AsyncIterator[Finding]:
    try:
        async for finding in check(examined):
            yield finding
    except (scheduler_client.Unreachable, scheduler_client.Refused) as problem:
        yield Finding(subject, "fail", str(problem), "see the findings above")
    except errors.FAILED as error:
        yield connections.unanswered(subject, error, examined.api)


async def _kubernetes(examined: Examined) -> AsyncIterator[Finding]:
    version = str((await examined.api.get("/version")).get("gitVersion", ""))
    yield too_old("kubernetes", version) or Finding("kubernetes", "ok", version)


def too_old(subject: str, version: str) -> Finding | None:
    """Return a failing finding if a Kubernetes version is older than `OLDEST`, else None."""
    numbers = tuple(map(int, re.findall(r"\d+", version)[:3]))
    if not numbers or numbers >= OLDEST[: len(numbers)]:
        return None
    return Finding(subject, "fail", f"{version} is too old", f"upgrade to {'.'.join(map(str, OLDEST))} or later")


async def _pods(examined: Examined) -> AsyncIterator[Finding]:
    """Yield findings on the readiness of each Muster component's pods, and on mismatched image versions."""
    selector = f"app.kubernetes.io/name in ({','.join(PARTS)})"
    items, _ = await examined.api.list(paths.of("v1", "pods", examined.namespace), labelSelector=selector)
    versions: dict[str, set[str]] = {}
    for label, part in PARTS.items():
        own = [item for item in items if item["metadata"]["labels"]["app.kubernetes.io/name"] == label]
        troubles = [trouble for item in own if (trouble := _trouble(item, examined.namespace)) is not None]
        for item in own:
            images = (container["image"].rpartition("/")[2] for container in item["spec"]["containers"])
            versions.setdefault(label, set()).update(image.partition(":")[2].partition("@")[0] for image in images)
        ready = f"{len(own) - len(troubles)} of {len(own)} are ready"
        if troubles:
            observation, remedy = troubles[0]
            yield Finding(part, "fail", f"{ready}; {observation}", remedy)
        elif own:
            yield Finding(part, "ok", ready)
        elif label == "muster-scheduler":
            remedy = (
                "specify Muster's namespace with --service, or install Muster: helm install muster ... -n "
                f"{examined.namespace}"
            )
            yield Finding(part, "fail", f"namespace {examined.namespace} has no pod of this component", remedy)
    tags = {tag for every in versions.values() for tag in every if tag}
    if len(tags) > 1:
        listed = "; ".join(f"{label} {', '.join(sorted(every))}" for label, every in sorted(versions.items()))
        yield Finding(
            "versions",
            "warn",
            f"the components have different versions: {listed}",
            "wait for the upgrade, or finish it with helm upgrade",
        )


def _trouble(pod: JsonObject, namespace: str) -> tuple[str, str] | None:
    """Return (problem, remedy) for a pod that is not ready, or None if it is ready or has succeeded."""
    name, status = pod["metadata"]["name"], pod.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    if (conditions.get("Ready") or {}).get("status") == "True" or status.get("phase") == "Succeeded":
        return None
    logs = f"kubectl -n {namespace} logs {name}"
    scheduled = conditions.get("PodScheduled") or {}
    if scheduled.get("status") == "False":
        reason = scheduled.get("reason", "")
        return f"{name} is not scheduled: {scheduled.get('message', reason)}", REMEDIES.get(
            reason, REMEDIES["Unschedulable"]
        )
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        last = (container.get("lastState") or {}).get("terminated") or {}
        waiting = (container.get("state") or {}).get("waiting") or {}
        reason = last["reason"] if last.get("reason") in REMEDIES else waiting.get("reason", "")
        if reason:
            ended = f", exited with code {last['exitCode']}" if "exitCode" in last else ""
            text = f"{name}: {reason}{ended} {waiting.get('message', '')}".rstrip()
            return text, REMEDIES.get(reason, f"{logs} --previous")
    return f"{name} is not ready", logs


async def _fleet(examined: Examined) -> AsyncIterator[Finding]:
    """Query the scheduler, and yield findings on unusable and excluded nodes, failed GPUs, the GPU count and Prometheus."""
    top = await examined.ask("/explain/top?limit=0")
    by, devices, left_out = top["by"], top["devices"], top.get("leftOut") or []
    if not by.get("leads"):
        yield Finding("fleet", "warn", "only a standby replica answers", "see the finding about the leader")
    if left_out:
        remedy = "correct the node labels or ResourceSlices that this finding names; see docs/reference/topology.md"
        why = f"{left_out[0]['node']}: {left_out[0]['why']}"
        yield Finding(
            "fleet", "warn", f"{reasons.format_count(len(left_out), 'node')} can't be used by Muster; {why}", remedy
        )
    if devices["failed"]:
        remedy = "kubectl muster topology shows the nodes; docs/reference/gpu-nodes.md has the remedy for each fault"
        yield Finding("fleet", "warn", f"{devices['failed']} of {devices['gpus']} GPUs have failed", remedy)
    if not devices["gpus"]:
        yield Finding(
            "fleet", "warn", "the scheduler has no GPUs to allocate yet", "see the findings about driver and nodes"
        )
    elif not left_out and not devices["failed"]:
        held_elsewhere = "".join(
            f", {devices[name]} {words}" for name, words in views.HELD_ELSEWHERE.items() if devices.get(name)
        )
        yield Finding(
            "fleet", "ok", f"{reasons.format_count(devices['gpus'], 'GPU')}, {devices['free']} free{held_elsewhere}"
        )
    for each in top.get("excluded", ()):
        if each["kind"] != "Tainted":  # A taint usually sets nodes aside on purpose.
            yield Finding("fleet", "warn", each["text"], each["remedy"])
    if problem := top.get("metricsProblem"):
        remedy = "check the server at --prometheus, and that the scheduler can reach it"
        yield Finding("prometheus", "warn", f"idle and hung gangs are not detected: {problem}", remedy)


async def _gangs(examined: Examined) -> AsyncIterator[Finding]:
    """Query the scheduler, and yield findings on rejected gangs and gangs stuck in Allocating."""
    answer = await examined.ask("/explain/gangs?limit=5000")
    gangs, now = answer["gangs"], timestamps.seconds(answer["by"]["at"])
    rejected = [f"{gang['namespace']}/{gang['name']}" for gang in gangs if gang["state"] == "Rejected"]
    stuck = [
        f"{gang['namespace']}/{gang['name']}"
        for gang in gangs
        if gang["state"] == "Allocating" and gang["since"] and now - timestamps.seconds(gang["since"]) > STUCK_S
    ]
    if rejected:
        space, _, name = rejected[0].partition("/")
        remedy = f"kubectl muster explain gang {name} -n {space}"
        yield Finding(
            "gangs",
            "warn",
            f"{len(rejected)} cannot start unless the workload or the cluster is changed: {findings.some(rejected)}",
            remedy,
        )
    if stuck:
        remedy = f"kubectl -n {examined.namespace} logs deployment/muster-scheduler"
        yield Finding(
            "gangs",
            "fail",
            f"{reasons.format_count(len(stuck), 'has devices but is', 'have devices but are')} not starting: "
            f"{findings.some(stuck)}",
            remedy,
        )
    if not rejected and not stuck:
        states = Counter(gang["state"].lower() for gang in gangs)
        yield Finding("gangs", "ok", ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none")
