"""Proposes to move the replicas of services off the nodes that a waiting gang needs, if its tenant's quota covers it.

A plan has all the moves that the gang needs, beside the preemptions that it has a right to. Only one replica of each
service is moved at once. When these services have recovered, the rest is planned anew.
"""

import functools
import itertools
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.parts import gang_allocations, queues
from scheduler.core.gang.preemption import move_search, rights
from scheduler.core.gang.queries import demands, exclusions
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.strategies import drafts, moves, victims
from scheduler.core.gang.strategies.proposals import Proposal, Strategy
from scheduler.core.model import gangs, requests
from scheduler.core.placement.evictions import defragmentation, victim_search
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import bulk, snapshots

type PlacedGangList = Sequence[gang_allocations.PlacedGang]
type Moves = Sequence[defragmentation.Move]

MAX_SEARCHES_PER_PLAN = 4
"""The maximum number of searches for one plan. Each leaves out a replica for which the last one found no node."""


def might_tenant_move_replicas(state: StateView, tenant: str, needed_quota_milli: int) -> bool:
    """Return False if no gang of a tenant that needs at least `needed_quota_milli` can move replicas now.

    It is a quick precheck: some service must be movable, preemption enabled, and the need may fit a nominal quota.
    """
    return (
        bool(state.disruptions.movable)
        and state.config.preempt
        and state.ledger.may_fit_in_nominal_quota(tenant, needed_quota_milli)
    )


def propose_next_replica_moves(
    mover: moves.MoveSearcher, entry: queues.QueueEntry, preemptor: victims.VictimSearch
) -> Proposal | None:
    """Propose the next moves for a gang that preemption alone cannot start."""
    state = mover.state
    if not might_tenant_move_replicas(state, entry.gang.tenant, entry.request_group.least_milli):
        return None
    if _are_moved_services_recovering(state, entry):
        mover.retry_at = min(mover.retry_at, entry.replicas_sought_at + pool_replicas.STARTUP_S)
        return None
    entry.moved_services = ()
    if (plan := _search_for_move_plan(mover, entry, preemptor)) is None:
        return None
    step: dict[gangs.ServiceName, defragmentation.Move] = {}
    for each in plan.moves:
        together = *step.values(), each
        exceeds_budget = step and preemptor.context.shared.count_pods_over_budget(
            other.running.gang.name for other in together
        )
        if not exceeds_budget and bulk.can_take_all(state.snapshot, _destination_grants(together)):
            step.setdefault(_get_service_name(each.running.gang), each)
    if not (chosen := [*step.values()]):
        return None
    entry.replicas_sought = None
    later = tuple(each.running.gang.name for each in plan.moves if each not in chosen)
    return replace(plan, victims=(), moves=chosen, later_moves=later if later or plan.victims else None)


def _are_moved_services_recovering(state: StateView, entry: queues.QueueEntry) -> bool:
    """Return whether the services of a gang's last moves have yet to recover. A plan without them would waste those."""
    if state.now >= entry.replicas_sought_at + pool_replicas.STARTUP_S:
        return False
    names = (_list_replicas_if_undisrupted(state, service) for service in entry.moved_services)
    return not all(each and state.gang_history.violated_budget_counts.keys().isdisjoint(each) for each in names)


def _list_replicas_if_undisrupted(state: StateView, service: gangs.ServiceName) -> list[str]:
    """Return the replicas of a movable service, or none if one of them has been disrupted since it was checked."""
    names, placed_gangs = [*state.disruptions.movable.get(service, ())], state.placed_gangs
    runs = all(
        name in placed_gangs and placed_gangs[name].since < state.now and not placed_gangs[name].is_terminating
        for name in names
    )
    return names if runs and state.notices.victims_of_postponed_preemptions().keys().isdisjoint(names) else []


def _search_for_move_plan(
    mover: moves.MoveSearcher, entry: queues.QueueEntry, preemptor: victims.VictimSearch
) -> Proposal | None:
    """Return a plan of all the replica moves that a gang needs, or None.

    The rest of the last plan is preferred, and so is a plan without preemption. A failed search is repeated only after
    a change and a pause.
    """
    state = mover.state
    has_notice = entry.gang.name in state.notices.from_earlier_passes  # Skipping this search would withdraw it.
    rests = entry.replicas_sought and state.now < entry.replicas_sought_at + move_search.SEARCH_RETRY_DELAY_S
    if (rests or mover.failed_search_count >= move_search.MAX_SEARCHES_PER_PASS) and not has_notice:
        mover.retry_at = min(mover.retry_at, state.now + move_search.SEARCH_RETRY_DELAY_S)
        return None
    own = rights.PreemptionRights(entry.gang, preemptor.context)
    if not (
        own.entitlement.will_be_within_nominal_quota and (able := _find_movable_replicas_and_set_retry(mover, own))
    ):
        return None
    victim_candidates = [each for each, right in own.iterate_preemptible_gangs() if not (right.keeps or each in able)]
    names = [each.gang.name for each in (*able, *victim_candidates)]
    question = state.snapshot.version, preemptor.request, names, state.disruptions.competitors
    if question == entry.replicas_sought and not has_notice:
        return None
    entry.replicas_sought, entry.replicas_sought_at = question, state.now
    planned = [each for each in able if each.gang.name in entry.planned_moves]
    choices = itertools.product(filter(None, (planned, able)), [[], victim_candidates] if victim_candidates else [[]])
    searches = (functools.partial(_plan_moves_after_preemption, state, entry, *each) for each in choices)
    plans = (
        moves.select_proposal_with_cheapest_moves(
            drafts.search_on_acceptable_gpu_models(state, preemptor.request, each)
        )
        for each in searches
    )
    plan = next(filter(None, plans), None)
    mover.failed_search_count += plan is None
    return plan


