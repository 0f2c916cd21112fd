"""Orders GangPlacement writes: one at a time for each object, and plans before the statuses of a long queue."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from scheduler.controller.writer import start_bursts

AT_ONCE = 8
"""The maximum number of concurrent non-urgent writes. The rest of `fenced_client.MAX_IN_FLIGHT` stays free for plans."""


@dataclass(slots=True, eq=False)
class _Record:
    """The lock of one GangPlacement, with the number of writes that hold or await it and how many of them are urgent.

    `hurry` ends the wait for a burst of starts, for all these writes. `latest` has the last writer of each part.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    writes: int = 0
    urgent: int = 0
    hurry: asyncio.Event = field(default_factory=asyncio.Event)
    latest: dict[str, object] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class WriteOrder:
    """Serializes the writes of each GangPlacement and throttles non-urgent ones.

    The writes of one object keep their order, so an urgent write makes those queued before it urgent too.
    """

    _records: dict[str, _Record] = field(default_factory=dict)
    _waiting: dict[str, asyncio.Event] = field(default_factory=dict)
    _admitted: set[str] = field(default_factory=set)
    burst: start_bursts.StartBurst = field(default_factory=start_bursts.StartBurst)

    @contextlib.asynccontextmanager
    async def turn(
        self, key: str, urgent: bool, deferrable: bool = False, parts: tuple[str, ...] = ()
    ) -> AsyncIterator[bool]:
        """Hold the write lock of the GangPlacement `key`, and yield whether later writes supersede this one.

        A write that is not `urgent` also waits for one of `AT_ONCE` slots, and a `deferrable` one for the end of a burst
        of starts. `parts` names what the write replaces in the object.
        """
        record, own = self._records.setdefault(key, _Record()), object()
        record.latest.update(dict.fromkeys(parts, own))
        if not deferrable:
            record.hurry.set()
        record.writes += 1
        record.urgent += urgent
        if urgent and key in self._waiting:
            self._waiting.pop(key).set()
        try:
            async with record.lock:
                await self.burst.wait(record.hurry)
                async with contextlib.nullcontext() if record.urgent else self._slot(key):
                    yield bool(parts) and own not in record.latest.values()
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
