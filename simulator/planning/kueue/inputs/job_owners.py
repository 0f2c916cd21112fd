"""Finds the Jobs that Kueue would queue: those that have not ended, have no Workload, and belong to no larger job."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from simulator.planning.kueue.inputs import applied_objects

type Item = Mapping[str, Any]

QUEUE_NAME = "kueue.x-k8s.io/queue-name"
PREBUILT = "kueue.x-k8s.io/prebuilt-workload-name"
"""Annotation or label of a Job whose Workload somebody else makes."""

DEFAULT_QUEUE = "default"
ENDS = ("Complete", "Failed")
PLAIN_OWNERS = ("CronJob",)
"""Controllers of Jobs that Kueue does not count as a whole."""


@dataclass(slots=True, eq=False)
class JobOwners:
    """Looks up the queue of a Job, and whether it or its owner already has a Workload.

    Parameters
    ----------
    workloads : sequence
    queues : mapping
        LocalQueues by namespace and name.
    """

    workloads: Sequence[Item]
    queues: Mapping[str, Item]
    _owners: dict[tuple[str, str, str], set[str]] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        for item in self.workloads:
            for owner in item["metadata"].get("ownerReferences") or ():
                uids = self._owners.setdefault(_identity(owner, applied_objects.space(item)), set())
                uids.add(str(owner.get("uid") or ""))

    def queue_of(self, job: Item) -> str:
        """Return the LocalQueue of a Job: the one called ``default`` for a new one that names none, "" without it."""
        named = (job["metadata"].get("labels") or {}).get(QUEUE_NAME)
        if named:
            return str(named)
        is_new = not job["metadata"].get("uid") and "status" not in job
        has_default = f"{applied_objects.space(job)}/{DEFAULT_QUEUE}" in self.queues
        return DEFAULT_QUEUE if is_new and has_default and not list(_managers(job)) else ""

    def has_workload(self, job: Item) -> bool:
        """Return whether a Workload stands for a Job."""
        space, metadata = applied_objects.space(job), job["metadata"]
        if prebuilt := _prebuilt(job):
            return any(applied_objects.key(item) == f"{space}/{prebuilt}" for item in self.workloads)
        return self._counts({"kind": "Job", "name": metadata["name"], "uid": metadata.get("uid")}, space)

    def why_left(self, job: Item) -> str:
        """Return why Kueue makes no Workload for a Job that has none, "" if it does."""
        conditions = (job.get("status") or {}).get("conditions") or ()
        if any(each.get("type") in ENDS and each.get("status") == "True" for each in conditions):
            return "have ended"
        if prebuilt := _prebuilt(job):
            return f"wait for the prebuilt Workload {prebuilt}, which isn't there"
        if any(self._counts(owner, applied_objects.space(job)) for owner in _managers(job)):
            return "are part of a job whose Workload is there"
        return "" if self.queue_of(job) else f"have no label {QUEUE_NAME}"

    def _counts(self, owner: Item, space: str) -> bool:
        uids = self._owners.get(_identity(owner, space))
        own = str(owner.get("uid") or "")
        return uids is not None and (not own or "" in uids or own in uids)


def _identity(owner: Item, space: str) -> tuple[str, str, str]:
    return str(owner.get("kind") or "Job"), space, str(owner.get("name") or "")


def _prebuilt(job: Item) -> str:
    named = (job["metadata"].get("annotations") or {}, job["metadata"].get("labels") or {})
    return next((str(each[PREBUILT]) for each in named if each.get(PREBUILT)), "")


def _managers(job: Item) -> Iterator[Item]:
    """Yield the controller of a Job, if Kueue may count that one as a whole."""
    for owner in job["metadata"].get("ownerReferences") or ():
        if owner.get("controller") and owner.get("kind") not in PLAIN_OWNERS:
            yield owner
