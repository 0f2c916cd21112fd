"""Stands by until the Lease is this replica's, leads until it is lost, and begins again."""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common.apiserver import side_threads
from scheduler.controller.writer import fenced_client, lease

type RunTerm = Callable[[int, Callable[[], bool]], Coroutine[Any, Any, None]]
"""Runs one term until cancelled. A positive term number means leading, with writes only while the callback returns True."""

STUCK_S = 60.0
"""A leader stops renewing its Lease when its event loop is blocked this long. The liveness probe has the same timeout."""

YIELD_S = 5.0
"""How long a leader that has resigned leaves the Lease to the other replicas."""

log = structlog.get_logger()


class Resigned(lease.Lost):
    """The leader's terms keep failing, and another replica may do better."""


@dataclass(slots=True, eq=False)
class ThreadedLease:
    """A Lease whose requests go through a thread of their own.

    Reading a large cluster keeps the event loop busy for longer than a Lease lasts. A leader that lost its Lease for
    that would read the cluster again, and never begin to plan.
    """

    own: lease.Lease
    thread: side_threads.SideThread
    stuck_s: float = STUCK_S
    _awake_at: float = 0.0
    _renewing: asyncio.Task[None] = field(init=False)

    async def acquire(self) -> int:
        """Wait until this process leads. Renewals begin at once: the caller's event loop may be busy just then."""
        return await self.thread.run(self._acquire())

    def is_held(self) -> bool:
        return self.own.is_held()

    async def latest(self, term: int) -> bool:
        return await self.thread.run(self.own.latest(term))

    async def keep(self) -> None:
        """Keep renewing the Lease as long as the caller's event loop stays responsive."""
        self._awake_at = self.own.clock()
        showing = asyncio.create_task(self._show_life())
        try:
            await self.thread.run(self._keep())
        finally:
            showing.cancel()

    async def release(self) -> None:
        await self.thread.run(self._release())

    async def _acquire(self) -> int:
        term = await self.own.acquire()
        self._awake_at = self.own.clock()
        self._renewing = asyncio.create_task(self.own.keep(self._check_life))
        return term

    async def _keep(self) -> None:
        await self._renewing

    async def _release(self) -> None:
        await _stop(self._renewing)
        await self.own.release()

    async def _show_life(self) -> None:
        while True:
            await asyncio.sleep(self.own.retry_s)
            self._awake_at = self.own.clock()

    def _check_life(self) -> None:
        if self.own.clock() - self._awake_at > self.stuck_s:
            raise lease.Lost(f"one step has taken more than {self.stuck_s:g} s; the scheduler may need more CPU")


type Candidate = lease.Lease | ThreadedLease


async def take_part(candidate: Candidate, run: RunTerm) -> None:
    """Take part in leader election, alternating between standby and leader, until cancelled."""
    while True:
        number = await _stand_by(candidate, run)
        if await _lead(candidate, run, number):
            await asyncio.sleep(YIELD_S)


async def _stand_by(candidate: Candidate, run: RunTerm) -> int:
    """Run as a standby until this replica acquires the Lease, and return the number of its leadership term."""
    standing = asyncio.create_task(run(0, fenced_client.always_leader), name="standby")
    acquiring = asyncio.create_task(candidate.acquire(), name="election")
    try:
        done, _ = await asyncio.wait((standing, acquiring), return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()  # a failed standby would serve stale data
        return acquiring.result()
    finally:
        await _stop(acquiring)
        await _stop(standing)


async def _lead(candidate: Candidate, run: RunTerm, number: int) -> bool:
    """Lead until the Lease is lost, then give it back. Return whether the leader has resigned."""
    resigned = False
    leading = asyncio.create_task(run(number, candidate.is_held), name="leader")
    keeping = asyncio.create_task(candidate.keep(), name="lease")
    try:
        done, _ = await asyncio.wait((leading, keeping), return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    except* (lease.Lost, fenced_client.Fenced) as lost:
        log.warning("no longer the leader", because="; ".join(_causes(lost)))
        resigned = lost.subgroup(Resigned) is not None
    finally:
        await _stop(keeping)
        await _stop(leading)
        with contextlib.suppress(Exception):
            await candidate.release()
    return resigned


def _causes(error: BaseException) -> Iterator[str]:
    """Yield the messages of all exceptions in a possibly nested exception group."""
    if isinstance(error, BaseExceptionGroup):
        for part in error.exceptions:
            yield from _causes(part)
    else:
        yield str(error)


async def _stop(task: asyncio.Task[Any]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
