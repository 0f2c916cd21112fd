"""Gauges for the cost of reservations, and for the gangs that get none."""

import heapq
from collections.abc import Iterator

from prometheus_client import metrics_core

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues, reserved_capacity
from scheduler.core.gang.reservations import endless_gangs, idle_budget
from scheduler.core.model import reasons
from scheduler.programs.service.metrics import gauges

GANGS = 20
"""The maximum number of blocked gangs that get a series."""


def families(machine: state_views.StateView, now: float) -> Iterator[metrics_core.Metric]:
    yield metrics_core.GaugeMetricFamily(
        "muster_reservation_debt_gpu_seconds",
        "GPU time that reservations for long-waiting gangs have left idle beyond --reservation-idle-percent. No new "
        "reservation begins on those nodes until it is 0.",
        idle_budget.idle_gpu_seconds_over_budget(machine, now),
    )
    yield gauges.gauge(
        "muster_blocked_gang",
        "1 for a waiting gang that gets no reservation, because it needs the capacity of workloads that are not "
        f"expected to end (the blockers). Identical gangs share one sample, and there are at most {GANGS} samples.",
        ("tenant", "gang", "blockers"),
        _blocked(machine),
    )


def _blocked(machine: state_views.StateView) -> Iterator[tuple[str, str, str, int]]:
    """Check the gangs that a scheduling pass has found blocked, and then the oldest. All of them would take too long."""
    endless = endless_gangs.EndlessGangs(machine)
    heads = filter(
        None,
        (
            endless_gangs.first_entry_not_evicted_as_idle(machine, group)
            for group in machine.queue.request_groups.values()
        ),
    )

    def order(entry: queues.QueueEntry) -> tuple[bool, float]:
        return not (
            entry.request_group.cached_blockers and entry.request_group.cached_blockers.blockers
        ), entry.earliest_starvation_deadline

    for entry in heapq.nsmallest(GANGS, heads, key=order):
        if blockers := endless.find_blockers_preventing_reservation(entry):
            yield (
                entry.gang.tenant,
                entry.gang.name,
                reasons.summarize_names(blockers, reserved_capacity.MAX_NODES_IN_MESSAGE),
                1,
            )
