"""Decides whether compiling the kernel saves time, and compiles it once for all traces, queues and workers."""

import functools

from scheduler.common import lazy_imports
from scheduler.core.gang import queue_config
from scheduler.core.placement import scorings
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from simulator import pieces
from simulator.fleet import fleets
from simulator.trace import jobs, pods

with lazy_imports.deferred():  # They import numba, which takes longer than a small replay.
    from simulator import compiled, kernel
    from simulator.kernel import notices

ENGINE_S, LOADING_S, COMPILING_S = 0.002, 2.0, 90.0
"""Rough processor times: of one job in the engine, of loading the cached code, and of compiling it."""

WITHOUT_QUEUE_S = 0.0007
"""The processor time of one job in the engine if no job waits."""

LOOPS: tuple[queue_config.Mode, ...] = ("skip", "backfill", "quick")
"""A queue mode for each compiled loop. The loops share most of their functions, so they are compiled together."""


class _NotCached(Exception):
    pass


def pays(replayed_jobs: float) -> bool:
    """Return whether compiled code replays so many jobs, over all replays, sooner than the engine."""
    return is_long(replayed_jobs) or (replayed_jobs * ENGINE_S > LOADING_S and kernel.AVAILABLE and is_cached())


def is_long(replayed_jobs: float) -> bool:
    """Return whether the engine needs longer for so many jobs than a compilation. The cache plays no part in that."""
    return replayed_jobs * ENGINE_S > COMPILING_S and kernel.AVAILABLE


def is_cached() -> bool:
    """Load the code if that needs no compilation. Only numba knows whether its files suit this version and processor."""

    def refuse(done: int, count: int) -> None:
        raise _NotCached

    try:
        ensure(refuse)
    except _NotCached:
        return False
    return True


def ensure(progress: pieces.Progress) -> None:
    """Load or compile all loops. `progress` gets the number of finished loops before each function is compiled."""
    trace = jobs.build("sample", [pods.training(1)], names=["job"], submit_s=[0], duration_s=[1], shape=[0])
    scored = scorings.compile_scoring(policies.load(policies.DEFAULT), topologies.compile_topology(fleets.read("80x8")))
    for done, mode in enumerate(LOOPS):
        with notices.before_compiling(functools.partial(progress, done, len(LOOPS))):
            compiled.CompiledReplay(trace, scored, queue_config.QueueConfig(mode)).advance(1)
