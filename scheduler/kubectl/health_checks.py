"""Is an installation whole? One finding for each part, with what helps where it is not.

It looks at the cluster from outside, with the rights of who asks: at the pods, their connections, the nodes and the gangs.
"""

import datetime
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass

import aiohttp

from scheduler.apiserver import client, errors, paths, timestamps
from scheduler.apiserver.json_objects import JsonObject
from scheduler.installation import connections
from scheduler.kubectl import reach
from scheduler.model import claims, reasons

Finding = connections.Finding

OLDEST = (1, 34, 2)
"""Before this version of Kubernetes, pods could get devices that others had."""

PARTS = {
    "muster-scheduler": "scheduler",
    "muster-dra-driver": "driver pods",
    "muster-gateway": "gateway",
}
"""Labels `app.kubernetes.io/name` of the pods, with what findings call them."""

IMAGES = "set image.registry of the chart to where your images are, and image.pullSecrets if it asks for a password"

REMEDIES = {
    "ErrImagePull": IMAGES,
    "ImagePullBackOff": IMAGES,
    "InvalidImageName": "correct image.registry of the chart",
    "CreateContainerConfigError": "see whether the Secrets and ConfigMaps exist that the pod names",
    "OOMKilled": "raise resources.limits.memory of this part in the chart's values",
    "Unschedulable": "see nodeSelector and tolerations of this part in the chart's values",
}

STUCK_S = 600.0
"""A plan is written within seconds."""

NAMED = 4

Ask = Callable[[str], Awaitable[reach.Answer]]


@dataclass(frozen=True, slots=True)
class Examined:
    """What is looked at: the API server, Muster's namespace, and the scheduler itself by its explain routes."""

    api: client.Client
    namespace: str
    ask: Ask


async def examine(examined: Examined, now: datetime.datetime) -> AsyncIterator[Finding]:
    """Look at each part in turn; what this user may not see is a finding too."""
    for subject, check in (("kubernetes", _kubernetes), ("pods", _pods)):
        async for finding in _tried(subject, check, examined):
            yield finding
    installation = connections.Installation(examined.api, examined.namespace, "muster-scheduler", "muster-scheduler")
    async for finding in connections.examine(installation, now):
        yield finding
    for subject, check in (("nodes", _nodes), ("fleet", _fleet), ("gangs", _gangs)):
        async for finding in _tried(subject, check, examined):
            yield finding


async def _tried(
    subject: str, check: Callable[[Examined], AsyncIterator[Finding]], examined: Examined
) -> AsyncIterator[Finding]:
    try:
        async for finding in check(examined):
            yield finding
    except errors.ApiError as error:
        remedy = "ask an administrator to run this command" if error.status in (401, 403) else ""
        yield Finding(subject, "fail", error.message, remedy)
    except (reach.Unreachable, reach.Refused) as problem:
        yield Finding(subject, "fail", str(problem), "see the findings above")
    except (TimeoutError, OSError, aiohttp.ClientError) as error:
        yield Finding(subject, "fail", f"no answer: {error}", f"see whether {examined.api.server} is reachable")


async def _kubernetes(examined: Examined) -> AsyncIterator[Finding]:
    said = str((await examined.api.get("/version")).get("gitVersion", ""))
    numbers = tuple(map(int, re.findall(r"\d+", said)[:3]))
    if numbers and numbers < OLDEST:
        wanted = ".".join(map(str, OLDEST))
        yield Finding("kubernetes", "fail", f"{said} is too old", f"upgrade the cluster to {wanted} or later")
    else:
        yield Finding("kubernetes", "ok", said)


async def _pods(examined: Examined) -> AsyncIterator[Finding]:
    """Count the pods of each part that are ready, and name what is wrong with the others."""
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
                f"name Muster's namespace by --service, or install it: helm install muster ... -n {examined.namespace}"
            )
            yield Finding(part, "fail", f"namespace {examined.namespace} has no pod of it", remedy)
    tags = {tag for every in versions.values() for tag in every if tag}
    if len(tags) > 1:
        listed = "; ".join(f"{label} {', '.join(sorted(every))}" for label, every in sorted(versions.items()))
        yield Finding(
            "versions",
            "warn",
            f"the parts are of several: {listed}",
            "wait for the upgrade, or finish it by helm upgrade",
        )


