"""KAI: its PodGroups with their subgroups and topologies, its queues, and its periods without preemption."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.model import levels, names
from scheduler.objects import pods
from scheduler.workloads import interfaces, observed_gangs, operators, outlines, watched_kinds, well_known
from scheduler.workloads.groups import batch_pod_groups, group_labels, group_objects, task_minimums, unread_keys

KIND = "KaiPodGroup"
SCHEDULERS = ("kai-scheduler", "runai-scheduler")

# Annotations or labels of pods; some also of their owners and PodGroups.
GROUP = "pod-group-name"
SUBGROUP = "kai.scheduler/subgroup-name"
QUEUE = "kai.scheduler/queue"
PRIORITY = "priorityClassName"
PREEMPTIBILITY, PROTECTED = "kai.scheduler/preemptibility", "non-preemptible"
MIN_MEMBER = "kai.scheduler/batch-min-member"
"""Annotation of a Job: with so many pods it starts."""
SHARES = ("gpu-fraction", "gpu-memory")
"""Annotations by which a pod asks for a part of a GPU. Such a pod names no resource and no claim."""

DELAY_KEY, STALENESS_KEY = "kai.scheduler/preemption-delay", "kai.scheduler/staleness-grace-period"
DELAY = "preemptionDelay", DELAY_KEY
"""Field of a PodGroup, and annotation: for how long nobody is evicted for a gang, so that a new node can come first."""
STALENESS = "stalenessGracePeriod", STALENESS_KEY
"""The same for how long a gang that has lost pods stays; a negative time means for good."""

CONSTRAINT, SUBGROUPS, LEAST_SUBGROUPS = "topologyConstraint", "subGroups", "minSubGroup"
LEVEL, PREFERRED = "requiredTopologyLevel", "preferredTopologyLevel"

BOOKKEEPING = ("parallelism", "completions", "backoffLimit", "markUnschedulable", "schedulingBackoff")
"""Fields of KAI that say nothing about where and when pods start."""

PROTECTION = ("preemptibility", PROTECTED)
"""The field of KAI that forbids evictions, with that value."""


@dataclass(frozen=True, slots=True)
class Subgroup:
    """A PodGroup of KAI, or one of its subgroups.

    Attributes
    ----------
    least : int
        So many of its `children` have to start; so many pods where it has none.
    """

    name: str
    least: int
    children: tuple["Subgroup", ...] = ()

    def innermost(self) -> Iterator["Subgroup"]:
        """Yield the subgroups that have the pods."""
        if not self.children:
            yield self
        for child in self.children:
            yield from child.innermost()

    def below(self) -> Iterator["Subgroup"]:
        """Yield all subgroups below it, each before its children."""
        for child in self.children:
            yield child
            yield from child.below()

    def has_choice(self, of_nested: bool = False) -> bool:
        """Return whether it, or one below, needs only some of its children; with `of_nested`, of some that have children."""
        among = not of_nested or any(child.children for child in self.children)
        own = self.least < len(self.children) and among
        return own or any(child.has_choice(of_nested) for child in self.children)

    def lacks_children(self) -> bool:
        """Return whether it, or one below, needs more children than it has: KAI then waits for more to be listed."""
        return 0 < len(self.children) < self.least or any(child.lacks_children() for child in self.children)


def read_aliases(item: dict[str, Any]) -> JsonDict:
    """Project a Topology of KAI to its node labels by their aliases, the widest first; one without an alias is its own."""
    listed = (item.get("spec") or {}).get("levels") or ()
    return {each.get("alias") or each["nodeLabel"]: each["nodeLabel"] for each in listed if each.get("nodeLabel")}


TOPOLOGIES = watched_kinds.WatchedKind(
    "kai.scheduler",
    "topologies",
    ("v1alpha1",),
    "The level that a PodGroup of KAI names by an alias.",
    alias="topologies.kai.scheduler",
    affects=watched_kinds.Affects.GROUPS,
    read=read_aliases,
    spare=True,
)


class PodGroup(group_objects.PodGroup):
    """Of scheduling.run.ai."""

    watch = group_objects.watch("scheduling.run.ai/v2alpha2", KIND, "podgroups.run.ai")
    parts_field, task_noun = SUBGROUPS, "subgroup"
    lasting_fields = (*group_objects.PodGroup.lasting_fields, PROTECTION[0])

    @property
    def level(self) -> str:
        return self._level(self._parent_of_all()) or self._level(self.spec)

    @property
    def is_protected(self) -> bool:
        return PROTECTION in self.spec.items()

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, outlines.Neighbours]:
        if not any(map(self._level, self._subgroups())) or self._has_own_words(members):
            return {}
        near = self._near()
        return {pod.uid: near[self.task_of(pod)] for pod in members if self.task_of(pod) in near}

    def least(self) -> int:
        """KAI reads no ``minMember`` beside subgroups."""
        return max(1, sum(self.tasks().values())) if self.spec.get(SUBGROUPS) else super().least()

    def tasks(self) -> dict[str, int]:
        listed = self._subgroups()
        parents = {str(each.get("parent") or "").lower() for each in listed}
        inner = (each for each in listed if each["name"] not in parents)
        field = "spec.subGroups[].minMember"
        return {each["name"]: outlines.amount(each.get("minMember"), 1, self.where, field) for each in inner}

    def task_of(self, pod: pods.Pod) -> str:
        return pod.labels.get(SUBGROUP, "")

    def needs(self, members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> tuple[int, task_minimums.Tasks | None]:
        if (root := self.subgroups()) is None:
            return super().needs(members, beside)
        chosen = of_subgroups(root, self.task_of, members, beside)
        return chosen.least, chosen

    def subgroups(self) -> Subgroup | None:
        """Return the tree of its subgroups if it needs only some of them; None where it needs all."""
        root = self._tree()
        return root if root is not None and root.has_choice() else None

    def stale(self, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
        """Only innermost subgroups are stale, and only while all above them have their minimums."""
        root, members = self.subgroups(), list(members)
        if root is None or any(map(outlines.has_succeeded, members)):  # as in KAI: the group may be finishing
            return {}
        has, beside = Counter[str](), Counter[str]()
        placed: dict[str, list[pods.Pod]] = defaultdict(list)
        for pod in (pod for pod in members if not (pod.gone or pod.deleting)):
            has[self.task_of(pod)] += bool(pod.place)
            beside[self.task_of(pod)] += not (pod.place or pod.has_devices)  # kube-scheduler may bind it any moment
            if pod.released:
                placed[self.task_of(pod)].append(pod)

        def is_whole(each: Subgroup) -> bool:
            return (sum(map(is_whole, each.children)) if each.children else has[each.name]) >= each.least

        def short(each: Subgroup) -> list[str]:
            if is_whole(each):
                return [name for child in each.children for name in short(child)]
            return [] if each.children or has[each.name] + beside[each.name] >= each.least else [each.name]

        return {name: placed[name] for name in short(root) if name in placed}

    def unread(self, planned: bool, members: Sequence[pods.Pod] = ()) -> Iterator[str]:
        if (root := self.subgroups()) and (not planned or root.has_choice(of_nested=True)):
            yield LEAST_SUBGROUPS + (" for subgroups with subgroups (those that have their pods are needed)" * planned)
        elif tree.lacks_children() if (tree := self._tree()) else self.spec.get(LEAST_SUBGROUPS):
            yield f"{LEAST_SUBGROUPS} (above the number of subgroups)"
        yield from super().unread(planned, members)

    def _unread_field(self, key: str, value: Any, planned: bool, members: Sequence[pods.Pod]) -> Iterator[str]:
        if key in (DELAY[0], STALENESS[0]):
            yield from (f"spec.{key}",) if _valid_s(key, value) is None else ()
        elif key == CONSTRAINT:
            read = ("topology", LEVEL) if planned and self.level else ("topology",)
            yield from (f"spec.{key}.{each}" for each in sorted(value) if value[each] and each not in read)
        elif key == SUBGROUPS:
            others = set(self._unread_of_subgroups(planned, planned and not self._has_own_words(members)))
            yield from (
                f"spec.{key}[].{each}" for each in sorted(others - {"name", "parent", "minMember", LEAST_SUBGROUPS})
            )
        elif key not in (LEAST_SUBGROUPS, *BOOKKEEPING) and (key, value) not in (
            PROTECTION,
            (PROTECTION[0], "preemptible"),
        ):
            yield f"spec.{key}"

    def _unread_of_subgroups(self, planned: bool, parted: bool) -> Iterator[str]:
        """Yield the fields of its subgroups, but for the levels that hold."""
        near, whole = self._near(), self._parent_of_all() if planned else {}
        for part in self._subgroups():
            wanted = part.get(CONSTRAINT) or {}
            yield from (key for key in part if part[key] and key != CONSTRAINT)
            if part is whole or (parted and part["name"] in near and self._level(part)):
                yield from (f"{CONSTRAINT}.{PREFERRED}",) if wanted.get(PREFERRED) else ()
            elif wanted:
                yield CONSTRAINT + ("" if wanted.get("topology") else " (it names no topology)")

    def _parent_of_all(self) -> JsonObject:
        """Return the subgroup of KAI whose level is that of the gang: it has all pods, and some require another level.

        Its domain lies inside that of the PodGroup, so it stands for both.
        """
        outer = self._level(self.spec)
        listed, parent = {each["name"]: each for each in self._subgroups()}, self._tree()
        while parent is not None and len(parent.children) == 1:
            [parent] = parent.children
            if (level := self._level(listed[parent.name])) and self._lies_inside(level, outer):
                differs = any(self._level(listed[each.name]) not in ("", level) for each in parent.below())
                return listed[parent.name] if differs else {}
        return {}

    def _lies_inside(self, level: str, outer: str) -> bool:
        """Return whether the domains of a level are known to be parts of those of the PodGroup's level, "" for none."""
        topology = str((self.spec.get(CONSTRAINT) or {}).get("topology") or "")
        own = list((self.objects.projected(TOPOLOGIES, topology) or {}).values()) if outer else []
        for order in (own, [*levels.COARSE, *levels.FINE]):
            if level in order and outer in order:
                return order.index(outer) < order.index(level)
        return not outer or level == levels.HOSTNAME != outer

    def _near(self) -> dict[str, outlines.Neighbours]:
        """Return for each subgroup of KAI the outermost one, itself or above it, whose level holds for it.

        A role shares one domain with others. So the level of a parent gives way where one below it requires another.
        """
        own = {each["name"]: self._level(each) for each in self._subgroups()}
        near = {name: outlines.Neighbours(name, own[name]) for name in self.tasks() if own[name]}
        for parent in reversed(list(root.below())) if (root := self._tree()) else ():
            below = [each.name for each in parent.below()]
            level = own[parent.name]
            if below and level and all(own[name] in ("", level) for name in below):
                near |= dict.fromkeys((parent.name, *below), outlines.Neighbours(parent.name, level, nested=True))
        return near

    def _tree(self) -> Subgroup | None:
        if not (listed := self._subgroups()):
            return None
        minimums, below = self.tasks(), defaultdict(list)
        for each in listed:
            below[str(each.get("parent") or "").lower()].append(each)

        def read(name: str, item: JsonObject, field: str) -> Subgroup:
            # Each list of children is taken once, so a name that stands twice makes no circle.
            children = tuple(read(each["name"], each, "spec.subGroups[]") for each in below.pop(name, ()))
            if not children:
                return Subgroup(name, minimums.get(name, 0))
            least = outlines.amount(item.get(LEAST_SUBGROUPS), len(children), self.where, f"{field}.{LEAST_SUBGROUPS}")
            return Subgroup(name, least, children)

        return read("", self.spec, "spec")

    def _subgroups(self) -> list[JsonObject]:
        listed = self.spec.get("subGroups") or []
        if not all(isinstance(each, Mapping) and each.get("name") for each in listed):
            raise bad_input.BadInput("lacks a name", file=self.where, field="spec.subGroups", remedy="name each")
        return list(listed)

    def _level(self, spec: JsonObject) -> str:
        """Return the level that it or a subgroup requires; KAI needs a topology for that."""
        wanted = spec.get(CONSTRAINT) or {}
        level = str(wanted.get(LEVEL) or "") if wanted.get("topology") else ""
        aliases = self.objects.projected(TOPOLOGIES, str(wanted["topology"])) if level else None
        return str((aliases or {}).get(level, level))


