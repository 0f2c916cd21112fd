"""Parts of a group that each have a minimum: tasks of Volcano, subgroups of KAI, task groups of YuniKorn, linked groups.

No task starts below its own minimum for the sake of another that has more pods.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.model import names, reasons
from scheduler.objects import pods
from scheduler.workloads import outlines, ranks, topology_requests, well_known
from scheduler.workloads.operators import batch_pod_groups, group_labels

OF_ROLES = (names.ROLE, names.RANK, names.SEGMENT_SIZE, names.SPREAD_LEVEL, *topology_requests.KUEUE)
"""Annotations that speak of a role as the user has made it. They would mean something else if tasks parted it."""

RAY_REPLICA, RAY_HOST = "ray.io/worker-group-replica-name", "ray.io/replica-host-index"
"""Labels that KubeRay writes only on the pods of a replica with several hosts."""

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


def applied(whole: outlines.GangOutline, tasks: Tasks | None, beside: Iterable[pods.Pod] = ()) -> outlines.GangOutline:
    """Return the outline of a group with its tasks; pods `beside` it count for theirs once they have a place."""
    if tasks is None or not tasks.minimums:
        return whole
    [part] = whole.parts
    members = [seat.pod for seat in part.seated]
    living = [pod for pod in members if not pod.gone]
    done = [*filter(outlines.has_succeeded, members), *(pod for pod in beside if pod.place)]
    needs = Counter(tasks.minimums) - Counter(map(tasks.of, done))
    seated = tuple(replace(seat, task=tasks.of(seat.pod), parted=_may_part(seat.pod)) for seat in part.seated)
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
    return (Counter(tasks.minimums) - Counter(map(tasks.of, _counting(members, beside)))).total()


def _counting(members: Iterable[pods.Pod], beside: Iterable[pods.Pod]) -> list[pods.Pod]:
    """Return the pods that count for the minimums of a group."""
    there = (pod for pod in members if not pod.gone or outlines.has_succeeded(pod))
    return [*(pod for pod in there if not _is_shed(pod)), *(pod for pod in beside if pod.place)]


def _is_shed(pod: pods.Pod) -> bool:
    """Return whether a pod ends as the rest of a subgroup. It has left its gang, or a successor would start in its place."""
    return pod.deleting and pod.disrupted == STALE


def stale(group: batch_pod_groups.Group, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
    """Return the placed pods of each innermost subgroup of KAI that is below its minimum, while all above it have theirs.

    Raises
    ------
    BadInput
    """
    root, members = group.subgroups(), list(members)
    if root is None or any(map(outlines.has_succeeded, members)):  # as in KAI: the group may be finishing
        return {}
    has, beside = Counter[str](), Counter[str]()
    placed: dict[str, list[pods.Pod]] = defaultdict(list)
    for pod in (pod for pod in members if not (pod.gone or pod.deleting)):
        has[group.task_of(pod)] += bool(pod.place)
        beside[group.task_of(pod)] += not (pod.place or pod.claims)  # kube-scheduler may bind it any moment
        if pod.released:
            placed[group.task_of(pod)].append(pod)

    def is_whole(each: batch_pod_groups.Subgroup) -> bool:
        return (sum(map(is_whole, each.children)) if each.children else has[each.name]) >= each.least

    def short(each: batch_pod_groups.Subgroup) -> list[str]:
        if is_whole(each):
            return [name for child in each.children for name in short(child)]
        return [] if each.children or has[each.name] + beside[each.name] >= each.least else [each.name]

    return {name: placed[name] for name in short(root) if name in placed}


def _has_started(pod: pods.Pod) -> bool:
    """Return whether the subgroup of a pod has started; a pod without devices gets its node whether or not that has room."""
    return pod.released or bool(pod.node and pod.claims)


def _only_spare_wait(living: Sequence[pods.Pod], needs: Counter[str], tasks: Tasks) -> bool:
    """Return whether pods wait that no task needs, and no others: they would take the room of a lost one."""
    unmet = needs - Counter(tasks.of(pod) for pod in living if pod.place)
    waiting = {tasks.of(pod) for pod in living if pod.claims and not pod.place}
    return bool(waiting) and waiting.isdisjoint(unmet)


def of_subgroups(
    root: batch_pod_groups.Subgroup,
    of: Callable[[pods.Pod], str],
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
) -> Tasks:
    """Return the subgroups of a PodGroup of KAI that needs only some of them.

    Needed are those that have started, then those that lack the fewest pods, the smallest first. One with several
    innermost subgroups is needed as soon as it has its pods: nothing lets several roles join together.
    """
    there = _counting(members, beside)
    has, started = Counter(map(of, there)), set(map(of, filter(_has_started, there)))

    def lacks(group: batch_pod_groups.Subgroup) -> int:
        if not group.children:
            return max(0, group.least - has[group.name])
        return sum(sorted(map(lacks, group.children))[: group.least])

    def order(group: batch_pod_groups.Subgroup) -> tuple[bool, int, bool, int]:
        inner = list(group.innermost())
        waits = started.isdisjoint(each.name for each in inner)
        return waits, lacks(group), len(inner) == 1, sum(each.least for each in inner)

    minimums: dict[str, int] = {}
    optional: set[str] = set()
    short: set[str] = set()

    def take(group: batch_pod_groups.Subgroup, needed: bool) -> None:
        if not group.children:
            minimums[group.name] = group.least
            optional.update(() if needed or not group.least else (group.name,))
        for index, child in enumerate(sorted(group.children, key=order)):
            waits, lacking_pods, single, _ = order(child)
            if index < group.least or not waits:
                take(child, needed)
            elif lacking_pods:
                short.update(each.name for each in child.innermost())
            else:
                take(child, needed and not single)

    take(root, needed=True)
    living = {of(pod) for pod in members if not pod.gone}
    if living and living <= short:  # a gang without pods would count as ended
        first = min(living)
        minimums[first] = next(each.least for each in root.innermost() if each.name == first)
        short.remove(first)
    return Tasks("subgroup", minimums, of, optional=frozenset(optional), short=frozenset(short))


def of_policies(
    group: "batch_pod_groups.Group | _RayCluster",
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
    sheds: bool = False,
) -> Tasks:
    """Return the subgroups of a PodGroup of Volcano, and the tasks of its other pods.

    Needed are those that have started, then those that lack the fewest pods, until ``minSubGroups``, ``minTaskMember``
    and ``minMember`` are reached. A group that `sheds` needs no whole subgroup just for having started: it may leave for
    another gang.

    Raises
    ------
    BadInput
    """
    there = _counting(members, beside)
    named = {pod.uid: group.subgroup_of(pod) for pod in there}

    def of(pod: pods.Pod) -> str:
        return (named.get(pod.uid) or group.subgroup_of(pod))[0]

    policies = {name: policy for name, policy in named.values() if policy}
    has, started = Counter(map(of, there)), set(map(of, filter(_has_started, there)))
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
        waiting = {of(pod) for pod in there if not _has_started(pod)}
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


def of_ray(members: Sequence[pods.Pod], least: int) -> Tasks | None:
    """Return one replica for the head and for each worker group of a RayCluster whose group has only a sum that covers these.

    The pods do not carry ``minReplicas``. A worker group that has pods from the start most likely needs some. A replica
    with several hosts works only whole, whether it is needed or not.
    """
    living = [pod for pod in members if not pod.gone]
    if not (all(well_known.RAY_GROUP in pod.labels for pod in living) and _is_unmarked(living)):
        return None
    # A group that an autoscaler has added since the start is not needed.
    started = any(pod.released for pod in living)
    needed = {_ray_group(pod) for pod in living if not started or pod.released or pod.node}
    # Nor is one without protection, where the head and the protected workers make up the sum.
    baseline = [
        pod for pod in living if pod.labels.get(well_known.RAY_NODE) == "head" or group_labels.is_protected(pod)
    ]
    if len(baseline) >= least and any(pod.labels.get(well_known.RAY_NODE) == "worker" for pod in baseline):
        needed &= set(map(_ray_group, baseline))
    hosts = _ray_hosts(living)
    covered = sum(hosts.get(name, 1) for name in needed) <= least
    if hosts:
        replicas = of_policies(_RayCluster(least, hosts, needed if covered else set()), members, (), sheds=True)
        return replace(replicas, noun="replica", nouns=dict.fromkeys(replicas.nouns, "worker group"))
    workers = {_ray_group(pod) for pod in living if pod.labels.get(well_known.RAY_NODE) == "worker"}
    return Tasks("worker group", dict.fromkeys(needed, 1), _ray_group) if covered and len(workers) > 1 else None


def _is_unmarked(living: Sequence[pods.Pod]) -> bool:
    """Return whether no annotation of Muster says what some pods need."""
    return all(_may_part(pod) and names.MIN_MEMBER not in pod.annotations for pod in living)


def _in_replicas(members: Sequence[pods.Pod], least: int, tasks: Tasks) -> Tasks:
    """Return the tasks that a group names, with whole replicas in the place of the pods of those with several hosts."""
    living = [pod for pod in members if not pod.gone]
    if not (tasks.plain and (hosts := _ray_hosts(living)) and _is_unmarked(living)):
        return tasks
    replicas = of_policies(_RayCluster(least, hosts, set(), tasks), members, (), sheds=True)
    return replace(replicas, noun="replica", nouns=dict.fromkeys(replicas.nouns, tasks.noun))


@dataclass(frozen=True, slots=True)
class _RayCluster:
    """A RayCluster in the terms of Volcano: a replica with several hosts is a subgroup.

    The tasks are those that its group has `named`, or else the other worker groups that are `needed`.
    """

    minimum: int
    hosts: Mapping[str, int]
    needed: set[str]
    named: Tasks | None = None

    def least(self) -> int:
        return self.minimum

    def tasks(self) -> dict[str, int]:
        return dict(self.named.minimums) if self.named else dict.fromkeys(self.needed - self.hosts.keys(), 1)

    def policies(self) -> list[batch_pod_groups.Policy]:
        return list(map(self._policy, self.hosts))

    def task_of(self, pod: pods.Pod) -> str:
        return self.named.of(pod) if self.named else _ray_group(pod)

    def subgroup_of(self, pod: pods.Pod) -> tuple[str, batch_pod_groups.Policy | None]:
        group, replica = _ray_group(pod), pod.labels.get(RAY_REPLICA)
        return (replica, self._policy(group)) if replica and group in self.hosts else (self.task_of(pod), None)

    def _policy(self, group: str) -> batch_pod_groups.Policy:
        return batch_pod_groups.Policy(group, self.hosts[group], int(group in self.needed))


def _ray_hosts(living: Iterable[pods.Pod]) -> dict[str, int]:
    """Return ``numOfHosts`` of the worker groups with several, as far as their pods show it: they carry only an index."""
    indices: dict[str, set[str]] = defaultdict(set)
    for pod in living:
        if pod.labels.get(RAY_REPLICA) and RAY_HOST in pod.labels:
            indices[_ray_group(pod)].add(pod.labels[RAY_HOST])
    return {group: max(2, len(seen)) for group, seen in indices.items()}


def without_short(members: Sequence[pods.Pod], tasks: Tasks | None) -> Sequence[pods.Pod]:
    """Return the pods of a group that are in its gang."""
    members = [pod for pod in members if not _is_shed(pod)] or members
    return [pod for pod in members if tasks.of(pod) not in tasks.short] if tasks and tasks.short else members


def settled(
    members: Sequence[pods.Pod], least: int, tasks: Tasks | None = None
) -> tuple[Sequence[pods.Pod], int, Tasks | None]:
    """Return the pods, the minimum and the tasks of a group's gang; a group that names no tasks has those of Ray."""
    if tasks is not None:
        named, tasks = tasks.least, _in_replicas(members, least, tasks)
        least = max(least, min(least, named) + tasks.least - named)  # pods of other gangs may count for the tasks
    elif tasks := of_ray(members, least):
        least = max(least, tasks.least)
    return without_short(members, tasks), least, tasks


def _ray_group(pod: pods.Pod) -> str:
    return pod.labels.get(well_known.RAY_GROUP, "")


def _may_part(pod: pods.Pod) -> bool:
    return not any(key in pod.annotations for key in OF_ROLES)