def _trouble(pod: JsonObject, namespace: str) -> tuple[str, str] | None:
    """Return what keeps a pod from being ready and what helps, None if nothing does."""
    name, status = pod["metadata"]["name"], pod.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    if (conditions.get("Ready") or {}).get("status") == "True" or status.get("phase") == "Succeeded":
        return None
    logs = f"kubectl -n {namespace} logs {name}"
    scheduled = conditions.get("PodScheduled") or {}
    if scheduled.get("status") == "False":
        reason = scheduled.get("reason", "")
        return f"{name} has no node: {scheduled.get('message', reason)}", REMEDIES.get(
            reason, REMEDIES["Unschedulable"]
        )
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        last = (container.get("lastState") or {}).get("terminated") or {}
        waiting = (container.get("state") or {}).get("waiting") or {}
        reason = last["reason"] if last.get("reason") in REMEDIES else waiting.get("reason", "")
        if reason:
            ended = f", ended with {last['exitCode']}" if "exitCode" in last else ""
            text = f"{name}: {reason}{ended} {waiting.get('message', '')}".rstrip()
            return text, REMEDIES.get(reason, f"{logs} --previous")
    return f"{name} is not ready", logs


async def _nodes(examined: Examined) -> AsyncIterator[Finding]:
    """Look for nodes whose driver publishes nothing, and for those where a device plugin gives out the same GPUs."""
    slices, _ = await examined.api.list(paths.of(paths.RESOURCE, "resourceslices"))
    publishing = {item["spec"].get("nodeName") for item in slices if item["spec"].get("driver") == claims.DRIVER}
    selector = "app.kubernetes.io/name=muster-dra-driver"
    pods, _ = await examined.api.list(paths.of("v1", "pods", examined.namespace), labelSelector=selector)
    serving = {item["spec"].get("nodeName"): item for item in pods if _trouble(item, examined.namespace) is None}
    silent = {node: item for node, item in serving.items() if node and node not in publishing}
    if silent:
        pod = next(iter(silent.values()))["metadata"]["name"]
        remedy = f"kubectl -n {examined.namespace} exec {pod} -- muster-dra-driver doctor"
        yield Finding("nodes", "fail", f"the driver runs and publishes nothing on {_some(silent)}", remedy)
    nodes, _ = await examined.api.list(paths.of("v1", "nodes"))
    offered = {item["metadata"]["name"]: (item.get("status") or {}).get("allocatable") or {} for item in nodes}
    plugged = [
        name for name, amounts in offered.items() if amounts.get("nvidia.com/gpu", "0") != "0" and name in publishing
    ]
    if plugged:
        remedy = "take the device plugin off these nodes: docs/ownership.md"
        yield Finding("nodes", "fail", f"a device plugin gives out the same GPUs on {_some(plugged)}", remedy)
    if not silent and not plugged and publishing:
        yield Finding("nodes", "ok", f"{len(publishing)} publish their devices")


async def _fleet(examined: Examined) -> AsyncIterator[Finding]:
    """Ask the scheduler which devices and nodes it can't use."""
    top = await examined.ask("/explain/top?limit=0")
    by, devices, left_out = top["by"], top["devices"], top.get("leftOut") or []
    if not by.get("leads"):
        yield Finding("fleet", "warn", "only a replica that stands by answers", "see the finding about the leader")
    if left_out:
        remedy = "correct the labels or slices that are named: docs/topology.md"
        why = f"{left_out[0]['node']}: {left_out[0]['why']}"
        yield Finding("fleet", "warn", f"{reasons.counted(len(left_out), 'node')} can't be planned on; {why}", remedy)
    if devices["failed"]:
        remedy = "kubectl muster topology shows where; docs/driver.md has the remedy of each fault"
        yield Finding("fleet", "warn", f"{devices['failed']} of {devices['gpus']} GPUs have failed", remedy)
    if not devices["gpus"]:
        yield Finding("fleet", "warn", "the scheduler knows no GPUs", "see the findings about driver and nodes")
    elif not left_out and not devices["failed"]:
        yield Finding("fleet", "ok", f"{reasons.counted(devices['gpus'], 'GPU')}, {devices['free']} free")


async def _gangs(examined: Examined) -> AsyncIterator[Finding]:
    """Ask the scheduler for gangs that stand still."""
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
        yield Finding("gangs", "warn", f"{len(rejected)} can never start as they are: {_some(rejected)}", remedy)
    if stuck:
        remedy = f"kubectl -n {examined.namespace} logs deployment/muster-scheduler"
        yield Finding("gangs", "fail", f"{len(stuck)} have devices and do not start: {_some(stuck)}", remedy)
    if not rejected and not stuck:
        states = Counter(gang["state"].lower() for gang in gangs)
        yield Finding("gangs", "ok", ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none")


def _some(every: Iterable[str]) -> str:
    listed = sorted(every)
    more = f" and {len(listed) - NAMED} more" if len(listed) > NAMED else ""
    return ", ".join(listed[:NAMED]) + more
