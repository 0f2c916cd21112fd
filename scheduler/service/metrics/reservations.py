"""Gauges for the cost of reservations, and for the gangs that get none."""

import itertools
from collections.abc import Iterator

from prometheus_client import metrics_core

from scheduler.gang import state_views
from scheduler.gang.reservations import endless_gangs, reserved_capacity, reserved_nodes
from scheduler.model import reasons
from scheduler.service.metrics import gauges

GANGS = 20
"""The maximum number of blocked gangs that get a series."""


def families(machine: state_views.StateView, now: float) -> Iterator[metrics_core.Metric]:
    yield metrics_core.GaugeMetricFamily(
        "muster_reservation_debt_gpu_seconds",
        "GPU time that reservations for starving gangs have left idle beyond --reservation-idle-percent. No new "
        "reservation begins on those nodes until it is 0.",
        reserved_nodes.debt_gpu_s(machine, now),
    )
    yield gauges.gauge(
        "muster_blocked_gang",
        "1 for a waiting gang that gets no reservation, because it needs capacity of the blockers, which have no end. "
        f"It shows one of identical gangs, and at most {GANGS}.",
        ("tenant", "gang", "blockers"),
        itertools.islice(_blocked(machine), GANGS),
    )


def _blocked(machine: state_views.StateView) -> Iterator[tuple[str, str, str, int]]:
    """Check again the gangs that a scheduling pass has found blocked. A search for every gang would be too slow."""
    endless = endless_gangs.EndlessGangs(machine)
    shapes = (shape for shape in machine.queue.shapes.values() if shape.outlook and shape.outlook.blockers)
    for entry in filter(None, (endless_gangs.first_active(machine, shape) for shape in shapes)):
        if blockers := endless.blockers_of_reservation(entry):
            yield entry.gang.tenant, entry.gang.name, reasons.some(blockers, reserved_capacity.NAMED), 1
