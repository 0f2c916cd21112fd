"""Parses ResourceSlices into a part that identical nodes share and a small node-specific part.

Nodes with the same hardware publish the same devices, except for taints and identity attributes such as UUIDs. The
common part is stored once as JSON, so 5,000 slices need little memory and each hardware type is decoded once.
"""

import hashlib
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

import orjson

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.devices import PARTITION_INFIX
from scheduler.core.model.resource_slices import fields, muster_reader, nvidia_reader, vendors
from scheduler.inputs.objects import node_selection

COMMON_IDENTITIES = ("uuid", "parentUUID", "nvlinkDomain")
IDENTITIES = (*COMMON_IDENTITIES, *vendors.IDENTITIES)
"""Device attributes that differ from node to node. A selector that reads one cannot be evaluated on the shared content."""

MASKED = {"string": "?"}
"""The placeholder for a node-specific attribute value in shared slice content."""

SKIPPED = "skipNodeOperations"
"""The slice field that lists the driver calls which the kubelet skips. It is copied into each device entry."""

CAN_SKIP = "DRAOptionalNodeOperations"
"""The feature that a kubelet declares if it supports ``skipNodeOperations``."""

CONDITIONS = ("bindingConditions", "bindingFailureConditions", SKIPPED)
"""Device fields that must be copied into allocation results."""

NOTHING = b'["",[]]'
BARRING = ("NoSchedule", "NoExecute")
MAX_BYTES = 2 << 20
"""The size limit for the devices of one slice, well above what the API server accepts."""


@dataclass(frozen=True, slots=True)
class DeviceTaint:
    """A device taint with the effect NoSchedule or NoExecute."""

    key: str
    value: str
    effect: str

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


@dataclass(frozen=True, slots=True)
class Content:
    """A slice's devices without taints and node-specific attributes, so that nodes with identical hardware can share them.

    Attributes
    ----------
    digest : bytes
        The hash of `data`, and the only field used for equality.
    data : bytes
        The JSON encoding of the node annotation and the device entries.
    """

    digest: bytes
    data: bytes = field(compare=False, repr=False)

    def entries(self) -> list[dict[str, Any]]:
        """Decode and return the device entries. The result is not cached."""
        entries: list[dict[str, Any]] = orjson.loads(self.data)[1]
        return entries

    def annotation(self) -> str:
        """Return the slice annotation in which the driver describes the node as a whole, or ""."""
        return str(orjson.loads(self.data)[0])


