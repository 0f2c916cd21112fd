"""Stores when a leader first saw each namespace with Muster's label. Only later pods count as handed to Muster.

The API does not tell when a label was set. The times in `managedFields` are too early if a second manager applies the same
label, and too late after the first has changed another one. If the record is lost, all running pods are left alone.
"""

import asyncio

from scheduler.common.apiserver import timestamps
from scheduler.inputs.cluster import caches
from scheduler.programs.service.replica import saved_state

Record = dict[str, str]
"""A timestamp for the UID of each managed namespace."""


def _merge(stored: Record, learned: Record) -> Record:
    return {uid: stored.get(uid, since) for uid, since in learned.items()}


ENTRY = saved_state.Entry[Record]("managed-namespaces.json", {}, saved_state.json_of(Record), _merge)


def restore(saved: saved_state.SavedState, cache: caches.ClusterCache) -> None:
    """Give the stored times to the cache."""
    _update(cache, saved.get(ENTRY))
    cache.gangs.mark_all()


async def keep(saved: saved_state.SavedState, cache: caches.ClusterCache) -> None:
    """Follow the labels of namespaces, and save the times whenever they change, until cancelled."""
    has_changed = asyncio.Event()

    def update() -> None:
        _update(cache, cache.admission.managed_since)
        has_changed.set()

    cache.listen_in_task(lambda change: update() if change.kind == "namespaces" else None)
    update()
    saved.track(ENTRY, lambda: cache.admission.managed_since)
    while await has_changed.wait():
        has_changed.clear()
        await saved.save(ENTRY)


def _update(cache: caches.ClusterCache, known: Record) -> None:
    """Forget the namespaces that have lost the label, and add those that have gained it."""
    now = timestamps.timestamp()
    uids = (labels.uid for (_, name), labels in cache.store["namespaces"].items() if cache.managed(name))
    cache.admission.set_managed_since({uid: known.get(uid, now) for uid in uids})
