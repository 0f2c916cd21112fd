"""Gives notice of planned evictions to the gangs that request it, and withdraws it when its reason is gone.

A hard time limit or a reservation is known in advance, so its notice begins early and delays nothing. A preemption or
move is postponed instead. Nothing of it is final: each scheduling pass decides it again, and prefers the same victims.

Tools such as Airflow delete a pod that has waited for some minutes, and create another. So a notice stays for a while
after its preemptor is gone. The victim has it all that time, and the retry only waits for the rest.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.core.gang import effects, events, machine_state
from scheduler.core.gang.parts import holdings, queues, reserved_capacity
from scheduler.core.gang.parts.eviction_notices import Notice, Postponed
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.preemption import candidates, prospects
from scheduler.core.gang.queries import demands, gang_times, longer_jobs, placing
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import bulk, snapshots

GROWTH_S = 30.0
"""A growing gang that has not repeated its request for this long no longer needs its victims."""

RESTORED_S = 60.0
"""How long a new leader keeps a notice while it takes in the queue, which may have the preemptor."""

PERIODS_FOR_RETRY = 2
"""A notice whose preemptor is gone is withdrawn so many notice periods after it began.

That bounds the work that a victim loses if it has saved once, when the notice appeared. A later preemptor gives a new one.
"""

MOST_PERIODS = 2
"""A preemptor waits for at most so many of the longest notice periods.

A victim that replaces another during the first one thus has its whole period, but a tenant cannot keep an owner waiting
by protecting its gangs in turn.
"""

KNOWN_IN_ADVANCE = effects.Eviction.TIME_LIMIT, effects.Eviction.RESERVED


def postpone(
    state: machine_state.MachineState,
    gang: gangs.Gang,
    reason: effects.Eviction,
    victims: Sequence[victim_search.Running],
    grants: Sequence[snapshots.Grant],
) -> bool:
    """Give notice to the victims of a waiting or growing gang, and return whether their eviction has to wait.

    Victims without a notice period wait with the others, so that nobody loses work to a preemption that is cancelled.
    """
    notices, now, since = state.notices, state.now, _waits_since(state, gang)
    waits, context = False, state.eviction_context(now, gang)
    for holding in (state.held[each.gang.name] for each in victims):
        if not (period_s := _period_s(state, holding)) or holding.ran_s(now) <= 0:
            continue
        given = notices.given.get(holding.gang.name)
        began, until = (given.since, given.until) if given else (now, math.inf)
        until = min(until, began + period_s, since + MOST_PERIODS * state.config.max_notice_s)
        why = (
            reason
            if reason is effects.Eviction.MOVED
            else _preempted_as(holding, context.reason_for(holding.gang, gang, reason))
        )
        notice = notices.given[holding.gang.name] = Notice(why, began, until, effects.Claimant.of(gang))
        notices.restored.pop(holding.gang.name, None)
        waits |= not notice.is_over(holding.saved_at, now)
    if not waits and (stale := _idle_victims_with_stale_readings(state, (each.gang.name for each in victims))):
        notices.unconfirmed.update(stale)
        waits = True
    notices.growing.pop(gang.name, None)
    if waits:
        by_preemptor = notices.growing if gang.name in state.held else notices.postponed
        by_preemptor[gang.name] = Postponed(since, now, tuple(victims), tuple(grants))
        _reserve_idle(state, gang, victims, grants)
    return waits


def _idle_victims_with_stale_readings(state: machine_state.MachineState, victims: Iterable[str]) -> list[str]:
    """Return the idle victims that may have resumed work since the activity of their GPUs was last measured."""
    idle = [each for name in victims if (each := state.held[name]).past_idle_limit and not each.ending]
    return [each.gang.name for each in idle if each.activity_fresh_until < state.now and state.notices.gets_readings]


def _preempted_as(holding: holdings.Holding, reason: effects.Eviction) -> effects.Eviction:
    """Return the idle or soft time limit as the reason for eviction if the gang is past one, and otherwise `reason`."""
    if holding.past_idle_limit:
        return effects.Eviction.IDLE
    return effects.Eviction.SOFT_LIMIT if holding.past_soft_or_idle_limit else reason


def share_victims(state: machine_state.MachineState, entry: queues.Waiting) -> bool:
    """Let a gang wait without victims of its own if it fits in what postponed preemptions leave; return whether it does."""
    notices = state.notices
    if not notices.postponed:
        return False
    victims = [each for name, each in notices.victims().items() if name in state.held]
    if not all(set(each.grants) <= set(state.held[each.gang.name].placement.grants) for each in victims):
        return False  # A victim has moved during this pass.
    trial = Trial(state, victims, frozenset(state.foreign.ending))
    ledger, free = trial.view.ledger.trial(), trial.view.capacity.open_to(entry.gang)
    for name in notices.postponed:
        ledger.charge(state.queue.waiting[name].gang, +1)
    taken = [grant for each in notices.postponed.values() for grant in each.grants]
    if not (ledger.allows(entry.gang) and bulk.are_free(free, taken)):
        return False
    answer = placing.place(
        replace(trial, taken=taken).view, demands.of_waiting(entry), placing.request_of_waiting(state, entry)
    )
    if isinstance(answer, placements.Placement):
        notices.postponed[entry.gang.name] = Postponed(_waits_since(state, entry.gang), state.now, (), answer.grants)
    return isinstance(answer, placements.Placement)


def may_block_preemptors(state: machine_state.MachineState) -> bool:
    """Return whether a queued gang could need another notice once the postponed preemptions have happened."""
    notices = state.notices
    if not notices.postponed:
        return False
    further = {each.gang.name for each in state.held if _period_s(state, each)} - notices.victims().keys()
    waiting = (each for name, each in state.queue.waiting.items() if name not in notices.postponed)
    distinct = {(each.equals, longer_jobs.may_displace(state, each)): each for each in waiting if each.gang.preempts}
    preemptors = list(distinct.values())
    if state.ledger.tree.has_tenant_objects:
        found = prospects.of(state.ledger, state.held, state.now, state.records.claimed_share)
        longer = longer_jobs.LongerJobs(state)
        preemptors = [each for each in preemptors if found.may_have_victims(each.gang) or longer.may_yield_to(each)]
    return bool(further) and any(
        candidate.gang.name in further
        for gang in (each.gang for each in preemptors)
        for _, able in candidates.victim_sets(gang, state.eviction_context(state.now, gang), shrink=state.config.shrink)
        for candidate in able
    )


def postpone_next(state: machine_state.MachineState, without_notice: Sequence[effects.Effect]) -> None:
    """Give notice for the preemptions that can only follow the postponed ones, so that the periods do not add up.

    `without_notice` is what the machine would decide now if there were no notice periods.
    """
    notices, context = state.notices, state.eviction_context(state.now)
    chosen = defaultdict[str, dict[str, effects.Eviction]](dict)
    taken = set(notices.victims())
    for effect in without_notice:
        match effect:
            case effects.Evict(gang, by=by, reason=reason) | effects.Refill(gang, by=by, shrunk=reason):
                if by and reason and gang.name in state.held and gang.name not in taken:
                    taken.add(gang.name)
                    chosen[by.gang][gang.name] = reason
    for name, reasons in chosen.items():
        if name in state.queue.waiting and name not in notices.postponed:
            gang, victims = state.queue.waiting[name].gang, [context.running(state.held[each].gang) for each in reasons]
            for victim in victims:
                postpone(state, gang, reasons[victim.gang.name], [victim], ())
            # It waits for the other preemptors even if its own victims are ready.
            notices.postponed[name] = Postponed(_waits_since(state, gang), state.now, tuple(victims), ())
            if name not in notices.earlier:
                report_again(state, name)


def _waits_since(state: machine_state.MachineState, gang: gangs.Gang) -> float:
    """Return since when a gang's preemption has been waiting for notice periods, or the current time if it has not."""
    earlier = state.notices.earlier.get(gang.name) or state.notices.growing.get(gang.name)
    return earlier.since if earlier else state.now


