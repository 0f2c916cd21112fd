"""What users and administrators do in a week. Arrivals, sizes and run times are a trace's, and all else is drawn.

Nothing here depends on a scheduler's decisions, so all schedulers get the same week.
"""

import csv
import functools
import math
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal, NamedTuple

from benchmarks.week import clusters

HOUR_S, DAY_S, WEEK_S = 3600, 86_400, 604_800

TRACES = {"venus": "helios-venus/venus.csv", "itp": "elasticflow/cluster04.csv"}
SOURCES = ("venus-1", "itp-1", "venus-2", "venus-3", "itp-2", "venus-4", "venus-5", "itp-3")
"""Weeks of the traces, counted from 0. The later weeks of Venus are held out, to evaluate rules that these chose."""

LOAD = 0.68
"""The share of all GPU time that jobs request. Services and notebooks add about 0.14."""

STREAM_LOAD, LOAD_BESIDE_STREAM = 0.6, 0.2
"""The stream needs more than its team's quota of 0.375, and the other team less. GPUs that memory blocks count too."""

STREAM_HOURS, STREAM_BURST_JOBS = (4, 12), 8
STREAM_MEMORY = {1: 80, 2: 15, 4: 5}
"""A multiple of the ordinary memory request, and the percentage of the stream's jobs that have it."""

LONGEST_S = 2 * DAY_S
BURST_GAP_S, BURST_JOBS = 120, 20
"""Jobs of one size that follow each other closely count as one person's."""

NAMES = ("smoke", "debug", "probe", "eval", "tune", "train", "pretrain")
"""A name hints at the decimal order of its burst's first run time, as people's names do."""

CHECKPOINT_S, SAVE_S, RESTORE_S, NOTICE_S = HOUR_S, 90, 120, 300
"""Every job saves periodically. Most resumable ones request a notice, and save before an eviction too."""

PERIODIC_SHARE = 0.25
"""The share of the resumable jobs that have only their periodic checkpoints."""

RESUMABLE_PERCENT = 32
PLAIN_PERCENT = 20
"""Of the jobs, those that are resumable by default, and those with Kubernetes' default retries."""

AFTERMATH_S = 2 * WEEK_S
"""How long the jobs of a week have to finish after its end."""


class Arrival(NamedTuple):
    submit_s: float
    run_s: float
    gpus: int


@dataclass(frozen=True)
class Job:
    """An Indexed Job.

    Attributes
    ----------
    retries : str
        ``plain`` has Kubernetes' defaults. The others ignore disruptions, and count failures by Job or by index.
    held_s : float
        How long its user holds it after the submission.
    raised_after_s : float
        If it still waits after so long, an administrator gives it the highest priority. 0 for never.
    memory_factor : int
        Its pods request so many times the cluster's ordinary memory for their GPUs.
    handles_notice : bool
        Whether it requests a notice and saves before an eviction, if it is resumable.
    """

    name: str
    tenant: str
    submit_s: float
    run_s: float
    pods: int = 1
    pod_gpus: int = 8
    priority: int = 0
    expected_s: float = 0
    resumable: bool = False
    retries: Literal["by index", "by job", "plain"] = "by index"
    held_s: float = 0
    raised_after_s: float = 0
    memory_factor: int = 1
    handles_notice: bool = True

    @property
    def saves_on_notice(self) -> bool:
        return self.resumable and self.handles_notice

    @property
    def pod_blocks(self) -> int:
        """The GPUs that one pod keeps from others, because it has them or their part of the node's memory."""
        return self.pod_gpus * self.memory_factor

    @property
    def gpus(self) -> int:
        return self.pods * self.pod_gpus

    @property
    def key(self) -> str:
        return f"{self.tenant}/{self.name}"


class Span(NamedTuple):
    start_s: float
    duration_s: float


class Service(NamedTuple):
    """A Deployment that has `peak` replicas during its `peaks`, and otherwise `base`."""

    name: str
    gpus: int
    base: int
    peak: int
    peaks: tuple[Span, ...]
    rollouts_s: tuple[float, ...]


class Notebook(NamedTuple):
    name: str
    gpus: int
    open: Span


class NodeOutage(NamedTuple):
    node: str
    span: Span
    drained: bool


