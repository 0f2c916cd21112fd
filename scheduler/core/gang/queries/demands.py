"""What a gang requests. A new gang, a missing pod, growth and a moved gang differ only in these fields."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.constraints.replacements import RunningGrants
from scheduler.core.gang.parts import queues
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.queries import exclusions, pod_fitting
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
    entry: queues.QueueEntry | None = None
    kept: RunningGrants = field(default_factory=dict)
    chosen: Mapping[int, int] = field(default_factory=dict)
    vacated: Sequence[snapshots.Grant] = ()
    hosts: Collection[str] = ()

    @property
    def has_too_few_running_pods(self) -> bool:
        """Whether the gang runs, but has too few pods to make progress."""
        return self.entry is None and len(self.kept) < self.gang.min_pods_to_keep_running


def build_for_waiting_gang(entry: queues.QueueEntry, backfilled_owners: Collection[str] = ()) -> Demand:
    """Return what a queued gang needs placed. It may run on the reserved nodes of the gangs named in `backfilled_owners`."""
    return Demand(entry.gang, entry, hosts=backfilled_owners)


def build_for_running_gang(state: StateView, gang: gangs.Gang, previous_ranks: Sequence[int]) -> Demand:
    """Return the demand of a running gang whose pods have changed. `previous_ranks` has -1 for a new pod."""
    before, kept, old = (
        state.placed_gangs[gang.name].placement,
        pod_fitting.grants_of_kept_pods(state, gang, previous_ranks),
        set(previous_ranks),
    )
    vacated = [grant for rank, grant in enumerate(before.grants) if rank not in old]
    return Demand(gang, None, kept, replacements.alternatives_chosen_for_running_pods(before, kept), vacated)


def build_eviction_context(state: StateView, demand: Demand) -> EvictionContext:
    """Return the `EvictionContext` (running gangs, quota ledger) in which victims are sought for a demand.

    A running gang requests the quota of all its pods anew.
    """
    if demand.entry is not None:
        context, taken = (
            state.build_eviction_context(state.now, demand.gang),
            state.notices.victims_of_postponed_preemptions(),
        )
        return (
            replace(context, find_unreachable_gangs=lambda gang: {*context.find_unreachable_gangs(gang), *taken})
            if taken
            else context
        )
    whole, ledger = replace(demand.gang, min_member=0), state.ledger.copy()
    ledger.adjust_usage_by_gang(state.placed_gangs[whole.name].gang_with_allocated_pods_only(), -1)
    quota_blocked = whole if exclusions.find_quota_rejection_for_growth(state, whole) else None
    return replace(state.build_eviction_context(state.now), ledger=ledger, quota_blocked=quota_blocked)
