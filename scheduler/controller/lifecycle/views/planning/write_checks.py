"""Whether the placement that the machine chose for a gang can still be written."""

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import allocated_devices, gang_views
from scheduler.core.model import node_constraints, requests
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import fleet
from scheduler.inputs.node_rules import label_rules, node_name
from scheduler.inputs.workloads import plans


def writable(
    view: gang_views.GangView, gang: tracked_gangs.TrackedGang, compiled: fleet.Compiled | None = None
) -> bool:
    """Return whether the gang has pods, and none of them blocks the writing of its placement."""
    return bool(gang.workload.members) and not first_obstacle(view, gang, compiled)


def first_obstacle(
    view: gang_views.GangView, gang: tracked_gangs.TrackedGang, compiled: fleet.Compiled | None = None
) -> Cause | None:
    """Return why the gang's placement can't be written yet, such as a terminating pod or one bound elsewhere, or None.

    A pod that was created with `nodeName` set to its chosen node is accepted only if `compiled` is given.
    """
    had = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
    grants = gang.placement.grants if gang.placement else ()
    nodes = [compiled.topology.nodes[grant.node].name for grant in grants] if compiled else []
    had |= {
        member.pod.uid
        for member, node in zip(gang.workload.members, nodes, strict=False)
        if member.pod.place == node and node_name.is_fixed(member.pod, view.cache)
    }
    for pod in (member.pod for member in gang.workload.members):
        if pod.deleting or pod.evicted:
            return Cause.from_facts("PodTerminating", pod=pod.name)
        if pod.node and pod.uid not in had:
            return Cause.from_facts("PodBoundElsewhere", pod=pod.name, node=pod.node)
        if compiled is not None and pod.uid not in had and allocated_devices.unplugged(view.cache, pod, compiled):
            return Cause.from_facts("PodStranded", pod=pod.name, node=pod.place)
    return None


def outdated(view: gang_views.GangView, gang: tracked_gangs.TrackedGang, compiled: fleet.Compiled) -> bool:
    """Return whether the gang's placement rests on stale constraints and must be chosen again.

    A pod that it depends on may have been planned since. Or a node is new, and the placement ignores its volume limits
    or the devices of other drivers.
    """
    with view.cache.unchanged():
        return _outdated(view, gang, compiled)


def _outdated(view: gang_views.GangView, gang: tracked_gangs.TrackedGang, compiled: fleet.Compiled) -> bool:
    if gang.plan is not None or gang.placement is None:
        return False
    if label_rules.is_outdated(gang.workload, view.cache, compiled):
        return True
    able: dict[node_constraints.NodeConstraints, node_masks.Mask] = {}
    for member, grant in zip(gang.workload.members, gang.placement.grants, strict=False):
        identity = view.cache.gangs.gang_of((member.pod.namespace, member.pod.name))
        index = view.cache.gangs
        if identity is None or identity.key not in index.subscriptions:
            return False
        try:
            asked = view.submitted(member.pod, compiled)
        except ValueError:
            return True
        uncounted = dict(asked.resources).keys() - dict(grant.resources).keys()
        if identity.key in view.cache.pending.gangs and any(name.startswith(requests.VOLUMES) for name in uncounted):
            return True
        choices = [choice.nodes for choice in (asked, *asked.alternatives)]
        able |= {
            nodes: node_masks.find_eligible_nodes(compiled.topology, nodes).allowed_by_all_constraints
            for nodes in choices
            if nodes not in able
        }
        if not any(able[nodes][grant.node] for nodes in choices):
            return True
    return False


def unwritten(plan: plans.Plan, before: plans.Plan | None) -> bool:
    """Return whether `plan` needs a write, because its pods differ from those of the plan `before`."""
    return before is None or {pod.uid for pod in plan.pods} != {pod.uid for pod in before.pods}
