"""Which gangs are resumable, and when a job may be restarted for the sake of another gang."""

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model import gangs


def is_resumable(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a job may be evicted to resume later: it or its tenant has opted in, and it can restart."""
    declared = gang.resumable
    if declared is None:
        declared = bool(state.config.tenants) and state.ledger.tree[gang.tenant].resumable
    return declared and state.config.evicts_resumable and is_restartable_job(gang)


def is_restartable_job(gang: gangs.Gang) -> bool:
    """Return whether a gang is an unprotected job that survives an eviction. The stages of a workload cannot restart singly."""
    if not (gang.survives_eviction and gang.preemptible) or gang.serves or gang.resident:
        return False
    return not (gang.parents or any(role.followers for role in gang.roles))


def is_evictable_by_equal_priority(state: state_views.StateView, name: str) -> bool:
    """Return whether a running job is resumable or a backfiller, so that gangs of its own priority may restart it."""
    return name in state.placed_gangs.resumable or (
        name in state.gang_history.reservation_owners_by_backfiller and name in state.placed_gangs
    )


def is_known_to_survive_eviction(state: state_views.StateView, name: str) -> bool:
    """Return whether a gang's job is known to outlive an eviction; see `events.RestartChecked`."""
    return not state.config.awaits_pods or state.gang_history.history_of(name).restarts_on is not None


def may_evict_and_restart_now(state: state_views.StateView, placed: gang_allocations.PlacedGang) -> bool:
    """Return whether a running job would outlive an eviction, and nothing protects it now."""
    name = placed.gang.name
    return (
        placed.may_be_moved
        and name not in state.gang_history.violated_budget_counts
        and is_known_to_survive_eviction(state, name)
    )


def earliest_move_time(state: state_views.StateView, placed: gang_allocations.PlacedGang) -> float:
    """Return from when a gang may be moved: once its current run is as long as all its time before.

    Its age then doubles from one move to the next, without a count that a new leader would have to know.
    """
    start = placed.started_at
    return start + max(
        state.config.move_after_s, start - state.gang_history.first_submission_time(placed.gang.name, start)
    )


def may_evict_without_higher_priority(state: state_views.StateView, gang: gangs.Gang, preemptor: gangs.Gang) -> bool:
    """Return whether priorities, budgets and the queue mode let `preemptor` evict `gang`, even at equal priority."""
    return (
        not state.config.mode_rules.head_restricts_later_gangs
        and gang.priority_as_victim <= preemptor.priority
        and gang.name not in state.gang_history.disruption_budgets_by_gang
    )
