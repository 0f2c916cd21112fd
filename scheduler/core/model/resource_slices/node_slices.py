"""Encodes and decodes a node's ResourceSlices. Both directions are here so that driver and scheduler stay consistent.

CPU, memory, labels and the pod limit are not included, because they come from the Node object.

References
----------
k8s.io/api resource/v1 at v0.34.0 to v0.37.0-beta.0 (limits); KEP-4815 (partitionable devices); KEP-5075 (consumable
capacity).
"""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from scheduler.core.model import claims, devices, nodes
from scheduler.core.model.resource_slices import (
    device_attributes,
    device_order,
    fields,
    muster_reader,
    nvidia_reader,
    vendors,
    whole_reader,
)

API_VERSION = "resource.k8s.io/v1"

MAX_DEVICES = 128
MAX_ADVANCED_DEVICES = 64
"""The device limit of a slice in which any device has taints, counters or list attributes, from Kubernetes 1.35 on."""
MAX_COUNTER_SETS = 8
MAX_COUNTERS = 32
"""The maximum number of counters: per counter set from Kubernetes 1.35 on, and per slice in 1.34."""
MAX_ENTRIES = 32
"""The maximum number of attributes and capacities of one device, combined."""
MAX_NAME = 253
EFFECTS = ("NoExecute", "NoSchedule", "None")
"""The effects of device taints, the most severe first."""
DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")

type Part = dict[str, list[dict[str, Any]]]


@dataclass(frozen=True, slots=True)
class SliceFeatures:
    """The ResourceSlice features that an API server supports.

    Attributes
    ----------
    split_counters : bool
        Counters and devices go in separate slices. This is required from 1.35 on, and impossible in 1.34.
    partitionable : bool
        Shared counters. Without them no MIG partitions are published, because they would be over-allocated.
    consumable : bool
        Consumable capacity. Without it, GPUs are only allocated whole.
    lists : bool
        List attributes.
    taints : bool
        Device taints. Without them, unusable devices are omitted instead.
    """

    split_counters: bool = True
    partitionable: bool = True
    consumable: bool = True
    lists: bool = False
    taints: bool = True

    @property
    def max_taints(self) -> int:
        """Return how many taints a device can have: 4 in 1.34, 16 from 1.35 on."""
        return 16 if self.split_counters else 4


def features_of_kubernetes_version(
    minor: int, *, partitionable: bool | None = None, consumable: bool | None = None, lists: bool = False
) -> SliceFeatures:
    """Return the ResourceSlice features of Kubernetes 1.`minor`, using its default for each feature gate not given."""
    default = minor >= 36
    return SliceFeatures(
        split_counters=minor >= 35,
        partitionable=default if partitionable is None else partitionable,
        consumable=default if consumable is None else consumable,
        lists=lists,
    )


def encode_node_as_slices(
    machine: nodes.NodeTopology,
    generation: int = 1,
    features: SliceFeatures | None = None,
    driver: str = claims.DRIVER,
    taints: Mapping[str, Sequence[Mapping[str, str]]] | None = None,
    own_taints: Mapping[str, Sequence[Mapping[str, str]]] | None = None,
) -> list[dict[str, Any]]:
    """Build the ResourceSlices that publish a node's devices, or raise `SliceError` if an API limit is exceeded.

    The result is deterministic and sorted by name. Devices are ordered so that a first-fit allocator takes well-linked
    GPUs, and takes a MIG-enabled GPU whole only as a last resort. A node without devices gets one empty slice.

    Parameters
    ----------
    generation : int
        The pool's generation.
    features : SliceFeatures, optional
        The API server's features. The default is the newest version.
    taints : mapping of device name to taints, optional
        Taints in API form. A GPU's taints also apply to its partitions. NICs without a link are tainted automatically.
    own_taints : mapping of device name to taints, optional
        Additional taints that apply only to the named device.
    """
    features = features or SliceFeatures()
    taints = dict(taints or {})
    for name in (nic.device_name for nic in machine.nics if nic.link_down):
        taints[name] = [*taints.get(name, ()), device_attributes.LINK_DOWN]
    known = device_attributes.build_nvlink_context(machine, lists=features.lists, shares=features.consumable)
    ordered = _gpus_in_first_fit_order(machine)
    cut = [gpu for gpu in ordered if features.partitionable and gpu.mig_enabled and gpu.model.mig]
    whole = [gpu for gpu in ordered if gpu not in cut]
    entries = [device_attributes.build_gpu_entry(known, gpu) for gpu in whole]
    entries += [device_attributes.build_nic_entry(known, nic) for nic in machine.nics]
    entries += [device_attributes.build_accelerator_entry(known, other) for other in machine.accelerators]
    plain: list[Part] = _split_entries_into_slices(
        _taint_or_omit_devices(entries, taints, own_taints or {}, features), features
    )
    first, last = (
        _mig_slices_with_separate_counters(known, cut)
        if features.split_counters
        else ([], _mig_slices_with_inline_counters(known, cut, pair_starts=ordered[::2]))
    )
    for part in (*first, *last):
        if "devices" in part:
            part["devices"] = _taint_or_omit_devices(part["devices"], taints, own_taints or {}, features)
    parts = [*first, *plain, *last]
    names: set[str] = set()
    for entry in (entry for part in parts for entry in part.get("devices", ())):
        _validate_device_entry(machine.name, entry)
        if entry["name"] in names:
            raise fields.SliceError(f"node {machine.name}: device {entry['name']}: name: two devices have it")
        names.add(entry["name"])
    return [_build_resource_slice(machine, driver, generation, parts or [{}], i) for i in range(max(1, len(parts)))]


