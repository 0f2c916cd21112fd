"""Follows the objects into which scheduler and driver write their decisions, for the audit log."""

import asyncio
import time

import structlog

from muster_gateway.audit import cluster_logs
from scheduler.common.apiserver import client, errors, paths, served_versions, watch
from scheduler.core.model import names

KINDS = (
    ("ResourceSlice", "resource.k8s.io/v1", "resourceslices"),  # first: the others name devices, these their UUIDs
    (names.KIND, names.API_VERSION, names.PLURAL),
    ("Pod", "v1", "pods"),
    ("ResourceClaim", "resource.k8s.io/v1", "resourceclaims"),
)
SAVE_S = 60.0
UNSERVED_KIND_RETRY_S = 60.0
"""After this a kind is asked for again that the server did not have, or that we might not read; earlier if the server has other
API versions by then.
"""

log = structlog.get_logger()


async def follow(api: client.Client, records: cluster_logs.ClusterLog) -> None:
    """Log decisions until cancelled."""
    versions = served_versions.ServedVersions(api)
    async with asyncio.TaskGroup() as group:
        group.create_task(versions.run())
        for kind, version, plural in KINDS:
            listed = asyncio.Event()
            group.create_task(_follow(api, records, (kind, version, plural), listed, versions))
            await listed.wait()
        while True:
            await asyncio.sleep(SAVE_S)
            await asyncio.to_thread(records.save)


async def _follow(
    api: client.Client,
    records: cluster_logs.ClusterLog,
    named: tuple[str, str, str],
    listed: asyncio.Event,
    versions: served_versions.ServedVersions,
) -> None:
    kind, version, plural = named
    problem = ""
    while True:
        try:
            async for event in watch.follow(api, paths.of(version, plural)):
                match event:
                    case watch.Listed(items=items):
                        for item in items:
                            await records.observe({**item, "kind": kind}, time.time())
                        records.keep(kind, items)
                        listed.set()
                    case watch.Deleted(item=item):
                        records.forget(item)
                    case watch.Changed(item=item):
                        await records.observe({**item, "kind": kind}, time.time())
        except (errors.ApiError, OSError) as error:  # the kind is not there, or the journal can't be written
            if str(error) != problem:
                problem = str(error)
                log.warning("decisions about a kind are not logged", kind=kind, problem=problem)
        listed.set()
        await versions.wait(UNSERVED_KIND_RETRY_S)
