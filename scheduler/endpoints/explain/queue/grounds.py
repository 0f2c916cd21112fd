"""Says why a gang has its position in the queue, and where its assumed run time comes from."""

import math
from collections.abc import Callable, Iterator

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import deadlines, queues, run_times, sweeps
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import gang_times, queue_positions
from scheduler.core.gang.queue_config import Overtaking
from scheduler.core.model import gangs, names, reasons
from scheduler.endpoints.explain import answer_types

OVERTAKING = {
    Overtaking.NONE: "no gang may overtake one that is waiting for capacity, or an earlier gang of its own tenant",
    Overtaking.ANY: "a gang that fits may start before gangs ahead of it that do not fit",
    Overtaking.UNLESS_HEAD_DELAYED: "a gang that fits may start early if that does not delay the first gang in the queue",
    Overtaking.UNLESS_ANY_DELAYED: "a gang that fits may start early if that delays no gang ahead of it",
}

DECLARE = f"you can declare the run time with the annotation {names.EXPECTED_S}"


def run_time(state: state_views.StateView, gang: gangs.Gang, ran_s: float = 0.0) -> answer_types.RunTime:
    """Return the total run time that the scheduler assumes for a gang which has run for `ran_s`."""
    total_s = ran_s + gang_times.estimate_remaining_run_time_s(state, gang, ran_s)
    if total_s == math.inf:
        why = (
            "it has been running for too long to estimate its end"
            if gang_times.run_time_considered_endless_s(gang)
            else "it runs until it is stopped"
        )
        return answer_types.RunTime(seconds=None, source="NoEnd", text=f"no end is expected: {why}")
    if round(total_s, 3) >= gang_times.effective_time_limits(state, gang).limit_s:
        return answer_types.RunTime(
            round(total_s), "TimeLimit", f"{run_times.format_duration(total_s)}, its time limit"
        )
    source, why = _source(state.run_time_history, gang, ran_s)
    return answer_types.RunTime(round(total_s), source, f"{run_times.format_duration(total_s)}, {why}")


def _source(history: run_times.RunTimes, gang: gangs.Gang, ran_s: float) -> tuple[answer_types.RunTimeSource, str]:
    runs, kind = history.sorted_run_times_of_similar_gangs(gang), history.category_used_for_estimate(gang)
    if runs is None:
        return "Guess", f"a guess, because no earlier runs are known; {DECLARE}"
    if runs[-1] <= ran_s:
        return (
            "Guess",
            f"a guess, because it has already run longer than the expected {run_times.format_duration(runs[-1])}",
        )
    if kind is None:
        return "Declared", "as declared by the workload"
    median = f"the median of {reasons.format_count(sum(each > ran_s for each in runs), 'recent run')}"
    if kind.template:
        size = "" if kind.size == run_times.ANY else " and the same size"
        declared = (
            f", which is longer than the declared {run_times.format_duration(gang.expected_s)}"
            if gang.expected_s
            else ""
        )
        return "History", f"{median} with a similar name{size}{declared}"
    size = "" if kind.size == run_times.ANY else " of similar size"
    return "Guess", f"a guess: {median}{size} in {'its tenant' if kind.tenant else 'the cluster'}; {DECLARE}"


def position(state: state_views.StateView, key: str, now: float) -> Callable[[], answer_types.QueuePosition | None]:
    """Return a callable, safe to run in another thread, that explains a gang's position. None means that it has none."""
    entry = state.queue.find_deciding_entry(key)
    if entry is None:
        return lambda: None
    positions = queue_positions.compute_queue_positions(state, now)
    total = len(state.queue.waiting) - sum(1 for _ in state.queue.held_entries())
    has_quotas, is_covered = bool(state.ledger.quotas), state.ledger.is_entitled_to_nominal_quota(entry.gang)
    order = (
        "because of an earlier deadline, a larger size or reserved nodes"
        if state.config.mode_rules.by_deadline
        else "because of an earlier submission"
    )
    rules = [*_own_rules(state, entry, now), OVERTAKING[state.config.mode_rules.overtaking]]

    def explained() -> answer_types.QueuePosition:
        own = next(each for each in positions if each.name == entry.gang.name)
        quota = [_quota(own.borrows, is_covered)] if has_quotas else []
        return answer_types.QueuePosition(position=own.number, total=total, why=[*_ahead(own, order), *quota, *rules])

    return explained


