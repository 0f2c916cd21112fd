"""The warnings about a `schedulerName` with which pods may never start. Each fits one line of an admission response."""

from scheduler.core.model import names

REMEDY = "write schedulerName: default-scheduler; an operator's gang scheduling option overwrites that field"

NOT_BINDING = (
    f"schedulerName: {names.SCHEDULER} is not enabled, so pods stay Pending; "
    "remove it, or set the chart value bindPods=true"
)


def inactive_scheduler_warning(scheduler: str) -> str:
    return f"schedulerName: {scheduler} has not bound or refused a pod lately; unless it is running, pods stay Pending"


def ignored(scheduler: str) -> str:
    """Return the message of the Event about a pod that already waits."""
    return f"{inactive_scheduler_warning(scheduler)}. Start that scheduler, or recreate the workload and {REMEDY}"


def bypasses(scheduler: str) -> str:
    return (
        f"schedulerName: {scheduler} bypasses Muster's queue, so GPU pods are refused unless an administrator allows it"
    )
