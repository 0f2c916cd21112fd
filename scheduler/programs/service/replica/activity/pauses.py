"""Times the pauses in which workloads that were evicted as idle may not preempt, and stores them for the next leader."""

import asyncio
import operator
from typing import NamedTuple

from scheduler.common.apiserver import timestamps
from scheduler.core.gang import events
from scheduler.core.model import activities
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state

CHECK_S = 5.0


class Pause(NamedTuple):
    """It ends with the gang `preemptor`, and at the latest at the Unix time `until`."""

    preemptor: str
    until: float


ENTRY = saved_state.Entry[dict[str, Pause]](
    "idle-evictions.json", {}, saved_state.json_of(dict[str, Pause]), operator.or_
)


def restore(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Hand the previous leader's pauses to a loop before its first iteration."""
    for workload, pause in saved.get(ENTRY).items():
        loop.send(events.PreemptionPaused(workload, pause.preemptor))


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """End the pauses that are over and store the others, until cancelled."""
    current = saved.get(ENTRY)
    saved.track(ENTRY, lambda: current)
    await loop.taken_in()
    while True:
        await asyncio.sleep(CHECK_S)
        current = _advance(loop, current, timestamps.now())
        await saved.try_saving(ENTRY)


def _advance(loop: control_loop.ControlLoop, before: dict[str, Pause], now: float) -> dict[str, Pause]:
    current = {}
    for workload, preemptor in loop.machine.disruptions.paused.items():
        pause = before.get(workload)
        if pause is None or pause.preemptor != preemptor:
            pause = Pause(preemptor, now + activities.MAX_PREEMPTION_PAUSE_S)
        if now < pause.until and (
            loop.machine.is_tracking_gang(preemptor) or preemptor in loop.machine.gang_history.untracked_gangs
        ):
            current[workload] = pause
        else:
            loop.send(events.PreemptionPaused(workload, ""))
    return current
