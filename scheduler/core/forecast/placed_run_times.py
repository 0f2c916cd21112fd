"""How a placement changes a gang's run time in a preview: by its links, the domains that it crosses, and its GPUs.

As in the simulator, a declared or recorded run time holds for the gang's best placement in the empty cluster.
"""

import functools
from dataclasses import replace

from scheduler.core.gang import decision_machine
from scheduler.core.model import gangs
from scheduler.core.placement import (
    bandwidths,
    engine,
    gpu_speeds,
    paces,
    placements,
    scoring_policies,
    scorings,
    slowdowns,
)
from scheduler.core.snapshot import snapshots, topologies


class PlacedRunTimes:
    """Estimates how placements change run times in one policy comparison, and caches each gang's best placement.

    Use one instance for each comparison, because scorings must not be shared between threads.
    """

    def __init__(self) -> None:
        self._scoring = functools.lru_cache(16)(_default_scoring_with_costs)
        self._best = functools.lru_cache(1024)(_speed_factors_in_empty_cluster)

    def slowdown_versus_best_placement(
        self,
        machine: decision_machine.MachineView,
        run_time_costs: scoring_policies.RunTime,
        placement: placements.Placement,
    ) -> float:
        """Return a gang's run time on `placement`, divided by that on its best placement in the empty cluster."""
        score = self._scoring(machine.snapshot.topology, run_time_costs.model_dump_json(by_alias=True))
        best = self._best(score, machine.tiers, replace(placement.gang, name="best"))
        return (
            _speed_factors_with_slowest_gpu(placement, score, machine.tiers).total_run_time_ratio(best) if best else 1.0
        )


def _default_scoring_with_costs(fleet: topologies.Topology, costs_json: str) -> scorings.Scoring:
    """Compile the default scoring policy with the given run time costs.

    The default weights ensure that both sides of a policy comparison have the same best placement.
    """
    default = scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="best"))
    costs = scoring_policies.RunTime.model_validate_json(costs_json)
    return scorings.compile_scoring(scoring_policies.with_run_time_settings(default, costs), fleet)


def _speed_factors_in_empty_cluster(
    scoring: scorings.Scoring, tiers: bandwidths.Tiers, gang: gangs.Gang
) -> paces.SpeedFactors | None:
    """Return the speed factors of a gang's placement in the empty cluster, or None if it does not fit there."""
    answer = engine.place(snapshots.empty(scoring.topology), gang, scoring, tiers)
    return _speed_factors_with_slowest_gpu(answer, scoring, tiers) if isinstance(answer, placements.Placement) else None


def _speed_factors_with_slowest_gpu(
    placement: placements.Placement, scoring: scorings.Scoring, tiers: bandwidths.Tiers
) -> paces.SpeedFactors:
    """Return the factors that determine a gang's speed on a placement: links, crossed domains and the slowest GPU."""
    speeds = gpu_speeds.relative_speed_by_node(scoring.topology, scoring.policy.spec.run_time.sorted_gpu_speeds)
    speed = min((int(speeds[grant.node]) for grant in placement.grants if grant.mask), default=0)
    crossing = slowdowns.crossing_slowdown_of_gang(scoring, placement.gang, placement.grants)
    return paces.speed_factors_of_placement(placement, scoring, tiers)._replace(
        crossing=crossing, speed=speed, nic_percent=0
    )
