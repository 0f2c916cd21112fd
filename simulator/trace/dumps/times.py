"""The times in API objects, as Unix seconds. A time that an object lacks is 0."""

import datetime
from collections.abc import Iterable, Mapping
from typing import Any

from scheduler.inputs.objects import pods

type Item = Mapping[str, Any]


def seconds(stamp: Any) -> float:
    if not stamp:
        return 0.0
    moment = datetime.datetime.fromisoformat(str(stamp))
    return max(0.0, (moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)).timestamp())


def status(item: Item) -> Item:
    return item.get("status") or {}


def created(item: Item) -> float:
    return seconds(item["metadata"].get("creationTimestamp"))


def condition(item: Item, *kinds: str, state: str = "True", reason: str = "") -> float:
    """Return when the first of these conditions that has this state, and this reason if one is given, got it."""
    times = {
        each.get("type"): seconds(each.get("lastTransitionTime"))
        for each in status(item).get("conditions") or ()
        if str(each.get("status")) == state and reason in ("", each.get("reason"))
    }
    return next((times[kind] for kind in kinds if times.get(kind)), 0.0)


def last_heartbeat(items: Iterable[Item]) -> float:
    """Return about when a dump with Nodes was written: kubelets report at least every five minutes by default."""
    conditions = (each for item in items if item.get("kind") == "Node" for each in status(item).get("conditions") or ())
    return max((seconds(each.get("lastHeartbeatTime")) for each in conditions), default=0.0)


def span(item: Item) -> tuple[float, float]:
    """Return the start and the end of an object's latest run. Only those of a pod say when GPUs were held."""
    return {"Pod": _of_pod, "Job": _of_job, "JobSet": _of_job_set, "Workload": _of_workload}[item["kind"]](item)


def _of_pod(item: Item) -> tuple[float, float]:
    own = status(item)
    start = seconds(own.get("startTime")) or condition(item, "PodScheduled")
    if own.get("phase") not in (None, "Pending", "Running", "Unknown", *pods.FINISHED):
        raise ValueError(f"status.phase of pod {item['metadata']['name']} is {own['phase']}")
    if own.get("phase") not in pods.FINISHED:
        return start, 0.0
    containers = (*(own.get("containerStatuses") or ()), *(own.get("initContainerStatuses") or ()))
    states = [each.get("state") or {} for each in containers]
    ends = [seconds((state.get("terminated") or {}).get("finishedAt")) for state in states if "waiting" not in state]
    if not (ends and all(ends)):  # the containers of a lost node have no end, and a rejected pod has no containers
        ends.append(condition(item, "Ready", "ContainersReady", state="False") or condition(item, "DisruptionTarget"))
    return start, max(start, *ends)


def _of_job(item: Item) -> tuple[float, float]:
    own = status(item)
    end = seconds(own.get("completionTime")) or condition(item, "Failed", "Complete", "Suspended")
    is_pending = own.get("ready") == 0 and not (end or own.get("succeeded") or own.get("failed"))
    return 0.0 if is_pending else seconds(own.get("startTime")), end


def _of_job_set(item: Item) -> tuple[float, float]:
    waits = item["spec"].get("suspend") or condition(item, "Suspended")
    start = condition(item, "Suspended", state="False") or created(item)
    return 0.0 if waits else start, condition(item, "Completed", "Failed")


def _of_workload(item: Item) -> tuple[float, float]:
    waits = status(item).get("admissionChecks") or condition(item, "Admitted", state="False")
    admitted = condition(item, "Admitted") or (0.0 if waits else condition(item, "QuotaReserved"))
    return admitted and max(admitted, condition(item, "PodsReady")), condition(item, "Finished")


def earlier_runs(workload: Item) -> tuple[float, float]:
    """Return for how long a Kueue Workload was admitted before its last eviction, and about when that eviction was."""
    own = status(workload)
    # The field is misspelt in v1beta1.
    past = float(own.get("accumulatedPastExecutionTimeSeconds") or own.get("accumulatedPastExexcutionTimeSeconds") or 0)
    evicted = condition(workload, "Admitted", state="False") or condition(workload, "Requeued", "Admitted")
    return past, max(evicted, created(workload) + past)
