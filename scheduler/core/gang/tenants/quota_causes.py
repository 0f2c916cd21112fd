"""Builds the causes that explain a quota rejection."""

from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import accounts
from scheduler.core.gang.tenants.tenant_trees import QUOTA_FILE_PARENT, WHOLE
from scheduler.core.model.causes import Cause


def explain_exceeded_quota(
    use: accounts.Accounts, tenant: str, found: accounts.Excess, need: int, minimum: int
) -> list[Cause]:
    """Return the causes that explain why a tenant cannot get `need` more milli-GPUs, given the exceeded limit `found`.

    `minimum` is an elastic gang's minimum pod count, and 0 for other gangs.
    """
    tree, node = use.tree, use.tree[tenant]
    if node.path[-1] == QUOTA_FILE_PARENT:
        return _explain_exceeded_file_quota(use, tenant, need, minimum)
    if node.has_children:
        return [Cause.from_facts("TenantHasChildren", tenant=tenant)]
    if not node.is_object and tenant in tree.problems:
        return [tree.problems[tenant][0]]
    nominal, ceiling, _ = tree[found.node].quota_limit(found.model)
    if not ceiling:
        unknown = [each for each in tree.problems.get(found.node, ()) if each.reason == "UnknownGpuModel"]
        return [Cause.from_facts("NoQuota", tenant=found.node, model=found.model), *unknown]
    used = use.used_milli(found.node, found.model)
    if used + need <= ceiling and found.node != tenant:
        return [Cause.from_facts("NotLent", model=found.model)]
    most = ceiling if used + need > ceiling else nominal  # A guaranteed gang cannot borrow.
    return [
        Cause.from_facts("LimitReached", tenant=found.node, model=found.model, used=used, most=most // WHOLE, need=need)
    ]


def explain_unlent_gpus(
    use: accounts.Accounts, tenant: str, found: accounts.Excess, need: int, ever: bool
) -> list[Cause]:
    """Return the cause that explains a shortage by the idle GPUs that other tenants do not lend, or [] if there are none.

    Those GPUs may explain all of the shortage, or only a part of it.
    """
    tenants, unlent = (
        use.tenants_withholding_idle_quota(tenant, found.model),
        use.idle_unlent_milli_after_adding(tenant, found.model, need),
    )
    if not tenants:
        return []
    if found.milli > unlent:
        return [Cause.from_facts("FreeButNotLent", gpus=-(-unlent // WHOLE), tenants=tenants)]
    left = max(0, need - found.milli)
    return [Cause.from_facts("NotLentBy", tenants=tenants, model=found.model, need=need, left=left, ever=ever)]


def _explain_exceeded_file_quota(use: accounts.Accounts, tenant: str, need: int, minimum: int) -> list[Cause]:
    (nominal, ceiling, _), pool, used = (
        use.tree[tenant].quota_limit(ANY),
        use.tree[QUOTA_FILE_PARENT].quota_limit(ANY).nominal,
        use.used_milli(tenant),
    )
    own, borrow = nominal // WHOLE, (ceiling - nominal) // WHOLE
    causes = [Cause.from_facts("QuotaUsed", used=used, nominal=own, borrow=borrow, need=need, minimum=minimum)]
    if used + need <= ceiling:
        causes.append(
            Cause.from_facts("NothingToBorrow", gpus=pool // WHOLE) if pool < used + need else Cause("LendersBusy")
        )
    return causes
