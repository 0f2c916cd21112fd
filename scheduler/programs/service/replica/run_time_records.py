"""Saves the learned run times and the tenants' past borrowing. Past use does not decay while there is no leader."""

import asyncio
from collections import Counter

from scheduler.core.gang.parts import run_times
from scheduler.core.gang.tenants import fair_shares
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state

type Runs = tuple[run_times.KnownRuns, ...]
type PastUse = tuple[fair_shares.PastUse, ...]


def _merge_runs(stored: Runs, learned: Runs) -> Runs:
    seconds = {each.kind: each.seconds for each in stored}
    for each in learned:
        seconds[each.kind] = (*seconds.pop(each.kind, ()), *each.seconds)[-run_times.RUNS_PER_CATEGORY :]
    return tuple(run_times.KnownRuns(*each) for each in seconds.items())[-run_times.KINDS :]


def _merge_past_use(stored: PastUse, learned: PastUse) -> PastUse:
    """Both are averages, so the larger one counts and not their sum."""
    earlier, later = (Counter({each.tenant: each.milli for each in some}) for some in (stored, learned))
    return tuple(fair_shares.PastUse(*each) for each in sorted((earlier | later).items()))


RUNS = saved_state.Entry[Runs]("runs.json", (), saved_state.json_of(Runs), _merge_runs)
PAST_USE = saved_state.Entry[PastUse]("past-use.json", (), saved_state.json_of(PastUse), _merge_past_use)


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Save both entries periodically, until cancelled."""
    machine = loop.machine
    saved.track(RUNS, lambda: machine.run_time_history.export_history())
    saved.track(PAST_USE, lambda: machine.ledger.shares.export_average_borrowing(machine.ledger.use, loop.clock()))
    while True:
        await asyncio.sleep(saved_state.REST_S)
        await saved.save(RUNS, PAST_USE)
