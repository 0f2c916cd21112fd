"""Computes a pod's effective resource requests, apart from DRA devices, in the same way as kube-scheduler.

CPU and memory that a DRA device consumes count only after they appear in the pod's status. Until then, Muster may
choose a node on which such a pod does not fit.

References
----------
k8s.io/component-helpers/resource, `PodRequests`: sidecars (KEP-753), pod-level resources (KEP-2837), in-place resize
(KEP-1287), and node resources consumed by DRA devices (KEP-5517).
"""

import functools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import other_owners, plugin_resources, quantities, requests
from scheduler.inputs.objects.volumes import VolumeClaim, read_claim

EPHEMERAL_STORAGE = "ephemeral-storage"
HUGE_PAGES = "hugepages-"
MIB = 1 << 20
MAX_AMOUNT = 1 << 44
"""Larger requests count as this many milli-CPUs, MiB or items, so that the sum over a gang fits in 64 bits."""

STEPS = 3
"""The number of stages of an in-place resize: desired, allocated and actual."""

CONTESTED = {
    "awsElasticBlockStore": ("volumeID",),
    "gcePersistentDisk": ("pdName",),
    "iscsi": ("iqn",),
    "rbd": ("pool", "image"),
}
"""Inline volume types whose disks conflict between pods on one node, each with the fields that identify the disk."""

KNOWN = 1024
"""The size of the parsing caches. Every pod update is parsed, and pods from one template give the same result."""

OF_SPEC = ("resources", "overhead", "hostNetwork")
OF_STATUS = ("resources", "allocatedResources", "nodeAllocatableResourceClaimStatuses", "extraNodeAllocatableResources")
OF_CONTAINER = ("name", "resources", "allocatedResources", "ports", "restartPolicy")
"""The fields that affect resource accounting. Container fields may be in the container's spec or status."""


@dataclass(frozen=True, slots=True)
class PodResources:
    """The effective resource requests of one pod.

    Attributes
    ----------
    extended : tuple of (str, int)
        Extended resources (names with a "/"), as whole numbers.
    others : tuple of (str, int)
        Ephemeral storage and huge pages in MiB, and pseudo-resources for host ports and inline disks.
    """

    cpu_milli: int
    memory_mib: int
    extended: tuple[tuple[str, int], ...]
    others: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True, order=True)
class ClaimedVolume:
    """A pod volume that is backed by a PersistentVolumeClaim.

    Attributes
    ----------
    claim : str
        The name of the claim.
    storage_class : str or None
        The class of a generic ephemeral volume. None for other volumes, whose claim specifies it.
    used : bool
        A container mounts the volume. The kubelet waits only for such volumes, but kube-scheduler counts all.
    coming : VolumeClaim or None
        The claim that will be created for an ephemeral volume, or None for other volumes.
    """

    claim: str
    storage_class: str | None = None
    used: bool = True
    coming: VolumeClaim | None = None


def read(spec: JsonObject, status: JsonObject, largest_sum: bool = False) -> PodResources:
    """Compute a pod's effective resource requests. Raise ValueError for an invalid quantity.

    Parameters
    ----------
    largest_sum : bool
        During an in-place resize, use the largest of the desired, allocated and actual totals, as Kubernetes 1.37 and
        later do. Pod-level status then overrides container status. If false, add up each container's largest amount.
    """
    wanted = _trimmed(spec, OF_SPEC, "containers", "initContainers")
    wanted["volumes"] = [volume for volume in spec.get("volumes") or () if not CONTESTED.keys().isdisjoint(volume)]
    had = _trimmed(status, OF_STATUS, "containerStatuses", "initContainerStatuses")
    return _read(msgspec.json.encode((wanted, had)), _is_refused(status), largest_sum)


def container_devices(spec: JsonObject) -> tuple[tuple[str, int], ...]:
    """Return each container's requests for device-plugin accelerators, or () if there is at most one such request."""
    limits = ((container.get("resources") or {}).get("limits") or {} for container in spec.get("containers") or ())
    asked = [(name, own[name]) for own in limits for name in own if plugin_resources.is_accelerator_resource(name)]
    return tuple((name, int(quantities.parse(count))) for name, count in asked) if len(asked) > 1 else ()


def _trimmed(part: JsonObject, fields: Sequence[str], *lists: str) -> dict[str, object]:
    """Copy the given `fields` of a pod's spec or status, plus the resource-related fields of the container `lists`."""
    trimmed: dict[str, object] = {field: part[field] for field in fields if field in part}
    for name in lists:
        if containers := part.get(name):
            trimmed[name] = [{field: each[field] for field in OF_CONTAINER if field in each} for each in containers]
    return trimmed


