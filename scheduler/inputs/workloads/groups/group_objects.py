"""The base class for other schedulers' PodGroups. Each `BatchScheduler` subclasses it for its own fields."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from scheduler.common import durations
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, topology_requests, watched_kinds, well_known
from scheduler.inputs.workloads.groups import task_minimums

DEFAULT_QUEUES = ("default", "default-queue", "root.default")
"""The queue names that operators fill in when the user specifies none."""

OWN_WORDS = (names.ROLE, names.RANK, *topology_requests.KEYS)
"""Annotations with which users set roles, ranks or topology directly for Muster."""

SYSTEM_CLASSES = "system-"
"""The prefix of system PriorityClasses. Clusters restrict these with ResourceQuotas, which do not cover PodGroups."""

LONGEST_S = 2**63 / 1e9
"""The longest duration that Go can parse."""


class GroupLabel(NamedTuple):
    """A label or annotation that names a group."""

    key: str
    name: str
    counted: bool
    """Whether the group's minimum is declared on its pods."""
    alone: bool = False
    """Whether the group needs only one pod, and is therefore not a gang."""


@dataclass(frozen=True, slots=True)
class PodGroup:
    """Another scheduler's PodGroup that a pod references. `item` is None while the object does not exist."""

    watch: ClassVar[watched_kinds.WatchedKind[JsonObject]]
    has_queue: ClassVar[bool] = True
    """Whether this kind of PodGroup has a queue field."""
    parts_field: ClassVar[str] = ""
    """The spec field that lists the subgroups."""
    task_noun: ClassVar[str] = "task"
    lasting_fields: ClassVar[tuple[str, ...]] = ("queue", "priorityClassName")
    """Spec fields that still apply to the pods after the PodGroup is deleted."""
    preempts_only_to_minimum: ClassVar[bool] = False
    podless_advice: ClassVar[str] = ""
    """The Event message for a PodGroup with no pods and no scheduler-written status. "" if no operator waits for one."""

    namespace: str
    name: str
    item: JsonObject | None
    objects: gang_specs.Objects = gang_specs.NOTHING

    @property
    def where(self) -> str:
        """Return ``PodGroup namespace/name``, for messages."""
        return f"PodGroup {self.namespace}/{self.name}"

    @property
    def spec(self) -> JsonObject:
        return (self.item or {}).get("spec") or {}

    @property
    def reference(self) -> pods.Owner:
        """Return an owner reference to the PodGroup, which must exist."""
        return gang_specs.owner_of(self.item or {}, self.watch.api_version, "PodGroup")

    @property
    def level(self) -> str:
        """Return the topology key within one domain of which all the group's pods must run, or ""."""
        return ""

    @property
    def queue(self) -> str:
        """Return ``spec.queue``, or "" if it is unset or is one of the default queues."""
        queue = str(self.spec.get("queue") or "")
        return "" if queue in DEFAULT_QUEUES else queue

    @property
    def is_protected(self) -> bool:
        """Return whether the PodGroup's spec forbids evicting its pods."""
        return False

    def tenant(self, objects: gang_specs.Objects) -> str:
        """Return the PodGroup's tenant label, else its queue name if a tenant of that name has a quota, else ""."""
        has_quota = bool(self.queue) and objects.has_quota(self.queue)
        return gang_specs.labels(self.item or {}).get(names.TENANT) or (self.queue if has_quota else "")

    def priority_class(self, objects: gang_specs.Objects) -> JsonObject | None:
        """Return the PodGroup's PriorityClass, or None if it is unset, missing or a system class."""
        name = str(self.spec.get("priorityClassName") or "")
        return (
            objects.get(well_known.PRIORITY_CLASS, "", name) if name and not name.startswith(SYSTEM_CLASSES) else None
        )

    def awaits_verdict(self) -> bool:
        """Return whether the PodGroup's owner creates no pods until a scheduler has admitted the group in its status."""
        return False

    def closed_queue(self) -> str:
        """Describe the PodGroup's queue if it is not open, or return ""."""
        return ""

    def required(self, members: Iterable[pods.Pod]) -> str:
        """Return the topology level that the whole gang requires, or ""."""
        return self.level

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, gang_specs.Neighbours]:
        """Return, by pod UID, the subgroup and topology level that each pod must share with other pods.

        The result is empty if the pods set their own topology or ranks.
        """
        return {}

    def least(self) -> int:
        """Return the group's minimum pod count. Like the other spec accessors, raise `BadInput` for an invalid spec."""
        return max(1, self._written())

    def tasks(self) -> dict[str, int]:
        """Return the minimum of each task or innermost subgroup."""
        return {}

    def task_of(self, pod: pods.Pod) -> str:
        """Return the task or subgroup of a pod, "" for none."""
        return ""

    def has_part_minimums(self) -> bool:
        """Return whether a task or subgroup has a minimum of its own."""
        return any(self.tasks().values())

    def needs(self, members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> tuple[int, task_minimums.Tasks | None]:
        """Return the group's total minimum and per-task minimums. `beside` lists its pods that belong to other gangs."""
        minimums = self.tasks()
        return self.least(), task_minimums.Tasks(
            self.task_noun, minimums, self.task_of, plain=True
        ) if minimums else None

    def was_satisfied(self, members: Iterable[pods.Pod]) -> bool:
        """Return whether the group's minimum applies only once and has already been reached."""
        return False

    def stale(self, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
        """Return the placed pods of each optional subgroup that has fallen below its minimum."""
        return {}

    def selecting(self) -> set[str]:
        """Return the label keys that assign pods to subgroups."""
        return set()

    def unread(self, planned: bool, members: Sequence[pods.Pod] = ()) -> Iterator[str]:
        """Yield the paths of the spec fields that Muster ignores. `planned` means that this group defines its pods' gang."""
        for key, value in sorted(self.spec.items()):
            if value and key != "minMember" and (key != "queue" or self.queue):
                yield from self._unread_field(key, value, planned, members)

    def remedy(self, fields: Sequence[str]) -> str:
        """Return a message suffix ("; ...") on how to make the ignored `fields` take effect, or ""."""
        return ""

    def _unread_field(self, key: str, value: Any, planned: bool, members: Sequence[pods.Pod]) -> Iterator[str]:
        yield f"spec.{key}"

    def _has_own_words(self, members: Iterable[pods.Pod]) -> bool:
        above = gang_specs.annotations(self.item or {})
        for_roles = names.SEGMENT_LEVEL in above or names.SPREAD_LEVEL in above
        return for_roles or any(key in pod.annotations for pod in members for key in OWN_WORDS)

    def _written(self) -> int:
        return gang_specs.amount(self.spec.get("minMember"), 1, self.where, "spec.minMember")


class Source(NamedTuple):
    """The sources of a pod's scheduling settings: the pod, its owners (`group_labels.carriers`) and its PodGroup."""

    pod: pods.Pod
    carriers: Sequence[JsonObject]
    group: PodGroup | None

    @property
    def items(self) -> list[JsonObject]:
        """Return all objects whose labels and annotations apply to the pod."""
        return [*self.carriers, (self.group and self.group.item) or {}]


def watch(api_version: str, kind: str, alias: str) -> watched_kinds.WatchedKind[JsonObject]:
    """Build the optional watch for another scheduler's PodGroups."""
    (group, version), purpose = api_version.split("/"), "The pods that name one are a gang."
    affects = watched_kinds.Affects.LABELLED
    return watched_kinds.WatchedKind(group, "podgroups", (version,), purpose, kind, alias, affects, without_status)


def without_status(item: dict[str, Any]) -> JsonDict:
    """Reduce a PodGroup to its metadata, its spec and a `judged` flag that shows whether a scheduler has processed it.

    The status itself is dropped, because a scheduler may rewrite it every second.
    """
    kept = {key: value for key, value in item["metadata"].items() if key not in ("resourceVersion", "managedFields")}
    status = item.get("status") or {}
    judged = bool(status.get("conditions")) or status.get("phase") not in (None, "", "Pending")
    return {"metadata": kept, "spec": item.get("spec") or {}, "judged": judged}


def has_level(notes: Mapping[str, str]) -> bool:
    """Return whether the annotations include Muster's or Kueue's required topology level."""
    return names.REQUIRED_LEVEL in notes or well_known.KUEUE_REQUIRED in notes


def duration_s(text: object) -> float | None:
    """Parse a Go duration into seconds. Return None for an invalid value, which KAI and Volcano ignore."""
    total = durations.nanoseconds(text) if isinstance(text, str) else None
    return None if total is None or abs(total) > LONGEST_S * durations.SECOND else total / durations.SECOND
