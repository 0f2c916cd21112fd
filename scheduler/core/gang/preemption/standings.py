"""What its own tenant's quota entitles a preemptor to, from which `rights` derives whom it may preempt."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from scheduler.core.gang.preemption import borrowers, covered_gangs
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import quota_cover, quotas
from scheduler.core.model import gangs


@dataclass(eq=False)
class Standing:
    """What its tenant's quota and fair share entitle a gang to. Valid while the state does not change."""

    gang: gangs.Gang
    context: EvictionContext

    @cached_property
    def cover(self) -> covered_gangs.CoveredGangs:
        return covered_gangs.CoveredGangs(self.context.held, self.context.ledger, self.context.hidden)

    @cached_property
    def is_entitled(self) -> bool:
        return self.context.ledger.entitled(self.gang)

    @cached_property
    def claims(self) -> list[str]:
        """The GPU models whose nominal quota the gang may reclaim, with `ANY` for a quota that names none."""
        if self.gang.name in self.context.claimed_share and self.displaces_higher:
            return []
        stated = self.context.ledger.tree[self.gang.tenant].stated
        return sorted({model if model in stated else ANY for model in self._claimed_models})

    @cached_property
    def _claimed_models(self) -> list[str]:
        """The GPU models on which the gang has a claim to its tenant's quota, even if the quota does not name them."""
        gang, ledger, held = self._asked, self.context.ledger, self.context.held
        if gang.tenant not in ledger.quotas:
            return []
        able = sorted(ledger.models(gang, own=True)) if ledger.tree.by_model else []
        stated = ledger.tree[gang.tenant].stated
        models = [model for model in able if model in stated or not ledger.tree.models.is_only_counted(model)] or [ANY]
        if gang.name in held:
            return models if self.cover.with_gang(gang, ANY).get(gang.name) == gang.size else []
        if ledger.entitled(gang) or self.is_nearly_covered:
            return models
        outranks = (
            gang.tenant in held.tenants()
            and quota_cover.rank(gang, is_first=True) < held.preemptible(gang.tenant, ledger.on_models).last_rank
        )
        return [model for model in models if outranks and self.cover.has_turn(gang, model)]

    @cached_property
    def covered_after(self) -> Mapping[str, int]:
        """The covered pods of the tenant's gangs once the gang has its pods, if none of them is preempted."""
        models = [each for each in self._claimed_models if not self.context.ledger.tree.models.is_only_counted(each)]
        return self.cover.with_gang(self._asked, models[0] if len(models) == 1 else ANY)

    @cached_property
    def is_nearly_covered(self) -> bool:
        """Whether a waiting gang would be covered if small services and protected gangs could borrow instead."""
        gang, ledger = self._asked, self.context.ledger
        if gang.name in self.context.held or ledger.tree.by_model or not ledger.lacks_less_than_a_pod(gang):
            return False
        return self.cover.with_gang(gang, ANY, any_gives_way=True).get(gang.name) == gang.size

    @cached_property
    def displaces_higher(self) -> bool:
        """Whether the quota covers a waiting gang only if a small job of a higher priority borrows in its place.

        It may use such a claim only once. That job can be reclaimed and then preempt it, which would go on for ever.
        """
        gang, held = self.gang, self.context.held
        own = (each.gang for each in held.of_tenant(gang.tenant))
        higher = (each.name for each in own if each.cover_priority > gang.cover_priority)
        return (
            gang.name not in held
            and bool(self._claimed_models)
            and any(name not in self.covered_after for name in higher)
        )

    @cached_property
    def is_covered(self) -> bool:
        """Whether the gang has a claim, and its tenant's quota will cover it."""
        return bool(self.claims) and self.covered_after.get(self.gang.name, 0) >= self._asked.size

    @cached_property
    def is_short_service(self) -> bool:
        """Whether the gang is a covered replica of a service, in a cluster that cannot honour all quotas.

        It must also fit in the quota beside the gangs of its tenant that it may not preempt. Otherwise that tenant
        would borrow at the cost of another one's covered job.
        """
        gang = self.gang
        if not (gang.serves and self.is_covered and self.is_oversubscribed):
            return False
        staying = self.context.ledger.idle()
        staying.on_models, staying.on_cards = self.context.ledger.on_models, self.context.ledger.on_cards
        for each in self.context.held.of_tenant(gang.tenant):
            if each.gang.victim_priority >= gang.priority and not each.ending and each.gang.name != gang.name:
                staying.charge(each.counted(), +1)
        return staying.is_within_unused(gang)

    @cached_property
    def is_oversubscribed(self) -> bool:
        return self.context.is_oversubscribed(self.gang, self.claims)

    @cached_property
    def _asked(self) -> gangs.Gang:
        """The gang with all its pods if it is running, or at its minimum size if it is waiting."""
        return self.gang if self.gang.name in self.context.held else quotas.minimum(self.gang)

    @cached_property
    def share(self) -> borrowers.Claim | None:
        """The simulation with which the gang preempts for its tenant's fair share, or None if it may not, or need not."""
        gang, context = self.gang, self.context
        by_own_limit = context.quota_blocked is not None and context.scope.node == gang.tenant
        if by_own_limit or gang.name in context.held or self.is_covered:
            return None
        may_claim = borrowers.may_claim(context.ledger, gang, context.claimed_share)
        return borrowers.Claim(context.ledger, gang, context.now, context.has_waited) if may_claim else None
