"""Groups that Koordinator starts together: each lists all of them in an annotation, on its pods or on its PodGroup.

Those of one namespace are one gang. Its owner's name is their names, joined by `JOINT`.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from scheduler.model import levels
from scheduler.objects import pods
from scheduler.workloads import outlines, well_known
from scheduler.workloads.operators import batch_pod_groups, group_labels

NODE_LAYER = "NodeTopologyLayer"

JOINT = "+"
"""No object and no label value has it in its name."""


def of(pod: pods.Pod, objects: outlines.Objects) -> list[str]:
    """Return the groups of a pod's namespace that start together, its own too, sorted; empty if that is only one."""
    own, group = name_of(pod), pod_group(pod, objects)
    if group is None and not group_labels.counted(pod.labels, pod.annotations):
        return []
    others = listed(pod.namespace, own, notes(pod, group))
    near = {name.rpartition("/")[2] for name in others if not is_elsewhere(pod.namespace, name)}
    return sorted({own, *near}) if near and not pod.group else []


def name_of(pod: pods.Pod) -> str:
    """Return the name of the one group that a pod is in."""
    return pod.labels.get(well_known.SIGS_GROUP) or group_labels.named(pod.labels, pod.annotations)


def pod_group(pod: pods.Pod, objects: outlines.Objects) -> batch_pod_groups.Group | None:
    """Return the PodGroup that has the minimum of a pod's group; None where there is none to read."""
    if name := pod.labels.get(well_known.SIGS_GROUP):
        return sigs(pod.namespace, name, objects)
    return batch_pod_groups.of(pod, objects)


def sigs(namespace: str, name: str, objects: outlines.Objects) -> batch_pod_groups.Group:
    """Return a PodGroup of scheduling.x-k8s.io."""
    return batch_pod_groups.Group(
        well_known.SIGS_POD_GROUP, namespace, name, objects(well_known.SIGS_POD_GROUP, namespace, name)
    )


def notes(pod: pods.Pod, group: batch_pod_groups.Group | None) -> Mapping[str, str]:
    """Return the annotations in which the links of a pod's group stand."""
    above = outlines.annotations(group.item or {}) if group is not None else {}
    return above if well_known.LINKED_GROUPS in above else pod.annotations


def listed(namespace: str, name: str, annotations: Mapping[str, str]) -> list[str]:
    """Return the other groups with which Koordinator starts a group, as they are written."""
    written = re.findall(r'"([^"]+)"', annotations.get(well_known.LINKED_GROUPS, ""))
    return sorted(set(written) - {name, f"{namespace}/{name}"})


def is_elsewhere(namespace: str, written: str) -> bool:
    """Return whether a listed group is of another namespace."""
    return written.rpartition("/")[0] not in ("", namespace)


class _Rule(msgspec.Struct, rename="camel"):
    layer: str
    strategy: str = ""
    pod_count_multiple: int = 0


class _Gathering(msgspec.Struct, rename="camel"):
    gather_strategy: tuple[_Rule, ...] = ()


def gathered(members: Sequence[pods.Pod], objects: outlines.Objects) -> tuple[str, bool]:
    """Return the level of the finest layer with ``MustGather``, "" for none, and whether nothing else is required.

    It holds for all linked groups together, and gives way to a level that is written for Muster.
    """
    groups = (pod_group(pod, objects) for pod in members)
    above = [outlines.annotations(group.item) for group in groups if group and group.item]
    own = [pod.annotations for pod in members]
    texts = {each[well_known.GATHER] for each in above or own if well_known.GATHER in each}
    if not texts or any(map(batch_pod_groups.has_level, (*above, *own))):
        return "", False
    try:
        rules = [rule for text in texts for rule in msgspec.json.decode(text, type=_Gathering).gather_strategy]
    except (msgspec.DecodeError, RecursionError):
        return "", False
    layers = (objects(well_known.TIERS, "", "") or {}).get("layers") or {}
    must = {rule.layer for rule in rules if rule.strategy == "MustGather"}
    level = next((level for layer, level in layers.items() if layer in must), "")
    return level, must <= layers.keys() and all(rule.pod_count_multiple <= 1 for rule in rules)


def read_layers(item: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Project a ClusterNetworkTopology to its layers from the node upwards, each with its node label; "" for several."""
    listed = {each.get("topologyLayer"): each for each in (item.get("spec") or {}).get("networkTopologySpec") or ()}
    layers, layer = [(NODE_LAYER, levels.HOSTNAME)], listed.pop(NODE_LAYER, {})
    while layer := listed.pop(layer.get("parentTopologyLayer") or "", {}):
        keys = layer.get("labelKey") or []
        layers.append((layer["topologyLayer"], keys[0] if len(keys) == 1 else ""))
    return tuple(layers)
