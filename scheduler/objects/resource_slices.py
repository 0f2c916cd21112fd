"""A ResourceSlice, kept as what its node shares with all nodes of its shape and the little that is its own.

Nodes of one shape publish the same devices but for identities and taints. The devices without those are kept once for all
nodes, as JSON; so 5,000 slices take little memory, and each shape is decoded once.
"""

import hashlib
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

import orjson

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model.devices import PARTITION_MARK
from scheduler.model.resource_slices import fields, muster_reader, nvidia_reader, vendors
from scheduler.objects import node_selection

COMMON_IDENTITIES = ("uuid", "parentUUID", "nvlinkDomain")
IDENTITIES = (*COMMON_IDENTITIES, *vendors.IDENTITIES)
"""Attributes that differ from node to node; a selector can't be translated where it reads one."""

MASKED = {"string": "?"}
"""Stands for an identity in what nodes share."""

SKIPPED = "skipNodeOperations"
"""Field of a slice that is kept with each of its devices: the calls that the kubelet does not make for them."""

CAN_SKIP = "DRAOptionalNodeOperations"
"""What a kubelet declares if it follows that field."""

CONDITIONS = ("bindingConditions", "bindingFailureConditions", SKIPPED)
"""Fields of a device that allocation results repeat."""

NOTHING = b'["",[]]'
BARRING = ("NoSchedule", "NoExecute")
MAX_BYTES = 2 << 20
"""Devices of one slice; the largest that the API takes are well below."""


@dataclass(frozen=True, slots=True)
class DeviceTaint:
    """A device taint that keeps pods off or ends them."""

    key: str
    value: str
    effect: str

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


@dataclass(frozen=True, slots=True)
class Content:
    """Devices as published, less identities and taints; equal for slices of nodes of one shape.

    Attributes
    ----------
    digest : bytes
        Of `data`; all that is compared.
    data : bytes
        JSON: the node annotation and the device entries.
    """

    digest: bytes
    data: bytes = field(compare=False, repr=False)

    def entries(self) -> list[dict[str, Any]]:
        """Return the device entries; decodes every time."""
        entries: list[dict[str, Any]] = orjson.loads(self.data)[1]
        return entries

    def annotation(self) -> str:
        """Return the driver's facts about the node as a whole, "" for none."""
        return str(orjson.loads(self.data)[0])


@dataclass(frozen=True, slots=True)
class ResourceSlice:
    """One slice.

    Attributes
    ----------
    version : str
        resourceVersion; no part of equality.
    node : str
        "" for slices that are not of one node.
    count : int
        Slices of the pool's generation.
    identities : tuple of (device, attribute, value)
    taints : tuple of (device, Taint)
        Effects NoSchedule and NoExecute only.
    problem : str
        Why the slice can't be read; "" for none.
    reach : Terms
        The nodes that can use the devices of a slice which is not of one node; none for all, or where each device says it.
    counters : Content or None
        Its ``sharedCounters`` as entries; None for none.
    """

    name: str
    driver: str
    pool: str
    node: str
    generation: int
    count: int
    content: Content
    identities: tuple[tuple[str, str, str], ...] = ()
    taints: tuple[tuple[str, DeviceTaint], ...] = ()
    problem: str = ""
    version: str = field(default="", compare=False)
    reach: node_selection.Terms = ()
    counters: Content | None = None


def read(item: JsonObject) -> ResourceSlice:
    """Project a ResourceSlice of the API; one that makes no sense has a `problem` and is no error.

    Raises
    ------
    ValueError
        Not even a name.
    """
    metadata, spec = item["metadata"], item.get("spec") or {}
    pool = spec.get("pool") or {}
    generation, count = pool.get("generation"), pool.get("resourceSliceCount")
    bare = ResourceSlice(
        name=str(metadata["name"]),
        driver=str(spec.get("driver", "")),
        pool=str(pool.get("name", "")),
        node=str(spec.get("nodeName") or ""),
        generation=generation if type(generation) is int else -1,
        count=count if type(count) is int else 0,
        content=_content(NOTHING),
        version=str(metadata.get("resourceVersion", "")),
    )
    try:
        return _filled(bare, item)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        return replace(bare, problem=f"slice {bare.name}: {type(error).__name__}: {error}")


