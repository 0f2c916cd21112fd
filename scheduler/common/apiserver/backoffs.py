"""Exponential backoff between retries."""

import random
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """A retry delay that doubles with each consecutive failure.

    Attributes
    ----------
    first_s, longest_s : float
        The delay after the first failure, and the maximum delay.
    jitter : float
        The largest fraction randomly subtracted from a delay, so that callers do not retry simultaneously.
    """

    first_s: float
    longest_s: float
    jitter: float = 0.0

    def pause_s(self, failures: int) -> float:
        """Return the pause after so many failures in a row; 0 before the first.

        >>> [Backoff(2.0, 10.0).pause_s(failures) for failures in range(5)]
        [0.0, 2.0, 4.0, 8.0, 10.0]
        """
        if failures <= 0:
            return 0.0
        pause_s: float = min(self.longest_s, self.first_s * 2.0 ** min(failures - 1, 64))
        return pause_s * random.uniform(1.0 - self.jitter, 1.0) if self.jitter else pause_s
