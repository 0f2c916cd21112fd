"""Reservations of nodes and quota, and the rules for which gangs they exclude.

A reservation allocates no devices. The modules of `scheduler/core/gang/reservations/` decide when to create one.

A reservation excludes the gangs behind its place in the queue, except those that are expected to end before it is
needed. Starving gangs, gangs within their nominal quota, the missing pods of a running gang, the followers of a leader
and the calendar (`scheduler/core/gang/reservations/calendars.py`) all use it. Another kind is one `Purpose` and one row of
`POLICIES`; also review `Reservations.may_unblock_growth_since`, `Reservations.may_use_reserved_nodes_at_position` and the
explanations of a wait. Starts, growth, moves, backfill, cache keys and explanations all ask
`exclusions.find_exclusions` which nodes a gang may not have. `scheduler/core/gang/reservations/endless_gangs.py` says
whether the owner of a reservation can be expected to start.
"""

import enum
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.core.gang.parts import queues
from scheduler.core.gang.tenants import quotas, tenant_trees
from scheduler.core.model import gangs
from scheduler.core.model.advance_reservations import AdvanceReservation, Booking
from scheduler.core.model.causes import Cause, Source

MAX_NODES_IN_MESSAGE = 4
"""The maximum number of nodes that a message lists by name."""

AHEAD_OF_ALL: queues.Key = -(1 << 63), -math.inf, 0


class Purpose(enum.StrEnum):
    """Why capacity is reserved. An owner has at most one reservation for each purpose."""

    STARVING = enum.auto()  # nodes for a gang that is past its starvation deadline
    QUOTA = enum.auto()  # quota for gangs that are past their starvation deadline
    NOTICE = enum.auto()  # nodes for a gang whose victims have notice of eviction
    MISSING_PODS = enum.auto()  # nodes for the missing pods of a running gang
    ABSENT = enum.auto()  # nodes for a queued gang that will preempt once its pods are recreated
    RECOVERY = enum.auto()  # nodes that a queued gang has lost, and gets back if they return
    FOLLOWERS = enum.auto()  # nodes for the pods that are created once their leaders run
    CALENDAR = enum.auto()  # nodes of an advance reservation, from `needed_at` on; the owner has its name and tenant
    NOMINAL = enum.auto()  # nodes and quota that are not lent, for gangs that wait within a nominal quota


class ReservationRules(NamedTuple):
    """The rules for one kind of reservation.

    `is_for(owner, gang)` returns whether `gang` may use it. `stops_growth` is whether it also excludes the additional
    pods of running elastic gangs. `by_position` is whether a gang's queue position decides if it is excluded. `cause` names
    such reservations to a gang that they exclude. It is None where the gang's rejection has the details.
    """

    is_for: Callable[[gangs.Gang, gangs.Gang], bool]
    cause: Callable[[Sequence[Reservation]], Cause] | None
    stops_growth: bool
    by_position: bool = True


def _is_owner(owner: gangs.Gang, gang: gangs.Gang) -> bool:
    return gang.name == owner.name


def _shares_tenant(owner: gangs.Gang, gang: gangs.Gang) -> bool:
    return gang.tenant == owner.tenant


def _sorted_owner_names(reservations: Iterable[Reservation]) -> tuple[str, ...]:
    return tuple(sorted(each.owner.name for each in reservations))


def _build_reserved_for_gang_cause(reservation: Reservation) -> Cause:
    """Return the cause that tells an excluded gang which nodes are reserved, and for whom."""
    return Cause.from_facts(
        "ReservedForGang", Source.NONE, gang=reservation.owner.name, nodes=tuple(sorted(reservation.nodes))
    )


