"""Finds the resources of device plugins that pods request, and the chart values that convert them to claims."""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, devices, plugin_resources, quantities, reasons
from scheduler.core.model.claims import HOST_NIC_CLASS, NIC_CLASS
from scheduler.core.model.resource_slices import nvidia_reader, vendors
from scheduler.inputs.objects import device_classes, extended_claims
from scheduler.programs.installation import findings, node_owners, program_options
from scheduler.programs.installation.findings import Finding

SUBJECT = "manifests"
MANUAL = "docs/reference/installation.md#migrate-from-other-gpu-stacks"

SHARE_CLASS = "shared.muster.dev"
EFA = "vpc.amazonaws.com/efa"
MULTUS = "k8s.v1.cni.cncf.io/networks"
REPLICAS = "nvidia.com/gpu.replicas"

SHARED_NAME = re.compile(r"^rdma/|shared")
"""The shared RDMA plugin uses the prefix ``rdma/`` unless it is given another."""


@dataclass(frozen=True, slots=True)
class Pod:
    """The extended resources that a pod requests, whether it has claims, and whether Multus attaches networks to it."""

    resources: frozenset[str]
    has_claims: bool
    uses_multus: bool


@dataclass(frozen=True, slots=True)
class Cluster:
    """What decides the conversions.

    Attributes
    ----------
    replicas : mapping of resource to int
        For each advertised resource, the most time slices into which it divides a GPU, or 1.
    gpus, nics : mapping of node to Counter of driver
        The whole GPUs and the RDMA NICs in ResourceSlices.
    converted : mapping of resource to DeviceClass
        The scheduler's current conversions.
    """

    pods: Sequence[Pod]
    replicas: Mapping[str, int]
    classes: Sequence[device_classes.DeviceClass]
    gpus: Mapping[str, Counter[str]]
    nics: Mapping[str, Counter[str]]
    converted: Mapping[str, str]

    @property
    def gpu_driver(self) -> str:
        """The driver that is to serve converted GPUs: NVIDIA's if only that publishes GPUs, and otherwise Muster's."""
        drivers = {driver for own in self.gpus.values() for driver in own}
        return (
            nvidia_reader.DRIVER if nvidia_reader.DRIVER in drivers and claims.DRIVER not in drivers else claims.DRIVER
        )


async def examine(api: client.Client, namespace: str) -> list[Finding]:
    """Return the findings for Muster in `namespace`, installed or not. Other checks report a failed request."""
    try:
        pods, _ = await api.projected(paths.of("v1", "pods"), _pod, fieldSelector=node_owners.NOT_FINISHED)
        if not pods:
            return []
        offers, _ = await api.projected(paths.of("v1", "nodes"), _offers)
        classes, _ = await api.projected(paths.of(paths.RESOURCE, "deviceclasses"), device_classes.read)
        slices, _ = await api.projected(paths.of(paths.RESOURCE, "resourceslices"), _count_devices)
        converted = await program_options.conversions(api, namespace)
    except errors.FAILED:
        return []
    gpus, nics = dict[str, Counter[str]](), dict[str, Counter[str]]()
    for node, driver, gpu_count, nic_count in slices:
        gpus[node] = gpus.get(node, Counter()) + Counter({driver: gpu_count})
        nics[node] = nics.get(node, Counter()) + Counter({driver: nic_count})
    replicas = dict(sorted(each for own in offers for each in own))
    return list(of(Cluster(pods, replicas, classes, gpus, nics, converted)))


def of(cluster: Cluster) -> Iterator[Finding]:
    """Yield the chart values for the resources that can be converted, and the reason for each that cannot."""
    counts = Counter(resource for pod in cluster.pods for resource in pod.resources)
    targets, kept = dict[str, str](), dict[str, list[str]]()
    unconverted = sorted(counts.keys() - cluster.converted.keys())
    for resource in sorted(unconverted, key=lambda each: not plugin_resources.is_accelerator_resource(each)):
        is_accelerator = plugin_resources.is_accelerator_resource(resource)
        declared = device_classes.of_resource(cluster.classes, resource)
        if declared and not is_accelerator and resource not in cluster.replicas:
            continue  # The webhook converts it without being told.
        if not (is_accelerator or plugin_resources.suggests_nics(resource)):
            continue
        if declared or is_accelerator:
            target, why_not = (declared.name, "") if declared else _for_gpus(resource, cluster)
        else:
            gpu_resources = set(filter(plugin_resources.is_accelerator_resource, (*cluster.converted, *targets)))
            target, why_not = _for_nics(resource, gpu_resources, cluster)
        if target:
            targets[resource] = target
        else:
            kept.setdefault(why_not, []).append(resource)
    if targets:
        yield _advise(targets, counts, cluster)
    for why_not, resources in kept.items():
        yield Finding(SUBJECT, "ok", f"pods keep getting {findings.some(resources)} from a device plugin: {why_not}")


def _advise(targets: Mapping[str, str], counts: Counter[str], cluster: Cluster) -> Finding:
    asked = ", ".join(f"{resource} ({reasons.format_count(counts[resource], 'pod')})" for resource in targets)
    values = f"--set-json 'extendedResources={json.dumps({**cluster.converted, **targets})}'"
    has_slices = any(own[cluster.gpu_driver] for own in cluster.gpus.values())
    if has_slices and (lacking := [resource for resource in targets if resource not in cluster.replicas]):
        observation = f"pods request {asked}, and no node advertises {findings.some(lacking)}"
        return Finding(
            SUBJECT, "warn", observation, f"to convert these requests to claims, run helm upgrade with {values}"
        )
    values = values if has_slices else f"--set driver.enabled=true {values}"
    remedy = f"to give them exact devices with the same manifests, read {MANUAL}, and run helm upgrade with {values}"
    return Finding(SUBJECT, "ok", f"pods request {asked}, so the kubelet chooses their devices", remedy)


