"""Parts of a group that each have a minimum: tasks of Volcano, subgroups of KAI, task groups of YuniKorn, linked groups.

No task starts below its own minimum for the sake of another that has more pods.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from scheduler.model import names, reasons
from scheduler.objects import pods
from scheduler.workloads import outlines, ranks, topology_requests

OF_ROLES = (names.ROLE, names.RANK, names.SEGMENT_SIZE, names.SPREAD_LEVEL, *topology_requests.KUEUE)
"""Annotations that speak of a role as the user has made it. They would mean something else if tasks parted it."""


STALE = "SubgroupBelowMinimum"
"""The reason for which the rest of a subgroup is evicted."""


@dataclass(frozen=True, slots=True)
class Tasks:
    """What a group needs of each of its parts.

    Attributes
    ----------
    noun : str
        What its scheduler calls a part.
    of : callable
        Returns the part of a pod, "" for none.
    awaited : Mapping
        Words for what a part waits for, where a number of pods would not be the whole truth.
    optional : frozenset of str
        Parts without which the group may start.
    short : frozenset of str
        Parts that the group does not need, and that lack pods for their minimums: those that exist are not in its gang.
    nouns : Mapping
        What its scheduler calls those parts that are no `noun`.
    plain : bool
        Whether each part is a number of pods and no more, so that replicas of Ray may divide it further.
    """

    noun: str
    minimums: Mapping[str, int]
    of: Callable[[pods.Pod], str]
    awaited: Mapping[str, str] = field(default_factory=dict)
    optional: frozenset[str] = frozenset()
    short: frozenset[str] = frozenset()
    nouns: Mapping[str, str] = field(default_factory=dict)
    plain: bool = False

    @property
    def least(self) -> int:
        """Return the sum of the minimums that the group needs."""
        return sum(least for name, least in self.minimums.items() if name not in self.optional)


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
    is_missing : bool
        Whether `awaited` is the PodGroup itself.
    """

    least: int
    awaited: str = ""
    tasks: Tasks | None = None
    beside: Sequence[pods.Pod] = ()
    is_missing: bool = False


@dataclass(frozen=True, slots=True)
class Policy:
    """A family of subgroups: `least` of its subgroups have to start, and each starts with `size` pods."""

    name: str
    size: int
    least: int


class Partitioned(Protocol):
    """A group with tasks, and with subgroups that start whole; see `group_objects.PodGroup`."""

    def least(self) -> int: ...
    def tasks(self) -> dict[str, int]: ...
    def task_of(self, pod: pods.Pod) -> str: ...
    def policies(self) -> list[Policy]: ...
    def subgroup_of(self, pod: pods.Pod) -> tuple[str, Policy | None]: ...


def applied(whole: outlines.GangOutline, tasks: Tasks | None, beside: Iterable[pods.Pod] = ()) -> outlines.GangOutline:
    """Return the outline of a group with its tasks; pods `beside` it count for theirs once they have a place."""
    if tasks is None or not tasks.minimums:
        return whole
    [part] = whole.parts
    members = [seat.pod for seat in part.seated]
    living = [pod for pod in members if not pod.gone]
    done = [*filter(outlines.has_succeeded, members), *(pod for pod in beside if pod.place)]
    needs = Counter(tasks.minimums) - Counter(map(tasks.of, done))
    seated = tuple(replace(seat, task=tasks.of(seat.pod), parted=may_part(seat.pod)) for seat in part.seated)
    part = replace(part, seated=seated, task_minimums={name: needs[name] for name in tasks.minimums})
    part = replace(part, optional_tasks=tasks.optional)
    lacks = needs - Counter(map(tasks.of, living))
    words = ", ".join(
        tasks.awaited.get(name)
        or f"{_some_of(lacks[name], tasks.minimums[name])} of {tasks.nouns.get(name, tasks.noun)} {name}"
        for name in sorted(lacks)
    )
    if any(pod.released for pod in living):
        return replace(whole, parts=(part,), lacks=words if _only_spare_wait(living, needs, tasks) else "")
    count = len(living) + lacks.total()
    if not (lacks and living) or count < len(part.slots):
        return replace(whole, parts=(part,))
    part = replace(part, slots=range(count), full=count, numbers=ranks.numbers_left(members, count))
    return replace(whole, parts=(part,), lacks=words)


def _some_of(missing: int, least: int) -> str:
    return reasons.counted(least, "pod") if missing == least else f"{missing} of {least} pods"


def lacking(tasks: Tasks | None, members: Iterable[pods.Pod], beside: Iterable[pods.Pod]) -> int:
    """Return by how many pods the tasks of a group are below their minimums."""
    if tasks is None:
        return 0
    return (Counter(tasks.minimums) - Counter(map(tasks.of, counting(members, beside)))).total()


