"""Which resumable gangs may be restarted, and which of them backfill on the nodes of a starving gang."""

import hashlib

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.preemption import covered_gangs
from scheduler.core.gang.queries import exclusions, gang_times
from scheduler.core.model import gangs
from scheduler.core.placement import placements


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
    able = (each.gang for each in owners if gives_way(state, gang, each.gang))
    return [each.name for each in able if not _would_lose_its_turn(state, each, gang)]


def _would_lose_its_turn(state: state_views.StateView, host: gangs.Gang, backfiller: gangs.Gang) -> bool:
    """Return whether a backfiller would use the quota of a starving gang, whose nodes then go to another tenant's owner.

    The starving gang could no longer evict it, and neither could that owner.
    """
    if backfiller.tenant != host.tenant or not state.ledger.entitled(host):
        return False
    nodes, owners = state.reservations.of(Purpose.STARVING)[host.name].nodes, state.reservations.of(Purpose.NOMINAL)
    if not any(each.owner.tenant != host.tenant and each.nodes & nodes for each in owners.values()):
        return False
    after = state.ledger.trial()
    after.charge(backfiller, +1)
    return not after.is_within_unused(host)


def hosts_at(state: state_views.StateView, entry: queues.Waiting, placement: placements.Placement) -> tuple[str, ...]:
    """Return the starving gangs whose nodes a resumable gang uses if it starts there, even if it is expected to end in time."""
    if not is_resumable(state, entry.gang):
        return ()
    nodes = state.capacity.nodes_of(placement.grants)
    against = exclusions.against(state, entry.gang, entry.key, lasts_s=0).of(Purpose.STARVING)
    return tuple(sorted(each.owner.name for each in against if not each.nodes.isdisjoint(nodes)))


def alias(name: str) -> str:
    """Return what stands for a gang on the pods of another namespace that backfill for it. An alias stays as it is."""
    return f"sha256-{hashlib.sha256(name.encode()).hexdigest()[:16]}" if "/" in name else name


def backfillers(state: state_views.StateView, name: str) -> frozenset[str]:
    """Return the resumable gangs that have started on a waiting gang's reserved nodes, and that it may evict now."""
    entry = state.queue.waiting.get(name) if state.held.resumable else None
    if entry is None:
        return frozenset()
    known_as = {name, alias(name)}  # A new leader has read the hosts from the pods.
    guests = (other for other, own in state.records.hosts.items() if not known_as.isdisjoint(own))
    there = (state.held[other] for other in guests if other in state.held)
    able = (each.gang for each in there if may_restart(state, each))
    willing = (gang for gang in able if gives_way(state, gang, entry.gang))
    return frozenset(gang.name for gang in willing if not _would_reclaim(state, gang, entry.gang))


def _would_reclaim(state: state_views.StateView, gang: gangs.Gang, owner: gangs.Gang) -> bool:
    """Return whether a quota has come to cover a backfiller, which would take its GPUs back from a borrowing `owner`."""
    if not (state.config.preempt and state.ledger.quotas and gang.preempts) or gang.tenant == owner.tenant:
        return False
    cover = covered_gangs.CoveredGangs(state.held, state.ledger, state.records.hidden)
    return bool(cover.pods(gang)) and not state.ledger.entitled(owner)


def gives_way(state: state_views.StateView, gang: gangs.Gang, owner: gangs.Gang) -> bool:
    """Return whether priorities, disruption budgets and the queue mode let `owner` evict a resumable gang."""
    if state.config.rules.head_blocks or owner.keeps_order or not owner.preempts:
        return False
    return gang.victim_priority <= owner.priority and gang.name not in state.records.covers
