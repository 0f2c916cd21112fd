"""Ensures that each gang has exactly one GangPlacement, despite deletions by users, garbage collection and lost writes."""

import asyncio
import math
from collections import ChainMap
from collections.abc import Mapping
from typing import Any

import structlog

from scheduler.common.apiserver import errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.writer import fenced_client, gang_statuses, plan_writer, recovery
from scheduler.core.model import names
from scheduler.programs.service.loop import control_loop

LOOK_S = 60.0
"""The interval for counting GangPlacements. A watch would echo all the leader's writes, including megabyte-sized plans."""

PER_SECOND = 20
"""The maximum average number of GangPlacements listed per second. With thousands of them, the interval grows."""

RELIST_S = 600.0
"""The interval for a full list while gangs change, even if the count is right. A lost object may offset an orphaned one."""

RECORDS = paths.of(names.API_VERSION, names.PLURAL)
FAILED = (*errors.FAILED, fenced_client.Fenced, fenced_client.Refused)

log = structlog.get_logger()


async def keep(loop: control_loop.ControlLoop) -> None:
    """Periodically delete orphaned GangPlacements and recreate missing ones, until cancelled."""
    writer = loop.executor.writer
    known: ChainMap[str, Any] = ChainMap(loop.tracked, loop.core.declines.gangs, loop.core.recoveries.by_key)
    there, relist_at = set[str](), -math.inf
    expected_then: set[str] | None = None
    while True:
        recorded = {key for key, gang in loop.tracked.items() if gang.status.recorded}
        expected = (
            recorded
            | {key for key in there if key in known or loop.is_set_aside(key)}
            | loop.core.declines.gangs.keys()
        )
        writer.records.forget_other_gangs(known)
        listed = None
        if (expected != expected_then and loop.clock() >= relist_at) or await _count(writer) != len(expected):
            listed = await _listed(writer)
        if listed is not None:
            there, relist_at, expected_then = _keys(listed), loop.clock() + RELIST_S, expected
            await recovery.delete_orphaned_gang_placements(
                writer.fenced, known, [each for each in listed if not loop.is_set_aside(*_keys([each]))]
            )
            await restore(writer, loop.tracked, listed)
        await asyncio.sleep(max(LOOK_S, len(listed or ()) / PER_SECOND))


async def restore(
    writer: plan_writer.PlanWriter,
    tracked: Mapping[str, tracked_gangs.TrackedGang],
    listed: list[JsonDict] | None = None,
) -> None:
    """Recreate the missing GangPlacements of tracked gangs.

    Parameters
    ----------
    tracked : mapping
        A live view of the tracked gangs by key.
    listed : list, optional
        All GangPlacements, if the caller has just listed them.
    """
    listed = await _listed(writer) if listed is None else listed
    if listed is None:
        return
    for key in sorted(tracked.keys() - _keys(listed)):
        gang = tracked.get(key)
        try:
            lost = (
                gang is not None and gang.status.recorded and await writer.records.read(gang.workload.identity) is None
            )
            if lost and gang is not None and tracked.get(key) is gang:
                await gang_statuses.write_again(writer.records, gang)
        except FAILED as error:
            # A terminating namespace rejects the write, which must not block the other gangs.
            log.warning("lost record not written", gang=key, problem=f"{type(error).__name__}: {error}")


def _keys(listed: list[JsonDict]) -> set[str]:
    return {f"{item['metadata']['namespace']}/{item['metadata']['name']}" for item in listed}


async def _count(writer: plan_writer.PlanWriter) -> int | None:
    """Count the GangPlacements by listing with a limit of 1. Return None if the API server gives no count."""
    try:
        page = await writer.fenced.get(RECORDS, limit="1")
    except FAILED:
        return None
    metadata = page.get("metadata") or {}
    remaining = metadata.get("remainingItemCount") if metadata.get("continue") else 0
    return None if remaining is None else len(page.get("items") or ()) + int(remaining)


async def _listed(writer: plan_writer.PlanWriter) -> list[JsonDict] | None:
    """Return the metadata of all GangPlacements, or None if the list fails."""
    try:
        return await writer.fenced.list_and_convert(RECORDS, lambda item: {"metadata": item["metadata"]})
    except FAILED as error:
        log.warning("records of gangs not listed", problem=f"{type(error).__name__}: {error}")
        return None
