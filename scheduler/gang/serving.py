"""One pass over the queue: who starts, who has to leave or move for it, and who is held back.

Order. Gangs are looked at by priority, then submission; those last of a priority that would borrow from other tenants.
``fifo`` stops at the first that does not fit; ``skip`` goes on to others that fit; ``easy`` goes on to those that do
not delay the first; ``quick`` is ``skip`` in the order of the times when gangs are due. A running gang that lacks pods
comes before all that wait with its priority. A gang that its tenant's quota holds back holds no other tenants back; quota is
kept for it from the time when it is due, in ``fifo`` from the start. A shape that was refused is not asked again before room
appears that could matter, which changes no decision.
"""

import heapq
import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import partial

from scheduler.gang import backfill, better_placements, capacity_search, effects, machine_state, queues
from scheduler.gang.constraints import separate_roles
from scheduler.gang.reservations import reserved_nodes, reserved_quotas
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.model import gangs, reasons
from scheduler.placement import engine, placements, searches
from scheduler.placement.evictions import preemption, victim_search
from scheduler.placement.packing import separate_shares
from scheduler.snapshot import bulk, snapshots

ENDING = "pods that are being deleted still hold enough for it"

CONTESTED_SEARCHES = 8
"""Searches for victims in one pass for one gang; each closes the nodes by which the one before has failed."""


