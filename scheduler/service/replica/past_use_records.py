"""What tenants have borrowed, beside the run times in their ConfigMap: the next leader goes on from it.

One write covers all tenants, also those without a Tenant object. Past use does not decay while no replica leads.
"""

import asyncio

import msgspec
import structlog

from scheduler.common.apiserver import paths
from scheduler.gang.tenants import fair_shares
from scheduler.service.loop import control_loop
from scheduler.service.replica import run_time_records
from scheduler.writer import fenced_client

KEY = "past-use.json"

Known = tuple[fair_shares.PastUse, ...]

log = structlog.get_logger()


async def read(api: fenced_client.FencedClient, namespace: str) -> Known:
    """Return what the last leader knew."""
    try:
        item = await api.get(_path(namespace))
        return msgspec.json.decode((item.get("data") or {}).get(KEY) or "[]", type=Known)
    except (*run_time_records.UNANSWERED, msgspec.MsgspecError) as error:
        log.warning(
            "past use of tenants not read", configmap=f"{namespace}/{run_time_records.NAME}", problem=str(error)
        )
        return ()


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Write the past use whenever it has changed, until cancelled."""
    written = loop.past_use
    while True:
        await asyncio.sleep(run_time_records.REST_S)
        known = loop.machine.ledger.shares.known(loop.machine.ledger.use, loop.clock())
        if known == written:
            continue
        try:
            await api.patch(_path(namespace), {"data": {KEY: msgspec.json.encode(known).decode()}})
            written = known
        except run_time_records.UNANSWERED as error:
            name = f"{namespace}/{run_time_records.NAME}"
            log.warning("past use of tenants not written", configmap=name, problem=str(error))


def _path(namespace: str) -> str:
    return paths.of("v1", "configmaps", namespace, run_time_records.NAME)
