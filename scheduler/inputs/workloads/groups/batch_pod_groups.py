"""Derives tenant, priority and preemption protection from other schedulers' PodGroups, labels and annotations.

If the cluster does not serve a PodGroup kind, or Muster may not watch it, references to it do not form a gang.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import orjson

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import annotations, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, operators
from scheduler.inputs.workloads.groups import group_labels, group_objects


def of(pod: pods.Pod, objects: gang_specs.Objects) -> group_objects.PodGroup | None:
    """Return the PodGroup that a pod references through one of the `BatchScheduler.group_keys`.

    Return None if there is no such reference or the kind is not watched. For a missing object, the result's `item` is
    None.
    """
    label = group_labels.of(pod.labels, pod.annotations)
    kind = operators.registry().groups_by_key.get(label.key) if label is not None and not label.counted else None
    if label is None or kind is None or pod.group or group_labels.by_label(pod):
        return None
    item = objects.get(kind.watch.kind, pod.namespace, label.name)
    return (
        kind(pod.namespace, label.name, item, objects) if item is not None or objects.is_watched(kind.watch) else None
    )


def named_by(pod: pods.Pod, objects: gang_specs.Objects) -> group_objects.PodGroup | None:
    """Return the other scheduler's PodGroup that a pod references by any supported label or annotation, or None."""
    for label, kind in operators.registry().groups_by_label.items():
        if name := pod.labels.get(label):
            return kind(pod.namespace, name, objects.get(kind.watch.kind, pod.namespace, name))
    return of(pod, objects)


