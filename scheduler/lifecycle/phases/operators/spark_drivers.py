"""Holds a driver of Spark back that would take the GPUs of an earlier driver's executors: then neither might ever end."""

from dataclasses import dataclass, replace

from scheduler.gang import quotas
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.phases.operators import spark_executors, spark_turns
from scheduler.model import gangs, node_admission, reasons
from scheduler.service.loop import decisions
from scheduler.snapshot import admissions
from scheduler.workloads import observed_gangs, operators
from scheduler.workloads.groups import batch_pod_groups
from scheduler.workloads.operators.spark import applications


@dataclass(frozen=True, slots=True)
class _Application:
    """One that lacks executors, with its share in GPU milli and the nodes of its driver; executors may ask for others."""

    gang: gangs.Gang
    share: spark_turns.Share
    nodes: node_admission.Admission
    elsewhere: bool


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a new driver with GPUs as one that waits, if only beside it some application could never get all its executors.

    What other gangs hold does not count: they end by themselves. Nor do less important applications.
    """
    asked, machine = workload.gang, core.machine
    if asked is None or gang.plan is not None or not workload.complete or machine.knows(gang.key):
        return workload
    if any(member.pod.place for member in workload.members) or (own := _application(core, workload)) is None:
        return workload
    if core.known.awaits_labels(own.nodes):
        core.registry.look_at(gang, now)
        return replace(workload, waiting_for="the labels of its nodes")
    known = (_application(core, other.workload) for key, other in core.registry.gangs.items() if machine.knows(key))
    others = [other for other in known if other is not None and other.gang.priority >= asked.priority]
    of_tenant = [other for other in others if other.gang.tenant == asked.tenant]

    def in_quota(milli: int) -> bool:
        return quotas.Ledger(machine.ledger.quotas).allows_more(asked.tenant, milli)

    def in_fleet(milli: int) -> bool:
        return milli <= int(machine.scoring.topology.gpus.sum()) * quotas.WHOLE

    def in_open_nodes(milli: int) -> bool:
        return milli <= int(machine.scoring.topology.gpus[machine.snapshot.up].sum()) * quotas.WHOLE

    def in_own_nodes(milli: int) -> bool:
        fleet = machine.scoring.topology
        return milli <= int(fleet.gpus[admissions.admitted(fleet, own.nodes).both].sum()) * quotas.WHOLE

    limits = (
        (of_tenant if machine.ledger.quotas else [], in_quota, f"quota of tenant {asked.tenant}"),
        (others, in_fleet, "GPUs"),
        (others, in_open_nodes, "GPUs"),
        ([other for other in others if other.nodes == own.nodes and not other.elsewhere], in_own_nodes, "GPUs"),
    )
    for earlier, holds, what in limits:
        able, shares = [each for each in earlier if holds(each.share.whole)], [each.share for each in earlier]
        if able and spark_turns.can_end(shares, holds) and not spark_turns.can_end([*shares, own.share], holds):
            core.registry.look_at(gang, now + patience.BEHIND_S)
            first = reasons.some(sorted(other.gang.name for other in able), 1)
            why = f"{what} that the executors of {first} need, by spec.minResources: else they might wait for good"
            return replace(workload, waiting_for=why, unbindable=True)
    return workload


def _application(core: decisions.Decisions, workload: observed_gangs.ObservedGang) -> _Application | None:
    """Return a gang as an application, None unless it has a driver with claims and lacks executors."""
    machine, whole = core.machine, _asked_milli(core, workload)
    if not whole or workload.gang is None:
        return None
    name = workload.gang.name
    counted = machine.held[name].counted() if name in machine.held else workload.gang
    has = machine.ledger.need(counted)
    nodes = next(
        member.pod.nodes for member in workload.members if member.pod.labels.get(applications.ROLE) == "driver"
    )
    elsewhere = any(member.pod.nodes != nodes for member in workload.members)
    return _Application(workload.gang, spark_turns.Share(has, whole - has), nodes, elsewhere) if whole > has else None


def _asked_milli(core: decisions.Decisions, workload: observed_gangs.ObservedGang) -> int:
    """Return the GPU milli in ``minResources`` of a group whose driver has claims and stays; 0 for other gangs."""
    members = (member.pod for member in workload.members) if operators.of(workload.identity).of_batch_scheduler else ()
    drivers = (
        pod for pod in members if pod.labels.get(applications.ROLE) == "driver" and not (pod.gone or pod.deleting)
    )
    group = next((batch_pod_groups.of(pod, core.view.objects) for pod in drivers), None)
    return int(spark_executors.amount(group, applications.MIN_GPUS) * quotas.WHOLE) if group else 0
