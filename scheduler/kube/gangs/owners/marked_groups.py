"""Pods that name their group in the way of another scheduler: they are one gang, or are refused. No part starts alone."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from scheduler import bad_input
from scheduler.kube.gangs import marks, observed_gangs, outlines
from scheduler.kube.gangs.owners import group_marks, group_rules, namesakes, pod_groups
from scheduler.kube.objects import pods
from scheduler.model import names

OWN_GANGS = ("Pod", marks.JOB, marks.JOBSET, marks.LWS)
"""Kinds of gangs that are made without regard to such a group."""

REMEDY = f"annotate all pods of the group with {names.GANG_NAME} and {names.GANG_SIZE}"


def read(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline the gang of the pods that exist, from their minimum on, as that of a PodGroup."""
    where, members = f"group {identity.namespace}/{identity.owner}", namesakes.without_former(members)
    living = [pod for pod in members if not pod.gone]
    started = any(pod.released for pod in living)
    beside = group_rules.beside(identity.namespace, group_rules.marked(identity.owner), members, objects)
    least = group_marks.needed(members, beside)
    if least is None and living and not started:
        raise outlines.NotYet(f"a pod of {where} with the annotation {names.TASK_GROUPS}")
    edited = len(set(map(group_marks.least, living)) - {None}) > 1
    whole = pod_groups.grown(identity, members, where, least or 1, edited=edited)
    if not started and living:
        whole = _with_task_groups(whole, [*members, *beside])
    return (replace(whole, owner=pod_groups.eldest(members)),)


def _with_task_groups(whole: outlines.GangOutline, members: Sequence[pods.Pod]) -> outlines.GangOutline:
    """Return a gang in which no task group starts below its own minimum for the sake of another that has more pods.

    Raises
    ------
    NotYet
    """
    there = [pod for pod in members if not pod.gone or outlines.has_succeeded(pod)]
    has = Counter(pod.annotations.get(names.TASK_GROUP, "") for pod in there)
    if len(there) >= len(whole.parts[0].slots):  # else the gang says itself what it lacks
        for name, least in sorted({each for pod in there for each in group_marks.task_groups(pod).items()}):
            if has[name] < least:
                raise outlines.NotYet(f"{least - has[name]} of {least} pods of task group {name}")
    several = len({pod.annotations.get(names.TASK_GROUP) for pod in there if pod.claims}) > 1
    return replace(whole, min_member=0) if several else whole


def check(stages: Sequence[outlines.GangOutline], members: Sequence[pods.Pod]) -> None:
    """Refuse a gang that has not started and may be only a part of the group that its pods name.

    Raises
    ------
    BadInput
    """
    identity, living = stages[0].identity, [pod for pod in members if not pod.gone]
    if identity.kind not in (*OWN_GANGS, marks.MARKED_GROUP):
        return
    if any(pod.released or (pod.node and pod.claims) for pod in members if not pod.rejected):
        return
    size = sum(stage.full for stage in stages)
    for pod in living:
        mark = group_marks.of(pod.labels, pod.annotations)
        if mark is None or pod.group or marks.SIGS_GROUP in pod.labels:  # a PodGroup that is read says more
            continue
        pod_groups.check_unlinked(pod.namespace, mark.name, pod.annotations, f"pod {pod.key}")
        if identity.kind in OWN_GANGS and (problem := _problem(identity, size, pod, mark)):
            raise bad_input.BadInput(
                problem,
                file=f"pod {pod.key}",
                field=group_marks.field(pod, mark.key),
                value=mark.name,
                remedy=f"{REMEDY}, or take it away if {identity.where} may start by itself",
            )


def _problem(identity: observed_gangs.Identity, size: int, pod: pods.Pod, mark: group_marks.Mark) -> str:
    """Say why a gang of a size may be less than the group that one of its pods names; "" if it is not."""
    least = group_marks.least(pod)
    if mark.counted:
        return ""  # it waits for the other gangs of that group
    if least is not None:
        unnamed = f"names a group of {least} pods, but nothing names its application ({marks.APPLICATIONS[0]})"
        return unnamed if least > size else ""
    if identity.kind != "Pod" and _is_named_after(identity, pod, mark.name):
        return ""
    return "names a group whose size is not on its pods, and Muster reads no PodGroup of that scheduler"


def _is_named_after(identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
    """Return whether a group is that of one owner; a LeaderWorkerSet makes one for each replica and revision."""
    if identity.kind == marks.LWS:
        return f"{group}-".startswith(f"{identity.owner}-{pod.labels.get(marks.LWS_GROUP)}-")
    return group == identity.owner
