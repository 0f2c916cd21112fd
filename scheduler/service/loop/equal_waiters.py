"""Orders the gangs that waited under the previous leader without deriving each of them from its pods.

A new leader needs the order of the whole queue before it schedules the head. A GangPlacement has the gang's queue
position and expected run time. The other inputs of its deadline, the GPU count and whether it is a serving workload,
are the same for gangs with identical pod requests. So one such gang is derived at startup, and the others when
`intakes.Intake` reaches them.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

import msgspec

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle import context
from scheduler.model import gangs, names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs


@dataclass(slots=True, eq=False)
class EqualWaiters:
    """Speeds up a new leader's start by reading only one of several identical waiting gangs from its pods.

    Attributes
    ----------
    underived : dict of gang key to Gang
        Maps each gang that is not tracked yet to an equivalent derived gang.
    """

    ctx: context.Context
    underived: dict[str, gangs.Gang] = field(default_factory=dict)
    _examples: dict[Hashable, gangs.Gang] = field(default_factory=dict)

    def see(self, identity: observed_gangs.Identity) -> list[observed_gangs.ObservedGang]:
        """Read a workload's gangs from its pods, or return nothing for a waiting gang that is equivalent to an earlier one."""
        ctx = self.ctx
        members = ctx.members(identity.key)
        kind = self._kind(identity, members)
        if kind in self._examples:
            self.underived[identity.key] = self._examples[kind]
            return []
        seen = list(ctx.view.see(identity, ctx.compiled))
        if kind is not None and len(seen) == 1 and seen[0].complete and seen[0].gang is not None:
            self._examples[kind] = seen[0].gang
        return seen

    def drop_examples(self) -> None:
        """Forget the gangs that served for comparison, once the new leader has read all existing gangs."""
        self._examples.clear()

    def _kind(self, identity: observed_gangs.Identity, members: Sequence[pods.Pod]) -> Hashable:
        """Return a key that equivalent waiting gangs share, or None if the gang may hold devices or has no GangPlacement."""
        places, key = self.ctx.places, identity.key
        if not places.is_inherited(key) or (places.lasts_s(key) is None and self.ctx.machine.config.rules.by_deadline):
            return None
        created = pods.newest_created(members)
        if created and timestamps.seconds(created) > places.since_s(key):  # maybe a new workload of the same name
            return None
        asked = tuple(map(self._asked, members))
        labels = frozenset(pod.labels.get(names.TENANT) for pod in members)
        tenant = (identity.namespace, labels) if self.ctx.machine.ledger.quotas else None
        return None if None in asked or self.ctx.cache.gangs.surplus(key) else (identity.kind, asked, tenant)

    def _asked(self, pod: pods.Pod) -> Hashable:
        """Return a key for the pod's device requests, or None unless it has only Muster's gate and its own unallocated claims."""
        if pod.gates != (names.GATE,) or pod.place or pod.gone or pod.deleting or pod.evicted or pod.group:
            return None
        specs = []
        for ref in pod.claims:
            claim = self.ctx.cache.claim(pod.namespace, ref.claim) if ref.template else None
            if claim is None or claim.rows is not None:
                return None
            specs.append(claim.spec)
        return pod.owner.kind, pod.extended, msgspec.json.encode(specs)
