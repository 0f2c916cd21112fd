"""Whom a reservation of nodes excludes, restated from the manual.

The model reads the fields of the machine's reservations, and none of its rules. It knows neither fair shares nor learned
run times, so it has two answers: `forbids` is true only where the manual leaves no doubt, and `may_exclude` is false only
there.
"""

import math

from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.model import gangs
from tests.core.gang import ledger

FOR_WAITING_GANGS = Purpose.STARVING, Purpose.QUOTA, Purpose.NOMINAL


def may_exclude(book: ledger.Ledger, reserved: Reservation, gang: gangs.Gang) -> bool:
    """Return whether a reservation can be the reason why a gang waits."""
    owner = reserved.owner
    if reserved.purpose is Purpose.CALENDAR:
        return owner.tenant not in book.lineage(gang.tenant)
    if reserved.purpose is Purpose.NOMINAL:
        borrows = owner.tenant != gang.tenant and book.guarantor(gang) != gang.tenant
        return borrows and (gang.serves or not reserved.services_only)
    is_own = owner.name == gang.name or (reserved.purpose is Purpose.FOLLOWERS and owner.name in gang.parents)
    if reserved.purpose is Purpose.ABSENT:
        return owner.priority > gang.priority
    return not is_own and owner.priority >= gang.priority


def forbids(book: ledger.Ledger, reserved: Reservation, gang: gangs.Gang, now: float) -> bool:
    """Return whether a waiting gang must not start on a reservation's nodes."""
    owner = reserved.owner
    if not may_exclude(book, reserved, gang):
        return False
    if reserved.purpose is Purpose.CALENDAR:
        return now >= reserved.needed_at or (bool(gang.expected_s) and now + _shortest_s(gang) > reserved.needed_at)
    if any(name in book.pods for name in gang.parents):
        return False  # The rest of a workload that has started yields to no other gang.
    if reserved.purpose in (*FOR_WAITING_GANGS, Purpose.NOTICE) and book.state[owner.name] != "waiting":
        return False
    if reserved.purpose is Purpose.ABSENT and book.has_quotas and owner.tenant != gang.tenant:
        return not book.guarantor(gang)  # A priority does not override another tenant's quota.
    if reserved.purpose is Purpose.NOMINAL:
        returns_at_once = reserved.reclaims and gang.preemptible and not gang.notice_s
        ends_in_time = now + (gang.time_limit_s or math.inf) <= reserved.needed_at
        borrows = not book.guarantor(gang) and reserved.guarantor not in book.lineage(gang.tenant)
        # Each of the two may fit in its quota by making small jobs borrow instead.
        both_displace = reserved.displaces and book.need(gang) <= book.nominal(gang.tenant)
        return borrows and book.need(gang) > 0 and not (returns_at_once or ends_in_time or both_displace)
    if reserved.purpose is Purpose.STARVING:
        if owner.preempts and (ledger.is_resumable(gang) or _could_be_evicted(book, gang, owner)):
            return False  # S14 checks that it gives way.
        return now + _shortest_s(gang) > reserved.needed_at + 0.001 and is_behind(book, reserved, gang, now)
    return True


def _could_be_evicted(book: ledger.Ledger, gang: gangs.Gang, owner: gangs.Gang) -> bool:
    """Return whether a starving gang may evict a job that is not resumable: no quota protects it from another tenant."""
    is_protected = gang.tenant != owner.tenant and book.guarantor(gang) not in ("", *book.lineage(owner.tenant))
    return book.reclaims and ledger.can_restart(gang) and not is_protected


def forbids_growth(book: ledger.Ledger, reserved: Reservation, gang: gangs.Gang, now: float) -> bool:
    """Return whether a running gang that grows to `gang` must not put its new pods on a reservation's nodes."""
    if reserved.purpose is Purpose.CALENDAR:
        return now >= reserved.needed_at and may_exclude(book, reserved, gang)
    if not 0 < gang.min_member <= len(book.pods[gang.name]) < gang.size:
        return False  # It cannot run without these pods.
    if reserved.purpose is Purpose.NOMINAL:
        return forbids(book, reserved, gang, now)
    ends_at = max(now, book.started_at[gang.name] + _shortest_s(gang))
    return (
        reserved.purpose is not Purpose.MISSING_PODS
        and reserved.owner.name not in gang.parents
        and may_exclude(book, reserved, gang)
        and ends_at > reserved.needed_at
    )


def is_behind(book: ledger.Ledger, reserved: Reservation, gang: gangs.Gang, now: float) -> bool:
    """Return whether a gang is certainly behind the starving gang of a reservation."""
    owner = reserved.owner
    # A reclaim in this very event may have brought the starving gang's tenant back within its quota.
    has_returned_loan = any(
        at == now and book.known[name].tenant == owner.tenant for name, at in book.queued_again_at.items()
    )
    if book.has_quotas and (
        has_returned_loan or book.guarantor(owner) != owner.tenant
    ):  # Nominal quotas and fair shares come first.
        rivals = bool(book.tenants) and gang.tenant != owner.tenant and gang.priority == owner.priority
        if rivals or book.guarantor(gang):
            return False
    if gang.priority != owner.priority:
        return gang.priority < owner.priority
    return holds_against_equals(reserved) and book.submitted_at[gang.name] > book.reserved_since(reserved)


def holds_against_equals(reserved: Reservation) -> bool:
    """Return False for the earlier reservation of a gang, which holds only against lower priorities."""
    return reserved.key[1] < math.inf


def _shortest_s(gang: gangs.Gang) -> float:
    """Return the shortest run time that the machine may assume for a gang."""
    return min(gang.expected_s or (math.inf if gang.serves else 0.0), gang.time_limit_s or math.inf)
