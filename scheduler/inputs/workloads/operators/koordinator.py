"""Koordinator support: PodGroups, quotas, network topology layers and linked groups.

Linked groups must start together. Each lists all of them in an annotation on its pods or PodGroup. Linked groups in the
same namespace form one gang.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import levels
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, observed_gangs, operators, watched_kinds
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects, task_minimums, unread_keys
from scheduler.inputs.workloads.operators import coscheduling

KIND = "KoordinatorPodGroup"
"""The coscheduling PodGroup under its early name, which Koordinator has kept."""

# Annotations of PodGroups, or of pods without one.
LINKED_GROUPS = "gang.scheduling.koordinator.sh/groups"
"""A JSON list of the groups that start together."""
GATHER = "gang.scheduling.koordinator.sh/network-topology-spec"
"""JSON with the layers of the network in which a gang has to stay."""
MATCH_POLICIES = "gang.scheduling.koordinator.sh/match-policy", "pod-group.scheduling.sigs.k8s.io/match-policy"
"""The match-policy annotations, in order of precedence."""
ONCE_SATISFIED = "once-satisfied"
"""The match policy under which only a group's first pods must start together."""

# Labels of pods.
GROUP = "pod-group.scheduling.sigs.k8s.io"
QUOTA, DEFAULT_QUOTA = "quota.scheduling.koordinator.sh/name", "koordinator-default-quota"
PREEMPTIBLE = "quota.scheduling.koordinator.sh/preemptible"
"""The pod label that forbids eviction if its value is "false"."""
PROTECTED = "scheduling.koordinator.sh/disable-preemptible"
"""The pod label that forbids eviction if its value is "true", without restricting quota borrowing."""

NODE_LAYER = "NodeTopologyLayer"