POLICIES = {
    Purpose.STARVING: ReservationRules(
        _is_owner, lambda found: _build_reserved_for_gang_cause(found[0]), stops_growth=True
    ),
    Purpose.QUOTA: ReservationRules(_is_owner, None, stops_growth=True),
    Purpose.NOTICE: ReservationRules(
        _is_owner, lambda found: Cause.from_facts("ReservedForPreemptor", gang=found[0].owner.name), stops_growth=True
    ),
    Purpose.MISSING_PODS: ReservationRules(
        _is_owner,
        lambda found: Cause.from_facts("ReservedForMissingPods", gangs=_sorted_owner_names(found)),
        stops_growth=False,
    ),
    Purpose.ABSENT: ReservationRules(
        _is_owner,
        lambda found: Cause.from_facts("ReservedForMissingPods", gangs=_sorted_owner_names(found)),
        stops_growth=False,
    ),
    Purpose.RECOVERY: ReservationRules(
        _is_owner,
        lambda found: Cause.from_facts("ReservedForMissingPods", gangs=_sorted_owner_names(found)),
        stops_growth=True,
    ),
    Purpose.FOLLOWERS: ReservationRules(
        lambda owner, gang: gang.is_follower_of(owner.name),
        lambda found: Cause.from_facts("ReservedForFollowers", gangs=_sorted_owner_names(found)),
        stops_growth=True,
    ),
    Purpose.CALENDAR: ReservationRules(_shares_tenant, None, stops_growth=False, by_position=False),
    Purpose.NOMINAL: ReservationRules(_shares_tenant, None, stops_growth=False, by_position=False),
}


@dataclass(frozen=True, slots=True)
class Reservation:
    """Nodes or quota that are set aside for one gang, and denied to gangs behind a position in the queue.

    Attributes
    ----------
    owner : Gang
        The gang that it is for, with all requested pods.
    key : Key
        That queue position: the owner's own, or `key_at_front_of_priority`.
    nodes : frozenset of str
        Empty while the pods fit nowhere.
    quota : int or None
        The reserved quota of the owner's tenant, in milli-GPUs.
    borrows : bool
        Whether `quota` exceeds the tenant's nominal quota, so that other tenants' usage matters too.
    needed_at : float
        The owner's predicted start. Gangs that finish earlier may backfill.
    until : float
        When the reservation expires.
    stays : tuple of int
        For `MISSING_PODS`, as in `events.GangChanged`.
    pods : int
        For `FOLLOWERS`, the number of pods that are still expected.
    drain_s : float
        For `CALENDAR`, as in `AdvanceReservation`.
    guarantor : str
        For `NOMINAL`, the owner's `Ledger.lowest_tenant_with_nominal_room`.
    reclaims : bool
        For `NOMINAL`, whether the owner will preempt borrowers once that lets it start.
    load : tuple of ((tenant, model), int)
        For `NOMINAL`, the milli-GPUs that the owner needs under each limit that it shares with other tenants.
    review_at : float
        When time alone can make it wrong: the predicted start has passed, or a running gang has lost its end.
    beside : frozenset of str
        For `STARVING`, the gangs without an end that ran on the nodes when these were chosen, and leave enough of them.
    services_only : bool
        For `NOMINAL`, whether the owner is not expected to start. Jobs may then borrow, but services would be further
        blockers.
    awaits_new_pods : bool
        For `MISSING_PODS`, whether those pods have yet to be created.
    displaces : bool
        For `NOMINAL`, see `Ledger.would_turn_small_jobs_into_borrowers`.
    predicted_at : float
        For `STARVING`, the earliest start that was ever predicted. `overdue_starts` can move `needed_at` beyond it.
    """

    purpose: Purpose
    owner: gangs.Gang
    key: queues.Key
    nodes: frozenset[str] = frozenset()
    quota: int | None = None
    borrows: bool = False
    needed_at: float = -math.inf
    until: float = math.inf
    stays: tuple[int, ...] = ()
    pods: int = 0
    drain_s: float = 0.0
    guarantor: str = ""
    reclaims: bool = False
    load: tuple[tuple[tuple[str, str], int], ...] = ()
    review_at: float = math.inf
    beside: frozenset[str] = frozenset()
    services_only: bool = False
    awaits_new_pods: bool = False
    displaces: bool = False
    predicted_at: float = -math.inf

    @property
    def negated_priority(self) -> int:
        """The priority of the reservation's queue position, negated so that higher priorities sort first."""
        negated_priority, _, _ = self.key
        return negated_priority

    @property
    def submission_number(self) -> int:
        """The submission number of the reservation's queue position, or 0 if it is at the front of its priority."""
        _, _, number = self.key
        return number

    @property
    def nodes_reserved_cause(self) -> Cause:
        """The cause that lists the reserved nodes in the owner's wait reason."""
        return Cause.from_facts("NodesReserved", nodes=tuple(sorted(self.nodes)))

    def is_reserved_for(self, gang: gangs.Gang) -> bool:
        """Return whether this reservation was made for `gang`, so that the gang may use it."""
        return POLICIES[self.purpose].is_for(self.owner, gang)

    def competes_for_quota_with(self, gang: gangs.Gang) -> bool:
        """Return whether `gang` competes for the reserved quota: it has the owner's tenant, or the owner has to borrow."""
        return self.borrows or gang.tenant == self.owner.tenant

    def excludes_gang(
        self, gang: gangs.Gang, queue_position: queues.Key, expected_run_time_s: int | None, now: float
    ) -> bool:
        """Return whether a waiting gang is denied this reservation: it is further back in the queue and cannot backfill."""
        # Round, so that the microseconds between events do not affect the decision.
        backfills = (
            expected_run_time_s and expected_run_time_s <= round(self.needed_at - now, 3) and not self.owner.keeps_order
        )
        return queue_position > self.key and not backfills and not self.is_reserved_for(gang)