def _for_gpus(resource: str, cluster: Cluster) -> tuple[str, str]:
    """Return the conversion of an accelerator's resource, or "" and the reason."""
    if resource.startswith(plugin_resources.MIG):
        profile = re.compile(f"[\"']{re.escape(resource.removeprefix(plugin_resources.MIG))}[\"']")
        own = _find_class(cluster, lambda text: cluster.gpu_driver in text and bool(profile.search(text)))
        return own, "to convert such a resource, first create a DeviceClass that selects its MIG profile"
    if resource.removesuffix(plugin_resources.SHARED) != plugin_resources.NVIDIA_GPU:
        return "", "to convert such a resource, declare it as the extendedResourceName of a DeviceClass"
    replicas = cluster.replicas.get(resource, 1)
    if replicas == 1 and resource == plugin_resources.NVIDIA_GPU:
        return cluster.gpu_driver, ""
    if replicas == 1 or cluster.gpu_driver != claims.DRIVER:
        return "", f"to convert time slices, use Muster's driver, and choose the size of a share as in {MANUAL}"
    return f"{SHARE_CLASS}:{max(1, devices.WHOLE_GPU_MILLI // replicas)}", ""


def _is_shared(resource: str) -> bool:
    return resource != EFA and plugin_resources.suggests_nics(resource) and bool(SHARED_NAME.search(resource))


def _for_nics(resource: str, gpu_resources: set[str], cluster: Cluster) -> tuple[str, str]:
    """Return the conversion of a NIC plugin's resource, or "" and the reason. `gpu_resources` become claims."""
    users = [pod for pod in cluster.pods if resource in pod.resources]
    with_gpus = [pod for pod in users if pod.has_claims or pod.resources & gpu_resources]
    if not with_gpus:
        return "", "no pod requests it together with GPUs of a DRA driver"
    is_shared, uses_multus = _is_shared(resource), any(pod.uses_multus for pod in users)
    if not is_shared and (resource != EFA or uses_multus):
        return (
            "",
            "a CNI plugin may attach such devices; to convert it, declare it as the extendedResourceName of a DeviceClass",
        )
    if uses_multus:
        return "", "Multus gives these pods interfaces on particular NICs, and Muster could choose other NICs"
    if any(sum(map(_is_shared, pod.resources)) > 1 for pod in with_gpus) and is_shared:
        which = f"convert that of the GPUs' network to {NIC_CLASS}:per-gpu, and the other to {HOST_NIC_CLASS}:per-gpu"
        return "", f"pods request several pools of the shared RDMA plugin; {which}"
    suffix = extended_claims.PER_GPU if is_shared else ""
    if cluster.gpu_driver == claims.DRIVER:
        return NIC_CLASS + suffix, ""
    own = _find_class(
        cluster, lambda text: any(each in text for each in vendors.NICS) and bool(re.search("rdma|EFA", text))
    )
    if not own:
        return "", "no DeviceClass selects the RDMA NICs of a DRA driver, such as dranet"
    has_enough = all(
        cluster.nics[node].total() >= gpus.total() for node, gpus in cluster.gpus.items() if cluster.nics[node]
    )
    if is_shared and not (has_enough and with_gpus == users):
        return (
            "",
            f"pods cannot share the NICs of {own}, and there are too few to give each GPU and each other pod its own",
        )
    return own + suffix, ""


def _find_class(cluster: Cluster, suits: Callable[[str], bool]) -> str:
    """Return the name of the DeviceClass with the shortest selectors that `suits` accepts, or ""."""
    texts = ((" ".join(each.selectors), each.name) for each in cluster.classes)
    return min(((len(text), name) for text, name in texts if suits(text)), default=(0, ""))[1]


def _pod(item: JsonObject) -> Pod | None:
    spec = item["spec"]
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    limits = (each for own in containers for each in ((own.get("resources") or {}).get("limits") or {}).items())
    resources = frozenset(name for name, amount in limits if "/" in name and quantities.is_positive(amount))
    uses_multus = MULTUS in (item["metadata"].get("annotations") or ())
    return Pod(resources, bool(spec.get("resourceClaims")), uses_multus) if resources else None


def _offers(item: JsonObject) -> list[tuple[str, int]]:
    """Return the extended resources that a node advertises, each with the number of time slices of one GPU, or 1."""
    amounts = (item.get("status") or {}).get("allocatable") or {}
    offered = [name for name, amount in amounts.items() if "/" in name and quantities.is_positive(amount)]
    label = (item["metadata"].get("labels") or {}).get(REPLICAS, "")
    shared = plugin_resources.NVIDIA_GPU + plugin_resources.SHARED
    sliced = shared if shared in offered else plugin_resources.NVIDIA_GPU
    return [(name, max(1, int(label)) if name == sliced and label.isdecimal() else 1) for name in offered]


def _count_devices(item: JsonObject) -> tuple[str, str, int, int]:
    """Return the node and the driver of a ResourceSlice, and its numbers of whole GPUs and of RDMA NICs."""
    spec = item["spec"]
    every = [
        {name.rpartition("/")[2]: value for name, value in (entry.get("attributes") or {}).items()}
        for entry in spec.get("devices") or ()
    ]
    gpus = sum(own.get("type") == {"string": "gpu"} for own in every)
    nics = sum(any(name.startswith("rdma") and value == {"bool": True} for name, value in own.items()) for own in every)
    return spec.get("nodeName", ""), spec["driver"], gpus, nics
