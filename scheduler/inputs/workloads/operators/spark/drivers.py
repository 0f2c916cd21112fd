"""Holds back a Spark driver that would take GPUs that an earlier driver's executors need, which could deadlock both."""

from dataclasses import dataclass

from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, node_constraints, reasons
from scheduler.core.snapshot import node_masks
from scheduler.inputs.workloads import holds, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.inputs.workloads.operators.spark import applications, turns


@dataclass(frozen=True, slots=True)
class _Application:
    """A Spark application that still lacks executors.

    `share` is in milli-GPUs, `nodes` are the driver's node constraints, and `elsewhere` means that executors have
    different ones.
    """

    gang: gangs.Gang
    share: turns.Share
    nodes: node_constraints.NodeConstraints
    elsewhere: bool


def hold_for_earlier_executors(
    cluster: holds.ClusterView, workload: observed_gangs.ObservedGang, now: float
) -> holds.Verdict | None:
    """Delay a new Spark driver with GPUs if starting it could keep applications from ever getting all their executors.

    Other gangs are ignored, because they finish on their own. Lower-priority applications are ignored too.
    """
    asked, machine = workload.gang, cluster.machine
    if (
        asked is None
        or machine.is_tracking_gang(workload.identity.key)
        or (own := _application(cluster, workload)) is None
    ):
        return None
    if cluster.awaits_labels(own.nodes):
        return holds.wait(workload, "the labels of its nodes", now)
    known = (_application(cluster, other) for other in cluster.submitted())
    others = [other for other in known if other is not None and other.gang.priority >= asked.priority]
    of_tenant = [other for other in others if other.gang.tenant == asked.tenant]

    def in_quota(milli: int) -> bool:
        return machine.ledger.copy_without_usage().has_quota_for_more_milli(asked.tenant, milli)

    def in_fleet(milli: int) -> bool:
        return milli <= int(machine.scoring.topology.gpus.sum()) * quotas.WHOLE

    def in_open_nodes(milli: int) -> bool:
        return milli <= int(machine.scoring.topology.gpus[machine.snapshot.up].sum()) * quotas.WHOLE

    def in_own_nodes(milli: int) -> bool:
        fleet = machine.scoring.topology
        return (
            milli
            <= int(fleet.gpus[node_masks.find_eligible_nodes(fleet, own.nodes).allowed_by_all_constraints].sum())
            * quotas.WHOLE
        )

    limits = (
        (of_tenant if machine.ledger.quotas else [], in_quota, f"quota of tenant {asked.tenant}"),
        (others, in_fleet, "GPUs"),
        (others, in_open_nodes, "GPUs"),
        ([other for other in others if other.nodes == own.nodes and not other.elsewhere], in_own_nodes, "GPUs"),
    )
    for earlier, fits, what in limits:
        able, shares = [each for each in earlier if fits(each.share.whole)], [each.share for each in earlier]
        if able and turns.can_end(shares, fits) and not turns.can_end([*shares, own.share], fits):
            first = reasons.summarize_names(sorted(other.gang.name for other in able), 1)
            why = f"{what} that the executors of {first} need, by spec.minResources: otherwise they might wait forever"
            return holds.wait(workload, why, now + applications.PAUSE_S, release=True)
    return None


def _application(cluster: holds.ClusterView, workload: observed_gangs.ObservedGang) -> _Application | None:
    """Return the GPUs that a Spark application has and still needs, or None unless it has a GPU driver and lacks executors."""
    machine, whole = cluster.machine, _asked_milli(cluster, workload)
    if not whole or workload.gang is None:
        return None
    name = workload.gang.name
    counted = (
        machine.placed_gangs[name].gang_with_allocated_pods_only() if name in machine.placed_gangs else workload.gang
    )
    has = quotas.requested_gpu_milli(counted)
    nodes = next(member.pod.nodes for member in workload.members if applications.is_driver(member.pod))
    elsewhere = any(member.pod.nodes != nodes for member in workload.members)
    return _Application(workload.gang, turns.Share(has, whole - has), nodes, elsewhere) if whole > has else None


def _asked_milli(cluster: holds.ClusterView, workload: observed_gangs.ObservedGang) -> int:
    """Return the milli-GPUs in the ``minResources`` of a gang with an active Spark driver that has devices, else 0."""
    members = (member.pod for member in workload.members) if operators.of(workload.identity).of_batch_scheduler else ()
    drivers = (
        pod for pod in members if applications.is_driver(pod) and not (pod.is_finished_or_abandoned or pod.deleting)
    )
    group = next((batch_pod_groups.of(pod, cluster.objects) for pod in drivers), None)
    return int(applications.amount(group, applications.MIN_GPUS) * quotas.WHOLE) if group else 0