class QuotaIndex(NamedTuple):
    """The quota reservations under each node of the tenant tree, and the largest reserved quota in milli-GPUs."""

    by_ancestor: dict[str, list[Reservation]]
    largest_milli: int


class BorrowingTerms(NamedTuple):
    """The terms on which a gang would borrow quota.

    `ends_at` comes from its hard time limit, because nothing enforces an estimated run time.
    """

    tenant: str
    guarantor: str
    reclaimable: bool
    ends_at: float
    serves: bool = False

    def has_weaker_claim_than(self, reservation: Reservation, tree: tenant_trees.TenantTree) -> bool:
        """Return whether this borrower must yield to `reservation`, which is for a gang within another nominal quota.

        Of two gangs, at most one goes before the other.
        """
        if self.guarantor == self.tenant:  # Only the small jobs that the gang displaces would borrow.
            return reservation.guarantor == reservation.owner.tenant and not reservation.displaces
        return self.guarantor == tenant_trees.ROOT or self.guarantor in tree[reservation.guarantor].path


class WithheldCapacity(NamedTuple):
    """The `NOMINAL` reservations that exclude a borrower, with the union of their nodes and the sum of their loads."""

    reservations: tuple[Reservation, ...] = ()
    nodes: frozenset[str] = frozenset()
    load: tuple[tuple[tuple[str, str], int], ...] = ()


@dataclass(frozen=True, slots=True)
class CalendarEntry:
    """An advance reservation and its booked nodes. If `refusal` is set, `booking` is the last successful one."""

    wanted: AdvanceReservation
    booking: Booking | None = None
    refusal: Cause | None = None


@dataclass(frozen=True, slots=True)
class Calendar:
    """All advance reservations by name, oldest first.

    `epoch_s` is the Unix time at which the scheduler's own clock reads 0. `check_at` is the next time at which gangs
    may have to be evicted.
    """

    entries: Mapping[str, CalendarEntry] = field(default_factory=dict)
    epoch_s: float = 0.0
    check_at: float = math.inf


def key_at_front_of_priority(gang: gangs.Gang) -> queues.Key:
    """Return a queue key that sorts before all waiting gangs of this gang's priority."""
    return -gang.priority, -math.inf, 0


