"""Which resumable jobs a waiting job may preempt because they have much longer to run.

No order of the queue helps a short job while long ones occupy the nodes. So, as its last kind of preemption, a job that
has never been evicted may preempt resumable jobs of its priority or below that have had their undisturbed time, and
that belong to its tenant or borrow. The victims then count as evicted, so they cannot do the same in turn.
They keep their positions in the queue, like any victim.
"""

import math
from dataclasses import dataclass, field
from functools import cached_property

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import deadlines, gang_allocations, queues, scheduling_histories
from scheduler.core.gang.preemption import covered_gangs, kueue_policies
from scheduler.core.gang.queries import added_nodes, gang_times, resumable_gangs
from scheduler.core.model import gangs

MIN_RUN_TIME_RATIO = 3
"""How many times the waiting job's run time a victim must have left.

That run time is rounded up to a power of two, so that equal gangs share one search. The true factor is thus between
three and six.
"""

UNDISTURBED_S = 3600.0
"""How long a job runs after its first start before it is a victim, so that a restart costs it little of its time.

The time doubles with each eviction. A job that saves only periodically therefore reaches its checkpoints in the end,
however far apart they are.
"""

MAX_SIZE_RATIO = 8
"""Up to how many times the waiting job's GPUs `UNDISTURBED_S` holds, as for one usual node against one GPU.

Beyond that, the time grows in proportion to the victim's size, as does the work that its restart loses.
"""


@dataclass(eq=False)
class LongerJobs:
    """Finds the running jobs that shorter waiting ones may preempt.

    Answers are cached, and hold until the state changes.
    """

    state: state_views.StateView
    _longest_s: dict[str, float] = field(default_factory=dict)

    def is_preemptible_by_shorter_gang(
        self, gang: gangs.Gang, victim: gang_allocations.PlacedGang, at: float = -math.inf
    ) -> bool:
        """Return whether a waiting gang may preempt a much longer job now, or `at` a later time if nothing changes."""
        state = self.state
        if not victim.resumable or (entry := state.queue.waiting.get(gang.name)) is None:
            return False
        if not (
            may_preempt_longer_jobs(state, entry)
            and resumable_gangs.may_evict_without_higher_priority(state, victim.gang, entry.gang)
        ):
            return False
        if max(at, state.now) < _protected_until(state, victim, entry.gang.gpus):
            return False
        if (
            self._remaining_s_if_restartable(victim, max(at, state.now))
            < MIN_RUN_TIME_RATIO * entry.request_group.lasts_s
        ):
            return False
        return self._quota_assignments.is_own_or_borrowing_job(
            gang.tenant, victim.gang
        ) and not _awaits_autoscaled_nodes(state, entry)

    def may_have_victims_for(self, entry: queues.QueueEntry) -> bool:
        """Return False only if no gang with this request and run time may preempt any of the longer jobs."""
        if not (entry.request_group.lasts_s and self._restartable_jobs_longest_first):
            return False
        if (tenant := entry.gang.tenant) not in self._longest_s:
            open_to_it = (
                left_s
                for left_s, gang in self._restartable_jobs_longest_first
                if self._quota_assignments.is_own_or_borrowing_job(tenant, gang)
            )
            self._longest_s[tenant] = next(open_to_it, 0.0)
        return self._longest_s[tenant] >= MIN_RUN_TIME_RATIO * entry.request_group.lasts_s

    @cached_property
    def _restartable_jobs_longest_first(self) -> list[tuple[float, gangs.Gang]]:
        """The jobs that may be restarted now, as pairs of remaining run time and gang, the longest first."""
        every = (self.state.placed_gangs[name] for name in self.state.placed_gangs.resumable)
        able = (
            (left_s, each.gang) for each in every if (left_s := self._remaining_s_if_restartable(each, self.state.now))
        )
        return sorted(able, key=lambda each: -each[0])

    def _remaining_s_if_restartable(self, victim: gang_allocations.PlacedGang, at: float) -> float:
        """Return a job's expected remaining run time at some time, or 0 if it may not be restarted then."""
        state = self.state
        if at < victim.started_at + UNDISTURBED_S or not resumable_gangs.may_evict_and_restart_now(state, victim):
            return 0.0
        return gang_times.estimate_remaining_run_time_s(state, victim.gang, victim.elapsed_run_time_s(at))

    @cached_property
    def _quota_assignments(self) -> covered_gangs.CoveredGangs:
        return covered_gangs.CoveredGangs.from_state(self.state)