def read_layers(item: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Return a ClusterNetworkTopology's (layer, node label) pairs from the node upward. The label is "" if not unique."""
    listed = {each.get("topologyLayer"): each for each in (item.get("spec") or {}).get("networkTopologySpec") or ()}
    layers, layer = [(NODE_LAYER, levels.HOSTNAME)], listed.pop(NODE_LAYER, {})
    while layer := listed.pop(layer.get("parentTopologyLayer") or "", {}):
        keys = layer.get("labelKey") or []
        layers.append((layer["topologyLayer"], keys[0] if len(keys) == 1 else ""))
    return tuple(layers)


NETWORKS = watched_kinds.WatchedKind(
    "scheduling.koordinator.sh",
    "clusternetworktopologies",
    ("v1alpha1",),
    "The node label of the layer in which a gang of Koordinator has to stay.",
    affects=watched_kinds.Affects.GROUPS,
    read=read_layers,
)


class PodGroup(group_objects.PodGroup):
    """A Koordinator PodGroup (scheduling.sigs.k8s.io). It has no queue, because each pod names its own quota."""

    watch = group_objects.watch("scheduling.sigs.k8s.io/v1alpha1", KIND, "podgroups.sigs.k8s.io")
    has_queue = False

    def was_satisfied(self, members: Iterable[pods.Pod]) -> bool:
        """Return whether the group has the once-satisfied policy and a planned pod has succeeded since its creation."""
        if self.item is None:
            return False
        made = self.item["metadata"].get("creationTimestamp", "")
        policies = map(gang_specs.annotations(self.item).get, MATCH_POLICIES)
        once = next(filter(None, policies), "") == ONCE_SATISFIED
        # A pod without devices may have run before the group had its minimum.
        return once and any(pod.ungated and gang_specs.has_succeeded(pod) and pod.started >= made for pod in members)


class Koordinator(interfaces.BatchScheduler):
    """Reads Koordinator's PodGroups, labels and annotations."""

    watches, pod_group, domain = (PodGroup.watch, NETWORKS), PodGroup, "koordinator.sh"
    grouping_keys = name_keys = (GROUP, "gang.scheduling.koordinator.sh/name")
    group_keys, minimum_keys = (GROUP,), ("gang.scheduling.koordinator.sh/min-available",)
    link_key, protection_keys = LINKED_GROUPS, (PROTECTED, PREEMPTIBLE)
    known_keys = (*name_keys, *minimum_keys, *protection_keys, *MATCH_POLICIES, LINKED_GROUPS, QUOTA)
    ignored_keys = r"(node|pod)\.koordinator\.sh/.*|koordinator\.sh/(qosClass|networkQOS|eviction-.*|oom-.*)"

    def groups_linked_with_pod(self, pod: pods.Pod, objects: gang_specs.Objects) -> list[str]:
        group = batch_pod_groups.named_by(pod, objects)
        if group is None and not group_labels.counted(pod.labels, pod.annotations):
            return []
        own = group_labels.name_of(pod)
        others = listed(pod.namespace, own, notes(pod, group))
        near = {name.rpartition("/")[2] for name in others if not is_elsewhere(pod.namespace, name)}
        return sorted({own, *near}) if near and not pod.group else []

    def group_start_requirements(
        self,
        identity: observed_gangs.Identity,
        members: Sequence[pods.Pod],
        beside: Sequence[pods.Pod],
        objects: gang_specs.Objects,
    ) -> task_minimums.Needs | None:
        linked = self.groups_linked_with_pod(members[0], objects) if members else []
        return _of_linked(identity.namespace, linked, members, objects) if linked else None

    def validate_pod_group(self, group: group_objects.PodGroup) -> None:
        """Raise `BadInput` if a PodGroup is linked to a group in another namespace. Two such sets could deadlock."""
        others = listed(group.namespace, group.name, gang_specs.annotations(group.item or {}))
        if far := [name for name in others if is_elsewhere(group.namespace, name)]:
            raise bad_input.BadInput(
                f"requires the group to start together with {far[0]}, but Muster does not support gangs across "
                "namespaces",
                file=group.where,
                field=f"metadata.annotations[{LINKED_GROUPS}]",
                remedy="put these groups into one namespace, or remove the annotation",
            )

    def required_topology_level(self, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> str:
        return gathered(members, objects)[0]

    def find_queue_key_and_name(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        quota = gang_specs.labels(items[-1]).get(QUOTA)
        return QUOTA, None if quota == DEFAULT_QUOTA else quota

    def forbids_eviction(self, item: JsonObject) -> bool:
        return gang_specs.labels(item).get(PROTECTED) == "true" or self.forbids_eviction_and_borrowing(item)

    def forbids_eviction_and_borrowing(self, item: JsonObject) -> bool:
        return gang_specs.labels(item).get(PREEMPTIBLE) == "false"

    def warnings_for_ignored_keys(
        self,
        workload: observed_gangs.ObservedGang,
        sources: Sequence[group_objects.Source],
        objects: gang_specs.Objects,
    ) -> Iterator[str]:
        identity = workload.identity
        if workload.problem or not unread_keys.follows_groups(identity):
            return
        for pod in (source.pod for source in sources if not source.pod.group):
            label, group = group_labels.of(pod.labels, pod.annotations), batch_pod_groups.named_by(pod, objects)
            name = group_labels.name_of(pod) or (label.name if label else "")
            others = listed(pod.namespace, name, notes(pod, group)) if label or group else []
            if operators.of(identity).of_batch_scheduler:
                others = [name for name in others if is_elsewhere(pod.namespace, name)]
            if others:
                yield f"{LINKED_GROUPS} is not read, so {identity.where} does not wait for {others[0]}; {unread_keys.REMEDY}"

    def warnings_by_extra_honored_key(
        self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects
    ) -> Mapping[str, str]:
        level, is_all = gathered([member.pod for member in workload.members], objects)
        rest = f"in {GATHER}, Muster reads only MustGather in {level}; {unread_keys.remedy_for('segment-size')}"
        if not (level and operators.of(workload.identity).of_batch_scheduler):
            return {}
        return {GATHER: "" if is_all else rest}


def _of_linked(
    namespace: str, linked: Sequence[str], members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> task_minimums.Needs:
    """Compute the start requirements of linked groups, treating each group as a task with its own minimum."""
    minimums, awaited, beside = {}, {}, []
    own = {pod.uid for pod in members}
    for name in linked:
        inside = [pod for pod in members if group_labels.name_of(pod) == name]
        outside = [pod for pod in objects.pods_naming(namespace, name) if pod.uid not in own and not pod.finished]
        beside += outside
        podless = coscheduling.PodGroup(namespace, name, objects.get(coscheduling.KIND, namespace, name))
        group = next(iter(batch_pod_groups.all_named_by([*inside, *outside], objects)), podless)
        least = group_labels.needed(inside or outside, ()) or (group.least() if group.item else 0)
        if inside and not least:
            return task_minimums.Needs(0, group.where, is_missing=True)
        minimums[name] = least or 1
        if not least:
            awaited[name] = f"the pods of group {name}"
        elif any(not pod.place for pod in outside):
            awaited[name] = (
                f"the start of group {name}, which is another gang: it has another owner, "
                f"or lists other groups in {LINKED_GROUPS}"
            )
    placed = [group_labels.name_of(pod) for pod in beside if pod.place]
    least = sum(max(0, count - placed.count(name)) for name, count in minimums.items())
    return task_minimums.Needs(
        max(1, least), "", task_minimums.Tasks("group", minimums, group_labels.name_of, awaited), beside
    )


def notes(pod: pods.Pod, group: group_objects.PodGroup | None) -> Mapping[str, str]:
    """Return the PodGroup's annotations if they list linked groups, and the pod's annotations otherwise."""
    above = gang_specs.annotations(group.item or {}) if group is not None else {}
    return above if LINKED_GROUPS in above else pod.annotations


def listed(namespace: str, name: str, annotations: Mapping[str, str]) -> list[str]:
    """Return the sorted entries of Koordinator's linked-groups annotation, excluding the group itself."""
    written = re.findall(r'"([^"]+)"', annotations.get(LINKED_GROUPS, ""))
    return sorted(set(written) - {name, f"{namespace}/{name}"})


def is_elsewhere(namespace: str, written: str) -> bool:
    """Return whether a ``namespace/name`` entry refers to a different namespace."""
    return written.rpartition("/")[0] not in ("", namespace)


class _Rule(msgspec.Struct, rename="camel"):
    layer: str
    strategy: str = ""
    pod_count_multiple: int = 0


class _Gathering(msgspec.Struct, rename="camel"):
    gather_strategy: tuple[_Rule, ...] = ()


def gathered(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> tuple[str, bool]:
    """Return the level of the finest ``MustGather`` layer in Koordinator's annotation, and whether it is the only requirement.

    The level applies to all linked groups together. It is "" if there is none, or if a Muster or Kueue annotation sets
    a level.
    """
    groups = (batch_pod_groups.named_by(pod, objects) for pod in members)
    above = [gang_specs.annotations(group.item) for group in groups if group and group.item]
    own = [pod.annotations for pod in members]
    texts = {each[GATHER] for each in above or own if GATHER in each}
    if not texts or any(map(group_objects.has_level, (*above, *own))):
        return "", False
    try:
        rules = [rule for text in texts for rule in msgspec.json.decode(text, type=_Gathering).gather_strategy]
    except msgspec.DecodeError, RecursionError:
        return "", False
    labels = objects.projected(NETWORKS, "default") or ()  # Koordinator reads only this object
    layers = {layer: label if objects.is_level(label) else "" for layer, label in labels}
    must = {rule.layer for rule in rules if rule.strategy == "MustGather"}
    level = next((level for layer, level in layers.items() if layer in must), "")
    return level, must <= layers.keys() and all(rule.pod_count_multiple <= 1 for rule in rules)