def counting(members: Iterable[pods.Pod], beside: Iterable[pods.Pod]) -> list[pods.Pod]:
    """Return the pods that count for the minimums of a group."""
    there = (pod for pod in members if not pod.gone or outlines.has_succeeded(pod))
    return [*(pod for pod in there if not _is_shed(pod)), *(pod for pod in beside if pod.place)]


def _is_shed(pod: pods.Pod) -> bool:
    """Return whether a pod ends as the rest of a subgroup. It has left its gang, or a replacement would start in its place."""
    return pod.deleting and pod.disrupted == STALE


def has_started(pod: pods.Pod) -> bool:
    """Return whether the subgroup of a pod has started; a pod without devices gets its node whether or not that has room."""
    return pod.released or bool(pod.node and pod.has_devices)


def _only_spare_wait(living: Sequence[pods.Pod], needs: Counter[str], tasks: Tasks) -> bool:
    """Return whether pods wait that no task needs, and no others: they would take the room of a lost one."""
    unmet = needs - Counter(tasks.of(pod) for pod in living if pod.place)
    waiting = {tasks.of(pod) for pod in living if pod.has_devices and not pod.place}
    return bool(waiting) and waiting.isdisjoint(unmet)


def of_policies(
    group: Partitioned,
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
    sheds: bool = False,
) -> Tasks:
    """Return the subgroups of a group, and the tasks of its other pods.

    Needed are those that have started, then those that lack the fewest pods, until ``minSubGroups``, ``minTaskMember``
    and ``minMember`` are reached. A group that `sheds` needs no whole subgroup just for having started: it may leave for
    another gang.

    Raises
    ------
    BadInput
    """
    there = counting(members, beside)
    named = {pod.uid: group.subgroup_of(pod) for pod in there}

    def of(pod: pods.Pod) -> str:
        return (named.get(pod.uid) or group.subgroup_of(pod))[0]

    policies = {name: policy for name, policy in named.values() if policy}
    has, started = Counter(map(of, there)), set(map(of, filter(has_started, there)))
    task_of = {of(pod): group.task_of(pod) for pod in there}
    tasks, wanted = Counter(group.tasks()), Counter({policy: policy.least for policy in group.policies()})
    others = Counter({name: count for name, count in has.items() if name not in policies})
    needed: dict[str, int] = {}

    def order(name: str) -> tuple[bool, int, list[str | int]]:
        return name not in started, max(0, policies[name].size - has[name]), ranks.by_numbers(name)

    def take(name: str, count: int) -> None:
        needed[name] = needed.get(name, 0) + count
        tasks[task_of[name]] -= count

    in_turn = sorted(policies, key=order)
    if sheds:  # one of which only a part runs is of no use, so it leaves first
        waiting = {of(pod) for pod in there if not has_started(pod)}
        in_turn.sort(key=lambda name: name in waiting)
    for name in in_turn:
        spare = sheds and has[name] >= policies[name].size
        if (
            (name in started and not spare)
            or wanted[policies[name]] > 0
            or tasks[task_of[name]] > others[task_of[name]]
        ):
            take(name, policies[name].size)
            wanted[policies[name]] -= 1
    for name in tuple(needed):  # a subgroup may have more pods than its size
        take(name, max(0, min(has[name] - needed[name], tasks[task_of[name]] - others[task_of[name]])))
    awaited = {}
    for policy, count in (+wanted).items():
        # Volcano's Jobs call a policy after its task.
        task = next((task_of[name] for name in in_turn if policies[name] == policy), policy.name)
        task_of[name := f"{policy.name} to come"] = task
        take(name, count * policy.size)
        awaited[name] = f"{reasons.counted(count, 'more subgroup')} of policy {policy.name}"
    for name in in_turn:
        if name not in needed and sum(needed.values()) + (others | +tasks).total() < group.least():
            take(name, policies[name].size)
    rest = {name: policy.size for name, policy in policies.items() if name not in needed}
    short = {name for name, size in rest.items() if has[name] < size}
    optional = {name: size for name, size in rest.items() if name not in short}
    if (living := {of(pod) for pod in members if not pod.gone}) and living <= short:  # or the gang would count as ended
        needed[min(living)] = rest[min(living)]
        short.remove(min(living))
    minimums = {**+tasks, **needed, **optional}
    nouns = dict.fromkeys(tasks, "task")
    return Tasks("subgroup", minimums, of, awaited, frozenset(optional), frozenset(short), nouns)


def without_short(members: Sequence[pods.Pod], tasks: Tasks | None) -> Sequence[pods.Pod]:
    """Return the pods of a group that are in its gang."""
    members = [pod for pod in members if not _is_shed(pod)] or members
    return [pod for pod in members if tasks.of(pod) not in tasks.short] if tasks and tasks.short else members


def may_part(pod: pods.Pod) -> bool:
    """Return whether the task of a pod may become a role of its own."""
    return not any(key in pod.annotations for key in OF_ROLES)
