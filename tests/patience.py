"""How long tests wait for a condition: one factor for all of them, so that a busy machine fails none.

A wait ends as soon as its condition holds, so patience costs time only where a test fails. What must not happen is
watched for a fixed time, and what must be quick is measured by benchmarks.
"""

import asyncio
import inspect
import os
from collections.abc import Callable
from typing import Any

FACTOR = float(os.environ.get("MUSTER_PATIENCE", "3"))


def patient(seconds: float) -> float:
    """Return how long to wait for what takes less than so many seconds on a quiet machine."""
    return seconds * FACTOR


def pause_s(waited_s: float) -> float:
    """Return how long to pause before asking a real cluster again: each question takes processor time from it."""
    return min(0.5, 0.05 + waited_s / 10)


async def until(ask: Callable[[], Any], within_s: float = patient(20)) -> Any:
    """Ask until the answer is true, and return it; the answer may be awaitable."""
    async with asyncio.timeout(within_s):
        while True:
            answer = ask()
            if inspect.isawaitable(answer):
                answer = await answer
            if answer:
                return answer
            await asyncio.sleep(0.01)