def _period_s(state: machine_state.MachineState, holding: holdings.Holding) -> float:
    """Return the notice period of a placed gang: 0 if its pods have not started, or are terminating."""
    return 0.0 if holding.ending or holding.expires < math.inf else gang_times.notice_s(state, holding.gang)


def _reserve_idle(
    state: machine_state.MachineState,
    gang: gangs.Gang,
    victims: Sequence[victim_search.Running],
    grants: Sequence[snapshots.Grant],
) -> None:
    """Reserve the nodes on which a preemptor needs free capacity in addition to that of its victims.

    Its other nodes are not reserved, so that further gangs may preempt there.
    """
    lacking = Counter[int]()
    for grant in grants:
        lacking[grant.node] += grant.gpu_milli or 1
    for grant in (grant for each in victims for grant in each.grants):
        lacking[grant.node] -= grant.gpu_milli or 1
    if nodes := frozenset(state.scoring.topology.nodes[row].name for row in +lacking):
        state.reservations.add(Reservation(Purpose.NOTICE, gang, reserved_capacity.ahead_of_equals(gang), nodes))


def reopen(state: machine_state.MachineState) -> None:
    """Set the postponed preemptions aside before a scheduling pass, which renews those that are still needed."""
    notices = state.notices
    notices.pass_at = math.inf
    if notices.postponed:
        notices.earlier, notices.postponed = notices.earlier | notices.postponed, {}
        if state.reservations.of(Purpose.NOTICE):
            state.reservations.reset(Purpose.NOTICE)
            state.queue.unblock(state.snapshot.free_gpus)


def restore(state: machine_state.MachineState, event: events.NoticeRestored, now: float) -> None:
    """Continue a notice of eviction that an earlier leader gave to a running gang."""
    if event.name not in state.held or not (period_s := _period_s(state, state.held[event.name])):
        return
    notices, since = state.notices, now - event.ago_s
    notices.given[event.name] = Notice(event.reason, since, since + period_s)
    periods = 0 if event.reason in KNOWN_IN_ADVANCE else PERIODS_FOR_RETRY  # Its preemptor may be gone.
    notices.restored[event.name] = max(now + RESTORED_S, since + periods * period_s)
    if notices.postponed:
        notices.pass_at = now


