"""Builds the gang of a pod group that has a minimum but no fixed size. The gang grows as more pods are created."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import disruptions, gang_specs, observed_gangs, operators, ranks, well_known
from scheduler.inputs.workloads.groups import group_labels, group_rules, task_minimums


def of_any_pods(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    where: str,
    least: int,
    keeps: bool = False,
    edited: bool = True,
) -> gang_specs.GangSpec:
    """Describe the gang of a pod group's existing pods, where the group declares only the total minimum `least`.

    Per-task minimums are inferred from the pods, for example for Ray worker groups. See `grown` for the flags.
    """
    members, least, tasks = settled(members, least)
    return task_minimums.applied(grown(identity, members, where, least, keeps, edited), tasks)


def grown(
    identity: observed_gangs.Identity,
    members: Sequence[pods.Pod],
    where: str,
    least: int,
    keeps: bool = False,
    edited: bool = True,
) -> gang_specs.GangSpec:
    """Describe the gang of a group's existing pods, with the minimum `least`. Succeeded pods count toward the minimum.

    Once a group has run, the minimum is waived while fewer pods exist, because pods may have finished and been deleted,
    or the group was scaled down. With enough pods, waiting ones start together up to the minimum. Running pods within
    the minimum are never preempted individually.

    Parameters
    ----------
    keeps : bool
        The group needs `least` unfinished pods at all times.
    edited : bool
        The minimum is mutable. If it was raised above the size that last ran, new pods wait for each other.
    """
    members = latest_run(members, lambda _: least)
    placed = [pod for pod in members if pod.node and names.PLANNED_RANK in pod.annotations and not pod.finished]
    beside = sum(bool(pod.node) and names.PLANNED_RANK not in pod.annotations for pod in members)  # deviceless pods
    ran = max(map(planned_size, placed), default=0)
    raised = edited and 0 < ran < least - beside
    living = sum(not member.is_finished_or_abandoned for member in members)
    if keeps or (placed and living >= least):
        done = 0
    elif placed and not raised:
        done = least
    else:
        done = sum(map(gang_specs.has_succeeded, members))
    return rest(identity, members, where, least, done)


def rest(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], where: str, least: int, done: int
) -> gang_specs.GangSpec:
    """Describe the gang of a group in which `done` pods already count toward the minimum `least`."""
    indexed_pods = tuple(gang_specs.IndexedPod(_any_index(pod), pod, turn=group_labels.turn(pod)) for pod in members)
    part = replace(mixed_role(where, indexed_pods, max(disruptions.places(members, least), least - done)), grows=True)
    needed = max(1, least - done, min(least, disruptions.running(members)))
    return gang_specs.GangSpec(identity, pods.Owner(), where, (part,), min_member=needed)


def below(least: int, members: Sequence[pods.Pod]) -> int:
    """Return how many pods the group's current run lacks to reach the minimum `least`. Succeeded pods count."""
    members = latest_run(members, lambda _: least)
    return max(
        0, least - sum(not member.is_finished_or_abandoned or gang_specs.has_succeeded(member) for member in members)
    )


def latest_run(members: Sequence[pods.Pod], size_of: Callable[[pods.Pod], int]) -> Sequence[pods.Pod]:
    """Filter out the succeeded pods of earlier runs, which platforms keep while reusing the gang's name.

    An earlier run is a full gang's worth of pods that succeeded before the oldest unfinished pod was created. Any
    remainder belongs to the current run, in which a pod is being recreated.
    """
    began = min((pod.created for pod in members if not pod.is_finished_or_abandoned), default="")
    done: dict[int, list[str]] = defaultdict(list)
    for pod in sorted(members, key=lambda pod: (pod.ended, pod.uid)):
        if pod.ended and pod.ended <= began:
            done[size_of(pod)].append(pod.uid)
    former = {uid for size, uids in done.items() for uid in uids[: len(uids) - len(uids) % size]}
    return [pod for pod in members if pod.uid not in former]


def planned_size(pod: pods.Pod) -> int:
    """Return the group size recorded on a pod when it was placed, or 0 if an older Muster version recorded none."""
    text = pod.annotations.get(names.PLANNED_SIZE, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0


def eldest(members: Sequence[pods.Pod]) -> pods.Owner:
    """Return an owner reference to the oldest pod, which owns the GangPlacement of a group that has no API object."""
    return as_owner(min(members, key=lambda pod: (pod.created, pod.name))) if members else pods.Owner()


def as_owner(pod: pods.Pod) -> pods.Owner:
    """Return an owner reference to the pod, so that its GangPlacement is deleted with it."""
    return pods.Owner("v1", "Pod", pod.name, pod.uid)


def mixed_role(where: str, indexed_pods: tuple[gang_specs.IndexedPod, ...], count: int) -> gang_specs.RoleSpec:
    """Build one unnamed role for all pods of a group. The ranks of succeeded pods are not reused."""
    numbers = ranks.numbers_left((indexed.pod for indexed in indexed_pods), count)
    return gang_specs.RoleSpec(
        "", where, range(len(numbers)), indexed_pods, numbered=False, full=count, numbers=numbers
    )


def agreed_size(members: Sequence[pods.Pod], key: str, where: str) -> int:
    """Return the gang size in the pods' annotation `key`.

    If the values differ, the newest pod wins in a started gang, and `BadInput` is raised otherwise. Without pods, raise
    `NotYet`.
    """
    pod_by_size: dict[int, pods.Pod] = {}
    for member in sorted(members, key=lambda pod: pod.name):
        pod_by_size.setdefault(written_size(member, key), member)
    if not pod_by_size:
        raise gang_specs.NotYet(f"the first pod of {where}")
    if len(pod_by_size) > 1:
        if (latest := gang_specs.latest(members)) is not None:
            return written_size(latest, key)
        each = ", ".join(f"pod {member.key} says {number}" for number, member in sorted(pod_by_size.items()))
        raise bad_input.BadInput(
            f"differs: {each}",
            file=where,
            field=f"metadata.annotations[{key}]",
            remedy=gang_specs.remedy(members, "set the same size on all pods"),
        )
    return next(iter(pod_by_size))


def written_size(pod: pods.Pod, key: str) -> int:
    """Parse the gang size in a pod's annotation `key`. Raise `BadInput` if it is missing or malformed."""
    field = f"metadata.annotations[{key}]"
    number = gang_specs.written(pod.annotations.get(key), f"pod {pod.key}", field)
    if number is None:
        raise bad_input.BadInput("is missing", file=f"pod {pod.key}", field=field, remedy="write the gang's size")
    return number


def _any_index(pod: pods.Pod) -> int | None:
    for key in (well_known.COMPLETION_INDEX, well_known.ORDINAL):
        index = gang_specs.index(pod, key)
        if index is not None:
            return index
    return None


def settled(
    members: Sequence[pods.Pod], least: int, tasks: task_minimums.Tasks | None = None
) -> tuple[Sequence[pods.Pod], int, task_minimums.Tasks | None]:
    """Let each workload integration, such as Ray's, adjust what a pod group needs in order to start.

    Return the member pods, the total minimum and the per-task minimums.
    """
    needs = task_minimums.Needs(least, tasks=tasks)
    for operator in operators.registry().all:
        needs = operator.extend_start_requirements(members, needs)
    return task_minimums.without_short(members, needs.tasks), needs.least, needs.tasks


def remaining(least: int, namespace: str, group: str, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> int:
    """Return a group's minimum minus its pods that are already placed in other gangs, such as a separate Job. At least 1."""
    return max(1, least - sum(bool(pod.place) for pod in group_rules.beside(namespace, group, members, objects)))
