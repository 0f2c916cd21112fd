"""Parses the ResourceClaim fields that Muster needs."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, names, quantities
from scheduler.inputs.objects import binding_conditions, node_selection, pods, sharing_configs

SHARED_NICS_KEY = "sharedNICs"


@dataclass(frozen=True, slots=True)
class Request:
    """One device request of a claim, or one alternative in a ``firstAvailable`` list.

    Attributes
    ----------
    name : str
        ``request`` or ``request/alternative``, as in allocation results.
    mode : str
        ``ExactCount`` or ``All``.
    capacity : tuple of (str, str)
        The consumable capacity requested from each device, as unparsed quantities.
    tolerations : tuple of dict
        Copied unchanged to allocation results.
    alternatives : tuple of Request
        The ``firstAvailable`` entries, best first. If there are any, the request itself has no class.
    derived : tuple of (str, str)
        The name and the CEL expression of each of its ``derivedAttributes``.
    """

    name: str
    device_class: str = ""
    mode: str = "ExactCount"
    count: int = 1
    selectors: tuple[str, ...] = ()
    capacity: tuple[tuple[str, str], ...] = ()
    admin: bool = False
    tolerations: tuple[JsonObject, ...] = ()
    alternatives: tuple[Request, ...] = ()
    derived: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Spec:
    """The spec of a claim or claim template. `constraints` and `config` hold unparsed API objects."""

    requests: tuple[Request, ...] = ()
    constraints: tuple[JsonObject, ...] = ()
    config: tuple[JsonObject, ...] = ()


@dataclass(frozen=True, slots=True)
class Refusal:
    """The driver's message about a failed prepare. `of_node` means that another node may accept the claim."""

    message: str
    of_node: bool


@dataclass(frozen=True, slots=True)
class Claim:
    """A parsed ResourceClaim.

    Attributes
    ----------
    owner : Owner
        The controlling owner, usually the pod for which the claim was created from a template.
    rows : tuple of Allocation, or None
        The allocated devices in order, or None while the claim is unallocated.
    node : str
        The node of a node-local allocation, or "".
    reach : Terms
        The node selector of an allocation that is not node-local. Empty means all nodes.
    reserved : tuple of str
        The consumers in ``status.reservedFor``: pods by UID, other objects as ``resource/UID``.
    unattached : tuple of Attachment
        Allocated devices whose binding conditions are not met.
    uuids : str
        The value of `names.PLANNED_GPUS` in the allocation, or "".
    refusal : Refusal or None
        Why the last attempt of Muster's driver to prepare the claim failed.
    """

    namespace: str
    name: str
    uid: str
    version: str
    spec: Spec
    owner: pods.Owner = pods.Owner()
    finalizers: tuple[str, ...] = ()
    deleting: bool = False
    rows: tuple[claims.Allocation, ...] | None = None
    node: str = ""
    reserved: tuple[str, ...] = ()
    allocated_at: str = ""
    annotations: Mapping[str, str] | None = None
    unattached: tuple[binding_conditions.Attachment, ...] = ()
    reach: node_selection.Terms = ()
    uuids: str = ""
    refusal: Refusal | None = None

    @property
    def key(self) -> str:
        """Return ``namespace/name``."""
        return f"{self.namespace}/{self.name}"

    def planned_gpus(self) -> list[tuple[claims.Allocation, str]]:
        """Return (allocation, GPU UUID) for each device whose UUID was recorded when the claim was allocated."""
        uuids = dict(entry.partition("=")[::2] for entry in self.uuids.split(","))
        return [(row, uuid) for row in self.rows or () if (uuid := uuids.get(f"{row.pool}/{row.device}"))]


def read(item: JsonObject) -> Claim:
    """Parse a ResourceClaim."""
    metadata, status = item["metadata"], item.get("status") or {}
    allocation = status.get("allocation")
    node = "" if allocation is None else _node(allocation)
    return Claim(
        namespace=metadata.get("namespace", ""),
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        version=metadata.get("resourceVersion", ""),
        spec=read_spec(item.get("spec") or {}),
        owner=pods.controller(metadata),
        finalizers=tuple(metadata.get("finalizers") or ()),
        deleting="deletionTimestamp" in metadata,
        rows=None if allocation is None else _rows(allocation),
        node=node,
        reach=() if allocation is None or node else node_selection.terms(allocation.get("nodeSelector")),
        reserved=tuple(map(_consumer, status.get("reservedFor") or ())),
        allocated_at="" if allocation is None else allocation.get("allocationTimestamp") or "",
        annotations=metadata.get("annotations"),
        unattached=binding_conditions.pending(status),
        uuids="" if allocation is None else _uuids(allocation),
        refusal=None if allocation is None else _refusal(status),
    )


def _refusal(status: JsonObject) -> Refusal | None:
    for device in status.get("devices") or ():
        for condition in device.get("conditions") or () if device.get("driver") == claims.DRIVER else ():
            if (condition.get("type"), condition.get("status")) == (claims.PREPARED, "False"):
                return Refusal(condition.get("message", ""), condition.get("reason") == claims.REFUSED)
    return None


