"""Finds out whether the API server runs the admission plugin ExtendedResourceToleration.

No API object says so, and a dry run of a pod would need the permission to create pods. But the server's metrics name
each plugin that has seen a request, and this one sees every write, such as the renewal of a Lease.
"""

import asyncio

import structlog

from scheduler.cluster import world
from scheduler.common.apiserver import client, errors

PLUGIN = "ExtendedResourceToleration"
METRIC = b"apiserver_admission_controller_admission_duration_seconds"

READ_S = 10.0
REFRESH_S = 300.0

log = structlog.get_logger()


async def is_enabled(api: client.Client, plugin: str) -> bool:
    """Return whether the API server runs an admission plugin. Only the first of its many metrics are read.

    Raises
    ------
    ApiError, TimeoutError, OSError, ClientError
    """
    label, reached = f'name="{plugin}"'.encode(), False
    async with asyncio.timeout(READ_S), await api.open("GET", "/metrics") as response:
        async for line in response.content:
            if line.startswith(METRIC):
                reached = True
                if label in line:
                    return True
            elif reached:
                break
    return False


async def update(api: client.Client, known: world.World) -> None:
    """Record whether pods get tolerations for their extended resources; without an answer, what was known stays."""
    try:
        enabled = await is_enabled(api, PLUGIN)
    except errors.FAILED as error:
        if isinstance(error, errors.ApiError) and error.status == 403:
            remedy = "grant get on the nonResourceURL /metrics, as deploy/scheduler/extended-resources.yaml does"
            log.warning(f"can't tell whether the API server runs {PLUGIN}", problem=str(error), remedy=remedy)
        return
    if enabled != known.adds_tolerations:
        log.info("admission plugin of the API server", plugin=PLUGIN, enabled=enabled)
        known.adds_tolerations = enabled
        known.gangs.mark_all()
        known.wake.set()


async def follow(api: client.Client, known: world.World) -> None:
    """Update for ever: a term can outlast a change of the control plane."""
    while True:
        await asyncio.sleep(REFRESH_S)
        await update(api, known)
