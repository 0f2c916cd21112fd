"""The recorded requests and training jobs from which the serving benchmarks draw."""

import functools
import itertools
import random
from collections.abc import Iterator
from pathlib import Path

import polars as pl

from benchmarks.serving.kube_models import NODE_GPUS, Work
from simulator.trace import pools, tables
from simulator.trace.formats import azure, mooncake

LARGEST, LONGEST = 64, 120
"""Larger gangs of the trace are left out, and run times are cut to so many minutes."""


@functools.cache
def requests(folder: Path) -> tuple[pools.Requests, pools.Requests]:
    """Return Azure's trace ``code`` and Mooncake's trace ``chat``, of about an hour each."""
    chat = folder / "mooncake" / "conversation_trace.jsonl"
    code = azure.requests(tables.read(folder / "azure-llm-2023" / "AzureLLMInferenceTrace_code.csv"), "code")
    return code, mooncake.requests(chat.name, chat.read_bytes(), "chat")


def draw_jobs(folder: Path, dice: random.Random, nodes: float, period: int) -> Iterator[tuple[int, Work, int]]:
    """Yield the arrival, gang and run time in minutes of jobs from Venus, enough to fill some nodes for a period."""
    jobs = pl.read_csv(folder / "helios-venus" / "venus.csv").filter(pl.col("num_gpu").is_between(1, LARGEST))
    left, numbers = nodes * NODE_GPUS * period, itertools.count()
    while left > 0:
        job = jobs.row(dice.randrange(len(jobs)), named=True)
        work = Work(f"job-{next(numbers)}", "", -(-job["num_gpu"] // NODE_GPUS), min(job["num_gpu"], NODE_GPUS))
        minutes = min(LONGEST, job["duration"] // 60 + 1)
        yield dice.randrange(period), work, minutes
        left -= work.pods * work.gpus * minutes