@dataclass(slots=True)
class Reservations:
    """All node and quota reservations of a decision machine, by purpose and owner."""

    _by_purpose: dict[Purpose, dict[str, Reservation]] = field(default_factory=lambda: {each: {} for each in Purpose})
    _quotas: QuotaIndex | None = field(default=None, compare=False, init=False)
    _withheld: dict[BorrowingTerms, WithheldCapacity] = field(default_factory=dict, compare=False, init=False)

    def __iter__(self) -> Iterator[Reservation]:
        return iter([each for by_owner in self._by_purpose.values() if by_owner for each in by_owner.values()])

    def __bool__(self) -> bool:
        return any(self._by_purpose.values())

    def copy(self) -> Reservations:
        return Reservations({purpose: dict(by_owner) for purpose, by_owner in self._by_purpose.items()})

    def copy_returned_to_host(self, host: queues.QueueEntry) -> Reservations:
        """Return a copy in which a starving gang has a reservation, and no waiting gang that never preempts has one."""
        other = Reservations(
            {
                purpose: {
                    name: each
                    for name, each in by_owner.items()
                    if each.owner.preempts or purpose not in (Purpose.STARVING, Purpose.QUOTA, Purpose.NOMINAL)
                }
                for purpose, by_owner in self._by_purpose.items()
            }
        )
        other.add(Reservation(Purpose.STARVING, host.gang, host.key, frozenset()))
        return other

    def with_purpose(self, purpose: Purpose) -> Mapping[str, Reservation]:
        """Return the reservations for a purpose, by the names of their owners."""
        return self._by_purpose[purpose]

    @property
    def of_starving_gangs(self) -> tuple[Reservation, ...]:
        """The node reservations of starving gangs. No two have a node in common."""
        return tuple(self._by_purpose[Purpose.STARVING].values())

    def add(self, reservation: Reservation) -> None:
        """Add a reservation, in place of the one that its owner has for the same purpose."""
        self._by_purpose[reservation.purpose][reservation.owner.name] = reservation
        self._invalidate_caches(reservation.purpose)

    def remove(self, purpose: Purpose, owner: str) -> Reservation | None:
        """Remove a reservation and return it; None if there is none."""
        self._invalidate_caches(purpose)
        return self._by_purpose[purpose].pop(owner, None)

    def replace_all_with_purpose(self, purpose: Purpose, by_owner: Mapping[str, Reservation] | None = None) -> None:
        """Replace all reservations for a purpose, by default with none. Earlier `with_purpose` results stay valid."""
        self._by_purpose[purpose] = dict(by_owner) if by_owner else {}
        self._invalidate_caches(purpose)

    def _invalidate_caches(self, purpose: Purpose) -> None:
        """Drop the cached results that depend on the reservations for this purpose."""
        if purpose is Purpose.QUOTA:
            self._quotas = None
        elif purpose is Purpose.NOMINAL:
            self._withheld = {}

    def _competing_quota_reservations(self, gang: gangs.Gang, ledger: quotas.Ledger) -> Iterable[Reservation]:
        """Return the quota reservations that a gang competes with: its tenant's, and those under a nearly full ancestor."""
        every = self._by_purpose[Purpose.QUOTA].values()
        if not every:
            return ()
        below, largest = self._quota_reservations_by_ancestor_tenant(ledger)
        node = ledger.use.highest_ancestor_over_limit(gang.tenant, ledger.full_cost_milli(gang) + largest)
        return below.get(node, ()) if node else every

    def quota_reservations_affecting_tenant(self, tenant: str, ledger: quotas.Ledger) -> list[Reservation]:
        """Return the quota reservations that could block any gang of a tenant, outside mode ``fifo``."""
        every = self._by_purpose[Purpose.QUOTA].values()
        if not every:
            return []
        highest = bounds[-1][0] if (bounds := ledger.tree.ceilings_that_apply_to(tenant)) else tenant
        near = self._quota_reservations_by_ancestor_tenant(ledger).by_ancestor.get(highest, ()) if highest else every
        return [each for each in near if each.borrows or each.owner.tenant == tenant]

    def _quota_reservations_by_ancestor_tenant(self, ledger: quotas.Ledger) -> QuotaIndex:
        """Return the quota reservations below each node of the tree of tenants, and the largest reserved quota."""
        if self._quotas is None:
            every = self._by_purpose[Purpose.QUOTA].values()
            self._quotas = QuotaIndex({}, max(each.quota or ledger.minimum_cost_milli(each.owner) for each in every))
            for each in every:
                for node in ledger.tree[each.owner.tenant].path:
                    self._quotas.by_ancestor.setdefault(node, []).append(each)
        return self._quotas

    def remove_expired(self, now: float) -> bool:
        """Remove the reservations that have expired; return whether there were any."""
        expired = [each for each in self if each.until <= now] if self else ()
        for each in expired:
            self.remove(each.purpose, each.owner.name)
        return bool(expired)

    def may_unblock_growth_since(self, before: Reservations) -> bool:
        """Return whether the reservations have changed since `before` in a way that may let a running gang add pods."""
        short = before.with_purpose(Purpose.MISSING_PODS)
        compared = Purpose.CALENDAR, Purpose.NOMINAL, Purpose.NOTICE, Purpose.RECOVERY
        if any(before.with_purpose(each) != self.with_purpose(each) for each in compared):
            return True
        if any(
            each.nodes and (name not in short or each.nodes != short[name].nodes)
            for name, each in self.with_purpose(Purpose.MISSING_PODS).items()
        ):
            return True
        if not before.with_purpose(Purpose.FOLLOWERS).keys() <= self.with_purpose(Purpose.FOLLOWERS).keys():
            return True
        if any(
            old.nodes.difference(*(each.nodes for each in self.of_starving_gangs)) for old in before.of_starving_gangs
        ):
            return True
        return not before.with_purpose(Purpose.QUOTA).keys() <= self.with_purpose(Purpose.QUOTA).keys()

    # The reservations that exclude a gang.

    def node_reservations_that_exclude_gang(
        self,
        gang: gangs.Gang,
        queue_position: queues.Key,
        expected_run_time_s: int | None,
        now: float,
        position_against_starving: Callable[[Reservation], queues.Key] | None = None,
    ) -> list[Reservation]:
        """Return the reservations of nodes that exclude a waiting gang, each with the nodes that the gang may not use.

        A node that owners of equal priority have reserved for the same purpose is open to the gangs of both.
        `position_against_starving` returns the gang's position towards a starving gang's reservation, which quotas can
        change.
        """

        def excludes(each: Reservation) -> bool:
            place = (
                position_against_starving(each)
                if position_against_starving and each.purpose is Purpose.STARVING
                else queue_position
            )
            return each.excludes_gang(gang, place, expected_run_time_s, now)

        negated_priority, _, _ = queue_position
        found: list[Reservation] = []
        for by_owner in (each for purpose, each in self._by_purpose.items() if each and POLICIES[purpose].by_position):
            others = [each for each in by_owner.values() if each.nodes and excludes(each)]
            own = (
                {node for each in by_owner.values() if each.is_reserved_for(gang) for node in each.nodes}
                if others
                else None
            )
            found += (
                replace(each, nodes=each.nodes - own) if own and each.negated_priority == negated_priority else each
                for each in others
            )
        return found

    def advance_reservations_that_exclude_gang(
        self, tenant_and_ancestors: Collection[str], remaining_run_s: float, until_time_limit_s: float, now: float
    ) -> list[Reservation]:
        """Return the advance reservations that exclude a gang, regardless of its queue position.

        `remaining_run_s` is an estimate. It and `until_time_limit_s` are infinite if unknown.
        """

        def excludes(each: Reservation) -> bool:
            ends_in_time = now + min(remaining_run_s, until_time_limit_s) <= each.needed_at
            far_off = remaining_run_s == math.inf and now < each.needed_at - each.drain_s
            return not (ends_in_time or far_off or each.owner.tenant in tenant_and_ancestors)

        return list(filter(excludes, self._by_purpose[Purpose.CALENDAR].values()))

    def capacity_withheld_from_borrower(
        self, borrower: BorrowingTerms, tree: tenant_trees.TenantTree
    ) -> WithheldCapacity:
        """Return the nodes and quota that a gang may not borrow, because gangs within their quota wait for them."""
        every = self._by_purpose[Purpose.NOMINAL].values()
        if borrower.ends_at < math.inf:  # Ends between the same two starts share their answer.
            starts = (each.needed_at for each in every if each.needed_at >= borrower.ends_at)
            borrower = borrower._replace(ends_at=min(starts, default=math.inf))
        if borrower not in self._withheld:
            path, load = tree[borrower.tenant].path, Counter[tuple[str, str]]()
            found = tuple(
                each
                for each in every
                if each.guarantor not in path
                and (borrower.serves or not each.services_only)
                and borrower.has_weaker_claim_than(each, tree)
                and not ((borrower.reclaimable and each.reclaims) or borrower.ends_at <= each.needed_at)
            )
            for key, milli in (part for each in found for part in each.load):
                load[key] += milli
            nodes = frozenset[str]().union(*(each.nodes for each in found))
            self._withheld[borrower] = WithheldCapacity(found, nodes, tuple(load.items()))
        return self._withheld[borrower]

    def find_blocking_quota_reservation(
        self,
        entry: queues.QueueEntry,
        ledger: quotas.Ledger,
        fifo: bool,
        now: float,
        served: Collection[str] = (),
        goes_before: Callable[[gangs.Gang], bool] = lambda _: False,
    ) -> Reservation | None:
        """Return the first reservation whose quota a waiting gang would use up; with `fifo`, any of its own tenant.

        `served` names the reservation owners that only wait for their victims' eviction notices to end. The notice
        periods would add up if they blocked a gang that leaves them enough quota, or has to free its own.
        `goes_before` says which owners the gang may overtake by fair share.
        """
        gang = entry.gang
        for each in self._competing_quota_reservations(gang, ledger):
            applies = each.competes_for_quota_with(gang) and each.excludes_gang(
                gang, entry.key, entry.request_group.lasts_s, now
            )
            if not applies or goes_before(each.owner):
                continue
            if each.owner.name in served:
                competes = ledger.has_quota_for(gang) and ledger.would_take_quota_needed_by(gang, each.owner)
            else:
                competes = (
                    gang.tenant == each.owner.tenant if fifo else ledger.would_take_quota_needed_by(gang, each.owner)
                )
            if competes:
                return each
        return self._find_blocking_follower_quota_reservation(entry, ledger, now) if ledger.quotas else None

    def _find_blocking_follower_quota_reservation(
        self, entry: queues.QueueEntry, ledger: quotas.Ledger, now: float
    ) -> Reservation | None:
        """Return a reservation for followers of a waiting gang's tenant if the gang would leave them too little quota."""
        gang, followed = entry.gang, self._by_purpose[Purpose.FOLLOWERS].values()
        own = [
            each
            for each in followed
            if each.competes_for_quota_with(gang) and each.excludes_gang(gang, entry.key, None, now)
        ]
        expected = sum(ledger.minimum_cost_milli(each.owner) - ledger.full_cost_milli(each.owner) for each in own)
        return (
            own[0]
            if expected > 0
            and not ledger.has_quota_for_more_milli(gang.tenant, ledger.minimum_cost_milli(gang) + expected)
            else None
        )

    def may_use_reserved_nodes_at_position(self, key: queues.Key) -> bool:
        """Return whether a gang at queue position `key` might use reserved nodes that identical gangs were denied."""
        by_place = (each for each in self if POLICIES[each.purpose].by_position)
        return any(key < each.key if each.purpose is Purpose.STARVING else each.nodes or each.pods for each in by_place)

    def reservations_blocking_growth(self, gang: gangs.Gang, ends_at: float) -> list[Reservation]:
        """Return the reservations that a running gang, expected to finish at `ends_at`, may not use for optional pods."""
        ahead = (
            each for each in self if POLICIES[each.purpose].stops_growth and each.negated_priority <= -gang.priority
        )
        return [each for each in ahead if ends_at > each.needed_at and not gang.is_follower_of(each.owner.name)]
