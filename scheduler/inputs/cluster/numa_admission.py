"""Predicts whether a kubelet's Topology Manager admits requests for the devices of a device plugin.

With the policy ``restricted``, a request must fit into as few NUMA nodes as it would need on an empty machine. With
``single-numa-node`` it must fit into one. Which NUMA node the kubelet chooses also depends on CPUs and memory, so every
possible choice is considered.
"""

import itertools
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from functools import lru_cache

Counts = tuple[int, ...]
"""A number of devices for each NUMA node."""


class Verdict(Enum):
    ADMITS = auto()
    UNSURE = auto()
    REJECTS = auto()


@lru_cache(maxsize=4096)
def verdict(capacity: Counts, free: Counts, running: Counts, coming: Counts, is_single_zone: bool = False) -> Verdict:
    """Predict the answer to the requests `coming`, after those of `running` were served from `free` in an unknown way.

    Examples
    --------
    >>> [verdict((4, 4), (4, 4), running, (4,)).name for running in ((4,), (2, 2), (3, 3))]
    ['ADMITS', 'UNSURE', 'REJECTS']
    """
    states = {free}
    for count in running:
        states = {after for state in states for after in _served(capacity, state, count, is_single_zone)}
    if not states:  # These pods were admitted under another policy.
        return Verdict.UNSURE
    can_fail = False
    for count in sorted(coming):  # Small requests that arrive first can spoil the most.
        each = [set(_served(capacity, state, count, is_single_zone)) for state in states]
        can_fail |= not all(each)
        states = set[Counts]().union(*each)
    return Verdict.REJECTS if not states else Verdict.UNSURE if can_fail else Verdict.ADMITS


def width(capacity: Sequence[int], count: int) -> int:
    """Return the fewest NUMA nodes of an empty machine that have `count` devices."""
    return 1 + sum(total < count for total in itertools.accumulate(sorted(capacity, reverse=True)))


def _served(capacity: Counts, free: Counts, count: int, is_single_zone: bool) -> Iterator[Counts]:
    """Yield the devices that may be left after one request. Nothing is yielded if the kubelet rejects it."""
    for zones in itertools.combinations(range(len(free)), 1 if is_single_zone else width(capacity, count)):
        if sum(free[zone] for zone in zones) >= count:
            left = (range(have + 1) if zone in zones else (have,) for zone, have in enumerate(free))
            yield from (after for after in itertools.product(*left) if sum(after) == sum(free) - count)
