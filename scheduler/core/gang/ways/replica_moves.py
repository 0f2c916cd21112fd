"""Proposes to move the replicas of services off the nodes that a waiting gang needs, if its tenant's quota covers it.

A plan has all the moves that the gang needs, beside the preemptions that it has a right to. Only one replica of each
service is moved at once. When these services have recovered, the rest is planned anew.
"""

import functools
import itertools
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import move_search, rights
from scheduler.core.gang.queries import demands, exclusions
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways import drafts, moves, victims
from scheduler.core.gang.ways.proposals import Proposal, Way
from scheduler.core.model import gangs, requests
from scheduler.core.placement.evictions import defragmentation, victim_search
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import bulk, snapshots

Held = Sequence[holdings.Holding]
Moves = Sequence[defragmentation.Move]

ATTEMPTS = 4
"""The maximum number of searches for one plan. Each leaves out a replica for which the last one found no node."""


def are_possible(state: StateView, tenant: str, milli: int) -> bool:
    """Return False if no gang of a tenant that needs at least `milli` of quota can move replicas now."""
    return bool(state.disruptions.movable) and state.config.preempt and state.ledger.may_be_entitled(tenant, milli)


def propose(mover: moves.Mover, entry: queues.Waiting, preemptor: victims.VictimSearch) -> Proposal | None:
    """Propose the next moves for a gang that preemption alone cannot start."""
    state = mover.state
    if not are_possible(state, entry.gang.tenant, entry.shape.least_milli):
        return None
    if _are_moved_services_recovering(state, entry):
        mover.again_at = min(mover.again_at, entry.replicas_sought_at + pool_replicas.STARTUP_S)
        return None
    entry.moved_services = ()
    if (plan := _search(mover, entry, preemptor)) is None:
        return None
    step: dict[gangs.ServiceName, defragmentation.Move] = {}
    for each in plan.moves:
        together = *step.values(), each
        exceeds_budget = step and preemptor.context.shared.excess(other.running.gang.name for other in together)
        if not exceeds_budget and bulk.are_free(state.snapshot, _targets(together)):
            step.setdefault(_service(each.running.gang), each)
    if not (chosen := [*step.values()]):
        return None
    entry.replicas_sought = None
    later = tuple(each.running.gang.name for each in plan.moves if each not in chosen)
    return replace(plan, victims=(), moves=chosen, later_moves=later if later or plan.victims else None)


def _are_moved_services_recovering(state: StateView, entry: queues.Waiting) -> bool:
    """Return whether the services of a gang's last moves have yet to recover. A plan without them would waste those."""
    if state.now >= entry.replicas_sought_at + pool_replicas.STARTUP_S:
        return False
    names = (_intact(state, service) for service in entry.moved_services)
    return not all(each and state.records.broken_budgets.keys().isdisjoint(each) for each in names)


def _intact(state: StateView, service: gangs.ServiceName) -> list[str]:
    """Return the replicas of a movable service, or none if one of them has been disrupted since it was checked."""
    names, held = [*state.disruptions.movable.get(service, ())], state.held
    runs = all(name in held and held[name].since < state.now and not held[name].ending for name in names)
    return names if runs and state.notices.victims().keys().isdisjoint(names) else []


def _search(mover: moves.Mover, entry: queues.Waiting, preemptor: victims.VictimSearch) -> Proposal | None:
    """Return a plan of all the replica moves that a gang needs, or None.

    The rest of the last plan is preferred, and so is a plan without preemption. A failed search is repeated only after
    a change and a pause.
    """
    state = mover.state
    has_notice = entry.gang.name in state.notices.earlier  # Skipping this search would withdraw it.
    rests = entry.replicas_sought and state.now < entry.replicas_sought_at + move_search.SEARCH_REST_S
    if (rests or mover.searches >= move_search.SEARCHES) and not has_notice:
        mover.again_at = min(mover.again_at, state.now + move_search.SEARCH_REST_S)
        return None
    own = rights.Rights(entry.gang, preemptor.context)
    if not (own.standing.is_covered and (able := _candidates(mover, own))):
        return None
    weaker = [each for each, right in own.every() if not (right.keeps or each in able)]
    names = [each.gang.name for each in (*able, *weaker)]
    question = state.snapshot.version, preemptor.request, names, state.disruptions.competitors
    if question == entry.replicas_sought and not has_notice:
        return None
    entry.replicas_sought, entry.replicas_sought_at = question, state.now
    planned = [each for each in able if each.gang.name in entry.planned_moves]
    choices = itertools.product(filter(None, (planned, able)), [[], weaker] if weaker else [[]])
    searches = (functools.partial(_plan, state, entry, *each) for each in choices)
    plans = (moves.cheapest(drafts.on_accepted_models(state, preemptor.request, each)) for each in searches)
    plan = next(filter(None, plans), None)
    mover.searches += plan is None
    return plan


