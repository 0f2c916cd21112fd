"""Whether Kueue's queues work with Muster's admission check, and once its webhook turns extended resources into claims."""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass

import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, plugin_resources
from scheduler.inputs.objects.kueue import RETRY
from scheduler.programs.installation import connections, device_protection, findings, kueue_bypass
from scheduler.programs.installation.findings import Finding

GROUP = "kueue.x-k8s.io"
GATE = "TopologyAwareScheduling"
NEED_GATE = (
    "TASFailedNodeReplacement",
    "TASFailedNodeReplacementFailFast",
    "TASHandleOverlappingFlavors",
    "TASMultiLayerTopology",
    "TASProfileMixed",
    "TASRecomputeAssignmentWithinSchedulingCycle",
    "TASReplaceNodeOnNodeTaints",
    "TASReplaceNodeOnPodTermination",
)
"""The feature gates that are on by default, and with which Kueue 0.19.2 does not start unless `GATE` is on too."""

FILE = "controller_manager_config.yaml"
REMEDY = "merge deploy/kueue/configuration.yaml into Kueue's configuration: docs/reference/kueue.md"


@dataclass(frozen=True, slots=True)
class Configuration:
    """The relevant Kueue settings: whether topology-aware scheduling is on, and each DeviceClass's quota resource.

    `left_on` has those of `NEED_GATE` that are on although `GATE` is off.
    """

    by_topology: bool
    counted_as: Mapping[str, str]
    left_on: tuple[str, ...] = ()


async def examine(api: client.Client, namespace: str) -> list[Finding]:
    """Return findings about the check, and each accelerator that has quota. `namespace` is Muster's, installed or not."""
    try:
        served = (await device_protection.api_groups(api)).get(GROUP, ())
        version = next((f"{GROUP}/{each}" for each in ("v1beta2", "v1beta1") if each in served), "")
        if not version:
            return []
        queues, _ = await api.list(paths.of(version, "clusterqueues"))
        flavors, _ = await api.list(paths.of(version, "resourceflavors"))
        schedulers = await _pods(api, "muster-scheduler", namespace)
    except errors.FAILED as error:
        if not (isinstance(error, errors.ApiError) and error.status == 403):
            return []  # Kueue is partly installed, or other checks report the API failure
        remedy = "ask for the permission to list clusterqueues, resourceflavors and pods"
        return [Finding("kueue", "warn", f"its queues were not checked: {error}", remedy)]
    pairs = (pair.partition("=") for pod in schedulers for pair in _option(pod, "--extended-resources"))
    claimed = {resource: device_class for resource, _, device_class in pairs}
    found = list(_findings(queues, flavors, claimed, await _configuration(api)))
    try:
        return found + [finding async for finding in _of_check(api, namespace, queues)]
    except errors.FAILED as error:
        remedy = "ask for the permission to list admissionchecks, and to get Muster's Lease"
        return [*found, Finding("kueue", "warn", f"its admission checks were not examined: {error}", remedy)]


async def _of_check(api: client.Client, namespace: str, queues: Sequence[JsonObject]) -> AsyncIterator[Finding]:
    """Yield what Muster's admission check means for the queues that have it."""
    if bypassed := [queue["metadata"]["name"] for queue in queues if kueue_bypass.bypassed(queue)]:
        observation = f"Muster's admission check is bypassed in {findings.some(bypassed)}"
        yield Finding("kueue", "warn", observation, "once Muster has a leader: kubectl muster bypass --undo")
    uses = [(queue["metadata"]["name"], entry["name"]) for queue in queues for entry in kueue_bypass.checks_of(queue)]
    ours = await kueue_bypass.own_checks(api) if uses else {}
    if checked := {queue for queue, check in uses if check in ours}:
        named, remedy = findings.some(checked), "kubectl muster bypass lets them run without Muster"
        if await connections.has_leader(api, namespace):
            yield Finding(
                "kueue",
                "ok",
                f"queues that admit Workloads only while Muster is running: {named}",
                f"in an outage, {remedy}",
            )
        else:
            yield Finding("kueue", "fail", f"queues that are blocked, because Muster has no leader: {named}", remedy)
    for name, check in ours.items():
        if check.without_capacity == RETRY and (own := [queue for queue, used in uses if used == name]):
            observation = (
                f"in {findings.some(own)}, a Workload that does not fit gets Retry: no autoscaler adds nodes for it "
                "without a ProvisioningRequest, and smaller Workloads can overtake it indefinitely, even with "
                "StrictFIFO"
            )
            yield Finding(
                "kueue", "warn", observation, f"kubectl annotate admissioncheck {name} {names.WITHOUT_CAPACITY}-"
            )


