"""Whether a waiting gang would preempt a short job as soon as longer jobs have yielded to it.

The longer jobs would then have been evicted for a gang that has no right to preempt them, and the short job would still
be waiting.
"""

from collections.abc import Iterable
from dataclasses import replace

from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import prospects, rights
from scheduler.core.gang.queries import demands, placing, resumable_gangs
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways.proposals import Proposal
from scheduler.core.gang.ways.victims import VictimSearch


def is_contested(state: StateView, proposal: Proposal) -> bool:
    """Return whether another waiting gang would preempt the gang that a proposal with victims starts."""
    if _lets_its_host_start(state, proposal):
        return True
    gang, after = proposal.demand.gang, replace(proposal.trial(state), taken=proposal.needed).view
    placement = followed_gangs.leaders(gang, proposal.placement, state.scoring, state.tiers)
    started = holdings.Holding(gang, placement, state.queue.waiting[gang.name].number, state.decisions + 1, state.now)
    after.held.add(started)  # A trial with victims has its own holdings, and its own ledger if there are quotas.
    if after.ledger.quotas:
        after.ledger.charge(started.counted(), +1)

    def preempts_it(rival: queues.Waiting) -> bool:
        if not rights.Rights(rival.gang, after.eviction_context(after.now, rival.gang)).over(started):
            return False
        found = VictimSearch(after, demands.of_waiting(rival)).propose()
        return found is not None and any(each.gang.name == gang.name for each in found.victims)

    return any(map(preempts_it, _rivals(after, started)))


def _lets_its_host_start(state: StateView, proposal: Proposal) -> bool:
    """Return whether the gang would backfill for a starving gang that fits without the victims, and so evicts it."""
    entry, emptied = state.queue.waiting[proposal.demand.gang.name], proposal.trial(state).view
    names = set(resumable_gangs.hosts_at(state, entry, proposal.placement)) & set(resumable_gangs.hosts(state, entry))
    hosts = (state.queue.waiting[name] for name in names)
    return any(
        placing.fits(state, emptied.capacity.open_to(each.gang), placing.request_of_waiting(state, each))
        for each in hosts
    )


def _rivals(state: StateView, started: holdings.Holding) -> Iterable[queues.Waiting]:
    """Return the first of each group of equal waiting gangs, unless it certainly cannot preempt a new start."""
    firsts = (order[0][2] for order in state.queue.equals.values())
    able = (
        each
        for each in firsts
        if each.gang.preempts and each.gang.name not in (started.gang.name, *state.notices.postponed)
    )
    own, priority = started.gang.tenant, started.gang.victim_priority
    able = (each for each in able if each.gang.priority > priority or (state.ledger.quotas and each.gang.tenant != own))
    if not state.ledger.tree.has_tenant_objects:
        return able
    found = prospects.of(state.ledger, state.held, state.now, state.records.claimed_share)
    return (each for each in able if found.may_have_victims(each.gang))
