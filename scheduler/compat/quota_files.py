"""How earlier releases followed a quota file. The scheduler follows all files in `scheduler.documents.files`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import structlog

from scheduler.gang import queue_config
from scheduler.policies import quota_documents

REREAD_S = 10.0

log = structlog.get_logger()


async def follow(
    path: Path, last: tuple[queue_config.Quota, ...], changed: Callable[[tuple[queue_config.Quota, ...]], None]
) -> None:
    """Call `changed` whenever the file has other quotas than the last, until cancelled.

    A file that became wrong is logged once and changes nothing.
    """
    problem = ""
    while True:
        await asyncio.sleep(REREAD_S)
        try:
            latest = await asyncio.to_thread(quota_documents.read, path)
        except quota_documents.QuotaError as error:
            if str(error) != problem:
                problem = str(error)
                log.warning("quotas are not read; those before hold", problem=problem)
            continue
        problem = ""
        if latest != last:
            last = latest
            log.info("quotas have changed", tenants=len(latest))
            changed(latest)