def decode_node_from_slices(slices: Iterable[Mapping[str, Any]]) -> nodes.NodeTopology:
    """Return the node that the ResourceSlices of one pool describe.

    Parameters
    ----------
    slices : iterable of mapping
        Objects of ``resource.k8s.io`` v1, v1beta2 or v1beta1 of Muster's driver, of NVIDIA's, or of one in
        `vendors.ACCELERATORS`, whose whole devices count. Older generations are ignored.

    Returns
    -------
    NodeTopology
        Without CPU, memory, labels and pod limit, which the Node object has.

    Raises
    ------
    SliceError
        Names slice, device and field. Unknown attributes are no error.
    """
    items = fields.latest_generation_slices(slices)
    driver, published = items[0]["spec"].get("driver"), fields.parse_devices(items)
    if driver in vendors.ACCELERATORS:
        return whole_reader.parse_node_topology(
            fields.pool_name(items[0]), whole_reader.filter_whole_devices(published)
        )
    if driver == nvidia_reader.DRIVER:
        return nvidia_reader.parse_node_topology(fields.pool_name(items[0]), published)
    return muster_reader.parse_node_topology(fields.pool_name(items[0]), published, _find_node_annotation(items))


def group_by_pool_and_driver(items: Iterable[Mapping[str, Any]]) -> dict[tuple[str, str], list[Mapping[str, Any]]]:
    """Group slices, as in a dump of a cluster, by pool and driver, in order of first appearance."""
    grouped: dict[tuple[str, str], list[Mapping[str, Any]]] = {}
    for item in items:
        name = fields.pool_name(item)
        grouped.setdefault((name, str(item["spec"].get("driver", ""))), []).append(item)
    return grouped


def _gpus_in_first_fit_order(machine: nodes.NodeTopology) -> list[devices.Gpu]:
    return [machine.gpus[i] for i in device_order.order_gpus_for_first_fit(machine)]


def _entries_of_mig_gpu(context: device_attributes.NodeContext, gpu: devices.Gpu) -> list[dict[str, Any]]:
    """Return the slice entries of a GPU's MIG partitions, then that of the whole GPU, which consumes all counters."""
    entries = [device_attributes.build_partition_entry(context, part) for part in claims.possible_mig_partitions(gpu)]
    whole = device_attributes.build_gpu_entry(context, gpu)
    counters = device_attributes.all_mig_counters(gpu)
    whole["consumesCounters"] = [{"counterSet": device_attributes.counter_set_name(gpu), "counters": counters}]
    return [*entries, whole]


def _build_counter_sets(mig_gpus: Sequence[devices.Gpu]) -> list[dict[str, Any]]:
    """Return the DRA ``sharedCounters`` entry of each MIG GPU: the capacity that its partitions draw from."""
    return [
        {"name": device_attributes.counter_set_name(gpu), "counters": device_attributes.all_mig_counters(gpu)}
        for gpu in mig_gpus
    ]


def _mig_slices_with_separate_counters(
    context: device_attributes.NodeContext, mig_gpus: Sequence[devices.Gpu]
) -> tuple[list[Part], list[Part]]:
    """Return two lists of slice contents for MIG GPUs: first counters and partitions, then the whole GPUs.

    This is the layout of Kubernetes 1.35 and later, where counters and devices are in separate slices.
    """
    sets, entries = (
        _build_counter_sets(mig_gpus),
        [entry for gpu in mig_gpus for entry in _entries_of_mig_gpu(context, gpu)],
    )
    whole = [entry for entry in entries if entry["attributes"]["type"]["string"] == "gpu"]
    partitions = [entry for entry in entries if entry["attributes"]["type"]["string"] != "gpu"]
    first: list[Part] = [{"sharedCounters": part} for part in _split_into_batches(sets, MAX_COUNTER_SETS)]
    first += [{"devices": part} for part in _split_into_batches(partitions, MAX_ADVANCED_DEVICES)]
    return first, [{"devices": part} for part in _split_into_batches(whole, MAX_ADVANCED_DEVICES)]