@dataclass(slots=True, eq=False)
class Service:
    """A pass at one moment.

    Attributes
    ----------
    refused : dict of tuple to Rejection
        Answers of the engine, by what they rest on.
    moves_sought : int
        Searches for moves so far.
    search_again_at : float
        When moves are to be looked for again, infinite for never.
    left_quota_to : set of str
        Gangs for which others did not start that their tenants' quotas allow.
    _members : dict of holder to str
        Pods without devices that a search takes for gone, with the gangs that have to leave for that.
    _for_members : bool
        Whether these gangs may leave for that alone.
    """

    state: machine_state.MachineState
    now: float
    refused: dict[tuple[object, ...], reasons.Rejection] = field(default_factory=dict)
    moves_sought: int = 0
    search_again_at: float = math.inf
    left_quota_to: set[str] = field(default_factory=set)
    _decisions: int = -1
    _members: dict[str, str] = field(default_factory=dict)
    _for_members: bool = False

    def run(self) -> None:
        """Start the gangs that may start.

        To reserve nodes again forgets refusals, and quota is reserved for gangs that were not refused. Where that only leads
        back to what was before, the gangs are looked at with the refusals that they have.
        """
        state, before = self.state, set()
        state.reserve_for_missing_pods(self.now)
        self._reserve()
        self._serve()
        while self._is_open_again():
            reserved = state.reservations.starving, frozenset(state.reservations.of(Purpose.QUOTA))
            if (outcome := (state.decisions, len(state.queue.waiting), reserved)) not in before:
                before.add(outcome)
                self._reserve()
            self._serve()

    def _is_open_again(self) -> bool:
        """Return whether others may have what was reserved for a gang: it has started, or can't start whatever its quota.

        One that has got its quota and did not fit needs nodes now: the next pass may be hours away.
        """
        state, before = self.state, self.state.reservations.of(Purpose.QUOTA)
        reserved_quotas.update(state)
        quota, starving = state.reservations.of(Purpose.QUOTA), state.reservations.starving
        refused = any(name in state.queue.waiting and name not in quota for name in before)
        served = self.left_quota_to.difference(quota)
        self.left_quota_to -= served
        if starving is not None and starving.owner.name not in state.queue.waiting:
            reserved_nodes.release(state)
            return True
        return bool(served) or (refused and starving is None)

    def _reserve(self) -> None:
        """Reserve quota and nodes: no nodes for gangs whose quota is reserved for others, and quota for those that get nodes."""
        state, before = self.state, self.state.reservations.starving
        reserved_quotas.update(state)
        reserved_nodes.update(state, self.now)
        if state.reservations.starving is not before:
            reserved_quotas.update(state)

    def _serve(self) -> None:
        """Look at the queue once, as the mode says."""
        state, config = self.state, self.state.config
        evicts = config.preempt or config.defragment
        if config.mode in ("skip", "quick") and not evicts:
            self._serve_shapes()
        elif config.mode == "fifo" and not evicts and not state.ledger.quotas:
            self._serve_heads()
        elif self._serve_in_order(may_evict=evicts):
            state.queue.unblock(state.snapshot.free_gpus)  # victims leave more room than was needed
            self._serve_in_order(may_evict=False)  # and may fit elsewhere themselves

    def _serve_shapes(self) -> None:
        """Serve ``skip``: in the order of gangs, but one refusal speaks for all gangs of a shape."""
        snapshot = self.state.snapshot
        heads = self.state.queue.heads(snapshot.free_gpus)
        while heads:
            key, turn, shape = heapq.heappop(heads)
            entry = shape.head()
            if entry is None or shape.closed(snapshot.free_gpus) or self._held_back(entry):
                continue
            standing = self.state.standing(entry.gang, entry.key)
            if standing > key:
                heapq.heappush(heads, (standing, turn, shape))
                continue
            self._try(entry)
            following = shape.head()
            if entry.gone and following is not None:
                heapq.heappush(heads, (following.key, following.turn, shape))

    def _serve_heads(self) -> None:
        """Serve ``fifo`` without quotas: the head starts or all wait."""
        queue, snapshot = self.state.queue, self.state.snapshot
        while (entry := queue.head()) is not None and not entry.shape.closed(snapshot.free_gpus):
            self._try(entry)

    def _serve_in_order(self, may_evict: bool) -> bool:
        """Look at the waiting gangs one by one, as the mode allows; return whether any gang was evicted."""
        evicted, mode = False, self.state.config.mode
        asked: set[tuple[int, int, str]] = set()
        in_turn = self.state.in_turn(self.state.queue.in_order())
        for entry in in_turn:
            same = id(entry.shape), entry.gang.priority, entry.gang.tenant
            evicts = may_evict and not entry.absent
            if evicts and same not in asked and self._may_regain_quota(entry):
                if self._make_room(entry):
                    evicted = True
                    continue
                asked.add(same)
            if entry.gone or self._held_back(entry) or self._try(entry):
                continue
            if evicts and not entry.gone and same not in asked and self._make_room(entry):
                evicted = True
            elif not entry.gone:
                asked.update(() if entry.absent else (same,))
                if mode == "easy":
                    self._serve_behind(entry.gang, in_turn)
                if mode not in ("skip", "quick"):
                    return evicted
        return evicted

    def _serve_behind(self, head: gangs.Gang, in_turn: Iterator[queues.Waiting]) -> None:
        """Start gangs behind the head for which it does not start later.

        The head's reservation is made when the first gang that fits asks for it: mostly none does.
        """
        state, now = self.state, self.now
        ahead: backfill.Shadow | None = None
        known: dict[tuple[int, int], backfill.Candidate] = {}
        queued = (entry for entry in in_turn if not (entry.gone or self._held_back(entry)))
        for entry in itertools.islice(queued, state.config.easy_depth):
            candidate = self._candidate(entry, known)
            if candidate is None:
                continue
            ahead = ahead or self._shadow(head)
            stays = (now + entry.gang.expected_s if entry.gang.expected_s else math.inf) > ahead.time
            if stays and candidate.harmless is None:
                candidate.harmless = backfill.beside(ahead, candidate.placement, state.scoring, state.tiers)
            if not stays or candidate.harmless:
                state.start(entry, replace(candidate.placement, gang=entry.gang), now)
                if stays:
                    bulk.take_all(ahead.at_start, candidate.placement.grants)

    def _held_back(self, entry: queues.Waiting) -> bool:
        """Return whether the tenant's quota holds the gang back, or is kept for another one; say once that it does."""
        ledger = self.state.ledger
        if ledger.allows(entry.gang):
            return self._leaves_quota(entry)
        refused = ledger.refusal(entry.gang) if entry.said is not reasons.Reason.QUOTA else None
        if refused is not None:
            self.state.say(entry, refused)
        return True

    def _may_regain_quota(self, entry: queues.Waiting) -> bool:
        """Return whether less important gangs of its tenant may leave for a gang that the quota holds back."""
        config = self.state.config
        able = config.preempt and not (entry.gone or self.state.ledger.allows(entry.gang))
        return able and not self._leaves_quota(entry)

    def _leaves_quota(self, entry: queues.Waiting) -> bool:
        """Return whether a gang has to leave quota to one that is due."""
        state = self.state
        if self._decisions != state.decisions:
            self._decisions = state.decisions
            if not state.reservations.of(Purpose.QUOTA).keys() <= state.queue.waiting.keys():
                reserved_quotas.update(state)
        reserved = state.quota_against(entry)
        if reserved is not None:
            self.left_quota_to.add(reserved.owner.name)
        return reserved is not None

    def _try(self, entry: queues.Waiting, gone: Collection[str] = ()) -> bool:
        """Start a gang if it fits, now that others have left for it; otherwise block its shape, or drop it when it never will."""
        placement = self._fit(entry, gone)
        if placement is not None:
            self.state.start(entry, placement, self.now)
        return placement is not None

    def _fit(self, entry: queues.Waiting, gone: Collection[str] = ()) -> placements.Placement | None:
        """Ask the engine, unless its refusal is certain; take note of a refusal."""
        state = self.state
        state.pressing = ""
        if entry.shape.closed(state.snapshot.free_gpus):
            return None
        answer = self._ask(entry, gone)
        if not isinstance(answer, placements.Placement) and state.press(entry.gang, everywhere=bool(gone)):
            pressed = state.place(entry, gone)
            answer = pressed if isinstance(pressed, placements.Placement) else answer
        if isinstance(answer, placements.Placement):
            slow = self._too_slow(entry, answer)
            if slow is None:
                return answer
            answer = slow
        if answer.permanent:
            state.drop(entry, answer)
        else:
            answer = with_ending_pods(state, entry, answer)
            entry.shape.block(answer, state.snapshot.version, state.starving_nodes_against(entry))
            state.say(entry, answer)
        return None

    def _ask(self, entry: queues.Waiting, gone: Collection[str]) -> placements.Placement | reasons.Rejection:
        """Ask the engine; a refusal speaks for gangs too that ask for the same and are expected to run for another time."""
        state, shape = self.state, entry.shape
        if not shape.lasts_s or gone:
            return state.place(entry, gone)
        reserved = tuple(each.nodes for each in state.nodes_against(entry.gang, entry.key))
        alike = state.snapshot.version, reserved, entry.gang.priority, *shape.key[:-1]
        if alike not in self.refused:
            answer = state.place(entry)
            if isinstance(answer, placements.Placement):
                return answer
            self.refused[alike] = answer
        return replace(self.refused[alike], gang=entry.gang.name)

    def _too_slow(self, entry: queues.Waiting, placement: placements.Placement) -> reasons.Rejection | None:
        """Return why a gang had better wait for another place, None where it had better start."""
        better = better_placements.wait_for(self.state, entry, placement)
        if better is None:
            return None
        self.search_again_at = min(self.search_again_at, better.until)
        return reasons.Rejection(entry.gang.name, reasons.Reason.SLOW, placement.level, detail=better.in_words())

    def _candidate(
        self, entry: queues.Waiting, known: dict[tuple[int, int], backfill.Candidate]
    ) -> backfill.Candidate | None:
        """Return what the engine finds for a gang, kept for the others of its shape until something starts."""
        alike = id(entry.shape), entry.gang.in_pods if self.state.foreign.waiting else 0
        candidate = known.get(alike)
        if candidate is None or candidate.version != self.state.snapshot.version:
            answer = self._fit(entry)
            if answer is None:
                return None
            candidate = known[alike] = backfill.Candidate(self.state.snapshot.version, answer)
        return candidate

    def _shadow(self, head: gangs.Gang) -> backfill.Shadow:
        ends = ((holding.expected_end, holding.placement.grants) for holding in self.state.held)
        return backfill.shadow(self.state.snapshot, head, ends, self.state.scoring, self.state.tiers)

    def _make_room(self, entry: queues.Waiting, pressing: bool = False) -> bool:
        """Preempt, reclaim or move for a gang; return whether it started.

        Where that does not suffice, it is tried again as if the pods had left that kube-scheduler has leave: `pressing`.
        """
        state = self.state
        if not pressing:
            state.pressing = ""
        gang = state.asked_whole(entry)
        followed = gang.size > entry.gang.size
        gang = state.ledger.startable(gang, own=True)
        holders = state.holders(self.now, entry.gang)
        if not gang.preempts:
            return False
        if self._fits_soon(gang, holders.held_back is not None):
            return not (pressing or followed or holders.held_back) and self._take_soon(entry, gang)
        enough_ends = holders.held_back is None and self._fits_after_ending_gangs(gang)
        sets = capacity_search.victim_sets(gang, holders, widely=True, shrink=state.config.shrink)
        for reason, able in sets if state.config.preempt else ():
            weaker = [each for each in able if state.held[each.gang.name].ending] if enough_ends else able
            plan = self._victims(entry, gang, weaker, holders) if weaker else None
            if plan is not None:
                if not pressing and self._spares_by_pressing(entry, gang, weaker, holders, plan):
                    return True
                soon = not followed and self._is_free_soon(entry, plan)
                contested = followed or (bool(state.foreign.short) and not soon)
                names = self._clear(plan, reason, weaker, holders, gang)
                # Foreign pods may have had a right to what is free now, and followers take nothing yet.
                if contested:
                    state.queue.unblock(state.snapshot.free_gpus)
                    return self._try(entry, set(names))
                self._start_soon(entry, gang, plan.placement)
                return True
        if any(each.gang.protected_pods and each.since >= self.now for each in state.held):
            self.search_again_at = min(self.search_again_at, self.now + capacity_search.SETTLED_S)
        if pressing or enough_ends:
            return False
        moved = state.config.defragment and not (followed or holders.held_back) and self._move(entry)
        if moved or not state.config.preempt:
            return moved
        if state.press(gang, everywhere=True) and self._make_room(entry, True):
            return True
        return not followed and self._evict_with_members(entry, gang, holders)

    def _spares_by_pressing(
        self,
        entry: queues.Waiting,
        gang: gangs.Gang,
        weaker: Sequence[victim_search.Running],
        holders: capacity_search.Holders,
        plan: preemption.Preemption,
    ) -> bool:
        """Start a gang without the most important victims of a plan, if less important pods have the CPU that it lacks."""
        state, top = self.state, max((each.gang.as_victim for each in plan.victims), default=-math.inf)
        if state.foreign.least >= top:
            return False
        state.press(gang, everywhere=True)
        state.pressed &= state.foreign.pressed((node.name for node in state.scoring.topology.nodes), int(top))
        other = self._victims(entry, gang, weaker, holders) if state.pressed else None
        lower = other is not None and other.victims and all(each.gang.as_victim < top for each in other.victims)
        started = bool(lower) and self._make_room(entry, True)
        if not started:
            state.pressing = ""
        return started

    def _evict_with_members(self, entry: queues.Waiting, gang: gangs.Gang, holders: capacity_search.Holders) -> bool:
        """Make room once more, as if the pods without devices had left with the gangs that may; return whether it started.

        At first only those gangs leave whose GPUs it needs.
        """
        state = self.state
        if not state.foreign.members:
            return False
        weaker = {
            each.gang.name for _, able in capacity_search.victim_sets(gang, holders, widely=True) for each in able
        }
        state.press(gang, everywhere=True)
        members = state.foreign.members.items()
        self._members = {holder: name for holder, name in members if name in weaker and holder not in state.pressed}
        state.pressed |= self._members.keys()
        started = bool(self._members) and self._make_room(entry, True)
        state.pressed -= self._members.keys()
        if self._members and not started:
            self._for_members = True
            started = self._make_room(entry, True)
            state.pressed -= self._members.keys()
        self._members, self._for_members = {}, False
        return started

    def _with_members(
        self, gang: gangs.Gang, weaker: Sequence[victim_search.Running], holders: capacity_search.Holders
    ) -> preemption.Preemption | reasons.Rejection:
        """Choose victims that give back what their pods without devices have too; from now on those pods count as gone."""
        state = self.state
        state.pressed -= self._members.keys()
        theirs = defaultdict(list)
        for holder, name in self._members.items():
            if holder not in state.foreign.ending and (taken := state.foreign.taken(holder)):
                theirs[name].append(taken)
        whole = {
            each.gang.name: each
            for each in weaker
            if len(each.grants) == len(state.held[each.gang.name].placement.grants)
        }
        larger = [replace(each, grants=(*each.grants, *theirs[name])) for name, each in whole.items()]
        plan = capacity_search.preempt(self._search_soon(gang), gang, larger, holders)
        if isinstance(plan, reasons.Rejection):
            return plan
        names = [each.gang.name for each in plan.victims]
        state.pressed |= {holder for holder, name in self._members.items() if name in names}
        return replace(plan, victims=tuple(whole[name] for name in names))

    def _with_whole_owners(self, plan: preemption.Preemption, less: preemption.Preemption) -> preemption.Preemption:
        """Return a lessened plan in which those victims still leave whole whose pods without devices are on its nodes."""
        owners = {name for holder, name in self._members.items() if _is_on(self.state, holder, less.placement.nodes)}
        victims = {each.gang.name: each for each in less.victims}
        victims |= {each.gang.name: each for each in plan.victims if each.gang.name in owners}
        return replace(less, victims=tuple(victims.values()))

    def _start_soon(self, entry: queues.Waiting, gang: gangs.Gang, answer: placements.Placement) -> None:
        """Start a gang in room that others have just left, or that pods still have which end now."""
        state = self.state

        def place(wished: gangs.Gang) -> placements.Placement | reasons.Rejection:
            return separate_roles.place(state.search.on(state.open_soon(gang)), wished, state.held)

        state.start(entry, replace(separate_shares.preferred(place, gang, answer), gang=entry.gang), self.now)

    def _lacks_room_of_members(self, gang: gangs.Gang, plan: preemption.Preemption) -> bool:
        """Return whether a plan counts on the room of pods whose gangs stay. From now on these pods stay too."""
        state = self.state
        if not self._members:
            return False
        whole = {
            each.gang.name
            for each in plan.victims
            if len(each.grants) == len(state.held[each.gang.name].placement.grants)
        }
        staying = {holder for holder, name in self._members.items() if name not in whole} & state.pressed
        if not staying:
            return False
        state.pressed -= staying
        if self._has_places_soon(gang, plan):
            return False
        state.pressed |= {holder for holder in staying if not _is_on(state, holder, plan.placement.nodes)}
        return True

    def _take_soon(self, entry: queues.Waiting, gang: gangs.Gang) -> bool:
        """Give a gang the places that pods still have which end now, if less important gangs wait; return whether it got them.

        Those would take each part that gets free before the rest, and be evicted for it then. So would elastic gangs that
        run: the machine is not told of their pods that wait.
        """
        state = self.state
        if not state.config.preempt:
            return False
        waiting = (other.gang for other in state.queue.waiting.values())
        elastic = (other.gang for other in state.held if other.gang.min_member)
        if not any(other.priority < gang.priority for other in itertools.chain(waiting, elastic)):
            return False
        answer = separate_roles.place(state.search.on(state.open_soon(gang)), gang, state.held)
        if isinstance(answer, reasons.Rejection):
            return False
        self._start_soon(entry, gang, answer)
        return True

    def _victims(
        self,
        entry: queues.Waiting,
        gang: gangs.Gang,
        weaker: Sequence[victim_search.Running],
        holders: capacity_search.Holders,
    ) -> preemption.Preemption | None:
        """Return who of some gangs has to leave, None where that would not help.

        The search takes all that victims hold for free. Nodes where some of it is tainted, or due to foreign pods, are closed
        when a plan fails by them.
        """
        state, closed = self.state, set[str]()
        followed = state.asked_whole(entry).size > entry.gang.size
        for _ in range(CONTESTED_SEARCHES):
            with_members = self._with_members(gang, weaker, holders) if self._for_members else None
            search = state.search_for(gang) if followed else self._search_soon(gang)
            plan = capacity_search.preempt(search, gang, weaker, holders) if with_members is None else with_members
            if capacity_search.is_uneven(search, gang, plan, holders):
                plan = capacity_search.preempt_evenly(state.search.on(state.open_to(gang)), gang, weaker, holders)
            first = plan
            plan = plan if closed else self._with_nodes_opened(entry, weaker, holders, plan)
            opens = plan is not first
            if not isinstance(plan, preemption.Preemption):
                break
            if state.config.shrink:
                less = capacity_search.lessened(search, gang, plan, weaker, holders)
                plan = self._with_whole_owners(plan, less) if self._for_members else less
            if not capacity_search.is_fair(gang, plan.victims, holders):
                break
            plan = plan if opens else capacity_search.borrowing(search, gang, plan, holders)
            if self._lacks_room_of_members(gang, plan):
                continue
            if (not followed and self._is_free_soon(entry, plan)) or self._stands(entry, plan):
                return plan
            contested = {state.snapshot.topology.nodes[row].name for row in plan.placement.nodes} & state.foreign.short
            if contested <= closed:
                break
            closed |= contested
            gang = gangs.closed_to(gang, contested)
        return None

    def _search_soon(self, gang: gangs.Gang) -> searches.Search:
        """Return where victims are looked for: if a gang lacks room, they give up only what pods that end now do not."""
        state = self.state
        search = state.search_for(gang)
        if not state.foreign.ending:
            return search
        fits = engine.fits(search.snapshot, gang, state.scoring, state.tiers)
        return search if fits else search.on(state.open_soon(gang))

    def _clear(
        self,
        plan: preemption.Preemption,
        reason: effects.Eviction,
        weaker: Sequence[victim_search.Running],
        holders: capacity_search.Holders,
        gang: gangs.Gang,
    ) -> list[str]:
        """Take from the victims what they lose for a gang; return those that leave whole."""
        state = self.state
        left = {
            each.gang.name: len(state.held[each.gang.name].placement.grants) - len(each.grants) for each in plan.victims
        }
        rivals = capacity_search.in_the_way(state.snapshot.topology, gang, weaker)
        why = {name: capacity_search.spared(name, left, rivals, holders) for name in left}
        for name, pods in left.items():
            holding = state.held[name]
            cause = reason.between(holding.gang, gang)
            if pods:
                state.shrink(holding, pods, cause, self.now)
            else:
                state.evict(holding, cause, self.now, why[name])
        return [name for name, pods in left.items() if not pods]

    def _is_free_soon(self, entry: queues.Waiting, plan: preemption.Preemption) -> bool:
        """Return whether a gang can have its places once pods are gone that end now, for which those that leave waited too."""
        state = self.state
        if not (state.foreign.short and state.foreign.ending):
            return False
        return self._has_places_soon(entry.gang, plan)

    def _has_places_soon(self, gang: gangs.Gang, plan: preemption.Preemption) -> bool:
        """Return whether the places of a plan are free once its victims are gone, and the pods that end now."""
        room = self.state.open_soon(gang, [grant for victim in plan.victims for grant in victim.grants]).copy()
        try:
            bulk.take_all(room, plan.placement.grants)
        except snapshots.InvariantError:
            return False
        return True

    def _stands(self, entry: queues.Waiting, plan: preemption.Preemption) -> bool:
        """Return whether a gang has room once others have left, also where foreign pods have a right to what they leave."""
        state = self.state
        if not state.foreign.short:
            return True
        room = state.open_to(entry.gang, [grant for victim in plan.victims for grant in victim.grants])
        gang = state.asked_whole(entry, {victim.gang.name for victim in plan.victims})
        return engine.fits(room, gang, state.scoring, state.tiers)

    def _with_nodes_opened(
        self,
        entry: queues.Waiting,
        weaker: Sequence[victim_search.Running],
        holders: capacity_search.Holders,
        plan: preemption.Preemption | reasons.Rejection,
    ) -> preemption.Preemption | reasons.Rejection:
        """Return the better of a plan and one for nodes that are closed to the gang only until others leave."""
        state = self.state
        search = state.search_for(entry.gang)
        other = capacity_search.open_nodes(search, partial(state.asked_whole, entry), weaker, holders)
        if other is None:
            return plan
        stands = isinstance(plan, preemption.Preemption) and self._loss(plan) <= self._loss(other)
        return plan if stands else other

    def _loss(self, plan: preemption.Preemption) -> tuple[float, int]:
        """Return the priority of the most important victim, and what all of them cost."""
        held = self.state.held
        return max((held[victim.gang.name].importance for victim in plan.victims), default=0), plan.cost

    def _fits_soon(self, gang: gangs.Gang, held_back: bool = False) -> bool:
        """Return whether a gang fits as soon as pods are gone that end now: no other gang has to leave for it.

        One that is held back by quota alone, and fits already, does not wait for them.
        """
        state = self.state
        if not state.foreign.ending:
            return False
        if held_back and engine.fits(state.open_to(gang), gang, state.scoring, state.tiers):
            return False
        return engine.fits(state.open_soon(gang), gang, state.scoring, state.tiers)

    def _fits_after_ending_gangs(self, gang: gangs.Gang) -> bool:
        """Return whether a gang fits once the gangs are gone too whose pods are all being deleted."""
        state = self.state
        grants = [grant for holding in state.held if holding.ending for grant in holding.placement.grants]
        return bool(grants) and engine.fits(state.open_soon(gang, grants), gang, state.scoring, state.tiers)

    def _move(self, entry: queues.Waiting) -> bool:
        """Put gangs elsewhere so that another one fits; return whether it started.

        If foreign pods wait for what a gang holds, nothing is moved: they would take what the moved gangs leave.
        """
        state, now = self.state, self.now
        if state.foreign.short or now < entry.search_after or self.moves_sought >= capacity_search.SEARCHES:
            return False
        self.moves_sought += 1
        asked = state.asked(entry.gang, entry.key)
        plan = capacity_search.find_moves(state.search_for(asked), asked, state.holders(now))
        fleet = state.snapshot.topology
        if plan is None or separate_roles.is_broken(fleet, entry.gang, plan.placement, state.held):
            entry.search_after = now + capacity_search.SEARCH_REST_S
            self.search_again_at = min(self.search_again_at, entry.search_after)
            return False
        for move in plan.moves:
            state.evict(state.held[move.running.gang.name], effects.Eviction.MOVED, now)
        state.start(entry, replace(plan.placement, gang=entry.gang), now)
        for move in plan.moves:
            moved = state.queue.waiting[move.running.gang.name]
            state.start(moved, replace(move.placement, gang=moved.gang), now)
        return True


def with_ending_pods(
    state: machine_state.MachineState, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a refusal with `ENDING` if its gang starts soon."""
    if not starts_soon(state, entry):
        return refusal
    return replace(refusal, detail="; ".join(filter(None, (refusal.detail, ENDING))))


def starts_soon(state: machine_state.MachineState, entry: queues.Waiting, but: Set[str] = frozenset()) -> bool:
    """Return whether a gang has a place, with its followers and by all of its rules, when the pods are gone that end now.

    The holders in `but` count as if they stayed.
    """
    if not state.foreign.ending:
        return False
    gang = state.asked_whole(entry)
    room = state.open_soon(gang, but=but)
    if not engine.fits(room, gang, state.scoring, state.tiers):
        return False
    if not (gang.roles_apart or gang.balances or gang.label_rules):
        return True
    return isinstance(separate_roles.place(state.search.on(room), gang, state.held), placements.Placement)


def _is_on(state: machine_state.MachineState, holder: str, nodes: Collection[int]) -> bool:
    taken = state.foreign.taken(holder)
    return taken is not None and taken.node in nodes
