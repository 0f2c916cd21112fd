"""Pods that name their group themselves: PodGroups of both APIs, Kueue's plain groups, annotated gangs, lone pods.

The pods of such a group may be of several kinds, and only two of the five say how many there will be: a PodGroup has no
size but a minimum. Its gang is what exists, from the minimum on, and grows with every pod that comes later.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.model import names, reasons
from scheduler.objects import pods
from scheduler.workloads import disruptions, identities, observed_gangs, outlines, ranks, recreated_owners, well_known
from scheduler.workloads.operators import (
    batch_pod_groups,
    composite_pod_groups,
    group_labels,
    group_rules,
    linked_groups,
    task_minimums,
)

MIN_COUNT = "spec.schedulingPolicy.gang.minCount"
KINDS = (well_known.POD_GROUP, well_known.SIGS_POD_GROUP)
WITH_MINIMUM = (*KINDS, well_known.MARKED_GROUP)


def native(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline a PodGroup of scheduling.k8s.io, v1beta1 or v1alpha3. Policy ``basic`` asks for no more than one pod."""
    item = outlines.required(objects, well_known.POD_GROUP, identity.namespace, identity.owner)
    where, spec = f"PodGroup {identity.namespace}/{identity.owner}", item.get("spec") or {}
    composite_pod_groups.check_alone(identity, item, objects)
    least = outlines.amount(outlines.gang_rule(item).get("minCount"), 0, where, MIN_COUNT) or 1
    least = max(1, least - _placed_beside(identity, members, objects))
    members = recreated_owners.without_former(members, item)
    # kube-scheduler counts no pod that has ended, and binds none below the minimum.
    waits = any(not (member.node or member.gone) for member in members)
    # The API server counts no generations of this kind. New pods wait for a raised minimum anyway, by `keeps`.
    whole = of_any_pods(identity, members, where, least, keeps=waits, edited=False)
    if disruptions.only_whole(spec):
        whole = replace(whole, min_member=max(whole.min_member, disruptions.running(members)))
    return (
        replace(
            whole,
            owner=outlines.owner_of(item, "scheduling.k8s.io/v1beta1", "PodGroup"),
            item=item,
            required=outlines.topology(spec, where),
            priority=group_rules.priority(item),
        ),
    )


