"""Whether Kueue's queues work with Muster's admission check, and once its webhook turns extended resources into claims."""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass

import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, plugin_resources
from scheduler.inputs.objects.kueue import RETRY
from scheduler.programs.installation import (
    connections,
    device_protection,
    findings,
    kueue_bypass,
    kueue_releases,
    program_options,
)
from scheduler.programs.installation.findings import Finding
from scheduler.programs.installation.kueue_releases import TOPOLOGY_GATE

GROUP = "kueue.x-k8s.io"
FILE = "controller_manager_config.yaml"
MANUAL = "see docs/reference/kueue.md"
MERGE = "merge deploy/kueue/configuration.yaml into Kueue's configuration"
WITHOUT_TOPOLOGY = "use ResourceFlavors without a topologyName, and Muster's topology annotations"


@dataclass(frozen=True, slots=True)
class Configuration:
    """The relevant settings of Kueue. `counted_as` has the quota resource of each DeviceClass."""

    image: str
    counted_as: Mapping[str, str]
    gates_off: frozenset[str]
    has_gates_in_two_places: bool

    @property
    def release(self) -> kueue_releases.Release | None:
        """Kueue's release, if Muster knows its feature gates."""
        return kueue_releases.find_known_release(self.image)


async def examine(api: client.Client, namespace: str) -> list[Finding]:
    """Return findings about the check, and each accelerator that has quota. `namespace` is Muster's, installed or not."""
    try:
        served = (await device_protection.api_groups(api)).get(GROUP, ())
        version = next((f"{GROUP}/{each}" for each in ("v1beta2", "v1beta1") if each in served), "")
        if not version:
            return []
        queues, _ = await api.list(paths.of(version, "clusterqueues"))
        flavors, _ = await api.list(paths.of(version, "resourceflavors"))
        claimed = await program_options.conversions(api, namespace)
    except errors.FAILED as error:
        if not (isinstance(error, errors.ApiError) and error.status == 403):
            return []  # Kueue is partly installed, or other checks report the API failure
        remedy = "ask for the permission to list clusterqueues, resourceflavors and pods"
        return [Finding("kueue", "warn", f"its queues were not checked: {error}", remedy)]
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
    if kueue:
        yield from _of_gates(kueue)
    with_topology = {item["metadata"]["name"] for item in flavors if (item.get("spec") or {}).get("topologyName")}
    by_resource: dict[str, set[str]] = {}
    for group in (group for queue in queues for group in queue["spec"].get("resourceGroups") or ()):
        for resource in filter(plugin_resources.is_accelerator_resource, group["coveredResources"]):
            by_resource.setdefault(resource, set()).update(flavor["name"] for flavor in group["flavors"])
    for resource, used in sorted(by_resource.items()):
        yield _finding(resource, used & with_topology, claimed.get(resource, ""), kueue)


def _of_gates(kueue: Configuration) -> Iterator[Finding]:
    """Yield what keeps Kueue's release from starting with its feature gates, or that the release is unknown."""
    if kueue.has_gates_in_two_places:
        observation = "Kueue does not start with feature gates both on its command line and in its configuration"
        yield Finding("kueue", "fail", observation, "move them all to one of the two places")
    release, off = kueue.release, kueue.gates_off
    if release is None:
        known = ", ".join(f"{each._replace(patch=0)} to {each}" for each in kueue_releases.NEWEST)
        observation = f"its feature gates were not checked: {kueue.image} is not a release that Muster knows ({known})"
        if TOPOLOGY_GATE in off:
            remedy = (
                "if Kueue does not start, its log names the gates to change. To need no feature gates, "
                f"{WITHOUT_TOPOLOGY}; {MANUAL}"
            )
            yield Finding("kueue", "warn", observation, remedy)
        else:
            yield Finding("kueue", "ok", observation)
        return
    needed = kueue_releases.gates_to_turn_off(release) if TOPOLOGY_GATE in off else []
    if left_on := ", ".join(gate for gate in needed if gate not in off):
        observation = f"Kueue {release} does not start with {TOPOLOGY_GATE} off and {left_on} on"
        yield Finding("kueue", "fail", observation, f"turn these feature gates off too; {MANUAL}")
    remove = f"remove them from Kueue's feature gates; {MANUAL}"
    if locked := ", ".join(sorted(off & kueue_releases.locked_gates(release))):
        yield Finding("kueue", "fail", f"Kueue {release} does not start with these locked gates off: {locked}", remove)
    if needed and (early := ", ".join(sorted(off & kueue_releases.gates_of_later_releases(release)))):
        observation = f"Kueue {release} does not need these gates off, and does not start if it lacks one: {early}"
        yield Finding("kueue", "warn", observation, remove)


