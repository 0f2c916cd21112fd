"""Findings about nodes: where Muster's driver serves the GPUs, where it stands by and for whom, and where it does neither."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from scheduler.common.apiserver import client, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, other_owners, reasons
from scheduler.core.model.resource_slices import vendors
from scheduler.programs.installation import findings, node_owners
from scheduler.programs.installation.findings import Finding

DRIVER_PODS = "app.kubernetes.io/name=muster-dra-driver"

STARTING_S = 60.0
"""The grace period for a newly ready driver to publish its ResourceSlices or its Event."""

MANUAL = "docs/reference/gpu-nodes.md"


@dataclass(frozen=True, slots=True)
class DriverPod:
    """A ready pod of Muster's driver; the times are seconds since the epoch."""

    name: str
    node: str
    created: float
    ready_since: float


@dataclass(frozen=True, slots=True)
class Nodes:
    """All nodes, and the ready pods of Muster's DRA driver by node.

    `reported` has the driver's Event message for nodes where only it can detect that another program manages the GPUs.
    `unready` counts the driver's pods that are not ready.
    """

    nodes: Mapping[str, node_owners.Node]
    drivers: Mapping[str, DriverPod]
    reported: Mapping[str, str]
    unready: int = 0

    def idle(self) -> list[node_owners.Node]:
        """Return the nodes on which Muster's DRA driver is ready but publishes no ResourceSlices."""
        return [node for name, node in self.nodes.items() if name in self.drivers and not node.published]


async def read(api: client.Client, namespace: str) -> Nodes:
    """Read all nodes with the plugins or drivers that manage their GPUs, and Muster's DRA driver pods in `namespace`."""
    path = paths.of("v1", "pods", namespace)
    listed, _ = await api.projected(path, lambda item: _driver_pod(item) or False, labelSelector=DRIVER_PODS)
    pods = [pod for pod in listed if isinstance(pod, DriverPod)]
    drivers = {pod.node: pod for pod in sorted(pods, key=lambda pod: -pod.created)}  # the oldest pod wins
    nodes = await node_owners.survey(api, lambda node: node.name in drivers and not node.published)
    unexplained = {node.name for node in Nodes(nodes, drivers, {}).idle() if not node.others}
    events = await _last_events(api) if unexplained else {}
    reported = {
        name: message
        for name, (at, reason, message) in events.items()
        if name in unexplained and reason == "StandingBy" and at >= drivers[name].created
    }
    return Nodes(nodes, drivers, reported, len(listed) - len(pods))


def _driver_pod(item: JsonObject) -> DriverPod | None:
    conditions = (item.get("status") or {}).get("conditions") or ()
    ready = next((each for each in conditions if each["type"] == "Ready" and each["status"] == "True"), None)
    if ready is None:
        return None
    created, since = item["metadata"]["creationTimestamp"], ready.get("lastTransitionTime")
    name, node = item["metadata"]["name"], item["spec"].get("nodeName", "")
    return DriverPod(name, node, timestamps.seconds(created), timestamps.seconds(since or created))


async def _last_events(api: client.Client) -> dict[str, tuple[float, str, str]]:
    """Return (time, reason, message) of each node's latest Event on whether Muster's DRA driver manages its GPUs.

    The reason is `TookOver`, or `StandingBy` if the driver leaves them to another program.
    """

    def project(item: JsonObject) -> tuple[float, str, str, str]:
        at = timestamps.seconds(item.get("lastTimestamp") or item["metadata"]["creationTimestamp"])
        return at, item["reason"], item.get("message", ""), item["involvedObject"]["name"]

    events = []
    for reason in ("StandingBy", "TookOver"):
        selector = f"involvedObject.kind=Node,reason={reason}"
        events += (await api.projected(paths.of("v1", "events", "default"), project, fieldSelector=selector))[0]
    return {node: (at, reason, message) for at, reason, message, node in sorted(events)}


