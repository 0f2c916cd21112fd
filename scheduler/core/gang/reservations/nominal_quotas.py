"""Reserves nodes and quota for the gangs that are waiting within a nominal quota, so that borrowers cannot take them.

Such a gang is called an owner here, and the tenant whose nominal quota has room for it is its guarantor. The
reservations are computed from the state alone, so a new leader computes the same ones. `Reservations.nominal_against`
says which borrowers they exclude. A reservation only excludes gangs whose guarantor is higher in the tree of tenants
than its owner's, so no two gangs can wait for each other.

If an owner is blocked by endless gangs, its reservation excludes only services, and is chosen after all others.
"""

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang import machine_state, state_views
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.preemption import standings
from scheduler.core.gang.queries import exclusions, gang_times, placing
from scheduler.core.gang.reservations import endless_gangs, nearest_nodes
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quotas
from scheduler.core.gang.tenants.tenant_trees import FILE, ROOT
from scheduler.core.model import gangs
from scheduler.core.placement import placements


class _Owner(NamedTuple):
    """A gang that is waiting within a nominal quota, and the tenant that has this quota."""

    guarantor: str
    entry: queues.Waiting


def update(state: machine_state.MachineState) -> bool:
    """Recompute the reservations for gangs within nominal quota; return whether a rejected gang may be tried again."""
    before, opened = state.reservations.of(Purpose.NOMINAL), False
    now = {each.owner.name: each for each in _needed(state)}
    if now == before:
        return False
    state.reservations.reset(Purpose.NOMINAL, now)
    for shape in state.queue.shapes.values():
        if (
            shape.blocked
            and shape.whole_gpus <= state.snapshot.free_gpus
            and shape.kept_nodes
            and (entry := shape.head()) is not None
        ):
            shape.blocked = shape.kept_nodes <= exclusions.against(state, entry.gang, entry.key).nodes
            opened |= not shape.blocked
    return opened


def depend_on_queued(state: machine_state.MachineState) -> bool:
    """Return whether a gang that the current event has queued can change the reservations for gangs within nominal quota.

    It can if it is within a nominal quota itself, or if it has a time limit and so may backfill.
    """
    queued = filter(None, map(state.queue.waiting.get, state.outbox.queued)) if state.ledger.quotas else ()
    return any(
        _may_be_owner(state, each) or (each.shape.count == 1 and gang_times.limits(state, each.gang).limit_s < math.inf)
        for each in queued
    )