def _find_movable_replicas_and_set_retry(
    mover: moves.MoveSearcher, preemption_rights: rights.PreemptionRights
) -> list[gang_allocations.PlacedGang]:
    """Return the replicas that a gang may move now, and note when further ones have run for long enough."""
    state = mover.state
    every = (
        state.placed_gangs[name]
        for service in sorted(state.disruptions.movable)
        for name in _list_replicas_if_undisrupted(state, service)
    )
    fits = functools.cache(functools.partial(_does_pod_fit_any_node, state))
    small = (each for each in every if fits(each.gang.roles[0].request))
    times = {
        each: each.started_at + state.config.move_after_s for each in small if preemption_rights.may_move_replica(each)
    }
    mover.retry_at = min([mover.retry_at, *(time for time in times.values() if time > state.now)])
    return [each for each, time in times.items() if time <= state.now]


def _plan_moves_after_preemption(
    state: StateView,
    entry: queues.QueueEntry,
    movable_replicas: PlacedGangList,
    preempted_gangs: PlacedGangList,
    gang: gangs.Gang,
) -> drafts.SearchResult:
    """Plan the moves with which a gang fits once the `preempted_gangs` are evicted. No replica moves to their nodes."""
    context, demand = state.build_eviction_context(state.now), demands.build_for_waiting_gang(entry)
    preempted = [context.build_candidate(each.gang) for each in preempted_gangs]
    free = state.capacity.free_capacity_after_terminations(gang, freed := victim_search.grants_of_victims(preempted))
    if free.free_gpu_count < entry.request_group.whole_gpus or not context.ledger_after_preempting(
        preempted
    ).has_quota_for(entry.gang):
        return None
    closed = exclusions.excluded_nodes_for_resumable_moves(state, entry).union(
        state.capacity.node_names_of(freed), state.faults.signals
    )
    among = [
        running for each in movable_replicas if (running := _build_replica_move_candidate(state, each, free, closed))
    ]
    tried: list[str] = []

    def restrict(replica: gangs.Gang, earlier: Moves) -> gangs.Gang:
        tried.append(replica.name)
        return _exclude_less_redundant_domains(state, replica, earlier)

    for _ in range(MAX_SEARCHES_PER_PLAN):
        tried.clear()
        plan = move_search.find_moves(state.placement_search_inputs.with_snapshot(free), gang, context, among, restrict)
        if plan or not tried:
            break
        among = [each for each in among if each.gang.name != tried[-1]]
    if plan is None:
        return None
    draft = Proposal(
        Strategy.REPLICA_MOVE, demand, gang, plan.placement, frozenset(state.foreign.terminating), preempted
    )
    return drafts.apply_preferences_and_check_proposal(
        state, replace(draft, moves=[_exclude_nodes_of_other_moves(state, each, plan.moves) for each in plan.moves])
    )


def _exclude_nodes_of_other_moves(
    state: StateView, move: defragmentation.Move, all_moves: Moves
) -> defragmentation.Move:
    """Return a move whose replica may not use the nodes that the other moves leave or need, maybe much later.

    Its preferences could otherwise take it there.
    """
    nodes_of, own = state.capacity.node_names_of, move.placement
    used = {node for each in all_moves for node in nodes_of((*each.running.grants, *each.placement.grants))}
    return replace(
        move, placement=replace(own, gang=gangs.with_excluded_domains(own.gang, used.difference(nodes_of(own.grants))))
    )


def _build_replica_move_candidate(
    state: StateView, placed: gang_allocations.PlacedGang, free: snapshots.Snapshot, excluded_nodes: frozenset[str]
) -> victim_search.CandidateVictim | None:
    """Describe a replica for the search, or return None if no other node has capacity for it."""
    grants, rows = placed.placement.grants, list(placed.placement.nodes)
    ties = state.disruptions.movable[_get_service_name(placed.gang)][placed.gang.name]
    running = moves.build_move_candidate(
        state, placed, excluded_nodes.union(state.capacity.node_names_of(grants)), ties
    )
    if not _does_pod_fit_any_node(state, _exclude_less_redundant_domains(state, running.gang, ()).roles[0].request):
        return None
    # The emptiest nodes are cleared first, so a new leader continues where this plan has begun.
    used = sum(int(free.topology.gpus[row]) - int(free.free_mask[row]).bit_count() for row in rows)
    return victim_search.CandidateVictim(running.gang, grants, running.eviction_cost * max(1, used))


def _exclude_less_redundant_domains(state: StateView, gang: gangs.Gang, earlier_moves: Moves) -> gangs.Gang:
    """Return a replica that may not use the domains where its service would be less redundant, after `earlier_moves`."""
    assert gang.replica is not None
    moved = {each.running.gang.name: each.placement for each in earlier_moves}
    others = (name for name in state.disruptions.movable[_get_service_name(gang)] if name != gang.name)
    siblings = [
        pool_replicas.Peer(gang.replica, moved.get(name, state.placed_gangs[name].placement).nodes) for name in others
    ]
    tree, nodes = state.scoring.topology.tree, state.placed_gangs[gang.name].placement.nodes
    return gangs.with_excluded_domains(gang, pool_replicas.domains_that_reduce_redundancy(tree, nodes, siblings))


def _does_pod_fit_any_node(state: StateView, pod: requests.PodRequest) -> bool:
    return bool(node_capacity.pod_count_upper_bound_by_node(state.snapshot, pod, state.scoring.compile_request).any())


def _get_service_name(gang: gangs.Gang) -> gangs.ServiceName:
    assert gang.replica is not None and gang.replica.service is not None
    return gang.replica.service


def _destination_grants(planned_moves: Moves) -> list[snapshots.Grant]:
    return [grant for each in planned_moves for grant in each.placement.grants]
