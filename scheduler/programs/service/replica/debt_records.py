"""Persists the reservations that have begun and their debts, beside the learned run times. Times are stored as Unix time."""

import asyncio

import msgspec
import structlog

from scheduler.controller.writer import fenced_client
from scheduler.core.gang.parts import drain_debts
from scheduler.core.gang.reservations import idle_budget
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import run_time_records

KEY = "reservation-debts.json"

CHECK_S = 5.0
"""How soon the beginning or end of a reservation is saved. A debt that only grows is saved less often."""

Drains = tuple[drain_debts.Drain, ...]

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str) -> Drains:
    return await run_time_records.read_entry(api, namespace, KEY, Drains) or ()


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Save the records when they change, until cancelled."""
    written = tried = tuple(each.with_times_shifted(-loop.core.epoch_s) for each in loop.past_drains)
    again_at = 0.0
    while True:
        await asyncio.sleep(CHECK_S)
        now = loop.clock()
        drains = idle_budget.idle_time_records_as_of(loop.machine, now)
        if drains == written or (_limits(drains) == _limits(tried) and now < again_at):
            continue
        tried, again_at = drains, now + run_time_records.REST_S
        data = msgspec.json.encode([each.with_times_shifted(loop.core.epoch_s) for each in drains])
        try:
            await api.patch(run_time_records.path(namespace), {"data": {KEY: data.decode()}})
            written = drains
        except run_time_records.UNANSWERED as error:
            log.warning("debts of reservations not written", key=KEY, problem=str(error))


def _limits(drains: Drains) -> dict[drain_debts.Key, float | None]:
    return {each.key: each.backfill_until for each in drains}
