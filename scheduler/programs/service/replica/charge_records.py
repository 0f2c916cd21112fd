"""Stores since when `--charge=blocked` is in force, so that the gangs which started earlier keep their former charge.

Otherwise an upgrade, or turning the setting on, would make borrowers of jobs that started within their quotas. The time
is in Muster's own ConfigMap, because a user could remove a marker from a pod. If the ConfigMap is unreadable, all running
gangs count as earlier ones for that term.
"""

import asyncio
from dataclasses import replace
from typing import NamedTuple

import msgspec
import structlog

from scheduler.common.apiserver import timestamps
from scheduler.controller.documents.kinds import tenants
from scheduler.controller.writer import fenced_client
from scheduler.core.gang import queue_config
from scheduler.inputs.cluster import caches
from scheduler.programs.service.config import Config
from scheduler.programs.service.replica import run_time_records

KEY = "charge.json"
RETRY_S = 5.0

log = structlog.get_logger()


class Record(msgspec.Struct, frozen=True):
    """The setting `charge` has been in force from the Unix time `since`. Gangs that started before are charged `earlier`."""

    charge: str
    since: float
    earlier: queue_config.EarlierCharge

    def applied(self, queue: queue_config.QueueConfig, now: float) -> queue_config.QueueConfig:
        """Return the settings of a decision machine whose clock shows `now`."""
        return replace(queue, earlier_charge=self.earlier, charged_from=now - (timestamps.now() - self.since))


class Restored(NamedTuple):
    record: Record
    needs_write: bool


async def restore(api: fenced_client.FencedClient, config: Config, cache: caches.ClusterCache) -> Restored:
    """Return the stored record, or a new one that begins now. Call this before any Tenant's status is written."""
    first = Record(config.charge, timestamps.now(), "most-generous" if _was_charged(config, cache) else "requested")
    try:
        text = ((await api.get(run_time_records.path(config.namespace))).get("data") or {}).get(KEY)
        stored = msgspec.json.decode(text, type=Record) if text else None
    except run_time_records.UNANSWERED:
        return Restored(first, needs_write=False)  # `run_time_records.restore` reports this.
    except msgspec.MsgspecError as error:
        log.warning("running gangs keep their former charge", key=KEY, problem=str(error))
        stored = None
    if stored is None:
        return Restored(first, needs_write=True)
    if stored.charge != config.charge:
        return Restored(Record(config.charge, first.since, "requested"), needs_write=True)
    return Restored(stored, needs_write=False)


def _was_charged(config: Config, cache: caches.ClusterCache) -> bool:
    """Return whether a release that stored no record, such as 0.7.0, charged a running pod for blocked GPUs.

    The statuses of Tenants show that. A quota file has no status, but the setting that an upgrade has kept shows it.
    """
    assert tenants.KIND.resource is not None
    if any((each.get("status") or {}).get("blocked") for each in cache.store[tenants.KIND.resource.name].values()):
        return True
    return bool(config.quotas) and "charge" in config.model_fields_set and config.charge == "blocked"


async def write(api: fenced_client.FencedClient, namespace: str, record: Record) -> None:
    """Store the record, and retry until that succeeds."""
    while True:
        try:
            await api.patch(run_time_records.path(namespace), {"data": {KEY: msgspec.json.encode(record).decode()}})
        except run_time_records.UNANSWERED as error:
            log.warning("start of the charge for blocked GPUs not written", key=KEY, problem=str(error))
            await asyncio.sleep(RETRY_S)
        else:
            return
