"""Parses a ResourceClaim into the devices and configurations that are allocated to this driver."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NewType

from scheduler.core.model import claims, names
from scheduler.inputs.objects import sharing_configs

ClaimUid = NewType("ClaimUid", str)

MAX_RESULTS = claims.MAX_RESULTS
MAX_CONFIGS = 64  # AllocationConfigs of resource.k8s.io/v1: 32 of classes and 32 of the claim
POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"

_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")
_NUMBER = re.compile(r"[0-9]{1,6}", re.ASCII)
_RANK = re.compile(r"[0-9]{1,18}", re.ASCII)  # a completion index counts all pods that a Job ever runs
_UID = re.compile(r"[A-Za-z0-9-]{1,64}")

FROM_CLASS = "FromClass"
FROM_CLAIM = "FromClaim"


class ClaimError(ValueError):
    """The claim cannot be prepared. The message names it and the reason."""


@dataclass(frozen=True, slots=True)
class Reference:
    """The identity of a claim in a request of the kubelet."""

    namespace: str
    name: str
    uid: ClaimUid

    def __str__(self) -> str:
        return f"claim {self.namespace}/{self.name} ({self.uid})"

    def shown_to(self, namespace: str) -> str:
        """Return the claim's name for an error that the kubelet records on a pod in `namespace`."""
        return str(self) if namespace == self.namespace else f"a claim of another namespace ({self.uid})"


def reference(namespace: str, name: str, uid: str) -> Reference:
    """Check what the kubelet says: the parts become names of files and paths of requests."""
    for field, value, pattern in (("namespace", namespace, _NAME), ("name", name, _NAME), ("uid", uid, _UID)):
        if pattern.fullmatch(value) is None:
            raise ClaimError(f"claim {namespace[:253]}/{name[:253]}: {field} {value[:300]!r} is not valid")
    return Reference(namespace, name, ClaimUid(uid))


@dataclass(frozen=True, slots=True)
class Result:
    """One device of this driver in a claim's allocation.

    Attributes
    ----------
    request : str
        As in the allocation: with the name of the subrequest if there is one.
    share_id : str
        Identifies one allocation of a divisible device, also one that consumes all of it.
    consumed : tuple of (str, str)
        Consumed capacity as quantities.
    """

    request: str
    pool: str
    device: str
    share_id: str = ""
    admin_access: bool = False
    consumed: tuple[tuple[str, str], ...] = ()

    @property
    def base_request(self) -> str:
        """Name of the request without its subrequest, by which the kubelet finds the containers."""
        return self.request.partition("/")[0]


@dataclass(frozen=True, slots=True)
class ForeignResult:
    """One device of another driver in a claim's allocation."""

    request: str
    driver: str
    pool: str
    device: str


@dataclass(frozen=True, slots=True)
class Place:
    """The gang and rank of the claim's pod, from the scheduler's annotations on the claim.

    Attributes
    ----------
    size : int
        Pods of the plan; an elastic gang may have grown since.
    """

    gang: str
    rank: int
    size: int


@dataclass(frozen=True, slots=True)
class Opaque:
    """An opaque device configuration for this driver, before it is decoded.

    Attributes
    ----------
    place : str
        Where it stands in the claim, for messages.
    requests : tuple of str
        Requests that it is for; empty means all.
    """

    place: str
    source: str
    requests: tuple[str, ...]
    parameters: Mapping[str, Any]

    def names(self, result: Result) -> bool:
        """Return whether it names the request of a result, or the request above its subrequest."""
        return sharing_configs.includes_request(self.requests, result.request)


@dataclass(frozen=True, slots=True)
class ResourceClaim:
    """A claim, reduced to the part of its allocation that concerns this driver.

    Attributes
    ----------
    generation : int
        Of the object.
    pod_claim_name : str
        Name of the claim in the pod, for claims made from a template; otherwise "".
    results : tuple of Result
        In the order of the allocation, which is the order in which the container is to see the devices.
    configs : tuple of Opaque
        Those of classes first, then those of the claim; later ones win.
    place : Place or None
        None for a standalone pod, and for a claim that no gang planner allocated.
    pods : tuple of str or None
        Names of the pods that use it now; None if something else than a pod may use it.
    single_node : bool
        Whether its whole gang is known to be on this node.
    foreign : tuple of ForeignResult
        The devices of other drivers, which may be the NICs of our GPUs.
    """

    reference: Reference
    generation: int
    pod_claim_name: str
    results: tuple[Result, ...]
    configs: tuple[Opaque, ...] = ()
    place: Place | None = None
    pods: tuple[str, ...] | None = None
    single_node: bool = False
    foreign: tuple[ForeignResult, ...] = ()

    @property
    def requests(self) -> tuple[str, ...]:
        """Base names of the requests that have results, each once, in order."""
        return tuple(dict.fromkeys(result.base_request for result in self.results))