class Kai(interfaces.BatchScheduler):
    """kai.scheduler, and Run:ai."""

    watches, pod_group = (PodGroup.watch, TOPOLOGIES), PodGroup
    scheduler_names, domain = SCHEDULERS, "kai.scheduler"
    grouping_keys = group_keys = (GROUP,)
    subgroup_label, protection_keys = SUBGROUP, (PREEMPTIBILITY,)
    owner_keys = (QUEUE, PREEMPTIBILITY, DELAY_KEY, STALENESS_KEY)
    topology_keys = (
        "kai.scheduler/topology-required-placement",
        "kai.scheduler/topology-preferred-placement",
        "kai.scheduler/segment-topology-required-placement",
        "kai.scheduler/segment-topology-preferred-placement",
    )
    known_keys = (*owner_keys, *topology_keys, SUBGROUP, MIN_MEMBER)
    ignored_keys = r"kai\.scheduler/(top-owner-metadata|topology|skip-podgrouper|numa-placement-.*|.*-timestamp)"

    def job_minimum(self, notes: Mapping[str, str]) -> int | None:
        text = notes.get(MIN_MEMBER, "")
        return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else None

    def queue(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        """The owner's precedes that of its pod."""
        return QUEUE, group_labels.value(items, QUEUE)

    def guarantees(self, item: JsonObject) -> bool:
        return (group_labels.value([item], PREEMPTIBILITY) or "").lower() == PROTECTED

    def preemption_delay_s(self, pod: pods.Pod, objects: outlines.Objects) -> float:
        return _period_s(pod, objects, DELAY)

    def grace_s(self, members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None) -> float:
        """The longest period of the pods counts, so it does not matter which of them is lost."""
        unlike = {
            (pod.owner.uid, pod.annotations.get(GROUP), pod.annotations.get(STALENESS_KEY)): pod for pod in members
        }
        periods_s = (_period_s(pod, objects, STALENESS, owner) for pod in unlike.values())
        return max((math.inf if period_s < 0 else period_s for period_s in periods_s), default=0.0)

    def unread(
        self, workload: observed_gangs.ObservedGang, sources: Sequence[group_objects.Source], objects: outlines.Objects
    ) -> Iterator[str]:
        gang, operator = workload.gang, operators.of(workload.identity)
        if gang is None:
            return
        for items in (source.carriers for source in unread_keys.without_group(sources)):
            name = group_labels.value(items, PRIORITY)
            named = objects.get(well_known.PRIORITY_CLASS, "", name) if name else None
            of_kai = name and (named or group_labels.value(items, QUEUE))  # the label has no prefix
            if of_kai and (named or {}).get("value") != gang.priority:
                yield f"the label {PRIORITY} is not read; for a priority, name the class in the pods' {unread_keys.PRIORITY}"
        # A PodGroup that KAI has created from the annotation says the same in its fields.
        for source in () if operator.of_batch_scheduler else sources:
            least = group_labels.value(source.items, MIN_MEMBER) or ""
            applies = least.isdecimal() and len(least) < 10 and gang.minimum == min(int(least), gang.size)
            if least and not (applies and operator.uniform):
                yield f"{MIN_MEMBER} is not read here; for a minimum of pods, write {names.MIN_MEMBER}"

    def unread_on_template(self, notes: Mapping[str, str], scheduler: str | None) -> Iterator[str]:
        for key in SHARES if scheduler not in SCHEDULERS else ():
            if key in notes:
                yield f"annotation {key} gives no share of a GPU without KAI; ask for one in capacity.requests of a claim"


def of_subgroups(
    root: Subgroup,
    of: Callable[[pods.Pod], str],
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
) -> task_minimums.Tasks:
    """Return the subgroups of a PodGroup of KAI that needs only some of them.

    Needed are those that have started, then those that lack the fewest pods, the smallest first. One with several
    innermost subgroups is needed as soon as it has its pods: nothing lets several roles join together.
    """
    there = task_minimums.counting(members, beside)
    has, started = Counter(map(of, there)), set(map(of, filter(task_minimums.has_started, there)))

    def lacks(group: Subgroup) -> int:
        if not group.children:
            return max(0, group.least - has[group.name])
        return sum(sorted(map(lacks, group.children))[: group.least])

    def order(group: Subgroup) -> tuple[bool, int, bool, int]:
        inner = list(group.innermost())
        waits = started.isdisjoint(each.name for each in inner)
        return waits, lacks(group), len(inner) == 1, sum(each.least for each in inner)

    minimums: dict[str, int] = {}
    optional: set[str] = set()
    short: set[str] = set()

    def take(group: Subgroup, needed: bool) -> None:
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
    return task_minimums.Tasks("subgroup", minimums, of, optional=frozenset(optional), short=frozenset(short))


def _period_s(
    pod: pods.Pod, objects: outlines.Objects, written: tuple[str, str], owner: JsonObject | None = None
) -> float:
    """Return the first valid time of a pod's PodGroup, its owner and itself; 0 for none."""
    field, key = written
    group = batch_pod_groups.of(pod, objects)
    items = [(group and group.item) or {}, *group_labels.carriers(pod, objects, owner)]
    texts = [group and group.spec.get(field), *(outlines.annotations(item).get(key) for item in items)]
    periods_s = (_valid_s(field, text) for text in texts if text)
    return next((period_s for period_s in periods_s if period_s is not None), 0.0)


def _valid_s(field: str, text: object) -> float | None:
    """Return the time that is written for a field of KAI; None for one that KAI ignores, such as a negative delay."""
    period_s = group_objects.duration_s(text)
    return None if period_s is not None and period_s < 0 and field == DELAY[0] else period_s
