"""The cells of the queue's benchmark: a workload whose jobs keep arriving for months, at one load, on one cluster."""

import functools
import math
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks.queues import waits
from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import topologies
from simulator.trace import jobs, pods, samples, synthetic

GENERATED = "generated"
WORKLOADS = (
    ("elasticflow/cluster01.csv", 64),
    ("helios-venus/venus.csv", 64),
    ("alibaba-pai/pai.csv", 64),
    ("elasticflow/cluster04.csv", 32),
    ("gavel-philly/11cb48.csv", 32),
    ("gavel-philly/2869ce.csv", 32),
    (GENERATED, 64),
    (GENERATED, 128),
    (GENERATED, 512),
)
"""Sources of jobs, each with the GPUs of the largest gang that is kept."""

TEAMS = ("philly-teams/philly-teams.csv", 32)
"""A source whose jobs keep their tenants, without quotas. Nothing else tells them apart."""

LOADS = (0.7, 0.85, 0.95)
NODES = range(4, 129)
NODE_GPUS = 8
WEEK_S = 168 * waits.HOUR

JOBS = 20_000
"""A cell lasts as many weeks as bring this number of jobs, within `Cell.least_weeks` and `MOST_WEEKS`."""

MOST_WEEKS = 104


class Cell(NamedTuple):
    """Jobs of up to `largest` GPUs, which is `percent` of the cluster. They request the share `load` of its GPU time."""

    source: str
    largest: int
    percent: int
    load: float

    @property
    def gpus(self) -> int:
        return self.largest * 100 // self.percent

    @property
    def least_weeks(self) -> int:
        """A cluster that holds ten of the largest gangs needs no long drains, so its queue settles sooner."""
        return 13 if self.percent <= 10 else 26

    def __str__(self) -> str:
        return f"{Path(self.source).stem}, {self.largest} of {self.gpus} GPUs, load {self.load:g}"


def cells(percents: Sequence[int], workloads: Sequence[tuple[str, int]] = WORKLOADS) -> Iterator[Cell]:
    """Yield the cells whose largest gang is one of these percentages of the cluster."""
    every = (Cell(*workload, percent, load) for workload in workloads for percent in percents for load in LOADS)
    return (cell for cell in every if cell.gpus // NODE_GPUS in NODES)


@functools.cache
def fleet(gpus: int) -> topologies.Topology:
    """Return equal nodes in one rack, so that waits depend on the queue and not on the fabric."""
    nodes = {
        f"n{number:03}": catalog.build_node_of_model("hgx-h100", f"n{number:03}") for number in range(gpus // NODE_GPUS)
    }
    return topologies.compile_topology(
        fabrics.build_from_domain_paths(nodes, dict.fromkeys(nodes, ("rack",)), ("rack",))
    )


@functools.cache
def source(folder: Path, name: str) -> jobs.Trace:
    """Read a trace, or generate half a year of jobs for the largest cluster."""
    if name == GENERATED:
        return synthetic.generate(samples.benchmark(250_000, NODES[-1] * NODE_GPUS, 1.0), np.random.default_rng(0))
    return waits.recorded(folder / name)


def draw(trace: jobs.Trace, cell: Cell, seed: int) -> jobs.Trace:
    """Shuffle the whole weeks of a trace, overlay them until they exceed the cell's load, and thin them to that load.

    Jobs keep their size, run time and time of the week. They have no priority or declared run time. Only those of
    `TEAMS` have tenants, and each overlaid layer has its own.
    """
    random = np.random.default_rng([seed, zlib.crc32(str(cell).encode())])
    gpus = np.ceil(trace.gpus()).astype(int)
    week, within_s = np.divmod(trace.submit_s - trace.submit_s[0], WEEK_S)
    by_week = [np.flatnonzero((week == number) & (gpus <= cell.largest)) for number in range(int(week[-1]))]
    work_s, weekly_s = gpus * trace.duration_s, cell.load * cell.gpus * WEEK_S
    weeks = math.ceil(JOBS * work_s[np.concatenate(by_week)].mean() / weekly_s)
    weeks = min(max(weeks, cell.least_weeks), MOST_WEEKS)

    rows, submit_s, layers = np.zeros(0, dtype=int), np.zeros(0), []
    while work_s[rows].sum() < weeks * weekly_s:
        order = np.concatenate([random.permutation(len(by_week)) for _ in range(0, weeks, len(by_week))])
        layer = [by_week[number] for number in order[:weeks]]
        rows = np.concatenate([rows, *layer])
        layers.append(len(rows))
        submit_s = np.concatenate([submit_s, *(turn * WEEK_S + within_s[own] for turn, own in enumerate(layer))])
    shuffled = random.permutation(len(rows))
    kept = shuffled[np.cumsum(work_s[rows[shuffled]]) <= weeks * weekly_s]

    sizes, shape = np.unique(gpus[rows[kept]], return_inverse=True)
    teams = np.searchsorted(layers, kept, side="right") * len(trace.tenants) + trace.tenant[rows[kept]]
    has_teams = cell.source == TEAMS[0]
    return jobs.build(
        str(cell),
        [pods.training(size, pods.PodSize(NODE_GPUS)) for size in sizes.tolist()],
        names=kept.astype(jobs.TEXT),
        submit_s=submit_s[kept],
        duration_s=trace.duration_s[rows[kept]],
        shape=shape,
        tenant=teams if has_teams else None,
        tenants=[f"team-{each}" for each in range(teams.max() + 1)] if has_teams else ("default",),
    )
