"""Distributes replays over processes. The results come in the order of the inputs, whatever the number of processes.

Processes are spawned, never forked: a fork would copy locks that threads of NumPy and polars hold. Where one machine is too
small, the processes are those of a Dask cluster.
"""

import contextvars
import functools
import importlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, MutableSequence, Sequence
from typing import Any, cast

from scheduler.common import heap, lazy_imports

with lazy_imports.deferred():  # Every command imports this module, and many start no process.
    import multiprocessing
    from concurrent import futures
    from multiprocessing import synchronize

type Stopped = Callable[[], bool]
type Work[Item, Answer] = Callable[[Item, Stopped], Answer]
"""Makes one run; must be picklable, and when `Stopped` says so it may end early with what it has."""

Processes = int | str
"""Number of processes on this machine, or the address of a Dask scheduler."""

type Progress = Callable[[float, int], None]
"""Takes how many items are done, with the finished share of those that have begun, and how many there are."""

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


_reporting: contextvars.ContextVar[Callable[[float], None] | None] = contextvars.ContextVar("reporting", default=None)


def report(share: float) -> None:
    """Report from within a piece of work which share of it is done. A Dask worker reports only whole items."""
    if receive := _reporting.get():
        receive(share)


def answers[Item, Answer](
    work: Work[Item, Answer],
    items: Sequence[Item],
    count: Processes = 1,
    stopped: Stopped = never,
    progress: Progress = lambda done, count: None,
) -> Iterator[Answer | None]:
    """Yield the answer to every item in the order of `items`; None for each that was not begun before the stop.

    Parameters
    ----------
    count : int or str
        1 works in this process. Never more are started than there are items.
    """
    if not items:
        return
    if isinstance(count, str):
        yield from _afar(work, items, count, stopped, progress)
    elif is_alone(count, len(items)):
        yield from _here(work, items, stopped, progress)
    else:
        yield from _spread(work, items, min(count, len(items)), stopped, progress)


def _here[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], stopped: Stopped, progress: Progress
) -> Iterator[Answer | None]:
    """Work on the items in this process."""

    def receive(done: int, share: float) -> None:
        progress(done + share, len(items))

    for done, item in enumerate(items):
        with _reporting.set(functools.partial(receive, done)):
            answer = None if stopped() else work(item, stopped)
        receive(done, 1)
        yield answer


def _spread[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], count: int, stopped: Stopped, progress: Progress
) -> Iterator[Answer | None]:
    """Give the items to spawned processes, and pass a stop on to them."""
    context = multiprocessing.get_context("spawn")
    stop, shares = context.Event(), cast("MutableSequence[float]", context.RawArray("d", len(items)))
    pool = futures.ProcessPoolExecutor(count, mp_context=context, initializer=_begin, initargs=(work, stop, shares))
    try:
        for coming in [pool.submit(_answer, number, item) for number, item in enumerate(items)]:
            done = False
            while not done:
                if stopped():  # also when answers come faster than looks
                    stop.set()
                done = bool(futures.wait([coming], timeout=LOOK_S).done)
                progress(sum(shares), len(items))
            yield coming.result()
    finally:
        stop.set()  # a reader that stops, by an error or a second Ctrl-C, waits for no more than a look
        pool.shutdown(cancel_futures=True)


def _afar[Item, Answer](
    work: Work[Item, Answer], items: Sequence[Item], address: str, stopped: Stopped, progress: Progress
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
                    progress(sum(each.done() for each in coming), len(items))
                yield answer.result() if answer.done() else None
        finally:
            client.cancel(coming)


_turn = threading.Lock()


def _one_at_a_time[Item, Answer](work: Work[Item, Answer], item: Item) -> Answer:
    """Work on an item in a Dask worker, whose threads share what the work remembers."""
    with _turn:
        return work(item, never)


_work: Callable[[Any, Stopped], Any]
_stop: synchronize.Event
_shares: MutableSequence[float]


def _begin[Item, Answer](work: Work[Item, Answer], stop: synchronize.Event, shares: MutableSequence[float]) -> None:
    """Prepare a spawned process; Ctrl-C reaches it too, but only its parent decides."""
    global _work, _stop, _shares
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    heap.freeze()
    heap.collect_seldom()
    _work, _stop, _shares = work, stop, shares


def _answer(number: int, item: Any) -> Any:
    """Work on one item in a spawned process."""
    with _reporting.set(functools.partial(_shares.__setitem__, number)):
        answer = None if _stop.is_set() else _work(item, _stop.is_set)
    _shares[number] = 1.0
    return answer
