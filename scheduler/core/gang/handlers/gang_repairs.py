"""Handles changes in a gang's pods: resizes running gangs, and replaces the pods and devices that they lose."""

import math
from dataclasses import replace

from scheduler.core.gang import effects, events, machine_state
from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.handlers import commits, gang_starts
from scheduler.core.gang.parts import gang_allocations, reserved_capacity
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import demands, exclusions, gang_times, pod_fitting, wait_reasons
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.reservations import reserved_nodes
from scheduler.core.gang.strategies import free_capacity, repairs
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots


def apply_gang_change(state: machine_state.MachineState, event: events.GangChanged, now: float) -> bool:
    """Apply a change in a gang's pods: update a waiting gang, or resize a running one if capacity and quota allow.

    Returns whether a scheduling pass is needed.
    """
    gang, stays = event.gang, event.stays
    entry = state.queue.waiting.get(gang.name)
    if entry is not None:
        if entry.awaits_new_pods:  # The eviction may have used up the job's retries.
            state.gang_history.set_restart_node_constraints(gang.name, None)
        returns, entry.awaits_new_pods = (
            entry.awaits_new_pods and (state.config.preempt or bool(state.placed_gangs.resumable)),
            False,
        )
        has_estimate = state.gang_history.history_of(gang.name).lasts_s is not None
        if has_estimate and entry.gang.expected_s != gang.expected_s:  # The user changed the estimate.
            state.gang_history.set_run_time_estimate(gang.name, state.run_time_history.run_time_for_queue_order_s(gang))
        if differs := _fields_whose_change_requeues_gang(entry.submitted_gang) != _fields_whose_change_requeues_gang(
            gang
        ):
            state.queue.remove(gang.name)
            state.enqueue_or_reject(gang, entry.submission_number, entry.since)
        return returns or differs
    state.gang_history.update_gang_in_back_off(gang)
    if gang.name not in state.placed_gangs:
        return False
    if not stays and _differs_only_by_decision_id(state.placed_gangs[gang.name], gang):
        stays = tuple(range(gang.size))
        event = replace(event, stays=stays)
    resized = _update_pod_resource_requests(state, event)
    placed = state.placed_gangs[gang.name]
    grants = placed.placement.grants
    before = state.reservations.remove(Purpose.MISSING_PODS, gang.name)
    opened = resized or (before is not None and bool(before.nodes))
    if placed.gang == gang and stays == tuple(range(len(grants))):
        state.placed_gangs.set_tolerable_pod_losses(gang.name, gang.division)
        return opened
    demand = demands.build_for_running_gang(state, gang, stays)
    if gang.size == len(demand.kept) < len(grants):
        state.terminations.expect_termination(gang.name, now)
    found = repairs.propose_on_free_capacity(state, demand, event)
    proposal = (
        found
        if isinstance(found, Proposal)
        else repairs.propose_preemption(state, demand, _may_preempt_for_new_pods(state, demand, event))
    )
    if (proposal and commits.try_commit_proposal(state, proposal)) or _requeue_gang_if_restart_helps(
        state, placed, demand, has_started=bool(stays)
    ):
        if placed.elapsed_run_time_s(now) >= gang_times.run_time_considered_endless_s(
            gang
        ):  # Waiting gangs cannot count on what it has taken.
            reserved_nodes.release_reservations_lacking_devices(state)
        return True
    assert isinstance(found, reasons.Rejection)  # Only evictions can be postponed.
    has_quota = exclusions.has_quota_to_grow(state, gang)
    refusal = found.with_causes_appended(*wait_reasons.withheld_gpu_causes(state, gang)) if has_quota else found
    state.outbox.emit(effects.Wait(gang, refusal, state.outbox.because))
    if has_quota and len(demand.kept) < gang.min_pods_to_start:
        key = reserved_capacity.key_at_front_of_priority(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=stays))
        return _try_break_deadlock_by_eviction(state, gang.name, now) or opened
    return opened


def _fields_whose_change_requeues_gang(gang: gangs.Gang) -> tuple[object, ...]:
    """Return a gang with the fields that its equality ignores, but whose change requeues a waiting gang."""
    has_survivors = any(role.followers and role.followers.are_running for role in gang.roles)
    own = gang.replica
    return gang, gang.companions, own and (own.enough, own.awaits, own.level, own.starts_alone), has_survivors


def allocate_or_reserve_for_future_pods(
    state: machine_state.MachineState, event: events.PodsAwaited, now: float
) -> bool:
    """Allocate devices for pods that do not exist yet, or reserve the next that suit them; return whether any were freed."""
    gang = event.gang
    if gang.name not in state.placed_gangs:
        return False
    before = state.reservations.remove(Purpose.MISSING_PODS, gang.name)
    opened = before is not None and bool(before.nodes)
    if not (event.stays and exclusions.has_quota_to_grow(state, gang)):
        return opened
    demand = demands.build_for_running_gang(state, gang, event.stays)
    if proposal := free_capacity.propose_placement(state, Strategy.REPAIR, demand):
        commits.try_commit_proposal(state, proposal)
        return opened or bool(demand.vacated)
    if len(demand.kept) < gang.min_pods_to_start:
        key = reserved_capacity.key_at_front_of_priority(gang)
        state.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=event.stays, awaits_new_pods=True))
    return opened


