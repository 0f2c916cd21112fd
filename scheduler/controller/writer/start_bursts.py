"""Holds back Events and statuses while gangs start, because each costs the API server about as much as a binding."""

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field

MAX_DELAY_S = 10.0
"""The longest time that a write waits for the end of a burst."""

MAX_BINDING_S = 1.0
"""The longest time that a start counts as under way after its pods were ungated."""


@dataclass(slots=True, eq=False)
class StartBurst:
    """Counts the starts that are under way, and lets other writes wait until there is none."""

    starts: int = 0
    _waiting: dict[asyncio.Event, None] = field(default_factory=dict)

    @contextlib.contextmanager
    def starting(self) -> Iterator[None]:
        """Count a start while its plan is written, and as long again for its bindings, which meet the same load."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        self.starts += 1
        try:
            yield
        finally:
            loop.call_later(min(loop.time() - began, MAX_BINDING_S), self._end_start)

    async def wait(self, hurry: asyncio.Event, waited_s: float = 0.0) -> None:
        """Wait until no gang starts, `hurry` is set, or the write has waited for `MAX_DELAY_S` in all."""
        if not self.starts or waited_s >= MAX_DELAY_S:
            return
        timer = asyncio.get_running_loop().call_later(MAX_DELAY_S - max(0.0, waited_s), hurry.set)
        self._waiting[hurry] = None
        try:
            await hurry.wait()
        finally:
            timer.cancel()
            self._waiting.pop(hurry, None)

    def _end_start(self) -> None:
        self.starts -= 1
        if not self.starts:
            for hurry in self._waiting:
                hurry.set()
