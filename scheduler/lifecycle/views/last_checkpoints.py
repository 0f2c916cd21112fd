"""When a gang last wrote a checkpoint, as its pods and owners say."""

import math
import time
from collections.abc import Iterable, Mapping

from scheduler.common.apiserver import timestamps
from scheduler.model import names

NEWER_S = 1.0
"""A checkpoint that is later by less is the one that was reported: the clocks of machine and cluster drift."""


def age_s(notes: Iterable[Mapping[str, str]]) -> float:
    """Return how many seconds ago the newest was written; infinite where none is named.

    Raises
    ------
    ValueError
        One of the annotations is no time; the argument is its text.
    """
    newest = -math.inf
    for text in {each[names.CHECKPOINT] for each in notes if names.CHECKPOINT in each}:
        try:
            newest = max(newest, timestamps.seconds(text))
        except (ValueError, OverflowError):
            raise ValueError(text) from None
    return max(0.0, time.time() - newest)
