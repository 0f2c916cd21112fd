"""Times the pauses in which workloads that were evicted as idle may not preempt, and stores them for the next leader."""

import asyncio
from typing import NamedTuple

import msgspec
import structlog

from scheduler.common.apiserver import paths, timestamps
from scheduler.controller.writer import fenced_client
from scheduler.core.gang import events
from scheduler.core.model import activities
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import run_time_records

KEY = "idle-evictions.json"
CHECK_S = 5.0
UNREADABLE = (*run_time_records.UNANSWERED, msgspec.MsgspecError)

log = structlog.get_logger()


class Pause(NamedTuple):
    """It ends with the gang `preemptor`, and at the latest at the Unix time `until`."""

    preemptor: str
    until: float


async def restore(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> dict[str, Pause]:
    """Hand the previous leader's pauses to a loop before its first iteration, and return them by workload."""
    try:
        data = (await api.get(_path(namespace))).get("data") or {}
        stored = msgspec.json.decode(data.get(KEY) or "{}", type=dict[str, Pause])
    except UNREADABLE as error:
        log.warning("workloads that were evicted as idle may preempt again", key=KEY, problem=str(error))
        return {}
    for workload, pause in stored.items():
        loop.send(events.PreemptionPaused(workload, pause.preemptor))
    return stored


async def keep(
    api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop, stored: dict[str, Pause]
) -> None:
    """End the pauses that are over and store the others, until cancelled."""
    await loop.taken_in()
    current = stored
    while True:
        await asyncio.sleep(CHECK_S)
        current = _advance(loop, current, timestamps.now())
        if current != stored:
            try:
                await api.patch(_path(namespace), {"data": {KEY: msgspec.json.encode(current).decode()}})
                stored = current
            except run_time_records.UNANSWERED as error:
                log.warning("evictions of idle gangs not written", key=KEY, problem=str(error))
                await asyncio.sleep(run_time_records.REST_S)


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


def _path(namespace: str) -> str:
    return paths.of("v1", "configmaps", namespace, run_time_records.NAME)
