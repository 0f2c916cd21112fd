"""The leader's background work for the learned pod mix: saving it beside the run times, and computing slow prices."""

import asyncio
import heapq
from dataclasses import replace

import msgspec
import structlog

from scheduler.common.apiserver import paths
from scheduler.controller.writer import fenced_client
from scheduler.core.gang import events
from scheduler.core.placement import learned_mixes
from scheduler.core.placement.pricing import price_tables
from scheduler.programs.service.loop import control_loop, mix_updates
from scheduler.programs.service.replica import run_time_records

KEY = "pod-mix.json"

MAX_BYTES = 128 << 10
"""The record's part of the 1 MiB that a ConfigMap holds."""

log = structlog.get_logger()


async def restore(api: fenced_client.FencedClient, namespace: str) -> mix_updates.Record:
    """Read the previous leader's record. Without one, the leader learns from the gangs that run or wait."""
    try:
        data = (await api.get(_path(namespace))).get("data") or {}
        return msgspec.json.decode(data.get(KEY) or "{}", type=mix_updates.Record)
    except run_time_records.UNANSWERED:
        pass  # The restore of the run times reports this.
    except msgspec.MsgspecError as error:
        log.warning("the pod mix is learned from scratch", key=KEY, problem=str(error))
    return mix_updates.Record()


async def keep(api: fenced_client.FencedClient, namespace: str, loop: control_loop.ControlLoop) -> None:
    """Save the record periodically if gangs have been submitted, until cancelled."""
    mixes, written = loop.core.mixes, loop.past_mix.history.submissions
    while True:
        await asyncio.sleep(run_time_records.REST_S)
        if mixes.learner.submissions == written:
            continue
        record = mixes.record()
        try:
            await api.patch(_path(namespace), {"data": {KEY: encode(record)}})
            written = record.history.submissions
        except run_time_records.UNANSWERED as error:
            log.warning("pod mix not written", key=KEY, problem=str(error))


async def price(loop: control_loop.ControlLoop) -> None:
    """Fill the cache of prices for each pending mix in a thread, and then send it. Decisions go on with the former mix."""
    mixes = loop.core.mixes
    while await mixes.unpriced.wait():
        mixes.unpriced.clear()
        if mix := mixes.pending:
            await asyncio.to_thread(price_tables.value_by_free_gpu_milli, mix)
            loop.send(events.PodMixChanged(mix))


def encode(record: mix_updates.Record) -> str:
    """Encode a record within `MAX_BYTES`, without its rarest kinds of pod if necessary."""
    while len(data := msgspec.json.encode(record)) > MAX_BYTES:
        past = record.history
        record = replace(record, history=replace(past, weights=_fewer(past.weights), published=_fewer(past.published)))
    return data.decode()


def _fewer(weights: learned_mixes.Weights) -> learned_mixes.Weights:
    return tuple(heapq.nlargest(len(weights) * 3 // 4, weights, key=lambda each: each[1]))


def _path(namespace: str) -> str:
    return paths.of("v1", "configmaps", namespace, run_time_records.NAME)
