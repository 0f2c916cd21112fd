"""Groups on whose pods Kueue keeps its gate: they wait for that, and only their Workload tells why."""

from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.objects import kueue
from scheduler.workloads import well_known
from scheduler.workloads.observed_gangs import ObservedGang


def is_held(workload: ObservedGang) -> bool:
    """Return whether all pods of a gang are there, and Kueue has admitted none."""
    gated = (well_known.KUEUE_ADMISSION_GATE in member.pod.gates for member in workload.members)
    return bool(workload.members) and not workload.missing and all(gated)


def workload_key(ctx: Context, gang: TrackedGang) -> tuple[str, str] | None:
    """Return namespace and name of the Workload of such a gang; None if it names none, or Workloads are not served."""
    pod = gang.workload.members[0].pod
    name = pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP, "")
    return (pod.namespace, name) if name and kueue.WORKLOADS in ctx.known.store.served else None


def subscribe(ctx: Context, gang: TrackedGang) -> None:
    """Have such a gang reconciled when its Workload waits for something else."""
    if key := workload_key(ctx, gang):
        if key not in ctx.known.store[kueue.WORKLOADS]:
            _forget_ended(ctx)
        ctx.told_of_workloads.setdefault(key, set()).add(gang.key)


def _forget_ended(ctx: Context) -> None:
    """Forget the Workloads whose gangs have all ended: one that never comes has no change that would do so."""
    waiting = ctx.told_of_workloads
    for key in [key for key, gangs in waiting.items() if ctx.registry.gangs.keys().isdisjoint(gangs)]:
        del waiting[key]
