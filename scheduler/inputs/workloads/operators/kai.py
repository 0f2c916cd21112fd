"""KAI Scheduler support: PodGroups with subgroups and topologies, queues, preemption delays and staleness grace periods."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import levels, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, observed_gangs, operators, watched_kinds, well_known
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects, task_minimums, unread_keys

KIND = "KaiPodGroup"
SCHEDULERS = ("kai-scheduler", "runai-scheduler")

# Pod labels or annotations. Some may also be on owners and PodGroups.
GROUP = "pod-group-name"
SUBGROUP = "kai.scheduler/subgroup-name"
QUEUE = "kai.scheduler/queue"
PRIORITY = "priorityClassName"
PREEMPTIBILITY, PROTECTED = "kai.scheduler/preemptibility", "non-preemptible"
MIN_MEMBER = "kai.scheduler/batch-min-member"
"""The Job annotation that sets the minimum number of pods needed to start."""
SHARES = ("gpu-fraction", "gpu-memory")
"""Annotations with which a pod requests a GPU fraction from KAI, without any resource request or claim."""

DELAY_KEY, STALENESS_KEY = "kai.scheduler/preemption-delay", "kai.scheduler/staleness-grace-period"
DELAY = "preemptionDelay", DELAY_KEY
"""The PodGroup field and annotation for how long a gang waits before preempting, so that a new node can arrive first."""
STALENESS = "stalenessGracePeriod", STALENESS_KEY
"""The PodGroup field and annotation for how long a gang that lost pods escapes eviction. Negative means forever."""

CONSTRAINT, SUBGROUPS, LEAST_SUBGROUPS = "topologyConstraint", "subGroups", "minSubGroup"
LEVEL, PREFERRED = "requiredTopologyLevel", "preferredTopologyLevel"

BOOKKEEPING = ("parallelism", "completions", "backoffLimit", "markUnschedulable", "schedulingBackoff")
"""KAI PodGroup fields that do not affect where or when pods start."""

PROTECTION = ("preemptibility", PROTECTED)
"""The KAI PodGroup field and value that forbid eviction."""


@dataclass(frozen=True, slots=True)
class Subgroup:
    """A node in the subgroup tree of a KAI PodGroup. The root is the PodGroup itself.

    Attributes
    ----------
    least : int
        The number of `children` that must start, or the number of pods for a leaf.
    """

    name: str
    least: int
    children: tuple[Subgroup, ...] = ()

    def innermost(self) -> Iterator[Subgroup]:
        """Yield the leaf subgroups, which contain the pods."""
        if not self.children:
            yield self
        for child in self.children:
            yield from child.innermost()

    def below(self) -> Iterator[Subgroup]:
        """Yield all descendants in pre-order."""
        for child in self.children:
            yield child
            yield from child.below()

    def has_choice(self, of_nested: bool = False) -> bool:
        """Return whether this subgroup or a descendant needs only some of its children.

        With `of_nested`, count only choices in which a child has children of its own.
        """
        among = not of_nested or any(child.children for child in self.children)
        own = self.least < len(self.children) and among
        return own or any(child.has_choice(of_nested) for child in self.children)

    def lacks_children(self) -> bool:
        """Return whether this subgroup or a descendant needs more children than it lists. KAI then waits for more."""
        return 0 < len(self.children) < self.least or any(child.lacks_children() for child in self.children)


def read_aliases(item: dict[str, Any]) -> JsonDict:
    """Map a KAI Topology's level aliases to node labels, coarsest first. A label without an alias maps to itself."""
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
)


