"""Enforces minimums for parts of a group ("tasks"): Volcano tasks, KAI subgroups, YuniKorn task groups and linked groups.

Surplus pods in one task never make up for a shortfall in another.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from scheduler.core.model import names, reasons
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, ranks, topology_requests

OF_ROLES = (names.ROLE, names.RANK, names.SEGMENT_SIZE, names.SPREAD_LEVEL, *topology_requests.KUEUE)
"""Annotations that refer to a user-defined role. Splitting the role by task would change their meaning."""


STALE = "SubgroupBelowMinimum"
"""The eviction reason for the remaining pods of a subgroup that fell below its minimum."""


@dataclass(frozen=True, slots=True)
class Tasks:
    """The minimum pod count of each task or subgroup in a pod group.

    Attributes
    ----------
    noun : str
        The other scheduler's word for a task, used in messages.
    of : callable
        Returns a pod's task, or "".
    awaited : Mapping
        Custom descriptions of what a task waits for, where a pod count would mislead.
    optional : frozenset of str
        Tasks that the group can start without.
    short : frozenset of str
        Unneeded tasks that are below their minimums. Their pods are excluded from the gang.
    nouns : Mapping
        Per-task overrides of `noun`.
    plain : bool
        Whether each task is just a pod count, so that it may be subdivided by Ray replica.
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
        """Return the sum of the minimums of all non-optional tasks."""
        return sum(least for name, least in self.minimums.items() if name not in self.optional)


@dataclass(frozen=True, slots=True)
class Needs:
    """The requirements for a pod group to start.

    Attributes
    ----------
    least : int
        The minimum number of pods in the gang, or 0 while it is unknown.
    awaited : str
        Describes the object that must appear before the minimum can be determined.
    beside : Sequence of Pod
        The group's pods that belong to other gangs.
    is_missing : bool
        Whether the awaited object is the PodGroup itself.
    """

    least: int
    awaited: str = ""
    tasks: Tasks | None = None
    beside: Sequence[pods.Pod] = ()
    is_missing: bool = False


@dataclass(frozen=True, slots=True)
class Policy:
    """A subgroup policy: at least `least` subgroups must start, and each needs `size` pods."""

    name: str
    size: int
    least: int


class Partitioned(Protocol):
    """The interface of a pod group with tasks and all-or-nothing subgroups. See `group_objects.PodGroup`."""

    def least(self) -> int: ...
    def tasks(self) -> dict[str, int]: ...
    def task_of(self, pod: pods.Pod) -> str: ...
    def policies(self) -> list[Policy]: ...
    def subgroup_of(self, pod: pods.Pod) -> tuple[str, Policy | None]: ...


def applied(whole: gang_specs.GangSpec, tasks: Tasks | None, beside: Iterable[pods.Pod] = ()) -> gang_specs.GangSpec:
    """Add per-task minimums to the description of a pod group's gang.

    Placed pods of other gangs (`beside`) count toward their tasks.
    """
    if tasks is None or not tasks.minimums:
        return whole
    [part] = whole.parts
    members = [indexed.pod for indexed in part.indexed_pods]
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    done = [*filter(gang_specs.has_succeeded, members), *(pod for pod in beside if pod.place)]
    needs = Counter(tasks.minimums) - Counter(map(tasks.of, done))
    indexed_pods = tuple(
        replace(indexed, task=tasks.of(indexed.pod), parted=may_part(indexed.pod)) for indexed in part.indexed_pods
    )
    part = replace(part, indexed_pods=indexed_pods, task_minimums={name: needs[name] for name in tasks.minimums})
    part = replace(part, optional_tasks=tasks.optional)
    lacks = needs - Counter(map(tasks.of, living))
    words = ", ".join(
        tasks.awaited.get(name)
        or f"{_some_of(lacks[name], tasks.minimums[name])} of {tasks.nouns.get(name, tasks.noun)} {name}"
        for name in sorted(lacks)
    )
    if any(pod.ungated for pod in living):
        return replace(whole, parts=(part,), lacks=words if _only_spare_wait(living, needs, tasks) else "")
    count = len(living) + lacks.total()
    if not (lacks and living) or count < len(part.slots):
        return replace(whole, parts=(part,))
    part = replace(part, slots=range(count), full=count, numbers=ranks.numbers_left(members, count))
    return replace(whole, parts=(part,), lacks=words)


