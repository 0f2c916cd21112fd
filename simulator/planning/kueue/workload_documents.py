"""Reads Workloads, and Jobs that have none yet, and sorts them into pending, admitted and ignored ones."""

import datetime
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from simulator.planning.kueue import configurations, objects, pod_sets
from simulator.planning.kueue.inputs import applied_objects, job_owners, pod_defaults, topology_assignments

type Item = Mapping[str, Any]
type Kinds = Mapping[str, list[Item]]

PREFIX = "kueue.x-k8s.io/"
NAMESPACE_NAME = "kubernetes.io/metadata.name"
LATER = ("AdmissionCheck", "PodsReadyTimeout")
"""Reasons of an eviction after which a workload counts as new in its queue."""

HELD_BACK = (
    ("QuotaReserved", "False", "OnHold", "The workload is on hold"),
    ("Requeued", "False", "Inadmissible", "The workload is inadmissible"),
    ("WaitingForReplacementPods", "True", "", "The workload waits for replacement pods"),
)
"""Condition, status and reason ("" for any) by which Kueue does not look at a workload."""

BUILT_IN = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}
"""PriorityClasses of every cluster."""


@dataclass(slots=True, eq=False)
class Workloads:
    """Converts Workload and Job documents into the simulation's workloads.

    Parameters
    ----------
    kinds : mapping of str to list
        All objects by kind.
    counted : CountedResources
        How quotas count what pods ask for.
    """

    kinds: Kinds
    counted: configurations.CountedResources
    notes: list[str] = field(default_factory=list)
    _queues: dict[str, Item] = field(default_factory=dict)
    _drained: set[str] = field(default_factory=set)
    _left: dict[str, int] = field(default_factory=dict)
    _defaults: pod_defaults.PodDefaults = field(default_factory=pod_defaults.PodDefaults)
    _next_s: float = 0.0

    def read(self) -> tuple[tuple[objects.Workload, ...], tuple[objects.Admitted, ...]]:
        """Return those that wait, and those that have quota."""
        self._queues = {applied_objects.key(item): item for item in self.kinds.get("LocalQueue", ())}
        self._defaults = pod_defaults.PodDefaults(self.kinds.get("LimitRange", ()), self.kinds.get("RuntimeClass", ()))
        self._next_s = max(self._moments(), default=-1.0) + 1
        queues = self.kinds.get("ClusterQueue", ())
        known = {str(each["metadata"]["name"]) for each in queues}
        self._drained = {str(each["metadata"]["name"]) for each in queues if _is_drained(each)}
        waiting: list[objects.Workload] = []
        admitted: list[objects.Admitted] = []
        several = self.kinds.get("Workload", [])
        for number, item in enumerate(several):
            conditions = {c["type"]: c for c in (item.get("status") or {}).get("conditions") or ()}
            if _is_true(conditions, "Finished") or item["spec"].get("active") is False:
                self._leave("are finished or not active")
            elif _is_true(conditions, "QuotaReserved") and not _is_true(conditions, "Evicted"):
                admission = self._admitted(item, number, conditions["QuotaReserved"])
                if admission.workload.queue not in known:
                    self._leave(f"have quota in ClusterQueue {admission.workload.queue}, which isn't there")
                elif self._is_drained(admission.workload):
                    waiting.append(admission.workload)
                else:
                    admitted.append(admission)
            else:
                waiting.append(self._waiting(item, number, conditions))
        owners = job_owners.JobOwners(several, self._queues)
        for number, item in enumerate(self.kinds.get("Job", ()), len(several)):
            if owners.has_workload(item):
                continue
            if why := owners.why_left(item):
                self._leave(why)
            else:
                waiting.append(self._job(item, number, owners.queue_of(item)))
        latest = max((admission.since_s for admission in admitted), default=0.0) + 1  # the next one comes at 0
        admitted = [replace(admission, since_s=admission.since_s - latest) for admission in admitted]
        self.notes += [f"{count} workload{'s' * (count > 1)} left out: {why}" for why, count in self._left.items()]
        self.notes += self._defaults.notes()
        return tuple(waiting), tuple(admitted)

    def _moments(self) -> Iterator[float]:
        """Yield when the objects of the files were made or changed."""
        for item in (*self.kinds.get("Workload", ()), *self.kinds.get("Job", ())):
            made = item["metadata"].get("creationTimestamp")
            changes = [each.get("lastTransitionTime") for each in (item.get("status") or {}).get("conditions") or ()]
            yield from (_moment(words) for words in (made, *changes) if words)

    def _leave(self, why: str) -> None:
        self._left[why] = self._left.get(why, 0) + 1

    def _is_drained(self, workload: objects.Workload) -> bool:
        """Return whether a workload loses its quota since its queue is drained (``HoldAndDrain``)."""
        return workload.queue in self._drained or _is_drained(self._queues.get(workload.local, {}))

    def _waiting(self, item: Item, number: int, conditions: Mapping[str, Item]) -> objects.Workload:
        workload = self._workload(item, number)
        evicted = conditions.get("Evicted") or {}
        if evicted.get("status") == "True" and evicted.get("reason") in LATER:
            workload = replace(workload, created_s=_moment(evicted.get("lastTransitionTime")))
        if (item.get("status") or {}).get("requeueState", {}).get("requeueAt"):
            self.notes.append(f"{workload.name} isn't kept waiting until its requeueAt")
        return workload

    def _workload(self, item: Item, number: int) -> objects.Workload:
        spec, status = item["spec"], item.get("status") or {}
        ended = {str(each["name"]): int(each["count"]) for each in status.get("reclaimablePods") or ()}
        counted = {str(each["name"]): each.get("resources") or {} for each in status.get("resourceRequests") or ()}
        several = []
        for each in spec.get("podSets") or ():
            template = self._defaults.completed(each["template"], applied_objects.space(item))
            pods = pod_sets.pod_set({**each, "template": template}, self.counted)
            left = pods.count - ended.get(pods.role.name, 0)
            if each["template"]["spec"].get("resourceClaims") and pods.role.name in counted:
                whole = counted[pods.role.name].items()  # Kueue has counted the devices of the claims
                asked = tuple(
                    sorted((str(name), pod_sets.amount(str(name), value) // max(left, 1)) for name, value in whole)
                )
                pods = replace(pods, requests=asked)
            several.append(replace(pods, role=replace(pods.role, count=left), least=min(pods.least, left)))
        made = self._made(item, number, str(spec.get("queueName") or ""), tuple(several))
        return replace(
            made,
            priority=int(spec.get("priority") or 0),
            lasts_s=float(spec.get("maximumExecutionTimeSeconds") or math.inf),
        )

    def _job(self, item: Item, number: int, queue: str) -> objects.Workload:
        spec, labels = item["spec"], item["metadata"].get("labels") or {}
        count = min(int(spec.get("parallelism", 1)), int(spec.get("completions") or 1 << 30))
        pods = {
            "template": self._defaults.completed(spec["template"], applied_objects.space(item)),
            "count": count,
            "minCount": _annotations(item).get(f"{PREFIX}job-min-parallelism"),
            "topologyRequest": pod_sets.topology_request(spec["template"]),
        }
        made = self._made(item, number, queue, (pod_sets.pod_set(pods, self.counted),))
        lasts = labels.get(f"{PREFIX}max-exec-time-seconds") or spec.get("activeDeadlineSeconds")
        priority, missing = self._priority(item)
        lasts_s = float(lasts or math.inf)
        return replace(made, priority=priority, lasts_s=lasts_s, barred=made.barred or missing)

    def _priority(self, job: Item) -> tuple[int, str]:
        """Return the priority of a Job, by its own class, that of its pods or the default, or that its class is missing."""
        named = (job["metadata"].get("labels") or {}).get(f"{PREFIX}priority-class")
        kind = "WorkloadPriorityClass" if named else "PriorityClass"
        name = named or job["spec"]["template"]["spec"].get("priorityClassName")
        classes = self.kinds.get(kind, ())
        if not name:
            return min((int(each["value"]) for each in classes if each.get("globalDefault")), default=0), ""
        values = {} if named else dict(BUILT_IN)
        values |= {str(each["metadata"]["name"]): int(each["value"]) for each in classes}
        if str(name) in values:
            return values[str(name)], ""
        if classes:
            return 0, f"{kind} {name} doesn't exist: Kueue makes no Workload until it does"
        self.notes.append(
            f"no {kind} is there: jobs of {name} count with priority 0; add them with kubectl get {kind.lower()}es"
        )
        return 0, ""

    def _made(self, item: Item, number: int, local: str, several: tuple[objects.PodSet, ...]) -> objects.Workload:
        space, metadata = applied_objects.space(item), item["metadata"]
        queue = self._queues.get(f"{space}/{local}")
        is_lost = queue is None and bool(self._queues)
        fallback_queue = "" if is_lost else local
        barred = f"LocalQueue {local} doesn't exist in namespace {space}" if is_lost else _barred(item, queue or {})
        spaces = {str(each["metadata"]["name"]): each for each in self.kinds.get("Namespace", ())}
        labels = (spaces[space]["metadata"].get("labels") or {}) if space in spaces else {}
        labels = {str(name): str(value) for name, value in labels.items()} | {NAMESPACE_NAME: space}
        return objects.Workload(
            name=applied_objects.key(item),
            queue=str(queue["spec"]["clusterQueue"]) if queue else fallback_queue,
            local=f"{space}/{local}",
            pod_sets=several,
            created_s=self._created(item),
            uid=str(metadata.get("uid") or f"{number:08d}"),  # else in the order of the file
            labels=tuple(sorted(labels.items())),
            barred=barred,
            replaces=str(_annotations(item).get(f"{PREFIX}workload-slice-replacement-for") or ""),
        )

    def _created(self, item: Item) -> float:
        """Return when an object was made: one that isn't there yet is newer than all others."""
        words = item["metadata"].get("creationTimestamp")
        return self._next_s if not words and "status" not in item else _moment(words)

    def _admitted(self, item: Item, number: int, reserved: Item) -> objects.Admitted:
        admission = item["status"]["admission"]
        workload = replace(self._workload(item, number), queue=str(admission["clusterQueue"]))
        flavors, counts = [], []
        usage: dict[objects.Pair, int] = {}
        for pods, each in zip(workload.pod_sets, admission["podSetAssignments"], strict=True):
            own = {str(resource): str(flavor) for resource, flavor in (each.get("flavors") or {}).items()}
            count = int(each.get("count") or pods.count)
            left = min(count, pods.count)  # pods that have ended give their quota back
            flavors.append(own)
            counts.append(left)
            for resource, quantity in (each.get("resourceUsage") or {}).items():
                used = pod_sets.amount(str(resource), quantity)
                pair = (own[str(resource)], str(resource))
                usage[pair] = usage.get(pair, 0) + (used if left == count else used // count * left)
        since = _moment(reserved.get("lastTransitionTime"))
        domains = tuple(topology_assignments.read(each) for each in admission["podSetAssignments"])
        return objects.Admitted(workload, tuple(flavors), usage, tuple(counts), since, domains)


def _barred(item: Item, queue: Item) -> str:
    """Return why Kueue does not queue a workload, "" if it does."""
    gates = _annotations(item).get(f"{PREFIX}admission-gated-by")
    if gates:
        return f"Admission is gated by: {gates}"
    status = item.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()} if "podSets" in item["spec"] else {}
    for name, state, reason, why in HELD_BACK:
        condition = conditions.get(name) or {}
        if condition.get("status") == state and reason in ("", condition.get("reason")):
            return f"{why}: {condition['message']}" if condition.get("message") else why
    checks = status.get("admissionChecks") or ()
    if any(each.get("state") in ("Retry", "Rejected") for each in checks):
        return "The workload has failed admission checks"
    if ((queue.get("spec") or {}).get("stopPolicy") or "None") != "None":
        return f"LocalQueue {queue['metadata']['name']} is stopped"
    specs = [each["template"]["spec"] for each in item["spec"].get("podSets") or ()] or [
        item["spec"]["template"]["spec"]
    ]
    if any(spec.get("resourceClaims") for spec in specs) and not (item.get("status") or {}).get("resourceRequests"):
        return "its pods ask for devices by resourceClaims: write them into the containers' requests instead"
    return ""


def _annotations(item: Item) -> Item:
    return item["metadata"].get("annotations") or {}


def _is_drained(queue: Item) -> bool:
    return (queue.get("spec") or {}).get("stopPolicy") == "HoldAndDrain"


def _moment(words: Any) -> float:
    return datetime.datetime.fromisoformat(str(words)).timestamp() if words else 0.0


def _is_true(conditions: Mapping[str, Item], name: str) -> bool:
    return name in conditions and conditions[name].get("status") == "True"