def pool_slices(parts: Sequence[ResourceSlice]) -> list[dict[str, Any]]:
    """Return slices as the API has them, with masked identities and without taints, for the codec."""
    return [
        {
            "metadata": {"name": part.name, "annotations": {muster_reader.ANNOTATION: text} if text else {}},
            "spec": {
                "driver": part.driver,
                "nodeName": part.node,
                "pool": {"name": part.pool, "generation": part.generation, "resourceSliceCount": part.count},
                "devices": devices,
            },
        }
        for part in parts
        for text, devices in (orjson.loads(part.content.data),)
    ]


@lru_cache(maxsize=4096)
def binding_conditions(content: Content) -> Mapping[str, JsonObject]:
    """Return the binding conditions of those devices that a driver has to attach to the node before a pod can use them.

    The other `CONDITIONS` come with them. Nothing else in the JSON looks like such a field: quotes inside strings are
    escaped, and attributes are objects.
    """
    entries = content.entries() if any(f'"{key}":["'.encode() in content.data for key in CONDITIONS) else ()
    bodies = ((entry["name"], entry.get("basic", entry)) for entry in entries)
    conditions = ((name, {key: body[key] for key in CONDITIONS if body.get(key)}) for name, body in bodies)
    return {name: given for name, given in conditions if given}


def passthrough(part: ResourceSlice) -> ResourceSlice | None:
    """Return a slice with only its GPUs for virtual machines, None if it has none."""
    if part.driver != nvidia_reader.DRIVER or nvidia_reader.PASSTHROUGH.encode() not in part.content.data:
        return None
    entries = [entry for entry in part.content.entries() if nvidia_reader.is_passthrough(part.driver, entry["name"])]
    return replace(part, content=content_of(entries)) if entries else None


def content_of(entries: Sequence[JsonObject]) -> Content:
    """Return some entries of other contents as a content of their own."""
    return _content(orjson.dumps(["", entries]))


def bus_ids(content: Content) -> dict[str, str]:
    """Return the PCI address of each device that has one."""
    attributes = ((entry["name"], entry.get("basic", entry)["attributes"]) for entry in content.entries())
    addresses = ((name, own.get(muster_reader.STANDARD_BUS, {}).get("string")) for name, own in attributes)
    return {name: address for name, address in addresses if address}


def newest(parts: Sequence[ResourceSlice]) -> list[ResourceSlice]:
    """Return the slices of a pool's highest generation, sorted by name.

    Raises
    ------
    SliceError
        One of them has a problem, they disagree on their number, or slices are missing.
    """
    generation = max(part.generation for part in parts)
    current = sorted((part for part in parts if part.generation == generation), key=lambda part: part.name)
    for part in current:
        if part.problem:
            raise fields.SliceError(part.problem)
    if len(counts := sorted({part.count for part in current})) > 1:
        listed = ", ".join(map(str, counts))
        raise fields.SliceError(f"pool {current[0].pool}: its slices disagree on resourceSliceCount: {listed}")
    if len(current) != current[0].count:
        pool, count = current[0].pool, current[0].count
        raise fields.SliceError(f"pool {pool}: generation {generation} has {len(current)} of {count} slices")
    return current


def check_skipped(parts: Sequence[ResourceSlice], features: Container[str]) -> None:
    """Check that a node with some declared features can use the devices of its slices.

    Raises
    ------
    SliceError
        kube-scheduler would free each claim with one of them, and bind no pod.
    """
    for part in () if CAN_SKIP in features else parts:
        if f'"{SKIPPED}":["'.encode() in part.content.data:
            raise fields.SliceError(
                f"slice {part.name}: spec.{SKIPPED}: the node's kubelet does not declare {CAN_SKIP}; turn that feature on"
            )


