"""Explains a wait for resumable jobs that will yield once their undisturbed time is over."""

from collections.abc import Iterator

from scheduler.common.apiserver import timestamps
from scheduler.controller.messages import eviction_advice, waits, wording
from scheduler.core.gang.queries import longer_jobs, placing
from scheduler.core.gang.queries.trials import TrialState
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause

wording.define(
    LongerJobsYield=lambda ends: (
        "it can preempt much longer resumable jobs, but only after they have run undisturbed for at least an hour: "
        + reasons.summarize_names([f"{name} at {timestamps.timestamp(at)}" for name, at in ends], eviction_advice.NAMED)
    )
)


@waits.when(eviction_advice.LACKS_CAPACITY | {reasons.Reason.QUOTA})
def undisturbed_time(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if a gang would fit without the jobs that yield to it after their undisturbed time."""
    machine = wait.machine
    if (
        not (machine.config.preempt and machine.placed_gangs.resumable)
        or wait.refusal.permanent
        or wait.refusal.is_capacity_free_soon
    ):
        return
    if wait.is_far_back or gang.name in machine.notices.postponed:
        return
    if not (times := longer_jobs.longer_jobs_with_preemptible_times(machine, gang)):
        return
    if later := sorted((at, name) for name, at in times.items() if at > machine.now):
        context = machine.build_eviction_context(machine.now)
        after = TrialState(
            machine, [context.build_candidate(machine.placed_gangs[name].gang) for name in times]
        ).simulated_state
        if after.ledger.has_quota_for(gang) and placing.fits_under_hard_constraints(
            after, after.capacity.free_capacity_for(gang), gang
        ):
            yield Cause.from_facts(
                "LongerJobsYield", ends=tuple((name, round(wait.epoch_s + at)) for at, name in later)
            )
