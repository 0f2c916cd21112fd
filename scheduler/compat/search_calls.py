"""The calls of release f5088670 that place a gang or choose victims without a `Demand`, most even without a machine."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from scheduler.compat import members
from scheduler.core.gang import machine_state, queue_config
from scheduler.core.gang.constraints import blocking_gangs, followed_gangs, plain_gpus, separate_roles, spread_placement
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.parts import holdings, queues
from scheduler.core.gang.preemption import candidates, eviction_offers, eviction_search, move_search, partial_victims
from scheduler.core.gang.preemption.eviction_contexts import EvictionContext
from scheduler.core.gang.queries import demands, placing
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches
from scheduler.core.placement.evictions import preemption, victim_search

OFFER_TRIALS = 60
VICTIMS = 32

refused = members.of_part("shortcuts", "refused")
moves_sought = members.of_part("mover", "full_searches")
left_quota_to = members.of_part("reservations", "left_quota_to")


def place(self: machine_state.MachineState, entry: queues.Waiting, gone: Collection[str] = ()) -> Answer:
    demand = demands.of_waiting(entry)
    answer = placing.place(self, demand, placing.request_of(self, demand, gone) if gone else None)
    if isinstance(answer, reasons.Rejection):
        return answer
    return followed_gangs.leaders(entry.gang, answer, self.scoring, self.tiers)


def on_plain_gpus(
    search: searches.Search, gang: gangs.Gang, answer: placements.Placement, held: Iterable[holdings.Holding]
) -> placements.Placement:
    """Return a placement that avoids MIG-enabled GPUs if it is as good as `answer`, otherwise `answer`."""
    fleet = search.snapshot.topology
    plain = plain_gpus.kept_to(fleet, gang, answer)
    if plain is None:
        return answer
    if answer.wish:  # Keep the nodes that were chosen for its service.
        plain = spread_placement.bound_to(fleet, plain, answer)
    other = separate_roles.place(search, plain, held)
    return replace(other, gang=answer.gang, wish=answer.wish) if plain_gpus.is_as_good(other, answer, fleet) else answer


def open_nodes(
    search: searches.Search,
    asked: blocking_gangs.Asked,
    weaker: Sequence[victim_search.Running],
    holders: EvictionContext,
) -> preemption.Preemption | None:
    """Choose victims whose pods exclude a gang from nodes by anti-affinity or spread; None if evicting them would not help."""
    priority = {victim.gang.name: holders.held[victim.gang.name].importance for victim in weaker}
    whole = [victim for victim in weaker if not holders.pods_left(victim)]
    return blocking_gangs.LeavingGangs(search, asked, holders.held, priority, holders.lacking(weaker)).find(whole)


def find_offer(
    search: searches.Search,
    gang: gangs.Gang,
    holders: EvictionContext,
    way: queue_config.OfferKind,
    asked: blocking_gangs.Asked | None = None,
    shrink: bool = False,
) -> eviction_offers.Offer | None:
    """Propose a preemption or a defragmentation, according to `way`, that lets `gang` start; None if there is none.

    Without `asked`, nodes that the victims' pods exclude by anti-affinity or spread stay excluded. With `shrink`,
    elastic victims may lose some pods instead of all.
    """
    if way == "defragment":
        if holders.quota_blocked is not None:
            return None
        plan = move_search.find_moves(search, gang, holders)
        if plan is None or separate_roles.is_broken(search.snapshot.topology, gang, plan.placement, holders.held):
            return None
        return eviction_offers.of(holders, [move.running for move in plan.moves], plan.moves, plan.placement)
    for _, weaker in candidates.victim_sets(gang, holders, shrink=shrink):
        clearing = eviction_search.preempt(search, gang, weaker, holders)
        if eviction_search.is_uneven(search, gang, clearing, holders):
            clearing = eviction_search.preempt_evenly(search, gang, weaker, holders)
        if shrink:
            clearing = partial_victims.lessened(search, gang, clearing, weaker, holders)
        if (
            isinstance(clearing, preemption.Preemption)
            and clearing.victims
            and candidates.is_fair(gang, clearing.victims, holders)
        ):
            return eviction_offers.of(holders, clearing.victims, (), clearing.placement)
        opening = open_nodes(search, asked, weaker, holders) if asked is not None else None
        if opening is not None and candidates.is_fair(gang, opening.victims, holders):
            return eviction_offers.of(holders, opening.victims, (), opening.placement)
    return None