def _mig_slices_with_inline_counters(
    context: device_attributes.NodeContext, mig_gpus: Sequence[devices.Gpu], pair_starts: Sequence[devices.Gpu]
) -> list[Part]:
    """Lay out MIG GPUs for Kubernetes 1.34, with each GPU's counters in the same slice as its devices.

    This version tries a pool's slices in a random order. So each of `pair_starts` begins a slice, which it shares with
    its closest neighbour. A slice has room for the counters of three GPUs, and the third would get a random partner.
    """
    parts: list[Part] = []
    for gpu in mig_gpus:
        sets, entries = _build_counter_sets([gpu]), _entries_of_mig_gpu(context, gpu)
        counters = sum(len(s["counters"]) for s in (parts[-1]["sharedCounters"] if parts else []) + sets)
        fits = parts and counters <= MAX_COUNTERS and len(parts[-1]["devices"]) + len(entries) <= MAX_DEVICES
        if gpu in pair_starts or not fits:
            parts.append({"sharedCounters": [], "devices": []})
        parts[-1]["sharedCounters"] += sets
        parts[-1]["devices"] += entries
        if len(parts[-1]["devices"]) > MAX_DEVICES:
            raise fields.SliceError(f"{gpu.name}: {len(entries)} partitions do not fit into one slice")
    return parts


def _taint_or_omit_devices(
    entries: list[dict[str, Any]],
    taints: Mapping[str, Sequence[Mapping[str, str]]],
    uninherited_taints: Mapping[str, Sequence[Mapping[str, str]]],
    features: SliceFeatures,
) -> list[dict[str, Any]]:
    """Add taints to device entries. If the API server has no device taints, omit the unusable devices instead."""
    kept = []
    for entry in entries:
        parent = entry.get("consumesCounters", [{"counterSet": ""}])[0]["counterSet"].removesuffix("-counters")
        names = dict.fromkeys((entry["name"], parent))
        given = [
            *(taint for name in names for taint in taints.get(name, ())),
            *uninherited_taints.get(entry["name"], ()),
        ]
        worst = _most_severe_taints([dict(taint) for taint in given], features.max_taints)
        if worst and features.taints:
            entry["taints"] = worst
        elif any(taint["effect"] != "None" for taint in worst):
            continue
        kept.append(entry)
    return kept


def _most_severe_taints(taints: list[dict[str, str]], limit: int) -> list[dict[str, str]]:
    """Return the `limit` taints with the most severe effects, in their original order."""
    by_effect = sorted(range(len(taints)), key=lambda i: EFFECTS.index(taints[i]["effect"]))
    return [taints[i] for i in sorted(by_effect[:limit])]


def _split_entries_into_slices(entries: list[dict[str, Any]], features: SliceFeatures) -> list[Part]:
    """Split device entries without counters into slices within the API's size limit."""
    advanced = any("ints" in value for entry in entries for value in entry["attributes"].values())
    tainted = features.split_counters and any("taints" in entry for entry in entries)
    limit = MAX_ADVANCED_DEVICES if advanced or tainted else MAX_DEVICES
    return [{"devices": part} for part in _split_into_batches(entries, limit)]


def _split_into_batches(entries: list[dict[str, Any]], size: int) -> list[list[dict[str, Any]]]:
    return [entries[i : i + size] for i in range(0, len(entries), size)]


def _build_resource_slice(
    machine: nodes.NodeTopology, driver: str, generation: int, slice_contents: list[Part], slice_index: int
) -> dict[str, Any]:
    """Build the ResourceSlice object for `slice_contents[slice_index]`.

    Names sort in list order, because allocators sort by name from Kubernetes 1.36 on.
    """
    pool = {"name": machine.name, "generation": generation, "resourceSliceCount": len(slice_contents)}
    base = f"{machine.name}-{driver}"
    if len(base) > MAX_NAME - 4:
        base = base[: MAX_NAME - 21].rstrip(".-") + "-" + hashlib.sha256(base.encode()).hexdigest()[:16]
    return {
        "apiVersion": API_VERSION,
        "kind": "ResourceSlice",
        "metadata": {
            "name": f"{base}-{slice_index:03d}",
            "annotations": {muster_reader.ANNOTATION: json.dumps(muster_reader.build_node_annotation(machine))},
        },
        "spec": {"driver": driver, "nodeName": machine.name, "pool": pool, **slice_contents[slice_index]},
    }


def _validate_device_entry(node_name: str, entry: dict[str, Any]) -> None:
    """Raise `SliceError` if a device's name is not a DNS label, or it has too many attributes and capacities."""
    if not DNS_LABEL.fullmatch(entry["name"]):
        raise fields.SliceError(f"node {node_name}: device {entry['name']}: name: no DNS label")
    count = len(entry["attributes"]) + len(entry.get("capacity", ()))
    if count > MAX_ENTRIES:
        raise fields.SliceError(f"node {node_name}: device {entry['name']}: {count} attributes and capacities")


def _find_node_annotation(items: Sequence[Mapping[str, Any]]) -> str:
    """Return the JSON annotation with node-wide data from the first slice that has it, or ""."""
    for item in items:
        annotations = (item.get("metadata") or {}).get("annotations") or {}
        if muster_reader.ANNOTATION in annotations:
            return str(annotations[muster_reader.ANNOTATION])
    return ""
