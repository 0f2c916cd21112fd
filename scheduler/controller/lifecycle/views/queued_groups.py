"""Pod groups that still have Kueue's admission gate. Only their Kueue Workload shows why they wait."""

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def is_gated_by_kueue(workload: ObservedGang) -> bool:
    """Return whether all pods of a gang exist and still have Kueue's admission gate."""
    gated = (well_known.KUEUE_ADMISSION_GATE in member.pod.gates for member in workload.members)
    return bool(workload.members) and not workload.missing and all(gated)


def workload_key(ctx: Context, gang: TrackedGang) -> tuple[str, str] | None:
    """Return the namespace and name of a pod group's Kueue Workload, or None if it has none or Kueue is not installed."""
    pod = gang.workload.members[0].pod
    name = pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP, "")
    return (pod.namespace, name) if name and kueue.WORKLOADS in ctx.cache.store.served else None


def subscribe(ctx: Context, gang: TrackedGang) -> None:
    """Register a Kueue-gated gang for reconciliation whenever its Workload's reason for waiting changes."""
    if key := workload_key(ctx, gang):
        ctx.registry.subscribe(gang, key)
