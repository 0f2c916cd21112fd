"""Deadlock avoidance, as in the banker's algorithm, for Spark applications that hold resources while waiting for more."""

import bisect
from collections.abc import Callable, Sequence
from typing import NamedTuple


class Share(NamedTuple):
    """The amount of a resource that an application holds, including its driver, and the amount its executors still need."""

    has: int
    lacks: int

    @property
    def whole(self) -> int:
        """Return the application's total need with all its executors."""
        return self.has + self.lacks


def can_end(shares: Sequence[Share], holds: Callable[[int], bool]) -> bool:
    """Return whether the applications can finish one after another without deadlock.

    `holds` tests whether an amount fits.

    An application that needs more than fits is assumed to hold its resources forever.
    """
    able = [each for each in shares if holds(each.whole)]
    return holds(_least(able, sum(each.has for each in shares) - sum(each.has for each in able)))


def fitting(shares: Sequence[Share], limit: int) -> int:
    """Return the length of the longest prefix of `shares` that can finish without deadlock within `limit`."""
    return bisect.bisect(range(1, len(shares) + 1), limit, key=lambda count: _least(shares[:count]))


def _least(shares: Sequence[Share], in_use: int = 0) -> int:
    """Return the smallest capacity with which all applications can finish in turn, if `in_use` is never freed."""
    most = in_use
    for each in sorted(shares, key=lambda each: -each.lacks):  # the one that lacks most is served last
        in_use += each.has
        most = max(most, in_use + each.lacks)
    return most
