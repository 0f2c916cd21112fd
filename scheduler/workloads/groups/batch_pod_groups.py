"""What holds for pods by the PodGroups, labels and annotations of other schedulers: tenant, priority and protection.

Where the cluster does not serve such a kind, or Muster may not watch it, the key makes no gang.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import orjson

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import operators, outlines
from scheduler.workloads.groups import group_labels, group_objects


def of(pod: pods.Pod, objects: outlines.Objects) -> group_objects.PodGroup | None:
    """Return the PodGroup that a pod names by a `BatchScheduler.group_keys`; None if that kind is not watched."""
    label = group_labels.of(pod.labels, pod.annotations)
    kind = operators.registry().groups_by_key.get(label.key) if label is not None and not label.counted else None
    if label is None or kind is None or pod.group or group_labels.by_label(pod):
        return None
    item = objects.get(kind.watch.kind, pod.namespace, label.name)
    return (
        kind(pod.namespace, label.name, item, objects) if item is not None or objects.is_watched(kind.watch) else None
    )


def named_by(pod: pods.Pod, objects: outlines.Objects) -> group_objects.PodGroup | None:
    """Return the PodGroup that has the minimum of a pod's group, by any key; None where there is none to read."""
    for label, kind in operators.registry().groups_by_label.items():
        if name := pod.labels.get(label):
            return kind(pod.namespace, name, objects.get(kind.watch.kind, pod.namespace, name))
    return of(pod, objects)


def all_named_by(members: Sequence[pods.Pod], objects: outlines.Objects) -> list[group_objects.PodGroup]:
    """Return those of some pods, by name."""
    one_of_each = {group_labels.name_of(pod): pod for pod in members}
    return [group for _, pod in sorted(one_of_each.items()) if (group := named_by(pod, objects))]


def linked(pod: pods.Pod, objects: outlines.Objects) -> list[str]:
    """Return the groups that start together with a pod's, its own too; empty if that is only one."""
    return next(filter(None, (each.linked(pod, objects) for each in operators.registry().schedulers)), [])


def check(group: group_objects.PodGroup) -> None:
    """Raise `BadInput` for a PodGroup that could never start."""
    for scheduler in operators.registry().schedulers:
        scheduler.check(group)


def closed_queue(members: Iterable[pods.Pod], objects: outlines.Objects) -> str:
    """Say for which closed queue some pods wait; "" for none."""
    groups = (of(pod, objects) for pod in members)
    return next(filter(None, (group.closed_queue() for group in groups if group and group.item)), "")


def terms(members: Sequence[pods.Pod], objects: outlines.Objects) -> dict[str, str]:
    """Return by UID what pods have to keep of their PodGroups; the copy of a pod loses what its original has kept."""
    pairs = zip(members, _last_known(members, objects), strict=True)
    return {pod.uid: text for pod, group in pairs if (text := _terms(pod, group))}


def outdated(members: Iterable[pods.Pod], objects: outlines.Objects) -> Iterator[tuple[pods.Pod, str]]:
    """Yield the released pods that have not kept what their PodGroup says now, each with its new terms."""
    for pod in members:
        group = of(pod, objects) if pod.released and not (pod.gone or pod.deleting) else None
        if group and group.item and (text := _terms(pod, group)) != pod.annotations.get(names.PLANNED_GROUP, ""):
            yield pod, text


def _terms(pod: pods.Pod, group: group_objects.PodGroup | None) -> str:
    kept = _lasting({**group.item["metadata"], "spec": group.spec}, group) if group and group.item else {}
    return orjson.dumps(kept).decode() if kept or names.PLANNED_GROUP in pod.annotations else ""


def _lasting(parts: JsonObject, group: group_objects.PodGroup) -> JsonDict:
    """Return the entries of ``spec``, ``labels`` and ``annotations`` that outlast a PodGroup."""
    kept: JsonDict = {}
    protecting = (key for each in operators.registry().schedulers for key in each.protection_keys)
    lasting = (names.TENANT, names.PREEMPTIBLE, *protecting)
    for part, keys in (("spec", group.lasting_fields), ("labels", lasting), ("annotations", lasting)):
        if isinstance(entries := parts.get(part), Mapping):
            kept[part] = {key: entries[key] for key in keys if isinstance(entries.get(key), str)}
    return {part: entries for part, entries in kept.items() if entries}


def _kept_by(pod: pods.Pod, objects: outlines.Objects) -> group_objects.PodGroup | None:
    """Return the deleted PodGroup of a pod as that has kept it; None for one that exists, and without terms that can be read."""
    group = of(pod, objects) if names.PLANNED_GROUP in pod.annotations and pod.released else None
    if group is None or group.item is not None:
        return None
    try:
        parts = orjson.loads(pod.annotations[names.PLANNED_GROUP])
    except ValueError:
        return None
    kept = _lasting(parts, group) if isinstance(parts, Mapping) else {}
    return replace(group, item={"spec": kept.pop("spec", {}), "metadata": kept}) if kept else None


