"""Persists the recent faults of nodes, beside the learned run times. Without the data, the leader starts from scratch."""

import asyncio

import msgspec
import structlog

from scheduler.controller.writer import fenced_client
from scheduler.inputs.cluster.health import monitors
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import run_time_records

KEY = "node-faults.json"

NODES = 500
"""The maximum number of saved nodes, the latest faults first. A ConfigMap holds 1 MiB."""

REST_S, RETRY_S = 2.0, 60.0
"""The pause after a write, and after a failed one."""

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str) -> dict[str, monitors.Record]:
    return await run_time_records.read_entry(api, namespace, KEY, dict[str, monitors.Record]) or {}


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Save the records whenever they change, until cancelled."""
    written = msgspec.json.encode(loop.past_faults)
    while await loop.health.unsaved.wait():
        loop.health.unsaved.clear()
        records = loop.health.monitor.records(loop.machine.faults, loop.clock())
        data = msgspec.json.encode(dict(sorted(records.items(), key=lambda each: -each[1].failed_at)[:NODES]))
        if data == written:
            continue
        try:
            await api.patch(run_time_records.path(namespace), {"data": {KEY: data.decode()}})
            written = data
        except run_time_records.UNANSWERED as error:
            log.warning("faults of nodes not written", key=KEY, problem=str(error))
            loop.health.unsaved.set()
        await asyncio.sleep(REST_S if written == data else RETRY_S)
