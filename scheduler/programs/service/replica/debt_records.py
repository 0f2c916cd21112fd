"""Saves the reservations that have begun and their debts. Times are stored as Unix time."""

import asyncio
from dataclasses import replace

from scheduler.core.gang.parts import drain_debts
from scheduler.core.gang.reservations import idle_budget
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state

CHECK_S = 5.0
"""How soon the beginning or end of a reservation is saved. A debt that only grows is saved less often."""

type Drains = tuple[drain_debts.Drain, ...]


def _merge(stored: Drains, learned: Drains) -> Drains:
    """A reservation that both have is one and the same, so its debts add up and its first predicted start holds."""
    drains = {each.key: each for each in stored}
    for later in learned:
        earlier = drains.get(later.key, replace(later, debt_gpu_s=0.0))
        drains[later.key] = replace(
            later,
            nodes=tuple(sorted({*earlier.nodes, *later.nodes})),
            backfill_until=later.backfill_until and (earlier.backfill_until or later.backfill_until),
            debt_gpu_s=earlier.debt_gpu_s + later.debt_gpu_s,
        )
    return tuple(drains.values())


ENTRY = saved_state.Entry[Drains]("reservation-debts.json", (), saved_state.json_of(Drains), _merge)


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Save the records when they change, until cancelled."""

    def current() -> Drains:
        drains = idle_budget.idle_time_records_as_of(loop.machine, loop.clock())
        return tuple(each.with_times_shifted(loop.core.epoch_s) for each in drains)

    saved.track(ENTRY, current)
    written, again_at = _limits(loop.past_drains), 0.0
    while True:
        await asyncio.sleep(CHECK_S)
        if (limits := _limits(current())) != written or (limits and loop.clock() >= again_at):
            await saved.save(ENTRY)
            written, again_at = limits, loop.clock() + saved_state.REST_S


def _limits(drains: Drains) -> dict[drain_debts.Key, float | None]:
    return {each.key: each.backfill_until for each in drains}
