"""The demonstration: a built-in fleet and workload under our policy and two baselines, as values.

Needs no file and no network: the fleet has five machine types and one NVL72 rack, the workload gangs, shares, MIG
partitions, and two inference pools.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import numpy as np

    from scheduler import policies
    from scheduler.model import fabrics, graph_exports
    from scheduler.placement import scoring_policies
    from scheduler.placement.pricing import targets
    from simulator import defaults, scenario
    from simulator.collectives import runtimes
    from simulator.fleet import fleets
    from simulator.report import provenance
    from simulator.trace import samples, synthetic

FLEET = "demo"
POLICIES = ("muster", "kueue", "dra-first-fit")
if TYPE_CHECKING:
    from simulator.trace.jobs import Trace

JOBS = 150
SEEDS = (0, 1, 2, 3)
RUNTIME = "collectives"
NOTE = "Each scheduler has its default queue. The jobs declare one to three times their run time."
TITLE = "Muster demonstration"


@dataclass(frozen=True, slots=True, eq=False)
class Demo:
    """Fleet and policies; the workload is drawn again for every seed."""

    fleet: fabrics.Fabric
    policies: tuple[scoring_policies.ScoringPolicy, ...]
    jobs: int = JOBS

    def trace(self, seed: int) -> Trace:
        """Draw the workload."""
        return synthetic.generate(samples.demo(self.jobs), np.random.default_rng(seed))

    def scenario(self, chosen: scoring_policies.ScoringPolicy, seed: int) -> scenario.Scenario:
        """Return one policy's scenario: the same jobs for every policy of a seed."""
        return scenario.Scenario(
            self.trace(seed),
            self.fleet,
            chosen,
            targets.TargetWorkload(()),
            defaults.queue(chosen),
            runtime=runtimes.by_name(RUNTIME),
            seed=seed,
            learns=True,
        )

    def record(self, seeds: tuple[int, ...]) -> provenance.Provenance:
        """Return what determines the result."""
        trace = self.trace(seeds[0])
        inputs = [
            provenance.Input("trace", f"{trace.name}, seed {seeds[0]}", trace.sha256),
            provenance.text_input("fleet", FLEET, graph_exports.fabric_json(self.fleet)),
            *(
                provenance.text_input("policy", p.metadata.name, p.model_dump_json(by_alias=True))
                for p in self.policies
            ),
        ]
        queues = defaults.recorded({each.metadata.name: defaults.queue(each) for each in self.policies})
        return provenance.record(inputs, {"jobs": len(trace), **queues, "runtime": RUNTIME, "target": "learned"}, seeds)


def build(jobs: int = JOBS) -> Demo:
    """Return the demonstration."""
    return Demo(fleets.preset(FLEET), tuple(policies.load(name) for name in POLICIES), jobs)
