"""Turns a placement into a plan: which claim of which pod gets which devices."""

import uuid
from collections.abc import Collection, Container, Iterable, Sequence
from dataclasses import replace

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import allocated_devices, gang_views
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment, nics_per_gpu, pod_requests
from scheduler.inputs.cluster import fleet, taken_accelerators
from scheduler.inputs.node_rules import dynamic_resources
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import plans
from scheduler.inputs.workloads.groups import batch_pod_groups


class Unplannable(ValueError):
    """A placement can't be turned into claims of the gang; the message names pod and claim."""


def build_plan(
    view: gang_views.GangView,
    gang: tracked_gangs.TrackedGang,
    placement: placements.Placement,
    compiled_fleet: fleet.Compiled,
    other_plans: Iterable[plans.Plan] = (),
    victim_uids: Container[str] = (),
) -> plans.Plan:
    """Turn a placement into a plan that assigns devices to each claim. Already planned pods keep their devices.

    `other_plans` has the current plans of the other gangs, and `victim_uids` the UIDs of evicted pods.

    Raises
    ------
    Unplannable
    """
    nodes = compiled_fleet.topology.nodes
    before = {pod.uid: pod for pod in gang.plan.pods} if gang.plan else {}
    stays = {member.pod.uid for member in gang.workload.members}
    lost = {claim.uid for uid, pod in before.items() if uid not in stays for claim in pod.claims}
    kept_plan = [replace(gang.plan, pods=tuple(pod for pod in gang.plan.pods if pod.uid in stays))] if gang.plan else []
    with_cards = {nodes[grant.node].name for grant in placement.grants if grant.accelerators}
    leaving = {node: taken_accelerators.leaving_claims(view.cache, node, victim_uids) for node in with_cards}
    freed = lost.union(*leaving.values())
    taken_by_node = taken_accelerators.accelerators(
        view.cache, placement, compiled_fleet.topology, (*other_plans, *kept_plan), freed
    )
    terms = batch_pod_groups.terms([member.pod for member in gang.workload.members], view.objects)
    planned = []
    for member, grant in zip(gang.workload.members, placement.grants, strict=False):
        kept = before.get(member.pod.uid)
        if kept is not None:
            planned.append(replace(kept, rank=member.written_rank, role=member.role))
            continue
        node = nodes[grant.node].name
        last = [name for names in leaving.get(node, {}).values() for name in names]
        claims = _assign_devices_to_claims(view, member.pod, node, grant, taken_by_node.get(node, ()), last)
        if grant.accelerators:
            taken_by_node[node].update(row.device for claim in claims for row in claim.rows)
        planned.append(
            plans.PlannedPod(
                member.written_rank,
                member.role,
                member.pod.name,
                member.pod.uid,
                node,
                claims,
                group_terms=terms.get(member.pod.uid, ""),
            )
        )
    return plans.Plan(
        identity=gang.workload.identity,
        pods=tuple(planned),
        decision=gang.decision,
        decision_id=placement.gang.decision_id,
        domain=placement.domain,
        level=placement.level,
        bandwidth_mb_s=gang.access.bandwidth_mb_s(placement),
        terms=placement.terms,
        runners_up=tuple(
            f"{other.domain} ({other.level}): {_format_score_terms(other.terms)}"
            for other in placement.comparable_runners_up
        ),
        because=gang.because,
        links_assumed=placement.links_assumed,
        policy=placement.policy,
    )


def _assign_devices_to_claims(
    view: gang_views.GangView,
    pod: pods.Pod,
    node: str,
    grant: snapshots.Grant,
    taken_devices: Collection[str],
    devices_being_freed: Sequence[str],
) -> tuple[plans.PlannedClaim, ...]:
    """Distribute the devices chosen for a pod over its claims."""
    machine = view.cache.live.machine(node)
    if machine is None:
        raise Unplannable(f"pod {pod.key}: node {node} has left the cluster")
    if machine.plugin_devices and pod.plugin_devices:
        return ()  # the kubelet chooses
    own = allocated_devices.claims_of(view.cache, pod)
    try:
        specs = dynamic_resources.specs_charged_to(pod, view.cache)
        ids = tuple(str(uuid.uuid4()) for _ in range(device_assignment.most_shares(specs, grant)))
        if grant.accelerators or any(map(nics_per_gpu.is_requested, specs.values())):
            taken_devices = {
                *taken_devices,
                *taken_accelerators.untolerated(view.cache, node, pod_requests.device_tolerations(specs)),
            }
        containers = {ref.claim: ref.container for ref in pod.claims}
        granted = device_assignment.Granted(grant, ids, taken_devices, devices_being_freed, containers)
        rows = device_assignment.assign(specs, view.cache.device_classes(), view.cache.live.catalog(), machine, granted)
    except ValueError as error:
        raise Unplannable(f"pod {pod.key} on node {node}: {error}") from error
    return tuple(plans.PlannedClaim(name, own[name].uid, given) for name, given in rows.items() if name in own)


def _format_score_terms(terms: placements.Terms) -> str:
    return ", ".join(f"{name} {value}" for name, value in terms) or "no terms"
