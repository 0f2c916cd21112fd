"""Stores when a leader first saw each namespace with Muster's label. Only later pods count as handed to Muster.

The API does not tell when a label was set. The times in `managedFields` are too early if a second manager applies the same
label, and too late after the first has changed another one. If the record is lost, all running pods are left alone.
"""

import asyncio

import msgspec
import structlog

from scheduler.common.apiserver import timestamps
from scheduler.controller.writer import fenced_client
from scheduler.inputs.cluster import caches
from scheduler.programs.service.replica import run_time_records

KEY = "managed-namespaces.json"

Record = dict[str, str]
"""A timestamp for the UID of each managed namespace."""

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str, cache: caches.ClusterCache) -> Record:
    """Give the stored times to the cache, and return them."""
    stored = await run_time_records.read_entry(api, namespace, KEY, Record) or {}
    _update(cache, stored)
    cache.gangs.mark_all()
    return stored


async def keep(api: fenced_client.FencedClient, namespace: str, cache: caches.ClusterCache, stored: Record) -> None:
    """Follow the labels of namespaces, and save the times whenever they change, until cancelled."""
    has_changed = asyncio.Event()

    def update() -> None:
        _update(cache, cache.admission.managed_since)
        has_changed.set()

    cache.listen_in_task(lambda change: update() if change.kind == "namespaces" else None)
    update()
    while True:
        await has_changed.wait()
        has_changed.clear()
        if (record := cache.admission.managed_since) == stored:
            continue
        try:
            await api.patch(run_time_records.path(namespace), {"data": {KEY: msgspec.json.encode(record).decode()}})
            stored = record
        except run_time_records.UNANSWERED as error:
            log.warning("managed namespaces not written", key=KEY, problem=str(error))
            await asyncio.sleep(run_time_records.REST_S)
            has_changed.set()


def _update(cache: caches.ClusterCache, known: Record) -> None:
    """Forget the namespaces that have lost the label, and add those that have gained it."""
    now = timestamps.timestamp()
    uids = (labels.uid for (_, name), labels in cache.store["namespaces"].items() if cache.managed(name))
    cache.admission.set_managed_since({uid: known.get(uid, now) for uid in uids})
