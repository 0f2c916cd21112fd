"""The case that the demonstration reports in detail: NVL72 racks under Muster, a plain and a configured Kueue."""

from __future__ import annotations  # noqa: TID251 (dataclasses would load the deferred modules)

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    from scheduler.core.model import fabrics, graph_exports
    from scheduler.core.placement import scoring_policies
    from scheduler.inputs import policies
    from simulator import defaults, demo_cases, scenario
    from simulator.report import provenance

if TYPE_CHECKING:
    from simulator.trace.jobs import Trace

FLEET = "demo"
"""The preset with every kind of device, for ``muster-sim compare demo``."""

POLICIES = ("muster", "kueue", "kueue-configured")
JOBS = 500
SEEDS = (0, 1)
"""With fewer jobs, chance often decides between gain and loss. Never choose the seeds by the result."""

RUNTIME = "collectives"
"""The model of run times for `FLEET`."""

TITLE = "Muster demonstration"


@dataclass(frozen=True, slots=True, eq=False)
class Demo:
    """Fleet and policies; the workload is drawn again for every seed."""

    fleet: fabrics.Fabric
    policies: tuple[scoring_policies.ScoringPolicy, ...]
    jobs: int = JOBS

    def trace(self, seed: int) -> Trace:
        """Draw the workload."""
        return demo_cases.RACKS.draw(self.fleet, self.jobs, seed)

    def scenario(self, chosen: scoring_policies.ScoringPolicy, seed: int) -> scenario.Scenario:
        """Return one policy's scenario: the same jobs for every policy of a seed."""
        return replace(demo_cases.RACKS.scenario(self.jobs, chosen, seed), fleet=self.fleet, trace=self.trace(seed))

    def record(self, seeds: tuple[int, ...]) -> provenance.Provenance:
        """Return what determines the result."""
        trace = self.trace(seeds[0])
        inputs = [
            provenance.Input("trace", f"{trace.name}, seed {seeds[0]}", trace.sha256),
            provenance.text_input("fleet", trace.name, graph_exports.render_fabric_as_json(self.fleet)),
            *(
                provenance.text_input("policy", p.metadata.name, p.model_dump_json(by_alias=True))
                for p in self.policies
            ),
        ]
        queues = defaults.recorded({each.metadata.name: defaults.queue(each) for each in self.policies})
        settings = {"jobs": len(trace), **queues, "runtime": demo_cases.RUNTIME, "target": "learned"}
        return provenance.record(inputs, settings, seeds)


def build(jobs: int = JOBS) -> Demo:
    """Return the demonstration."""
    case = demo_cases.RACKS
    return Demo(demo_cases.fleet_of(case.racks), tuple(map(policies.load, POLICIES)), jobs)
