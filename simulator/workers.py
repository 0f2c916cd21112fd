"""Distributes replays over processes. The results come in the order of the inputs, whatever the number of processes.

Processes are spawned, never forked: a fork would copy locks that threads of NumPy and polars hold. Where one machine is too
small, the processes are those of a Dask cluster.
"""

import importlib
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from multiprocessing.synchronize import Event
from typing import Any

from scheduler.common import heap

Stopped = Callable[[], bool]
type Work[Item, Answer] = Callable[[Item, Stopped], Answer]
"""Makes one run; must be picklable, and when `Stopped` says so it may end early with what it has."""

Processes = int | str
"""Number of processes on this machine, or the address of a Dask scheduler."""

LOOK_S = 0.1
"""Seconds between two looks whether to stop."""


def never() -> bool:
    """Return that there was no request to stop."""
    return False


def default() -> int:
    """Return the cores that this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def is_alone(count: Processes, items: int) -> bool:
    """Return whether all runs are made in this process."""
    return not isinstance(count, str) and min(count, items) <= 1


def answers[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], count: Processes = 1, stopped: Stopped = never
) -> Iterator[Answer | None]:
    """Yield the answer to every item in the order of `items`; None for each that was not begun before the stop.

    Parameters
    ----------
    count : int or str
        1 works in this process. Never more are started than there are items.
    """
    if isinstance(count, str):
        yield from _afar(work, items, count, stopped)
        return
    count = min(count, len(items))
    if count > 1:
        yield from _spread(work, items, count, stopped)
    else:
        for item in items:
            yield None if stopped() else work(item, stopped)


def _spread[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], count: int, stopped: Stopped
) -> Iterator[Answer | None]:
    """Give the items to spawned processes, and pass a stop on to them."""
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    pool = futures.ProcessPoolExecutor(count, mp_context=context, initializer=_begin, initargs=(work, stop))
    try:
        for coming in [pool.submit(_answer, item) for item in items]:
            done = False
            while not done:
                if stopped():  # also when answers come faster than looks
                    stop.set()
                done = bool(futures.wait([coming], timeout=LOOK_S).done)
            yield coming.result()
    finally:
        stop.set()  # a reader that stops, by an error or a second Ctrl-C, waits for no more than a look
        pool.shutdown(cancel_futures=True)


def _afar[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], address: str, stopped: Stopped
) -> Iterator[Answer | None]:
    """Give the items to the workers of a Dask cluster."""
    try:
        distributed = importlib.import_module("distributed")
    except ImportError as error:
        raise ValueError(f"--workers {address}: Dask is not installed (extra 'dask')") from error
    with distributed.Client(address, set_as_default=False) as client:
        sent = client.scatter(work, broadcast=True, hash=False)
        coming = [client.submit(_one_at_a_time, sent, item, pure=False) for item in items]
        try:
            for answer in coming:
                while not answer.done() and not stopped():
                    time.sleep(LOOK_S)
                yield answer.result() if answer.done() else None
        finally:
            client.cancel(coming)


_turn = threading.Lock()


def _one_at_a_time[Item, Answer](work: Work[Item, Answer], item: Item) -> Answer:
    """Work on an item in a Dask worker, whose threads share what the work remembers."""
    with _turn:
        return work(item, never)


_work: Callable[[Any, Stopped], Any]
_stop: Event


def _begin[Item, Answer](work: Work[Item, Answer], stop: Event) -> None:
    """Prepare a spawned process; Ctrl-C reaches it too, but only its parent decides."""
    global _work, _stop
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    heap.freeze()
    heap.collect_seldom()
    _work, _stop = work, stop


def _answer(item: Any) -> Any:
    """Work on one item in a spawned process."""
    return None if _stop.is_set() else _work(item, _stop.is_set)
