"""Which gangs are resumable, and when a job may be restarted for the sake of another gang."""

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs


def is_resumable(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a job has opted in, itself or through its tenant."""
    declared = gang.resumable
    if declared is None:
        declared = bool(state.config.tenants) and state.ledger.tree[gang.tenant].resumable
    return declared and state.config.evicts_resumable and is_restartable_job(gang)


def is_restartable_job(gang: gangs.Gang) -> bool:
    """Return whether a gang is an unprotected job whose pods are recreated. The stages of a workload cannot restart singly."""
    if not (gang.movable and gang.preemptible) or gang.serves or gang.resident:
        return False
    return not (gang.parents or any(role.followers for role in gang.roles))


def restarts_for_equals(state: state_views.StateView, name: str) -> bool:
    """Return whether a running job is resumable or a backfiller, so that gangs of its own priority may restart it."""
    return name in state.held.resumable or (name in state.records.hosts and name in state.held)


def survives_restart(state: state_views.StateView, name: str) -> bool:
    """Return whether a gang's job is known to outlive an eviction; see `events.RestartChecked`."""
    return not state.config.awaits_pods or state.records.of(name).restarts_on is not None


def may_restart(state: state_views.StateView, holding: holdings.Holding) -> bool:
    """Return whether a running job would outlive an eviction, and nothing protects it now."""
    name = holding.gang.name
    return holding.may_move and name not in state.records.broken_budgets and survives_restart(state, name)


def movable_at(state: state_views.StateView, holding: holdings.Holding) -> float:
    """Return from when a gang may be moved: once its current run is as long as all its time before.

    Its age then doubles from one move to the next, without a count that a new leader would have to know.
    """
    start = holding.started_at
    return start + max(state.config.move_after_s, start - state.records.submitted(holding.gang.name, start))


def gives_way(state: state_views.StateView, gang: gangs.Gang, owner: gangs.Gang) -> bool:
    """Return whether priorities, budgets and the queue mode let `preemptor` evict `gang`, even at equal priority."""
    if state.config.rules.head_blocks or owner.keeps_order or not owner.preempts:
        return False
    return gang.victim_priority <= owner.priority and gang.name not in state.records.covers
