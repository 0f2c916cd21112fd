"""Decides whether a gang that fits now should wait for a placement with more bandwidth.

The wait is limited to the run time that the slow placement would add, and by the gang's starvation deadline. The gang
waits only if expected run times show that a faster placement becomes free by then. A gang whose own run time is unknown
starts at once.
"""

from dataclasses import dataclass

from scheduler.gang import machine_state
from scheduler.gang.constraints import separate_roles
from scheduler.gang.parts import deadlines, queues
from scheduler.gang.queries import gang_times, healthy_nodes, placing
from scheduler.model import gangs, reasons
from scheduler.model.causes import Cause
from scheduler.placement import bandwidths, placements
from scheduler.snapshot import bulk

COMMUNICATION = 0.3
"""Assumed fraction of run time spent on communication: 30 to 50 % in training (Arnold, arXiv 2509.15940)."""


@dataclass(frozen=True, slots=True)
class Better:
    """A gang's wait for a faster placement.

    The wait began at `since` and ends by `until`. `wanted_mb_s` is the predicted bandwidth of the awaited placement and
    `free_mb_s` that of the one available now. `assumed` means that the links were assumed, not discovered.
    """

    since: float
    until: float
    wanted_mb_s: int
    free_mb_s: int
    assumed: bool = False

    @property
    def cause(self) -> Cause:
        """The cause that explains the wait to users."""
        wait_s = self.until - self.since
        if self.assumed:
            return Cause.of("FasterAssumedLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)
        return Cause.of("FasterLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)


def wait_for(
    state: machine_state.MachineState, entry: queues.Waiting, placement: placements.Placement
) -> Better | None:
    """Return the faster placement that a gang should wait for, or None if it should start on `placement` now."""
    config, gang = state.config, entry.gang
    if not config.least_bandwidth or config.rules.head_blocks:
        return None
    if gang.gpus < 2 or bandwidths.unknown_links(state.scoring.topology)[list(placement.nodes)].any():
        return None
    best = state.best_bandwidth(gang)
    if placement.bandwidth_mb_s * 100 >= best * config.least_bandwidth:
        return None
    expected_s = state.runs.expected_s(gang)
    if expected_s is None:
        return None
    deadline = deadlines.deadline(entry.since, gang, state.runs.own_s(gang), config)
    until = min(deadline, entry.since + _longer_s(expected_s, best, placement.bandwidth_mb_s))
    if until <= state.now:
        return None
    later = _placement_at(state, entry, until)
    if later is None or later.bandwidth_mb_s * config.least_bandwidth <= placement.bandwidth_mb_s * 100:
        return None
    assumed = placement.links_assumed or later.links_assumed
    return Better(entry.since, until, later.bandwidth_mb_s, placement.bandwidth_mb_s, assumed)


def _longer_s(expected_s: float, best_mb_s: int, free_mb_s: int) -> float:
    """Estimate the extra run time caused by a bandwidth of `free_mb_s` instead of `best_mb_s`."""
    return COMMUNICATION * expected_s * (best_mb_s / max(1, free_mb_s) - 1)


def _placement_at(state: machine_state.MachineState, entry: queues.Waiting, time: float) -> placements.Placement | None:
    """Return the placement that a waiting gang would get at `time`, after the gangs expected to finish by then are gone."""
    free = state.capacity.open_to(entry.gang).copy()
    soon = (holding for holding in state.held if gang_times.expected_end(state, holding) <= time)
    ended = {holding.gang.name: holding for holding in soon if state.runs.expected_s(holding.gang) is not None}
    bulk.release_all(free, [grant for holding in ended.values() for grant in holding.placement.grants])
    # Calling the engine directly would ignore local volumes, topology spread and anti-affinity between roles.
    staying = [holding for holding in state.held if holding.gang.name not in ended]

    def place(gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
        return separate_roles.place(state.search.on(free), gang, staying)

    request = placing.restricted_request(state, entry.gang, entry.key, gone=ended)
    answer = place(request)
    if isinstance(answer, reasons.Rejection):
        return None
    return healthy_nodes.preferred(state, (request, answer), place)[1]
