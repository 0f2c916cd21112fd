"""Reports to the decision machine which services can spare a replica for a move."""

from scheduler.controller.lifecycle.actions import Decide, Do, Step, Task
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.detectors import resumable_jobs
from scheduler.controller.lifecycle.services import vacancies
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import effects, events
from scheduler.inputs.workloads import services


def restore(service: services.Service) -> Step[None]:
    """Keep the replacement of a replica that an earlier leader has moved from returning to its nodes."""
    moved = (pod for pod in service.terminating if (pod.evicted or pod.disrupted) == effects.Eviction.MOVED.value)
    if nodes := sorted({pod.node for pod in moved}):
        yield Decide(events.ServiceChecked(service.name, vacated=tuple(nodes)))


def check(ctx: Context, service: services.Service) -> Step[None]:
    applies = ctx.machine.config.preempt and ctx.machine.ledger.quotas and _is_steady(ctx, service)
    own = _gangs(ctx, service) if applies else []
    replicas = {gang.key: resumable_jobs.restarts_on(ctx, gang) for gang in own}
    if replicas != ctx.machine.disruptions.movable.get(service.name, {}):
        yield from (Do(Task.SYNC_BUDGETS, gang) for gang in own)  # The next event may evict one.
        yield Decide(events.ServiceChecked(service.name, tuple(replicas.items())))


def _is_steady(ctx: Context, service: services.Service) -> bool:
    """Return whether a service has just the replicas that it wants, at least two, all available and up to date."""
    if service.spec is None or service.terminating or not 1 < len(service.replicas) == service.spec.wanted:
        return False
    if not (
        service.spec.settled
        and all(each.is_ready and each.revision == service.target_revision for each in service.replicas)
    ):
        return False
    every = (pod for each in service.replicas for pod in each.members)
    return not any(pod.uid in ctx.victims or vacancies.needs_admission(pod) for pod in every)


def _gangs(ctx: Context, service: services.Service) -> list[TrackedGang]:
    """Return the gang of each replica, or none unless Muster has placed every replica as one gang."""
    holders, tracked = ctx.cache.plans.holders, ctx.registry.gangs
    keys = sorted({holders.get(pod.uid, "") for each in service.replicas for pod in each.members})
    found = [
        tracked[key]
        for key in keys
        if key in tracked and (placed := ctx.placed_gang(tracked[key])) and placed.gang.replica
    ]
    return found if len(found) == len(keys) == len(service.replicas) else []
