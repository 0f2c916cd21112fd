"""A tenant's quota and usage figures for display. A parent's figures include its children's."""

from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.core.gang import state_views
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import tenant_trees
from scheduler.core.gang.tenants.tenant_trees import WHOLE


@dataclass(frozen=True, slots=True)
class Summary:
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


def of(state: state_views.StateView, tenant: str, now: float) -> Summary:
    """Summarize a tenant's quota, usage and fair share. Call this only if quotas are configured."""
    use, shares = state.ledger.use, state.ledger.shares
    return Summary(
        use.tree[tenant].limit().nominal // WHOLE,
        use.of(tenant) / WHOLE,
        use.borrowed(tenant) / WHOLE,
        sum(state.queue.of_tenant[name] for name in _below(use.tree, tenant)),
        shares.average(use, tenant, now) / WHOLE,
        shares.share(use, tenant, now) / WHOLE,
        state.ledger.use.blocked.get((tenant, ANY), 0) / WHOLE,
    )


def _below(tree: tenant_trees.Tree, tenant: str) -> Iterator[str]:
    yield tenant
    for child in tree.children.get(tenant, ()):
        yield from _below(tree, child)
