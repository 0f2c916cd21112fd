"""Counts the GPUs that a pod requests as extended resources and through ResourceClaims.

A dump of past jobs rarely has the devices that they ran on. So a claim is read by the driver and the device type that
its class names, and its selectors are not evaluated.
"""

import collections
import math
import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.model import plugin_resources, quantities, requests
from scheduler.core.model.machine_models import gpu_products
from scheduler.core.model.resource_slices import vendors
from scheduler.inputs.objects import claims, device_classes, extended_claims, pod_resources
from simulator.trace import gpu_slices
from simulator.trace.dumps import object_groups, times
from simulator.trace.dumps.times import Item

KINDS = ("ResourceClaim", "ResourceClaimTemplate", "DeviceClass")

PRODUCT_LABELS = ("nvidia.com/gpu.product", "cloud.google.com/gke-accelerator")
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"

WHOLE = (*plugin_resources.WHOLE_DEVICE_RESOURCES, "muster.dev/gpu")
DEVICE_TYPES = {
    **dict.fromkeys((*vendors.PLANNED, "shared.muster.dev", "nvlink.muster.dev"), "gpu"),
    **dict.fromkeys(("mig.nvidia.com", "mig.muster.dev"), "mig"),
    **dict.fromkeys(
        (*vendors.NICS, "nic.muster.dev", "host-nic.muster.dev", "compute-domain-default-channel.nvidia.com"), "nic"
    ),
}
"""What the DeviceClasses that come with the drivers select."""

TYPE = re.compile(r"""\.type\s*==\s*["'](?:amd)?([\w-]+)""")
PROFILE = re.compile(r"\d+g\.\d+gb(?:\+me)?")
NETWORK = re.compile(r"rdma|sriov|infiniband|mlnx|mellanox|hostdev|network|(?<![a-z])(efa|roce|eni$)", re.I)
"""Extended resources that are known to be no accelerators."""

FRACTION_ANNOTATIONS = ("gpu-fraction", "gpu-memory")
"""With these, pods of the KAI scheduler request a part of a GPU."""

UNCOUNTED = "requested {}, which is not counted"
NO_CLAIM = "had claims that are not counted; add resourceclaims,resourceclaimtemplates to the dump"
FIRST_CHOICE = "had claims with alternatives, estimated by the first one"
CAPACITY = "claimed a part of a GPU's capacity, estimated as the whole GPU"


class Unit(NamedTuple):
    """A whole GPU, a MIG partition or a share."""

    mig: str = ""
    milli: int = 1000


type Amounts = Iterator[tuple[Unit, int]]


def named_claims(spec: Item) -> list[str]:
    """Return the ResourceClaims that a pod refers to by name. Other pods may share them."""
    return [name for entry in spec.get("resourceClaims") or () if (name := entry.get("resourceClaimName"))]