@dataclass(frozen=True, slots=True)
class ResourceSlice:
    """A parsed ResourceSlice.

    Attributes
    ----------
    version : str
        The resourceVersion, which equality ignores.
    node : str
        "" if the slice is not local to one node.
    count : int
        The number of slices in this generation of the pool.
    identities : tuple of (device, attribute, value)
        Node-specific attributes, such as UUIDs.
    taints : tuple of (device, Taint)
        Only NoSchedule and NoExecute taints.
    problem : str
        The parsing error, or "".
    reach : Terms
        The node selector of a slice that is not node-local. Empty for all nodes, or with per-device node selection.
    counters : Content or None
        The ``sharedCounters`` entries, if any.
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
    """Parse a ResourceSlice. Malformed content sets `problem` instead of raising. Only a slice without a name raises."""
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
    """Convert parsed slices back to API form for the slice decoders, with attributes such as UUIDs masked and taints omitted."""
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
    """Return, by device name, the binding conditions and other `CONDITIONS` fields of the devices that have any.

    A substring check avoids decoding most slices. Nothing else in the JSON can match it, because quotes in strings are
    escaped and attributes are objects.
    """
    entries = content.entries() if any(f'"{key}":["'.encode() in content.data for key in CONDITIONS) else ()
    bodies = ((entry["name"], entry.get("basic", entry)) for entry in entries)
    conditions = ((name, {key: body[key] for key in CONDITIONS if body.get(key)}) for name, body in bodies)
    return {name: given for name, given in conditions if given}


def passthrough(part: ResourceSlice) -> ResourceSlice | None:
    """Return the slice reduced to its VM passthrough GPUs, or None if it has none."""
    if part.driver != nvidia_reader.DRIVER or nvidia_reader.PASSTHROUGH.encode() not in part.content.data:
        return None
    entries = [
        entry for entry in part.content.entries() if nvidia_reader.is_vm_passthrough_device(part.driver, entry["name"])
    ]
    return replace(part, content=content_of(entries)) if entries else None


def content_of(entries: Sequence[JsonObject]) -> Content:
    """Encode ResourceSlice device entries, without a node annotation, as an object that identical slices share."""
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
    """Raise `SliceError` if a slice uses ``skipNodeOperations`` but the node's kubelet does not declare that feature.

    kube-scheduler would deallocate every claim with such a device and never bind the pod.
    """
    for part in () if CAN_SKIP in features else parts:
        if f'"{SKIPPED}":["'.encode() in part.content.data:
            raise fields.SliceError(
                f"slice {part.name}: spec.{SKIPPED}: the node's kubelet does not declare {CAN_SKIP}; turn that feature on"
            )


def check_groups(parts: Sequence[ResourceSlice]) -> None:
    """Raise `SliceError` if the partitions of one GPU have no ``compatibilityGroups`` entry in common.

    Plans assume that any partitions can be used together as long as their memory does not overlap.
    """
    common: dict[str, set[str]] = {}
    for part in parts if any(b'"compatibilityGroups":["' in part.content.data for part in parts) else ():
        for entry in part.content.entries():
            is_partition = PARTITION_INFIX in entry["name"]
            for use in entry.get("consumesCounters") or () if is_partition else ():
                groups = set(use.get("compatibilityGroups") or ("",))  # devices without a group form their own
                common[use["counterSet"]] = common.get(use["counterSet"], groups) & groups
                if not common[use["counterSet"]]:
                    raise fields.SliceError(
                        f"slice {part.name}: device {entry['name']}: consumesCounters.compatibilityGroups: keep it from "
                        "other partitions of its GPU, which can't be planned by Muster; give all of them one group"
                    )


def barring(entry: JsonObject) -> Iterator[DeviceTaint]:
    """Yield the NoSchedule and NoExecute taints of a device entry or taint rule."""
    for taint in entry.get("taints") or ():
        if taint.get("effect") in BARRING:
            yield DeviceTaint(taint["key"], taint.get("value") or "", taint["effect"])


def _filled(bare: ResourceSlice, item: JsonObject) -> ResourceSlice:
    """Complete `bare` with the slice's devices, split into shared content, node-specific attributes and taints."""
    annotations = item["metadata"].get("annotations") or {}
    # A network driver's addresses stay unmasked, because claims that kube-scheduler allocates may select by them.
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
    """Remove a device entry's taints, mask its `hidden` attributes, and merge in the `added` fields.

    Return the new entry and the masked values as (device, attribute, value). Raise ValueError if such a value is not a
    string.
    """
    shared, name = {key: value for key, value in entry.items() if key != "taints"}, entry["name"]
    body = entry.get("basic", entry)  # v1beta1 nests the fields under `basic`
    attributes, identities = dict(body.get("attributes") or {}), []
    for key, short in _spellings(driver, tuple(hidden)):
        if key in attributes:
            identities.append((name, short, _text(name, key, attributes[key])))
            attributes[key] = MASKED
    kept = {"attributes": attributes, **(added or {})}
    return shared | ({"basic": {**body, **kept, "taints": None}} if body is not entry else kept), identities


@lru_cache(maxsize=64)
def _spellings(driver: str, names: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Return (key, attribute name) for both the plain and the driver-qualified key of each attribute."""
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
    """Return one shared object for all ResourceSlices with the same encoded devices, to save memory."""
    return Content(digest, data)