def _uuids(allocation: JsonObject) -> str:
    """Return the GPU UUID list that Muster stored in an allocation's config. User-supplied config entries are ignored."""
    for entry in (allocation.get("devices") or {}).get("config") or ():
        opaque = entry.get("opaque") or {}
        if entry.get("source") == "FromClass" and opaque.get("driver") == names.NO_DRIVER:
            return str((opaque.get("parameters") or {}).get(names.PLANNED_GPUS, ""))
    return ""


def _consumer(item: JsonObject) -> str:
    uid, resource = str(item["uid"]), item.get("resource") or "pods"
    return uid if resource == "pods" else f"{resource}/{uid}"


def read_spec(spec: JsonObject) -> Spec:
    """Parse a ResourceClaim's ``spec``, or a ResourceClaimTemplate's ``spec.spec``."""
    devices = spec.get("devices") or {}
    return Spec(
        tuple(_request(request) for request in devices.get("requests") or ()),
        tuple(devices.get("constraints") or ()),
        tuple(devices.get("config") or ()),
    )


def _request(item: JsonObject) -> Request:
    listed = item.get("firstAvailable")
    if listed:
        name = item["name"]
        return Request(
            name, alternatives=tuple(_exact(f"{name}/{alternative['name']}", alternative) for alternative in listed)
        )
    return _exact(item["name"], item.get("exactly") or {})


def _exact(name: str, item: JsonObject) -> Request:
    wanted = (item.get("capacity") or {}).get("requests") or {}
    return Request(
        name=name,
        device_class=item.get("deviceClassName") or "",
        mode=item.get("allocationMode") or "ExactCount",
        count=item.get("count") or 1,
        selectors=tuple((selector.get("cel") or {}).get("expression", "") for selector in item.get("selectors") or ()),
        capacity=tuple(sorted((key, str(value)) for key, value in wanted.items())),
        admin=bool(item.get("adminAccess")),
        tolerations=tuple(item.get("tolerations") or ()),
        derived=tuple(
            (each.get("name", ""), each.get("expression", "")) for each in item.get("derivedAttributes") or ()
        ),
    )


def _rows(allocation: JsonObject) -> tuple[claims.Allocation, ...]:
    results = (allocation.get("devices") or {}).get("results") or ()
    return tuple(_row(result, allocation) for result in results if not result.get("adminAccess"))


def _sharing(result: JsonObject, allocation: JsonObject) -> str | None:
    """Return the sharing mode of a GPU that Muster's driver can share, and None for any other device."""
    if not result.get("shareID") or result["driver"] != claims.DRIVER:
        return None
    rows, request = (("", row) for row in allocation["devices"].get("config") or ()), result["request"]
    try:
        given = sharing_configs.decode_configs_for_request(rows, request)
        return sharing_configs.sharing_mode_of_config(
            sharing_configs.find_effective_config(request, "", given, (sharing_configs.GpuConfig,))
        )
    except sharing_configs.ConfigError:
        return ""  # the driver refuses the claim, which therefore sets nothing


def shared_nics_config(nics: Iterable[str]) -> JsonObject:
    """Return the entry in an allocation's configuration that marks NICs as shared. No user can write one of this source."""
    return {"source": "FromClass", "opaque": {"driver": names.NO_DRIVER, "parameters": {SHARED_NICS_KEY: list(nics)}}}


def _is_shared_nic(result: JsonObject, allocation: JsonObject) -> bool:
    if result["request"] != claims.NICS_PER_GPU:
        return False
    every = (
        each.get("opaque") or {} for each in allocation["devices"].get("config") or () if each["source"] == "FromClass"
    )
    own = (each["parameters"] for each in every if each.get("driver") == names.NO_DRIVER)
    return any(result["device"] in parameters.get(SHARED_NICS_KEY, ()) for parameters in own)


def _row(result: JsonObject, allocation: JsonObject) -> claims.Allocation:
    amounts = sorted((key, quantities.parse(text)) for key, text in (result.get("consumedCapacity") or {}).items())
    return claims.Allocation(
        driver=result["driver"],
        pool=result["pool"],
        device=result["device"],
        request=claims.SHARED_NICS if _is_shared_nic(result, allocation) else result["request"],
        share_id=result.get("shareID") or "",
        consumed=tuple((key, int(amount)) for key, amount in amounts),
        fractions=tuple((key, amount % 1) for key, amount in amounts if amount.denominator > 1),
        sharing=_sharing(result, allocation),
    )


def _node(allocation: JsonObject) -> str:
    """Return the node of a node-local allocation."""
    for term in (allocation.get("nodeSelector") or {}).get("nodeSelectorTerms") or ():
        for match_field in term.get("matchFields") or ():
            if match_field.get("key") == "metadata.name" and len(match_field.get("values") or ()) == 1:
                return str(match_field["values"][0])
    return ""
