"""Stores since when `--charge=blocked` is in force, so that the gangs which started earlier keep their former charge.

Otherwise an upgrade, or turning the setting on, would make borrowers of jobs that started within their quotas. The time
is in Muster's own ConfigMap, because a user could remove a marker from a pod. While the ConfigMap is unreadable, all
running gangs count as earlier ones.
"""

from dataclasses import replace

import msgspec

from scheduler.common.apiserver import timestamps
from scheduler.controller.documents.kinds import tenants
from scheduler.core.gang import queue_config
from scheduler.inputs.cluster import caches
from scheduler.programs.service.config import Config
from scheduler.programs.service.replica import saved_state


class Record(msgspec.Struct, frozen=True):
    """The setting `charge` has been in force from the Unix time `since`. Gangs that started before are charged `earlier`."""

    charge: str
    since: float
    earlier: queue_config.EarlierCharge

    def applied(self, queue: queue_config.QueueConfig, now: float) -> queue_config.QueueConfig:
        """Return the settings of a decision machine whose clock shows `now`."""
        return replace(queue, earlier_charge=self.earlier, charged_from=now - (timestamps.now() - self.since))


def _merge(stored: Record | None, first: Record | None) -> Record | None:
    """Return the stored record if it is about the setting of `first`, which is the record that begins with this term."""
    if stored is None or first is None:
        return stored or first
    return stored if stored.charge == first.charge else Record(first.charge, first.since, "requested")


ENTRY = saved_state.Entry[Record | None]("charge.json", None, saved_state.json_of(Record), _merge)


def restore(saved: saved_state.SavedState, config: Config, cache: caches.ClusterCache) -> Record | None:
    """Return the stored record, or a new one that begins now. Call this before any Tenant's status is written."""
    first = Record(config.charge, timestamps.now(), "most-generous" if _was_charged(config, cache) else "requested")
    record = _merge(saved.get(ENTRY), first)
    saved.track(ENTRY, lambda: record)
    return record


async def keep(saved: saved_state.SavedState) -> None:
    """Store the record if it is new."""
    await saved.save(ENTRY)


def _was_charged(config: Config, cache: caches.ClusterCache) -> bool:
    """Return whether a release that stored no record, such as 0.7.0, charged a running pod for blocked GPUs.

    The statuses of Tenants show that. A quota file has no status, but the setting that an upgrade has kept shows it.
    """
    assert tenants.KIND.resource is not None
    if any((each.get("status") or {}).get("blocked") for each in cache.store[tenants.KIND.resource.name].values()):
        return True
    return bool(config.quotas) and "charge" in config.model_fields_set and config.charge == "blocked"
