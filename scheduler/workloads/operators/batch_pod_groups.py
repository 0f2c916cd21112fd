"""The PodGroups of Volcano and KAI, which pods name by an annotation, and those of Koordinator, which they name by a label.

Where the cluster does not serve such a kind, or Muster may not watch it, the mark makes no gang.
"""

import math
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import orjson

from scheduler.common import bad_input
from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.model import levels, names
from scheduler.objects import node_selection, pods
from scheduler.workloads import outlines, topology_requests, well_known
from scheduler.workloads.operators import group_labels

VERSIONS = {
    well_known.VOLCANO_POD_GROUP: "scheduling.volcano.sh/v1beta1",
    well_known.KAI_POD_GROUP: "scheduling.run.ai/v2alpha2",
    well_known.KOORDINATOR_POD_GROUP: "scheduling.sigs.k8s.io/v1alpha1",
    well_known.SIGS_POD_GROUP: "scheduling.x-k8s.io/v1alpha1",
}

WITHOUT_WISH = (*(("queue", name) for name in group_labels.DEFAULT_QUEUES), ("preemptibility", "preemptible"))
"""Fields with values that ask for nothing which Muster does not do."""

BOOKKEEPING = ("parallelism", "completions", "backoffLimit", "markUnschedulable", "schedulingBackoff")
"""Fields of KAI that say nothing about where and when pods start."""

PROTECTION = ("preemptibility", well_known.KAI_PROTECTED)
"""The field of KAI that forbids evictions, with that value."""

LEVEL, PREFERRED = "requiredTopologyLevel", "preferredTopologyLevel"

NETWORK, POLICIES, CONSTRAINT = "networkTopology", "subGroupPolicy", "topologyConstraint"

OF_POLICIES = ("name", "labelSelector", "matchLabelKeys")
"""Fields of Volcano that only say which pods are a subgroup."""

SIZE, LEAST_OF_POLICY = "subGroupSize", "minSubGroups"

OWN_WORDS = (names.ROLE, names.RANK, *topology_requests.KEYS)
"""Annotations by which users have said in Muster's words where the pods are to each other."""

LEAST_SUBGROUPS = "minSubGroup"

MINIMUMS = ("minMember", LEAST_SUBGROUPS)

SYSTEM_CLASSES = "system-"
"""Clusters keep these classes from users by a ResourceQuota, which sees only pods."""

UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
AMOUNT = re.compile(rf"([0-9]{{1,10}}(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(UNITS_S)})")
"""A part of a duration of Go, such as ``1h30m``."""

LONGEST_S = 2**63 / 1e9
"""Go refuses longer durations."""

LASTING_FIELDS = ("queue", "priorityClassName", PROTECTION[0])
LASTING_MARKS = (
    names.TENANT,
    names.PREEMPTIBLE,
    well_known.VOLCANO_PREEMPTABLE,
    well_known.KAI_PREEMPTIBILITY,
    well_known.KOORDINATOR_PROTECTED,
    well_known.KOORDINATOR_PREEMPTIBLE,
)
"""What holds for the pods of a PodGroup also after it is deleted."""

OPEN = "Open"
"""The only state of a Queue in which Volcano starts its pods."""

Tier = tuple[int, str]
"""Number and name of the tier of a HyperNode of Volcano."""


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


@dataclass(frozen=True, slots=True)
class Policy:
    """An entry of Volcano's ``subGroupPolicy``: `least` of its subgroups have to start, and each starts with `size` pods."""

    name: str
    size: int
    least: int


