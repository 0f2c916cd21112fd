"""Decides whether a gang that fits now should wait for a placement on which it runs faster.

A gang waits only if expected run times show that the faster placement becomes free before the slow one would have cost
as much time. For faster hardware, the time already waited counts, since somebody has to use the slow machines. For a
placement that crosses network domains it does not, since every split gang wastes GPU time. The gang then counts as
running at least an hour for each GPU, since a smoke test has the name of the real run. Its starvation deadline ends
the wait. ADR 18 has the alternatives.
"""

import math
from dataclasses import dataclass

from scheduler.core.gang import machine_state
from scheduler.core.gang.parts import deadlines, queues
from scheduler.core.gang.queries import added_nodes, demands, gang_times, placing
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.core.placement import paces, placements
from scheduler.core.placement.evictions import victim_search

RECHECK_S = 600.0
"""How often a gang that waits for one model checks its prospect. A service that ends the prospect frees nothing."""


@dataclass(frozen=True, slots=True)
class FasterPlacementWait:
    """A gang's wait for a faster placement.

    The wait began at `since` and ends by `until`. `wanted_mb_s` is the predicted bandwidth of the awaited placement and
    `free_mb_s` that of the one available now. `assumed` means that the links were assumed, not discovered. `percent` is
    how much longer the gang would run now, if that is not only because of its links. `check_at` is when to look again.
    `for_nic` means that a single pod is waiting because its NIC would be on another socket.
    """

    since: float
    until: float
    wanted_mb_s: int
    free_mb_s: int
    assumed: bool = False
    percent: int = 0
    crosses: bool = False
    check_at: float = math.inf
    for_nic: bool = False

    @property
    def cause(self) -> Cause:
        """The cause that explains the wait to users."""
        wait_s = self.until - self.since
        if self.for_nic:
            return Cause.from_facts("CloserNic", wait_s=wait_s)
        if self.percent:
            return Cause.from_facts("FasterPlacement", wait_s=wait_s, percent=self.percent, crosses=self.crosses)
        if self.assumed:
            return Cause.from_facts(
                "FasterAssumedLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s
            )
        return Cause.from_facts("FasterLinks", wait_s=wait_s, wanted_mb_s=self.wanted_mb_s, free_mb_s=self.free_mb_s)


def find_wait_for_faster_placement(
    state: machine_state.MachineState, entry: queues.QueueEntry, placement: placements.Placement
) -> FasterPlacementWait | None:
    """Return the wait for a faster placement if it is worthwhile, or None if the gang should start on `placement` now."""
    config, gang = state.config, entry.gang
    is_exempt = gang.serves or not gang.communicates or (gang.gpus < 2 and not placement.grants[0].nic_mask)
    if is_exempt or not config.may_wait_for_faster_placement or added_nodes.uses_autoscaled_node_type(state, placement):
        return None
    free = paces.speed_factors_of_placement(placement, state.scoring, state.tiers)
    by_hardware, by_crossing = _estimate_slowdowns(state, gang, free, state.speed_on_best_placement(gang))
    if (
        max(by_hardware, by_crossing) <= 0
        or (expected_s := state.run_time_history.estimate_total_run_time_s(gang)) is None
    ):
        return None
    since, own_s = entry.since, state.run_time_history.run_time_for_queue_order_s(gang)
    deadline = deadlines.starvation_deadline(since, gang, own_s, config)
    for_hardware = since + by_hardware * expected_s
    until = min(
        deadline, max(for_hardware, since + by_crossing * deadlines.limits_on_being_overtaken(config).longest_s)
    )
    until = min(until, _wait_deadline_under_kueue(entry, max(by_hardware, by_crossing) * expected_s, state.now))
    horizon = min(
        until, max(for_hardware, state.now + by_crossing * max(own_s, deadlines.default_run_time_for_size_s(gang)))
    )
    if horizon <= state.now or (later := _predict_placement_at_time(state, entry, horizon)) is None:
        return None
    then = paces.speed_factors_of_placement(later, state.scoring, state.tiers)
    if max(_estimate_slowdowns(state, gang, free, then)) <= 0 or free.total_run_time_ratio(then) <= 1:
        return None
    assumed, crosses = placement.links_assumed or later.links_assumed, free.crossing > then.crossing
    percent = (
        max(1, round(100 * (free.total_run_time_ratio(then) - 1)))
        if crosses or not _has_much_less_bandwidth(state, free, then)
        else 0
    )
    wanted_mb_s, for_nic = later.bandwidth_mb_s, _has_much_slower_nic(state, free, then)
    return FasterPlacementWait(
        since, until, wanted_mb_s, placement.bandwidth_mb_s, assumed, percent, crosses, horizon, for_nic
    )