def _ahead(own: queue_positions.QueuePosition, order: str) -> Iterator[str]:
    counts = {
        "because of a higher priority": own.higher,
        "because this gang has to borrow quota": own.owners,
        "because other tenants have borrowed less of their fair share": own.fairer,
        order: own.number - 1 - own.higher - own.owners - own.fairer,
    }
    return (
        f"{reasons.format_count(count, 'gang is', 'gangs are')} ahead {why}" for why, count in counts.items() if count
    )


def _quota(borrows: bool, is_covered: bool) -> str:
    if not borrows:
        return "it is within its tenant's quota, so it goes ahead of gangs of the same priority that have to borrow"
    when = "after the earlier gangs of its tenant have started, " if is_covered else ""
    return f"{when}it has to borrow quota, so it goes behind gangs of the same priority that are within their quota"


def _own_rules(state: state_views.StateView, entry: queues.QueueEntry, now: float) -> Iterator[str]:
    if entry.joint:
        yield "it shares this position with the other replicas of its unit, whose roles must start together"
    if (own := entry.gang.own_priority) is not None:
        yield f"an administrator has changed its priority from {own} to {entry.gang.priority}"
    if entry.priority_deadline < entry.deadline and entry.gang.priority > state.queue.lowest_priority():
        when = (
            f"in {run_times.format_duration(entry.priority_deadline - now)}" if entry.priority_deadline > now else "now"
        )
        yield f"it may start reserving nodes ahead of lower-priority gangs {when}"
    if entry.is_recovering:
        yield "it has lost a node while it was running, which puts it ahead of the other gangs of its priority"
    elif entry.is_at_front_of_priority:
        yield "Muster has started to reserve capacity for it, which puts it ahead of gangs with earlier deadlines"
    elif entry.is_large:
        yield "it needs at least half of the GPUs that it can use, which puts it ahead of smaller gangs"
    if entry.deadline < math.inf and not entry.is_recovering:
        span = run_times.format_duration(abs(entry.deadline - now))
        when = f"is in {span}" if entry.deadline > now else f"passed {span} ago"
        yield (
            "so that it does not wait forever, nodes may be reserved for it after its starvation deadline, which "
            f"{when}; the deadline is {_deadline_rule(state, entry)}"
        )
    if (reserved := state.reservations.with_purpose(Purpose.STARVING).get(entry.gang.name)) and reserved.nodes:
        yield f"{reasons.format_count(len(reserved.nodes), 'node is', 'nodes are')} reserved for it"


def _deadline_rule(state: state_views.StateView, entry: queues.QueueEntry) -> str:
    gang, config, bounds = entry.gang, state.config, deadlines.limits_on_being_overtaken(state.config)
    if not config.mode_rules.by_deadline:
        return f"{run_times.format_duration(config.patience_s)} after its submission"
    if gang.keeps_order:
        return "at its submission, because Kueue has already decided the order"
    delay_s = round(entry.deadline - state.gang_history.first_submission_time(gang.name, entry.since), 3)
    after, stored_s = (
        f"{run_times.format_duration(delay_s)} after its submission",
        state.gang_history.history_of(gang.name).lasts_s,
    )
    if delay_s >= bounds.longest_s:
        return f"{after}, which is the maximum"
    if (percent := state.deadline_delay_percent(gang)) < sweeps.USUAL_PERCENT:
        return (
            f"{after if delay_s else 'at its submission'}, because a large batch of other jobs was waiting at that time"
        )
    if percent > sweeps.USUAL_PERCENT:
        return f"{after}, which is later than usual because many jobs with the same name were waiting at that time"
    if state.run_time_history.run_time_for_queue_order_s(gang) if stored_s is None else stored_s:
        assumed = run_times.format_duration(delay_s / bounds.stretch)
        return f"{after}, which is {bounds.stretch:g} times the run time that was assumed at submission ({assumed})"
    return (
        f"{after}, as for every service"
        if gang.serves
        else f"{after}, based on its number of GPUs, because its run time was unknown"
    )