@dataclass(frozen=True, slots=True)
class Group:
    """A PodGroup that a pod names; `item` is None while it does not exist, and `objects` finds what levels are called."""

    kind: str
    namespace: str
    name: str
    item: JsonObject | None
    objects: outlines.Objects = outlines.nothing

    @property
    def where(self) -> str:
        """Return it as users call it."""
        return f"PodGroup {self.namespace}/{self.name}"

    @property
    def spec(self) -> JsonObject:
        """Return its spec, empty for none."""
        return (self.item or {}).get("spec") or {}

    @property
    def level(self) -> str:
        """Return the node label of which all its pods have to share a value, "" for none; KAI needs a topology for it."""
        return self._level(self._parent_of_all()) or self._level(self.spec)

    def _parent_of_all(self) -> JsonObject:
        """Return the subgroup of KAI whose level is that of the gang: it has all pods, and some require another level.

        Its domain lies inside that of the PodGroup, so it stands for both.
        """
        if self.kind != well_known.KAI_POD_GROUP:
            return {}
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
        own = list((self.objects(well_known.KAI_TOPOLOGY, "", topology) or {}).values()) if outer else []
        for order in (own, [*levels.COARSE, *levels.FINE]):
            if level in order and outer in order:
                return order.index(outer) < order.index(level)
        return not outer or level == levels.HOSTNAME != outer

    def required(self, members: Iterable[pods.Pod]) -> str:
        """Return the level of its gang. The name of a tier of Volcano gives way to a level that is written for Muster."""
        notes = (outlines.annotations(self.item or {}), *(pod.annotations for pod in members))
        own = self.level and self.kind == well_known.VOLCANO_POD_GROUP and any(map(has_level, notes))
        return "" if own else self.level

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, outlines.Neighbours]:
        """Return by UID the subgroups with a level that some pods are of; none where these have a topology or ranks.

        Raises
        ------
        BadInput
        """
        listed = self._parts()
        if not any(map(self._level, listed)) or self._has_own_words(members):
            return {}
        if self.kind == well_known.KAI_POD_GROUP:
            near = self._near()
            return {pod.uid: near[self.task_of(pod)] for pod in members if self.task_of(pod) in near}
        parts = {pod.uid: _partition(listed, pod) for pod in members}
        named = {uid: (name, self._level(policy)) for uid, (name, policy) in parts.items()}
        return {uid: outlines.Neighbours(name, level) for uid, (name, level) in named.items() if level}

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

    def _has_own_words(self, members: Iterable[pods.Pod]) -> bool:
        above = outlines.annotations(self.item or {})
        for_roles = names.SEGMENT_LEVEL in above or names.SPREAD_LEVEL in above
        return for_roles or any(key in pod.annotations for pod in members for key in OWN_WORDS)

    def _parts(self) -> list[JsonObject]:
        """Return the subgroups of KAI, or the policies of Volcano."""
        if self.kind == well_known.KAI_POD_GROUP:
            return self._subgroups()
        return [each for each in self.spec.get(POLICIES) or () if isinstance(each, Mapping)]

    @property
    def queue(self) -> str:
        """Return the queue that it names; "" for none, and for the one that operators write where users name none."""
        queue = str(self.spec.get("queue") or "")
        return "" if ("queue", queue) in WITHOUT_WISH else queue

    @property
    def has_queue(self) -> bool:
        """Return whether its kind has a field for the queue; in Koordinator each pod names its quota itself."""
        return self.kind != well_known.KOORDINATOR_POD_GROUP

    def tenant(self, objects: outlines.Objects) -> str:
        """Return the tenant of its label, else its queue if the quotas name such a tenant; "" for neither."""
        has_quota = bool(self.queue) and objects(well_known.TENANT, "", self.queue) is not None
        return outlines.labels(self.item or {}).get(names.TENANT) or (self.queue if has_quota else "")

    def priority_class(self, objects: outlines.Objects) -> JsonObject | None:
        """Return the PriorityClass that it names; None for none, and for one that is not there or is Kubernetes' own."""
        name = str(self.spec.get("priorityClassName") or "")
        return objects(well_known.PRIORITY_CLASS, "", name) if name and not name.startswith(SYSTEM_CLASSES) else None

    def least(self) -> int:
        """Return how many pods it needs; KAI reads no ``minMember`` beside subgroups.

        Raises
        ------
        BadInput
        """
        of_policies = sum(policy.size * policy.least for policy in self.policies())
        return max(1, of_policies, sum(self.tasks().values()) if self.spec.get("subGroups") else self._written())

    def was_satisfied(self, members: Iterable[pods.Pod]) -> bool:
        """Return whether it needs its minimum only once, and a pod has succeeded since it was made."""
        if self.kind != well_known.KOORDINATOR_POD_GROUP or self.item is None:
            return False
        made = self.item["metadata"].get("creationTimestamp", "")
        policies = map(outlines.annotations(self.item).get, well_known.MATCH_POLICIES)
        once = next(filter(None, policies), "") == well_known.ONCE_SATISFIED
        # A pod without devices may have run before the group had its minimum.
        return once and any(pod.released and outlines.has_succeeded(pod) and pod.started >= made for pod in members)

    def policies(self) -> list[Policy]:
        """Return the policies of Volcano that say more than which pods share a domain.

        Raises
        ------
        BadInput
        """
        return list(filter(None, map(self._policy, self._parts()))) if self.kind == well_known.VOLCANO_POD_GROUP else []

    def subgroup_of(self, pod: pods.Pod) -> tuple[str, Policy | None]:
        """Return the subgroup of a pod with its policy, if that is one of `policies`; otherwise its task.

        Raises
        ------
        BadInput
        """
        name, item = _partition(self._parts(), pod)
        return (name, policy) if (policy := self._policy(item)) else (self.task_of(pod), None)

    def selecting(self) -> set[str]:
        """Return the labels by which the policies of Volcano tell their subgroups apart."""
        keys: set[str] = set()
        for policy in self._parts() if self.kind == well_known.VOLCANO_POD_GROUP else ():
            wanted = node_selection.label_requirements(policy.get("labelSelector") or {})
            keys.update(policy.get("matchLabelKeys") or (), (each.key for each in wanted))
        return keys

    def _policy(self, item: JsonObject) -> Policy | None:
        size = max(1, outlines.amount(item.get(SIZE), 1, self.where, f"spec.{POLICIES}[].{SIZE}"))
        least = outlines.amount(item.get(LEAST_OF_POLICY), 0, self.where, f"spec.{POLICIES}[].{LEAST_OF_POLICY}")
        return Policy(_policy_name(item), size, least) if item.get("matchLabelKeys") and (size > 1 or least) else None

    def tasks(self) -> dict[str, int]:
        """Return the minimum of each task or innermost subgroup; Volcano keeps none where they exceed ``minMember``.

        Raises
        ------
        BadInput
        """
        if self.kind == well_known.KAI_POD_GROUP:
            listed = self._subgroups()
            parents = {str(each.get("parent") or "").lower() for each in listed}
            inner = (each for each in listed if each["name"] not in parents)
            field = "spec.subGroups[].minMember"
            return {each["name"]: outlines.amount(each.get("minMember"), 1, self.where, field) for each in inner}
        tasks = {
            name: outlines.amount(least, 0, self.where, f"spec.minTaskMember[{name}]")
            for name, least in (self.spec.get("minTaskMember") or {}).items()
        }
        return tasks if sum(tasks.values()) <= self._written() else dict.fromkeys(tasks, 0)

    def subgroups(self) -> Subgroup | None:
        """Return the tree of its subgroups if it needs only some of them; None where it needs all.

        Raises
        ------
        BadInput
        """
        root = self._tree()
        return root if root is not None and root.has_choice() else None

    def _tree(self) -> Subgroup | None:
        if self.kind != well_known.KAI_POD_GROUP or not (listed := self._subgroups()):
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

    def task_of(self, pod: pods.Pod) -> str:
        """Return the task or subgroup of a pod, "" for none."""
        if self.kind == well_known.KAI_POD_GROUP:
            return pod.labels.get(well_known.KAI_SUBGROUP, "")
        return pod.annotations.get(well_known.VOLCANO_TASK) or pod.labels.get(well_known.VOLCANO_TASK, "")

    def unread(self, planned: bool, members: Sequence[pods.Pod] = ()) -> Iterator[str]:
        """Yield the fields that have no effect; `planned` is whether its pods, the `members`, are planned as this group.

        Raises
        ------
        BadInput
        """
        if (root := self.subgroups()) and (not planned or root.has_choice(of_nested=True)):
            yield LEAST_SUBGROUPS + (" for subgroups with subgroups (those that have their pods are needed)" * planned)
        elif tree.lacks_children() if (tree := self._tree()) else self.spec.get(LEAST_SUBGROUPS):
            yield f"{LEAST_SUBGROUPS} (above the number of subgroups)"
        for key, value in sorted(self.spec.items()):
            if not value or key in (*MINIMUMS, *BOOKKEEPING) or (key, value) in (*WITHOUT_WISH, PROTECTION):
                continue
            if key in (well_known.KAI_DELAY[0], well_known.KAI_STALENESS[0]):
                yield from (f"spec.{key}",) if _valid_s(key, value) is None else ()
            elif key == CONSTRAINT:
                read = ("topology", LEVEL) if planned and self.level else ("topology",)
                yield from (f"spec.{key}.{each}" for each in sorted(value) if value[each] and each not in read)
            elif key == NETWORK:
                yield from () if planned and self.required(members) else (f"spec.{key}",)
            elif key in ("subGroups", POLICIES):
                others = set(self._unread_of_parts(planned, planned and not self._has_own_words(members)))
                yield from (f"spec.{key}[].{each}" for each in sorted(others - {"parent", *OF_POLICIES, *MINIMUMS}))
            elif key != "minTaskMember":
                yield f"spec.{key}"
            elif any(value.values()) and not any(self.tasks().values()):
                yield f"spec.{key} (its sum is above minMember)"

    def _unread_of_parts(self, planned: bool, parted: bool) -> Iterator[str]:
        """Yield the fields that its parts have, but for sizes where it is `planned`, and levels where it is `parted`."""
        near = self._near() if self.kind == well_known.KAI_POD_GROUP else {}
        whole = self._parent_of_all() if planned else {}
        for part in self._parts():
            has_pods = part["name"] in near if self.kind == well_known.KAI_POD_GROUP else part.get("matchLabelKeys")
            read = part is whole or (parted and has_pods and self._level(part))
            held = (
                *((NETWORK, CONSTRAINT) if read else ()),
                *((SIZE, LEAST_OF_POLICY) if planned and has_pods else ()),
            )
            # The API server writes the size 1 where users write none.
            left = (key for key in part if part[key] and key not in held and (key, part[key]) != (SIZE, 1))
            which = f" (of {_policy_name(part)}, which has no matchLabelKeys)" if planned else ""
            notes = dict.fromkeys((SIZE, LEAST_OF_POLICY), which)
            notes[CONSTRAINT] = "" if (part.get(CONSTRAINT) or {}).get("topology") else " (it names no topology)"
            yield from (key + notes.get(key, "") for key in left)
            if read and (part.get(CONSTRAINT) or {}).get(PREFERRED):
                yield f"{CONSTRAINT}.{PREFERRED}"

    def _written(self) -> int:
        return outlines.amount(self.spec.get("minMember"), 1, self.where, "spec.minMember")

    def _subgroups(self) -> list[JsonObject]:
        listed = self.spec.get("subGroups") or []
        if not all(isinstance(each, Mapping) and each.get("name") for each in listed):
            raise bad_input.BadInput("lacks a name", file=self.where, field="spec.subGroups", remedy="name each")
        return list(listed)

    def _level(self, spec: JsonObject) -> str:
        """Return the level that it or a part of it requires. Volcano calls a tier by the node label from which it is made."""
        network, wanted = spec.get(NETWORK) or {}, spec.get(CONSTRAINT) or {}
        if not network:
            level = str(wanted.get(LEVEL) or "") if wanted.get("topology") else ""
            aliases = self.objects(well_known.KAI_TOPOLOGY, "", str(wanted["topology"])) if level else None
            return str((aliases or {}).get(level, level))
        if (network.get("mode") or "hard") != "hard":
            return ""
        if isinstance(highest := network.get("highestTierAllowed"), int):
            known = self.objects(well_known.TIERS, "", "") or {}
            level = _level_of_tier(highest, known.get("tiers") or ())
            # The user has written only a number, so a name that is no level is no reason to refuse the gang.
            return "" if level in known.get("unknown", ()) else level
        return str(network.get("highestTierName") or "")


