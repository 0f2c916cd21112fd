"""Pods that name their group in the way of another scheduler: they are one gang where they or a PodGroup say its minimum.

Other marks refuse no pod. Operators and Spark write them whatever the scheduler is, also on workloads that need no others.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import annotations, names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, outlines, recreated_owners, well_known
from scheduler.workloads.operators import (
    batch_pod_groups,
    group_labels,
    group_rules,
    linked_groups,
    pod_groups,
    task_minimums,
)

OWN_GANGS = ("Pod", well_known.JOB, well_known.JOBSET, well_known.LWS)
"""Kinds of gangs that are made without regard to such a group."""

REMEDY = f"for one gang, annotate all its pods with {names.GANG_NAME} and {names.GANG_SIZE}"

INSTEAD = f"it goes by the pods' tenant, their priorityClassName and the annotations {names.PREFIX}*"

QUEUE = "spec.queue"

MIN_GPUS = "nvidia.com/gpu"
"""Operators count the GPUs in ``minResources`` under this name, also those that pods claim."""

QUEUE_REMEDY = f"for a queue's quota, name it as a tenant in --quotas, and no other in the label {names.TENANT}"

LEVEL_REMEDY = f"for a topology, name a node label in the annotation {names.REQUIRED_LEVEL} or {names.PREFERRED_LEVEL}"

TIER_REMEDY = (
    "a networkTopology holds with the mode hard, and a number only if the HyperNodes of its tier have one tierName"
    " that is a level (--level-labels), and no lower tier has several"
)

UNREAD_TERMS = {
    **dict.fromkeys(
        ("sla-waiting-time", "volcano.sh/sla-waiting-time"),
        "for an earlier start, name a higher priorityClassName; --patience-s limits for how long any gang is overtaken",
    ),
    **dict.fromkeys(
        ("volcano.sh/jdb-min-available", "volcano.sh/jdb-max-unavailable"),
        f"to keep pods running, write a PodDisruptionBudget or {names.MIN_MEMBER}",
    ),
}
"""Volcano's annotations for how long a gang waits and how much of it leaves, each with what Muster has in its place."""

PRIORITY = "spec.priorityClassName"

PRIORITY_REMEDY = (
    f"for a priority, name a PriorityClass that exists and does not begin with {batch_pod_groups.SYSTEM_CLASSES}"
)


@dataclass(frozen=True, slots=True)
class Needs:
    """What a group needs to start.

    Attributes
    ----------
    least : int
        Pods of its gang; 0 while that is not known.
    awaited : str
        What would tell it then.
    beside : Sequence of Pod
        Pods of the group that are of other gangs.
    """

    least: int
    awaited: str = ""
    tasks: task_minimums.Tasks | None = None
    beside: Sequence[pods.Pod] = ()


