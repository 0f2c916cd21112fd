"""What a gang requests. A new gang, a missing pod, growth and a moved gang differ only in these fields."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.constraints.replacements import Kept
from scheduler.core.gang.parts import queues
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.queries import exclusions, refilling
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, slots=True, eq=False)
class Demand:
    """A gang that needs devices for all its pods but those that it keeps.

    Attributes
    ----------
    entry : QueueEntry or None
        Its position in the queue, which decides what is reserved against it. A running gang has none.
    kept, chosen
        By rank, the grants of the pods that stay in place, and the request alternatives that they got.
    vacated : sequence of Grant
        What is still allocated to it for pods that are gone. That counts as free for it.
    hosts : collection of str
        The starving gangs on whose reserved nodes it may backfill.
    """

    gang: gangs.Gang
    entry: queues.Waiting | None = None
    kept: Kept = field(default_factory=dict)
    chosen: Mapping[int, int] = field(default_factory=dict)
    vacated: Sequence[snapshots.Grant] = ()
    hosts: Collection[str] = ()

    @property
    def is_stalled(self) -> bool:
        """Whether the gang runs, but has too few pods to make progress."""
        return self.entry is None and len(self.kept) < self.gang.working_minimum


def of_waiting(entry: queues.Waiting, hosts: Collection[str] = ()) -> Demand:
    return Demand(entry.gang, entry, hosts=hosts)


def of_running(state: StateView, gang: gangs.Gang, stays: Sequence[int]) -> Demand:
    """Return the demand of a running gang whose pods have changed. `previous_ranks` has -1 for a new pod."""
    before, kept, old = state.held[gang.name].placement, refilling.staying(state, gang, stays), set(stays)
    vacated = [grant for rank, grant in enumerate(before.grants) if rank not in old]
    return Demand(gang, None, kept, replacements.choices(before, kept), vacated)


def eviction_context(state: StateView, demand: Demand) -> EvictionContext:
    """Return the running gangs as possible victims of a demand.

    A running gang requests the quota of all its pods anew.
    """
    if demand.entry is not None:
        context, taken = state.eviction_context(state.now, demand.gang), state.notices.victims()
        return replace(context, out_of_reach=lambda gang: {*context.out_of_reach(gang), *taken}) if taken else context
    whole, ledger = replace(demand.gang, min_member=0), state.ledger.copy()
    ledger.charge(state.held[whole.name].counted(), -1)
    quota_blocked = whole if exclusions.beyond_quota(state, whole) else None
    return replace(state.eviction_context(state.now), ledger=ledger, quota_blocked=quota_blocked)