def _level_of_tier(highest: int, tiers: Collection[Tier]) -> str:
    """Return the name of the highest tier that a number allows; "" where its HyperNodes have none.

    Above its HyperNodes Volcano has one more tier, the whole cluster. A tier with several names means several networks.
    Volcano then also allows the lower HyperNodes of a network that lacks the highest tier, so no one level says the same.
    """
    allowed = [number for number, _ in tiers if number <= highest]
    if len(allowed) == len(tiers) and allowed and max(allowed) < highest:
        return "cluster"
    named = [number for number, name in tiers if name and number <= highest]
    called = {name for number, name in tiers if number == max(allowed, default=None)}
    return called.pop() if len(called) == 1 and len(named) == len(set(named)) else ""


def has_level(notes: Mapping[str, str]) -> bool:
    """Return whether annotations require a level in the words of Muster or Kueue."""
    return names.REQUIRED_LEVEL in notes or well_known.KUEUE_REQUIRED in notes


def _partition(policies: Sequence[JsonObject], pod: pods.Pod) -> tuple[str, JsonObject]:
    """Return name and policy of a pod's subgroup in Volcano, by the first policy whose labels it has; "" for none."""
    for policy in policies:
        values = [pod.labels.get(key, "") for key in policy.get("matchLabelKeys") or ()]
        wanted = node_selection.label_requirements(policy.get("labelSelector") or {})
        if values and all(values) and all(each.holds(pod.labels.get(each.key)) for each in wanted):
            return "-".join((_policy_name(policy), *values)), policy
    return "", {}


