"""Messages about gangs that are waiting for Kueue."""

from collections.abc import Iterable

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import queued_groups
from scheduler.core.model import names
from scheduler.inputs.objects import kueue, pods


def not_admitted(ctx: Context, gang: TrackedGang) -> str:
    """Explain why Kueue has not admitted the Workload of a gang that it gates, or return "" if unknown."""
    if (key := queued_groups.workload_key(ctx, gang)) is None:
        return ""
    workload: kueue.Workload | None = ctx.cache.store[kueue.WORKLOADS].get(key)
    if workload is None:
        return f"Workload {'/'.join(key)} does not exist, and Kueue admits no pod without one"
    words = state(workload)
    return words and f"Workload {workload.key} {words}"


def state(workload: kueue.Workload) -> str:
    """Return a phrase on why a Workload is not admitted, or "" if it is admitted or about to be."""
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
            "has no quota, and Kueue has not reported why: check that Kueue is running and has the LocalQueue "
            f"{workload.queue}"
        )
    if not workload.reserved:
        return "has no quota: its conditions say why"
    pending = ", ".join(check.name for check in workload.checks if check.state != "Ready")
    return f"has quota, and is waiting for its admission checks: {pending}" if pending and not workload.admitted else ""


def explain_unused_reservation(members: Iterable[pods.Pod], workload: kueue.Workload | None, suspended: bool) -> str:
    """Explain why a Kueue Workload's pods are not using their reserved devices: a gate, missing pods, or Kueue itself."""
    living = [pod for pod in members if not (pod.deleting or pod.finished)]
    for pod in living:
        for gate in pod.gates:
            if gate != names.GATE and not gate.startswith(f"{kueue.GROUP}/"):
                return f"the scheduling gate {gate} of pod {pod.name} has not been removed by its owner yet"
    if not living and workload is not None and workload.unclaimed and not suspended:
        return f"no job has named the Workload yet ({kueue.PREBUILT}), or Kueue has not noticed it yet"
    if not living and workload is not None and workload.admitted:
        if kueue.LACKS_PODS in workload.true:
            return "its pods have to be recreated, by their owner or by hand: Kueue creates none"
        why = (
            "; if none appear, look for Events FailedCreate or JobCreationFailed in the namespace, or at the status "
            "of its job"
        )
        if suspended:
            why = ": Kueue has admitted the job and not resumed it yet; if this persists, see Kueue's log"
        return f"its pods have not been created yet{why}"
    if living and all(gate == names.GATE for pod in living for gate in pod.gates):
        return "some of its pods or their claims have not been created yet"
    awaited = _pending_checks(workload)
    return f"its pods have not been started by Kueue yet{awaited and f': the Workload {awaited}'}"


def _pending_checks(workload: kueue.Workload | None) -> str:
    """Describe the pending admission checks of a Workload that has quota.

    Returns "" while no check is Ready, because Muster's own result may still be in flight.
    """
    if workload is None or not workload.reserved or all(check.state != "Ready" for check in workload.checks):
        return ""
    return state(workload)
