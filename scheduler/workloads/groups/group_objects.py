"""What the PodGroups of other schedulers have in common; each `BatchScheduler` has a subclass for its own fields."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import outlines, topology_requests, watched_kinds, well_known
from scheduler.workloads.groups import task_minimums

DEFAULT_QUEUES = ("default", "default-queue", "root.default")
"""The queues that operators write where users name none."""

OWN_WORDS = (names.ROLE, names.RANK, *topology_requests.KEYS)
"""Annotations by which users have said in Muster's words where the pods are to each other."""

SYSTEM_CLASSES = "system-"
"""Clusters keep these classes from users by a ResourceQuota, which sees only pods."""

UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}

AMOUNT = re.compile(rf"([0-9]{{1,10}}(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(UNITS_S)})")
"""A part of a duration of Go, such as ``1h30m``."""

LONGEST_S = 2**63 / 1e9
"""Go refuses longer durations."""


class GroupLabel(NamedTuple):
    """A label or annotation that names a group."""

    key: str
    name: str
    counted: bool
    """The pods of the group say how many it needs."""
    alone: bool = False
    """It needs only one pod, and so is no gang."""


@dataclass(frozen=True, slots=True)
class PodGroup:
    """A PodGroup that a pod names; `item` is None while it does not exist."""

    watch: ClassVar[watched_kinds.WatchedKind[JsonObject]]
    has_queue: ClassVar[bool] = True
    """Its kind has a field for the queue."""
    parts_field: ClassVar[str] = ""
    """The field that lists its subgroups."""
    task_noun: ClassVar[str] = "task"
    lasting_fields: ClassVar[tuple[str, ...]] = ("queue", "priorityClassName")
    """These hold for its pods also after it is deleted."""
    preempts_only_to_minimum: ClassVar[bool] = False
    podless_advice: ClassVar[str] = ""
    """The Event for one that has neither pods nor a verdict of its scheduler; "" if no operator waits for that."""

    namespace: str
    name: str
    item: JsonObject | None
    objects: outlines.Objects = outlines.NOTHING

    @property
    def where(self) -> str:
        """Return it as users call it."""
        return f"PodGroup {self.namespace}/{self.name}"

    @property
    def spec(self) -> JsonObject:
        """Return its spec, empty for none."""
        return (self.item or {}).get("spec") or {}

    @property
    def reference(self) -> pods.Owner:
        """Return it as an owner; it has to exist."""
        return outlines.owner_of(self.item or {}, self.watch.api_version, "PodGroup")

    @property
    def level(self) -> str:
        """Return the node label of which all its pods have to share a value, "" for none."""
        return ""

    @property
    def queue(self) -> str:
        """Return the queue that it names; "" for none, and for the one that operators write where users name none."""
        queue = str(self.spec.get("queue") or "")
        return "" if queue in DEFAULT_QUEUES else queue

    @property
    def is_protected(self) -> bool:
        """Return whether a field forbids the eviction of its pods."""
        return False

    def tenant(self, objects: outlines.Objects) -> str:
        """Return the tenant of its label, else its queue if the quotas name such a tenant; "" for neither."""
        has_quota = bool(self.queue) and objects.has_quota(self.queue)
        return outlines.labels(self.item or {}).get(names.TENANT) or (self.queue if has_quota else "")

    def priority_class(self, objects: outlines.Objects) -> JsonObject | None:
        """Return the PriorityClass that it names; None for none, and for one that is not there or is Kubernetes' own."""
        name = str(self.spec.get("priorityClassName") or "")
        return (
            objects.get(well_known.PRIORITY_CLASS, "", name) if name and not name.startswith(SYSTEM_CLASSES) else None
        )

    def awaits_verdict(self) -> bool:
        """Return whether its owner is known to create no pods before that verdict."""
        return False

    def closed_queue(self) -> str:
        """Say for which closed queue its pods wait; "" for none."""
        return ""

    def required(self, members: Iterable[pods.Pod]) -> str:
        """Return the level of its gang."""
        return self.level

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, outlines.Neighbours]:
        """Return by UID the subgroups with a level that some pods are in; none where these have a topology or ranks."""
        return {}

    def least(self) -> int:
        """Return how many pods it needs. This and the other questions about its spec raise `BadInput`."""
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
        """Return its minimum and its tasks, given its pods in this gang and in others."""
        minimums = self.tasks()
        return self.least(), task_minimums.Tasks(
            self.task_noun, minimums, self.task_of, plain=True
        ) if minimums else None

    def was_satisfied(self, members: Iterable[pods.Pod]) -> bool:
        """Return whether it needs its minimum only once, and has had it."""
        return False

    def stale(self, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
        """Return the placed pods of each subgroup that is below its minimum, and that the group does not need."""
        return {}

    def selecting(self) -> set[str]:
        """Return the labels by which it tells its subgroups apart."""
        return set()

    def unread(self, planned: bool, members: Sequence[pods.Pod] = ()) -> Iterator[str]:
        """Yield the fields that have no effect; `planned` is whether its pods, the `members`, are planned as this group."""
        for key, value in sorted(self.spec.items()):
            if value and key != "minMember" and (key != "queue" or self.queue):
                yield from self._unread_field(key, value, planned, members)

    def remedy(self, fields: Sequence[str]) -> str:
        """Say after a semicolon what makes some `unread` fields of a planned group effective; "" if nothing does."""
        return ""

    def _unread_field(self, key: str, value: Any, planned: bool, members: Sequence[pods.Pod]) -> Iterator[str]:
        yield f"spec.{key}"

    def _has_own_words(self, members: Iterable[pods.Pod]) -> bool:
        above = outlines.annotations(self.item or {})
        for_roles = names.SEGMENT_LEVEL in above or names.SPREAD_LEVEL in above
        return for_roles or any(key in pod.annotations for pod in members for key in OWN_WORDS)

    def _written(self) -> int:
        return outlines.amount(self.spec.get("minMember"), 1, self.where, "spec.minMember")


class Source(NamedTuple):
    """A pod with its `group_labels.carriers`, and the PodGroup that it names by a `BatchScheduler.group_keys`."""

    pod: pods.Pod
    carriers: Sequence[JsonObject]
    group: PodGroup | None

    @property
    def items(self) -> list[JsonObject]:
        """Return all objects whose labels and annotations hold for the pod."""
        return [*self.carriers, (self.group and self.group.item) or {}]


def watch(api_version: str, kind: str, alias: str) -> watched_kinds.WatchedKind[JsonObject]:
    """Return the watch of a scheduler's PodGroups."""
    (group, version), purpose = api_version.split("/"), "The pods that name one are a gang."
    affects = watched_kinds.Affects.LABELLED
    return watched_kinds.WatchedKind(
        group, "podgroups", (version,), purpose, kind, alias, affects, without_status, spare=True
    )


def without_status(item: dict[str, Any]) -> JsonDict:
    """Project a PodGroup to what users write, and whether a scheduler has judged it: that may write every second."""
    kept = {key: value for key, value in item["metadata"].items() if key not in ("resourceVersion", "managedFields")}
    status = item.get("status") or {}
    judged = bool(status.get("conditions")) or status.get("phase") not in (None, "", "Pending")
    return {"metadata": kept, "spec": item.get("spec") or {}, "judged": judged}


def has_level(notes: Mapping[str, str]) -> bool:
    """Return whether annotations require a level in the words of Muster or Kueue."""
    return names.REQUIRED_LEVEL in notes or well_known.KUEUE_REQUIRED in notes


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
