"""Orders the writes of records: one at a time for each record, and plans before the statuses of a long queue."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

AT_ONCE = 8
"""Writes at the same time that are not urgent. The rest of `fenced_client.FLIGHT` stays free for plans."""


@dataclass(slots=True, eq=False)
class _Record:
    """The lock of a record, with how many writes have or await it, and how many of these are urgent."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    writes: int = 0
    urgent: int = 0


@dataclass(slots=True, eq=False)
class WriteOrder:
    """The writes of one record keep their order, so an urgent one makes those before it urgent too."""

    _records: dict[str, _Record] = field(default_factory=dict)
    _waiting: dict[str, asyncio.Event] = field(default_factory=dict)
    _admitted: set[str] = field(default_factory=set)

    @contextlib.asynccontextmanager
    async def turn(self, key: str, urgent: bool) -> AsyncIterator[None]:
        """Wait until a record may be written."""
        record = self._records.setdefault(key, _Record())
        record.writes += 1
        record.urgent += urgent
        if urgent and key in self._waiting:
            self._waiting.pop(key).set()
        try:
            async with record.lock, contextlib.nullcontext() if record.urgent else self._slot(key):
                yield
        finally:
            record.writes -= 1
            record.urgent -= urgent
            if not record.writes:
                del self._records[key]

    @contextlib.asynccontextmanager
    async def _slot(self, key: str) -> AsyncIterator[None]:
        admitted = self._waiting[key] = asyncio.Event()
        self._admit()
        try:
            await admitted.wait()
            yield
        finally:
            self._waiting.pop(key, None)
            self._admitted.discard(key)
            self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._admitted) < AT_ONCE:
            key = next(iter(self._waiting))
            self._admitted.add(key)
            self._waiting.pop(key).set()
