"""Persists what the leader has learned about the node autoscaler, beside the learned run times."""

import asyncio

import msgspec
import structlog

from scheduler.controller.lifecycle import node_limits
from scheduler.controller.writer import fenced_client
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import run_time_records

KEY = "node-limits.json"

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str) -> node_limits.Record:
    return await run_time_records.read_entry(api, namespace, KEY, node_limits.Record) or node_limits.Record()


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Save the record whenever it changes, until cancelled."""
    supply = loop.supply
    while True:
        await supply.has_learned.wait()
        supply.has_learned.clear()
        data = msgspec.json.encode(supply.record).decode()
        try:
            await api.patch(run_time_records.path(namespace), {"data": {KEY: data}})
        except run_time_records.UNANSWERED as error:
            log.warning("limits of node groups not written", key=KEY, problem=str(error))
            await asyncio.sleep(run_time_records.REST_S)
            supply.has_learned.set()
