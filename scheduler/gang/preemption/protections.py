"""Decides where the protections that users give their gangs end: at their tenant's nominal quota.

Between tenants, a priority only orders the victims. A gang that is not preemptible, or in its cooldown, is safe as long
as all such gangs of its tenant fit in the nominal quota together.
"""

from scheduler.gang.parts import holdings
from scheduler.gang.tenants import quotas
from scheduler.model import gangs


def overridden(held: holdings.Holdings, ledger: quotas.Ledger, claimant: gangs.Gang) -> frozenset[str]:
    """Return the gangs of other tenants that `claimant` may preempt although their users have protected them."""
    if not ledger.quotas:
        return frozenset()
    tenants = {each.gang.tenant for each in held if each.user_protected} - {claimant.tenant}
    left, claims, protected = ledger.trial(), ledger.claims(claimant), []
    for holding in sorted((each for each in held if each.gang.tenant in tenants), key=_weakest_first):
        left.charge(holding.counted(), -1)
        if holding.user_protected:
            protected.append(_protected_part(holding))
            left.charge(protected[-1], +1)
    names = set()
    for gang in protected:
        if left.is_borrowed(gang, None, claims):
            left.charge(gang, -1)
            names.add(gang.name)
    return frozenset(names)


def _weakest_first(holding: holdings.Holding) -> tuple[bool, int, float, int]:
    return holding.gang.guaranteed, holding.gang.priority, -holding.started_at, -holding.decision


def _protected_part(holding: holdings.Holding) -> gangs.Gang:
    """Return a protected gang without the pods that can be preempted singly."""
    gang = holding.gang
    pods = max(gang.minimum, gang.protected_pods)
    shrinks = gang.protected_pods and not holding.hangs and not any(role.followers for role in gang.roles)
    return gangs.first(gang, pods) if shrinks and pods < len(holding.placement.grants) else holding.counted()
