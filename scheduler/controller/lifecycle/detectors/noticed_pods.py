"""Keeps the notice of eviction on a gang's pods equal to the decision machine's, also on new and edited pods."""

from scheduler.controller.lifecycle import actions
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.model import names

GROWTH_POLL_S = 5.0
"""How often a growing gang repeats its request while its victims have notice; see `notice_periods.GROWTH_REQUEST_TIMEOUT_S`."""


def detect(ctx: Context, gang: TrackedGang, now: float) -> actions.Step[None]:
    if not ctx.leads or gang.plan is None:
        return
    if gang.key in ctx.machine.notices.growing:
        yield actions.WakeAt(gang, now + GROWTH_POLL_S)
    shown = (pod.notice or names.EVICTION_TIME in pod.annotations for pod in gang.pods)
    if gang.key in ctx.machine.notices.given or any(shown):
        yield actions.Do(actions.Task.SYNC_NOTICE, gang)
