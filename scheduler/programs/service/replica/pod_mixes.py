"""The leader's background work for the learned pod mix: saving it beside the run times, and computing slow prices."""

import asyncio
import heapq
from collections import Counter
from dataclasses import replace

import msgspec

from scheduler.core.gang import events
from scheduler.core.placement import learned_mixes
from scheduler.core.placement.pricing import price_tables
from scheduler.programs.service.loop import control_loop, mix_updates
from scheduler.programs.service.replica import saved_state

MAX_BYTES = 128 << 10
"""The record's part of the 1 MiB that a ConfigMap holds."""


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Save the record periodically if gangs have been submitted, until cancelled."""
    mixes, past = loop.core.mixes, loop.past_mix
    saved.track(ENTRY, lambda: past if mixes.learner.submissions == past.history.submissions else mixes.record())
    while True:
        await asyncio.sleep(saved_state.REST_S)
        await saved.save(ENTRY)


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


def _merge(stored: mix_updates.Record, learned: mix_updates.Record) -> mix_updates.Record:
    """Both have counted the gangs that existed at the change of leader, so the larger weight counts and not the sum."""
    earlier, later = stored.history, learned.history
    history = learned_mixes.History(
        max(earlier.submissions, later.submissions),
        tuple((Counter(dict(earlier.weights)) | Counter(dict(later.weights))).items()),
        tuple((Counter(dict(earlier.published)) | Counter(dict(later.published))).items()),
    )
    return mix_updates.Record(history, max(stored.counted_until_us, learned.counted_until_us))


ENTRY = saved_state.Entry("pod-mix.json", mix_updates.Record(), saved_state.json_of(mix_updates.Record), _merge, encode)
