"""Chooses preemption victims for the missing pods of a running gang, whose other pods stay in place."""

import bisect
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from scheduler.gang import effects, state_views
from scheduler.gang.preemption import candidates, eviction_contexts
from scheduler.gang.queries import competing_pods, exclusions, placing, refilling, unplanned_victims
from scheduler.model import gangs
from scheduler.placement import placements
from scheduler.placement.evictions import victim_search
from scheduler.snapshot import snapshots

Victims = Sequence[victim_search.Running]


@dataclass(frozen=True, slots=True)
class Leaving:
    """A gang to preempt. It keeps `pods` pods, which have the ranks `keeps`."""

    name: str
    reason: effects.Eviction
    pods: int = 0
    keeps: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Growth:
    """Read-only queries about adding pods to a running gang.

    `gang` has the new size, and `stays` has each pod's previous rank, or -1 for a new pod.
    """

    state: state_views.StateView
    gang: gangs.Gang
    stays: tuple[int, ...]

    def is_possible_soon(self) -> bool:
        """Return whether the larger gang is within quota, and will fit once the terminating pods are gone."""
        state = self.state
        return (
            exclusions.beyond_quota(state, self.gang) is None
            and self._fill(state.capacity.open_soon(self.gang, self._spare())) is not None
        )

    def fits_over_unplanned(self) -> bool:
        """Return whether the larger gang is within quota, and fits if kube-scheduler preempts unplanned pods."""
        state, gang = self.state, self.gang
        gone = unplanned_victims.candidates(state, gang).keys()
        if not gone or exclusions.beyond_quota(state, gang) is not None:
            return False
        return self._fill(state.capacity.open_without(gang, gone | state.foreign.ending, self._spare())) is not None

    def leaving(self, now: float) -> list[Leaving]:
        """Return the lowest-priority victims that let the gang grow, or [] if preemption is not allowed or would not help."""
        state, whole = self.state, replace(self.gang, min_member=0)
        if not (state.config.preempt and whole.preempts) or any(role.followers for role in whole.roles):
            return []
        if exclusions.quota_against_growth(state, self.gang):
            return []
        ledger = state.ledger.copy()
        ledger.charge(state.held[whole.name].counted(), -1)
        if exclusions.beyond_quota(state, whole) is not None and ledger.beyond_guarantee(whole):
            return []
        held_back = None if exclusions.beyond_quota(state, whole) is None else whole
        holders = replace(state.eviction_context(now), ledger=ledger, held_back=held_back)
        for reason, weaker in candidates.victim_sets(self.gang, holders, shrink=state.config.shrink):
            others = [each for each in weaker if each.gang.name != whole.name]
            if self._lose_to_competitors(victims := self._choose(others, holders)):
                wanted = competing_pods.wanted_nodes(state, self.gang)
                elsewhere = [each for each in others if wanted.isdisjoint(state.capacity.nodes_of(each.grants))]
                victims = self._choose(elsewhere, holders)
            if victims and candidates.is_fair(self.gang, victims, holders):
                return [self._leaving(victim, reason) for victim in victims]
        return []

    def _lose_to_competitors(self, victims: Victims) -> bool:
        larger = self._without(victims) if victims and self.state.disruptions.competitors else None
        freed = victim_search.grants_of(victims)
        return larger is not None and competing_pods.prevent_growth(self.state, self.gang, freed, larger)

    def _leaving(self, victim: victim_search.Running, reason: effects.Eviction) -> Leaving:
        holding = self.state.held[victim.gang.name]
        cause = reason.between(holding.gang, self.gang)
        return Leaving(victim.gang.name, cause, len(victim.keeps), victim.keeps)

    def _choose(self, weaker: Victims, holders: eviction_contexts.EvictionContext) -> Victims:
        """Choose a minimal set of victims, each with the grants that it loses. Bisection keeps placement searches few."""
        quota = holders.lacking(weaker)

        def suffice(victims: Victims) -> bool:
            return victim_search.quota(victims) >= quota and self._without(victims) is not None

        if not suffice(weaker):
            return []
        elastic = {each.gang.name: holders.divisible(each) for each in weaker} if self.state.config.shrink else {}
        # Shrink elastic gangs before evicting a whole gang of the same priority.
        parts = [each.most() for each in elastic.values() if each is not None and not each.stalls]
        turns = sorted(
            [*((False, each) for each in parts), *((True, each) for each in weaker)],
            key=lambda turn: (
                bool(turn[1].broken),
                holders.importance(turn[1].gang.name, self.gang),
                turn[0],
                turn[1].burden,
            ),
        )

        def first(count: int) -> dict[str, victim_search.Running]:
            return {each.gang.name: each for _, each in turns[:count]}

        def least(victim: victim_search.Running, others: Victims) -> victim_search.Running:
            divisible = elastic.get(victim.gang.name)
            return (divisible and divisible.least_loss(lambda part: suffice([*others, part]))) or victim

        victims = first(bisect.bisect(range(len(turns)), False, key=lambda count: suffice([*first(count).values()])))
        place = self._without([*victims.values()])
        nodes = {grant.node for grant in place.grants} if place else set()
        near = {name: each for name, each in victims.items() if any(grant.node in nodes for grant in each.grants)}
        victims = near if suffice([*near.values()]) else victims
        for name in reversed(list(victims)):
            whole = victims.pop(name)
            if not suffice([*victims.values()]):
                victims[name] = least(whole, [*victims.values()])
        return [*victims.values()]

    def _spare(self) -> list[snapshots.Grant]:
        """Return the grants that the gang still holds for pods that no longer exist."""
        grants, stays = self.state.held[self.gang.name].placement.grants, set(self.stays)
        return [grant for old, grant in enumerate(grants) if old not in stays]

    def _without(self, victims: Victims) -> placements.Placement | None:
        given_back = [*self._spare(), *(grant for victim in victims for grant in victim.grants)]
        held = self.state.held
        gone = {each.gang.name for each in victims if len(each.grants) == len(held[each.gang.name].placement.grants)}
        return self._fill(self.state.capacity.open_to(self.gang, given_back), gone)

    def _fill(self, free: snapshots.Snapshot, gone: Collection[str] = ()) -> placements.Placement | None:
        state = self.state
        asked = placing.restricted_request(state, self.gang, gone=gone)
        answer = refilling.fill(state, free, asked, refilling.staying(state, self.gang, self.stays), gone=gone)
        return answer if isinstance(answer, placements.Placement) else None