def _last_known(members: Sequence[pods.Pod], objects: outlines.Objects) -> list[group_objects.PodGroup | None]:
    """Return the PodGroup of each pod; one that is gone is as the newest of its pods has kept it."""
    orphans = {(pod.created, pod.name): gone for pod in members if (gone := _kept_by(pod, objects))}
    kept = {gone.name: gone for _, gone in sorted(orphans.items())}
    return [group and kept.get(group.name, group) for group in (of(pod, objects) for pod in members)]


def tenant(members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None = None) -> str:
    """Return the tenant on which the PodGroups of some pods agree, or the queues of those without one; "" for none."""
    named, members = set(), list(members)
    for pod, group in zip(members, _last_known(members, objects), strict=True):
        if group and group.item and (group.has_queue or group.tenant(objects)):
            named.add(group.tenant(objects))
        else:
            queues = group_labels.queues(group_labels.carriers(pod, objects, owner)).values()
            named.update(filter(objects.has_quota, queues))
    return named.pop() if len(named) == 1 else ""


def priority(members: Sequence[pods.Pod], objects: outlines.Objects) -> int | None:
    """Return the least priority of some pods, each with that of its PodGroup if it has one; None if no PodGroup has."""
    classes = [_priority_class(pod, objects) for pod in members]
    pairs = zip(members, classes, strict=True)
    return min(own["value"] if own else pod.priority for pod, own in pairs) if any(classes) else None


def preempts(members: Iterable[pods.Pod], objects: outlines.Objects) -> bool:
    """Return whether the classes of the PodGroups of some pods let others be evicted for them."""
    return all((_priority_class(pod, objects) or {}).get("preemptionPolicy") != "Never" for pod in members)


def preempts_only_to_minimum(members: Iterable[pods.Pod], objects: outlines.Objects) -> bool:
    """Return whether some pods name a PodGroup that preempts and reclaims only until it has its minimum."""
    return any((group := of(pod, objects)) and group.preempts_only_to_minimum for pod in members)


def cooldown_ends(members: Iterable[pods.Pod]) -> float:
    """Return the time of the wall clock until which some pods that have just started are not preempted; 0 for none."""
    running = (pod for pod in members if pod.phase == "Running" and pod.started and not pod.deleting)
    periods = ((pod, each.cooldown_s(pod)) for pod in running for each in operators.registry().schedulers)
    return max((timestamps.seconds(pod.started) + period_s for pod, period_s in periods if period_s > 0), default=0.0)


def evicts_from(members: Iterable[pods.Pod], objects: outlines.Objects) -> float:
    """Return the time of the wall clock at which the preemption delay of some pods ends; 0 where they have none.

    It counts from the oldest pod. So it outlasts a restart of the scheduler, and begins again after an eviction.
    """
    living = (pod for pod in members if pod.created and not (pod.gone or pod.deleting))
    first = min(living, key=lambda pod: pod.created, default=None)
    if first is None:
        return 0.0
    delay_s = max(each.preemption_delay_s(first, objects) for each in operators.registry().schedulers)
    return timestamps.seconds(first.created) + delay_s if delay_s else 0.0


def grace_s(members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None = None) -> float:
    """Return for how long the gang of some pods may not be evicted because it has lost pods; infinite for good."""
    members = list(members)
    return max(each.grace_s(members, objects, owner) for each in operators.registry().schedulers)


def protects(pod: pods.Pod, objects: outlines.Objects = outlines.NOTHING, owner: JsonObject | None = None) -> bool:
    """Return whether a pod, an owner or its PodGroup forbids its eviction in another scheduler's words; Muster's come first."""
    if (gone := _kept_by(pod, objects)) and outlines.annotations(gone.item or {}).get(names.PREEMPTIBLE) == "false":
        return True  # while the PodGroup exists, this is read as on any owner
    return _is_forbidden(pod, objects, owner, group_labels.protects)


def guarantees(pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None = None) -> bool:
    """Return whether a pod is protected in a way that also forbids it to borrow quota."""
    return _is_forbidden(pod, objects, owner, group_labels.guarantees)


def _is_forbidden(
    pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None, forbids: Callable[[JsonObject], bool]
) -> bool:
    group = _kept_by(pod, objects) or of(pod, objects)
    items = [*group_labels.carriers(pod, objects, owner), (group and group.item) or {}]
    if any(outlines.annotations(item).get(names.PREEMPTIBLE) == "true" for item in items):
        return False
    return any(map(forbids, items)) or (group is not None and group.is_protected)


def _priority_class(pod: pods.Pod, objects: outlines.Objects) -> JsonObject | None:
    group = of(pod, objects)
    return group.priority_class(objects) if group else None


def kept_priorities(members: Iterable[pods.Pod], objects: outlines.Objects) -> Iterator[int]:
    """Yield the priorities that placed pods have kept of deleted PodGroups.

    Whoever may write a pod can forge them. So they only shield a gang from eviction, as its own annotation could.
    """
    for pod in members:
        if (gone := _kept_by(pod, objects)) and (kept := gone.priority_class(objects)):
            yield kept["value"]


def read_class(item: dict[str, Any]) -> JsonDict:
    """Project a PriorityClass to what it gives a gang."""
    return {"value": int(item.get("value") or 0), "preemptionPolicy": item.get("preemptionPolicy")}
