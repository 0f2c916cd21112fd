"""Which resumable gangs may be restarted, and which of them backfill on the nodes of a starving gang.

Nothing records that a gang backfills. It follows from start times and queue positions, so every leader finds the same.
"""

from scheduler.gang import state_views
from scheduler.gang.parts import holdings, queues
from scheduler.gang.parts.reserved_capacity import Purpose
from scheduler.gang.preemption import covered_gangs
from scheduler.gang.queries import gang_times
from scheduler.model import gangs


def is_resumable(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a job has opted in, itself or through its tenant. The stages of one workload cannot restart singly."""
    declared = gang.resumable
    if declared is None:
        declared = bool(state.config.tenants) and state.ledger.tree[gang.tenant].resumable
    if not (declared and state.config.evicts_resumable and gang.movable and gang.preemptible):
        return False
    return not (gang.serves or gang.resident or gang.parents or any(role.followers for role in gang.roles))


def survives_restart(state: state_views.StateView, name: str) -> bool:
    """Return whether a gang's job is known to outlive an eviction; see `events.RestartChecked`."""
    return not state.config.awaits_pods or state.records.of(name).restarts_on is not None


def may_restart(state: state_views.StateView, holding: holdings.Holding) -> bool:
    """Return whether a running gang is resumable, and nothing protects it now."""
    name = holding.gang.name
    is_able = holding.resumable and holding.may_move and name not in state.records.broken_budgets
    return is_able and survives_restart(state, name)


def movable_at(state: state_views.StateView, holding: holdings.Holding) -> float:
    """Return from when a gang may be moved: once its current run is as long as all its time before.

    Its age then doubles from one move to the next, without a count that a new leader would have to know.
    """
    start = holding.started_at
    return start + max(state.config.move_after_s, start - state.records.submitted(holding.gang.name, start))


def hosts(state: state_views.StateView, entry: queues.Waiting) -> list[str]:
    """Return the starving gangs on whose nodes a waiting resumable gang may start, since they could evict it."""
    gang = entry.gang
    if entry.absent or not survives_restart(state, gang.name) or gang_times.limits(state, gang).min_runtime_s:
        return []
    owners = filter(None, map(state.queue.waiting.get, state.reservations.of(Purpose.STARVING)))
    able = (each.gang for each in owners if _yields(state, gang, entry.number, each))
    return [each.name for each in able if _leaves_cover(state, gang, each)]


def backfillers(state: state_views.StateView, name: str) -> frozenset[str]:
    """Return the resumable gangs that have started on a waiting gang's nodes since its reservation began."""
    entry = state.queue.waiting.get(name) if state.held.resumable else None
    if entry is None or entry.first_deadline > state.now:
        return frozenset()
    drain, reserved = state.drains.begun(entry.number), state.reservations.of(Purpose.STARVING).get(name)
    nodes = drain.nodes if drain else reserved.nodes if reserved else None
    row, cover = state.scoring.topology.row, covered_gangs.CoveredGangs(state.held, state.ledger, state.records.hidden)
    rows = {row.get(node) for node in nodes or row}

    def backfills(holding: holdings.Holding) -> bool:
        gang = holding.gang
        by_drain = state.config.rules.by_deadline and gang.priority == entry.gang.priority
        since = (drain.since if drain else None) if by_drain else entry.first_deadline
        # Round, because a new leader reads both times from text.
        if since is None or round(holding.started_at - since, 3) < 0 or rows.isdisjoint(holding.placement.nodes):
            return False
        if state.ledger.quotas and gang.tenant != entry.gang.tenant and cover.pods(gang):
            return False
        return may_restart(state, holding) and _yields(state, gang, holding.number, entry)

    return frozenset(name for name in state.held.resumable if backfills(state.held[name]))


def _yields(state: state_views.StateView, gang: gangs.Gang, number: int, owner: queues.Waiting) -> bool:
    """Return whether a gang would give way to a starving one. Evictions keep this order, so no two gangs take turns."""
    if state.config.rules.head_blocks or owner.gang.keeps_order or not owner.gang.preempts:
        return False
    if gang.name in state.records.covers or gang.name in state.records.claimed_share:
        return False
    own, theirs = (round(state.deadline(each, state.now)[0], 3) for each in (gang, owner.gang))
    return (-gang.victim_priority, own, number) > (-owner.gang.priority, theirs, owner.number)


def _leaves_cover(state: state_views.StateView, gang: gangs.Gang, owner: gangs.Gang) -> bool:
    """Return whether a gang can backfill without taking the starving gang's cover, or being evicted despite its own."""
    ledger = state.ledger
    if gang.tenant != owner.tenant:
        return not (ledger.entitled(gang) or ledger.entitled(owner))
    if not ledger.entitled(owner):
        return True
    trial = ledger.trial()
    trial.charge(gang, +1)
    return trial.entitled(owner)