class GpuRequests:
    """Reads pods with the claims, templates and classes of a dump.

    The methods append to `caveats` what they could not count exactly. `products` has the GPU names that pods have selected.
    """

    def __init__(self, items: Iterable[Item] = (), slices: gpu_slices.Slices | None = None) -> None:
        self._objects = {object_groups.key(item): item for item in items if item.get("kind") in KINDS}
        classes = (device_classes.read(item) for item in self._objects.values() if item["kind"] == "DeviceClass")
        self._classes = {each.name: each for each in classes}
        self._slices = slices
        self.products: set[str] = set()

    def of(self, namespace: str, pod: Item, caveats: list[str], without: Collection[str] = ()) -> requests.PodRequest:
        """Return the request of a pod or a pod template, without the named claims that another pod accounts for."""
        spec = pod["spec"]
        needed = pod_resources.read(spec, {})
        extended = {resource: count for resource, count in needed.extended if count}
        shared = extended.pop(gpu_slices.SHARED, 0)
        claimed = list(self._of_claims(namespace, pod, caveats, without))
        counts = collections.Counter[Unit]()
        for unit, count in (*self._of_resources(extended, caveats), *claimed):
            counts[unit] += count
        unit = min(counts, key=lambda each: (each.mig, -each.milli), default=Unit())
        if len(counts) + bool(shared) > 1:
            caveats.append(UNCOUNTED.format("a second size of GPU in one pod"))
        annotations = (pod.get("metadata") or {}).get("annotations") or {}
        caveats.extend(UNCOUNTED.format(name) for name in FRACTION_ANNOTATIONS if name in annotations)
        milli = counts[unit] * unit.milli
        if milli > 1000 and milli % 1000:
            caveats.append(CAPACITY)
        products = _products(spec)
        self.products |= products
        request = requests.PodRequest(
            cpu_milli=needed.cpu_milli,
            memory_mib=needed.memory_mib,
            gpus=math.ceil(milli / 1000),
            gpu_milli=min(milli, 1000) or 1000,
            mig=unit.mig,
            gpu_models=tuple(sorted(set(map(gpu_products.to_catalog_name, products)))),
        )
        may_be_sliced = shared or (plugin_resources.NVIDIA_GPU in extended and not claimed)
        return self._slices.request(request, spec, shared) if self._slices and may_be_sliced else request

    def _of_resources(self, extended: dict[str, int], caveats: list[str]) -> Amounts:
        for resource, count in extended.items():
            backing = device_classes.of_resource(self._classes.values(), resource)
            if resource in WHOLE:
                yield Unit(), count
            elif resource.startswith(plugin_resources.MIG):
                yield Unit(resource.removeprefix(plugin_resources.MIG).removesuffix(plugin_resources.SHARED)), count
            elif name := (backing.name if backing else device_classes.implied(resource)):
                yield from self._of_request(claims.Request(resource, name, count=count), caveats)
            elif not NETWORK.search(resource):
                caveats.append(UNCOUNTED.format(resource))

    def _of_claims(self, namespace: str, pod: Item, caveats: list[str], without: Collection[str]) -> Amounts:
        statuses = times.status(pod).get("resourceClaimStatuses") or ()
        generated = {each["name"]: each.get("resourceClaimName") for each in statuses}
        for entry in pod["spec"].get("resourceClaims") or ():
            name = entry.get("resourceClaimName") or generated.get(entry.get("name")) or ""
            if name in without:
                continue
            source = entry.get("resourceClaimTemplateName") or ""
            template = self._objects.get((namespace, "ResourceClaimTemplate", source)) or extended_claims.template(
                source
            )
            if claim := self._objects.get((namespace, "ResourceClaim", name)) or (template and template["spec"]):
                yield from self._of_claim(claim, caveats)
            else:
                caveats.append(NO_CLAIM)

    def _of_claim(self, claim: Item, caveats: list[str]) -> Amounts:
        """Yield the GPUs of a claim. Its allocation, if it still has one, settles what its requests leave open."""
        results = ((times.status(claim).get("allocation") or {}).get("devices") or {}).get("results") or ()
        allocated = collections.Counter(result["request"] for result in results)
        listed = [
            {"exactly": each} | each for each in claim["spec"]["devices"].get("requests") or ()
        ]  # v1beta1 is flat
        for request in claims.read_spec({"devices": {"requests": listed}}).requests:
            chosen = max(request.alternatives or (request,), key=lambda each: allocated[each.name])
            if allocated[chosen.name]:
                chosen = replace(chosen, mode="ExactCount", count=allocated[chosen.name])
            elif request.alternatives:
                caveats.append(FIRST_CHOICE)
            yield from self._of_request(chosen, caveats)

    def _of_request(self, request: claims.Request, caveats: list[str]) -> Amounts:
        selectors = " ".join(device_classes.selectors_of(request, self._classes))
        driver = next((name for name in (*vendors.PLANNED, *vendors.NICS) if name in selectors), request.device_class)
        kind = DEVICE_TYPES.get(request.device_class) or DEVICE_TYPES.get(driver)
        if kind == "gpu" and (stated := TYPE.search(selectors)):
            kind = stated[1]
        if request.admin or kind == "nic":
            return
        profile, capacity = PROFILE.search(selectors), dict(request.capacity)
        if request.mode != "ExactCount":
            caveats.append(UNCOUNTED.format(f"every {request.device_class} device of a node"))
        elif kind in ("gpu", "mig") and profile:
            yield Unit(profile[0]), int(request.count)
        elif kind == "gpu":
            if capacity and "milli" not in capacity:
                caveats.append(CAPACITY)
            yield Unit(milli=int(quantities.parse(capacity.get("milli", 1000)))), int(request.count)
        else:
            remedy = "" if kind or request.device_class in self._classes else "; add deviceclasses to the dump"
            caveats.append(UNCOUNTED.format(f"the DeviceClass {request.device_class}") + remedy)


def _products(spec: Item) -> set[str]:
    """Return the GPU products that a pod may run on, by its node selector or the affinity that it requires; none for any."""
    selector = spec.get("nodeSelector") or {}
    chosen = {str(selector[label]) for label in PRODUCT_LABELS if selector.get(label)}
    if not chosen:
        affinity = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(REQUIRED) or {}
        terms = [
            {
                str(value)
                for rule in term.get("matchExpressions") or ()
                if rule.get("key") in PRODUCT_LABELS and rule.get("operator") == "In"
                for value in rule.get("values") or ()
            }
            for term in affinity.get("nodeSelectorTerms") or ()
        ]
        chosen = set().union(*terms) if all(terms) else set()  # a term without products allows all
    return chosen
