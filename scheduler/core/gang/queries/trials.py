"""The cluster as it would be after some evictions. Ordinary queries can read it, and the real state is unchanged."""

import copy
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from scheduler.core.gang.capacity import cluster_capacity
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, eq=False)
class Trial:
    """A simulated state in which `victims` are evicted, non-gang `removed_pods` are gone, and some grants are `taken`.

    It shares all that it does not change, so it is cheap, and valid only while that state stays as it is.
    """

    state: StateView
    victims: Sequence[victim_search.Running] = ()
    gone_pods: frozenset[str] = frozenset()
    taken: Sequence[snapshots.Grant] = ()

    @cached_property
    def view(self) -> StateView:
        """The state after these changes, which ordinary queries can read."""
        state = self.state
        if not (self.victims or self.gone_pods or self.taken):
            return state
        parts: dict[str, object] = {"capacity": self._capacity()}
        if self.victims:
            parts["held"] = self._held()
        if self.victims and state.ledger.quotas:
            parts["ledger"] = state.eviction_context(state.now).ledger_without(self.victims)
        fork = copy.copy(state)
        for name, part in parts.items():
            setattr(fork, name, part)
        return fork

    def _capacity(self) -> cluster_capacity.ClusterCapacity:
        capacity = replace(self.state.capacity, ignored=self.state.capacity.ignored | self.gone_pods)
        if self.victims or self.taken:
            # The non-gang pods are slow to copy, and usually get nothing of what is freed.
            changes_pods = self.taken or capacity.foreign.short or capacity.health.tainted_gpus
            capacity = capacity.copy() if changes_pods else replace(capacity, snapshot=capacity.snapshot.copy())
            capacity.give_back(victim_search.grants_of(self.victims))
            capacity.hold_again(self.taken)
        return capacity

    def _held(self) -> holdings.Holdings:
        held = self.state.held.copy()
        for victim in self.victims:
            before = held.remove(victim.gang.name)
            if keeps := victim.keeps:
                gang, grants = gangs.shrunk(before.gang, keeps), tuple(before.placement.grants[rank] for rank in keeps)
                held.add(replace(before, gang=gang, placement=replace(before.placement, gang=gang, grants=grants)))
        return held
