"""Says why Kueue keeps its gate on the pods of a group: they wait for that, and only their Workload tells why."""

from scheduler.lifecycle.context import Context
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.objects import kueue
from scheduler.workloads import well_known
from scheduler.workloads.observed_gangs import ObservedGang


def is_held(workload: ObservedGang) -> bool:
    """Return whether all pods of a gang are there, and Kueue has admitted none."""
    gated = (well_known.KUEUE_ADMISSION_GATE in member.pod.gates for member in workload.members)
    return bool(workload.members) and not workload.missing and all(gated)


def why(ctx: Context, gang: TrackedGang) -> str:
    """Say what the Workload of such a gang waits for, and have the gang looked at when that changes; "" if unknown."""
    pod = gang.workload.members[0].pod
    key = pod.namespace, pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP, "")
    workload: kueue.Workload | None = ctx.known.store[kueue.WORKLOADS].get(key)
    if not key[1] or kueue.WORKLOADS not in ctx.known.store.served:
        return ""
    if workload is None:
        _forget_ended(ctx)
    ctx.told_of_workloads.setdefault(key, set()).add(gang.key)
    if workload is None:
        return f"Workload {'/'.join(key)} does not exist, and Kueue admits no pod without one"
    words = state(workload)
    return words and f"Workload {workload.key} {words}"


def _forget_ended(ctx: Context) -> None:
    """Forget the Workloads whose gangs have all ended: one that never comes has no change that would do so."""
    waiting = ctx.told_of_workloads
    for key in [key for key, gangs in waiting.items() if ctx.registry.gangs.keys().isdisjoint(gangs)]:
        del waiting[key]


def state(workload: kueue.Workload) -> str:
    """Say what keeps a Workload from being admitted; "" for nothing that lasts."""
    if workload.deleting:
        return "is being deleted"
    if "Finished" in workload.true:
        return "has finished"
    if not workload.active:
        return "is deactivated: Kueue admits it only when its spec.active is true again"
    if not (workload.reserved or workload.queue):
        return f"names no queue: give its job the label {kueue.GROUP}/queue-name"
    if not (workload.reserved or workload.judged):
        return (
            f"has no quota, and Kueue has not said why: see whether Kueue runs, and has the LocalQueue {workload.queue}"
        )
    if not workload.reserved:
        return "has no quota: its conditions say why"
    pending = ", ".join(check.name for check in workload.checks if check.state != "Ready")
    return f"has quota, and waits for its admission checks: {pending}" if pending and not workload.admitted else ""