def of(seen: Nodes, namespace: str, now: float) -> Iterator[Finding]:
    """Yield health check results for Muster's DRA driver: a summary, then which program manages which nodes' GPUs."""
    idle = seen.idle()
    standing_by = [node for node in idle if node.others or node.name in seen.reported]
    yield _driver(seen, standing_by, namespace)
    if simulated := [node.name for node in seen.nodes.values() if any(part.simulated for part in node.slices)]:
        yield Finding(
            "simulation",
            "warn",
            f"the GPUs of {findings.some(simulated)} are simulated, so pods can't compute on them",
            "to end the trial, delete those pods and unset driver.simulate",
        )
    yield from _silent(
        [seen.drivers[node.name] for node in idle if not node.others and node.name not in seen.reported], namespace, now
    )
    for why, names in by_owner(node for node in seen.nodes.values() if node.contested).items():
        yield Finding(
            "nodes",
            "warn",
            f"Muster's driver still publishes the GPUs of {findings.some(names)}, where {why}. Muster allocates none "
            "of them, but without the ownership taint kube-scheduler can allocate a GPU twice",
            f"upgrade Muster's driver, which then stands by, or finish handing these nodes over: {MANUAL}",
        )
    for why, names in by_owner(standing_by).items():
        yield Finding("nodes", "ok", f"the driver is standing by on {findings.some(names)}: {why}")
    if seen.reported:
        first = min(seen.reported)
        yield Finding(
            "nodes",
            "ok",
            f"the driver is standing by on {findings.some(seen.reported)}; the Event of {first} says: "
            f"{seen.reported[first]}",
        )
    without = (node for node in seen.nodes.values() if node.name not in seen.drivers and not node.published)
    for why, names in by_owner(without).items():
        where = "Muster's driver has no ready pod on" if seen.drivers or seen.unready else "on"
        yield Finding("nodes", "ok", f"{where} {findings.some(names)}: {why}")
    if served := sum(node.published and not node.contested for node in seen.nodes.values()):
        yield Finding("nodes", "ok", f"Muster's driver serves {reasons.format_count(served, 'node')}")


def by_owner(nodes: Iterable[node_owners.Node]) -> dict[str, list[str]]:
    """Group the names of nodes whose GPUs another program serves by the description of that program."""
    groups: dict[str, list[str]] = {}
    for node in nodes:
        if node.others:
            groups.setdefault(node.served_by, []).append(node.name)
    return groups


def _driver(seen: Nodes, standing_by: list[node_owners.Node], namespace: str) -> Finding:
    counts = {name: node.devices_of(claims.DRIVER) for name, node in seen.nodes.items()}
    if devices := sum(counts.values()):
        nodes = sum(map(bool, counts.values()))
        return Finding(
            "driver", "ok", f"{reasons.format_count(devices, 'device')} on {reasons.format_count(nodes, 'node')}"
        )
    if standing_by:
        observation = f"is standing by on {reasons.format_count(len(standing_by), 'node')} and serves none yet"
        return Finding("driver", "ok", observation, hand_over(standing_by[0]))
    others = {name: sum(bool(node.devices_of(name)) for node in seen.nodes.values()) for name in vendors.PLANNED}
    each = [f"{name} publishes on {reasons.format_count(count, 'node')}" for name, count in others.items() if count]
    if plugins := sum(node.has_planned_plugin for node in seen.nodes.values()):
        each.insert(0, f"device plugins advertise on {reasons.format_count(plugins, 'node')}")
    if each and not seen.drivers and not seen.unready:
        planned = f"Muster schedules the GPUs that {', and that '.join(each)}"
        return Finding("driver", "ok", f"Muster's own driver is not running on any node; {planned}")
    remedy = f"see kubectl -n {namespace} get pods, and `muster-dra-driver doctor` in a driver pod"
    if not (seen.drivers or seen.unready):
        remedy = (
            "check that a device plugin or a DRA driver is running on the GPU nodes; to install Muster's driver, "
            "see docs/guides/install.md"
        )
    return Finding("driver", "warn", "no devices are published", remedy)


def hand_over(node: node_owners.Node) -> str:
    """Return instructions for migrating a node from its current GPU plugin or driver to Muster's driver."""
    kinds = {owner.kind: owner.name for owner in node.others}
    if "device-plugin" in kinds:
        label = (
            f"kubectl label node {node.name} "
            f"{other_owners.disable_component_and_mig_label_args(other_owners.DEPLOY_PLUGIN)} --overwrite"
        )
        step = f"drain its GPU pods and remove the device plugin from it (with the GPU Operator: {label})"
    elif "driver" in kinds:
        step = f"drain its GPU pods and remove {kinds['driver']} from it"
    elif holders := {owner.holder for owner in node.others if owner.holder}:
        step = f"let {findings.some(holders)} finish, or drain the node"
    else:
        step = "drain its GPU pods and remove the device plugin or the other driver from it"
    return f"to hand over {node.name}, {step}: {MANUAL}"


def _silent(pods: list[DriverPod], namespace: str, now: float) -> Iterator[Finding]:
    """Yield findings for ready driver pods that publish nothing: a warning at first, a failure after `STARTING_S`."""
    if stuck := [pod for pod in pods if now - pod.ready_since > STARTING_S]:
        remedy = f"kubectl -n {namespace} exec {stuck[0].name} -- muster-dra-driver doctor"
        yield Finding(
            "nodes",
            "fail",
            f"the driver is running but publishes no devices on {findings.some(pod.node for pod in stuck)}",
            remedy,
        )
    if starting := [pod.node for pod in pods if now - pod.ready_since <= STARTING_S]:
        yield Finding("nodes", "warn", f"the driver has just started on {findings.some(starting)}", "retry in a minute")
