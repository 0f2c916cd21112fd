"""Chooses the gangs that are preempted for a waiting one, evicts them, and starts it."""

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from scheduler.gang import capacity_search, effects, machine_state, queues
from scheduler.gang.constraints import separate_roles
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.placement.packing import separate_shares
from scheduler.snapshot import snapshots

CONTESTED_SEARCHES = 8
"""Searches for victims in one pass for one gang; each excludes the nodes on which the one before has failed."""

Candidates = Sequence[victim_search.Running]
Plan = preemption.Preemption


@dataclass(slots=True, eq=False)
class Preemptor:
    """One attempt to preempt for a waiting gang.

    Attributes
    ----------
    try_start : callable
        Places the gang as usual after some gangs were evicted; returns whether it started.
    members : dict of holder to str
        Pods without devices that the search assumes to be gone, with the gangs that have to be evicted for that.
    for_members : bool
        Whether those gangs may be evicted for these pods alone.
    followed : bool
        Whether `gang`, the gang as the engine is asked for it, includes followers. They take no devices yet.
    only_ending : bool
        Whether the gangs suffice whose pods are all terminating; known after `preempt`.
    """

    state: machine_state.MachineState
    entry: queues.Waiting
    now: float
    try_start: Callable[[queues.Waiting, Collection[str]], bool]
    members: dict[str, str] = field(default_factory=dict)
    for_members: bool = False
    gang: gangs.Gang = field(init=False)
    followed: bool = field(init=False)
    holders: capacity_search.Holders = field(init=False)
    only_ending: bool = field(init=False, default=False)

    def __post_init__(self) -> None:
        whole = self.state.asked_whole(self.entry)
        self.followed = whole.size > self.entry.gang.size
        self.gang = self.state.ledger.startable(whole, own=True)
        self.holders = self.state.holders(self.now, self.entry.gang)

    def preempt(self, assuming: bool = False) -> bool | None:
        """Preempt or reclaim; return whether the gang started, or None if no victims help.

        Parameters
        ----------
        assuming : bool
            Whether `MachineState.assume_preemption` is in force.
        """
        state, gang, held_back = self.state, self.gang, self.holders.held_back
        if self._fits_soon():
            return not (assuming or self.followed or held_back) and self._take_terminating()
        ending = [grant for holding in state.held if holding.ending for grant in holding.placement.grants]
        self.only_ending = bool(ending) and held_back is None and self._fits(state.open_soon(gang, ending))
        sets = capacity_search.victim_sets(gang, self.holders, widely=True, shrink=state.config.shrink)
        if not state.config.preempt:  # a soft time limit is a consent to preemption
            sets = itertools.islice(sets, 1 if self.holders.past_soft_limit(gang) else 0)
        for reason, able in sets:
            weaker = [each for each in able if state.held[each.gang.name].ending] if self.only_ending else able
            plan = self._choose(weaker) if weaker else None
            if plan is None:
                continue
            if not assuming and self._spare_top_victims(weaker, plan):
                return True
            contested = self.followed or self._is_contested(plan)
            evicted = self._evict(plan, reason, weaker)
            if contested:
                state.queue.unblock(state.snapshot.free_gpus)
                return self.try_start(self.entry, evicted)
            self._start(plan.placement)
            return True
        return None

    def preempt_with_pods(self) -> bool:
        """Try again, counting on pods without devices too; return whether the gang started.

        First on those that kube-scheduler preempts. Then on those of the gangs whose GPUs are needed anyway, then of any victim.
        """
        state = self.state
        if state.assume_preemption(self.gang, everywhere=True) and self._again():
            return True
        if self.followed or not state.foreign.members:
            return False
        sets = capacity_search.victim_sets(self.gang, self.holders, widely=True)
        weaker = {each.gang.name for _, able in sets for each in able}
        state.assume_preemption(self.gang, everywhere=True)
        every = state.foreign.members.items()
        self.members = {holder: name for holder, name in every if name in weaker and holder not in state.assumed_gone}
        if not self.members:
            return False
        state.assumed_gone |= self.members.keys()
        started = self._again()
        state.assumed_gone -= self.members.keys()
        started = started or self._again(for_members=True)
        state.assumed_gone -= self.members.keys()
        return started

    def _again(self, for_members: bool = False) -> bool:
        other = Preemptor(self.state, self.entry, self.now, self.try_start, self.members, for_members)
        return bool(other.preempt(assuming=True))

    def _spare_top_victims(self, weaker: Candidates, plan: Plan) -> bool:
        """Start the gang without a plan's highest-priority victims, if lower-priority pods have the CPU that it lacks."""
        state, top = self.state, max((each.gang.as_victim for each in plan.victims), default=-math.inf)
        if state.foreign.least >= top:
            return False
        state.assume_preemption(self.gang, everywhere=True)
        state.assumed_gone &= state.foreign.preemptible(state.scoring.topology.row, int(top))
        other = self._choose(weaker) if state.assumed_gone else None
        if other and other.victims and all(each.gang.as_victim < top for each in other.victims) and self._again():
            return True
        state.preemptor = ""
        return False

    # Terminating pods.

    def _fits(self, free: snapshots.Snapshot) -> bool:
        return engine.fits(free, self.gang, self.state.scoring, self.state.tiers)

    def _fits_soon(self) -> bool:
        """Return whether the gang fits once the terminating pods are gone. One that lacks only quota does not wait for them."""
        state = self.state
        if not state.foreign.ending or (self.holders.held_back and self._fits(state.open_to(self.gang))):
            return False
        return self._fits(state.open_soon(self.gang))

    def _take_terminating(self) -> bool:
        """Give the gang the places of terminating pods if lower-priority gangs wait; return whether it got them.

        Those would take each part that gets free before the rest, and be evicted for it then. So would running elastic
        gangs, whose pending pods the machine does not know.
        """
        state = self.state
        waiting = (other.gang for other in state.queue.waiting.values())
        rivals = itertools.chain(waiting, (other.gang for other in state.held if other.gang.min_member))
        if not (state.config.preempt and any(other.priority < self.gang.priority for other in rivals)):
            return False
        answer = self._place_soon(self.gang)
        if isinstance(answer, placements.Placement):
            self._start(answer)
        return isinstance(answer, placements.Placement)

    def _place_soon(self, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
        return separate_roles.place(self.state.search.on(self.state.open_soon(self.gang)), gang, self.state.held)

    def _start(self, answer: placements.Placement) -> None:
        """Start the gang where others were just evicted, or where pods are still terminating."""
        placement = separate_shares.preferred(self._place_soon, self.gang, answer)
        self.state.start(self.entry, replace(placement, gang=self.entry.gang), self.now)

    # The choice of victims.

    def _choose(self, weaker: Candidates) -> Plan | None:
        """Return which of some gangs to evict, None where that would not help.

        The search counts all that victims hold as free. Nodes where some of it is tainted, or owed to foreign pods, are
        excluded when a plan fails because of them.
        """
        state, gang, holders, excluded = self.state, self.gang, self.holders, set[str]()
        for _ in range(CONTESTED_SEARCHES):
            first = self._with_members(gang, weaker) if self.for_members else None
            search = state.search_for(gang) if self.followed else self._search_soon(gang)
            first = first or capacity_search.preempt(search, gang, weaker, holders)
            if capacity_search.is_uneven(search, gang, first, holders):
                first = capacity_search.preempt_evenly(state.search_for(gang), gang, weaker, holders)
            plan = first if excluded else self._or_opening_nodes(weaker, first)
            opens = plan is not first
            if not isinstance(plan, Plan):
                break
            if state.config.shrink:
                less = capacity_search.lessened(search, gang, plan, weaker, holders)
                plan = self._with_whole_owners(plan, less) if self.for_members else less
            if not capacity_search.is_fair(gang, plan.victims, holders):
                break
            plan = plan if opens else capacity_search.borrowing(search, gang, plan, holders)
            if self._needs_staying_members(gang, plan):
                continue
            if not self._is_contested(plan) or self._fits_after(plan):
                return plan
            nodes = {state.snapshot.topology.nodes[row].name for row in plan.placement.nodes}
            contested = nodes & (state.foreign.short | state.tainted_nodes())
            if contested <= excluded:
                break
            excluded |= contested
            gang = gangs.closed_to(gang, contested)
        return None

    def _search_soon(self, gang: gangs.Gang) -> searches.Search:
        """Return where victims are looked for: if a gang does not fit, they give up only what terminating pods do not."""
        state, search = self.state, self.state.search_for(gang)
        if not state.foreign.ending or engine.fits(search.snapshot, gang, state.scoring, state.tiers):
            return search
        return search.on(state.open_soon(gang))

    def _or_opening_nodes(self, weaker: Candidates, plan: Plan | reasons.Rejection) -> Plan | reasons.Rejection:
        """Return the better of a plan and one for nodes that exclude the gang only because of the gangs on them."""
        state = self.state

        def loss(each: Plan) -> tuple[float, int]:
            return max((state.held[victim.gang.name].importance for victim in each.victims), default=0), each.cost

        search, asked = state.search_for(self.entry.gang), partial(state.asked_whole, self.entry)
        other = capacity_search.open_nodes(search, asked, weaker, self.holders)
        return plan if other is None or (isinstance(plan, Plan) and loss(plan) <= loss(other)) else other

    def _is_contested(self, plan: Plan) -> bool:
        """Return whether a plan may count on devices that go to foreign pods, or fail, once its victims are evicted."""
        state = self.state
        if state.foreign.short and (self.followed or not state.foreign.ending):
            return True
        return bool(state.foreign.short or state.tainted_nodes()) and not self._is_free_soon(self.entry.gang, plan)

    def _is_free_soon(self, gang: gangs.Gang, plan: Plan) -> bool:
        """Return whether the places of a plan are free once its victims and the terminating pods are gone."""
        return capacity_search.is_free(self.state.open_soon(gang, _grants(plan)), plan.placement.grants)

    def _fits_after(self, plan: Plan) -> bool:
        """Return whether the gang fits anywhere in what is really free once the victims are evicted."""
        state = self.state
        gang = state.asked_whole(self.entry, {victim.gang.name for victim in plan.victims})
        return engine.fits(state.open_to(self.entry.gang, _grants(plan)), gang, state.scoring, state.tiers)

    def _evict(self, plan: Plan, reason: effects.Eviction, weaker: Candidates) -> set[str]:
        """Evict or shrink the victims; return those that were evicted whole."""
        state = self.state
        left = {each.gang.name: self.holders.pods_left(each) for each in plan.victims}
        rivals = capacity_search.in_the_way(state.snapshot.topology, self.gang, weaker)
        why = {name: capacity_search.spared(name, left, rivals, self.holders) for name in left}
        if reason is effects.Eviction.FAIR_SHARE:
            state.ledger.shares.preemptors.add(self.gang.name)
        for name, pods in left.items():
            holding = state.held[name]
            state.preempt(holding, pods, reason.between(holding.gang, self.gang), self.now, why[name])
        return {name for name, pods in left.items() if not pods}

    # Pods without devices that are evicted with their gangs.

    def _with_members(self, gang: gangs.Gang, weaker: Candidates) -> Plan | reasons.Rejection:
        """Choose victims that give back what their pods without devices have too; from now on those pods count as gone."""
        state, theirs = self.state, defaultdict(list)
        state.assumed_gone -= self.members.keys()
        for holder, name in self.members.items():
            if holder not in state.foreign.ending and (taken := state.foreign.taken(holder)):
                theirs[name].append(taken)
        whole = self._whole(weaker)
        larger = [replace(each, grants=(*each.grants, *theirs[name])) for name, each in whole.items()]
        plan = capacity_search.preempt(self._search_soon(gang), gang, larger, self.holders)
        if isinstance(plan, reasons.Rejection):
            return plan
        names = [each.gang.name for each in plan.victims]
        state.assumed_gone |= {holder for holder, name in self.members.items() if name in names}
        return replace(plan, victims=tuple(whole[name] for name in names))

    def _with_whole_owners(self, plan: Plan, less: Plan) -> Plan:
        """Return a lessened plan that still evicts those victims whole whose pods without devices are on its nodes."""
        owners = {name for holder, name in self.members.items() if self._is_on(holder, less)}
        victims = {each.gang.name: each for each in less.victims}
        victims |= {each.gang.name: each for each in plan.victims if each.gang.name in owners}
        return replace(less, victims=tuple(victims.values()))

    def _needs_staying_members(self, gang: gangs.Gang, plan: Plan) -> bool:
        """Return whether a plan counts on the capacity of pods whose gangs stay. From now on these pods stay too."""
        state, whole = self.state, self._whole(plan.victims)
        staying = {holder for holder, name in self.members.items() if name not in whole} & state.assumed_gone
        state.assumed_gone -= staying
        if not staying or self._is_free_soon(gang, plan):
            return False
        state.assumed_gone |= {holder for holder in staying if not self._is_on(holder, plan)}
        return True

    def _whole(self, victims: Candidates) -> dict[str, victim_search.Running]:
        return {each.gang.name: each for each in victims if not self.holders.pods_left(each)}

    def _is_on(self, holder: str, plan: Plan) -> bool:
        taken = self.state.foreign.taken(holder)
        return taken is not None and taken.node in plan.placement.nodes


def _grants(plan: Plan) -> list[snapshots.Grant]:
    return [grant for victim in plan.victims for grant in victim.grants]