def restore_eviction(state: machine_state.MachineState) -> None:
    """Let any gang start on the devices of terminating pods for a while, since an earlier leader has evicted them."""
    state.notices.takes_ending_until = state.now + RESTORED_S


def after_event(state: machine_state.MachineState) -> None:
    """Give the notices that are due, withdraw those without a reason, emit the changes, and set the timers."""
    notices, now = state.notices, state.now
    if notices.check_at <= now:
        notices.check_at = math.inf
        notices.unchecked.update(each.gang.name for each in state.held if each.gang.notice_s)
    if not (notices.given or notices.unchecked or notices.postponed or notices.earlier or notices.growing):
        return
    for name in notices.postponed.keys() - state.queue.waiting.keys():
        del notices.postponed[name]
        state.reservations.remove(Purpose.NOTICE, name)
        notices.pass_at = now  # Others may have counted on its victims, or want its nodes.
    victims = set(notices.victims())
    for name, each in list(notices.growing.items()):
        if name in state.held and now < each.decided_at + GROWTH_S:
            victims.update(victim.gang.name for victim in each.victims)
            notices.check_at = min(notices.check_at, each.decided_at + GROWTH_S)
        else:
            del notices.growing[name]
    for name in sorted(notices.earlier.keys() - notices.postponed.keys()):
        report_again(state, name)
    for name in sorted(notices.unchecked.union(notices.given)):
        if name in state.held:
            _update(state, state.held[name], name in victims)
        else:
            notices.forget(name)
    notices.unchecked.clear()
    notices.earlier.clear()


def report_again(state: machine_state.MachineState, name: str) -> None:
    """Emit a queued gang's wait reason even if it is unchanged, because it begins or ceases to wait for a notice."""
    if (entry := state.queue.waiting.get(name)) is not None:
        entry.reported_reason, entry.furthest = None, -1
        state.report_why(name)


def _update(state: machine_state.MachineState, holding: holdings.Holding, is_victim: bool) -> None:
    """Give, keep or withdraw one running gang's notice of eviction, emit any change, and set the next timer."""
    notices, name, now = state.notices, holding.gang.name, state.now
    given, notice = notices.given.pop(name, None), _scheduled(state, holding)
    if notice and notice.since > now:
        notices.check_at, notice = min(notices.check_at, notice.since), None
    elif notice:
        notice = replace(notice, since=given.since if given else now)
    if given and is_victim and not (notice and notice.until <= given.until):
        notice = given
        notices.pass_at = min(notices.pass_at, given.until if given.until > now else math.inf)
    elif given and not notice and (stays_until := _stays_until(state, holding, given)) > now:
        # Its end may have been brought forward for the preemptor that is gone.
        notice = replace(given, until=given.since + _period_s(state, holding)) if given.by else given
        notices.check_at = min(notices.check_at, stays_until)
    before = None if state.outbox.has_shrunk(name) else notices.announced.get(name)  # A shrink fulfils its notice.
    if notice is None:
        notices.forget(name)
        if before:
            state.outbox.emit(effects.NoticeWithdrawn(holding.gang, state.outbox.because))
        return
    notices.given[name] = notices.announced[name] = notice
    if before is None or (before.reason, before.until) != (notice.reason, notice.until):
        left_s = max(0.0, notice.until - now)
        state.outbox.emit(effects.Notice(holding.gang, notice.reason, left_s, state.outbox.because, notice.by))


def _stays_until(state: machine_state.MachineState, holding: holdings.Holding, given: Notice) -> float:
    """Return when to withdraw a notice of eviction for which no preemptor is waiting."""
    if given.by and not state.knows(given.by.gang):
        return given.since + PERIODS_FOR_RETRY * _period_s(state, holding)
    return state.notices.restored.get(holding.gang.name, -math.inf)


def _scheduled(state: machine_state.MachineState, holding: holdings.Holding) -> Notice | None:
    """Return the notice of a gang's first eviction for its hard time limit or a reservation, which may not be due yet."""
    if not (period_s := gang_times.notice_s(state, holding.gang)):
        return None
    limits = gang_times.limits(state, holding.gang)
    at, reason = holding.started_at + limits.limit_s, effects.Eviction.TIME_LIMIT
    for each in state.reservations.of(Purpose.CALENDAR).values():
        starts = max(each.needed_at, holding.started_at + limits.min_runtime_s)
        excluded = starts < min(at, each.until) and each.owner.tenant not in state.lineage(holding.gang.tenant)
        if excluded and not each.nodes.isdisjoint(state.capacity.nodes_of(holding.placement.grants)):
            at, reason = starts, effects.Eviction.RESERVED
    return Notice(reason, at - period_s, at) if at < math.inf else None