@functools.lru_cache(maxsize=KNOWN)
def _read(trimmed: bytes, refused: bool, largest_sum: bool) -> PodResources:
    """Compute pod requests from a JSON-encoded (spec, status).

    The JSON is the cache key, so nothing else affects the result.
    """
    spec, status = msgspec.json.decode(trimmed)
    running = _running(status)
    totals = _totals(status) if largest_sum else ()
    stepwise = largest_sum and (len(running) > 1 or bool(totals))  # both methods agree for one container

    def wants(container: JsonObject) -> tuple[Mapping[str, int], ...]:
        resources, own = container.get("resources") or {}, running.get(container.get("name", ""), {})
        return _steps(resources, own, refused) if stepwise else (_counted(resources, own, refused),)

    containers = [wants(container) for container in spec.get("containers") or ()]
    inits = spec.get("initContainers") or ()
    starting = [(wants(container), container.get("restartPolicy") == "Always") for container in inits]
    whole, overhead = spec.get("resources") or {}, spec.get("overhead") or {}
    asked_whole = _counted({"requests": whole.get("requests")}, status, refused) if whole.get("requests") else {}

    by_claims = _by_claims(status)

    def total(resource: str) -> int:
        """Return the pod's effective request for a resource in milli-units, including overhead."""
        amount = max(
            _together((each[step] for each in containers), ((each[step], stays) for each, stays in starting), resource)
            for step in range(STEPS if stepwise and not totals else 1)
        )
        amount += by_claims.get(resource, 0)
        amount = max((amount, *(quantities.parse_as_milli(each.get(resource, 0)) for each in totals)))
        amount = _of_whole_pod(whole, asked_whole, resource, amount) + quantities.parse_as_milli(
            overhead.get(resource, 0)
        )
        return min(amount, MAX_AMOUNT * _unit_milli(resource))

    asked = {name for each in (*containers, *(each for each, _ in starting)) for step in each for name in step}
    asked |= {name for field in ("requests", "limits") for name in whole.get(field) or {}} | {*overhead, *by_claims}
    asked.discard(other_owners.UPGRADE_MARKER)  # so that a pod equals its template
    counted = {name: in_mib(total(name)) for name in asked if is_bytes(name)} | dict(_ports(spec))
    counted |= sorted(_disks(spec))
    return PodResources(
        cpu_milli=total("cpu"),
        memory_mib=in_mib(total("memory")),
        extended=tuple((name, total(name) // 1000) for name in sorted(asked) if "/" in name),
        others=tuple(sorted((name, amount) for name, amount in counted.items() if amount > 0)),
    )


def volumes(pod: str, spec: JsonObject) -> tuple[ClaimedVolume, ...]:
    """Return a pod's PersistentVolumeClaim and generic ephemeral volumes, sorted by claim name."""
    return tuple(sorted(_volumes(pod, spec), key=lambda volume: volume.claim))


def is_bytes(resource: str) -> bool:
    """Return whether a resource is ephemeral storage or huge pages, which are counted in MiB like memory."""
    return resource == EPHEMERAL_STORAGE or resource.startswith(HUGE_PAGES)


def in_mib(milli_bytes: int) -> int:
    """Convert milli-bytes to MiB, rounding up."""
    return -(-milli_bytes // (1000 * MIB))


def _counted(resources: JsonObject, status: JsonObject, refused: bool) -> Mapping[str, int]:
    """Return the requests of a container or pod in milli-units. A missing request defaults to the limit.

    During a resize, the largest of the desired, allocated and actual amounts is used. The desired amount is ignored if
    the kubelet `refused` the resize as infeasible.
    """
    allocated = [status.get("allocatedResources") or {}, (status.get("resources") or {}).get("requests") or {}]
    asked = {**(resources.get("limits") or {}), **(resources.get("requests") or {})}
    counted = allocated if refused and status.get("resources") is not None else [asked, *allocated]
    amounts = [(name, quantities.parse_as_milli(amount)) for each in counted for name, amount in each.items()]
    return dict(sorted(amounts, key=lambda named: named[1]))


def _unit_milli(resource: str) -> int:
    """Return the unit in which Muster counts a resource, in milli-units."""
    if resource == "cpu":
        return 1
    return 1000 * MIB if resource == "memory" or is_bytes(resource) else 1000


def _steps(resources: JsonObject, status: JsonObject, refused: bool) -> tuple[Mapping[str, int], ...]:
    """Return a container's (desired, allocated, actual) requests in milli-units. A missing stage copies the previous one."""
    asked = {} if refused else {**(resources.get("limits") or {}), **(resources.get("requests") or {})}
    granted = status.get("allocatedResources") or asked
    has = (status.get("resources") or {}).get("requests") or granted
    return tuple(
        {name: quantities.parse_as_milli(amount) for name, amount in each.items()} for each in (asked, granted, has)
    )


def _totals(status: JsonObject) -> tuple[JsonObject, ...]:
    """Return the pod-level (allocated, actual) resources, which override container statuses, or () unless both are set."""
    totals = status.get("allocatedResources"), (status.get("resources") or {}).get("requests")
    return (totals[0], totals[1]) if totals[0] and totals[1] else ()


def _is_refused(status: JsonObject) -> bool:
    """Return whether the kubelet rejected a resize as Infeasible. A Deferred resize may still happen."""
    pending = (each for each in status.get("conditions") or () if each["type"] == "PodResizePending")
    return next((each.get("reason") == "Infeasible" for each in pending), False)


def _running(status: JsonObject) -> dict[str, JsonObject]:
    every = (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ()))
    return {container["name"]: container for container in every}


def _together(
    containers: Iterable[Mapping[str, int]], inits: Iterable[tuple[Mapping[str, int], bool]], resource: str
) -> int:
    """Return the peak demand for a resource across init and regular containers. Sidecars keep running once started."""
    sidecars, most = 0, 0
    for wants, stays in inits:
        amount = wants.get(resource, 0)
        most = max(most, sidecars + amount)
        if stays:
            sidecars += amount
    return max(most, sidecars + sum(wants.get(resource, 0) for wants in containers))


def _of_whole_pod(whole: JsonObject, asked: Mapping[str, int], resource: str, containers: int) -> int:
    """Apply pod-level ``spec.resources`` to the containers' total for a resource.

    A pod-level request overrides the total. A pod-level limit applies only if no container requests the resource.
    """
    if resource not in ("cpu", "memory") and not resource.startswith(HUGE_PAGES):
        return containers
    if resource in (whole.get("requests") or {}):
        return asked.get(resource, 0)
    return containers or quantities.parse_as_milli((whole.get("limits") or {}).get(resource, 0))


def _ports(spec: JsonObject) -> Iterator[tuple[str, int]]:
    """Yield a pod's host ports as pseudo-resources. With ``hostNetwork``, every container port is a host port."""
    staying = [
        container for container in spec.get("initContainers") or () if container.get("restartPolicy") == "Always"
    ]
    containers: Sequence[JsonObject] = (*(spec.get("containers") or ()), *staying)
    for port in (port for container in containers for port in container.get("ports") or ()):
        number = port.get("hostPort") or (port.get("containerPort") if spec.get("hostNetwork") else 0)
        if number:
            yield from requests.host_port_resource_requests(
                int(number), port.get("protocol") or "TCP", port.get("hostIP") or ""
            )


def _disks(spec: JsonObject) -> Iterator[tuple[str, int]]:
    """Yield a pseudo-resource for each inline disk, so that two pods on one node can share it only if both are read-only."""
    for volume in spec.get("volumes") or ():
        for kind in CONTESTED.keys() & volume.keys():
            source = volume[kind]
            disk = "/".join((kind, *(str(source.get(field)) for field in CONTESTED[kind])))
            yield requests.inline_disk_resource_request(
                disk, bool(source.get("readOnly")) and kind != "awsElasticBlockStore"
            )


def _volumes(pod: str, spec: JsonObject) -> Iterator[ClaimedVolume]:
    for volume in spec.get("volumes") or ():
        if "persistentVolumeClaim" in volume:
            yield ClaimedVolume(volume["persistentVolumeClaim"]["claimName"], used=_is_used(volume, spec))
        elif "ephemeral" in volume:
            template = volume["ephemeral"].get("volumeClaimTemplate") or {}
            claim = read_claim({**template, "metadata": template.get("metadata") or {}})
            yield ClaimedVolume(f"{pod}-{volume['name']}", claim.storage_class or "", _is_used(volume, spec), claim)


def _is_used(volume: JsonObject, spec: JsonObject) -> bool:
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    uses = (use for each in containers for field in ("volumeMounts", "volumeDevices") for use in each.get(field) or ())
    return any(use.get("name") == volume.get("name") for use in uses)


def _by_claims(status: JsonObject) -> Mapping[str, int]:
    """Return the node resources that a pod's DRA devices consume, in milli-units, as recorded in the pod's status."""
    taken = Counter[str]()
    for extra in status.get("extraNodeAllocatableResources") or ():  # from Kubernetes 1.38 on
        if not extra.get("containerName"):  # the pod's entry includes those of its containers
            return {name: quantities.parse_as_milli(amount) for name, amount in (extra.get("requests") or {}).items()}
    for claim in status.get("nodeAllocatableResourceClaimStatuses") or ():
        for name, amount in (claim.get("resources") or {}).items():  # Kubernetes 1.36 has only this field
            taken[name] += quantities.parse_as_milli(amount)
        for mapped in claim.get("mapping") or ():
            taken[mapped["name"]] += quantities.parse_as_milli(mapped.get("quantity") or 0)
        for overhead in claim.get("overhead") or ():
            each = quantities.parse_as_milli(overhead.get("perContainer") or 0) * len(claim.get("containers") or ())
            taken[overhead["name"]] += quantities.parse_as_milli(overhead.get("perPod") or 0) + each
    return taken
