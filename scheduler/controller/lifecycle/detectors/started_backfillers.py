"""Warns a job that has started on reserved nodes that it may be evicted. Its name puts it after `resumable_jobs`."""

from scheduler.controller.lifecycle.actions import Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang.queries import evictable_backfill


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    machine = ctx.machine
    if (
        gang.plan is None
        or gang.key not in machine.gang_history.reservation_owners_by_backfiller
        or (placed := ctx.placed_gang(gang)) is None
    ):
        return
    hosts = (each.owner.name for each in machine.reservations.of_starving_gangs)
    is_reported = gang.status.backfill_reported_for == placed.started_at
    if not is_reported and any(
        gang.key in evictable_backfill.find_evictable_backfillers(machine, name) for name in hosts
    ):
        gang.status.backfill_reported_for = placed.started_at
        yield Report(gang, Topic.BACKFILLS)
