"""What kube-scheduler asks of the pods that name a PodGroup, whichever owner makes them a gang.

It binds no pod of a group that breaks one of these rules. A plan for such pods would evict others for nothing.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import identities, observed_gangs, outlines, well_known
from scheduler.workloads.operators import batch_pod_groups, composite_pod_groups, group_labels, linked_groups

Key = tuple[str, str, str]
"""Kind, namespace and name of a group."""

LENIENT = "scheduling.k8s.io/v1alpha2"
"""The PodGroups of Kubernetes 1.36, whose pods may have any priority."""

LOOSE = ("Pod", well_known.SIGS_POD_GROUP, well_known.MARKED_GROUP)
"""Kinds of identities that may turn out to be a part of a larger group of another scheduler."""


def top(pod: pods.Pod, objects: outlines.Objects) -> Key:
    """Return the topmost group of a pod that names a PodGroup, whatever the policies are."""
    key = (well_known.POD_GROUP, pod.namespace, pod.group)
    for _ in range(composite_pod_groups.DEEPEST):
        parent = _spec(key, objects).get("parentCompositePodGroupName")
        if not parent:
            break
        key = (well_known.COMPOSITE_POD_GROUP, pod.namespace, parent)
    return key


def gang_of(pod: pods.Pod, objects: outlines.Objects) -> observed_gangs.Identity | None:
    """Return the gang of a pod as far as its groups are known; None as `identities.of` does."""
    identity = identities.of(pod)
    if identity is not None and identity.kind == well_known.JOB and is_part(pod, objects):
        identity = identities.of(replace(pod, owner=pods.Owner()))
    loose = identity.kind in LOOSE if identity is not None else well_known.LWS_NAME not in pod.labels
    if loose and not identities.is_cleanup(pod) and (name := _marked_name(pod, objects)):
        return identities.marked(pod.namespace, name)
    return identity and composite_pod_groups.joined(identity, objects)


def _marked_name(pod: pods.Pod, objects: outlines.Objects) -> str:
    """Return the name of linked groups, or of a group that only its PodGroup tells of; "" for other pods."""
    if not key_of(pod):
        return ""
    group = batch_pod_groups.of(pod, objects)
    return linked_groups.JOINT.join(linked_groups.of(pod, objects)) or (group.name if group else "")


def key_of(pod: pods.Pod) -> str:
    """Return the name of a pod's PodGroup, else what stands for another group with a minimum; "" for neither."""
    other = sigs(pod.labels.get(well_known.SIGS_GROUP, ""))
    return pod.group or other or marked(group_labels.named(pod.labels, pod.annotations))


def sigs(name: str) -> str:
    """Return the `key_of` of a PodGroup of scheduling.x-k8s.io."""
    return name and f"sigs/{name}"


def marked(name: str) -> str:
    """Return the `key_of` of a group of another scheduler; no PodGroup has a slash in its name."""
    return name and f"marked/{name}"


def share(job: JsonObject | None) -> tuple[str, int]:
    """Return the `key_of` of the group that the template of a Job names, and how many pods the Job runs at once."""
    spec = (job or {}).get("spec") or {}
    template = spec.get("template") or {}
    group = _written(template) or marked(group_labels.named(outlines.labels(template), outlines.annotations(template)))
    return group, spec.get("parallelism", 1)


def is_part(pod: pods.Pod, objects: outlines.Objects) -> bool:
    """Return whether the pods of a pod's Job are to start only together with others."""
    if not pod.group:
        return _is_marked_part(pod, objects)
    own = objects(well_known.POD_GROUP, pod.namespace, pod.group)
    if own is None:
        return False
    parent = (own.get("spec") or {}).get("parentCompositePodGroupName")
    if parent and outlines.gang_rule(objects(well_known.COMPOSITE_POD_GROUP, pod.namespace, parent) or {}):
        return True
    group, count = share(objects(well_known.JOB, pod.namespace, pod.owner.name))
    return group == pod.group and 0 < count < (outlines.gang_rule(own).get("minCount") or 0)


def _is_marked_part(pod: pods.Pod, objects: outlines.Objects) -> bool:
    """Return whether a Job is less than its group of another scheduler needs, or does not say how many pods that is."""
    if not (own := key_of(pod)):
        return False
    if linked_groups.of(pod, objects):
        return True
    if well_known.SIGS_GROUP in pod.labels:
        return False
    group, count = share(objects(well_known.JOB, pod.namespace, pod.owner.name))
    if group != own or count <= 0:
        return False
    try:
        if group_labels.counted(pod.labels, pod.annotations):
            least = group_labels.least(pod)
            return least is None or count < least
        above = batch_pod_groups.of(pod, objects)
        return above is not None and (count < above.least() or sum(map(bool, above.tasks().values())) > 1)
    except ValueError:
        return False  # the Job is refused for it


def beside(namespace: str, group: str, members: Iterable[pods.Pod], objects: outlines.Objects) -> list[pods.Pod]:
    """Return the living pods of a group that are of other gangs than some pods; they count for its minimum too."""
    gangs = (objects(well_known.SHARED_GROUP, namespace, group) or {}).get("gangs") or ()
    own = {pod.uid for pod in members} if gangs else set()
    return [pod for gang in gangs if own.isdisjoint(pod.uid for pod in gang) for pod in gang if not pod.finished]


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
        item = objects(*key)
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
    if outline.identity.kind in (well_known.POD_GROUP, well_known.COMPOSITE_POD_GROUP):  # their readers know the levels
        return outline
    named = [_named(part) for part in outline.parts]

    def level(groups: set[str]) -> str:
        if len(groups) != 1 or "" in groups:
            return ""
        key = (well_known.POD_GROUP, outline.identity.namespace, min(groups))
        return outlines.topology(_spec(key, objects), f"{key[0]} {key[1]}/{key[2]}")

    if len(all_groups := set().union(*named)) < 2:
        return outline if outline.required else replace(outline, required=level(all_groups))
    parts = (
        part if part.required or named.count(groups) > 1 else replace(part, required=level(groups))
        for part, groups in zip(outline.parts, named, strict=True)
    )
    return replace(outline, parts=tuple(parts))


def _named(part: outlines.RoleOutline) -> set[str]:
    """Return the PodGroups that the pods of a part name, or else its template; "" stands for none."""
    return {seat.pod.group for seat in part.seated if not seat.pod.gone} or {_written(part.template)}


def _written(template: JsonObject) -> str:
    return str(((template.get("spec") or {}).get("schedulingGroup") or {}).get("podGroupName") or "")


def _spec(key: Key, objects: outlines.Objects) -> JsonObject:
    return (objects(*key) or {}).get("spec") or {}
