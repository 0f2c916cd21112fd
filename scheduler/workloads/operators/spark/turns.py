"""Whether applications of Spark can all end, of which each keeps what it has until it gets the rest."""

import bisect
from collections.abc import Callable, Sequence
from typing import NamedTuple


class Share(NamedTuple):
    """What an application has of a resource, or will with its driver, and how much more its executors need."""

    has: int
    lacks: int

    @property
    def whole(self) -> int:
        """Return what it has with all its executors."""
        return self.has + self.lacks


def can_end(shares: Sequence[Share], holds: Callable[[int], bool]) -> bool:
    """Return whether some applications can get all their executors within a limit, each when those before have ended.

    One that asks for more than the limit is not waited for, and keeps what it has.
    """
    able = [each for each in shares if holds(each.whole)]
    return holds(_least(able, sum(each.has for each in shares) - sum(each.has for each in able)))


def fitting(shares: Sequence[Share], limit: int) -> int:
    """Return how many of the first applications can within a limit."""
    return bisect.bisect(range(1, len(shares) + 1), limit, key=lambda count: _least(shares[:count]))


def _least(shares: Sequence[Share], held: int = 0) -> int:
    """Return the limit within which they can, if so much is `held` for good."""
    most = held
    for each in sorted(shares, key=lambda each: -each.lacks):  # the one that lacks most is served last
        held += each.has
        most = max(most, held + each.lacks)
    return most
