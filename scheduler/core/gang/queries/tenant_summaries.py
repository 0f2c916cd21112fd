"""A tenant's quota and usage figures for display. A parent's figures include its children's."""

from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.core.gang import state_views
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import tenant_trees
from scheduler.core.gang.tenants.tenant_trees import WHOLE


@dataclass(frozen=True, slots=True)
class TenantSummary:
    """A tenant's quota and usage in GPUs, and its number of waiting gangs.

    `past` and `share` are in weighted GPUs; see `fair_shares`. `blocked` is a part of `used`; see `blocked_gpus`.
    """

    nominal: int
    used: float
    borrowed: float
    waiting: int
    past: float
    share: float
    blocked: float = 0.0


def summarize_tenant(state: state_views.StateView, tenant: str, now: float) -> TenantSummary:
    """Summarize a tenant's quota, usage and fair share. Call this only if quotas are configured."""
    use, shares = state.ledger.use, state.ledger.shares
    return TenantSummary(
        use.tree[tenant].quota_limit().nominal // WHOLE,
        use.used_milli(tenant) / WHOLE,
        use.borrowed_milli(tenant) / WHOLE,
        sum(state.queue.of_tenant[name] for name in _iterate_tenant_and_descendants(use.tree, tenant)),
        shares.average_past_borrowing(use, tenant, now) / WHOLE,
        shares.borrowing_per_weight(use, tenant, now) / WHOLE,
        state.ledger.use.blocked.get((tenant, ANY), 0) / WHOLE,
    )


def _iterate_tenant_and_descendants(tree: tenant_trees.TenantTree, tenant: str) -> Iterator[str]:
    yield tenant
    for child in tree.children.get(tenant, ()):
        yield from _iterate_tenant_and_descendants(tree, child)
