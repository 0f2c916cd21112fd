"""The rules that kube-scheduler enforces for the pods of a native PodGroup, whichever owner defines their gang.

kube-scheduler binds no pod of a group that breaks a rule, so planning such pods would preempt others for nothing.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, operators, well_known
from scheduler.inputs.workloads.groups import group_labels

type Key = tuple[str, str, str]
"""Kind, namespace and name of a group."""

LENIENT = "scheduling.k8s.io/v1alpha2"
"""The PodGroup API version of Kubernetes 1.36, which allows pods of any priority in one group."""


DEEPEST = 8
"""The maximum number of parent groups to follow. The API allows four levels."""


def top(pod: pods.Pod, objects: gang_specs.Objects) -> Key:
    """Return the key of the root of the group hierarchy above a pod's PodGroup, regardless of scheduling policies."""
    key = (well_known.POD_GROUP, pod.namespace, pod.group)
    for _ in range(DEEPEST):
        parent = _spec(key, objects).get("parentCompositePodGroupName")
        if not parent:
            break
        key = (well_known.COMPOSITE_POD_GROUP, pod.namespace, parent)
    return key


def key_of(pod: pods.Pod) -> str:
    """Return the index key of a pod's group: a native PodGroup's name, a prefixed name for other schedulers, or ""."""
    other = sigs(group_labels.by_label(pod))
    return pod.group or other or marked(group_labels.named(pod.labels, pod.annotations))


def sigs(name: str) -> str:
    """Return the index key of a coscheduling PodGroup, which pods reference by label, or "" for an empty name."""
    return name and f"sigs/{name}"


def marked(name: str) -> str:
    """Return the index key of another scheduler's group, or "" for an empty name. A slash rules out clashes with PodGroups."""
    return name and f"marked/{name}"


def beside(namespace: str, group: str, members: Iterable[pods.Pod], objects: gang_specs.Objects) -> list[pods.Pod]:
    """Return a group's unfinished pods that are in other gangs than `members`. They also count toward its minimum."""
    gangs = objects.gangs_sharing(namespace, group)
    own = {pod.uid for pod in members} if gangs else set()
    return [pod for gang in gangs if own.isdisjoint(pod.uid for pod in gang) for pod in gang if not pod.finished]


def has_parent(item: JsonObject, namespace: str, objects: gang_specs.Objects) -> bool:
    """Return whether a group's parent CompositePodGroup exists. This is also true if it declares no parent."""
    parent = (item.get("spec") or {}).get("parentCompositePodGroupName")
    return not parent or objects.get(well_known.COMPOSITE_POD_GROUP, namespace, parent) is not None


def priority(item: JsonObject) -> int | None:
    """Return a group's ``spec.priority``, or None for a nested group, whose pods use the root group's priority."""
    spec = item.get("spec") or {}
    own: int | None = spec.get("priority")
    return None if spec.get("parentCompositePodGroupName") else own


def check_alike(members: Iterable[pods.Pod], objects: gang_specs.Objects) -> None:
    """Raise `BadInput` if pods differ from their root group or each other in priority, preemption policy or scheduler.

    Groups whose pods are all bound are not checked.
    """
    below: dict[Key, list[pods.Pod]] = {}
    for pod in members:
        if pod.group and not (pod.is_finished_or_abandoned or pod.deleting):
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


def with_topology(gang_spec: gang_specs.GangSpec, objects: gang_specs.Objects) -> gang_specs.GangSpec:
    """Apply a native PodGroup's topology level to the gang if all pods are in it, or to a role that has its own PodGroup.

    Raises
    ------
    BadInput
        A PodGroup has several topology constraints.
    """
    if operators.of(gang_spec.identity).is_native_group:  # the gang's spec already includes the levels
        return gang_spec
    named = [_named(part) for part in gang_spec.parts]

    def level(groups: set[str]) -> str:
        if len(groups) != 1 or "" in groups:
            return ""
        key = (well_known.POD_GROUP, gang_spec.identity.namespace, min(groups))
        return gang_specs.topology(_spec(key, objects), f"{key[0]} {key[1]}/{key[2]}")

    if len(all_groups := set().union(*named)) < 2:
        required = gang_spec.required or level(all_groups)
        return gang_spec if required == gang_spec.required else replace(gang_spec, required=required)
    parts = (
        part if part.required or named.count(groups) > 1 else replace(part, required=level(groups))
        for part, groups in zip(gang_spec.parts, named, strict=True)
    )
    return replace(gang_spec, parts=tuple(parts))


def _named(part: gang_specs.RoleSpec) -> set[str]:
    """Return the PodGroup names of a role's pods, or of its template if it has no pods. "" means no group."""
    return {indexed.pod.group for indexed in part.indexed_pods if not indexed.pod.is_finished_or_abandoned} or {
        of_template(part.template)
    }


def of_template(template: JsonObject) -> str:
    """Return the PodGroup that a pod template names, "" for none."""
    return str(((template.get("spec") or {}).get("schedulingGroup") or {}).get("podGroupName") or "")


def _spec(key: Key, objects: gang_specs.Objects) -> JsonObject:
    return (objects.get(*key) or {}).get("spec") or {}
