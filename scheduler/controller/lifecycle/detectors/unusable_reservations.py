"""Frees the devices that are reserved for a lost pod if its replacement would not fit on that node."""

from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.phases import gang_ends, missing_pods
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import events
from scheduler.core.gang.queries import pod_fitting


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    placed = ctx.placed_gang(gang)
    if placed is None or gang.plan is None or gang.unwritten or not gang.settled:
        return
    running = ctx.running(gang)
    if not len(running) < len(gang.ranked) == len(placed.placement.grants):
        return
    lost = [rank for rank, uid in enumerate(gang.ranked) if uid not in running]
    ranks = pod_fitting.lost_ranks_not_fitting_own_node(ctx.machine, placed, lost)
    if len(ranks) == len(gang.ranked):
        gang_ends.keep_place(ctx, gang, now)
        yield from missing_pods.give_back(ctx, gang)
    elif ranks:
        yield Decide(events.ReservationUnusable(gang.key, ranks))
        ctx.capacity_appeared = True
