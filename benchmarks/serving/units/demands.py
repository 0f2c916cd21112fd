"""The models, the cluster, and the scalings and jobs that the traces give."""

import functools
import itertools
import random
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks.serving import traces
from benchmarks.serving.units.episodes import Demand, Job, Scaling, Unit, Work
from simulator.trace import pools

MINUTES, WARM_UP = 360, 60
RACKS = {f"node-{number:02}": f"rack-{number // 8}" for number in range(40)}

GPT_OSS, WIDE_EP = ((1, 1), (1, 4)), ((2, 8), (2, 8))
"""Pods and GPUs for each pod of a prefill and of a decode replica, in llm-d's guides pd-disaggregation and wide-ep."""

LLAMA, QWEN = ((1, 2), (1, 4)), ((1, 2), (1, 2))
"""The same in Dynamo's recipes for Llama 3 70B, which has 2 + 1 replicas, and for Qwen3 32B, which has 6 + 2."""


class Model(NamedTuple):
    """In its trace's busiest minutes a model has `slices` with `counts` replicas of each stage.

    One that `sleeps` gets no requests for as long as its trace lasts, every other time, and scales to zero.
    """

    shapes: tuple[tuple[int, int], ...]
    counts: tuple[int, int]
    slices: int
    trace: str
    needs_rack: bool = False
    sleeps: bool = False


MODELS = {
    "gpt-oss-slices": Model(GPT_OSS, (4, 1), 3, "code", needs_rack=True),
    "gpt-oss": Model(GPT_OSS, (8, 2), 1, "chat", sleeps=True),
    "llama-slices": Model(LLAMA, (2, 1), 3, "code", needs_rack=True, sleeps=True),
    "llama": Model(LLAMA, (8, 4), 1, "code"),
    "qwen-slices": Model(QWEN, (6, 2), 2, "chat", needs_rack=True, sleeps=True),
    "qwen": Model(QWEN, (6, 2), 1, "code", sleeps=True),
    "deepseek-slices": Model(WIDE_EP, (1, 1), 2, "code", needs_rack=True),
    "deepseek": Model(WIDE_EP, (1, 1), 1, "chat", sleeps=True),
}


def demand(folder: Path, load: float, seed: int) -> Demand:
    """Start each model at a random minute of its trace, and draw jobs that request a share `load` of the GPU time."""
    dice = random.Random(seed)
    scalings = [each for name in MODELS for each in _scalings(name, _token_shares(folder)[MODELS[name].trace], dice)]
    jobs = [
        Job(60 * (minute + dice.random()), Work(work.name, work.pods, work.gpus), 60.0 * minutes)
        for minute, work, minutes in list(traces.draw_jobs(folder, dice, load * len(RACKS), MINUTES))
    ]
    return Demand(RACKS, sorted(scalings), sorted(jobs), 60.0 * WARM_UP, 60.0 * MINUTES)


@functools.cache
def _token_shares(folder: Path) -> dict[str, np.ndarray]:
    """Return two rows for each trace: its prompt and its output tokens by minute, as shares of their busiest minutes."""
    shares = {}
    for trace in traces.requests(folder):
        minutes = (trace.arrival_s // 60).astype(int)
        tokens = np.array([np.bincount(minutes, each) for each in (trace.prompt_tokens, trace.output_tokens)])
        shares[trace.name] = tokens / tokens.max(axis=1, keepdims=True)
    return shares


def _scalings(name: str, shares: np.ndarray, dice: random.Random) -> Iterator[Scaling]:
    """Yield what an autoscaler does once a minute. It uses the fewest slices, which all have the same size."""
    model = MODELS[name]
    shares = np.hstack([shares, np.zeros_like(shares)]) if model.sleeps else shares
    shares = shares[:, (dice.randrange(shares.shape[1]) + np.arange(MINUTES)) % shares.shape[1]]
    counts, second = np.array(model.counts)[:, None], 60 * dice.random()
    wanted = np.maximum(np.ceil(counts * model.slices * shares), shares.any(axis=0) | (not model.sleeps))
    kept = np.array([pools.settle(each.astype(np.int32), pools.Capacity()) for each in wanted])
    slices = (-(-kept // counts)).max(axis=0)
    sizes = -(-kept // np.maximum(slices, 1))
    for number in range(model.slices):
        own = [(0, 0), *map(tuple, (sizes * (number < slices)).T.tolist())]
        for minute, (before, after) in enumerate(itertools.pairwise(own)):
            if after != before:
                yield Scaling(60 * minute + second, Unit(name, number, model.needs_rack), after, model.shapes)
