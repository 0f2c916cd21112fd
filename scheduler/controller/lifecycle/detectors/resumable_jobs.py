"""Reports to the decision machine whether a gang would come back after an eviction, and where it could restart."""

from scheduler.controller.lifecycle.actions import Decide, Do, Step, Task
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stale_gangs
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.core.gang import events
from scheduler.core.gang.queries import evictable_backfill, resumable_gangs
from scheduler.core.model import node_constraints
from scheduler.inputs.cluster import informer_gaps
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import operators, replacements


def applies_to(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang is resumable, or is a backfiller or could become one. Most running jobs need no check."""
    machine, placed = ctx.machine, ctx.placed_gang(gang)
    if placed is not None and gang.key not in machine.gang_history.reservation_owners_by_backfiller:
        return placed.resumable
    known = placed or machine.queue.waiting.get(gang.key)
    return known is not None and evictable_backfill.is_evictable_as_backfiller(machine, known.gang)


def is_resumable(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether the decision machine has a gang as resumable. Only this part of `applies_to` depends on Tenants."""
    known = ctx.placed_gang(gang) or ctx.machine.queue.waiting.get(gang.key)
    return known is not None and resumable_gangs.is_resumable(ctx.machine, known.gang)


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    nodes = restarts_on(ctx, gang) if applies_to(ctx, gang) and _comes_back(ctx, gang) else None
    if nodes != ctx.machine.gang_history.history_of(gang.key).restarts_on:
        yield Do(Task.SYNC_BUDGETS, gang)  # The next event may evict the gang.
        yield Decide(events.RestartChecked(gang.key, nodes))


def _comes_back(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether all pods would come back as the same gang. `applies_to` has checked that their job survives."""
    workload = gang.workload
    if not workload.complete or gang.has_old_pods or workload.share or replacements.is_renamed(workload):
        return False
    members = plan_members.evicted_with(ctx.cache, workload)
    if not members or not all(pod.owner.uid for pod in members):
        return False
    return gang.plan is not None or not _may_be_protected(ctx, members)


def _may_be_protected(ctx: Context, members: list[pods.Pod]) -> bool:
    """Return whether a budget or a cooldown could protect pods once they run. Only then does the machine learn of it."""
    has_cooldown = any(each.preemption_cooldown_s(pod) for pod in members for each in operators.registry().schedulers)
    may_have_budget = bool(members) and informer_gaps.may_miss_disruption_budgets(ctx.cache.store, members[0].namespace)
    return has_cooldown or may_have_budget or disruption_budgets.select_any(ctx.stored("budgets"), members)


def restarts_on(ctx: Context, gang: TrackedGang) -> node_constraints.NodeConstraints:
    """Return the nodes that the volumes and the inter-pod affinity of all bound pods allow."""
    with ctx.cache.unchanged():
        ties = dict.fromkeys(stale_gangs.ties_of(pod, ctx.cache) for pod in gang.pods if pod.node)
    nodes = node_constraints.NodeConstraints()
    for places, beside in filter(any, ties):
        nodes = volumes.joined(nodes, [places, (beside,)])
    ctx.cache.look_for(nodes)
    return nodes
