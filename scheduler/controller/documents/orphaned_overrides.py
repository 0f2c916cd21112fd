"""Deletes the PriorityOverrides of deleted workloads. A cluster-scoped object cannot have a namespaced owner."""

import asyncio

import structlog

from scheduler.common.apiserver import errors
from scheduler.controller.documents import in_force
from scheduler.controller.documents.kinds.priority_overrides import KIND, RESOURCE
from scheduler.controller.writer import fenced_client
from scheduler.inputs.cluster import caches, control_targets

EVERY_S = 300.0
"""A workload must be missing at two checks in a row, because its watch may lag."""

log = structlog.get_logger()


async def collect(api: fenced_client.FencedClient, cache: caches.ClusterCache, documents: in_force.Documents) -> None:
    """Run until cancelled."""
    orphans: set[tuple[str, str]] = set()
    while True:
        await asyncio.sleep(EVERY_S)
        before, accepted = orphans, documents.resources[KIND].accepted.items()
        orphans = {
            (name, each.uid) for name, each in accepted if control_targets.is_deleted(cache, each.value.workload)
        }
        for name, uid in sorted(orphans & before):
            try:
                await errors.ignore_not_found(api.delete(RESOURCE.path(name), uid))
            except (*errors.FAILED, fenced_client.Fenced) as error:
                log.warning("PriorityOverride not deleted", name=name, problem=fenced_client.describe_error(error))
