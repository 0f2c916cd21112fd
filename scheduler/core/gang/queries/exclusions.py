"""Which reservations keep a gang from using nodes or quota."""

import functools
import math
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation, Withheld
from scheduler.core.gang.queries import evictable_backfill, gang_times, lending, queue_order
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements


class Against(NamedTuple):
    """The reservations that exclude a gang, and all their nodes. `withheld` is the part that it may not borrow."""

    reservations: tuple[Reservation, ...] = ()
    nodes: frozenset[str] = frozenset()
    withheld: Withheld = lending.NOTHING

    def of(self, purpose: Purpose) -> list[Reservation]:
        return [each for each in self.reservations if each.purpose is purpose]


NOTHING = Against()


def against(
    state: state_views.StateView,
    gang: gangs.Gang,
    key: queues.Key | None = None,
    lasts_s: int | None = None,
    at: float | None = None,
    hosts: Collection[str] = (),
) -> Against:
    """Return the reservations and nodes that a gang may not use.

    All code that gives nodes to a gang, predicts that or explains it calls this function.

    Parameters
    ----------
    key : tuple, optional
        The queue position of a waiting gang. Without one, a running gang adds pods, and any other gang is taken to be
        ahead of all that wait.
    lasts_s : int, optional
        `Shape.lasts_s`, or 0 to rule out backfill. By default it is looked up in the queue.
    at : float, optional
        When the gang would start; by default now.
    hosts : collection of str
        Starving gangs on whose nodes the gang backfills, whatever its run time.
    """
    if not state.reservations:
        return NOTHING
    time = state.now if at is None else at
    withheld = lending.withheld(state, gang) if key is not None or gang.name in state.held else lending.NOTHING
    found = _against_growth(state, gang) if key is None else _ahead_of(state, gang, key, lasts_s, time)
    found = [each for each in (*found, *_booked(state, gang, time)) if at is None or each.until > at]
    found = _except_hosts(found, hosts)
    nodes = withheld.nodes.union(*(each.nodes for each in found)) if found else withheld.nodes
    return Against((*found, *withheld.reservations), nodes, withheld)


def _ahead_of(
    state: state_views.StateView, gang: gangs.Gang, key: queues.Key, lasts_s: int | None, at: float
) -> list[Reservation]:
    """Return the reservations of nodes that exclude a waiting gang because of its queue position."""
    entry = state.queue.waiting.get(gang.name)
    hosts = evictable_backfill.hosts_within_quota(state, entry) if entry is not None and lasts_s != 0 else ()
    lasts_s = entry.shape.lasts_s if lasts_s is None and entry is not None else lasts_s
    place = functools.partial(queue_order.beside_starving, state, gang, key)
    found = _except_hosts(state.reservations.nodes_against(gang, key, lasts_s, at, place), hosts)
    if state.reservations.of(Purpose.ABSENT) and state.ledger.quotas and state.ledger.entitled(gang):
        found = [each for each in found if each.purpose is not Purpose.ABSENT or each.owner.tenant == gang.tenant]
    if state.reservations.of(Purpose.RECOVERY) and state.ledger.quotas and state.ledger.entitled(gang):
        found = [each for each in found if each.purpose is not Purpose.RECOVERY or not _borrows_from(state, each, gang)]
    return [each for each in found if each.purpose is not Purpose.STARVING] if completes_leaders(state, gang) else found


def _except_hosts(found: list[Reservation], hosts: Collection[str]) -> list[Reservation]:
    return [each for each in found if each.purpose is not Purpose.STARVING or each.owner.name not in hosts]


def hosts_at(state: state_views.StateView, entry: queues.Waiting, placement: placements.Placement) -> tuple[str, ...]:
    """Return the starving gangs that could evict a job if it starts there, even if it is expected to end in time."""
    gang = entry.gang
    if not (state.reservations.of(Purpose.STARVING) and evictable_backfill.is_eligible(state, gang)):
        return ()
    nodes, reserved = state.capacity.nodes_of(placement.grants), against(state, gang, entry.key, lasts_s=0)
    owners = (each.owner for each in reserved.of(Purpose.STARVING) if not each.nodes.isdisjoint(nodes))
    return tuple(sorted(each.name for each in owners if evictable_backfill.could_evict(state, each, gang)))


def _borrows_from(state: state_views.StateView, reserved: Reservation, owner: gangs.Gang) -> bool:
    """Return whether a reservation's gang would have to borrow, and `owner` belongs to another tenant."""
    return reserved.owner.tenant != owner.tenant and not state.ledger.entitled(reserved.owner)


