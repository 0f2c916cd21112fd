"""Computes the quota cost of counted cards, in thousandths of a card.

Counted cards are accelerators that a node has in addition to its GPUs, such as FPGAs; see `accelerator_cards`. They
count only against quotas that name their product, and not against the quota for all models.
"""

from collections import Counter
from collections.abc import Iterable

from scheduler.core.gang.tenants import cluster_models, tenant_trees
from scheduler.core.gang.tenants.tenant_trees import WHOLE
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots

UNCHARGED = cluster_models.NO_MODEL
"""The part of `max_total_accelerator_milli` that a running gang does not hold as counted cards, or pays for as GPUs."""


def accelerator_milli_per_alternative(models: cluster_models.ClusterModels, role: gangs.Role) -> list[dict[str, int]]:
    """Return the non-GPU accelerators that all pods of a role need, for each alternative of its request.

    The amounts are thousandths of a device, by product.
    """
    return [
        {kind: role.count * count * WHOLE for kind, count in alternative.accelerators if kind in models.cards}
        for alternative in (role.request, *role.request.alternatives)
    ]


def max_accelerator_milli_by_product(models: cluster_models.ClusterModels, roles: Iterable[gangs.Role]) -> Counter[str]:
    """Return the most non-GPU accelerators that some roles may need, whichever alternatives they get.

    The amounts are thousandths of a device, by product.
    """
    total = Counter[str]()
    for role in roles if models.cards else ():
        largest = Counter[str]()
        for needs in accelerator_milli_per_alternative(models, role):
            largest |= Counter(needs)
        total += largest
    return total


def max_total_accelerator_milli(models: cluster_models.ClusterModels, gang: gangs.Gang) -> int:
    """Return the most non-GPU accelerators that a gang may need, in thousandths and summed over all products."""
    return sum(
        max(sum(needs.values()) for needs in accelerator_milli_per_alternative(models, role)) for role in gang.roles
    )


def granted_accelerator_milli_by_product(
    models: cluster_models.ClusterModels, grants: Iterable[snapshots.Grant]
) -> cluster_models.MilliByModel:
    """Return the accelerators other than the node's GPUs in `grants`, in thousandths of a device, by product."""
    milli = Counter[str]()
    for grant in grants if models.cards else ():
        milli.update({kind: count * WHOLE for kind, count in grant.accelerators if kind in models.cards})
    return tuple(sorted(milli.items()))


def accelerator_charge_shares_by_product(
    models: cluster_models.ClusterModels,
    gang: gangs.Gang,
    held_accelerator_milli: cluster_models.MilliByModel,
    already_charged_as_gpus: Counter[str],
) -> cluster_models.MilliByModel:
    """Return the proportions in which a running gang's `max_total_accelerator_milli` is charged to accelerator products.

    `held_accelerator_milli` covers the non-GPU accelerators that it holds. `already_charged_as_gpus` is what its charge
    for GPUs already includes of each product, beyond the whole devices that it holds.
    """
    least = sum(
        min(sum(needs.values()) for needs in accelerator_milli_per_alternative(models, role)) for role in gang.roles
    )
    total, due = (
        sum(milli for _, milli in held_accelerator_milli),
        Counter(dict(held_accelerator_milli)) - already_charged_as_gpus,
    )
    uncharged = max(0, max_total_accelerator_milli(models, gang) - max(total, least)) + total - due.total()
    return (*sorted(due.items()), *([(UNCHARGED, uncharged)] if uncharged else ()))


def model_sets_needing_quota(tree: tenant_trees.TenantTree, role: gangs.Role) -> list[frozenset[str]]:
    """Return sets of GPU models and other accelerator products. The role needs quota for one member of each set."""
    gpus = tree.models.models_usable_by_pod(role.request)
    alternatives = [frozenset(alternative) for alternative in accelerator_milli_per_alternative(tree.models, role)]
    always = frozenset.intersection(*alternatives)
    others = frozenset.union(*alternatives) - always
    are_besides_gpus = all(alternative - always for alternative in alternatives)
    choices = [gpus, others] if are_besides_gpus else [gpus | others]
    return [*filter(None, choices), *(frozenset({product}) for product in sorted(always))]
