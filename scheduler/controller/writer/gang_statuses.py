"""Derives the GangPlacement status of a tracked gang."""

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.writer import gang_placement, placement_writer, status_reasons
from scheduler.inputs.cluster import cached_objects, caches, shared_claims
from scheduler.inputs.workloads import operators


def state(gang: tracked_gangs.TrackedGang) -> tracked_gangs.State:
    """Return the gang's state for display. A rejected gang whose devices or nodes are yet to come is `WAITING`."""
    waits = gang.state is tracked_gangs.State.REJECTED and (
        gang.workload.unpublished or (gang.scale_up.expected and not gang.invalid)
    )
    return tracked_gangs.State.WAITING if waits else gang.state


def phase(gang: tracked_gangs.TrackedGang) -> gang_placement.Phase:
    """Return the gang's `status.phase`. A gang with a message and only terminating pods does not count as running."""
    if gang.state is tracked_gangs.State.REJECTED:
        # Pods may keep running, as when their DeviceClass is deleted. The status reason shows the problem.
        nodes = [
            member.pod.node
            for member in gang.workload.members
            if not (member.pod.is_finished_or_abandoned or member.pod.deleting)
        ]
        runs = bool(nodes) and all(nodes) and gang.status.recorded and bool(gang.workload.problem)
        return gang_placement.Phase.RUNNING if runs else gang_placement.Phase(state(gang).value)
    if gang.state is tracked_gangs.State.WRITING:
        return gang_placement.Phase.ALLOCATING
    if gang.status.message and gang.status.reason == status_reasons.NOT_STARTED:
        return gang_placement.Phase.WAITING
    if gang.status.message and gang.status.reason == status_reasons.NOT_BOUND and _lacks_binding(gang):
        return gang_placement.Phase.WAITING
    runs = (
        gang.status.reason == status_reasons.DEVICES_NOT_PUBLISHED
        if gang.plan is None
        else not gang.status.message or gang.runs_in(gang.workload)
    )
    return gang_placement.Phase.RUNNING if runs else gang_placement.Phase.WAITING


def message(gang: tracked_gangs.TrackedGang) -> str:
    """Return the gang's latest message in the form that the GangPlacement's status uses."""
    return gang.status.about.status or gang.status.message


def pod_counts(gang: tracked_gangs.TrackedGang, cache: caches.ClusterCache) -> gang_placement.PodCounts:
    """Count a gang's placed and desired pods from the cache, because lost pods stay in the plan until they are replaced.

    A pod that shares a member's claim counts like that member.
    """
    workload, planned = gang.workload, gang.planned
    placed = sharing = 0
    for pod in gang.pods:
        followers = len(shared_claims.followers(pod, cache)) if shared_claims.may_share(pod) else 0
        sharing += followers
        has_node = cache.live.node(pod.node) is not None if pod.node else pod.uid in planned
        if has_node and not (pod.is_finished_or_abandoned or pod.deleting):
            placed += 1 + followers
    size = workload.gang.size if workload.gang else workload.present + workload.missing
    operator = operators.of(workload.identity)
    if operator.has_single_group_minimum and gang.plan is not None:
        # The gang of a PodGroup is the pods that exist, so only its minimum shows that one is missing.
        objects = cached_objects.CachedObjects(cache)
        lacking = operator.count_pods_short_of_minimum(workload.identity, cache.gangs.members(gang.key), objects)
        size = max(size, sum(not (pod.is_finished_or_abandoned or pod.deleting) for pod in gang.pods) + lacking)
    return gang_placement.PodCounts(placed, max(size + sharing, placed))


def _lacks_binding(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether a non-elastic gang has an ungated pod that is not bound.

    Elastic gangs are excluded, because the status is not updated for each binding and would miss when they reach their
    minimum.
    """
    asked, members = gang.workload.gang, (member.pod for member in gang.workload.members)
    whole = asked is not None and asked.min_pods_to_start == asked.size
    return whole and any(pod.ungated and not (pod.node or pod.is_finished_or_abandoned) for pod in members)


async def write_again(records: placement_writer.PlacementWriter, gang: tracked_gangs.TrackedGang) -> None:
    """Recreate a gang's missing GangPlacement with its latest status, unless a plan write in progress will do so."""
    if gang.state is tracked_gangs.State.WRITING or all(
        member.pod.is_finished_or_abandoned for member in gang.workload.members
    ):
        return
    if gang.plan is not None:
        record = await records.write(gang.workload, gang.plan)
        await records.update_status(
            record, phase(gang), gang.status.reason if gang.status.message else "", message(gang)
        )
    elif gang.status.message:
        await records.write_unplanned(gang.workload, phase(gang), gang.status.reason, message(gang), gang.status.offer)
