"""The gang of a group that has a minimum but no size: the pods that exist, from the minimum on, and each that comes later."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import disruptions, observed_gangs, operators, outlines, ranks, well_known
from scheduler.workloads.groups import group_labels, group_rules, task_minimums


def of_any_pods(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    where: str,
    least: int,
    keeps: bool = False,
    edited: bool = True,
) -> outlines.GangOutline:
    """Return the gang of a group that says only a sum, as `grown` does, with the tasks that its pods show."""
    members, least, tasks = settled(members, least)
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
    members = latest_run(members, lambda _: least)
    placed = [pod for pod in members if pod.node and names.PLANNED_RANK in pod.annotations and not pod.finished]
    beside = sum(bool(pod.node) and names.PLANNED_RANK not in pod.annotations for pod in members)  # without devices
    ran = max(map(planned_size, placed), default=0)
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
    part = replace(mixed_role(where, seated, max(disruptions.places(members, least), least - done)), grows=True)
    needed = max(1, least - done, min(least, disruptions.running(members)))
    return outlines.GangOutline(identity, pods.Owner(), where, (part,), min_member=needed)


def below(least: int, members: Sequence[pods.Pod]) -> int:
    """Return by how many pods the latest run of a group is below a minimum."""
    members = latest_run(members, lambda _: least)
    return max(0, least - sum(not member.gone or outlines.has_succeeded(member) for member in members))


def latest_run(members: Sequence[pods.Pod], size_of: Callable[[pods.Pod], int]) -> Sequence[pods.Pod]:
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


def planned_size(pod: pods.Pod) -> int:
    """Return how many pods the group had when a pod was placed, 0 for one that an older release has placed."""
    text = pod.annotations.get(names.PLANNED_SIZE, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0


def eldest(members: Sequence[pods.Pod]) -> pods.Owner:
    """Return the pod with which the record of a group goes that no object stands for."""
    return as_owner(min(members, key=lambda pod: (pod.created, pod.name))) if members else pods.Owner()


def as_owner(pod: pods.Pod) -> pods.Owner:
    """Return the pod itself as an owner: the placement of a standalone pod goes with it."""
    return pods.Owner("v1", "Pod", pod.name, pod.uid)


def mixed_role(where: str, seated: tuple[outlines.IndexedPod, ...], count: int) -> outlines.RoleOutline:
    """Return the pods of a group; those that succeeded keep their ranks, which no other pod gets."""
    numbers = ranks.numbers_left((seat.pod for seat in seated), count)
    return outlines.RoleOutline("", where, range(len(numbers)), seated, numbered=False, full=count, numbers=numbers)


def agreed_size(members: Sequence[pods.Pod], key: str, where: str) -> int:
    """Return the size that all pods agree on."""
    pod_by_size: dict[int, pods.Pod] = {}
    for member in sorted(members, key=lambda pod: pod.name):
        pod_by_size.setdefault(written_size(member, key), member)
    if not pod_by_size:
        raise outlines.NotYet(f"the first pod of {where}")
    if len(pod_by_size) > 1:
        if (latest := outlines.latest(members)) is not None:
            return written_size(latest, key)
        each = ", ".join(f"pod {member.key} says {number}" for number, member in sorted(pod_by_size.items()))
        raise bad_input.BadInput(
            f"differs: {each}",
            file=where,
            field=f"metadata.annotations[{key}]",
            remedy=outlines.remedy(members, "write one size on all pods"),
        )
    return next(iter(pod_by_size))


def written_size(pod: pods.Pod, key: str) -> int:
    """Return the size in an annotation of a pod. Raises `BadInput`."""
    field = f"metadata.annotations[{key}]"
    number = outlines.written(pod.annotations.get(key), f"pod {pod.key}", field)
    if number is None:
        raise bad_input.BadInput("is missing", file=f"pod {pod.key}", field=field, remedy="write the gang's size")
    return number


def _any_index(pod: pods.Pod) -> int | None:
    for key in (well_known.COMPLETION_INDEX, well_known.ORDINAL):
        index = outlines.index(pod, key)
        if index is not None:
            return index
    return None


def settled(
    members: Sequence[pods.Pod], least: int, tasks: task_minimums.Tasks | None = None
) -> tuple[Sequence[pods.Pod], int, task_minimums.Tasks | None]:
    """Return the pods, the minimum and the tasks of a group's gang, with what the operators know of the pods."""
    needs = task_minimums.Needs(least, tasks=tasks)
    for operator in operators.registry().all:
        needs = operator.refine(members, needs)
    return task_minimums.without_short(members, needs.tasks), needs.least, needs.tasks


def remaining(least: int, namespace: str, group: str, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
    """Return a group's minimum less its pods that are placed as other gangs, such as a Job that reaches it by itself."""
    return max(1, least - sum(bool(pod.place) for pod in group_rules.beside(namespace, group, members, objects)))
