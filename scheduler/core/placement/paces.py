"""How fast a gang runs on a placement, and how fast it could. That decides whether a wait or a move pays."""

from typing import NamedTuple

import numpy as np

from scheduler.core.model import gangs, requests
from scheduler.core.placement import bandwidths, engine, gpu_speeds, placements, scorings, slowdowns
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.placement.packing import role_choice

COMMUNICATION = 0.3
"""Assumed fraction of run time spent on communication: 30 to 50 % in training (Arnold, arXiv 2509.15940)."""


class Pace(NamedTuple):
    """The three things that set a gang's run time. Unknown ones are 0.

    Attributes
    ----------
    mb_s : int
        The predicted bandwidth, without the losses that `crossing` accounts for.
    crossing : int
        See `slowdowns`.
    speed : int
        The slowest GPU's; see `gpu_speeds`.
    """

    mb_s: int = 0
    crossing: int = 0
    speed: int = 0

    def by_links(self, other: "Pace") -> float:
        """Return how many times as long the gang runs here as at the `other` pace, because of the bandwidth."""
        return 1 + COMMUNICATION * (other.mb_s / self.mb_s - 1) if self.mb_s and other.mb_s else 1.0

    def by_crossing(self, other: "Pace") -> float:
        return (1000 + self.crossing) / (1000 + other.crossing)

    def by_gpus(self, other: "Pace") -> float:
        return other.speed / self.speed if self.speed and other.speed else 1.0

    def by_all(self, other: "Pace") -> float:
        return self.by_links(other) * self.by_crossing(other) * self.by_gpus(other)


def of(placement: placements.Placement, score: scorings.Scoring, tiers: bandwidths.Tiers) -> Pace:
    """Return the pace of a placement. A single pod's has no speed; see `best`."""
    if len(placement.grants) == 1:
        return Pace(placement.bandwidth_mb_s)
    score, fleet, grants = score.for_gang(placement.gang), score.topology, placement.grants
    stated = score.policy.spec.run_time
    tiers = slowdowns.unpriced_tiers(fleet, stated.crossings, tiers)
    mb_s = role_choice.link_bandwidth(fleet, grants, score, tiers, joined=True)
    speeds = gpu_speeds.of_nodes(fleet, stated.speeds)[[grant.node for grant in grants if grant.mask]]
    return Pace(min(mb_s, bandwidths.between_pods(fleet, grants)), placement.crossing, int(min(speeds, default=0)))


def best(gang: gangs.Gang, score: scorings.Scoring, tiers: bandwidths.Tiers) -> Pace:
    """Return the pace that a gang would get in the empty cluster.

    A single pod counts on no more than the slowest machine that it accepts, so it never waits for a faster kind. Slow
    machines would idle meanwhile, and it would take the fast ones from gangs, which lose more on a slow node.
    """
    fleet, pod = score.topology, gang.roles[0].request
    empty = node_capacity.empty_fleet(fleet)
    answer = engine.place(empty, gang, score, tiers)
    pace = of(answer, score, tiers) if isinstance(answer, placements.Placement) else Pace()
    if gang.size > 1 or not pace.mb_s or pod.kind is not requests.RequestKind.WHOLE:
        return pace
    wanted = score.demand(pod)
    nodes = np.flatnonzero((node_capacity.pods_that_fit(empty, wanted) > 0) & ~bandwidths.unknown_links(fleet))
    kinds = set(zip(fleet.shape[nodes].tolist(), (wanted.eligible & fleet.all_gpus)[nodes].tolist(), strict=True))
    rings = (fleet.shapes[shape].bandwidth(fleet.shapes[shape].best(pod.gpus, usable)) for shape, usable in kinds)
    return Pace(min([pace.mb_s, *rings]))
