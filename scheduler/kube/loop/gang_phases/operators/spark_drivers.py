"""Holds a driver of Spark back that would take the GPUs of an earlier driver's executors: then neither might ever end."""

from dataclasses import replace

from scheduler.gang import quotas
from scheduler.kube.gangs import marks, observed_gangs
from scheduler.kube.gangs.owners import batch_pod_groups, marked_groups
from scheduler.kube.loop import decisions, patience
from scheduler.kube.loop.gang_phases.operators import spark_executors
from scheduler.kube.tracking import tracked_gangs
from scheduler.model import gangs, reasons


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a new driver with GPUs as one that waits, if the fleet or its quota can't serve it beside those executors.

    Only applications count that are as important. Where none lacks executors, a driver starts as any pod does.
    """
    asked, machine = workload.gang, core.machine
    if asked is None or gang.plan is not None or not workload.complete or machine.knows(gang.key):
        return workload
    if any(member.pod.place for member in workload.members) or not (own := _asked_milli(core, workload)):
        return workload
    owed = _owed(core, asked)
    of_tenant = {other: milli for other, milli in owed.items() if other.tenant == asked.tenant}
    if (
        of_tenant
        and machine.ledger.quotas
        and not machine.ledger.allows_more(asked.tenant, own + sum(of_tenant.values()))
    ):
        owed, what = of_tenant, f"quota of tenant {asked.tenant}"
    elif owed and machine.snapshot.free_gpus * quotas.WHOLE < own + sum(owed.values()):
        what = "GPUs"
    else:
        return workload
    core.registry.look_at(gang, now + patience.BEHIND_S)
    first = reasons.some(sorted(other.name for other in owed), 1)
    why = f"{what} for all of spec.minResources of its PodGroup, beside what the executors of {first} need"
    return replace(workload, waiting_for=why, unbindable=True)


def _owed(core: decisions.Decisions, gang: gangs.Gang) -> dict[gangs.Gang, int]:
    """Return the GPU milli that other applications still lack which have a driver, or wait for its place."""
    machine, owed = core.machine, dict[gangs.Gang, int]()
    for key, other in core.registry.gangs.items():
        asked = other.workload.gang
        if asked is None or asked.priority < gang.priority or not machine.knows(key):
            continue
        if whole := _asked_milli(core, other.workload):
            has = machine.ledger.need(machine.held[key].counted(machine.config.edition)) if key in machine.held else 0
            owed |= {asked: whole - has} if whole > has else {}
    return owed


def _asked_milli(core: decisions.Decisions, workload: observed_gangs.ObservedGang) -> int:
    """Return the GPU milli in ``minResources`` of a group whose driver has claims and stays; 0 for other gangs."""
    members = (member.pod for member in workload.members) if workload.identity.kind == marks.MARKED_GROUP else ()
    drivers = (
        pod for pod in members if pod.labels.get(marks.SPARK_ROLE) == "driver" and not (pod.gone or pod.deleting)
    )
    group = next((batch_pod_groups.of(pod, core.view.object) for pod in drivers), None)
    return int(spark_executors.amount(group, marked_groups.MIN_GPUS) * quotas.WHOLE) if group else 0