def read(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline the gang of the pods that exist, from their minimum on, as that of a PodGroup."""
    groups = _pod_groups(members, objects)
    only = groups[0] if len(groups) == 1 and linked_groups.JOINT not in identity.owner else None
    where = only.where if only else f"group {identity.namespace}/{identity.owner}"
    members = recreated_owners.without_former(members, only.item if only else None)
    living = [pod for pod in members if not pod.gone]
    needs = _needs(identity, members, objects)
    if living and not any(pod.released for pod in living):
        for group in groups:
            pod_groups.check_links(group)
        if not needs.least:
            raise outlines.NotYet(needs.awaited)
    edited = any(group.item["metadata"].get("generation") != 1 for group in groups if group.item)
    said = {(linked_groups.name_of(pod), least) for pod in living if (least := group_labels.least(pod)) is not None}
    edited |= len(said) > len(dict(said))
    members, least, tasks = task_minimums.settled(members, needs.least, needs.tasks)
    if only and only.was_satisfied(members):
        whole = pod_groups.rest(identity, members, where, least, done=least)
    else:
        whole = pod_groups.grown(identity, members, where, least or 1, edited=edited)
    whole = task_minimums.applied(whole, tasks, needs.beside)
    gathered, _ = linked_groups.gathered(living, objects)
    if only and only.item:
        owner = outlines.owner_of(only.item, batch_pod_groups.VERSIONS[only.kind], "PodGroup")
        living = [pod for pod in members if not pod.gone]
        whole = _with_neighbours(whole, only.neighbours(living))
        return (replace(whole, owner=owner, item=only.item, required=only.required(living) or gathered),)
    return (replace(whole, owner=pod_groups.eldest(members), item=described(members, objects), required=gathered),)


def _with_neighbours(whole: outlines.GangOutline, near: Mapping[str, outlines.Neighbours]) -> outlines.GangOutline:
    """Return a gang whose pods know with which others they share a domain; `near` is by UID."""
    if not near:
        return whole
    [part] = whole.parts
    seated = tuple(replace(seat, neighbours=near.get(seat.pod.uid)) for seat in part.seated)
    return replace(whole, parts=(replace(part, seated=seated),))


def described(members: Sequence[pods.Pod], objects: outlines.Objects) -> JsonObject:
    """Return the labels and annotations of the PodGroups of some pods, as those of one object.

    Raises
    ------
    BadInput
        Linked PodGroups ask Muster for different things.
    """
    merged: dict[str, dict[str, str]] = {"labels": {}, "annotations": {}}
    for group in _pod_groups(members, objects):
        for kind, entries in merged.items():
            for key, value in ((group.item or {}).get("metadata", {}).get(kind) or {}).items():
                if entries.setdefault(key, value) != value and key in (*annotations.READ, names.TENANT):
                    raise bad_input.BadInput(
                        f"is {value}, but a linked PodGroup has {entries[key]}, and they are one gang",
                        file=group.where,
                        field=f"metadata.{kind}[{key}]",
                        remedy=f"write one value, or write it on the pods and give each group a {names.ROLE}",
                    )
    return {"metadata": merged} if any(merged.values()) else {}


def lacking(identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
    """Return by how many pods a group of any kind is below its minimum; 0 for other gangs, and where it can't be read."""
    if identity.kind != well_known.MARKED_GROUP:
        return pod_groups.lacking(identity, members, objects)
    try:
        needs = _needs(identity, members, objects)
    except ValueError:
        return 0
    members = recreated_owners.without_former(members)
    groups = _pod_groups(members, objects) if linked_groups.JOINT not in identity.owner else []
    if any(group.was_satisfied(members) for group in groups):
        return 0
    in_all = needs.least and pod_groups.below(needs.least, members)
    return max(in_all, task_minimums.lacking(needs.tasks, members, needs.beside))


def _pod_groups(members: Sequence[pods.Pod], objects: outlines.Objects) -> list[batch_pod_groups.Group]:
    """Return the PodGroups that some pods name, by name."""
    one_of_each = {linked_groups.name_of(pod): pod for pod in members}
    return [group for _, pod in sorted(one_of_each.items()) if (group := linked_groups.pod_group(pod, objects))]


def _needs(identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> Needs:
    linked = linked_groups.of(members[0], objects) if members else []
    if linked:
        return _of_linked(identity.namespace, linked, members, objects)
    beside = group_rules.beside(identity.namespace, group_rules.marked(identity.owner), members, objects)
    if not (groups := _pod_groups(members, objects)):
        awaited = f"a pod of group {identity.namespace}/{identity.owner} with the annotation {names.TASK_GROUPS}"
        least = group_labels.needed(members, beside) or 0
        return Needs(least, awaited, _task_groups([*members, *beside], least), beside)
    [group, *_] = groups
    if group.item is None:
        return Needs(0, group.where)
    placed = sum(bool(pod.place) for pod in beside)
    if root := group.subgroups():
        chosen = task_minimums.of_subgroups(root, group.task_of, members, beside)
        return Needs(max(1, chosen.least - placed), tasks=chosen, beside=beside)
    if group.policies():
        chosen = task_minimums.of_policies(group, members, beside)
        return Needs(max(1, max(group.least(), chosen.least) - placed), tasks=chosen, beside=beside)
    noun, minimums = "subgroup" if group.kind == well_known.KAI_POD_GROUP else "task", group.tasks()
    tasks = task_minimums.Tasks(noun, minimums, group.task_of, plain=True) if minimums else None
    return Needs(max(1, group.least() - placed), tasks=tasks, beside=beside)


def _task_groups(members: Sequence[pods.Pod], least: int) -> task_minimums.Tasks | None:
    """Return the task groups of YuniKorn if there are several; once a gang has started, only within its minimum."""
    minimums, named = _listed(members), set(map(_task_group, members)) - {""}
    # YuniKorn starts a pod of a task group that is not listed as any other pod: those that are listed may never come.
    if len({*minimums, *named}) < 2 or (named and named.isdisjoint(minimums)):
        return None
    if sum(minimums.values()) > least and any(pod.released for pod in members if not pod.gone):
        minimums = dict.fromkeys(minimums, 0)
    return task_minimums.Tasks("task group", minimums, _task_group, plain=True)


def _listed(members: Sequence[pods.Pod]) -> dict[str, int]:
    """Return the largest minimum that some pods list for each task group."""
    minimums: dict[str, int] = {}
    for pod in members:
        for name, count in group_labels.task_groups(pod).items() if not pod.finished or pod.ended else ():
            minimums[name] = max(count, minimums.get(name, 0))
    return minimums


def _unlisted(members: Sequence[pods.Pod]) -> Iterator[str]:
    """Yield a sentence if pods name task groups that none of them lists; a driver of Spark may list more than counts."""
    if any(pod.claims and pod.labels.get(well_known.SPARK_ROLE) == "driver" for pod in members):
        return
    try:
        listed = _listed(members)
    except ValueError:
        return  # the gang is refused for it
    if listed and (others := sorted(set(map(_task_group, members)) - {"", *listed})):
        yield (
            f"{names.TASK_GROUP} is {others[0]}, but {names.TASK_GROUPS} lists only {', '.join(sorted(listed))}; "
            "such pods count for no task group's minimum: write the same name in both"
        )


def _task_group(pod: pods.Pod) -> str:
    return pod.annotations.get(names.TASK_GROUP, "")


def _of_linked(namespace: str, linked: Sequence[str], members: Sequence[pods.Pod], objects: outlines.Objects) -> Needs:
    """Return the needs of linked groups, each of which is a task."""
    minimums, awaited, beside = {}, {}, []
    own = {pod.uid for pod in members}
    for name in linked:
        inside = [pod for pod in members if linked_groups.name_of(pod) == name]
        outside = [pod for pod in _named(namespace, name, objects) if pod.uid not in own and not pod.finished]
        beside += outside
        [group, *_] = *_pod_groups([*inside, *outside], objects), linked_groups.sigs(namespace, name, objects)
        least = group_labels.needed(inside or outside, ()) or (group.least() if group.item else 0)
        if inside and not least:
            return Needs(0, group.where)
        minimums[name] = least or 1
        if not least:
            awaited[name] = f"the pods of group {name}"
        elif any(not pod.place for pod in outside):
            awaited[name] = (
                f"the start of group {name}, which is another gang: it has another owner, "
                f"or lists other groups in {well_known.LINKED_GROUPS}"
            )
    placed = [linked_groups.name_of(pod) for pod in beside if pod.place]
    least = sum(max(0, count - placed.count(name)) for name, count in minimums.items())
    return Needs(max(1, least), "", task_minimums.Tasks("group", minimums, linked_groups.name_of, awaited), beside)


def _named(namespace: str, name: str, objects: outlines.Objects) -> Sequence[pods.Pod]:
    several: Sequence[pods.Pod] = (objects(well_known.NAMED_GROUP, namespace, name) or {}).get("pods") or ()
    return several


def unread(workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> Iterator[str]:
    """Yield a sentence for each mark by which a gang may be only a part of what is to start together.

    So it does for the fields of its PodGroup that have no effect.
    """
    identity, members = workload.identity, [member.pod for member in workload.members]
    yield from sorted({text for pod in members for text in _unread_wishes(workload, pod, objects)})
    yield from sorted({text for pod in members for text in _unread_terms(workload, pod, objects)})
    if identity.kind not in (*OWN_GANGS, well_known.MARKED_GROUP, well_known.SIGS_POD_GROUP):
        return
    if differing := disagreement(workload, objects):
        yield differing
    yield from _unlisted(members) if identity.kind == well_known.MARKED_GROUP else ()
    for each in _pod_groups(members, objects):
        yield from _unread_fields(workload, each, objects)
    size = len(members) + workload.missing
    for pod in (pod for pod in members if not pod.group):
        mark, group = group_labels.of(pod.labels, pod.annotations), linked_groups.pod_group(pod, objects)
        if mark is None and group is None:
            continue
        name = linked_groups.name_of(pod) or (mark.name if mark else "")
        others = linked_groups.listed(pod.namespace, name, linked_groups.notes(pod, group))
        if identity.kind == well_known.MARKED_GROUP:
            others = [name for name in others if linked_groups.is_elsewhere(pod.namespace, name)]
        if others and not workload.problem:
            yield f"{well_known.LINKED_GROUPS} is not read, so {identity.where} does not wait for {others[0]}; {REMEDY}"
        if mark is not None and group is None and not (mark.counted or _is_whole(identity, size, pod, mark)):
            so = "this pod starts alone" if identity.kind == "Pod" else f"{identity.where} waits for no other pods"
            yield f"{mark.key} makes no gang for Muster, so {so}; {REMEDY}"


def _unread_wishes(workload: observed_gangs.ObservedGang, pod: pods.Pod, objects: outlines.Objects) -> Iterator[str]:
    """Yield what has no effect of all that a pod and its owners ask for without a PodGroup of Volcano or KAI."""
    group = batch_pod_groups.of(pod, objects)
    if workload.gang is None or (group and group.has_queue):
        return
    items = group_labels.carriers(pod, objects)
    for key, queue in group_labels.queues(items).items():
        if queue != workload.gang.tenant:
            yield f"{key} has no effect: the tenant is {workload.gang.tenant}, not {queue}; {QUEUE_REMEDY}"
    name = group_labels.value(items, well_known.KAI_PRIORITY)
    named = objects(well_known.PRIORITY_CLASS, "", name) if name else None
    of_kai = name and (named or group_labels.value(items, well_known.KAI_QUEUE))  # the label has no prefix
    if of_kai and (named or {}).get("value") != workload.gang.priority:
        yield f"the label {well_known.KAI_PRIORITY} is not read; for a priority, name the class in the pods' {PRIORITY}"
    asked = (workload.gang.constraint, *(role.constraint for role in workload.gang.roles))
    if not any(each.required or each.preferred for each in asked):
        keys = (key for key in well_known.BATCH_TOPOLOGIES if group_labels.value(items, key))
        yield from (f"{key} is not read; {LEVEL_REMEDY}" for key in keys)


def _unread_terms(workload: observed_gangs.ObservedGang, pod: pods.Pod, objects: outlines.Objects) -> Iterator[str]:
    """Yield the times and minimums for Volcano or KAI without effect, on a pod, its owners or its PodGroup."""
    group = batch_pod_groups.of(pod, objects)
    items = [*group_labels.carriers(pod, objects), (group and group.item) or {}]
    for key, remedy in UNREAD_TERMS.items():
        if any(key in outlines.annotations(item) for item in items):
            yield f"{key} is not read; {remedy}"
    cooldown = pod.labels.get(names.VOLCANO_COOLDOWN, pod.annotations.get(names.VOLCANO_COOLDOWN))
    if batch_pod_groups.duration_s(cooldown) is None and group_labels.value(items, names.VOLCANO_COOLDOWN):
        yield f"{names.VOLCANO_COOLDOWN} is not read; write it on the pod template, as a duration such as 10m"
    least, gang = group_labels.value(items, names.KAI_MIN_MEMBER), workload.gang
    # A PodGroup that KAI has made from the annotation says the same in its fields.
    if least and gang is not None and workload.identity.kind != well_known.MARKED_GROUP:
        holds = least.isdecimal() and len(least) < 10 and gang.minimum == min(int(least), gang.size)
        if not (holds and workload.identity.kind == well_known.JOB):
            yield f"{names.KAI_MIN_MEMBER} is not read here; for a minimum of pods, write {names.MIN_MEMBER}"


def _unread_fields(
    workload: observed_gangs.ObservedGang, group: batch_pod_groups.Group, objects: outlines.Objects
) -> Iterator[str]:
    if group.kind == well_known.SIGS_POD_GROUP:
        return
    try:
        members = [member.pod for member in workload.members]
        fields = list(group.unread(workload.identity.kind == well_known.MARKED_GROUP, members))
        if workload.share is not None and (any(group.tasks().values()) or group.policies()):
            fields.append("the minimums of its parts, but only their sum")
    except ValueError:
        return  # the gang is refused for it
    if workload.gang is not None and workload.gang.tenant == group.queue:
        fields = [field for field in fields if field != QUEUE]
    of_driver = any(pod.labels.get(well_known.SPARK_ROLE) == "driver" for pod in members)
    summed = any(pod.owner.api_version == well_known.VOLCANO_JOB_API for pod in members)
    if summed or are_executors(workload) or (of_driver and MIN_GPUS in (group.spec.get("minResources") or ())):
        fields = [field for field in fields if field != "spec.minResources"]
    if group.priority_class(objects):
        fields.remove(PRIORITY)
    if fields:
        remedies = (PRIORITY, PRIORITY_REMEDY), (QUEUE, QUEUE_REMEDY)
        remedy = "".join(f"; {text}" for field, text in remedies if field in fields)
        if workload.identity.kind == well_known.MARKED_GROUP and any(
            batch_pod_groups.NETWORK in field for field in fields
        ):
            remedy += f"; {TIER_REMEDY}"
        yield f"of {group.where} Muster does not read {', '.join(fields)}; {INSTEAD}{remedy}"


def are_executors(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether the pods with devices of a group are all executors of Spark."""
    roles = {member.pod.labels.get(well_known.SPARK_ROLE) for member in workload.members}
    return workload.identity.kind == well_known.MARKED_GROUP and roles == {"executor"}


def executors_text(workload: observed_gangs.ObservedGang) -> str:
    """Say after a semicolon why executors start together although their group asks for fewer; "" for other gangs."""
    least = workload.gang.minimum if workload.gang and are_executors(workload) else 0
    if least <= max(1, workload.min_member):
        return ""
    return f"; {least} executors start together, by spec.minResources of their PodGroup"


def disagreement(workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> str:
    """Say how the minimums differ that the pods of a group carry; "" once it has started: a rollout may change them."""
    identity, members = workload.identity, [member.pod for member in workload.members]
    if identity.kind != well_known.MARKED_GROUP or any(pod.released for pod in members):
        return ""
    for name in sorted(set(map(linked_groups.name_of, members))):
        if text := group_labels.disagreement(name, _named(identity.namespace, name, objects)):
            return text
    return ""


def _is_whole(identity: observed_gangs.Identity, size: int, pod: pods.Pod, mark: group_labels.Mark) -> bool:
    """Return whether a gang of a size is known to be all of the group that one of its pods names."""
    try:
        least = group_labels.least(pod)
    except ValueError:
        return False
    if least is not None:
        return least <= size
    return identity.kind != "Pod" and is_named_after(identity, pod, mark.name)


def is_named_after(identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
    """Return whether a group is that of one owner; a LeaderWorkerSet makes one for each replica and revision."""
    if identity.kind == well_known.LWS:
        return f"{group}-".startswith(f"{identity.owner}-{pod.labels.get(well_known.LWS_GROUP)}-")
    return group == identity.owner
