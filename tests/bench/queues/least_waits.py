"""A wait that no scheduler can stay below, even one that knows all run times, preempts for free and never fragments.

Take the jobs that would run at some moment if each had started when it came. None of them can have ended by then under any
scheduler, so each runs or waits. Where they need more GPUs than there are, at least so many wait as have to be left out, the
largest first, for the rest to fit. That number, summed over time, is a part of all waits.
"""

import numpy as np

from simulator.report import figures
from simulator.trace import jobs


def total_s(trace: jobs.Trace, gpus: int) -> float:
    """Return seconds that the waits of all jobs of a trace add up to at least, on so many GPUs."""
    times = np.concatenate([trace.submit_s, trace.submit_s + trace.duration_s])
    order = np.argsort(times, kind="stable")
    sizes, change = np.tile(figures.sizes(trace), 2)[order], np.repeat([1, -1], len(trace))[order]
    lacking = np.cumsum(sizes * change) - gpus
    waiting = np.zeros(len(times), dtype=np.int64)
    for size in np.unique(sizes[sizes > 0])[::-1]:
        left_out = np.clip(-(-lacking // size), 0, np.cumsum(change * (sizes == size)))
        waiting += left_out
        lacking -= left_out * size
    return float(waiting[:-1] @ np.diff(times[order]))