@dataclass(frozen=True)
class Week:
    """The demand on a cluster, and what goes wrong. `stops` are those of the first team's queue.

    `deaths` are further nodes that fall silent. Only lived weeks have them, because their point is what becomes of pods.
    """

    cluster: clusters.Cluster
    duration_s: float
    jobs: tuple[Job, ...]
    services: tuple[Service, ...] = ()
    notebooks: tuple[Notebook, ...] = ()
    node_outages: tuple[NodeOutage, ...] = ()
    api_outages: tuple[Span, ...] = ()
    stops: tuple[Span, ...] = ()
    new_leaders_s: tuple[float, ...] = ()
    failed_write_share: float = 0.0
    deaths: tuple[NodeOutage, ...] = ()


@functools.cache
def arrivals(traces: Path, source: str) -> list[Arrival]:
    """Read one of the `SOURCES`."""
    trace, _, number = source.partition("-")
    with (traces / TRACES[trace]).open(encoding="utf-8-sig", newline="") as file:
        every = [
            Arrival(float(row["submission_time"]) - int(number) * WEEK_S, float(row["duration"]), int(row["num_gpu"]))
            for row in csv.DictReader(file)
        ]
    within = (each for each in every if 0 <= each.submit_s < WEEK_S)
    return sorted(each._replace(run_s=min(max(1, each.run_s), LONGEST_S)) for each in within)


def draw(
    cluster: clusters.Cluster, offered: Sequence[Arrival], seed: str, days: int = 7, resumable: int = RESUMABLE_PERCENT
) -> Week:
    """Draw a week, or some days, from the arrivals of a trace. The percentage of `resumable` jobs changes nothing else."""
    dice, scale = random.Random(seed), cluster.gpus // clusters.GUIDE_GPUS
    bursts = _bursts(cluster, [each for each in offered if each.submit_s < days * DAY_S])
    dice.shuffle(bursts)
    chosen = _up_to(bursts, (LOAD_BESIDE_STREAM if cluster.has_stream else LOAD) * cluster.gpus * days * DAY_S)
    jobs = [job for burst in chosen for job in _jobs(cluster, burst, resumable, dice)]
    if cluster.has_stream:
        jobs = [*(replace(job, tenant=clusters.TEAMS[0]) for job in jobs), *_stream(cluster, days, resumable, dice)]
    jobs.sort(key=lambda job: job.submit_s)

    def daily(first_hour: int, last_hour: int) -> tuple[float, ...]:
        return tuple(day * DAY_S + dice.uniform(first_hour, last_hour) * HOUR_S for day in range(days))

    def peaks() -> tuple[Span, ...]:
        return tuple(Span(start, end - start) for start, end in zip(daily(7, 11), daily(17, 21), strict=True))

    openings = sorted(start for _ in range(5 * scale) for start in daily(8, 16))
    outage_starts, troubled = daily(9, 16)[::2], dice.sample(sorted(cluster.rack_of), 3)
    outages = zip(outage_starts, troubled, (True, False, True), strict=False)
    return Week(
        cluster,
        days * DAY_S,
        tuple(replace(job, name=f"{job.name}-{number}") for number, job in enumerate(jobs)),
        # As the guide advises, the peak leaves quota for one more replica during a rollout.
        services=(
            Service("chat", 4, 3 * scale, 4 * scale, peaks(), daily(9, 18)[::2]),
            Service("embed", 1, 2 * scale, 4 * scale, peaks(), daily(9, 18)[1::2]),
        ),
        notebooks=tuple(
            Notebook(f"nb-{number}", dice.choice((1, 1, 1, 2)), Span(start, dice.choice((1, 2, 4, 8, 20)) * HOUR_S))
            for number, start in enumerate(openings)
        ),
        node_outages=tuple(
            NodeOutage(node, Span(start, dice.uniform(2, 6) * HOUR_S), drained) for start, node, drained in outages
        ),
        api_outages=tuple(Span(start, 20) for start in daily(0, 24)),
        stops=(Span(dice.choice(daily(9, 16)), HOUR_S),),
        new_leaders_s=daily(0, 24),
        failed_write_share=0.002,
        deaths=tuple(_deaths(sorted(cluster.rack_of.keys() - troubled), days, random.Random(f"{seed}/deaths"))),
    )