def _may_be_owner(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a waiting gang fits in a nominal quota, after what its tenant's earlier gangs have reserved."""
    gang, ledger = entry.gang, state.ledger.trial()
    for each in state.reservations.of(Purpose.NOMINAL).values():
        if each.guarantor == gang.tenant and each.key < entry.key and not (ledger.tree.by_model or each.services_only):
            ledger.use.add(gang.tenant, ANY, each.quota or 0)
    return ledger.guarantor(gang) != ROOT


def are_changed_by(state: state_views.StateView, placement: placements.Placement) -> bool:
    """Return whether starting a gang can change the reservations: it uses up nominal quota, or takes a reserved node."""
    nodes, every = state.capacity.nodes_of(placement.grants), state.reservations.of(Purpose.NOMINAL).values()
    uses_nominal = state.ledger.use.has_unused_nominal(placement.gang.tenant)
    return uses_nominal or any(not each.nodes.isdisjoint(nodes) for each in every)


def _needed(state: state_views.StateView) -> list[Reservation]:
    """Return the reservations for all gangs that are waiting within a nominal quota.

    They include further nodes for the idle GPUs that other tenants do not lend. Otherwise borrowers would fill the rest
    of the cluster, and leave only those unusable GPUs.
    """
    if not (owners := _owners(state)):
        return []
    nearest, endless = nearest_nodes.NearestNodes(state), endless_gangs.EndlessGangs(state, remembers=True)
    found = {each.owner.name: each for each in _for_owners(state, owners, nearest, endless)}
    for model in state.ledger.tree.withheld_models:
        every = (each.owner for each in found.values())
        if affected := [each for each in every if model == ANY or model in state.ledger.models(each, own=True)]:
            nodes = nearest.take_unlent(affected, model, endless.staying(affected[0]))
            for own in (found[each.name] for each in affected):
                found[own.owner.name] = replace(own, nodes=own.nodes | nodes)
    return list(found.values())


def _for_owners(
    state: state_views.StateView,
    owners: list[_Owner],
    nearest: nearest_nodes.NearestNodes,
    endless: endless_gangs.EndlessGangs,
) -> Iterator[Reservation]:
    """Yield one reservation for each request group in `owners`, for as many of its gangs as the nominal quota holds."""
    ledger = state.ledger.copy()
    blocked = {entry for _, entry in owners if endless.blockers(entry)}
    for guarantor, entry in sorted(owners, key=lambda each: each.entry in blocked):
        if ledger.guarantor(entry.gang) != guarantor or not _can_get_quota(state, entry):
            continue
        least = ledger.restricted(quotas.minimum(entry.gang), own=True)
        # Followers need particular nodes, which their roles in the `minimum` do not state.
        asked = ledger.restricted(entry.gang, own=True) if least.size > entry.gang.size else least
        whole = followed_gangs.with_followers(placing.restricted_request(state, asked), state.scoring.topology)
        staying = frozenset() if entry in blocked else endless.staying(entry.gang)
        if (ranking := nearest.rank_on_one_model(entry, whole, staying)) is None:
            continue
        shared = [(name, model) for name, model in ledger.tree.bounds(least.tenant) if name not in (least.tenant, FILE)]
        before, copies = {key: ledger.use.load_of(key) for key in shared}, 0
        displaces = ledger.displaces(least)
        while copies < entry.shape.count and (
            not copies or (ledger.guarantor(least), ledger.displaces(least)) == (guarantor, displaces)
        ):
            ledger.charge(least, +1)
            copies += 1
        # What it could reclaim at once is not lent first, only to be taken back in the same pass.
        reclaims = state.config.preempt and least.preempts and guarantor == least.tenant
        # Nodes that it may not use are left to the rules of the starving gang's reservation, which allow backfill.
        barred = exclusions.against(state, entry.gang, entry.key).of(Purpose.STARVING)
        yield Reservation(
            Purpose.NOMINAL,
            entry.gang,
            entry.key,
            nearest.take(ranking, copies).difference(*(each.nodes for each in barred)),
            quota=copies * ledger.need(least),
            needed_at=ranking.start,
            guarantor=guarantor,
            reclaims=reclaims and not nearest.is_at_hand(least, ranking),
            review_at=endless.next_at,
            displaces=displaces,
            services_only=entry in blocked,
            load=tuple((key, more) for key in shared if (more := ledger.use.load_of(key) - before[key])),
        )


def _owners(state: state_views.StateView) -> list[_Owner]:
    """Return the first gang of each request group that is waiting within a nominal quota, with the tenant of that quota.

    Quotas lower in the tenant tree come first, since a parent's quota includes them.
    """
    ledger, found = state.ledger, []
    spare = {tenant for tenant in state.queue.of_tenant if ledger.use.has_unused_nominal(tenant)}
    for entry in (
        filter(
            None,
            (
                endless_gangs.first_active(state, shape)
                for shape in state.queue.shapes.values()
                if shape.tenant in spare
            ),
        )
        if spare
        else ()
    ):
        gang = entry.gang
        if (guarantor := ledger.guarantor(gang)) != ROOT and ledger.least(gang) and not _has_used_claim(state, gang):
            found.append(_Owner(guarantor, entry))
    return sorted(
        found,
        key=lambda each: (
            ledger.tree[each.entry.gang.tenant].path.index(each.guarantor),
            ledger.displaces(each.entry.gang),
            each.entry.key,
        ),
    )


def _has_used_claim(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang has used its one chance to displace higher-priority gangs, and so now waits like a borrower.

    See `Standing.displaces_higher`.
    """
    if gang.name not in state.records.claimed_share or not state.ledger.displaces(gang):
        return False
    return standings.Standing(gang, state.eviction_context(state.now)).displaces_higher


def _can_get_quota(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a gang has quota now or once others stop borrowing, and no starving gang has reserved it."""
    gang, ledger = entry.gang, state.ledger
    able = ledger.allows(gang) or (ledger.reaches(gang) and ledger.scope(gang).node != gang.tenant)
    return able and exclusions.starving_quota_against(state, entry) is None
