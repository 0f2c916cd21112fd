"""Warns a gang whose GPUs are idle or hung, even if its status shows something else. The machine does the evicting."""

from scheduler.controller.lifecycle.actions import Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.model.activities import Activity


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    placed = ctx.placed_gang(gang)
    if placed is None or not placed.activity.is_idle_or_hung:
        gang.status.inactivity = None
    elif gang.status.inactivity != (placed.activity, placed.idle_deadline):
        gang.status.inactivity = placed.activity, placed.idle_deadline
        yield Report(gang, Topic.IDLE_WARNING if placed.activity is Activity.IDLE else Topic.HUNG_WARNING)