def _placed_beside(identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
    """Return how many pods of a PodGroup have their place as other gangs, such as a Job that has the minimum by itself."""
    group = identity.owner if identity.kind == well_known.POD_GROUP else group_rules.sigs(identity.owner)
    return sum(bool(pod.place) for pod in group_rules.beside(identity.namespace, group, members, objects))


def sigs(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline a PodGroup of scheduling.x-k8s.io."""
    item = outlines.required(objects, well_known.SIGS_POD_GROUP, identity.namespace, identity.owner)
    where = f"PodGroup {identity.namespace}/{identity.owner}"
    if not any(member.released for member in members if not member.gone):
        check_links(linked_groups.sigs(identity.namespace, identity.owner, objects))
    least = outlines.amount((item.get("spec") or {}).get("minMember"), 1, where, "spec.minMember") or 1
    least = max(1, least - _placed_beside(identity, members, objects))
    owner = outlines.owner_of(item, "scheduling.x-k8s.io/v1alpha1", "PodGroup")
    edited, members = item["metadata"].get("generation") != 1, recreated_owners.without_former(members, item)
    return (replace(of_any_pods(identity, members, where, least, edited=edited), owner=owner, item=item),)


def check_links(group: batch_pod_groups.Group) -> None:
    """Refuse a PodGroup that has to start with one of another namespace: halves of two such sets would wait for ever.

    Raises
    ------
    BadInput
    """
    others = linked_groups.listed(group.namespace, group.name, outlines.annotations(group.item or {}))
    if far := [name for name in others if linked_groups.is_elsewhere(group.namespace, name)]:
        raise bad_input.BadInput(
            f"has the group start together with {far[0]}, and Muster plans no gang across namespaces",
            file=group.where,
            field=f"metadata.annotations[{well_known.LINKED_GROUPS}]",
            remedy="put these groups into one namespace, or take the annotation away",
        )


def lacking(identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
    """Return by how many pods a PodGroup is below its minimum, 0 for other gangs; pods that succeeded count."""
    item = objects(identity.kind, identity.namespace, identity.owner) if identity.kind in KINDS else None
    if item is None:
        return 0
    least = int((item.get("spec") or {}).get("minMember") or outlines.gang_rule(item).get("minCount") or 1)
    return below(
        max(1, least - _placed_beside(identity, members, objects)), recreated_owners.without_former(members, item)
    )


def below(least: int, members: Sequence[pods.Pod]) -> int:
    """Return by how many pods the latest run of a group is below a minimum."""
    members = _latest_run(members, lambda _: least)
    return max(0, least - sum(not member.gone or outlines.has_succeeded(member) for member in members))


def kueue(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline a plain pod group of Kueue, whose pods carry its size.

    Where pods of a StatefulSet count in that size and are placed alone, the gang is the other pods that exist: the set
    may make its next pod only when these run.
    """
    where = f"pod group {identity.namespace}/{identity.owner}"
    size = _size(members, well_known.KUEUE_TOTAL, where)
    if objects(well_known.SINGLE_POD, identity.namespace, identity.owner) is not None:
        living = sum(not (member.gone or member.deleting) for member in members)
        ending = sum(not member.gone for member in members)
        size = min(size, max(1, (living or ending) + sum(member.phase == "Succeeded" for member in members)))
    seated = tuple(outlines.IndexedPod(_kueue_index(member), member) for member in members)
    return (_sized(identity, seated, where, size, well_known.KUEUE_TOTAL),)


def annotated(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline a gang of pods that carry its name and size in annotations of ours.

    Pods above that size join it: a rolling update has them before it deletes others, an autoscaler adds them.
    """
    where = f"gang {identity.namespace}/{identity.owner}"
    for member in members:
        _same_name(member)
    members = _latest_run(recreated_owners.without_former(members), lambda pod: _written_size(pod, names.GANG_SIZE))
    size = _size(members, names.GANG_SIZE, where)
    size += _has_late_pod(members, size) - sum(map(outlines.has_succeeded, members))
    living = sum(not member.gone and not member.deleting for member in members)
    elastic = any(names.MIN_MEMBER in member.annotations for member in members)
    least = 0 if living <= size or elastic else max(1, size)
    in_part = elastic or living > size  # its last ranks may be left out
    seated = tuple(
        outlines.IndexedPod(None, pod, turn=(0, in_part and not group_labels.leads(pod), False)) for pod in members
    )
    part = replace(_mixed(where, seated, max(living, size)), full=size)
    return (outlines.GangOutline(identity, eldest(members), where, (part,), min_member=least),)


def _has_late_pod(members: Sequence[pods.Pod], size: int) -> bool:
    """Return whether a gang's late pod has come: it is there, or was when the others were placed."""
    marked = [pod for pod in members if names.LATE_POD in pod.annotations]
    return any(pod.annotations[names.LATE_POD] == names.THIS_POD or _planned_size(pod) > size for pod in marked)


def lone(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline a pod that stands alone."""
    seated = tuple(outlines.IndexedPod(0, member) for member in members)
    where = f"pod {identity.namespace}/{identity.owner}"
    slots = range(0 if members and all(member.finished for member in members) else 1)
    part = outlines.RoleOutline("pod", where, slots, seated, full=1)
    owner = next((as_owner(member) for member in members), pods.Owner())
    # A cleanup is the last stage of a larger gang, and has the minimum of that.
    whole = outlines.MAX_COMPLETIONS if any(map(identities.is_cleanup, members)) else 0
    return (outlines.GangOutline(identity, owner, where, (part,), in_all_stages=whole),)


def as_owner(pod: pods.Pod) -> pods.Owner:
    """Return the pod itself as an owner: the placement of a lone pod goes with it."""
    return pods.Owner("v1", "Pod", pod.name, pod.uid)


def of_any_pods(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    where: str,
    least: int,
    keeps: bool = False,
    edited: bool = True,
) -> outlines.GangOutline:
    """Return the gang of a group that says only a sum, as `grown` does, with the parts that the pods of Ray show."""
    members, least, tasks = task_minimums.settled(members, least)
    return task_minimums.applied(grown(identity, members, where, least, keeps, edited), tasks)


def grown(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    where: str,
    least: int,
    keeps: bool = False,
    edited: bool = True,
) -> outlines.GangOutline:
    """Return the gang of the pods that exist, at least so many; those that succeeded have done their part.

    A group that ran with its minimum needs none any more where fewer pods live: some may have ended and be gone, or the
    group was made smaller. With enough of them, those that wait start together up to the minimum. Pods that run within
    the minimum stay needed: the group gives up none of them for another gang.

    Parameters
    ----------
    keeps : bool
        It needs so many living pods at any time.
    edited : bool
        The minimum may be another one than when the group was made. If it was raised above what ever ran, new pods wait for
        each other.
    """
    members = _latest_run(members, lambda _: least)
    placed = [pod for pod in members if pod.node and names.PLANNED_RANK in pod.annotations and not pod.finished]
    beside = sum(bool(pod.node) and names.PLANNED_RANK not in pod.annotations for pod in members)  # without devices
    ran = max(map(_planned_size, placed), default=0)
    raised = edited and 0 < ran < least - beside
    living = sum(not member.gone for member in members)
    if keeps or (placed and living >= least):
        done = 0
    elif placed and not raised:
        done = least
    else:
        done = sum(map(outlines.has_succeeded, members))
    return rest(identity, members, where, least, done)


def rest(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], where: str, least: int, done: int
) -> outlines.GangOutline:
    """Return the gang of a group that has `done` so many pods of its minimum."""
    seated = tuple(outlines.IndexedPod(_any_index(pod), pod, turn=group_labels.turn(pod)) for pod in members)
    part = replace(_mixed(where, seated, max(disruptions.places(members, least), least - done)), grows=True)
    needed = max(1, least - done, min(least, disruptions.running(members)))
    return outlines.GangOutline(identity, pods.Owner(), where, (part,), min_member=needed)


def _latest_run(members: Sequence[pods.Pod], size_of: Callable[[pods.Pod], int]) -> Sequence[pods.Pod]:
    """Return the pods without those of former runs: platforms keep them, and name the next gang as the last one.

    A run is over where as many pods as its gang had succeeded before the first pod that lives was made. Fewer are of the
    latest run, of which a pod is made again.
    """
    began = min((pod.created for pod in members if not pod.gone), default="")
    done: dict[int, list[str]] = defaultdict(list)
    for pod in sorted(members, key=lambda pod: (pod.ended, pod.uid)):
        if pod.ended and pod.ended <= began:
            done[size_of(pod)].append(pod.uid)
    former = {uid for size, uids in done.items() for uid in uids[: len(uids) - len(uids) % size]}
    return [pod for pod in members if pod.uid not in former]


def _planned_size(pod: pods.Pod) -> int:
    """Return how many pods the group had when a pod was placed, 0 for one that an older release has placed."""
    text = pod.annotations.get(names.PLANNED_SIZE, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0


def _sized(
    identity: observed_gangs.Identity, seated: tuple[outlines.IndexedPod, ...], where: str, size: int, key: str
) -> outlines.GangOutline:
    """Return the gang of so many pods, less those that succeeded; Kueue counts those that were deleted too.

    Raises
    ------
    NotYet
        More pods live than that, and Kueue still holds some back: it deletes those that are too many.
    BadInput
        More pods live than that.
    """
    size -= sum(seat.pod.phase == "Succeeded" for seat in seated)
    living = [seat.pod for seat in seated if not seat.pod.gone and not seat.pod.deleting]
    if sum(well_known.KUEUE_ADMISSION_GATE not in pod.gates for pod in living) <= size < len(living):
        raise outlines.NotYet(f"Kueue to delete {reasons.counted(len(living) - size, 'pod')} above the size of {where}")
    if len(living) > size:
        raise bad_input.BadInput(
            f"has {len(living)} pods, but room for {size} that have not succeeded",
            file=where,
            field=f"metadata.annotations[{key}]",
            remedy="raise the size, or delete the pods that are too many",
        )
    return outlines.GangOutline(identity, eldest([seat.pod for seat in seated]), where, (_mixed(where, seated, size),))


def eldest(members: Sequence[pods.Pod]) -> pods.Owner:
    """Return the pod with which the record of a group goes that no object stands for."""
    return as_owner(min(members, key=lambda pod: (pod.created, pod.name))) if members else pods.Owner()


def _mixed(where: str, seated: tuple[outlines.IndexedPod, ...], count: int) -> outlines.RoleOutline:
    """Return the pods of a group; those that succeeded keep their ranks, which no other pod gets."""
    numbers = ranks.numbers_left((seat.pod for seat in seated), count)
    return outlines.RoleOutline("", where, range(len(numbers)), seated, numbered=False, full=count, numbers=numbers)


def _size(members: Sequence[pods.Pod], key: str, where: str) -> int:
    """Return the size that all pods agree on."""
    pod_by_size: dict[int, pods.Pod] = {}
    for member in sorted(members, key=lambda pod: pod.name):
        pod_by_size.setdefault(_written_size(member, key), member)
    if not pod_by_size:
        raise outlines.NotYet(f"the first pod of {where}")
    if len(pod_by_size) > 1:
        if (latest := outlines.latest(members)) is not None:
            return _written_size(latest, key)
        each = ", ".join(f"pod {member.key} says {number}" for number, member in sorted(pod_by_size.items()))
        raise bad_input.BadInput(
            f"differs: {each}",
            file=where,
            field=f"metadata.annotations[{key}]",
            remedy=outlines.remedy(members, "write one size on all pods"),
        )
    return next(iter(pod_by_size))


def _written_size(pod: pods.Pod, key: str) -> int:
    field = f"metadata.annotations[{key}]"
    number = outlines.written(pod.annotations.get(key), f"pod {pod.key}", field)
    if number is None:
        raise bad_input.BadInput("is missing", file=f"pod {pod.key}", field=field, remedy="write the gang's size")
    return number


def _same_name(pod: pods.Pod) -> None:
    """Refuse a pod whose annotation and label name two gangs."""
    label, note = pod.labels.get(names.GANG_NAME), pod.annotations.get(names.GANG_NAME)
    if label and note and label != note:
        raise bad_input.BadInput(
            f"is another than the annotation's, {note}",
            file=f"pod {pod.key}",
            field=f"metadata.labels[{names.GANG_NAME}]",
            value=label,
            remedy="write one of the two, or the same in both",
        )


def _kueue_index(pod: pods.Pod) -> int | None:
    key = pod.annotations.get(well_known.KUEUE_INDEX_LABEL) or well_known.KUEUE_INDEX
    return outlines.index(pod, key)


def _any_index(pod: pods.Pod) -> int | None:
    for key in (well_known.COMPLETION_INDEX, well_known.ORDINAL):
        index = outlines.index(pod, key)
        if index is not None:
            return index
    return None
