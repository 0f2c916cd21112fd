"""Finds the borrowing gangs that a gang may preempt so that its tenant gets its fair share.

The two subtrees directly below the tenants' common ancestor are compared. After the preemption, the preemptor's subtree
must borrow no more, relative to its weight, than the victims' subtree. This must hold both with and without past usage,
so history can forbid a preemption but never cause one. Tenants without a Tenant object do not take part, except that a
parent within its nominal quota can reclaim from any tenant.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

from scheduler.gang import quotas
from scheduler.model import gangs


@dataclass(slots=True, eq=False)
class Claim:
    """A simulated fair-share preemption: a scratch ledger in which `gang` has started, and victims are removed in turn."""

    ledger: quotas.Ledger
    gang: gangs.Gang
    now: float
    _trial: quotas.Ledger = field(init=False)

    def __post_init__(self) -> None:
        self._trial = self.ledger.trial()
        self._trial.charge(self.gang, +1)

    def take(self, victim: gangs.Gang, stays: gangs.Gang | None = None) -> bool:
        """Remove a victim's usage from the simulation if fair sharing allows preempting it; return whether it does.

        `stays` is the part of an elastic victim that keeps running.
        """
        trial = self._trial
        if not trial.is_borrowed(victim, self.gang.tenant):
            return False
        self._count(victim, stays, -1)
        fair = self.is_ahead_of(victim.tenant)
        if not fair:
            self._count(victim, stays, +1)
        return fair

    def may_take(self, victim: gangs.Gang, stays: gangs.Gang | None = None) -> bool:
        """Return whether fair sharing allows preempting a victim, without recording the preemption."""
        fair = self.take(victim, stays)
        if fair:
            self._count(victim, stays, +1)
        return fair

    def _count(self, victim: gangs.Gang, stays: gangs.Gang | None, sign: int) -> None:
        self._trial.charge(victim, sign)
        if stays is not None:
            self._trial.charge(stays, -sign)

    def is_ahead_of(self, tenant: str) -> bool:
        """Return whether the preemptor's subtree borrows no more, relative to its weight, than the subtree of `tenant`."""
        tree = self.ledger.tree
        own, other = tree.sides(self.gang.tenant, tenant)
        if not (own and other):
            return False
        (present, with_past), (theirs, theirs_with_past) = self._shares(own[-1]), self._shares(other[-1])
        both = tree[self.gang.tenant].is_object and tree[tenant].is_object
        return (not present and own[-1] != self.gang.tenant) or (
            both and present <= theirs and with_past <= theirs_with_past
        )

    def _shares(self, name: str) -> tuple[float, float]:
        return self.ledger.shares.as_if(self._trial.use, name, self.now)


def may_claim(ledger: quotas.Ledger, gang: gangs.Gang, claimed_share: Collection[str]) -> bool:
    """Return whether a gang may preempt for fair sharing: it has a Tenant object, may borrow, and has not done so before."""
    return ledger.tree[gang.tenant].is_object and gang.name not in claimed_share and not gang.guaranteed


Offer = tuple[gangs.Gang, gangs.Gang | None]
"""A running gang and the part of it that would keep running after preemption, or None for a full eviction."""


def victim_sets(
    ledger: quotas.Ledger, gang: gangs.Gang, able: Sequence[Offer], now: float
) -> Iterator[list[gangs.Gang]]:
    """Yield growing sets of fair-share preemption candidates, starting with the tenant that has the highest share.

    The caller must still check that the victims it picks are fair together.
    """
    claim, tree = Claim(ledger, gang, now), ledger.tree
    ahead = {tenant: claim.is_ahead_of(tenant) for tenant in {other.tenant for other, _ in able}}
    each = [offer for offer in able if ahead[offer[0].tenant] and claim.may_take(*offer)]
    if not each:
        return

    def rank(tenant: str) -> list[float]:
        return [ledger.shares.share(ledger.use, name, now) for name in reversed(tree.sides(gang.tenant, tenant)[1])]

    ranks = {tenant: rank(tenant) for tenant in {other.tenant for other, _ in each}}
    each.sort(key=lambda offer: ranks[offer[0].tenant], reverse=True)
    together = [offer[0] for offer in each if claim.take(*offer)]
    highest = [other for other in together if other.tenant == together[0].tenant]
    yield highest
    if len(together) > len(highest):
        yield together
    if len(each) > len(together):
        yield [other for other, _ in each]
