"""A replica that loses its term stands by and leads again, whatever it was doing."""

import asyncio
import contextlib
from collections.abc import Callable

import pytest

from scheduler.controller.writer import fenced_client, lease
from scheduler.programs.service.replica import elections
from tests.patience import until


class Candidate:
    """A Lease that is always free."""

    term = 0

    async def acquire(self) -> int:
        await asyncio.sleep(0)
        self.term += 1
        return self.term

    def is_held(self) -> bool:
        return True

    async def keep(self) -> None:
        await asyncio.Event().wait()

    async def release(self) -> None:
        pass


async def grouped(error: Exception) -> None:
    """Fail as a part of a running term does."""

    async def fail() -> None:
        raise error

    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


async def plain(error: Exception) -> None:
    """Fail as a term does that is taking over."""
    raise error


@pytest.mark.parametrize("fail", [grouped, plain])
async def test_a_term_that_another_leader_ends_is_followed_by_the_next(fail: Callable[[Exception], None]) -> None:
    terms: list[int] = []

    async def run(number: int, leads: Callable[[], bool]) -> None:
        if number:
            terms.append(number)
            if number < 3:
                await fail(fenced_client.Fenced("the term has ended") if number == 1 else lease.Lost("not renewed"))
        await asyncio.Event().wait()

    running = asyncio.create_task(elections.take_part(Candidate(), run))
    await until(lambda: running.done() or terms == [1, 2, 3])
    assert not running.done()
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


async def test_a_term_that_fails_otherwise_ends_the_replica() -> None:
    async def run(number: int, leads: Callable[[], bool]) -> None:
        if number:
            raise ValueError("a fault")
        await asyncio.Event().wait()

    with pytest.raises(ValueError, match="a fault"):
        await asyncio.wait_for(elections.take_part(Candidate(), run), 30)
