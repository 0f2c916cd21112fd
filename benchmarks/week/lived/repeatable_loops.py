"""Makes an event loop run its callbacks in the same order in every run.

One swap of two simultaneous events is enough to give a busy week another course.
"""

import asyncio
import itertools
from collections.abc import Callable
from typing import Any

import pytest


def install(patched: pytest.MonkeyPatch) -> None:
    """Change the running loop. It must have no other tasks yet."""
    loop, numbers = asyncio.get_running_loop(), itertools.count()

    class NumberedTask(asyncio.Task[Any]):
        """A TaskGroup cancels its tasks in the order of their hashes, which are usually their addresses."""

        def __init__(self, *args: Any, **options: Any) -> None:
            self._number = next(numbers)
            super().__init__(*args, **options)

        def __hash__(self) -> int:
            return self._number

    def run_at_once(_executor: object, function: Callable[..., object], *args: object) -> asyncio.Future[object]:
        """A thread would deliver its result after a varying number of turns of the loop."""
        future = loop.create_future()
        try:
            future.set_result(function(*args))
        except Exception as error:
            future.set_exception(error)
        return future

    loop.set_task_factory(lambda loop, coroutine, **options: NumberedTask(coroutine, loop=loop, **options))
    patched.setattr(loop, "run_in_executor", run_at_once)