class PodGroup(group_objects.PodGroup):
    """A KAI PodGroup (scheduling.run.ai)."""

    watch = group_objects.watch("scheduling.run.ai/v2alpha2", KIND, "podgroups.run.ai")
    parts_field, task_noun = SUBGROUPS, "subgroup"
    lasting_fields = (*group_objects.PodGroup.lasting_fields, PROTECTION[0])

    @property
    def level(self) -> str:
        return self._level(self._parent_of_all()) or self._level(self.spec)

    @property
    def is_protected(self) -> bool:
        return PROTECTION in self.spec.items()

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, gang_specs.Neighbours]:
        if not any(map(self._level, self._subgroups())) or self._has_own_words(members):
            return {}
        near = self._near()
        return {pod.uid: near[self.task_of(pod)] for pod in members if self.task_of(pod) in near}

    def least(self) -> int:
        """Return the sum of the leaf subgroups' minimums, or ``minMember`` if there are no subgroups, as KAI does."""
        return max(1, sum(self.tasks().values())) if self.spec.get(SUBGROUPS) else super().least()

    def tasks(self) -> dict[str, int]:
        listed = self._subgroups()
        parents = {str(each.get("parent") or "").lower() for each in listed}
        inner = (each for each in listed if each["name"] not in parents)
        field = "spec.subGroups[].minMember"
        return {each["name"]: gang_specs.amount(each.get("minMember"), 1, self.where, field) for each in inner}

    def task_of(self, pod: pods.Pod) -> str:
        return pod.labels.get(SUBGROUP, "")

    def needs(self, members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> tuple[int, task_minimums.Tasks | None]:
        if (root := self.subgroups()) is None:
            return super().needs(members, beside)
        chosen = of_subgroups(root, self.task_of, members, beside)
        return chosen.least, chosen

    def subgroups(self) -> Subgroup | None:
        """Return the subgroup tree if some subgroups are optional, or None if all are required."""
        root = self._tree()
        return root if root is not None and root.has_choice() else None

    def stale(self, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
        """Return the ungated pods of each leaf subgroup that is below its minimum while all its ancestors meet theirs."""
        root, members = self.subgroups(), list(members)
        if root is None or any(map(gang_specs.has_succeeded, members)):  # as in KAI: the group may be finishing
            return {}
        has, beside = Counter[str](), Counter[str]()
        placed: dict[str, list[pods.Pod]] = defaultdict(list)
        for pod in (pod for pod in members if not (pod.is_finished_or_abandoned or pod.deleting)):
            has[self.task_of(pod)] += bool(pod.place)
            beside[self.task_of(pod)] += not (pod.place or pod.has_devices)  # may be bound at any moment
            if pod.ungated:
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
        elif self._lacks_subgroups():
            yield f"{LEAST_SUBGROUPS} (above the number of subgroups)"
        yield from super().unread(planned, members)

    def _lacks_subgroups(self) -> bool:
        """Return whether any ``minSubGroup`` exceeds the number of subgroups that it applies to."""
        if tree := self._tree():
            return tree.lacks_children()
        return bool(self.spec.get(LEAST_SUBGROUPS))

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
        """Yield the fields that are set on subgroups, except the required topology levels that Muster enforces."""
        near, whole = self._near(), self._parent_of_all() if planned else {}
        for part in self._subgroups():
            wanted = part.get(CONSTRAINT) or {}
            yield from (key for key in part if part[key] and key != CONSTRAINT)
            if part is whole or (parted and part["name"] in near and self._level(part)):
                yield from (f"{CONSTRAINT}.{PREFERRED}",) if wanted.get(PREFERRED) else ()
            elif wanted:
                yield CONSTRAINT + ("" if wanted.get("topology") else " (it names no topology)")

    def _parent_of_all(self) -> JsonObject:
        """Return the subgroup whose topology level should become the gang's level, or {} if there is none.

        It must contain all pods and have a descendant that requires a different level. Its level is finer than the
        PodGroup's, so enforcing it satisfies both.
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
        """Return whether `level` is certainly finer than the PodGroup's level `outer`. This is true if `outer` is empty."""
        topology = str((self.spec.get(CONSTRAINT) or {}).get("topology") or "")
        own = list((self.objects.projected(TOPOLOGIES, topology) or {}).values()) if outer else []
        for order in (own, [*levels.COARSE_LABELS, *levels.FINE_LABELS]):
            if level in order and outer in order:
                return order.index(outer) < order.index(level)
        return not outer or level == levels.HOSTNAME != outer

    def _near(self) -> dict[str, gang_specs.Neighbours]:
        """Map each subgroup to the outermost subgroup, itself or an ancestor, with whose pods it must share a domain.

        A role can share only one domain, so an ancestor's level is dropped if a descendant requires a different level.
        """
        own = {each["name"]: self._level(each) for each in self._subgroups()}
        near = {name: gang_specs.Neighbours(name, own[name]) for name in self.tasks() if own[name]}
        for parent in reversed(list(root.below())) if (root := self._tree()) else ():
            below = [each.name for each in parent.below()]
            level = own[parent.name]
            if below and level and all(own[name] in ("", level) for name in below):
                near |= dict.fromkeys((parent.name, *below), gang_specs.Neighbours(parent.name, level, nested=True))
        return near

    def _tree(self) -> Subgroup | None:
        if not (listed := self._subgroups()):
            return None
        minimums, below = self.tasks(), defaultdict(list)
        for each in listed:
            below[str(each.get("parent") or "").lower()].append(each)

        def read(name: str, item: JsonObject, field: str) -> Subgroup:
            # Each list of children is consumed once, so a duplicate name cannot create a cycle.
            children = tuple(read(each["name"], each, "spec.subGroups[]") for each in below.pop(name, ()))
            if not children:
                return Subgroup(name, minimums.get(name, 0))
            least = gang_specs.amount(
                item.get(LEAST_SUBGROUPS), len(children), self.where, f"{field}.{LEAST_SUBGROUPS}"
            )
            return Subgroup(name, least, children)

        return read("", self.spec, "spec")

    def _subgroups(self) -> list[JsonObject]:
        listed = self.spec.get("subGroups") or []
        if not all(isinstance(each, Mapping) and each.get("name") for each in listed):
            raise bad_input.BadInput("lacks a name", file=self.where, field="spec.subGroups", remedy="name each")
        return list(listed)

    def _level(self, spec: JsonObject) -> str:
        """Return the required topology level of a PodGroup or subgroup spec, with aliases resolved.

        Return "" if the spec names no Topology, which KAI needs too.
        """
        wanted = spec.get(CONSTRAINT) or {}
        level = str(wanted.get(LEVEL) or "") if wanted.get("topology") else ""
        aliases = self.objects.projected(TOPOLOGIES, str(wanted["topology"])) if level else None
        return str((aliases or {}).get(level, level))


class Kai(interfaces.BatchScheduler):
    """Reads the PodGroups, labels and annotations of the KAI and Run:ai schedulers."""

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

    def gang_minimum_of_job(self, notes: Mapping[str, str]) -> int | None:
        text = notes.get(MIN_MEMBER, "")
        return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else None

    def find_queue_key_and_name(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        """Return KAI's queue key and the queue name. An owner's value overrides the pod's."""
        return QUEUE, group_labels.value(items, QUEUE)

    def forbids_eviction_and_borrowing(self, item: JsonObject) -> bool:
        return (group_labels.value([item], PREEMPTIBILITY) or "").lower() == PROTECTED

    def preemption_delay_s(self, pod: pods.Pod, objects: gang_specs.Objects) -> float:
        return _period_s(pod, objects, DELAY)

    def incomplete_gang_grace_period_s(
        self, members: Iterable[pods.Pod], objects: gang_specs.Objects, owner: JsonObject | None
    ) -> float:
        """Return the longest staleness grace period among the pods, so that it does not matter which pod is lost."""
        unlike = {
            (pod.owner.uid, pod.annotations.get(GROUP), pod.annotations.get(STALENESS_KEY)): pod for pod in members
        }
        periods_s = (_period_s(pod, objects, STALENESS, owner) for pod in unlike.values())
        return max((math.inf if period_s < 0 else period_s for period_s in periods_s), default=0.0)

    def warnings_for_ignored_keys(
        self,
        workload: observed_gangs.ObservedGang,
        sources: Sequence[group_objects.Source],
        objects: gang_specs.Objects,
    ) -> Iterator[str]:
        gang, operator = workload.gang, operators.of(workload.identity)
        if gang is None:
            return
        for items in (source.carriers for source in unread_keys.without_group(sources)):
            name = group_labels.value(items, PRIORITY)
            named = objects.get(well_known.PRIORITY_CLASS, "", name) if name else None
            of_kai = name and (named or group_labels.value(items, QUEUE))  # the unprefixed label may not be KAI's
            if of_kai and (named or {}).get("value") != gang.priority:
                yield (
                    f"the label {PRIORITY} is not read; to set a priority, name the class in the pods' "
                    f"{unread_keys.PRIORITY}"
                )
        # A PodGroup that KAI created from the annotation has the same minimum in its fields.
        for source in () if operator.of_batch_scheduler else sources:
            least = group_labels.value(source.items, MIN_MEMBER) or ""
            applies = least.isdecimal() and len(least) < 10 and gang.min_pods_to_start == min(int(least), gang.size)
            if least and not (applies and operator.has_uniform_pods):
                yield f"{MIN_MEMBER} is not read here; to set a minimum number of pods, use {names.MIN_MEMBER}"

    def warnings_for_template_annotations(self, notes: Mapping[str, str], scheduler: str | None) -> Iterator[str]:
        for key in SHARES if scheduler not in SCHEDULERS else ():
            if key in notes:
                yield f"annotation {key} has no effect without KAI; request a GPU fraction in capacity.requests of a claim"


def of_subgroups(
    root: Subgroup,
    of: Callable[[pods.Pod], str],
    members: Sequence[pods.Pod],
    beside: Iterable[pods.Pod],
) -> task_minimums.Tasks:
    """Choose which leaf subgroups of a KAI PodGroup with ``minSubGroup`` are required, optional or excluded.

    Started subgroups are required first, then the most complete, smallest first. A subgroup with several leaves is
    required as soon as it has its pods, because several roles cannot join a running gang atomically.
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
    living = {of(pod) for pod in members if not pod.is_finished_or_abandoned}
    if living and living <= short:  # a gang without pods would count as ended
        first = min(living)
        minimums[first] = next(each.least for each in root.innermost() if each.name == first)
        short.remove(first)
    return task_minimums.Tasks("subgroup", minimums, of, optional=frozenset(optional), short=frozenset(short))


def _period_s(
    pod: pods.Pod, objects: gang_specs.Objects, written: tuple[str, str], owner: JsonObject | None = None
) -> float:
    """Return the first valid duration in a pod's PodGroup, its owners or the pod, or 0. `written` is (field, annotation)."""
    field, key = written
    group = batch_pod_groups.of(pod, objects)
    items = [(group and group.item) or {}, *group_labels.carriers(pod, objects, owner)]
    texts = [group and group.spec.get(field), *(gang_specs.annotations(item).get(key) for item in items)]
    periods_s = (_valid_s(field, text) for text in texts if text)
    return next((period_s for period_s in periods_s if period_s is not None), 0.0)


def _valid_s(field: str, text: object) -> float | None:
    """Parse a KAI duration field into seconds. Return None for a value that KAI ignores, such as a negative delay."""
    period_s = group_objects.duration_s(text)
    return None if period_s is not None and period_s < 0 and field == DELAY[0] else period_s
