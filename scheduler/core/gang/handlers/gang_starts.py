"""Allocates the devices of a gang that starts or changes, and reserves nodes for the pods that gangs still expect."""

import functools
import math
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.constraints import followed_gangs, replacements, spread_placement
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import Kept
from scheduler.core.gang.parts import holdings, outboxes, queues, reserved_capacity
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import exclusions, placing, refilling, unplanned_victims
from scheduler.core.gang.queries.trials import Trial
from scheduler.core.gang.reservations import short_gangs, unlent_nodes
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots


def start(
    state: machine_state.MachineState, entry: queues.Waiting, placement: placements.Placement, now: float
) -> None:
    """Dequeue a gang, allocate its placement, emit `Start`, and reserve nodes for pods that its controller creates later."""
    gang = entry.gang
    if gang.stateful:
        placement = spread_placement.in_turns(state.scoring.topology, gang, placement)
    placement = replace(placement, policy=state.scoring.for_gang(gang).policy.metadata.name)
    state.records.set_hosts(gang.name, exclusions.hosts_at(state, entry, placement))
    state.queue.remove(gang.name)
    for purpose in (Purpose.ABSENT, Purpose.RECOVERY):
        if state.reservations.remove(purpose, gang.name):
            state.queue.unblock(state.snapshot.free_gpus)
    state.capacity.take(gang, placement.grants)
    state.count_decision()
    state.keep(holdings.Holding(gang, placement, entry.number, state.decisions, now), confirmed=False)
    started = effects.Start(gang, placement, state.decisions, state.outbox.because)
    state.outbox.add_start(started, outboxes.Waited(entry.since, entry.absent))
    for each in _of_leaders(state, gang):  # Nodes stay reserved only for followers that have not started yet.
        if each.owner.later_roles:
            await_followers(state, each.owner.name, now, starting=True)
        else:
            _await(state, replace(each, until=now + short_gangs.LEADER_S), each.pods - gang.size)
    reserve_for_followers(state, gang, placement.grants, now)


def switch_placement(
    state: machine_state.MachineState,
    holding: holdings.Holding,
    placement: placements.Placement,
    kept: Kept,
    now: float,
    keeps: tuple[int, ...] = (),
) -> None:
    """Switch a running gang to `placement`: allocate devices for the pods not in `kept`, and emit the decision.

    If the gang shrinks, `keeps` has the previous ranks of its remaining pods.
    """
    new = tuple(rank for rank in range(len(placement.grants)) if rank not in kept)
    state.capacity.take(placement.gang, [placement.grants[rank] for rank in new])
    followed = state.reservations.of(Purpose.FOLLOWERS).get(holding.gang.name)
    state.forget_holding(holding.gang.name)
    state.count_decision()
    ran_s = holding.ran_s(now)
    changed = holdings.Holding(
        placement.gang,
        placement,
        holding.number,
        state.decisions,
        now,
        crippled=bool(keeps),
        earlier_s=ran_s,
        saved_at=holding.saved_at,
        hangs=holding.hangs,
        lacks_retries=holding.lacks_retries,
        cooldown=holding.cooldown,
    )
    state.keep(changed, confirmed=True)  # The gang is running, so its allocation must not expire.
    if new:
        recount_followers(state, placement.gang)
        reserve_for_followers(state, placement.gang, placement.grants, now)
    elif followed is not None and placement.gang.later_roles:
        reserve_for_followers(state, placement.gang, placement.grants, followed.until - short_gangs.LEADER_S)
    elif followed is not None and _followers(holding.gang) == _followers(placement.gang):
        key = reserved_capacity.ahead_of_equals(placement.gang)
        state.reservations.add(replace(followed, owner=placement.gang, key=key))
    state.outbox.emit(effects.Refill(placement.gang, placement, new, state.decisions, state.outbox.because, keeps))


def _followers(gang: gangs.Gang) -> list[tuple[int, gangs.Followers | None]]:
    """Return each role's pod count and its followers, the pods that are created once the role's own pods are placed."""
    return [(role.count, role.followers) for role in gang.roles]


def reserve_for_missing_pods(state: machine_state.MachineState, now: float) -> None:
    """Reserve the nodes on which the missing pods of running gangs would fit now."""
    if not (by_owner := state.reservations.of(Purpose.MISSING_PODS)):
        return
    short = sorted(by_owner.values(), key=lambda each: (each.key, state.held[each.owner.name].number))
    asked = [
        (placing.restricted_request(state, each.owner), refilling.staying(state, each.owner, each.stays))
        for each in short
    ]
    fill = functools.partial(refilling.fill, state)
    for each, own, free in zip(short, asked, short_gangs.nodes_for(state.search, asked, fill), strict=True):
        nodes = unlent_nodes.for_missing_pods(state, *own, free)
        until = min(each.until, now + short_gangs.MISSING_PODS_S) if nodes else math.inf
        state.reservations.add(replace(each, nodes=nodes, until=until))