def read(obj: Mapping[str, Any], reference: Reference, driver: str) -> ResourceClaim:
    """Read the object that the API server returned for a reference.

    Raises
    ------
    ClaimError
        Another claim of the same name, no allocation, none of our devices, or contents outside the API's limits.
    """
    metadata = obj.get("metadata") or {}
    uid = metadata.get("uid", "")
    if uid != reference.uid:
        raise ClaimError(f"{reference}: the API server has UID {uid}; the claim was deleted and created again")
    allocation = (obj.get("status") or {}).get("allocation")
    if not allocation:
        raise ClaimError(f"{reference}: status.allocation is empty; the claim is not allocated")
    try:
        devices = allocation.get("devices") or {}
        results = tuple(_result(row) for row in devices.get("results") or () if row.get("driver") == driver)
        foreign = _foreign(devices, driver)
    except (KeyError, TypeError, AttributeError) as error:
        raise ClaimError(f"{reference}: status.allocation.devices is malformed: {error!r}") from error
    if not results:
        raise ClaimError(f"{reference}: status.allocation.devices.results has no device of {driver}")
    if len(results) > MAX_RESULTS:
        raise ClaimError(f"{reference}: {len(results)} allocated devices, at most {MAX_RESULTS} are allowed")
    annotations = metadata.get("annotations") or {}
    return ResourceClaim(
        reference,
        int(metadata.get("generation") or 0),
        annotations.get(POD_CLAIM_NAME, ""),
        results,
        _configs(devices.get("config") or (), reference, driver, [result.request for result in results]),
        _place(annotations, reference),
        _pods((obj.get("status") or {}).get("reservedFor") or (), reference),
        annotations.get(names.SINGLE_NODE) == "true",
        foreign,
    )


def read_any(obj: Mapping[str, Any], driver: str) -> ResourceClaim:
    """Read only the pods and the foreign devices of a claim, which need not be allocated, or to this driver."""
    metadata, status = obj["metadata"], obj.get("status") or {}
    named = Reference(metadata["namespace"], metadata["name"], ClaimUid(metadata["uid"]))
    foreign = _foreign((status.get("allocation") or {}).get("devices") or {}, driver)
    return ResourceClaim(named, 0, "", (), pods=_pods(status.get("reservedFor") or (), named), foreign=foreign)


def _foreign(devices: Mapping[str, Any], driver: str) -> tuple[ForeignResult, ...]:
    return tuple(
        ForeignResult(row["request"], row["driver"], row["pool"], row["device"])
        for row in devices.get("results") or ()
        if row["driver"] != driver and not row.get("adminAccess")
    )


def _pods(rows: Any, reference: Reference) -> tuple[str, ...] | None:
    """Return the pods for which a claim is reserved."""
    try:
        if any(row.get("apiGroup") or row["resource"] != "pods" for row in rows):
            return None
        return tuple(row["name"] for row in rows)
    except (KeyError, TypeError, AttributeError) as error:
        raise ClaimError(f"{reference}: status.reservedFor is malformed: {error!r}") from error


def _place(annotations: Mapping[str, str], reference: Reference) -> Place | None:
    """Read rank and size.

    Raises
    ------
    ClaimError
        An annotation is no such number, or no such name: it would become a variable of containers.
    """
    gang, rank, size = (annotations.get(key) for key in (names.GANG, names.PLANNED_RANK, names.PLANNED_SIZE))
    if gang is None or rank is None or size is None:
        return None
    if not _NAME.fullmatch(gang) or not _RANK.fullmatch(rank) or not _NUMBER.fullmatch(size):
        raise ClaimError(
            f"{reference}: metadata.annotations: {names.GANG}, {names.PLANNED_RANK} and {names.PLANNED_SIZE} are"
            f" {gang[:64]!r}, {rank[:16]!r} and {size[:16]!r}; Muster writes a name and two numbers, delete the pod"
        )
    return Place(gang, int(rank), int(size))


def _result(row: Mapping[str, Any]) -> Result:
    return Result(
        request=row["request"],
        pool=row["pool"],
        device=row["device"],
        share_id=row.get("shareID") or "",
        admin_access=bool(row.get("adminAccess")),
        consumed=tuple(sorted((row.get("consumedCapacity") or {}).items())),
    )


def _configs(rows: Any, reference: Reference, driver: str, requests: list[str]) -> tuple[Opaque, ...]:
    """Return the configurations for our `requests`, so that later ones win."""
    if len(rows) > MAX_CONFIGS:
        raise ClaimError(
            f"{reference}: {len(rows)} configurations in the allocation, at most {MAX_CONFIGS} are allowed"
        )
    configs = []
    for i, row in enumerate(rows):
        place = f"status.allocation.devices.config[{i}]"
        opaque = row.get("opaque")
        if opaque is None:
            raise ClaimError(f"{reference}: {place}.opaque is missing; no other kind of configuration is known")
        if not sharing_configs.is_config_for_driver(row, driver, requests):
            continue
        source = row.get("source", FROM_CLAIM)
        if source not in (FROM_CLASS, FROM_CLAIM):
            raise ClaimError(f"{reference}: {place}.source is {source!r}, neither {FROM_CLASS} nor {FROM_CLAIM}")
        parameters = opaque.get("parameters")
        if not isinstance(parameters, Mapping):
            raise ClaimError(f"{reference}: {place}.opaque.parameters must be an object with apiVersion and kind")
        configs.append(Opaque(place, source, tuple(row.get("requests") or ()), parameters))
    return tuple(
        sorted(configs, key=lambda opaque: sharing_configs.precedence_sort_key(opaque.source, opaque.parameters))
    )
