"""Three small cases on generated jobs: an ordinary cluster, and the two settings in which the benchmarks show a gain.

So few jobs would not fill a cluster at the benchmarks' loads. Therefore the racks get only large jobs, and the small jobs
come as a backlog.

The last two workloads were chosen to show a gain, so they confirm nothing. The gain on racks grows with the length
of the replay, because split jobs let Kueue's queue build up.
"""

import functools
from collections.abc import Callable
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from simulator import defaults, scenario, workers
from simulator.collectives import runtimes
from simulator.fleet import build
from simulator.report import figures
from simulator.trace import jobs, pods, samples, synthetic, workloads

WAIT = "wait, mean (s)"
RUNTIME = "none"
"""Only the stated cost of a split changes a run time."""

WRONG = 10.0
"""A declared run time is up to this many times too long or too short."""

WORK_PERCENT = {8: 20.5, 16: 13.5, 32: 24.5, 64: 25.5}
BURSTINESS = 3.8
"""Of the four public traces of `make bench-placement`: the mean share of GPU time by job size, and the median burstiness."""

type Racks = tuple[tuple[str, int], ...]
"""The machine model and the number of nodes of each rack."""


@functools.cache
def fleet_of(racks: Racks) -> fabrics.Fabric:
    """Return a cluster of racks."""
    nodes, paths = {}, {}
    for rack, (machine, count) in enumerate(racks):
        for name in (f"r{rack}-n{number:02}" for number in range(count)):
            node, paths[name] = catalog.build_node_of_model(machine, name), (f"r{rack}",)
            nodes[name] = build.in_nvlink_domain(node, f"r{rack}") if machine == "gb200-nvl72" else node
    return fabrics.build_from_domain_paths(nodes, paths, ("rack",))


def large_jobs(fleet: fabrics.Fabric, count: int, seed: int) -> jobs.Trace:
    """Draw jobs of 8 to 64 GPUs, with the sizes and bursts of the public traces."""
    classes = [workloads.JobClass(name=f"gang-{n}", weight=share / n, gpus=n) for n, share in WORK_PERCENT.items()]
    spec = workloads.Spec(jobs=count, fleet_gpus=_gpus(fleet), offered_load=0.7, burstiness=BURSTINESS, classes=classes)
    return _on_nodes(spec, fleet, seed)


def training(load: float, largest: int, fleet: fabrics.Fabric, count: int, seed: int) -> jobs.Trace:
    """Draw the benchmarks' generated jobs of up to `largest` GPUs."""
    spec = samples.benchmark(count, _gpus(fleet), load).spec
    classes = [each for each in spec.classes if each.gpus <= largest]
    return _on_nodes(spec.model_copy(update={"classes": classes}), fleet, seed)


def _on_nodes(spec: workloads.Spec, fleet: fabrics.Fabric, seed: int) -> jobs.Trace:
    """Draw jobs whose pods fit the cluster's nodes, without tenants, priorities or levels."""
    drawn, size = _drawn("training", spec, seed), pods.of_fleet(list(fleet.nodes()))
    job_shapes = [pods.training(each.gpus, size) for each in spec.classes]
    return jobs.build(
        drawn.name,
        job_shapes,
        names=drawn.names,
        submit_s=drawn.submit_s,
        duration_s=drawn.duration_s,
        shape=drawn.shape,
    )


def _drawn(name: str, spec: workloads.Spec, seed: int) -> jobs.Trace:
    source = workloads.Workload(metadata=workloads.Metadata(name=name), spec=spec)
    return synthetic.generate(source, np.random.default_rng(seed))


def _gpus(fleet: fabrics.Fabric) -> int:
    return sum(len(node.gpus) for node in fleet.nodes())


@dataclass(frozen=True, slots=True, eq=False)
class Case:
    """A cluster with its jobs, and the measure that is reported of it.

    Attributes
    ----------
    real : RunTime
        How much longer a split gang runs, under every policy.
    """

    name: str
    condition: str
    measure: str
    racks: Racks
    draw: Callable[[fabrics.Fabric, int, int], jobs.Trace]
    declared: bool = False
    real: scoring_policies.RunTime = field(default_factory=scoring_policies.RunTime)

    def scenario(self, count: int, policy: scoring_policies.ScoringPolicy, seed: int) -> scenario.Scenario:
        """Return the replay of `count` jobs under a policy with its own queue. A seed gives every policy the same jobs."""
        fleet = fleet_of(self.racks)
        trace = self.draw(fleet, count, seed)
        if self.declared:
            factors = WRONG ** np.random.default_rng(seed + 1).uniform(-1, 1, len(trace))
            trace = replace(trace, expected_s=trace.duration_s * factors)
        return scenario.Scenario(
            trace,
            fleet,
            policy,
            targets.TargetWorkload(()),
            defaults.queue(policy),
            runtime=runtimes.by_name(RUNTIME),
            seed=seed,
            learns=not defaults.is_peer(policy),
            crossing_costs=self.real.crossing_costs_by_level,
        )


RACKS = Case(
    "NVL72 racks",
    "4 NVL72 racks with jobs of 8 to 64 GPUs, if a split job runs 50 % longer and none requires a rack",
    figures.COMPLETION,
    (("gb200-nvl72", catalog.TRAYS_PER_RACK),) * 4,
    large_jobs,
    real=scoring_policies.RunTime(crossing_percent={"rack": 50}),
)
DECLARED = Case(
    "declared run times",
    "16 equal nodes with a backlog of small jobs, if they declare a rough run time",
    WAIT,
    (("hgx-h100", 16),),
    functools.partial(training, 2.0, 8),
    declared=True,
)
PLAIN = Case(
    "nothing declared",
    "16 equal nodes with jobs that need up to half of them, if they declare nothing",
    WAIT,
    DECLARED.racks,
    functools.partial(training, 0.85, 64),
)
CASES = (PLAIN, DECLARED, RACKS)


def measured(count: int, item: tuple[Case, str, int], stopped: workers.Stopped) -> dict[str, float] | None:
    """Replay a case under a policy with a seed, and return its measures, or None if the replay was interrupted."""
    case, policy, seed = item
    outcome = scenario.run(case.scenario(count, policies.load(policy), seed), stopped=stopped, accounted=False).outcome
    return None if outcome.partial else figures.measures(outcome)
