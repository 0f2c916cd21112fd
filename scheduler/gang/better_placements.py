"""Patience: whether a gang had better wait for a place where it runs faster than on what is free now.

It waits at most for as long as the slow place would make it run longer, and only until its starvation deadline. And it waits
only where such a place should get free by then: as far as run times tell, the gangs that have to end for it will have ended.
Where nothing tells how long a gang runs, it starts at once.
"""

from dataclasses import dataclass

from scheduler.gang import deadlines, machine_state, queues
from scheduler.gang.constraints import separate_roles
from scheduler.model.causes import Cause
from scheduler.placement import bandwidths, placements
from scheduler.snapshot import bulk

COMMUNICATION = 0.3
"""Share of its run time at which a gang is taken to wait for its links: 30 to 50 % in training (Arnold, arXiv 2509.15940)."""


@dataclass(frozen=True, slots=True)
class Better:
    """A place that is worth the wait.

    Attributes
    ----------
    since, until : float
        When the wait began, and ends at the latest.
    wanted_mb_s, free_mb_s : int
        Predicted bandwidth there, and on what is free now.
    assumed : bool
        The figures rest on assumed links.
    """

    since: float
    until: float
    wanted_mb_s: int
    free_mb_s: int
    assumed: bool = False

    @property
    def cause(self) -> Cause:
        """Return what the gang waits for."""
        wait_s = self.until - self.since
        if self.assumed:
            return Cause.of("FasterAssumedLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)
        return Cause.of("FasterLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)


def wait_for(
    state: machine_state.MachineState, entry: queues.Waiting, placement: placements.Placement
) -> Better | None:
    """Return the place for which a gang had better wait than start on a placement, None for none."""
    config, gang = state.config, entry.gang
    if not config.least_bandwidth or config.mode not in ("skip", "quick") or config.preempt or config.defragment:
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
    """Return by how much a gang runs longer with less bandwidth than the best."""
    return COMMUNICATION * expected_s * (best_mb_s / max(1, free_mb_s) - 1)


def _placement_at(state: machine_state.MachineState, entry: queues.Waiting, time: float) -> placements.Placement | None:
    """Return the placement that a gang would have once all have ended that are expected to end by a time."""
    free = state.open_to(entry.gang).copy()
    soon = (holding for holding in state.held if state.expected_end(holding) <= time)
    ended = {holding.gang.name: holding for holding in soon if state.runs.expected_s(holding.gang) is not None}
    bulk.release_all(free, [grant for holding in ended.values() for grant in holding.placement.grants])
    # The engine alone knows nothing of local disks, spreads and roles that keep apart.
    staying = (holding for holding in state.held if holding.gang.name not in ended)
    answer = separate_roles.place(state.search.on(free), state.asked(entry.gang, entry.key, gone=ended), staying)
    return answer if isinstance(answer, placements.Placement) else None
