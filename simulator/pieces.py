"""Advances a replay in steps, so that the caller can show progress or stop it between two events."""

from collections.abc import Callable
from typing import Protocol

from simulator.trace import jobs

type Progress = Callable[[int, int], None]
"""Called after every piece with jobs done and jobs in all."""


class InPieces(Protocol):
    """The interface of a replay that can be advanced in steps, by the engine or by compiled code."""

    trace: jobs.Trace

    @property
    def done(self) -> int:
        """Return how many jobs have finished or were rejected."""
        ...

    def advance(self, steps: int) -> bool:
        """Handle at most `steps` events; return whether there is more to come."""
        ...


def drive(
    running: InPieces,
    steps: int,
    progress: Progress | None = None,
    stopped: Callable[[], bool] = lambda: False,
    look: Callable[[], None] = lambda: None,
) -> bool:
    """Replay to the end, or until `stopped` says so; return whether it was stopped.

    Parameters
    ----------
    steps : int
        Events of a piece.
    look : callable
        Called after every piece, for what its caller wants to see on the way.
    """
    more = True
    while more:
        more = running.advance(steps)
        look()
        if progress:
            progress(running.done, len(running.trace))
        if more and stopped():
            return True
    return False
