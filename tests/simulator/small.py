"""Small busy traces on small unequal fleets, drawn; and what their replay decided in a form that can be compared."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from hypothesis import strategies

from scheduler.core.gang import queue_config
from scheduler.core.model import gangs, nodes, requests
from scheduler.core.placement import scoring_policies, scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies
from simulator import outcomes, replay
from simulator.trace.jobs import JobShape, Trace, build
from tests.core.placement import fleets


@dataclass(frozen=True)
class Job:
    """A row of a trace, written shortly."""

    name: str
    submit_s: float
    duration_s: float
    pods: int = 1
    gpus: int = 1
    milli: int = 1000
    cpu: int = 0
    required: str = ""
    models: tuple[str, ...] = ()
    priority: int = 0

    def shape(self) -> JobShape:
        models = self.models if self.gpus else ()
        pod = requests.PodRequest(cpu_milli=self.cpu * 1000, gpus=self.gpus, gpu_milli=self.milli, gpu_models=models)
        constraint = gangs.TopologyConstraint(self.required)
        return JobShape(gangs.Gang("shape", (gangs.Role("worker", self.pods, pod),), constraint=constraint))


def trace(jobs: Sequence[Job]) -> Trace:
    """Build a trace of jobs that declare their true run times."""
    shapes = list(dict.fromkeys(job.shape() for job in jobs))
    return build(
        "test",
        shapes,
        names=[job.name for job in jobs],
        submit_s=[job.submit_s for job in jobs],
        duration_s=[job.duration_s for job in jobs],
        expected_s=[job.duration_s for job in jobs],
        shape=[shapes.index(job.shape()) for job in jobs],
        priority=[job.priority for job in jobs],
    )


TARGET = targets.build_workload_from_requests(
    [
        (requests.PodRequest(gpus=1, gpu_milli=500, cpu_milli=2000), 5),
        (requests.PodRequest(gpus=1, cpu_milli=4000), 6),
        (requests.PodRequest(gpus=2, cpu_milli=4000), 2),
        (requests.PodRequest(gpus=4, cpu_milli=8000), 1),
    ]
)
"""Fixed: where the target follows the trace, every added job changes every score."""


def scored(
    fleet: topologies.Topology,
    rule: scoring_policies.PodRule = "best-fit",
    domains: scoring_policies.DomainRule = "opportunity-cost",
    weights: dict[str, int] | None = None,
    gang_weights: dict[str, int] | None = None,
    expected: targets.TargetWorkload = TARGET,
) -> scorings.Scoring:
    """Compile a policy for the fixed target."""
    pods = scoring_policies.PodScoring(rule=rule, weights=weights or {})
    spec = scoring_policies.Spec(
        pods=pods, gangs=scoring_policies.GangScoring(domains=domains, weights=gang_weights or {})
    )
    return scorings.compile_scoring(
        scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="test"), spec=spec), fleet, expected
    )


type Sizes = Sequence[Sequence[int]]


def machines(sizes: Sizes, prefix: str = "", **fields: Any) -> dict[str, nodes.NodeTopology]:
    """Build racks of machines from the GPUs of each."""
    return {
        f"{prefix}n{r}{i}": fleets.machine(f"{prefix}n{r}{i}", gpus, 16, **fields)
        for r, rack in enumerate(sizes)
        for i, gpus in enumerate(rack)
    }


def paths(built: dict[str, nodes.NodeTopology]) -> dict[str, tuple[str, str]]:
    """Put every machine into the rack that its name says, two racks to a block."""
    return {name: (f"{name[:-3]}b{int(name[-2]) // 2}", f"{name[:-3]}r{name[-2]}") for name in built}


def racks(sizes: Sizes) -> topologies.Topology:
    """Compile a fleet from the GPUs of each machine of each rack."""
    built = machines(sizes)
    return fleets.fleet(paths(built), built)


@dataclass
class Run:
    """A replay with its log."""

    log: list[str]
    outcome: outcomes.Outcome

    def decisions(self) -> list[dict[str, Any]]:
        """Return the effects in order."""
        return [json.loads(line) for line in self.log]

    def effects(self, *kinds: str) -> list[tuple[Any, ...]]:
        """Return time, gang and devices of the effects of some kinds, in order."""
        kinds = kinds or ("Start", "Evict", "Reject")
        return [
            (decision["t"], decision["effect"], decision["gang"], decision.get("pods"))
            for decision in self.decisions()
            if decision["effect"] in kinds
        ]

    def starts(self) -> dict[str, tuple[float, Any]]:
        """Return time and devices of the last start of every job."""
        return {
            decision["gang"]: (decision["t"], decision["pods"])
            for decision in self.decisions()
            if decision["effect"] == "Start"
        }

    def rejected(self) -> set[str]:
        """Return the jobs that can never run."""
        return {decision["gang"] for decision in self.decisions() if decision["effect"] == "Reject"}


def made(
    jobs: Sequence[Job], compiled: scorings.Scoring, mode: queue_config.Mode = "skip", **fields: Any
) -> tuple[replay.Replay, list[str]]:
    """Return a replay that checks all invariants after every event, and the log that it will write."""
    log: list[str] = []
    queue = queue_config.QueueConfig(mode=mode, preempt=fields.pop("preempt", False))
    return replay.Replay(trace(jobs), compiled, queue, log=log.append, validate=True, **fields), log


def run(jobs: Sequence[Job], compiled: scorings.Scoring, mode: queue_config.Mode = "skip", **fields: Any) -> Run:
    """Replay jobs to the end."""
    replay, log = made(jobs, compiled, mode, **fields)
    return Run(log, replay.run())


@strategies.composite
def jobs(draw: strategies.DrawFn, most: int = 14) -> list[Job]:
    """Draw a busy little trace: whole and shared GPUs, gangs of a rack, jobs that fit nowhere."""
    count = draw(strategies.integers(1, most))
    submits = sorted(draw(strategies.lists(strategies.integers(0, 20), min_size=count, max_size=count)))
    chosen = []
    for index, submit in enumerate(submits):
        gpus = draw(strategies.sampled_from((0, 1, 1, 2, 4)))
        pods = draw(strategies.sampled_from((1, 1, 1, 2, 3)))
        chosen.append(
            Job(
                f"j{index:02d}",
                float(submit),
                float(draw(strategies.integers(1, 30))),
                pods,
                gpus,
                draw(strategies.sampled_from((1000, 500, 300))) if gpus == 1 else 1000,
                draw(strategies.integers(0, 5)),
                draw(strategies.sampled_from(("", "", "rack"))) if pods > 1 else "",
                priority=draw(strategies.sampled_from((0, 0, 0, 1))),
            )
        )
    return chosen


@strategies.composite
def crowds(draw: strategies.DrawFn) -> list[Job]:
    """Draw jobs that all come early and want much, so that most have to wait."""
    sizes = strategies.tuples(
        strategies.integers(1, 12),
        strategies.sampled_from((1, 1, 2)),
        strategies.sampled_from((1, 2, 2, 3, 4)),
        strategies.integers(0, 4),
    )
    drawn = draw(strategies.lists(sizes, min_size=5, max_size=12))
    submits = sorted(at for *_, at in drawn)
    return [
        Job(f"j{index:02d}", float(at), float(duration), pods, gpus)
        for index, (at, (duration, pods, gpus, _)) in enumerate(zip(submits, drawn, strict=True))
    ]


CROWDED = strategies.sampled_from(([[4]], [[4, 4]], [[4], [2, 3]], [[4, 2, 4]]))
"""Fleets on which a crowd has to wait."""

FLEETS = strategies.lists(
    strategies.lists(strategies.sampled_from((0, 1, 2, 4, 4)), min_size=1, max_size=3), min_size=1, max_size=3
)
MODES = strategies.sampled_from(("fifo", "skip", "easy"))
