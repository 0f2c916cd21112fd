"""Pods that name their group in the way of another scheduler: they are one gang where they say how many it needs.

Other marks refuse no pod. Operators and Spark write them whatever the scheduler is, also on workloads that need no others.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.kube.gangs import marks, observed_gangs, outlines
from scheduler.kube.gangs.owners import group_marks, group_rules, namesakes, pod_groups
from scheduler.kube.objects import pods
from scheduler.model import names

OWN_GANGS = ("Pod", marks.JOB, marks.JOBSET, marks.LWS)
"""Kinds of gangs that are made without regard to such a group."""

REMEDY = f"for one gang, annotate all its pods with {names.GANG_NAME} and {names.GANG_SIZE}"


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


def unread(workload: observed_gangs.ObservedGang) -> Iterator[str]:
    """Yield a sentence for each mark by which a gang may be only a part of what is to start together."""
    identity = workload.identity
    size = len(workload.members) + workload.missing
    if differing := disagreement(workload, (member.pod for member in workload.members)):
        yield differing
    for pod in (member.pod for member in workload.members if identity.kind in (*OWN_GANGS, marks.MARKED_GROUP)):
        mark = group_marks.of(pod.labels, pod.annotations)
        if mark is None or pod.group or marks.SIGS_GROUP in pod.labels:  # a PodGroup that is read says more
            continue
        if others := pod_groups.linked(pod.namespace, mark.name, pod.annotations):
            yield f"{marks.LINKED_GROUPS} is not read, so {identity.where} does not wait for {others[0]}; {REMEDY}"
        if not (mark.counted or _is_whole(identity, size, pod, mark)):
            so = "this pod starts alone" if identity.kind == "Pod" else f"{identity.where} waits for no other pods"
            yield f"{mark.key} makes no gang for Muster, so {so}; {REMEDY}"


def disagreement(workload: observed_gangs.ObservedGang, among: Iterable[pods.Pod]) -> str:
    """Say how the minimums of a group differ `among` some pods; "" once it has started: a rollout may change them."""
    identity = workload.identity
    if identity.kind != marks.MARKED_GROUP or any(member.pod.released for member in workload.members):
        return ""
    return group_marks.disagreement(identity.owner, [pod for pod in among if pod.namespace == identity.namespace])


def _is_whole(identity: observed_gangs.Identity, size: int, pod: pods.Pod, mark: group_marks.Mark) -> bool:
    """Return whether a gang of a size is known to be all of the group that one of its pods names."""
    try:
        least = group_marks.least(pod)
    except ValueError:
        return False
    if least is not None:
        return least <= size
    return identity.kind != "Pod" and _is_named_after(identity, pod, mark.name)


def _is_named_after(identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
    """Return whether a group is that of one owner; a LeaderWorkerSet makes one for each replica and revision."""
    if identity.kind == marks.LWS:
        return f"{group}-".startswith(f"{identity.owner}-{pod.labels.get(marks.LWS_GROUP)}-")
    return group == identity.owner
