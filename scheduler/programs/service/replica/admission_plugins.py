"""Detects whether the API server runs the admission plugin ExtendedResourceToleration.

No API object shows this, and a dry run of a pod would need permission to create pods. But the server's metrics name
every plugin that has seen a request, and this plugin sees every write, including Lease renewals.
"""

import asyncio

import structlog

from scheduler.common.apiserver import client, errors
from scheduler.inputs.cluster import caches

PLUGIN = "ExtendedResourceToleration"
METRIC = b"apiserver_admission_controller_admission_duration_seconds"

READ_S = 10.0
REFRESH_S = 300.0

log = structlog.get_logger()


async def is_enabled(api: client.Client, plugin: str) -> bool:
    """Return whether the API server's metrics list an admission plugin. Reading stops after the relevant metric.

    Raises
    ------
    ApiError, TimeoutError, OSError, ClientError
    """
    label, reached = f'name="{plugin}"'.encode(), False
    async with asyncio.timeout(READ_S), await api.stream("/metrics") as response:
        async for line in response.content:
            if line.startswith(METRIC):
                reached = True
                if label in line:
                    return True
            elif reached:
                break
    return False


async def update(api: client.Client, cache: caches.ClusterCache) -> None:
    """Record in the cache whether the API server adds tolerations for extended resources. On errors, keep the old value."""
    try:
        enabled = await is_enabled(api, PLUGIN)
    except errors.FAILED as error:
        if isinstance(error, errors.ApiError) and error.status == 403:
            remedy = "grant get on the nonResourceURL /metrics, as deploy/scheduler/extended-resources.yaml does"
            log.warning(f"can't tell whether the API server runs {PLUGIN}", problem=str(error), remedy=remedy)
        return
    if enabled != cache.admission.adds_tolerations:
        log.info("admission plugin of the API server", plugin=PLUGIN, enabled=enabled)
        cache.admission.set_adds_tolerations(enabled)
        cache.gangs.mark_all()
        cache.pending.wake.set()


async def follow(api: client.Client, cache: caches.ClusterCache) -> None:
    """Repeat `update` every `REFRESH_S` until cancelled, because the control plane may be reconfigured."""
    while True:
        await asyncio.sleep(REFRESH_S)
        await update(api, cache)