def _findings(
    queues: Sequence[JsonObject], flavors: Sequence[JsonObject], claimed: Mapping[str, str], kueue: Configuration | None
) -> Iterator[Finding]:
    if kueue and kueue.left_on:
        gates = ", ".join(kueue.left_on)
        yield Finding("kueue", "warn", f"Kueue 0.19.1 and later do not start with {GATE} off and {gates} on", REMEDY)
    with_topology = {item["metadata"]["name"] for item in flavors if (item.get("spec") or {}).get("topologyName")}
    by_resource: dict[str, set[str]] = {}
    for group in (group for queue in queues for group in queue["spec"].get("resourceGroups") or ()):
        for resource in filter(plugin_resources.is_accelerator_resource, group["coveredResources"]):
            by_resource.setdefault(resource, set()).update(flavor["name"] for flavor in group["flavors"])
    for resource, used in sorted(by_resource.items()):
        yield _finding(resource, used & with_topology, claimed.get(resource, ""), kueue)


def _finding(resource: str, with_topology: set[str], device_class: str, kueue: Configuration | None) -> Finding:
    """Check that Kueue can admit and count a resource once it becomes claims. `device_class` is "" if it does not yet."""
    blocked = bool(with_topology) and (kueue is None or kueue.by_topology)
    counted_as = kueue.counted_as if kueue else {}
    mapped = counted_as.get(device_class) == resource if device_class else resource in counted_as.values()
    gaps = [f"ResourceFlavors with a topology admit nothing ({findings.some(with_topology)})"] if blocked else []
    gaps += [] if mapped else ["queued Deployments and plain pods do not count against its quota"]
    if not gaps:
        return Finding("kueue", "ok", f"all kinds of workload count against one quota of {resource}")
    unread = "" if kueue else "unless Kueue's configuration (which could not be read) handles this, "
    if not device_class:
        observation = f"its queues for {resource} work on the device plugin; without it, {unread}{', and '.join(gaps)}"
        return Finding("kueue", "ok", observation, f"before you set extendedResources or remove the plugin, {REMEDY}")
    observation = f"{resource} becomes claims of {device_class}, so {unread}{', and '.join(gaps)}"
    return Finding("kueue", "fail" if blocked and kueue else "warn", observation, REMEDY)


async def _configuration(api: client.Client) -> Configuration | None:
    """Read Kueue's settings from its pod's arguments and mounted ConfigMap, or return None on failure."""
    try:
        for pod in await _pods(api, "kueue"):
            for volume in (volume for volume in pod["spec"].get("volumes") or () if "configMap" in volume):
                path = paths.of("v1", "configmaps", pod["metadata"]["namespace"], volume["configMap"]["name"])
                if text := ((await api.get(path)).get("data") or {}).get(FILE):
                    return _read(yaml.safe_load(text), _option(pod, "--feature-gates"))
    except (*errors.FAILED, yaml.YAMLError, AttributeError, KeyError, TypeError):
        return None
    return None


def _read(document: JsonObject, gates: Sequence[str]) -> Configuration:
    off = {gate.removesuffix("=false") for gate in gates if gate.endswith("=false")}
    off |= {gate for gate, is_on in (document.get("featureGates") or {}).items() if is_on is False}
    mappings = (document.get("resources") or {}).get("deviceClassMappings") or ()
    counted_as = {name: each["name"] for each in mappings for name in each["deviceClassNames"]}
    return Configuration(
        GATE not in off, counted_as, tuple(gate for gate in NEED_GATE if GATE in off and gate not in off)
    )


async def _pods(api: client.Client, name: str, namespace: str = "") -> list[JsonObject]:
    items, _ = await api.list(paths.of("v1", "pods", namespace), labelSelector=f"app.kubernetes.io/name={name}")
    return list(items)


def _option(pod: JsonObject, name: str) -> list[str]:
    """Return the comma-separated values of an option of a pod's containers."""
    arguments = (argument for container in pod["spec"]["containers"] for argument in container.get("args") or ())
    values = (argument.removeprefix(f"{name}=") for argument in arguments if argument.startswith(f"{name}="))
    return [entry.strip() for value in values for entry in value.split(",") if entry.strip()]