def _candidates(mover: moves.Mover, own: rights.Rights) -> list[holdings.Holding]:
    """Return the replicas that a gang may move now, and note when further ones have run for long enough."""
    state = mover.state
    every = (state.held[name] for service in sorted(state.disruptions.movable) for name in _intact(state, service))
    fits = functools.cache(functools.partial(_fits, state))
    small = (each for each in every if fits(each.gang.roles[0].request))
    times = {each: each.started_at + state.config.move_after_s for each in small if own.may_move_replica(each)}
    mover.again_at = min([mover.again_at, *(time for time in times.values() if time > state.now)])
    return [each for each, time in times.items() if time <= state.now]


def _plan(state: StateView, entry: queues.Waiting, able: Held, gone: Held, gang: gangs.Gang) -> drafts.Result:
    """Plan the moves with which a gang fits once the `preempted_gangs` are evicted. No replica moves to their nodes."""
    context, demand = state.eviction_context(state.now), demands.of_waiting(entry)
    preempted = [context.running(each.gang) for each in gone]
    free = state.capacity.open_soon(gang, freed := victim_search.grants_of(preempted))
    if free.free_gpus < entry.shape.whole_gpus or not context.ledger_without(preempted).allows(entry.gang):
        return None
    closed = exclusions.closed_to_moves(state, entry).union(state.capacity.nodes_of(freed), state.faults.signals)
    among = [running for each in able if (running := _describe(state, each, free, closed))]
    tried: list[str] = []

    def restrict(replica: gangs.Gang, earlier: Moves) -> gangs.Gang:
        tried.append(replica.name)
        return _keeping_redundancy(state, replica, earlier)

    for _ in range(ATTEMPTS):
        tried.clear()
        plan = move_search.find_moves(state.search.on(free), gang, context, among, restrict)
        if plan or not tried:
            break
        among = [each for each in among if each.gang.name != tried[-1]]
    if plan is None:
        return None
    draft = Proposal(Way.REPLICA_MOVE, demand, gang, plan.placement, frozenset(state.foreign.ending), preempted)
    return drafts.finish(
        state, replace(draft, moves=[_clear_of_others(state, each, plan.moves) for each in plan.moves])
    )


def _clear_of_others(state: StateView, move: defragmentation.Move, every: Moves) -> defragmentation.Move:
    """Return a move whose replica may not use the nodes that the other moves leave or need, maybe much later.

    Its preferences could otherwise take it there.
    """
    nodes_of, own = state.capacity.nodes_of, move.placement
    used = {node for each in every for node in nodes_of((*each.running.grants, *each.placement.grants))}
    return replace(move, placement=replace(own, gang=gangs.closed_to(own.gang, used.difference(nodes_of(own.grants)))))


def _describe(
    state: StateView, holding: holdings.Holding, free: snapshots.Snapshot, closed: frozenset[str]
) -> victim_search.Running | None:
    """Describe a replica for the search, or return None if no other node has capacity for it."""
    grants, rows = holding.placement.grants, list(holding.placement.nodes)
    ties = state.disruptions.movable[_service(holding.gang)][holding.gang.name]
    running = moves.describe(state, holding, closed.union(state.capacity.nodes_of(grants)), ties)
    if not _fits(state, _keeping_redundancy(state, running.gang, ()).roles[0].request):
        return None
    # The emptiest nodes are cleared first, so a new leader continues where this plan has begun.
    used = sum(int(free.topology.gpus[row]) - int(free.free_mask[row]).bit_count() for row in rows)
    return victim_search.Running(running.gang, grants, running.price * max(1, used))


def _keeping_redundancy(state: StateView, gang: gangs.Gang, earlier: Moves) -> gangs.Gang:
    """Return a replica that may not use the domains where its service would be less redundant, after `earlier_moves`."""
    assert gang.replica is not None
    moved = {each.running.gang.name: each.placement for each in earlier}
    others = (name for name in state.disruptions.movable[_service(gang)] if name != gang.name)
    siblings = [pool_replicas.Peer(gang.replica, moved.get(name, state.held[name].placement).nodes) for name in others]
    tree, nodes = state.scoring.topology.tree, state.held[gang.name].placement.nodes
    return gangs.closed_to(gang, pool_replicas.less_redundant(tree, nodes, siblings))


def _fits(state: StateView, pod: requests.PodRequest) -> bool:
    return bool(node_capacity.pods_at_most(state.snapshot, pod, state.scoring.demand).any())


def _service(gang: gangs.Gang) -> gangs.ServiceName:
    assert gang.replica is not None and gang.replica.service is not None
    return gang.replica.service


def _targets(some: Moves) -> list[snapshots.Grant]:
    return [grant for each in some for grant in each.placement.grants]