def reallocate_devices_of_lost_pods(state: machine_state.MachineState, event: events.LostPodsRestored) -> None:
    """Give an adopted gang the devices of its lost pods, if they are still free. No effect is emitted."""
    gang, rows = event.gang, state.scoring.topology.row
    if gang.name not in state.placed_gangs or exclusions.find_quota_rejection_for_growth(state, gang) is not None:
        return
    free, kept = state.snapshot.copy(), pod_fitting.grants_of_kept_pods(state, gang, event.stays)
    for node in rows.keys() & event.nodes:
        free.set_schedulable(rows[node], True)
    answer = pod_fitting.place_missing_pods(
        state, free, gangs.with_excluded_domains(gang, rows.keys() - event.nodes), kept
    )
    if isinstance(answer, placements.Placement) and len(answer.grants) == gang.size:
        placed = state.unregister_placed_gang(gang.name)
        state.capacity.reallocate_freed_grants([grant for rank, grant in enumerate(answer.grants) if rank not in kept])
        state.register_placed_gang(replace(placed, gang=gang, placement=replace(answer, gang=gang)), confirmed=True)


def _update_pod_resource_requests(state: machine_state.MachineState, event: events.GangChanged) -> bool:
    """Update the remaining pods' grants to their current CPU, memory and other requests; return whether any changed."""
    placed = state.placed_gangs[event.gang.name]
    before = placed.placement.grants
    grants = list(before)
    for old, (_, role, _) in zip(event.stays, event.gang.pods_in_rank_order(), strict=False):
        if 0 <= old < len(grants):
            asked, grant = role.request, grants[old]
            resources = asked.resources_with_devices_of(grant.resources)
            grants[old] = replace(grant, cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=resources)
    changed = [rank for rank, grant in enumerate(before) if grant != grants[rank]]
    if not changed:
        return False
    had, has = [before[rank] for rank in changed], [grants[rank] for rank in changed]
    state.capacity.release_grants_without_reassigning(had)
    state.capacity.reallocate_freed_grants(has)  # The pods are running, so this may overcommit the node.
    state.placed_gangs.replace_placement(placed, replace(placed.placement, grants=tuple(grants)))
    state.capacity.pass_freed_capacity_to_foreign_pods(has)
    return True


def _try_break_deadlock_by_eviction(state: machine_state.MachineState, name: str, now: float) -> bool:
    """Break a deadlock between two gangs that both miss pods, by evicting one if that lets the other become complete.

    The survivor is chosen by priority, then by disruption budget or lack of retries, then by submission order.
    Returns whether a gang was evicted.
    """
    short = state.reservations.with_purpose(Purpose.MISSING_PODS)

    def order(placed: gang_allocations.PlacedGang) -> tuple[int, bool, int]:
        key = placed.gang.name
        guarded = key in state.gang_history.violated_budget_counts and short[key].owner.waits_in_place
        return -placed.gang.priority, not (guarded or placed.lacks_retries), placed.submission_number

    for other in [other for other in short if other != name and not short[other].awaits_new_pods]:
        both = state.placed_gangs[name], state.placed_gangs[other]
        stays, leaves = sorted(both, key=order)
        # The placed gang has the settings from the gang's last allocation. The reservation has the current ones.
        if not leaves.may_be_moved or short[leaves.gang.name].owner.waits_in_place:
            continue
        if any(_can_work_without_missing_pods(short[each.gang.name]) for each in both):
            continue
        asks = short[stays.gang.name]
        demand = demands.build_for_running_gang(state, asks.owner, asks.stays)
        # If it fits already, capacity has appeared, and the gang has not retried yet.
        if not repairs.do_new_pods_fit(state, demand) and repairs.do_new_pods_fit(state, demand, evicted_gang=leaves):
            state.evict_and_requeue(
                leaves, effects.Eviction.MEMBER_LOST, now, by=effects.Claimant.from_gang(stays.gang)
            )
            return True
    return False


def _can_work_without_missing_pods(reservation: Reservation) -> bool:
    """Return whether a gang that misses pods makes progress without them."""
    return sum(rank >= 0 for rank in reservation.stays) >= reservation.owner.min_pods_to_keep_running


def _may_preempt_for_new_pods(state: machine_state.MachineState, demand: Demand, event: events.GangChanged) -> bool:
    """Return whether a placed gang's new pods may preempt other gangs.

    They may if the event requests it. They also may if preemption is enabled and the gang has started, has too few
    running pods, has quota to grow, and should not restart elsewhere. A gang that has not started is queued again
    instead. Its earlier victims may still be terminating.
    """
    is_urgent = state.config.preempt and demand.has_too_few_running_pods and bool(event.stays)
    return event.evicts or (
        is_urgent
        and exclusions.has_quota_to_grow(state, demand.gang)
        and not repairs.should_restart_elsewhere(state, demand)
    )