def _policy_name(policy: JsonObject) -> str:
    return str(policy.get("name") or "subgroup")


def of(pod: pods.Pod, objects: outlines.Objects) -> Group | None:
    """Return the PodGroup that a pod names in this way; None for none, and for one of a kind that is not watched."""
    mark = group_labels.of(pod.labels, pod.annotations)
    kind = well_known.POD_GROUP_KEYS.get(mark.key) if mark is not None and not mark.counted else None
    if mark is None or kind is None or pod.group or well_known.SIGS_GROUP in pod.labels:
        return None
    item = objects(kind, pod.namespace, mark.name)
    awaited = item is None and objects(well_known.WATCHED, "", kind) is not None
    return Group(kind, pod.namespace, mark.name, item, objects) if item is not None or awaited else None


def awaited_queue(members: Iterable[pods.Pod], objects: outlines.Objects, states: Mapping[tuple[str, str], str]) -> str:
    """Say for which closed Queue of Volcano some pods wait, by the `states` of all Queues; "" for none."""
    for group in (of(pod, objects) for pod in members) if states else ():
        if group and group.item and group.kind == well_known.VOLCANO_POD_GROUP:
            queue = str(group.spec.get("queue") or "default")
            if (state := states.get(("", queue), OPEN)) != OPEN:
                return f"Volcano's Queue {queue}, which is {state}, to be opened"
    return ""


