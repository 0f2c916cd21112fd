"""Chooses the gangs that are preempted for a waiting one, evicts them, and starts it."""

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from scheduler.gang import effects, machine_state
from scheduler.gang.constraints import one_model, separate_roles
from scheduler.gang.handlers import gang_starts, notice_periods, withdrawn_starts
from scheduler.gang.parts import queues
from scheduler.gang.passes import better_placements
from scheduler.gang.preemption import candidates, eviction_contexts, eviction_search, partial_victims, rights
from scheduler.gang.queries import competing_pods, exclusions, placing, unplanned_victims
from scheduler.gang.reservations import endless_gangs
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.placement.packing import separate_shares
from scheduler.snapshot import snapshots

CONTESTED_SEARCHES = 8
"""The maximum number of victim searches for one gang. Each retry excludes the nodes on which the last one failed."""

Candidates = Sequence[victim_search.Running]
Plan = preemption.Preemption


@dataclass(slots=True, eq=False)
class Preemptor:
    """One attempt to start a waiting gang by preemption.

    Attributes
    ----------
    try_start : callable
        Places the gang normally after the evictions, and returns whether it started.
    members : dict of holder to str
        Pods without devices that the search assumes to be gone, each with the gang that must be evicted for that.
    for_members : bool
        Whether those gangs may be evicted just to remove these pods.
    over_unplanned : bool
        Whether the search assumes that kube-scheduler preempts unplanned pods with devices.
    followed : bool
        Whether `gang`, the input to the engine, includes future follower pods, which get no devices yet.
    only_ending : bool
        Whether gangs that are already terminating free enough capacity. Set by `preempt`.
    """

    state: machine_state.MachineState
    entry: queues.Waiting
    now: float
    try_start: Callable[[queues.Waiting, Collection[str]], bool]
    members: dict[str, str] = field(default_factory=dict)
    for_members: bool = False
    over_unplanned: bool = False
    gang: gangs.Gang = field(init=False)
    followed: bool = field(init=False)
    holders: eviction_contexts.EvictionContext = field(init=False)
    only_ending: bool = field(init=False, default=False)
    _inherited: list[str] = field(init=False, default_factory=list)
    _insists: bool = field(init=False, default=False)

    def __post_init__(self) -> None:
        whole = placing.asked_whole(self.state, self.entry)
        self.followed = whole.size > self.entry.gang.size
        self.gang = self.state.ledger.startable(whole, own=True)
        self.holders = self.state.eviction_context(self.now, self.entry.gang)
        if of_others := self.state.notices.victims():
            booked = self.holders.out_of_reach
            self.holders = replace(self.holders, out_of_reach=lambda gang: {*booked(gang), *of_others})

    def question(self) -> object:
        """Return a key that is equal for attempts of one pass that must end alike, though the gangs' run times may differ."""
        state, gang = self.state, self.gang
        by_workload = gang.name if state.held.past_soft_or_idle_limit or self.holders.paused else ""
        for_share = gang.name in self.holders.claimed_share, self.holders.has_waited, self._has_waited_for_competitors()
        rights = gang.tenant, gang.priority, gang.kube_priority, for_share, by_workload, self.holders.backfillers
        against = exclusions.against(state, self.entry.gang, self.entry.key)
        reserved = tuple((each.purpose, each.owner.name) for each in against.reservations)
        insists_until = max(self.now, endless_gangs.one_model_until(state, self.entry))
        version = state.decisions, state.held.removed, tuple(state.notices.victims())
        return self.entry.shape.key[:-1], gang.roles, gang.policy, rights, reserved, version, insists_until

    def preempt(self, assuming: bool = False) -> bool | None:
        """Choose and evict victims, then start the gang; return whether it started, or None if no victims would help.

        `assuming` is whether the non-gang pods that kube-scheduler would preempt already count as gone. A start that
        only waits for the end of a notice counts as one.
        """
        state, gang, held_back = self.state, self.gang, self.holders.held_back
        if self._fits_soon() and not self.over_unplanned:
            return not (assuming or self.followed or held_back) and self._take_terminating()
        self.only_ending = held_back is None and not self.over_unplanned and self._fits_after_ending_gangs()
        sets = candidates.victim_sets(
            gang, self.holders, shrink=state.config.shrink, only_first=not state.config.preempt
        )
        for reason, able in sets:
            self._insists = reason is effects.Eviction.RECLAIMED and self._has_waited_for_competitors()
            weaker = [each for each in able if state.held[each.gang.name].ending] if self.only_ending else able
            plan = self._choose(weaker) if weaker and self._may_suffice(reason, weaker) else None
            if plan is None:
                continue
            if not assuming and self._spare_top_victims(weaker, plan):
                return True
            if notice_periods.postpone(state, self.entry.gang, reason, plan.victims, plan.placement.grants):
                return True
            if any(each.keeps and each.gang.name in state.outbox.refilled() for each in plan.victims):
                return False
            plan = self._beside_larger_victims(plan)
            contested = self.followed or self.over_unplanned or self._is_contested(plan)
            evicted = self._evict(plan, reason, weaker)
            if contested:
                state.queue.unblock(state.snapshot.free_gpus)
                if not self.try_start(self.entry, evicted):
                    return False
            else:
                self._start(plan.placement)
            if not self.followed:  # Its followers may need the devices that look free.
                withdrawn_starts.spare(state, self._inherited)
            return True
        return None

    def preempt_with_pods(self) -> bool:
        """Retry preemption, also counting the CPU and memory of pods without devices; return whether the gang started.

        It first counts pods that kube-scheduler would preempt, then pods of gangs whose GPUs are needed anyway, and
        finally those of any candidate.
        """
        state = self.state
        if state.capacity.assume_preemption(self.gang, state.held, everywhere=True) and self._again():
            return True
        if self.followed or not state.foreign.members:
            return False
        sets = candidates.victim_sets(self.gang, self.holders)
        weaker = {each.gang.name for _, able in sets for each in able}
        state.capacity.assume_preemption(self.gang, state.held, everywhere=True)
        every = state.foreign.members.items()
        self.members = {
            holder: name for holder, name in every if name in weaker and holder not in state.capacity.assumed.gone
        }
        if not self.members:
            return False
        state.capacity.assumed.add(self.members.keys())
        started = self._again()
        state.capacity.assumed.remove(self.members.keys())
        started = started or self._again(for_members=True)
        state.capacity.assumed.remove(self.members.keys())
        return started

    def preempt_unplanned(self, below: float = math.inf) -> bool:
        """Start the gang over unplanned pods with devices, evicting gangs too if it must; return whether it started.

        With `below`, only pods below that priority count, and no gang is evicted.
        """
        state, gang = self.state, self.entry.gang
        if self.entry.gone or self.only_ending or not unplanned_victims.are_possible(state, gang):
            return False
        if self.holders.held_back is None and self._start_over_unplanned((), below):
            return True
        if below < math.inf:
            return False
        sets = candidates.victim_sets(self.gang, self.holders, shrink=state.config.shrink)
        evictable = {grant for _, able in sets for grant in victim_search.grants_of(able)}
        if not (evictable and (gone := unplanned_victims.candidates(state, gang, evictable))):
            return False

        def start(entry: queues.Waiting, evicted: Collection[str]) -> bool:
            return self._start_over_unplanned(evicted) or self.try_start(entry, evicted)

        with state.capacity.assuming(gang, set(gone)):
            return bool(Preemptor(state, self.entry, self.now, start, over_unplanned=True).preempt(assuming=True))

    def _start_over_unplanned(self, evicted: Collection[str], below: float = math.inf) -> bool:
        state, entry = self.state, self.entry

        def attempt() -> object:
            fits = evicted or self._fits(state.capacity.open_to(entry.gang))  # A rejection would take long to explain.
            return fits and placing.place(state, entry, evicted)

        if placement := unplanned_victims.place(state, entry.gang, attempt, below):
            gang_starts.start(state, entry, placement, self.now)
        return placement is not None

    def _with_neighbours(self, gang: gangs.Gang, plan: Plan, weaker: Candidates) -> Plan | None:
        """Add the victims that kube-scheduler might otherwise take in place of the unplanned pods on a plan's nodes.

        If that is not enough, return None. Those pods then no longer count as gone in the next search.
        """
        state, quota = self.state, self.holders.lacking(weaker)

        def suffice(*victims: victim_search.Running) -> bool:
            grants = victim_search.grants_of(victims)
            with state.capacity.assuming(gang, set(unplanned_victims.candidates(state, gang, set(grants)))):
                free = state.capacity.open_soon(gang, grants)
            return (
                victim_search.quota(victims) >= quota
                and self._fits(free)
                and isinstance(separate_roles.place(state.search.on(free), gang, state.held), placements.Placement)
            )

        if suffice(*plan.victims):
            return plan
        rows = set(plan.placement.nodes)
        near = [each for each in weaker if any(grant.node in rows for grant in each.grants)]
        victims = {each.gang.name: each for each in (*plan.victims, *near)}
        if not suffice(*victims.values()):
            state.capacity.assumed.remove([each for each in state.capacity.assumed.gone if self._is_on(each, plan)])
            return None
        for each in near:
            del victims[each.gang.name]
            if not suffice(*victims.values()):
                parts = self.holders.divisible(each) if state.config.shrink else None
                victims[each.gang.name] = (parts and parts.least_loss(partial(suffice, *victims.values()))) or each
        return replace(plan, victims=tuple(victims.values()))

    def _again(self, for_members: bool = False) -> bool:
        other = Preemptor(self.state, self.entry, self.now, self.try_start, self.members, for_members)
        return bool(other.preempt(assuming=True))

    def _spare_top_victims(self, weaker: Candidates, plan: Plan) -> bool:
        """Try to start the gang by preempting lower-priority non-gang pods instead of the plan's highest-priority victims."""
        state, top = self.state, max((each.gang.victim_priority for each in plan.victims), default=-math.inf)
        if self.preempt_unplanned(below=top):
            return True
        if state.foreign.least >= top:
            return False
        state.capacity.assume_preemption(self.gang, state.held, everywhere=True)
        state.capacity.assumed.keep_only(state.foreign.preemptible(state.scoring.topology.row, int(top)))
        other = self._choose(weaker) if state.capacity.assumed.gone else None
        if other and other.victims and all(each.gang.victim_priority < top for each in other.victims) and self._again():
            return True
        state.capacity.assumed.end()
        return False

    # Terminating pods.

    def _fits(self, free: snapshots.Snapshot) -> bool:
        state = self.state
        fits = engine.fits(free, self.gang, state.scoring, state.tiers)
        if not (fits and one_model.is_required(state.config, free.topology, self.gang)):
            return fits
        answer = placing.on_one_model(state, self.gang, lambda way: engine.place(free, way, state.scoring, state.tiers))
        return not (isinstance(answer, placements.Placement) and better_placements.declined_models(state, answer))

    def fits_once_ended(self) -> bool:
        """Return whether the gang only has to wait for pods and gangs that are terminating."""
        return self._fits_soon() or self._fits_after_ending_gangs()

    def _fits_after_ending_gangs(self) -> bool:
        ending = [grant for holding in self.state.held if holding.ending for grant in holding.placement.grants]
        return bool(ending) and self._fits(self.state.capacity.open_soon(self.gang, ending))

    def _fits_soon(self) -> bool:
        """Return whether the gang will fit once the terminating pods are gone. False if it fits now and only lacks quota."""
        state = self.state
        if not state.foreign.ending or (self.holders.held_back and self._fits(state.capacity.open_to(self.gang))):
            return False
        return self._fits(state.capacity.open_soon(self.gang))

    def _take_terminating(self) -> bool:
        """Start the gang on the capacity of terminating pods if lower-priority gangs compete; return whether it started.

        Otherwise those gangs would take each piece as it becomes free, only to be preempted. Running elastic gangs
        count as competitors, because the scheduling pass does not see their pending pods.
        """
        state = self.state
        waiting = (other.gang for other in state.queue.waiting.values())
        rivals = itertools.chain(
            waiting, (other.gang for other in state.held if other.gang.min_member or other.gang.division.min_pods)
        )
        is_restored = self.now < state.notices.takes_ending_until
        if not (is_restored or (state.config.preempt and any(other.priority < self.gang.priority for other in rivals))):
            return False
        answer = placing.on_one_model(state, self.gang, self._place_soon)
        if isinstance(answer, placements.Placement):
            self._start(answer)
        return isinstance(answer, placements.Placement)

    def _place_soon(self, gang: gangs.Gang) -> placements.Placement | reasons.Rejection:
        return separate_roles.place(
            self.state.search.on(self.state.capacity.open_soon(self.gang)), gang, self.state.held
        )

    def _start(self, answer: placements.Placement) -> None:
        """Start the gang where others were just evicted, or where pods are still terminating."""
        placement = separate_shares.preferred(self._place_soon, self.gang, answer)
        gang_starts.start(self.state, self.entry, replace(placement, gang=self.entry.gang), self.now)

    # The choice of victims.

    def _may_suffice(self, reason: effects.Eviction, weaker: Candidates) -> bool:
        """Return False if a search is futile. Near their fair shares, tenants have many candidates and can lose few."""
        return reason is not effects.Eviction.FAIR_SHARE or candidates.may_suffice_fairly(
            self.state.capacity.open_soon(self.gang), self.gang, weaker, self.holders
        )

    def _choose(self, weaker: Candidates) -> Plan | None:
        """Choose victims and a placement, on one GPU model if the gang would decline a mix."""
        plans = better_placements.accepted_plans(self.state, self.gang, lambda way: self._choose_for(way, weaker))
        return min(plans, key=self._loss, default=None)

    def _choose_for(self, gang: gangs.Gang, weaker: Candidates) -> Plan | None:
        """Choose victims among `weaker` and the gang's placement, or return None if no fair preemption lets it fit.

        The search treats everything that victims hold as free. If a plan fails because some of that is tainted or goes
        to non-gang pods, the search is repeated without those nodes.
        """
        state, holders, excluded = self.state, self.holders, set[str]()
        insisted: Plan | None = None
        for _ in range(CONTESTED_SEARCHES):
            first = self._with_members(gang, weaker) if self.for_members else None
            search = placing.search_for(state, gang) if self.followed else self._search_soon(gang)
            first = first or eviction_search.preempt(search, gang, weaker, holders)
            if eviction_search.is_uneven(search, gang, first, holders):
                first = eviction_search.preempt_evenly(placing.search_for(state, gang), gang, weaker, holders)
            plan = first if excluded else self._or_opening_nodes(weaker, first)
            if state.config.shrink:
                less = partial_victims.lessened(search, gang, plan, weaker, holders)
                if self.for_members and isinstance(plan, Plan) and isinstance(less, Plan):
                    less = self._with_whole_owners(plan, less)
                plan = less
            if not isinstance(plan, Plan):
                break
            if self.over_unplanned:
                if (wider := self._with_neighbours(gang, plan, weaker)) is None:
                    continue
                plan = wider
            if not candidates.is_fair(gang, plan.victims, holders):
                break
            if self._needs_staying_members(gang, plan):
                continue
            freed = () if self.only_ending else victim_search.grants_of(plan.victims)
            lost = competing_pods.lost_nodes(state, self.gang, freed, plan.placement.grants)
            if lost and self._insists and not insisted and self._outlasts_competitors(plan, weaker):
                insisted = plan if not self._is_contested(plan) or self._fits_after(plan) else None
            if lost:
                # Other victims may free too little for those pods. After a second failure, avoid all their nodes.
                excluded |= lost | (competing_pods.wanted_nodes(state, self.gang) if excluded else set())
                gang = gangs.closed_to(gang, excluded)
                continue
            if self.over_unplanned or not self._is_contested(plan) or self._fits_after(plan):
                return plan
            nodes = {state.snapshot.topology.nodes[row].name for row in plan.placement.nodes}
            contested = nodes & (state.foreign.short | state.capacity.health.tainted_nodes())
            if contested <= excluded:
                break
            excluded |= contested
            gang = gangs.closed_to(gang, contested)
        return insisted

    def _has_waited_for_competitors(self) -> bool:
        return bool(self.state.disruptions.competitors) and self.entry.since + competing_pods.PATIENCE_S <= self.now

    def _outlasts_competitors(self, plan: Plan, weaker: Candidates) -> bool:
        """Return whether the gang could evict again for each node that competitors take, and so starts in the end."""
        victims = {each.gang.name: each for each in plan.victims}
        on_node: dict[int, dict[str, victim_search.Running]] = {}
        for each in weaker:
            for grant in each.grants:
                on_node.setdefault(grant.node, {})[each.gang.name] = each
        rows = sorted(on_node.keys() - set(plan.placement.nodes))
        for row in rows[: competing_pods.SPARE_NODES]:
            if candidates.is_fair(self.gang, [*(victims | on_node[row]).values()], self.holders):
                victims |= on_node[row]
        freed = victim_search.grants_of([*victims.values()])
        return not competing_pods.lost_nodes(self.state, self.gang, freed, plan.placement.grants)

    def _beside_larger_victims(self, plan: Plan) -> Plan:
        """Keep a gang that only lacks quota off the nodes of larger victims, so that they can return there."""
        needs = sum(grant.gpu_milli for grant in plan.placement.grants)
        is_smaller = any(sum(grant.gpu_milli for grant in each.grants) > needs for each in plan.victims)
        if not (self.holders.held_back and is_smaller) or self.gang.has_pod_rules:
            return plan
        answer = separate_roles.place(placing.search_for(self.state, self.gang), self.gang, self.state.held)
        if isinstance(answer, reasons.Rejection) or placing.unwanted_models(self.state, answer):
            return plan
        return replace(plan, placement=answer)

    def _search_soon(self, gang: gangs.Gang) -> searches.Search:
        """Return the context for a victim search. Unless the gang already fits, terminating pods count as gone."""
        state, search = self.state, placing.search_for(self.state, gang)
        if not state.foreign.ending or engine.fits(search.snapshot, gang, state.scoring, state.tiers):
            return search
        return search.on(state.capacity.open_soon(gang))

    def _or_opening_nodes(self, weaker: Candidates, plan: Plan | reasons.Rejection) -> Plan | reasons.Rejection:
        """Return the cheaper of `plan` and a preemption of the gangs that block nodes by anti-affinity or spread."""
        state = self.state
        search, asked = placing.search_for(state, self.entry.gang), partial(placing.asked_whole, state, self.entry)
        other = eviction_search.open_nodes(search, asked, weaker, self.holders)
        return plan if other is None or (isinstance(plan, Plan) and self._loss(plan) <= self._loss(other)) else other

    def _loss(self, plan: Plan) -> tuple[float, int]:
        return max((self.holders.importance(each.gang.name, self.gang) for each in plan.victims), default=0), plan.cost

    def _is_contested(self, plan: Plan) -> bool:
        """Return whether a preemption may rely on capacity that is tainted, or goes to non-gang pods, after its evictions."""
        state = self.state
        if state.foreign.short and (self.followed or not state.foreign.ending):
            return True
        contested = state.foreign.short or state.capacity.health.tainted_nodes()
        return bool(contested) and not self._is_free_soon(self.entry.gang, plan)

    def _is_free_soon(self, gang: gangs.Gang, plan: Plan) -> bool:
        """Return whether a plan's grants will be free once its victims and the terminating pods are gone."""
        return eviction_search.is_free(
            self.state.capacity.open_soon(gang, victim_search.grants_of(plan.victims)), plan.placement.grants
        )

    def _fits_after(self, plan: Plan) -> bool:
        """Return whether the gang fits anywhere after the plan's evictions, allowing for non-gang pods and tainted GPUs."""
        state = self.state
        gang = placing.asked_whole(state, self.entry, {victim.gang.name for victim in plan.victims})
        return engine.fits(
            state.capacity.open_to(self.entry.gang, victim_search.grants_of(plan.victims)),
            gang,
            state.scoring,
            state.tiers,
        )

    def _evict(self, plan: Plan, reason: effects.Eviction, weaker: Candidates) -> set[str]:
        """Evict or shrink the plan's victims, and return the names of those evicted entirely."""
        state = self.state
        left = {each.gang.name: each.keeps for each in plan.victims}
        rivals = eviction_search.in_the_way(state.snapshot.topology, self.gang, weaker)
        why = {name: eviction_search.spared(name, left, rivals, self.holders) for name in left}
        displaces = reason is effects.Eviction.RECLAIMED and rights.Rights(self.gang, self.holders).displaces_higher
        if reason is effects.Eviction.FAIR_SHARE or displaces:
            state.records.set_claimed_share(self.gang.name)
        for name, keeps in left.items():
            holding = state.held[name]
            eviction, by = self.holders.reason_for(holding.gang, self.gang, reason), effects.Claimant.of(self.gang)
            if name in state.outbox.started:
                self._inherited += withdrawn_starts.withdraw(state, name, eviction, by)
            else:
                if not self.members:
                    withdrawn_starts.note_victim(state, holding)
                state.preempt(holding, keeps, eviction, self.now, why[name], by)
        return {name for name, keeps in left.items() if not keeps}

    # Pods without devices that are evicted with their gangs.

    def _with_members(self, gang: gangs.Gang, weaker: Candidates) -> Plan | reasons.Rejection:
        """Choose victims, counting the CPU and memory of their pods without devices, which later searches treat as gone."""
        state, theirs = self.state, defaultdict(list)
        state.capacity.assumed.remove(self.members.keys())
        for holder, name in self.members.items():
            if holder not in state.foreign.ending and (taken := state.foreign.taken(holder)):
                theirs[name].append(taken)
        whole = self._whole(weaker)
        larger = [replace(each, grants=(*each.grants, *theirs[name])) for name, each in whole.items()]
        plan = eviction_search.preempt(self._search_soon(gang), gang, larger, self.holders)
        if isinstance(plan, reasons.Rejection):
            return plan
        names = [each.gang.name for each in plan.victims]
        state.capacity.assumed.add({holder for holder, name in self.members.items() if name in names})
        return replace(plan, victims=tuple(whole[name] for name in names))

    def _with_whole_owners(self, plan: Plan, less: Plan) -> Plan:
        """Return the preemption `less`, which shrinks victims of `plan`, but with some of them evicted entirely again.

        These victims have a pod without devices on the preemptor's nodes, which goes only with its whole gang.
        """
        owners = {name for holder, name in self.members.items() if self._is_on(holder, less)}
        victims = {each.gang.name: each for each in less.victims}
        victims |= {each.gang.name: each for each in plan.victims if each.gang.name in owners}
        return replace(less, victims=tuple(victims.values()))

    def _needs_staying_members(self, gang: gangs.Gang, plan: Plan) -> bool:
        """Return whether a plan needs the capacity of device-less pods whose gangs it does not evict.

        Those pods no longer count as gone in the next search.
        """
        state, whole = self.state, self._whole(plan.victims)
        staying = {holder for holder, name in self.members.items() if name not in whole} & state.capacity.assumed.gone
        state.capacity.assumed.remove(staying)
        if not staying or self._is_free_soon(gang, plan):
            return False
        state.capacity.assumed.add({holder for holder in staying if not self._is_on(holder, plan)})
        return True

    def _whole(self, victims: Candidates) -> dict[str, victim_search.Running]:
        return {each.gang.name: each for each in victims if not self.holders.pods_left(each)}

    def _is_on(self, holder: str, plan: Plan) -> bool:
        taken = self.state.foreign.taken(holder)
        return taken is not None and taken.node in plan.placement.nodes