def reserve_for_followers(
    state: machine_state.MachineState, gang: gangs.Gang, grants: Sequence[snapshots.Grant], now: float
) -> None:
    """Reserve nodes for the follower pods of newly placed leaders, avoiding other followers' reservations if possible.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if gang.later_roles:
        placed = _placed_roles(state, gang, grants[0])
        gang = gangs.with_later_roles(gang, (role for role in gang.later_roles if role.name not in placed))
    whole = followed_gangs.with_followers(gang, state.scoring.topology)
    if whole.size == gang.size or whole.size <= len(by_rank := _grants_by_rank(state, gang, whole, grants)):
        return
    asked, others = placing.restricted_request(state, whole), state.reservations.of(Purpose.FOLLOWERS)
    taken = {node for name, other in others.items() if name != gang.name for node in other.nodes}
    [nodes] = short_gangs.nodes_for(state.search, [(gangs.closed_to(asked, taken), by_rank)])
    if taken and not nodes:
        [nodes] = short_gangs.nodes_for(state.search, [(asked, by_rank)])
    if not nodes and state.foreign.ending:  # The workers of the group that it replaces may still be terminating.
        [nodes] = short_gangs.nodes_for(state.search.on(state.capacity.open_soon(whole)), [(asked, by_rank)])
    nodes = nodes or _over_unplanned(state, asked, by_rank)
    key, until = reserved_capacity.ahead_of_equals(gang), now + short_gangs.LEADER_S
    _await(state, Reservation(Purpose.FOLLOWERS, gang, key, nodes, until=until), whole.size - len(by_rank))


def _over_unplanned(state: machine_state.MachineState, gang: gangs.Gang, kept: replacements.Kept) -> frozenset[str]:
    """Return the nodes on which a gang's missing pods fit once kube-scheduler has preempted unplanned pods for them."""

    def attempt(view: StateView) -> Answer:
        return replacements.fill(view.capacity.open_to(gang), gang, kept, state.scoring, state.tiers)

    pods = unplanned_victims.fewest(state, gang, attempt)
    if not pods or isinstance(answer := attempt(Trial(state, gone_pods=pods).view), reasons.Rejection):
        return frozenset()
    missing = [grant for rank, grant in enumerate(answer.grants) if rank not in kept]
    return frozenset(state.capacity.nodes_of(missing))


def await_followers(state: machine_state.MachineState, name: str, now: float, starting: bool = False) -> None:
    """Reserve nodes for the missing followers of a running gang, for the rest of the reservation timeout.

    If its workload is still `starting`, the timeout begins again, and the nodes are chosen again.
    """
    reserved = state.reservations.of(Purpose.FOLLOWERS)
    if name not in state.held:
        return
    holding = state.held[name]
    if not starting and (name in reserved or holding.ran_s(now) >= short_gangs.LEADER_S):
        return
    state.reservations.remove(Purpose.FOLLOWERS, name)
    reserve_for_followers(state, holding.gang, holding.placement.grants, now if starting else now - holding.ran_s(now))
    if name in reserved and not holding.gang.later_roles:
        whole = followed_gangs.with_followers(holding.gang, state.scoring.topology)
        _await(
            state,
            reserved[name],
            whole.size - holding.gang.size - len(refilling.held_by_followers(state, holding.gang)),
        )


def recount_followers(state: machine_state.MachineState, gang: gangs.Gang) -> None:
    """Shrink or end the node reservations that leader pods hold for `gang`, their followers, now that it has devices.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    for each in _of_leaders(state, gang):
        if each.owner.later_roles:
            await_followers(state, each.owner.name, state.now, starting=True)
            continue
        leaders = state.held[each.owner.name]
        whole = followed_gangs.with_followers(leaders.gang, state.scoring.topology)
        _await(
            state,
            each,
            min(each.pods, whole.size - len(_grants_by_rank(state, leaders.gang, whole, leaders.placement.grants))),
        )


def _placed_roles(state: machine_state.MachineState, gang: gangs.Gang, leader: snapshots.Grant) -> set[str]:
    """Return the names of a gang's `later_roles` that are placed in the leader pod's required topology domain."""
    tree = state.scoring.topology.tree
    domains = tree.ancestor[tree.level_index(gang.constraint.required) or 0]
    later = (each for each in state.held if each.gang.follows(gang.name))
    near = (each for each in later if domains[each.placement.grants[0].node] == domains[leader.node])
    return {role.name for each in near for role in each.gang.roles}


def _grants_by_rank(
    state: machine_state.MachineState, gang: gangs.Gang, whole: gangs.Gang, grants: Sequence[snapshots.Grant]
) -> dict[int, snapshots.Grant]:
    """Return the grants of a gang's leaders and of its placed followers, by their rank in `whole`, which has both."""
    return followed_gangs.existing_grants(
        gang, whole, grants, refilling.held_by_followers(state, gang), state.scoring.topology
    )


def _of_leaders(state: machine_state.MachineState, gang: gangs.Gang) -> list[Reservation]:
    """Return the node reservations that leader pods have made for `gang`, their followers."""
    return [each for each in state.reservations.of(Purpose.FOLLOWERS).values() if each.is_for(gang)]


def _await(state: machine_state.MachineState, reservation: Reservation, pods: int) -> None:
    """Update how many pods a node reservation still expects to join their leader pod, and remove it at zero."""
    if pods > 0:
        state.reservations.add(replace(reservation, pods=pods))
    else:
        state.reservations.remove(Purpose.FOLLOWERS, reservation.owner.name)