def terms(members: Sequence[pods.Pod], objects: outlines.Objects) -> dict[str, str]:
    """Return by UID what pods have to keep of their PodGroups; the copy of a pod loses what its original has kept."""
    pairs = zip(members, _last_known(members, objects), strict=True)
    return {pod.uid: text for pod, group in pairs if (text := _terms(pod, group.item if group else None))}


def outdated(members: Iterable[pods.Pod], objects: outlines.Objects) -> Iterator[tuple[pods.Pod, str]]:
    """Yield the released pods that have not kept what their PodGroup says now, each with its new terms."""
    for pod in members:
        group = of(pod, objects) if pod.released and not (pod.gone or pod.deleting) else None
        if group and group.item and (text := _terms(pod, group.item)) != pod.annotations.get(names.PLANNED_GROUP, ""):
            yield pod, text


def _terms(pod: pods.Pod, item: JsonObject | None) -> str:
    kept = _lasting({**item["metadata"], "spec": item.get("spec")}) if item else {}
    return orjson.dumps(kept).decode() if kept or names.PLANNED_GROUP in pod.annotations else ""


def _lasting(parts: JsonObject) -> JsonDict:
    """Return the entries of ``spec``, ``labels`` and ``annotations`` that outlast a PodGroup."""
    kept: JsonDict = {}
    for part, keys in (("spec", LASTING_FIELDS), ("labels", LASTING_MARKS), ("annotations", LASTING_MARKS)):
        if isinstance(entries := parts.get(part), Mapping):
            kept[part] = {key: entries[key] for key in keys if isinstance(entries.get(key), str)}
    return {part: entries for part, entries in kept.items() if entries}