def _some_of(missing: int, least: int) -> str:
    return reasons.format_count(least, "pod") if missing == least else f"{missing} of {least} pods"


def lacking(tasks: Tasks | None, members: Iterable[pods.Pod], beside: Iterable[pods.Pod]) -> int:
    """Return the total number of pods that a group's tasks lack to reach their minimums."""
    if tasks is None:
        return 0
    return (Counter(tasks.minimums) - Counter(map(tasks.of, counting(members, beside)))).total()


def counting(members: Iterable[pods.Pod], beside: Iterable[pods.Pod]) -> list[pods.Pod]:
    """Return the pods that count toward a group's minimums: unfinished or succeeded members, and placed pods in `beside`."""
    there = (pod for pod in members if not pod.is_finished_or_abandoned or gang_specs.has_succeeded(pod))
    return [*(pod for pod in there if not _is_shed(pod)), *(pod for pod in beside if pod.place)]


def _is_shed(pod: pods.Pod) -> bool:
    """Return whether a pod is terminating because its subgroup fell below its minimum.

    Such a pod no longer counts as a gang member, because a replacement would otherwise start in its slot.
    """
    return pod.deleting and pod.disrupted == STALE


def has_started(pod: pods.Pod) -> bool:
    """Return whether a pod was ungated by a plan or is bound with devices, which shows that its subgroup has started.

    A pod without devices is bound whether or not its subgroup fits.
    """
    return pod.ungated or bool(pod.node and pod.has_devices)


def _only_spare_wait(living: Sequence[pods.Pod], needs: Counter[str], tasks: Tasks) -> bool:
    """Return whether device pods are waiting, and all of them are surplus to their tasks' minimums.

    They would take the capacity that a lost pod's replacement needs.
    """
    unmet = needs - Counter(tasks.of(pod) for pod in living if pod.place)
    waiting = {tasks.of(pod) for pod in living if pod.has_devices and not pod.place}
    return bool(waiting) and waiting.isdisjoint(unmet)


def of_policies(
    group: Partitioned,
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
    sheds: bool = False,
) -> Tasks:
    """Compute which subgroups and tasks of a group are required, and their minimums. An invalid spec raises `BadInput`.

    Started subgroups are required first, then the most complete ones, until ``minSubGroups``, ``minTaskMember`` and
    ``minMember`` are met. With `sheds`, a complete subgroup is not required merely because it has started, so it can be
    preempted on its own.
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
    if sheds:  # a partly running subgroup is useless, so it is evicted first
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
        # Volcano Jobs name each policy after its task.
        task = next((task_of[name] for name in in_turn if policies[name] == policy), policy.name)
        task_of[name := f"{policy.name} to come"] = task
        take(name, count * policy.size)
        awaited[name] = f"{reasons.format_count(count, 'more subgroup')} of policy {policy.name}"
    for name in in_turn:
        if name not in needed and sum(needed.values()) + (others | +tasks).total() < group.least():
            take(name, policies[name].size)
    rest = {name: policy.size for name, policy in policies.items() if name not in needed}
    short = {name for name, size in rest.items() if has[name] < size}
    optional = {name: size for name, size in rest.items() if name not in short}
    if (
        living := {of(pod) for pod in members if not pod.is_finished_or_abandoned}
    ) and living <= short:  # keep the gang non-empty
        needed[min(living)] = rest[min(living)]
        short.remove(min(living))
    minimums = {**+tasks, **needed, **optional}
    nouns = dict.fromkeys(tasks, "task")
    return Tasks("subgroup", minimums, of, awaited, frozenset(optional), frozenset(short), nouns)


def without_short(members: Sequence[pods.Pod], tasks: Tasks | None) -> Sequence[pods.Pod]:
    """Return a group's pods without the pods of incomplete optional subgroups, including pods evicted for that reason."""
    members = [pod for pod in members if not _is_shed(pod)] or members
    return [pod for pod in members if tasks.of(pod) not in tasks.short] if tasks and tasks.short else members


def may_part(pod: pods.Pod) -> bool:
    """Return whether a pod's task may be split into a separate role, because the pod has no role-related annotations."""
    return not any(key in pod.annotations for key in OF_ROLES)
