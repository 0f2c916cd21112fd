"""Whether a waiting gang would evict a preemptor as soon as that has evicted its victims and started.

The victims would then have been evicted for a gang that may have no right to preempt them, and the preemptor would still
be waiting.
"""

from collections.abc import Iterable
from dataclasses import replace

from scheduler.core.gang import effects
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import prospects, rights, standings
from scheduler.core.gang.queries import demands, evictable_backfill, exclusions, placing
from scheduler.core.gang.state_views import StateView
from scheduler.core.gang.ways.proposals import Proposal
from scheduler.core.gang.ways.victims import VictimSearch
from scheduler.core.model import gangs


def next_taker(state: StateView, proposal: Proposal | None) -> str:
    """Return the name of a waiting gang that would at once evict the gang which a proposal starts by preemption, or ""."""
    if not (proposal and proposal.victims and proposal.demand.entry):
        return ""
    if host := _host_that_could_start(state, proposal):
        return host
    if proposal.reason is not effects.Eviction.YIELDED and not _would_borrow(state, proposal.demand.gang):
        return ""  # Only its own tenant could take the devices, and a quota must not wait for that.
    gang, after = proposal.demand.gang, replace(proposal.trial(state), taken=proposal.needed).view
    placement = followed_gangs.leaders(gang, proposal.placement, state.scoring, state.tiers)
    started = holdings.Holding(gang, placement, state.queue.waiting[gang.name].number, state.decisions + 1, state.now)
    after.held.add(started)  # A trial with victims has its own placed gangs, and its own ledger if there are quotas.
    if after.ledger.quotas:
        after.ledger.charge(started.counted(), +1)

    def preempts_it(rival: queues.Waiting) -> bool:
        if not rights.Rights(rival.gang, after.eviction_context(after.now, rival.gang)).over(started):
            return False
        found = VictimSearch(after, demands.of_waiting(rival)).propose()
        return found is not None and any(each.gang.name == gang.name for each in found.victims)

    return next((each.gang.name for each in _rivals(after, started) if preempts_it(each)), "")


def _would_borrow(state: StateView, gang: gangs.Gang) -> bool:
    return bool(state.ledger.quotas) and not standings.Standing(gang, state.eviction_context(state.now)).is_covered


def _host_that_could_start(state: StateView, proposal: Proposal) -> str:
    """Return the name of a starving gang that fits once the victims are gone, and on whose nodes the gang would backfill.

    Returns "" if there is none.
    """
    entry = state.queue.waiting[proposal.demand.gang.name]
    for name in exclusions.hosts_at(state, entry, proposal.placement):
        if name in evictable_backfill.hosts(state, entry):
            host, others = state.queue.waiting[name], evictable_backfill.backfillers(state, name)
            others -= {each.gang.name for each in proposal.victims}
            lent = [grant for other in sorted(others) for grant in state.held[other].placement.grants]
            free = proposal.trial(state).view.capacity.open_to(host.gang, lent)
            if placing.fits(state, free, placing.request_of_waiting(state, host)):
                return name
    return ""


def _rivals(state: StateView, started: holdings.Holding) -> Iterable[queues.Waiting]:
    """Return the first waiting gang of each equivalence class, unless it certainly cannot preempt the `started` gang."""
    firsts = (entry for order in state.queue.equals.values() for _, _, entry in order[:1])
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
