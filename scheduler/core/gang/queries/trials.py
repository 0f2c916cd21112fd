"""The cluster as it would be after some evictions. Ordinary queries can read it, and the real state is unchanged."""

import copy
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from scheduler.core.gang.capacity import cluster_capacity
from scheduler.core.gang.parts import gang_allocations, reserved_capacity
from scheduler.core.gang.state_views import StateView
from scheduler.core.model import gangs
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots


@dataclass(frozen=True, eq=False)
class TrialState:
    """A simulated state in which `victims` are evicted, non-gang `removed_pods` are gone, and some grants are `taken`.

    If `reservations` are given, they replace those of the real state.

    It shares all that it does not change, so it is cheap, and valid only while that state stays as it is.
    """

    state: StateView
    victims: Sequence[victim_search.CandidateVictim] = ()
    removed_pods: frozenset[str] = frozenset()
    taken: Sequence[snapshots.Grant] = ()
    reservations: reserved_capacity.Reservations | None = None

    @cached_property
    def simulated_state(self) -> StateView:
        """The state after these changes, which ordinary queries can read."""
        state = self.state
        if not (self.victims or self.removed_pods or self.taken or self.reservations):
            return state
        parts: dict[str, object] = {
            "capacity": self._build_capacity_after_changes(),
            "reservations": self.reservations or state.reservations,
        }
        if self.victims:
            parts["placed_gangs"] = self._build_placed_gangs_after_evictions()
        if self.victims and state.ledger.quotas:
            parts["ledger"] = state.build_eviction_context(state.now).ledger_after_preempting(self.victims)
        fork = copy.copy(state)
        for name, part in parts.items():
            setattr(fork, name, part)
        return fork

    def _build_capacity_after_changes(self) -> cluster_capacity.ClusterCapacity:
        capacity = replace(self.state.capacity, ignored=self.state.capacity.ignored | self.removed_pods)
        if self.victims or self.taken:
            # The non-gang pods are slow to copy, and usually get nothing of what is freed.
            changes_pods = self.taken or capacity.foreign.overcommitted_nodes or capacity.health.tainted_gpus
            capacity = capacity.copy() if changes_pods else replace(capacity, snapshot=capacity.snapshot.copy())
            capacity.release_grants(victim_search.grants_of_victims(self.victims))
            capacity.reallocate_freed_grants(self.taken)
        return capacity

    def _build_placed_gangs_after_evictions(self) -> gang_allocations.PlacedGangs:
        placed_gangs = self.state.placed_gangs.copy()
        for victim in self.victims:
            before = placed_gangs.remove(victim.gang.name)
            if keeps := victim.kept_ranks:
                gang, grants = (
                    gangs.gang_after_shrinking(before.gang, keeps),
                    tuple(before.placement.grants[rank] for rank in keeps),
                )
                placed_gangs.add(
                    replace(before, gang=gang, placement=replace(before.placement, gang=gang, grants=grants))
                )
        return placed_gangs
