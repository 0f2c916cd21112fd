"""The quota file watcher of earlier releases. The scheduler now watches files with `scheduler.controller.documents.files`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import structlog

from scheduler.core.gang import queue_config
from scheduler.inputs.policies import quota_documents

REREAD_S = 10.0

log = structlog.get_logger()


async def follow(
    path: Path, last: tuple[queue_config.Quota, ...], changed: Callable[[tuple[queue_config.Quota, ...]], None]
) -> None:
    """Poll a quota file until cancelled, and call `changed` whenever its quotas change.

    An invalid file is logged once and otherwise ignored.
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