def _wait_deadline_under_kueue(entry: queues.QueueEntry, run_time_saved_s: float, now: float) -> float:
    """Return when a gang must stop waiting for a faster placement, because it holds Kueue's quota idle meanwhile.

    It waits at most the run time that it would save. A Workload with a timed admission does not wait at all, since
    Kueue's timeouts could end its job. The result is infinite for a gang outside Kueue.
    """
    if (admission := entry.gang.admitted_by) is None:
        return math.inf
    return entry.since if admission.is_timed else min(entry.declined_at, now) + run_time_saved_s


def _has_much_less_bandwidth(
    state: machine_state.MachineState, speed: paces.SpeedFactors, reference_speed: paces.SpeedFactors
) -> bool:
    """Return whether the bandwidth in `speed` is known, and below the configured percentage of the reference's."""
    return 0 < speed.mb_s * 100 < reference_speed.mb_s * state.config.least_bandwidth


def _has_much_slower_nic(
    state: machine_state.MachineState, speed: paces.SpeedFactors, reference_speed: paces.SpeedFactors
) -> bool:
    """Return whether the NIC throughput in `speed` is known, and below the configured share of the reference's."""
    return 0 < speed.nic_percent * 100 < reference_speed.nic_percent * state.config.least_bandwidth


def _estimate_slowdowns(
    state: machine_state.MachineState, gang: gangs.Gang, speed: paces.SpeedFactors, reference_speed: paces.SpeedFactors
) -> tuple[float, float]:
    """Return by which fractions a gang runs longer at `speed` than at `reference_speed`: by hardware, by crossings.

    Crossings are traffic between network domains. Small differences of bandwidth, and speeds from data sheets, are
    left out, since they are too uncertain to wait for.
    """
    links = (
        speed.run_time_ratio_from_bandwidth(reference_speed)
        if _has_much_less_bandwidth(state, speed, reference_speed)
        else 1.0
    )
    gpus = (
        speed.run_time_ratio_from_gpu_speed(reference_speed)
        if state.scoring.with_policy_of_gang(gang).policy.spec.run_time.sorted_gpu_speeds
        else 1.0
    )
    nics = (
        speed.run_time_ratio_from_nics(reference_speed) if _has_much_slower_nic(state, speed, reference_speed) else 1.0
    )
    return links * gpus * nics - 1, speed.run_time_ratio_from_spanning_domains(reference_speed) - 1


def _predict_placement_at_time(
    state: machine_state.MachineState, entry: queues.QueueEntry, time: float
) -> placements.Placement | None:
    """Return the placement that a waiting gang would get at `time`, after the gangs expected to finish by then are gone."""
    soon = (placed for placed in state.placed_gangs if gang_times.estimate_end_time(state, placed) <= time)
    ended = {
        placed.gang.name: placed
        for placed in soon
        if state.run_time_history.estimate_total_run_time_s(placed.gang) is not None
    }
    trial = TrialState(
        state, [victim_search.CandidateVictim(each.gang, each.placement.grants) for each in ended.values()]
    )
    request = placing.build_restricted_request(state, entry.gang, entry.key, evicted_gangs=ended)
    answer = placing.place_demand(trial.simulated_state, demands.build_for_waiting_gang(entry), request)
    return answer if isinstance(answer, placements.Placement) else None