def _kept_by(pod: pods.Pod, objects: outlines.Objects) -> Group | None:
    """Return the deleted PodGroup of a pod as that has kept it; None for one that exists, and without terms that can be read."""
    group = of(pod, objects) if names.PLANNED_GROUP in pod.annotations and pod.released else None
    if group is None or group.item is not None:
        return None
    try:
        parts = orjson.loads(pod.annotations[names.PLANNED_GROUP])
    except ValueError:
        return None
    kept = _lasting(parts) if isinstance(parts, Mapping) else {}
    return replace(group, item={"spec": kept.pop("spec", {}), "metadata": kept}) if kept else None


def _last_known(members: Sequence[pods.Pod], objects: outlines.Objects) -> list[Group | None]:
    """Return the PodGroup of each pod; one that is gone is as the newest of its pods has kept it."""
    orphans = {(pod.created, pod.name): gone for pod in members if (gone := _kept_by(pod, objects))}
    kept = {gone.name: gone for _, gone in sorted(orphans.items())}
    return [group and kept.get(group.name, group) for group in (of(pod, objects) for pod in members)]


def tenant(members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None = None) -> str:
    """Return the tenant on which the PodGroups of some pods agree, or the queues of those without one; "" for none."""
    named, members = set(), list(members)
    for pod, group in zip(members, _last_known(members, objects), strict=True):
        if group and group.item and (group.has_queue or group.tenant(objects)):
            named.add(group.tenant(objects))
        else:
            queues = group_labels.queues(group_labels.carriers(pod, objects, owner)).values()
            named.update(queue for queue in queues if objects(well_known.TENANT, "", queue) is not None)
    return named.pop() if len(named) == 1 else ""


def priority(members: Sequence[pods.Pod], objects: outlines.Objects) -> int | None:
    """Return the least priority of some pods, each with that of its PodGroup if it has one; None if no PodGroup has."""
    classes = [_priority_class(pod, objects) for pod in members]
    pairs = zip(members, classes, strict=True)
    return min(own["value"] if own else pod.priority for pod, own in pairs) if any(classes) else None


def preempts(members: Iterable[pods.Pod], objects: outlines.Objects) -> bool:
    """Return whether the classes of the PodGroups of some pods let others be evicted for them."""
    return all((_priority_class(pod, objects) or {}).get("preemptionPolicy") != "Never" for pod in members)


def is_of_volcano(members: Iterable[pods.Pod], objects: outlines.Objects) -> bool:
    """Return whether some pods name a PodGroup of Volcano, which preempts and reclaims only until the group has its minimum."""
    return any((group := of(pod, objects)) and group.kind == well_known.VOLCANO_POD_GROUP for pod in members)


def evicts_from(members: Iterable[pods.Pod], objects: outlines.Objects) -> float:
    """Return the time of the wall clock at which the preemption delay of some pods ends; 0 where they have none.

    It counts from the oldest pod. So it outlasts a restart of the scheduler, and begins again after an eviction.
    """
    living = (pod for pod in members if pod.created and not (pod.gone or pod.deleting))
    first = min(living, key=lambda pod: pod.created, default=None)
    if first is None or not (delay_s := _period_s(first, objects, well_known.KAI_DELAY)):
        return 0.0
    return timestamps.seconds(first.created) + delay_s


def grace_s(members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None = None) -> float:
    """Return for how long the gang of some pods may not be evicted because it has lost pods; infinite for good.

    The longest period of its pods counts, so it does not matter which of them is lost.
    """
    key = well_known.KAI_STALENESS[1]
    unlike = {(pod.owner.uid, pod.annotations.get(names.KAI_GROUP), pod.annotations.get(key)): pod for pod in members}
    periods_s = (_period_s(pod, objects, well_known.KAI_STALENESS, owner) for pod in unlike.values())
    return max((math.inf if period_s < 0 else period_s for period_s in periods_s), default=0.0)


def _period_s(
    pod: pods.Pod, objects: outlines.Objects, mark: tuple[str, str], owner: JsonObject | None = None
) -> float:
    """Return the first valid time of a pod's PodGroup, its owner and itself; 0 for none."""
    field, key = mark
    group = of(pod, objects)
    items = [(group and group.item) or {}, *group_labels.carriers(pod, objects, owner)]
    texts = [group and group.spec.get(field), *(outlines.annotations(item).get(key) for item in items)]
    periods_s = (_valid_s(field, text) for text in texts if text)
    return next((period_s for period_s in periods_s if period_s is not None), 0.0)


