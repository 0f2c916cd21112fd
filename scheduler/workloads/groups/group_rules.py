"""What kube-scheduler asks of the pods that name a PodGroup, whichever owner makes them a gang.

It binds no pod of a group that breaks one of these rules. A plan for such pods would evict others for nothing.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import operators, outlines, well_known
from scheduler.workloads.groups import group_labels

Key = tuple[str, str, str]
"""Kind, namespace and name of a group."""

LENIENT = "scheduling.k8s.io/v1alpha2"
"""The PodGroups of Kubernetes 1.36, whose pods may have any priority."""


DEEPEST = 8
"""Levels that are climbed; the API has four."""


def top(pod: pods.Pod, objects: outlines.Objects) -> Key:
    """Return the topmost group of a pod that names a PodGroup, whatever the policies are."""
    key = (well_known.POD_GROUP, pod.namespace, pod.group)
    for _ in range(DEEPEST):
        parent = _spec(key, objects).get("parentCompositePodGroupName")
        if not parent:
            break
        key = (well_known.COMPOSITE_POD_GROUP, pod.namespace, parent)
    return key


def key_of(pod: pods.Pod) -> str:
    """Return the name of a pod's PodGroup, else what stands for another group with a minimum; "" for neither."""
    other = sigs(group_labels.by_label(pod))
    return pod.group or other or marked(group_labels.named(pod.labels, pod.annotations))


def sigs(name: str) -> str:
    """Return the `key_of` of a PodGroup that a `BatchScheduler.group_label` names."""
    return name and f"sigs/{name}"


def marked(name: str) -> str:
    """Return the `key_of` of a group of another scheduler; no PodGroup has a slash in its name."""
    return name and f"marked/{name}"


def beside(namespace: str, group: str, members: Iterable[pods.Pod], objects: outlines.Objects) -> list[pods.Pod]:
    """Return the living pods of a group that are of other gangs than some pods; they count for its minimum too."""
    gangs = objects.gangs_sharing(namespace, group)
    own = {pod.uid for pod in members} if gangs else set()
    return [pod for gang in gangs if own.isdisjoint(pod.uid for pod in gang) for pod in gang if not pod.finished]


def has_parent(item: JsonObject, namespace: str, objects: outlines.Objects) -> bool:
    """Return whether the group above a group exists, or none is named."""
    parent = (item.get("spec") or {}).get("parentCompositePodGroupName")
    return not parent or objects.get(well_known.COMPOSITE_POD_GROUP, namespace, parent) is not None


def priority(item: JsonObject) -> int | None:
    """Return the priority that a group gives its gang; None for one below another, whose pods have that of the topmost."""
    spec = item.get("spec") or {}
    own: int | None = spec.get("priority")
    return None if spec.get("parentCompositePodGroupName") else own


def check_alike(members: Iterable[pods.Pod], objects: outlines.Objects) -> None:
    """Check that the pods below each topmost group agree with it and with each other, if one of them has no node.

    Raises
    ------
    BadInput
    """
    below: dict[Key, list[pods.Pod]] = {}
    for pod in members:
        if pod.group and not (pod.gone or pod.deleting):
            below.setdefault(top(pod, objects), []).append(pod)
    for key, several in below.items():
        item = objects.get(*key)
        if item is not None and item.get("apiVersion") != LENIENT and not all(pod.node for pod in several):
            _check_group(f"{key[0]} {key[1]}/{key[2]}", item.get("spec") or {}, several)


def _check_group(where: str, spec: JsonObject, members: Sequence[pods.Pod]) -> None:
    first = next((pod for pod in members if pod.node), members[0])
    like_first = f"pod {first.key} of {where}"
    policy = spec.get("preemptionPolicy")
    same_class = "give the group and all its pods the same priorityClassName"
    rules = (
        ("priority", where, spec.get("priority") or 0, same_class),
        ("preemptionPolicy", where if policy else like_first, policy or _policy(first), same_class),
        ("schedulerName", like_first, first.scheduler, "give all pods of the group the same schedulerName"),
    )
    for pod in members:
        for (field, source, wanted, remedy), own in zip(
            rules, (pod.priority, _policy(pod), pod.scheduler), strict=True
        ):
            if own != wanted:
                raise bad_input.BadInput(
                    f"is {own}, but {source} has {wanted}, so kube-scheduler binds no pod of that group",
                    file=f"pod {pod.key}",
                    field=f"spec.{field}",
                    remedy=remedy,
                )


def _policy(pod: pods.Pod) -> str:
    return "PreemptLowerPriority" if pod.preempts else "Never"


def with_topology(outline: outlines.GangOutline, objects: outlines.Objects) -> outlines.GangOutline:
    """Return a gang with the level of the PodGroup that all its pods name, or all pods of one part and no others.

    Raises
    ------
    BadInput
        The group names several levels.
    """
    if operators.of(outline.identity).native:  # its outline has the levels
        return outline
    named = [_named(part) for part in outline.parts]

    def level(groups: set[str]) -> str:
        if len(groups) != 1 or "" in groups:
            return ""
        key = (well_known.POD_GROUP, outline.identity.namespace, min(groups))
        return outlines.topology(_spec(key, objects), f"{key[0]} {key[1]}/{key[2]}")

    if len(all_groups := set().union(*named)) < 2:
        required = outline.required or level(all_groups)
        return outline if required == outline.required else replace(outline, required=required)
    parts = (
        part if part.required or named.count(groups) > 1 else replace(part, required=level(groups))
        for part, groups in zip(outline.parts, named, strict=True)
    )
    return replace(outline, parts=tuple(parts))


def _named(part: outlines.RoleOutline) -> set[str]:
    """Return the PodGroups that the pods of a part name, or else its template; "" stands for none."""
    return {seat.pod.group for seat in part.seated if not seat.pod.gone} or {of_template(part.template)}


def of_template(template: JsonObject) -> str:
    """Return the PodGroup that a pod template names, "" for none."""
    return str(((template.get("spec") or {}).get("schedulingGroup") or {}).get("podGroupName") or "")


def _spec(key: Key, objects: outlines.Objects) -> JsonObject:
    return (objects.get(*key) or {}).get("spec") or {}