def check_groups(parts: Sequence[ResourceSlice]) -> None:
    """Check that any partitions of a GPU can be used together where their memory does not overlap, as plans assume.

    Raises
    ------
    SliceError
        Their ``compatibilityGroups`` say otherwise.
    """
    common: dict[str, set[str]] = {}
    for part in parts if any(b'"compatibilityGroups":["' in part.content.data for part in parts) else ():
        for entry in part.content.entries():
            is_partition = PARTITION_MARK in entry["name"]
            for use in entry.get("consumesCounters") or () if is_partition else ():
                groups = set(use.get("compatibilityGroups") or ("",))  # no group is a group of its own
                common[use["counterSet"]] = common.get(use["counterSet"], groups) & groups
                if not common[use["counterSet"]]:
                    raise fields.SliceError(
                        f"slice {part.name}: device {entry['name']}: consumesCounters.compatibilityGroups: keep it from "
                        "other partitions of its GPU, which can't be planned by Muster; give all of them one group"
                    )


def barring(entry: JsonObject) -> Iterator[DeviceTaint]:
    """Yield the taints of a device entry, or of a taint rule, that keep pods off."""
    for taint in entry.get("taints") or ():
        if taint.get("effect") in BARRING:
            yield DeviceTaint(taint["key"], taint.get("value") or "", taint["effect"])


def _filled(bare: ResourceSlice, item: JsonObject) -> ResourceSlice:
    """Add what a slice says of its devices, taken apart."""
    annotations = item["metadata"].get("annotations") or {}
    # A network driver keeps its addresses here: the claims that are left to kube-scheduler may select by them.
    hidden = (*COMMON_IDENTITIES, *vendors.ACCELERATORS.get(bare.driver, vendors.DEFAULT).identities)
    skipped = {SKIPPED: item["spec"][SKIPPED]} if item["spec"].get(SKIPPED) else {}
    entries: list[JsonObject] = []
    identities: list[tuple[str, str, str]] = []
    taints: list[tuple[str, DeviceTaint]] = []
    for entry in item["spec"].get("devices") or ():
        shared, own = masked(entry, bare.driver, hidden, skipped)
        entries.append(shared)
        identities += own
        taints.extend((entry["name"], taint) for taint in barring(entry.get("basic", entry)))
    data = orjson.dumps([str(annotations.get(muster_reader.ANNOTATION, "")), entries])
    if len(data) > MAX_BYTES:
        raise ValueError(f"{len(data)} bytes of devices, at most {MAX_BYTES} are read")
    reach = node_selection.terms(item["spec"].get("nodeSelector"))
    counters = content_of(sets) if (sets := item["spec"].get("sharedCounters")) else None
    return replace(
        bare, content=_content(data), identities=tuple(identities), taints=tuple(taints), reach=reach, counters=counters
    )


def masked(
    entry: JsonObject, driver: str, hidden: Sequence[str], added: JsonObject | None = None
) -> tuple[JsonObject, list[tuple[str, str, str]]]:
    """Return a device entry without taints and some attributes, and these as (device, attribute, value).

    Raises
    ------
    ValueError
        One of them is no string.
    """
    shared, name = {key: value for key, value in entry.items() if key != "taints"}, entry["name"]
    body = entry.get("basic", entry)  # v1beta1 has one level more
    attributes, identities = dict(body.get("attributes") or {}), []
    for key, short in _spellings(driver, tuple(hidden)):
        if key in attributes:
            identities.append((name, short, _text(name, key, attributes[key])))
            attributes[key] = MASKED
    kept = {"attributes": attributes, **(added or {})}
    return shared | ({"basic": {**body, **kept, "taints": None}} if body is not entry else kept), identities


@lru_cache(maxsize=64)
def _spellings(driver: str, names: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Return the keys of some attributes without and with the driver's domain, each with its name."""
    return tuple((prefix + name, name) for prefix in ("", f"{driver}/") for name in names)


def _text(name: str, key: str, value: JsonObject) -> str:
    text = value.get("string")
    if not isinstance(text, str):
        raise ValueError(f"device {name}: attributes.{key}: expected string, got {value!r}")
    return text


def _content(data: bytes) -> Content:
    return _interned(hashlib.blake2b(data, digest_size=16).digest(), data)


@lru_cache(maxsize=4096)
def _interned(digest: bytes, data: bytes) -> Content:
    """Return the one value for equal content."""
    return Content(digest, data)
