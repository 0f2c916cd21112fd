"""Saves the recent faults of nodes."""

import asyncio
from dataclasses import replace

from scheduler.inputs.cluster.health import monitors
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state

NODES = 500
"""The maximum number of saved nodes, the latest faults first. A ConfigMap holds 1 MiB."""

REST_S = 2.0
"""The shortest interval between writes."""

type Records = dict[str, monitors.Record]


def _merge(stored: Records, learned: Records) -> Records:
    merged = stored | learned
    for name in stored.keys() & learned.keys():
        earlier, later = stored[name], learned[name]
        if (earlier.uid, earlier.faults_cleared) == (later.uid, later.faults_cleared):
            merged[name] = replace(
                later,
                failed_at=max(earlier.failed_at, later.failed_at),
                starts=later.starts or earlier.starts,
                evidence=tuple(sorted({*earlier.evidence, *later.evidence})),
                rejection=later.rejection or earlier.rejection,
                removed=later.removed or earlier.removed,
            )
    return merged


def _encode(records: Records) -> str:
    return saved_state.as_json(dict(sorted(records.items(), key=lambda each: -each[1].failed_at)[:NODES]))


ENTRY = saved_state.Entry[Records]("node-faults.json", {}, saved_state.json_of(Records), _merge, _encode)


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Save the records whenever they change, until cancelled."""
    saved.track(ENTRY, lambda: loop.health.monitor.records(loop.machine.faults, loop.clock()))
    while await loop.health.unsaved.wait():
        loop.health.unsaved.clear()
        if await saved.save(ENTRY):
            await asyncio.sleep(REST_S)
