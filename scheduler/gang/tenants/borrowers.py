"""Which borrowers a gang may preempt so that its tenant gets its fair share.

Where the paths of two tenants part, the gang's side must, with the gang, borrow no more for its weight than the victims'
side does without them. That has to hold with past use and without it: past use can forbid a preemption, never cause one.
A tenant without a Tenant object takes no part, except that a parent within its nominal quota reclaims from anybody.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from scheduler.gang import quotas
from scheduler.model import gangs


@dataclass(slots=True, eq=False)
class Claim:
    """A gang that borrows, as if it had started and the victims so far had left."""

    ledger: quotas.Ledger
    gang: gangs.Gang
    now: float
    _trial: quotas.Ledger = field(init=False)

    def __post_init__(self) -> None:
        self._trial = self.ledger.trial()
        self._trial.charge(self.gang, +1)

    def take(self, victim: gangs.Gang, stays: gangs.Gang | None = None) -> bool:
        """Count a victim as gone, but for the pods that stay, if that is fair; return whether it is."""
        trial = self._trial
        if not trial.is_borrowed(victim, self.gang.tenant):
            return False
        self._count(victim, stays, -1)
        fair = self.is_ahead_of(victim.tenant)
        if not fair:
            self._count(victim, stays, +1)
        return fair

    def may_take(self, victim: gangs.Gang, stays: gangs.Gang | None = None) -> bool:
        """Return what `take` would, and change nothing."""
        fair = self.take(victim, stays)
        if fair:
            self._count(victim, stays, +1)
        return fair

    def _count(self, victim: gangs.Gang, stays: gangs.Gang | None, sign: int) -> None:
        self._trial.charge(victim, sign)
        if stays is not None:
            self._trial.charge(stays, -sign)

    def is_ahead_of(self, tenant: str) -> bool:
        """Return whether the gang's side borrows no more for its weight than that of another tenant."""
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


def may_claim(ledger: quotas.Ledger, gang: gangs.Gang) -> bool:
    """Return whether a gang may preempt for a share at all."""
    return ledger.tree[gang.tenant].is_object and gang.name not in ledger.shares.preemptors and not gang.guaranteed


Offer = tuple[gangs.Gang, gangs.Gang | None]
"""A running gang, and the least with which it runs on if it gives up pods."""


def victim_sets(
    ledger: quotas.Ledger, gang: gangs.Gang, able: Sequence[Offer], now: float
) -> Iterator[list[gangs.Gang]]:
    """Yield ever more of some gangs: those of the tenant with the highest share, then all. Not every subset is fair."""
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