def _valid_s(field: str, text: object) -> float | None:
    """Return the time that is written for a field of KAI; None for one that KAI ignores, such as a negative delay."""
    period_s = duration_s(text)
    return None if period_s is not None and period_s < 0 and field == well_known.KAI_DELAY[0] else period_s


def duration_s(text: object) -> float | None:
    """Return a duration of Go in seconds; None for anything else, which KAI and Volcano ignore."""
    if not isinstance(text, str):
        return None
    amounts = text[1:] if text.startswith(("-", "+")) else text
    if not amounts or AMOUNT.sub("", amounts):
        return 0.0 if amounts == "0" else None
    total_s = sum(float(number) * UNITS_S[unit] for number, unit in AMOUNT.findall(amounts))
    if total_s > LONGEST_S:
        return None
    return -total_s if text.startswith("-") else total_s


def protects(pod: pods.Pod, objects: outlines.Objects = lambda *_: None, owner: JsonObject | None = None) -> bool:
    """Return whether a pod, an owner or its PodGroup forbids its eviction in another scheduler's words; Muster's come first."""
    if (gone := _kept_by(pod, objects)) and outlines.annotations(gone.item or {}).get(names.PREEMPTIBLE) == "false":
        return True  # while the PodGroup exists, this is read as on any owner
    return _is_marked(pod, objects, owner, group_labels.protects)


def guarantees(pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None = None) -> bool:
    """Return whether it is the words of KAI or Koordinator that protect a pod."""
    return _is_marked(pod, objects, owner, group_labels.guarantees)


def _is_marked(
    pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None, has_mark: Callable[[JsonObject], bool]
) -> bool:
    group = _kept_by(pod, objects) or of(pod, objects)
    items = [*group_labels.carriers(pod, objects, owner), (group and group.item) or {}]
    if any(outlines.annotations(item).get(names.PREEMPTIBLE) == "true" for item in items):
        return False
    return any(map(has_mark, items)) or (group is not None and PROTECTION in group.spec.items())


def _priority_class(pod: pods.Pod, objects: outlines.Objects) -> JsonObject | None:
    group = of(pod, objects)
    return group.priority_class(objects) if group else None


def kept_priorities(members: Iterable[pods.Pod], objects: outlines.Objects) -> Iterator[int]:
    """Yield the priorities that placed pods have kept of deleted PodGroups.

    Whoever may write a pod can forge them. So they only shield a gang from eviction, as its own annotation could.
    """
    for pod in members:
        if (gone := _kept_by(pod, objects)) and (kept := gone.priority_class(objects)):
            yield kept["value"]


def read_class(item: dict[str, Any]) -> JsonDict:
    """Project a PriorityClass to what it gives a gang."""
    return {"value": int(item.get("value") or 0), "preemptionPolicy": item.get("preemptionPolicy")}


def read_aliases(item: dict[str, Any]) -> JsonDict:
    """Project a Topology of KAI to its node labels by their aliases, the widest first; one without an alias is its own."""
    listed = (item.get("spec") or {}).get("levels") or ()
    return {each.get("alias") or each["nodeLabel"]: each["nodeLabel"] for each in listed if each.get("nodeLabel")}


def read_state(item: dict[str, Any]) -> str:
    """Project a Queue of Volcano to its state. It has none where Volcano's controller does not run."""
    return str((item.get("status") or {}).get("state") or OPEN)


def read_tier(item: dict[str, Any]) -> Tier:
    """Project a HyperNode to its tier."""
    spec = item.get("spec") or {}
    return int(spec.get("tier") or 0), str(spec.get("tierName") or "")


def without_status(item: dict[str, Any]) -> JsonDict:
    """Project a PodGroup to what users write, and whether a scheduler has judged it: that may write every second."""
    kept = {key: value for key, value in item["metadata"].items() if key not in ("resourceVersion", "managedFields")}
    status = item.get("status") or {}
    judged = bool(status.get("conditions")) or status.get("phase") not in (None, "", "Pending")
    return {"metadata": kept, "spec": item.get("spec") or {}, "judged": judged}
