"""Conditions of a sweep's pods are requested again and again while the earlier ones still wait."""

import asyncio
import functools

import pytest

from scheduler.controller.writer import background_writes, fenced_client
from tests.support import clocks


@pytest.mark.regression
def test_only_the_latest_write_of_a_name_waits_and_failures_delay_no_other(monkeypatch):
    written, running, widths = [], set(), []

    async def write(pod, text):
        running.add(pod)
        widths.append(len(running))
        await asyncio.sleep(0.01)
        running.remove(pod)
        if pod < 3:
            raise fenced_client.Contended("conflict")
        written.append((pod, text))

    async def play():
        tasks = background_writes.BackgroundWrites()
        writes = background_writes.LatestWrites(tasks, 2)
        for text in ("old", "new"):
            for pod in range(50):
                writes.until_written(str(pod), functools.partial(write, pod, text), lambda: True)
        assert len(asyncio.all_tasks()) < 10
        await asyncio.sleep(1)
        assert sorted(written) == [(pod, "new") for pod in range(3, 50)]
        writes.until_written("7", functools.partial(write, 7, "later"), lambda: True)
        await asyncio.sleep(background_writes.AGAIN_S)
        await tasks.close()

    clocks.run(play(), monkeypatch)
    assert written[-1] == (7, "later")
    assert max(widths) == 2
    assert len(widths) == 50 + 1 + 3
