"""Finds the running gangs that must end before a waiting gang has both quota and capacity."""

import bisect
import math
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import followed_gangs, one_model
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.queries import exclusions, gang_times, placing, refilling
from scheduler.core.gang.reservations import node_choice
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements
from scheduler.core.placement.evictions import victim_search
from scheduler.core.snapshot import snapshots, trees

TRIALS = 200
"""The most attempts to spare gangs. After them the result still suffices, but may name more gangs than it needs."""


class Holder(NamedTuple):
    """A running gang as its quota is charged, the grants that its end frees, and its known end time."""

    gang: gangs.Gang
    grants: tuple[snapshots.Grant, ...]
    ends_at: float = math.inf


class Blockers(NamedTuple):
    """The gangs that have to end, and where the blocked gang then fits."""

    holders: tuple[Holder, ...]
    placement: placements.Placement

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(each.gang.name for each in self.holders)


def behind(state: state_views.StateView, gang: gangs.Gang, refusal: reasons.Rejection | None) -> Blockers | None:
    """Return the running gangs that must end for a rejected gang to start, or None.

    If its preemption victims have been given notice, the gangs are chosen among those. Otherwise the domain that the
    rejection names is searched first, and then the whole cluster.
    """
    postponed = state.notices.postponed.get(gang.name)
    if postponed and (found := find(state, gang, {each.gang.name for each in postponed.victims})):
        return found
    tree = state.scoring.topology.tree
    named = trees.vertices(tree).get(refusal.nearest, 0) if refusal and refusal.level else 0
    others = (tree.names[each] for each in tree.domains_at(int(tree.level[named])).tolist() if each != named)
    return (find(state, gangs.closed_to(gang, others)) if named else None) or find(state, gang)


def known_end(state: state_views.StateView, holding: holdings.Holding) -> float:
    """Return when a running gang ends by its known run time or its time limit, or infinity."""
    gang = holding.gang
    return holding.started_at + min(gang_times.known_run_s(state, gang), gang_times.limits(state, gang).limit_s)


def find(state: state_views.StateView, gang: gangs.Gang, among: Container[str] | None = None) -> Blockers | None:
    """Return a minimal set of running gangs that must end for `gang` to fit; None if it fits already or no set helps.

    Gangs of a lower priority are preferred, then those whose known run time ends first, and then small ones.
    """

    def order(each: Holder) -> tuple[object, ...]:
        other = each.gang
        priority = min(other.priority, gang.priority) if other.preemptible else gang.priority
        return priority, other.serves, other.resident, each.ends_at, other.gpus, other.name

    running = sorted((_holders(state, among)), key=order)
    check = Check(state, gang, on_one_model=True)
    if check.without(running) is None:
        check = replace(check, on_one_model=False)
        if check.without(running) is None:
            return None
    count = bisect.bisect_left(range(len(running)), True, key=lambda first: bool(check.without(running[:first])))
    found = check.without(running[:count]) if count else None
    return found and _fewest(check, found)


@dataclass
class Check:
    """Checks a gang against the quotas and the nodes as they would be after the end of other gangs."""

    state: state_views.StateView
    gang: gangs.Gang
    on_one_model: bool = False

    @cached_property
    def _reserved(self) -> frozenset[str]:
        entry = self.state.queue.waiting.get(self.gang.name)
        return exclusions.against(self.state, self.gang, entry.key if entry else None).nodes

    def without(self, gone: Sequence[Holder]) -> Blockers | None:
        """Return `ended_gangs` and the gang's placement if it has quota and capacity without them, else None."""
        state, ledger, names = self.state, self.state.ledger.trial(), {each.gang.name for each in gone}
        for each in gone if ledger.quotas else ():
            ledger.charge(each.gang, -1)
        if not ledger.allows(self.gang):
            return None
        asked = placing.restricted_request(state, ledger.trimmed_to_quota(self.gang), gone=names)
        asked = gangs.closed_to(asked, self._reserved)
        if self.gang.minimum == self.gang.size:
            asked = followed_gangs.with_followers(asked, state.scoring.topology)
        listed = {holder for each in gone for holder in state.records.hidden_holders(each.gang.name)}
        free = state.capacity.open_soon(self.gang, [grant for each in gone for grant in each.grants], but=listed)
        if not engine.fits(free, asked, state.scoring, state.tiers):
            return None
        answer = one_model.place(state, asked, lambda way: refilling.fill(state, free, way, {}, gone=names))
        if not isinstance(answer, placements.Placement):
            return None
        return None if self.on_one_model and one_model.unwanted(state, answer) else Blockers(tuple(gone), answer)


def _holders(state: state_views.StateView, among: Container[str] | None) -> Iterator[Holder]:
    for each in (each for each in state.held if among is None or each.gang.name in among):
        yield Holder(each.counted(), each.placement.grants, known_end(state, each))
    taken = {gang.name: grants for gang, grants in node_choice.hidden_grants(state)}
    for name, hidden in state.records.hidden.items():
        if among is None or name in among:
            yield Holder(hidden.gang, taken.get(name, ()))


def _fewest(check: Check, found: Blockers) -> Blockers:
    """Remove as many gangs as possible from `found` while the waiting gang still fits.

    All gangs on other nodes are tried first, and then ever smaller groups.
    """
    nodes, every = set(found.placement.nodes), found.holders
    groups = (
        [each for each in every if nodes.isdisjoint(grant.node for grant in each.grants) is is_elsewhere]
        for is_elsewhere in (False, True)
    )
    return victim_search.spare_by_halves(
        every, groups, found, lambda rest, _: check.without(rest) if rest else None, TRIALS
    )[1]