def completes_leaders(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang consists of the followers of a running gang.

    No reservation of a starving gang then excludes it. That gang may need the devices which the leaders keep until
    their followers have run.
    """
    return any(role.followers for name in gang.parents if name in state.held for role in state.held[name].gang.roles)


def _booked(state: state_views.StateView, gang: gangs.Gang, at: float) -> list[Reservation]:
    """Return the advance reservations whose nodes the gang may not be allocated at the time `at`.

    A gang that already runs on those nodes may replace its pods there until the reservation starts.
    """
    if not state.reservations.of(Purpose.CALENDAR):
        return []
    holding = state.held[gang.name] if gang.name in state.held else None
    ran_s, own = (holding.ran_s(state.now), state.capacity.nodes_of(holding.placement.grants)) if holding else (0.0, [])
    run_s, limits = gang_times.known_run_s(state, gang), gang_times.limits(state, gang)
    # A gang that overruns its estimate could not be evicted during its minimum runtime.
    run_s = max(run_s, limits.min_runtime_s) - ran_s if run_s > ran_s else math.inf
    found = state.reservations.calendar_against(state.lineage(gang.tenant), run_s, limits.limit_s - ran_s, at)
    return [each for each in found if each.needed_at <= at or each.nodes.isdisjoint(own)]


def out_of_reach(state: state_views.StateView, gang: gangs.Gang) -> set[str]:
    """Return the gangs that run entirely on nodes from which advance reservations exclude `gang`."""
    return _entirely_on(state, _booked(state, gang, state.now))


def out_of_others_reach(state: state_views.StateView) -> set[str]:
    """Return the gangs that run entirely on nodes booked for their own tenant, so that no other tenant can preempt them."""
    active = (each for each in state.reservations.of(Purpose.CALENDAR).values() if each.needed_at <= state.now)
    own = (each for each in active if not state.ledger.tree[each.owner.tenant].has_children)
    return {name for each in own for name in _entirely_on(state, [each]) if each.is_for(state.held[name].gang)}


def _entirely_on(state: state_views.StateView, reserved: Iterable[Reservation]) -> set[str]:
    row = state.scoring.topology.row
    booked = {row[node] for each in reserved for node in each.nodes if node in row}
    there = {each for node in booked for each in state.held.on_node(node)}
    return {each.gang.name for each in there if booked.issuperset(each.placement.nodes)}


def against_move(state: state_views.StateView, entry: queues.Waiting, moved: gangs.Gang) -> frozenset[str]:
    """Return the nodes that a gang may not use if it is moved for a waiting one.

    It gets nodes at the waiting gang's position in the queue, but may run for longer than that gang. Advance
    reservations treat it as a gang that starts again.
    """
    return _closed_in_turn(state, entry) | against(state, replace(moved, name="")).nodes


def closed_to_moves(state: state_views.StateView, entry: queues.Waiting) -> frozenset[str]:
    """Return the nodes to which no resumable gang may move for a waiting one.

    They include the nodes of all other starving gangs, which would evict it again.
    """
    others = (each.nodes for each in state.reservations.starving if not each.is_for(entry.gang))
    return _closed_in_turn(state, entry).union(*others)


def _closed_in_turn(state: state_views.StateView, entry: queues.Waiting) -> frozenset[str]:
    """Return the nodes that are reserved against a waiting gang if it cannot backfill, ignoring advance reservations."""
    in_turn = against(state, entry.gang, entry.key, lasts_s=0).reservations
    return frozenset(node for each in in_turn if each.purpose is not Purpose.CALENDAR for node in each.nodes)


def quota_against(state: state_views.StateView, entry: queues.Waiting) -> Reservation | None:
    """Return the reservation of quota for another gang that this waiting gang would use up by starting, or None."""
    return starving_quota_against(state, entry) or lending.quota_against(state, entry.gang)


def starving_quota_against(state: state_views.StateView, entry: queues.Waiting) -> Reservation | None:
    """Return the reservation of a starving gang whose quota this waiting gang would use up by starting, or None."""
    if entry.gang.parents and completes_leaders(state, entry.gang):
        return None
    served, fairer = state.notices.postponed, functools.partial(queue_order.has_fairer_claim, state, entry.gang)
    return state.reservations.quota_against(
        entry, state.ledger, state.config.rules.is_strict, state.now, served, fairer
    )


def quota_allows(state: state_views.StateView, entry: queues.Waiting) -> bool:
    """Return whether a waiting gang fits in its tenant's quota without using quota reserved for another gang."""
    return state.ledger.is_within_limits(entry.gang) and quota_against(state, entry) is None


def _against_growth(state: state_views.StateView, gang: gangs.Gang) -> list[Reservation]:
    """Return the reservations that restrict a running elastic gang which grows beyond its minimum; otherwise []."""
    if gang.name in state.held and 0 < gang.min_member <= len(state.held[gang.name].placement.grants) < gang.size:
        return state.reservations.against_growth(gang, gang_times.expected_end(state, state.held[gang.name]))
    return []


def quota_against_growth(state: state_views.StateView, gang: gangs.Gang) -> list[Reservation]:
    """Return the quota reservations of the tenant's waiting gangs that take precedence over this gang's growth."""
    own = (each for each in _against_growth(state, gang) if each.quota is not None and each.owner.tenant == gang.tenant)
    return [each for each in own if each.owner.name in state.queue.waiting]


def beyond_quota(state: state_views.StateView, gang: gangs.Gang) -> reasons.Rejection | None:
    """Return the rejection if quota, or quota reserved for others, forbids a running gang to grow to `gang`; else None."""
    had = state.held[gang.name].counted()
    if gang.size == had.size and quotas.requested_milli(gang) == quotas.requested_milli(had) < quotas.gpu_milli(gang):
        return (
            None  # Only the charge for CPU and memory can have grown, and a resize of running pods cannot be refused.
        )
    refused = state.ledger.refusal(gang, had)
    for reserved in quota_against_growth(state, gang) if refused is None else ():
        both = state.ledger.need(gang) - state.ledger.need(had) + (reserved.quota or 0)
        if not state.ledger.allows_more(gang.tenant, both):
            return behind_quota(gang, reserved)
    if refused is None and (owed := lending.quota_against(state, gang, had)) is not None:
        return behind_quota(gang, owed)
    return refused


def has_quota_to_grow(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a running gang could grow to `gang` if the cluster had the capacity."""
    refused = beyond_quota(state, gang)
    return refused is None or refused.reason is reasons.Reason.GPUS


def behind_quota(gang: gangs.Gang, reserved: Reservation) -> reasons.Rejection:
    """Build the rejection for a gang that waits because quota is reserved for another gang."""
    cause = Cause.of("BehindQuota", gang=reserved.owner.name, tenant=reserved.owner.tenant)
    return reasons.Rejection(gang.name, reasons.Reason.QUEUED, causes=(cause,))