def _finding(resource: str, with_topology: set[str], device_class: str, kueue: Configuration | None) -> Finding:
    """Check that Kueue can admit and count a resource once it becomes claims. `device_class` is "" if it does not yet."""
    blocked = bool(with_topology) and (kueue is None or TOPOLOGY_GATE not in kueue.gates_off)
    counted_as = kueue.counted_as if kueue else {}
    mapped = counted_as.get(device_class) == resource if device_class else resource in counted_as.values()
    gaps = [f"ResourceFlavors with a topology admit nothing ({findings.some(with_topology)})"] if blocked else []
    gaps += [] if mapped else ["queued Deployments and plain pods do not count against its quota"]
    if not gaps:
        return Finding("kueue", "ok", f"all kinds of workload count against one quota of {resource}")
    steps = ([] if mapped else [MERGE]) + ([_advise_on_topology(kueue.release if kueue else None)] if blocked else [])
    remedy = "; ".join([*steps, MANUAL])
    unread = "" if kueue else "unless Kueue's configuration (which could not be read) handles this, "
    if not device_class:
        observation = f"its queues for {resource} work on the device plugin; without it, {unread}{', and '.join(gaps)}"
        return Finding("kueue", "ok", observation, f"before you set extendedResources or remove the plugin, {remedy}")
    observation = f"{resource} becomes claims of {device_class}, so {unread}{', and '.join(gaps)}"
    return Finding("kueue", "fail" if blocked and kueue else "warn", observation, remedy)


def _advise_on_topology(release: kueue_releases.Release | None) -> str:
    if release is None:
        return f"{WITHOUT_TOPOLOGY}, or turn off Kueue's feature gate {TOPOLOGY_GATE} and all gates that depend on it"
    gates = ",".join(f"{gate}=false" for gate in kueue_releases.gates_to_turn_off(release))
    return f"{WITHOUT_TOPOLOGY}, or give Kueue {release} the feature gates {gates}"


async def _configuration(api: client.Client) -> Configuration | None:
    """Read Kueue's settings from its pod's arguments and mounted ConfigMap, or return None on failure.

    The newest pod counts, because the previous release keeps running while the pod of an upgrade fails to start.
    """
    try:
        pods = await program_options.pods_of(api, "kueue")
        for pod in sorted(pods, key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True):
            for volume in (volume for volume in pod["spec"].get("volumes") or () if "configMap" in volume):
                path = paths.of("v1", "configmaps", pod["metadata"]["namespace"], volume["configMap"]["name"])
                if text := ((await api.get(path)).get("data") or {}).get(FILE):
                    return _read(yaml.safe_load(text), pod)
    except (*errors.FAILED, yaml.YAMLError, AttributeError, KeyError, TypeError):
        return None
    return None


def _read(document: JsonObject, pod: JsonObject) -> Configuration:
    on_command_line, in_file = program_options.option(pod, "--feature-gates"), document.get("featureGates")
    settings = (gate.partition("=") for gate in on_command_line)
    off = {gate.strip() for gate, _, value in settings if value.strip().lower() in ("false", "f", "0")}
    off |= {gate for gate, is_on in (in_file or {}).items() if is_on is False}
    mappings = (document.get("resources") or {}).get("deviceClassMappings") or ()
    counted_as = {name: each["name"] for each in mappings for name in each["deviceClassNames"]}
    # A service mesh may have put its own container first.
    manager = min(pod["spec"]["containers"], key=lambda container: container["name"] != "manager")
    return Configuration(manager["image"], counted_as, frozenset(off), bool(on_command_line) and in_file is not None)
