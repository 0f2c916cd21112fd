"""Finds out whether a waiting gang is blocked by endless gangs: services, and jobs that are not expected to end.

Reserving nodes or quota for such a waiting gang would be useless.
"""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import followed_gangs, one_model
from scheduler.core.gang.parts import holdings, queues, run_limits
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.preemption import eviction_contexts, rights, standings
from scheduler.core.gang.preemption.rights import Ground
from scheduler.core.gang.queries import evictable_backfill, exclusions, gang_times, unplanned_victims
from scheduler.core.gang.reservations import node_choice
from scheduler.core.model import gangs

FRESH_S = 60.0
"""How long an answer is reused while the same gangs stay. Only nodes and pods outside the gangs can outdate it."""


def was_idle(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang's workload was evicted as idle. It would probably not use what is reserved for it."""
    return bool(run_limits.paused_for(gang, state.disruptions.paused))


def first_active(state: state_views.StateView, shape: queues.Shape) -> queues.Waiting | None:
    """Return the first queue entry of a request group whose workload was not evicted for being idle, or None."""
    head = shape.head()
    if head is None or not was_idle(state, head.gang):
        return head
    return next((each for _, _, each in sorted(shape.heap) if not (each.gone or was_idle(state, each.gang))), None)


def outlasting(state: state_views.StateView, entry: queues.Waiting) -> frozenset[str]:
    """Return the running gangs that will still run when a waiting gang stops waiting for a single GPU model.

    Gangs that it can preempt are left out.
    """
    return EndlessGangs(state, until=one_model.waits_until(state, entry)).staying(entry.gang)


@dataclass(eq=False)
class EndlessGangs:
    """Queries about the running gangs that are not expected to end. An instance is valid while the state does not change.

    Only a scheduling pass sets `caches_results`, because a query from outside must not affect later decisions. A gang
    that is expected to end after `until` also counts as endless.
    """

    state: state_views.StateView
    remembers: bool = False
    until: float = math.inf

    @cached_property
    def next_at(self) -> float:
        """The next time at which a running gang will have run so long that it counts as endless, or infinity."""
        times = (each.started_at + gang_times.endless_after_s(each.gang) for each in self.state.held)
        return min((time for time in times if time > self.state.now), default=math.inf)

    def staying(self, gang: gangs.Gang) -> frozenset[str]:
        """Return the names of the running gangs that are not expected to end, and that `gang` cannot preempt."""
        names = self._hidden.union(each.gang.name for each in self._held)
        return names.difference(self._yielding(gang)) if gang.preempts and self._held else names

    def blockers(self, entry: queues.Waiting) -> tuple[str, ...]:
        """Return the endless, non-preemptible gangs whose quota or nodes a waiting gang needs, or () if it needs none.

        Unmanaged pods count too, since nothing is known about when they end. One that starts on reserved nodes may be
        short-lived, so it counts only once those nodes are chosen again. With `caches_results`, the answer is stored in
        the request group.
        """
        staying = self.staying(entry.gang)
        if not (entry.gang.keeps_order or entry.gang.name in self.state.reservations.of(Purpose.STARVING)):
            staying |= self._unmanaged - unplanned_victims.unmanaged(self.state, entry.gang)
        if not staying:
            return ()
        known = entry.shape.outlook
        if known is None or known.staying != staying or known.until <= self.state.now:
            found = self._in_quota(entry.gang, staying) or self._on_nodes(entry.gang, staying)
            known = queues.Outlook(staying, tuple(sorted(found)), self.state.now + FRESH_S)
            if self.remembers:
                entry.shape.outlook = known
        return known.blockers

    def blockers_of_reservation(self, entry: queues.Waiting) -> tuple[str, ...]:
        """Return the endless gangs because of which nothing is reserved for a waiting gang, or ().

        This applies only to a gang that would otherwise get a reservation: one past its starvation deadline, or one
        within its nominal quota.
        """
        state = self.state
        is_owner = bool(state.ledger.quotas) and state.ledger.entitled(entry.gang)
        wanted = is_owner or entry.first_deadline <= state.now
        return self.blockers(entry) if wanted and not was_idle(state, entry.gang) else ()

    @cached_property
    def _held(self) -> list[holdings.Holding]:
        state, before = self.state, self.state.now - gang_times.ENDLESS_S + 1
        old = (each for each in state.held if each.gang.serves or each.gang.resident or each.started_at <= before)
        asked = old if self.until == math.inf else state.held
        return [each for each in asked if not each.ending and self._is_endless(each.gang, each.started_at)]

    @cached_property
    def _hidden(self) -> frozenset[str]:
        """The names of the endless gangs among the running gangs whose devices cannot be tracked yet."""
        hidden = self.state.records.hidden.items()
        return frozenset(name for name, each in hidden if self._is_endless(each.gang, each.started_at))

    @cached_property
    def _unmanaged(self) -> set[str]:
        return self.state.foreign.running_on_gpus() - self.state.records.holders_of_all_hidden()

    @cached_property
    def _lasting(self) -> eviction_contexts.EvictionContext:
        """The eviction context of a future in which only the endless gangs remain.

        They are all past their minimum runtimes and time limits by then.
        """
        state, held, ledger = self.state, holdings.Holdings(), self.state.ledger.idle()
        ledger.on_models, ledger.on_cards = state.ledger.on_models, state.ledger.on_cards
        hidden = {name: state.records.hidden[name] for name in sorted(self._hidden)}
        for each in map(rights.without_timers, self._held):
            is_idle = each.idle_deadline < math.inf
            ends = is_idle or gang_times.limits(state, each.gang).soft_limit_s < math.inf
            held.add(replace(each, past_soft_or_idle_limit=True, past_idle_limit=is_idle) if ends else each)
        for gang in (*(each.counted() for each in held), *(each.gang for each in hidden.values())):
            ledger.charge(gang, +1)
        return replace(state.eviction_context(state.now), held=held, ledger=ledger, hidden=hidden)

    def _is_endless(self, gang: gangs.Gang, started_at: float) -> bool:
        state = self.state
        if self.until < math.inf:
            return state.now + gang_times.left_s(state, gang, state.now - started_at) > self.until
        return (
            started_at + gang_times.endless_after_s(gang) <= state.now
            and gang_times.limits(state, gang).limit_s == math.inf
        )

    def _yielding(self, gang: gangs.Gang) -> Iterator[str]:
        """Yield the names of the endless gangs that the waiting `gang` will be able to preempt entirely.

        Preemption for fair share does not count, since it may allow each of some victims but not all of them together.
        Neither does reclaiming quota that is not unused yet, since other jobs of the gang's tenant can keep taking that
        quota.
        """
        state = self.state
        yield from evictable_backfill.backfillers(state, gang.name)
        if not (state.config.preempt or state.held.past_soft_or_idle_limit or state.held.next_check() < math.inf):
            return
        grounds = {Ground.TIME_LIMIT}
        if state.config.preempt:
            grounds |= {Ground.PLACEHOLDER, Ground.PRIORITY}
            if standings.Standing(gang, state.eviction_context(state.now)).is_covered:
                grounds |= {Ground.RECLAIM, Ground.SHORTAGE}
        later = rights.Rights(gang, self._lasting, state.config.shrink).every()
        yield from (each.gang.name for each, right in later if right.ground in grounds and not right.keeps)

    def _in_quota(self, gang: gangs.Gang, staying: frozenset[str]) -> list[str]:
        """Return those of the `staying` gangs that must end before quota allows `gang`, those of its own tenant first."""
        ledger = self.state.ledger
        if ledger.allows(gang):
            return []
        trial, found = ledger.trial(), list[str]()
        for other in sorted(self._counted(), key=lambda each: (each.name in staying, each.tenant != gang.tenant)):
            if other.name in staying:
                if trial.allows(gang):
                    break
                found.append(other.name)
            trial.charge(other, -1)
        return found if trial.allows(gang) else []

    def _counted(self) -> Iterator[gangs.Gang]:
        yield from (each.counted() for each in self.state.held)
        yield from (each.gang for each in self.state.records.hidden.values())

    def _on_nodes(self, gang: gangs.Gang, staying: frozenset[str]) -> list[str]:
        """Return those of the `staying` gangs that must end before `gang` fits, preferring nodes with few of them."""
        state = self.state
        own = {other.name: grants for other, grants in node_choice.running(state) if other.name in staying}
        own |= {name: (grant,) for name in sorted(staying & self._unmanaged) if (grant := state.foreign.taken(name))}
        victims = unplanned_victims.unmanaged(state, gang)
        count = Counter(grant.node for grants in own.values() for grant in grants)
        order = sorted(own, key=lambda name: min((count[grant.node], grant.node) for grant in own[name]))
        gang = gangs.closed_to(gang, exclusions.against(state, gang).nodes)
        if gang.minimum == gang.size:
            gang = followed_gangs.with_followers(gang, state.scoring.topology)
        # The gangs are made to end one in each second, so the time of the start counts those that had to.
        ends = [(turn, own[name]) for turn, name in enumerate(order, 1)]
        free = node_choice.free_after_gangs_end(state, gang, staying, victims)
        nodes, gone = node_choice.earliest(state.search.on(free), gang, ends, 0)
        ended = order[: int(gone)] if nodes else []
        there = ((name, node) for name in ended for node in nodes.intersection(state.capacity.nodes_of(own[name])))
        # The machine knows such pods only by their UIDs.
        return list({f"unmanaged pods on {node}" if name in self._unmanaged else name for name, node in there})