def may_preempt_longer_jobs(state: state_views.StateView, entry: queues.QueueEntry) -> bool:
    """Return whether a waiting gang may preempt longer jobs: it is a job with an expected end, and was never evicted."""
    gang = entry.gang
    has_end = 0 < entry.request_group.lasts_s < deadlines.SERVICE_RUN_TIME_S and not (gang.serves or gang.resident)
    return has_end and gang.preempts and not (gang.keeps_order or state.gang_history.history_of(gang.name).evictions)


def longer_jobs_with_preemptible_times(state: state_views.StateView, gang: gangs.Gang) -> dict[str, float]:
    """Return the longer jobs that a waiting gang may preempt now or later, each with the time from which it may."""
    entry, longer = state.queue.waiting.get(gang.name), LongerJobs(state)
    if entry is None or not may_preempt_longer_jobs(state, entry):
        return {}
    gpus = entry.gang.gpus
    times = {
        name: max(state.now, _protected_until(state, state.placed_gangs[name], gpus))
        for name in state.placed_gangs.resumable
    }
    allowed = (name for name in times if kueue_policies.allows_preemption(gang, state.placed_gangs[name].gang))
    return {
        name: times[name]
        for name in allowed
        if longer.is_preemptible_by_shorter_gang(gang, state.placed_gangs[name], times[name])
    }


def _protected_until(state: state_views.StateView, job: gang_allocations.PlacedGang, preemptor_gpus: int) -> float:
    """Return from when a gang of so many GPUs may preempt a longer job. An elastic job counts at its minimum size."""
    least = job.gang.gpus * job.gang.min_pods_to_start / job.gang.size
    doublings = min(state.gang_history.history_of(job.gang.name).evictions, scheduling_histories.MAX_DOUBLINGS)
    return job.started_at + UNDISTURBED_S * max(
        float(1 << doublings), least / (MAX_SIZE_RATIO * max(1, preemptor_gpus))
    )


def _awaits_autoscaled_nodes(state: state_views.StateView, entry: queues.QueueEntry) -> bool:
    """Return whether an autoscaler may add nodes for a gang. Its victims would only request the same nodes."""
    return (
        state.node_supply.autoscaled
        and state.ledger.has_quota_for(entry.gang)
        and added_nodes.should_wait_for_new_nodes(state, entry.gang)
    )


def next_review_time(state: state_views.StateView) -> float:
    """Return the first time at which a longer job may become preemptible although nothing has happened, or infinity."""
    if not (state.config.preempt and state.placed_gangs.resumable and state.config.mode_rules.by_deadline):
        return math.inf
    groups = [each for each in state.queue.request_groups.values() if 0 < each.lasts_s < deadlines.SERVICE_RUN_TIME_S]
    needs_s = [float(MIN_RUN_TIME_RATIO * lasts_s) for lasts_s in {each.lasts_s for each in groups}]
    sizes = {first.gang.gpus for each in groups if (first := each.first_entry())}
    running = (state.placed_gangs[name] for name in state.placed_gangs.resumable) if needs_s else ()
    return min((_next_preemptibility_change_time(state, each, needs_s, sizes) for each in running), default=math.inf)


def _next_preemptibility_change_time(
    state: state_views.StateView,
    job: gang_allocations.PlacedGang,
    required_remaining_times_s: list[float],
    waiting_gpu_counts: set[int],
) -> float:
    """Return when a job's undisturbed time ends for one of `waiting_gpu_counts`, or its remaining time next grows.

    It grows whenever the job outlasts one of the runs that predict it, and after the last of them it equals the time
    that the job has run; see `RunTimes.estimate_total_run_time_s`. A second is added against rounding errors.
    """
    ends = [_protected_until(state, job, gpus) for gpus in waiting_gpu_counts]
    next_end = min((each for each in ends if each > state.now), default=math.inf)
    if all(each > state.now for each in ends):
        return next_end
    ran_s = job.elapsed_run_time_s(state.now)
    steps_s = [
        each for each in state.run_time_history.sorted_run_times_of_similar_gangs(job.gang) or () if each > ran_s
    ] or required_remaining_times_s
    later_s = (each for each in (*steps_s, gang_times.run_time_considered_endless_s(job.gang)) if each > ran_s)
    return min(next_end, job.started_at + min(later_s, default=math.inf) + 1)