def all_named_by(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> list[group_objects.PodGroup]:
    """Return the distinct PodGroups of other schedulers that the pods reference, sorted by name."""
    one_of_each = {group_labels.name_of(pod): pod for pod in members}
    return [group for _, pod in sorted(one_of_each.items()) if (group := named_by(pod, objects))]


def linked(pod: pods.Pod, objects: gang_specs.Objects) -> list[str]:
    """Return the names of all groups that must start together with a pod's group, including it, or [] if it is unlinked."""
    return next(
        filter(None, (each.groups_linked_with_pod(pod, objects) for each in operators.registry().schedulers)), []
    )


def check(group: group_objects.PodGroup) -> None:
    """Raise `BadInput` for a PodGroup that could never start."""
    for scheduler in operators.registry().schedulers:
        scheduler.validate_pod_group(group)


def closed_queue(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> str:
    """Describe a queue that the pods' PodGroups use and that is not open, or return "" if there is none."""
    groups = (of(pod, objects) for pod in members)
    return next(filter(None, (group.closed_queue() for group in groups if group and group.item)), "")


def terms(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> dict[str, str]:
    """Return, by pod UID, the `names.PLANNED_GROUP` annotation that preserves the PodGroup's settings after its deletion.

    A value that a pod inherited by being copied from another pod is overwritten.
    """
    pairs = zip(members, _last_known(members, objects), strict=True)
    return {pod.uid: text for pod, group in pairs if (text := _terms(pod, group))}


def outdated(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> Iterator[tuple[pods.Pod, str]]:
    """Yield (pod, new annotation value) for ungated pods whose saved PodGroup settings no longer match the PodGroup."""
    for pod in members:
        group = of(pod, objects) if pod.ungated and not (pod.is_finished_or_abandoned or pod.deleting) else None
        if group and group.item and (text := _terms(pod, group)) != pod.annotations.get(names.PLANNED_GROUP, ""):
            yield pod, text


def _terms(pod: pods.Pod, group: group_objects.PodGroup | None) -> str:
    kept = _lasting({**group.item["metadata"], "spec": group.spec}, group) if group and group.item else {}
    return orjson.dumps(kept).decode() if kept or names.PLANNED_GROUP in pod.annotations else ""


def _lasting(parts: JsonObject, group: group_objects.PodGroup) -> JsonDict:
    """Extract the ``spec``, ``labels`` and ``annotations`` entries that still apply after a PodGroup is deleted."""
    kept: JsonDict = {}
    protecting = (key for each in operators.registry().schedulers for key in each.protection_keys)
    lasting = (names.TENANT, names.PREEMPTIBLE, *protecting)
    for part, keys in (("spec", group.lasting_fields), ("labels", lasting), ("annotations", lasting)):
        if isinstance(entries := parts.get(part), Mapping):
            kept[part] = {key: entries[key] for key in keys if isinstance(entries.get(key), str)}
    return {part: entries for part, entries in kept.items() if entries}


def _kept_by(pod: pods.Pod, objects: gang_specs.Objects) -> group_objects.PodGroup | None:
    """Reconstruct a pod's deleted PodGroup from its annotation. Return None if the group exists or nothing valid was saved."""
    group = of(pod, objects) if names.PLANNED_GROUP in pod.annotations and pod.ungated else None
    if group is None or group.item is not None:
        return None
    try:
        parts = orjson.loads(pod.annotations[names.PLANNED_GROUP])
    except ValueError:
        return None
    kept = _lasting(parts, group) if isinstance(parts, Mapping) else {}
    return replace(group, item={"spec": kept.pop("spec", {}), "metadata": kept}) if kept else None


def _last_known(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> list[group_objects.PodGroup | None]:
    """Return each pod's PodGroup. A deleted group is reconstructed from the annotation of its newest pod."""
    orphans = {(pod.created, pod.name): remembered for pod in members if (remembered := _kept_by(pod, objects))}
    kept = {remembered.name: remembered for _, remembered in sorted(orphans.items())}
    return [group and kept.get(group.name, group) for group in (of(pod, objects) for pod in members)]


def tenant(members: Iterable[pods.Pod], objects: gang_specs.Objects, owner: JsonObject | None = None) -> str:
    """Return the tenant named by the pods' PodGroups, or else by their queue labels. Return "" unless there is exactly one."""
    named, members = set(), list(members)
    for pod, group in zip(members, _last_known(members, objects), strict=True):
        if group and group.item and (group.has_queue or group.tenant(objects)):
            named.add(group.tenant(objects))
        else:
            queues = group_labels.queues(group_labels.carriers(pod, objects, owner)).values()
            named.update(filter(objects.has_quota, queues))
    return named.pop() if len(named) == 1 else ""


def priority(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> int | None:
    """Return the lowest priority among the pods, with a PodGroup's PriorityClass overriding its pods' own.

    Return None if no PodGroup has a PriorityClass.
    """
    classes = [_priority_class(pod, objects) for pod in members]
    if not any(classes):
        return None
    pairs = zip(members, classes, strict=True)
    return min(own["value"] if own else pod.priority for pod, own in pairs)


def preempts(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether the pods may preempt: none of their PodGroups has a PriorityClass with ``preemptionPolicy: Never``."""
    return all((_priority_class(pod, objects) or {}).get("preemptionPolicy") != "Never" for pod in members)


def preempts_only_to_minimum(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether any of the pods is in a PodGroup that may preempt or reclaim only to reach its minimum."""
    return any((group := of(pod, objects)) and group.preempts_only_to_minimum for pod in members)


def cooldown_ends(members: Iterable[pods.Pod]) -> float:
    """Return the Unix time until which recently started pods are protected from preemption, or 0 without a cooldown."""
    running = (pod for pod in members if pod.phase == "Running" and pod.started and not pod.deleting)
    periods = ((pod, each.preemption_cooldown_s(pod)) for pod in running for each in operators.registry().schedulers)
    return max((timestamps.seconds(pod.started) + period_s for pod, period_s in periods if period_s > 0), default=0.0)


def evicts_from(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> float:
    """Return the Unix time from which the pods may preempt others, or 0 if they have no preemption delay.

    The delay counts from the oldest pod's creation, so it survives a scheduler restart and starts again after an
    eviction.
    """
    living = (pod for pod in members if pod.created and not (pod.is_finished_or_abandoned or pod.deleting))
    first = min(living, key=lambda pod: pod.created, default=None)
    if first is None:
        return 0.0
    delay_s = max(each.preemption_delay_s(first, objects) for each in operators.registry().schedulers)
    return timestamps.seconds(first.created) + delay_s if delay_s else 0.0


def grace_s(members: Iterable[pods.Pod], objects: gang_specs.Objects, owner: JsonObject | None = None) -> float:
    """Return the grace period in seconds before a gang that has lost pods may be evicted. Infinity means never."""
    members = list(members)
    return max(each.incomplete_gang_grace_period_s(members, objects, owner) for each in operators.registry().schedulers)


def protects(pod: pods.Pod, objects: gang_specs.Objects = gang_specs.NOTHING, owner: JsonObject | None = None) -> bool:
    """Return whether another scheduler's setting on a pod, its owner or its PodGroup forbids evicting the pod.

    Muster's own `names.PREEMPTIBLE` annotation takes precedence.
    """
    if (remembered := _kept_by(pod, objects)) and annotations.is_preemption_forbidden(
        gang_specs.annotations(remembered.item or {})
    ):
        return True  # an existing PodGroup's annotation is read like any owner's
    return _is_forbidden(pod, objects, owner, group_labels.protects)


def guarantees(pod: pods.Pod, objects: gang_specs.Objects, owner: JsonObject | None = None) -> bool:
    """Return whether a pod is marked non-preemptible in a way that also forbids it to borrow quota."""
    return _is_forbidden(pod, objects, owner, group_labels.guarantees)


def _is_forbidden(
    pod: pods.Pod, objects: gang_specs.Objects, owner: JsonObject | None, forbids: Callable[[JsonObject], bool]
) -> bool:
    group = _kept_by(pod, objects) or of(pod, objects)
    items = [*group_labels.carriers(pod, objects, owner), (group and group.item) or {}]
    if any(gang_specs.annotations(item).get(names.PREEMPTIBLE) == "true" for item in items):
        return False
    return any(map(forbids, items)) or (group is not None and group.is_protected)


def _priority_class(pod: pods.Pod, objects: gang_specs.Objects) -> JsonObject | None:
    group = of(pod, objects)
    return group.priority_class(objects) if group else None


def kept_priorities(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> Iterator[int]:
    """Yield the priorities of deleted PodGroups, as saved in the annotations of placed pods.

    Anyone who can edit a pod can forge them. They are therefore only used to protect a gang from eviction, which its
    own annotation could do too.
    """
    for pod in members:
        if (remembered := _kept_by(pod, objects)) and (kept := remembered.priority_class(objects)):
            yield kept["value"]


def read_class(item: dict[str, Any]) -> JsonDict:
    """Extract the value and preemption policy of a PriorityClass."""
    return {"value": int(item.get("value") or 0), "preemptionPolicy": item.get("preemptionPolicy")}
