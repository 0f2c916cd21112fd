"""Orders GangPlacement writes: one at a time for each object, and plans before the statuses of a long queue."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

AT_ONCE = 8
"""The maximum number of concurrent non-urgent writes. The rest of `fenced_client.FLIGHT` stays free for plans."""


@dataclass(slots=True, eq=False)
class _Record:
    """The lock of one GangPlacement, with the number of writes that hold or await it and how many of them are urgent."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    writes: int = 0
    urgent: int = 0


@dataclass(slots=True, eq=False)
class WriteOrder:
    """Serializes the writes of each GangPlacement and throttles non-urgent ones.

    The writes of one object keep their order, so an urgent write makes those queued before it urgent too.
    """

    _records: dict[str, _Record] = field(default_factory=dict)
    _waiting: dict[str, asyncio.Event] = field(default_factory=dict)
    _admitted: set[str] = field(default_factory=set)

    @contextlib.asynccontextmanager
    async def turn(self, key: str, urgent: bool) -> AsyncIterator[None]:
        """Hold the write lock of the GangPlacement `key`.

        A write that is not `urgent` also waits for one of `AT_ONCE` slots.
        """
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
