"""Keeps one GangPlacement for each gang: people delete records, Kubernetes those of owners that go, and writes get lost."""

import asyncio
from collections import ChainMap
from collections.abc import Mapping
from typing import Any

import structlog

from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.lifecycle import tracked_gangs
from scheduler.model import names
from scheduler.service.loop import control_loop
from scheduler.writer import fenced_client, gang_statuses, plan_writer, recovery

LOOK_S = 60.0
"""Records are listed so often. A watch would send the leader each of its own writes back, plans of a megabyte too."""

PER_SECOND = 20
"""Records that the lists may cost on average: where there are thousands, the pauses are longer."""

RECORDS = paths.of(names.API_VERSION, names.PLURAL)
FAILED = (*errors.FAILED, fenced_client.Fenced, fenced_client.Refused)

log = structlog.get_logger()


async def keep(loop: control_loop.ControlLoop) -> None:
    """Delete the records of gangs that are gone and write those that are missing, until cancelled."""
    writer = loop.executor.writer
    known: ChainMap[str, Any] = ChainMap(loop.tracked, loop.core.declined)
    while True:
        listed = await _listed(writer)
        if listed is not None:
            await recovery.sweep(writer.fenced, known, listed)
            await restore(writer, loop.tracked, listed)
        await asyncio.sleep(max(LOOK_S, len(listed or ()) / PER_SECOND))


async def restore(
    writer: plan_writer.PlanWriter,
    tracked: Mapping[str, tracked_gangs.TrackedGang],
    listed: list[JsonDict] | None = None,
) -> None:
    """Write the records that gangs lack.

    Parameters
    ----------
    tracked : mapping
        The gangs that have pods, by key, as of any moment from now on.
    listed : list, optional
        All records, if they were just listed.
    """
    listed = await _listed(writer) if listed is None else listed
    if listed is None:
        return
    recorded = {f"{item['metadata']['namespace']}/{item['metadata']['name']}" for item in listed}
    for key in sorted(tracked.keys() - recorded):
        gang = tracked.get(key)
        try:
            lost = (
                gang is not None and gang.status.recorded and await writer.records.read(gang.workload.identity) is None
            )
            if lost and gang is not None and tracked.get(key) is gang:
                await gang_statuses.write_again(writer.records, gang)
        except FAILED as error:
            # A namespace that is being deleted takes none, and must not keep the others from theirs.
            log.warning("lost record not written", gang=key, problem=f"{type(error).__name__}: {error}")


async def _listed(writer: plan_writer.PlanWriter) -> list[JsonDict] | None:
    """Return all records, None if they can't be listed now."""
    try:
        return await writer.fenced.listed(RECORDS)
    except FAILED as error:
        log.warning("records of gangs not listed", problem=f"{type(error).__name__}: {error}")
        return None
