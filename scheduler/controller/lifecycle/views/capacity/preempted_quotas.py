"""The nodes for a waiting gang that can get its quota by preemption, but would not fit in its victims' place.

The decision machine evicts nobody for a gang that would not start. So the nodes have to come first.
"""

from collections.abc import Sequence

from scheduler.core.gang import decision_machine
from scheduler.core.gang.preemption import candidates
from scheduler.core.gang.queries import added_nodes
from scheduler.core.gang.tenants import quotas, tenant_trees
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search
from scheduler.core.placement.feasibility import node_capacity


def count_pods(machine: decision_machine.MachineView, ledger: quotas.Ledger, gang: gangs.Gang) -> int:
    """Return how many pods request nodes: all but those that take their victims' place. `ledger` may have more charged.

    All do if it matters which pods take that place, or where it is.
    """
    least = quotas.smallest_startable_gang(gang)
    if not (victims := _victims(machine, ledger, gang)):
        return 0
    now, after = (
        machine.capacity.free_capacity_after_terminations(gang, freed)
        for freed in ((), victim_search.grants_of_victims(victims))
    )
    if not any(added_nodes.find_requests_lacking_nodes(machine, after, least)):
        return 0
    pod, *others = {role.request for role in least.roles if role.request.gpus or role.request.accelerators}
    is_tied = least.constraint.required or any(
        role.constraint.required or role.nested_segments or role.spread for role in least.roles
    )
    if others or is_tied:
        return gang.min_pods_to_start
    fit_now, fit_after = (
        node_capacity.pod_count_upper_bound_by_node(free, pod, machine.scoring.compile_request).sum()
        for free in (now, after)
    )
    return gang.min_pods_to_start - int(fit_after - fit_now)


def _victims(
    machine: decision_machine.MachineView, ledger: quotas.Ledger, gang: gangs.Gang
) -> Sequence[victim_search.CandidateVictim]:
    """Return the cheapest gangs that a gang may preempt, and without which it would be within its limits, or none."""
    if not (machine.config.preempt and gang.preempts) or machine.ledger.is_within_tenant_limits(gang):
        return ()
    if machine.ledger.lowest_tenant_with_nominal_room(gang) == tenant_trees.ROOT and not any(
        each.gang.priority_as_victim < gang.priority for each in machine.placed_gangs
    ):
        return ()
    context = machine.build_eviction_context(machine.now, gang)
    for _, able in candidates.generate_candidate_sets(gang, context, shrink=machine.config.shrink):
        trial, victims = ledger.what_if_copy(), []
        for each in sorted((each for each in able if each.quota), key=lambda each: each.eviction_cost):
            before, after = context.gang_before_and_after_preemption(each)
            trial.adjust_usage_by_gang(before, -1)
            if after is not None:
                trial.adjust_usage_by_gang(after, +1)
            victims.append(each)
            if trial.is_within_tenant_limits(gang):
                if candidates.may_preempt_victims_together(gang, victims, context):
                    return victims
                break
    return ()
