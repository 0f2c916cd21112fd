"""Chooses which of the pods that started without Muster must go, so that their tenants are within their limits again."""

from collections.abc import Sequence
from typing import NamedTuple

from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs


class Part(NamedTuple):
    """Pods of a running gang that can only be evicted together. If they are `optional`, the others keep working."""

    gang: gangs.Gang
    pods: tuple[str, ...]
    optional: bool = False


def victims(trial: quotas.Ledger, parts: Sequence[Part]) -> list[Part]:
    """Return the first `parts` that have to go, without any that could be spared, and take them out of `trial`.

    A gang's optional parts must come before its last one.
    """
    chosen = []
    for part in parts:
        if is_beyond_limit(trial, part.gang):
            trial.charge(part.gang, -1)
            chosen.append(part)
    needed, ended = list[Part](), set[str]()
    for part in reversed(chosen):
        trial.charge(part.gang, +1)
        if part.gang.name in ended or is_beyond_limit(trial, part.gang):
            trial.charge(part.gang, -1)
            needed.append(part)
            if not part.optional:
                ended.add(part.gang.name)
    return needed[::-1]


def is_beyond_limit(ledger: quotas.Ledger, gang: gangs.Gang) -> bool:
    """Return whether a gang that is charged contributes to an exceeded limit of its tenant or of an ancestor.

    A tenant within its nominal quota owes nothing to a shared limit. A Tenant with a broken chain of parents has no
    limit that anybody has chosen.
    """
    tree, tenant = ledger.tree, gang.tenant
    if not ledger.borrows(tenant) or (tenant in tree.problems and not tree[tenant].is_object):
        return False
    return any(
        ledger.use.of(name, model) > tree[name].limit(model).ceiling and ledger.on_model(gang, model)
        for name, model in tree.bounds(tenant)
    )