def _requeue_gang_if_restart_helps(
    state: machine_state.MachineState, placed: gang_allocations.PlacedGang, demand: Demand, has_started: bool
) -> bool:
    """Free and requeue a placed gang whose new pods get no devices, if that serves it better; return whether it did.

    A gang below its minimum size is evicted if it fits elsewhere as a whole. One whose pods have not used their devices
    just frees them. Any other keeps its allocation, including nodes that may come back.
    """
    gang, has_quota = demand.gang, exclusions.has_quota_to_grow(state, demand.gang)
    has_lost_pods = len(demand.kept) < gang.min_pods_to_start and (placed.has_unreplaced_pods or demand.vacated)
    if has_lost_pods and repairs.should_restart_elsewhere(state, demand):
        state.capacity.release_grants(state.unregister_placed_gang(gang.name).placement.grants)
        state.requeue_and_emit_eviction(replace(placed, gang=gang), effects.Eviction.MEMBER_LOST, state.now)
    elif (not demand.kept and placed.expires < math.inf) if has_quota else not has_started:
        state.free_devices_and_quota(gang.name)
        state.enqueue_or_reject(gang, placed.submission_number, state.now)
    return gang.name not in state.placed_gangs


def replace_lost_devices_or_evict(
    state: machine_state.MachineState,
    placed: gang_allocations.PlacedGang,
    surviving_grants: dict[int, snapshots.Grant],
    now: float,
) -> None:
    """Replace the devices that a running gang lost in a topology change.

    If that fails, the gang is evicted when it is below its minimum size and fits elsewhere as a whole. Otherwise
    its remaining pods keep running.
    """
    if surviving_grants and placed.expires == math.inf:
        gang, before = placed.gang_with_allocated_pods_only(), dict(enumerate(placed.placement.choices))
        demand = Demand(
            gang, None, surviving_grants, {rank: pick for rank, pick in before.items() if rank in surviving_grants}
        )
        if proposal := free_capacity.propose_placement(state, Strategy.REPAIR, demand):
            commits.try_commit_proposal(state, replace(proposal, demand=replace(demand, gang=placed.gang)))
            return
        # Whether a budget allows evicting the rest is only decided when the replacement pods arrive.
        stays = (
            len(surviving_grants) >= gang.min_pods_to_start
            or placed.lacks_retries
            or gang.name in state.gang_history.violated_budget_counts
        )
        if stays or not repairs.does_whole_gang_fit_anew(state, demand):
            _shrink_to_surviving_pods(state, placed, surviving_grants, now)
            return
    state.capacity.release_grants(tuple(surviving_grants.values()))
    state.unregister_placed_gang(placed.gang.name)
    state.requeue_and_emit_eviction(placed, effects.Eviction.NODE_REMOVED, now)


def free_devices_of_lost_pods(
    state: machine_state.MachineState, name: str, lost_ranks: tuple[int, ...], now: float
) -> bool:
    """Free the devices of some lost pods, and return whether any were freed. As after a lost node, the gang may move."""
    if name not in state.placed_gangs:
        return False
    placed = state.placed_gangs[name]
    kept = {rank: grant for rank, grant in enumerate(placed.placement.grants) if rank not in lost_ranks}
    if not 0 < len(kept) < len(placed.placement.grants):
        return False
    state.capacity.release_grants([grant for rank, grant in enumerate(placed.placement.grants) if rank in lost_ranks])
    _shrink_to_surviving_pods(state, placed, kept, now)
    return True


def _shrink_to_surviving_pods(
    state: machine_state.MachineState,
    placed: gang_allocations.PlacedGang,
    surviving_grants: dict[int, snapshots.Grant],
    now: float,
) -> None:
    """Shrink a gang to the pods in `surviving_grants`, renumbering their ranks, until replacements are requested."""
    keeps = tuple(sorted(surviving_grants))
    grants, picks = tuple(surviving_grants[rank] for rank in keeps), placed.placement.choices
    gang = gangs.subset_without_topology_rules(placed.gang, keeps)
    rest = replacements.build_placement_from_grants(state.snapshot.topology, gang, grants, state.scoring, state.tiers)
    rest = replace(rest, choices=tuple(picks[rank] for rank in keeps) if picks else ())
    gang_starts.apply_placement_to_running_gang(state, placed, rest, dict(enumerate(grants)), now, keeps)


def _differs_only_by_decision_id(placed: gang_allocations.PlacedGang, gang: gangs.Gang) -> bool:
    """Return whether `gang` differs from the completely placed gang only by having gained a decision ID."""
    whole = len(placed.placement.grants) == gang.size
    return whole and bool(gang.decision_id) and placed.gang == replace(gang, decision_id="")
