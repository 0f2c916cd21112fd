"""Explains why nothing is reserved for a gang that starves, or waits within its nominal quota."""

import math
from collections.abc import Iterator

from scheduler.controller.messages import calendar_messages, waits, wording
from scheduler.core.gang.queries import node_pools
from scheduler.core.gang.reservations import endless_gangs, idle_budget
from scheduler.core.model import reasons
from scheduler.core.model.causes import Cause

NAMED = 2
"""The maximum number of workloads listed in a message."""

wording.define(
    NoProspect=lambda gangs: (
        "it needs capacity held by workloads that are not expected to end: "
        f"{reasons.some(gangs, NAMED)}; stop or move these, let it preempt them, or add capacity"
    ),
    ReservationDebt=lambda until, percent: (
        f"workloads of the same priority may overtake it until {calendar_messages.moment(until)}, because nodes "
        f"reserved for earlier workloads left more than {percent:g} % of the GPU time idle: an administrator can run "
        "kubectl muster priority, or raise --reservation-idle-percent"
    ),
)


def not_reserved(wait: waits.Wait) -> Iterator[Cause]:
    """Yield the gangs without an end that block a waiting gang, or the debt that postpones its reservation."""
    machine, entry = wait.machine, wait.machine.queue.waiting.get(wait.refusal.gang)
    if entry is None or endless_gangs.was_idle(machine, entry.gang):
        return
    if blockers := endless_gangs.EndlessGangs(machine).blockers_of_reservation(entry):
        yield Cause.of("NoProspect", gangs=blockers)
    elif entry.deadline <= machine.now < (until := idle_budget.postponed_until(machine, entry)):
        # While another reservation lasts, its debt is not known yet.
        if machine.ledger.is_within_limits(entry.gang):
            grows = any(machine.drains.has_begun(each.key[-1]) for each in node_pools.reservations_in(machine, entry))
        else:
            grows = any(tenant == entry.gang.tenant for _, tenant in idle_budget.idle_gpus(machine))
        if not grows:
            minute = 60 * math.ceil((wait.epoch_s + until) / 60)
            yield Cause.of("ReservationDebt", until=minute, percent=machine.config.reservation_idle_percent)
