"""Starvation deadlines for the ``quick`` queue, in which short gangs go first but none is overtaken forever.

A gang's deadline is its submission time plus a delay that grows with its expected run time. The queue is sorted by
deadline, so a gang that arrives after another's deadline never goes before it. Large gangs wait longer for capacity
once it is their turn, so the delay is divided by the fourth root of the GPU count. On public traces, with predictions
that are off by up to ten times, no size then waits longer than with unrestricted overtaking. With the square root, the
total wait is 8 % longer, and that of gangs over 16 GPUs 12 % shorter. Gangs that need much of the cluster get a later
deadline instead: see `drain_factor`.

This needs the gang's own run time, declared or learned from its template. Without one, the delay grows with the GPU
count, so small gangs go first and gangs of one size keep their order. Gangs of `LARGE_GPUS` are the exception.
Estimates from other gangs are too poor to order the queue: those of the same size gain nothing, and those submitted in
the same batch about 2 % of the mean wait. All of this applies within one priority. For lower-priority gangs, see
`priority_deadline`.
"""

import math
from dataclasses import dataclass, replace

from scheduler.gang import queue_config, quotas
from scheduler.model import gangs

UNKNOWN_S = 3600.0
"""The run time that is assumed when there is no estimate."""

LARGE_GPUS, LARGE_WEIGHT = range(64, 256), 6.0
"""A gang of `LARGE_GPUS` without an estimate gets the deadline of one with `LARGE_WEIGHT` GPUs: two days.

That is ahead of the gangs that compete with it for whole nodes, and behind the many that share a node. At the end of
the queue it would wait up to half as long again as in submission order. A shorter deadline drains nodes too often.
Even larger gangs are left out, because draining most of a cluster for them multiplies the mean wait.
"""

DRAIN_GPUS, DRAIN_SHARE, DRAIN_POWER = 128, 0.2, 6
"""`drain_factor` grows with this power of a gang's size, once that exceeds both the GPUs and the share of the cluster.

With the fourth power, short gangs still drain a cluster often enough to triple the mean wait. Small clusters keep their
early deadlines: later ones cut the mean wait there by about a third, to three times that without reservations.
"""


@dataclass(frozen=True, slots=True)
class Bounds:
    """Limits on how long a waiting gang may be overtaken.

    `stretch` is the limit for a one-GPU gang, as a multiple of its expected run time. `longest_s` caps it for all
    gangs.
    """

    stretch: float
    longest_s: float


BOUNDS = Bounds(8.0, 168 * 3600.0)
"""The default limits, tuned on public traces at 70 to 95 % load.

With four days instead of seven, most of a long queue is past its deadline after a busy week, and short gangs no longer
go first. Gangs of 8 GPUs then wait longer than with unrestricted overtaking.
"""


def left_s(expected_s: float | None, ran_s: float) -> float:
    """Return a gang's expected remaining run time, at least 1 second, or `UNKNOWN_S` without an estimate."""
    return max(1.0, UNKNOWN_S if expected_s is None else expected_s - ran_s)


def deadline(
    submitted: float,
    gang: gangs.Gang,
    expected_s: float | None,
    config: queue_config.QueueConfig = queue_config.QueueConfig(),
    cluster_gpus: float = math.inf,
) -> float:
    """Return a gang's starvation deadline: the time after which new gangs may no longer overtake it.

    `expected_s` comes from `RunTimes.own_s`, and is 0 or None if the gang has no estimate of its own. Without
    `cluster_gpus`, the cost of draining nodes is ignored.
    """
    if gang.keeps_order:
        return submitted
    bounds = bounds_of(config)
    if expected_s:
        return submitted + min(bounds.longest_s, bounds.stretch * expected_s / earlier(gang, config, cluster_gpus))
    # An inference replica has no run time to declare, and must not fall behind all jobs because of that.
    if gang.serves:
        return deadline(submitted, gang, UNKNOWN_S, config)
    return submitted + min(bounds.longest_s, bounds.stretch * UNKNOWN_S * _weight(gang))


def equivalent_s(gang: gangs.Gang) -> float:
    """Return the expected run time, in whole seconds, that yields the same starvation deadline as having no estimate."""
    if gang.serves:
        return UNKNOWN_S
    return float(round(UNKNOWN_S * _weight(gang) * earlier(gang, queue_config.QueueConfig())))


def priority_deadline(
    submitted: float, gang: gangs.Gang, config: queue_config.QueueConfig, expected_s: float = 0.0
) -> float:
    """Return the time when lower-priority gangs must stop overtaking a gang, whatever draining nodes costs them.

    One deadline cannot serve both purposes: delays of hours lose nearly all that ordering by size gains, and delays of
    days would let lower priorities overtake for that long.

    It ignores the run times of other gangs, because the next leader would have more of them and compute another time.
    """
    return deadline(submitted, gang, expected_s or UNKNOWN_S, config)


def bounds_of(config: queue_config.QueueConfig) -> Bounds:
    """Return the limits on how long a waiting gang may be overtaken.

    These are the defaults, except that in ``quick`` mode (short gangs first) a configured `patience_s` sets the cap.
    """
    return replace(BOUNDS, longest_s=config.patience_s) if config.rules.by_deadline and config.patience_s else BOUNDS


def earlier(gang: gangs.Gang, config: queue_config.QueueConfig, cluster_gpus: float = math.inf) -> float:
    """Return the divisor of how long a gang may be overtaken: the fourth root of its GPU count, over `drain_factor`."""
    return math.sqrt(math.sqrt(max(1, quotas.gpu_milli(gang)) / quotas.WHOLE)) / drain_factor(gang, cluster_gpus)


def drain_factor(gang: gangs.Gang, cluster_gpus: float) -> float:
    """Return how many times longer a gang may be overtaken because it needs much of the cluster; 1 for most gangs.

    Reserved nodes stay idle until the last of them is free, however short the gang is. It costs the others far less if
    such a gang starts when the cluster is quiet.
    """
    gpus = quotas.gpu_milli(gang) / quotas.WHOLE
    return math.pow(max(1.0, gpus / max(DRAIN_GPUS, DRAIN_SHARE * cluster_gpus)), DRAIN_POWER)


def _weight(gang: gangs.Gang) -> float:
    """Return the GPU count that orders a gang without an estimate; at least 1, or a CPU-only gang would starve at once."""
    gpus = max(1.0, quotas.gpu_milli(gang) / quotas.WHOLE)
    return LARGE_WEIGHT if int(gpus) in LARGE_GPUS else gpus


def step_s(expected_s: float | None) -> int:
    """Round an expected run time up to a power of two, so that similar gangs can share a cached placement result."""
    return 1 << max(0, math.ceil(UNKNOWN_S if expected_s is None else expected_s) - 1).bit_length()