def _deaths(nodes: list[str], days: int, dice: random.Random) -> Iterator[NodeOutage]:
    """Yield a death on every second day, at any hour. That is far more than hardware has, so that each week tries some."""
    dice.shuffle(nodes)
    for day, node in zip(range(0, days, 2), nodes, strict=False):
        yield NodeOutage(node, Span((day + dice.random()) * DAY_S, dice.uniform(1, 4) * HOUR_S), drained=False)


@functools.cache
def priorities() -> tuple[int, int]:
    """Return the guide's low and high priority."""
    low, high = sorted(each["value"] for each in clusters.guide_objects("PriorityClass"))
    return low, high


def _bursts(cluster: clusters.Cluster, offered: Sequence[Arrival]) -> list[list[Arrival]]:
    """Group the arrivals that fit the cluster as equal pods."""
    bursts: list[list[Arrival]] = []
    latest: dict[int, list[Arrival]] = {}
    for each in offered:
        if not 0 < each.gpus <= cluster.largest or each.gpus % min(each.gpus, cluster.node_gpus):
            continue
        burst = latest.get(each.gpus)
        if not burst or each.submit_s - burst[-1].submit_s > BURST_GAP_S or len(burst) == BURST_JOBS:
            bursts.append(burst := [])
            latest[each.gpus] = burst
        burst.append(each)
    return bursts


def _up_to(bursts: list[list[Arrival]], gpu_s: float) -> Iterator[list[Arrival]]:
    """Yield bursts until they request some GPU time. The job that reaches it is shortened, so all draws have one load."""
    for burst in bursts:
        for number, each in enumerate(burst):
            if each.run_s * each.gpus >= gpu_s:
                yield [*burst[:number], each._replace(run_s=math.ceil(gpu_s / each.gpus))]
                return
            gpu_s -= each.run_s * each.gpus
        yield burst


def _stream(cluster: clusters.Cluster, days: int, resumable: int, dice: random.Random) -> Iterator[Job]:
    """Yield the second team's jobs of one GPU, in small bursts at random times, until they reach `STREAM_LOAD`."""
    left_gpu_s = STREAM_LOAD * cluster.gpus * days * DAY_S
    while left_gpu_s > 0:
        submit_s, count = dice.uniform(0, days * DAY_S), dice.randint(1, STREAM_BURST_JOBS)
        burst = [Arrival(submit_s, round(dice.uniform(*STREAM_HOURS) * HOUR_S), 1) for _ in range(count)]
        [factor] = dice.choices(list(STREAM_MEMORY), list(STREAM_MEMORY.values()))
        left_gpu_s -= factor * sum(each.run_s for each in burst)
        for job in _jobs(cluster, burst, resumable, dice):
            yield replace(job, tenant=clusters.TEAMS[1], memory_factor=factor)


def _jobs(cluster: clusters.Cluster, burst: list[Arrival], resumable: int, dice: random.Random) -> Iterator[Job]:
    """Yield the jobs of one person, who has a team, a manifest and habits."""
    tenant, declares = dice.choice(clusters.TEAMS), dice.random() < 0.5
    [priority] = dice.choices((0, *priorities()), (80, 15, 5))
    [retries] = dice.choices(("by index", "by job", "plain"), (40, 40, PLAIN_PERCENT))
    # People who have not even set a failure policy are the last to make their jobs resumable.
    first, last = (100 - PLAIN_PERCENT, 100) if retries == "plain" else (0, 100 - PLAIN_PERCENT)
    habit = dice.uniform(first, last)
    order = round(math.log10(burst[0].run_s) + dice.gauss(0, 0.5))
    for submit_s, run_s, gpus in burst:
        yield Job(
            NAMES[max(0, min(order, len(NAMES) - 1))],
            tenant,
            submit_s,
            run_s,
            pods=math.ceil(gpus / cluster.node_gpus),
            pod_gpus=min(gpus, cluster.node_gpus),
            priority=priority,
            expected_s=max(600, round(run_s * dice.lognormvariate(0.3, 0.5))) if declares else 0,
            resumable=habit < resumable,
            handles_notice=habit % 1 >= PERIODIC_SHARE,
            retries=retries,
            held_s=dice.uniform(0.5, 4) * HOUR_S if dice.random() < 0.01 else 0,
            raised_after_s=HOUR_S / 2 if dice.random() < 0.04 else 0,
        )
