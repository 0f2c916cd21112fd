"""The decision machine, which turns cluster events into scheduling effects.

Every decision goes through `Machine.handle`. The machine reads no clock, does no I/O, and owns all mutable state: the
snapshot, the queue, the allocations and the quota ledger. The live scheduler and the simulator drive the same object,
so races, lost acknowledgements and restarts are just sequences of events.
"""

import bisect
import itertools
import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.gang import (
    capacity_search,
    effects,
    events,
    fleet_changes,
    holdings,
    machine_state,
    replacements,
    run_limits,
    scheduling_pass,
)
from scheduler.gang.constraints import (
    faster_placements,
    growing_gangs,
    joining_pods,
    label_values,
    plain_gpus,
    separate_roles,
    soft_constraints,
    spread_placement,
    spread_replacements,
)
from scheduler.gang.constraints.label_values import Answer
from scheduler.gang.replacements import Kept
from scheduler.gang.reservations import calendars, followed_gangs, reserved_capacity
from scheduler.gang.reservations.reserved_capacity import Purpose, Reservation
from scheduler.model import gangs, reasons, time_limits
from scheduler.placement import engine, placements, scoring_policies, scorings
from scheduler.placement.evictions import victim_search
from scheduler.snapshot import bulk, plugin_gpus, snapshots, topologies

RETRY_S = 1.0
"""The initial back-off after a failed binding. As in kube-scheduler it doubles each time, up to `RETRY_MAX_S`."""

RETRY_MAX_S = 64.0

AHEAD = 8
"""How many higher-priority waiting gangs are checked before a reconsidered gang may start again."""

VICTIMS = 32
"""How many gangs, lowest priority first, are tried as the single victim for a running gang's missing pods."""

DOUBLINGS = 16
"""The cap on the back-off exponent. More has no effect, and about a thousand would overflow a float."""

LIFTS_PROTECTION = (
    events.Adopted | events.GangChanged | events.GangHangs | events.BudgetsChanged | events.TenantsChanged
)
"""Events after which there may be a gang to evict from the nodes of an advance reservation."""


@dataclass(slots=True, eq=False)
class Machine(machine_state.MachineState):
    """Decides which gangs start on which devices, which wait, and which are evicted.

    A scheduling pass (`scheduling_pass`) follows every event that frees capacity or queues a gang.
    """

    def handle(self, event: events.Event, now: float) -> list[effects.Effect]:
        """Apply an event, run a scheduling pass if needed, and return the effects to carry out, in order.

        `now` is in seconds and never decreases between calls. Duplicate and late events produce no effects.
        """
        self._out = []
        self._queued = []
        self._because = events.describe(event)
        self.now = now
        self.preemptor = ""
        free_gpus = self.snapshot.free_gpus if self.calendar.entries else math.inf
        freed = self._expire(now)
        freed |= self._note(event, now)
        if self.calendar.entries and isinstance(event, LIFTS_PROTECTION):
            calendars.check_again(self)
        if self.calendar.entries and self.snapshot.free_gpus > free_gpus:
            calendars.use_idle_nodes(self)
        if freed:
            self.queue.unblock(self.snapshot.free_gpus)
        if freed or self._queued:
            current_pass = scheduling_pass.SchedulingPass(self, now)
            current_pass.run()
            self._search_at = min(self._search_at, current_pass.search_again_at)
        for name in self._queued:
            self.report_why(name)
        return self._out

    def next_tick(self) -> float:
        """Return the time of the next timer that needs a `Tick`, such as an expiry or the end of a back-off, or infinity."""
        resting = min((until for until, _, _ in self._resting.values()), default=math.inf)
        reserved = min([each.until for each in self.reservations], default=math.inf) if self.reservations else math.inf
        return min(resting, reserved, self.held.next_expiry(), self._search_at, self.next_deadline())

    def next_deadline(self) -> float:
        """Return the next time at which a time limit or an advance reservation must be checked, or infinity."""
        ends = (each.until for each in self.reservations.of(Purpose.CALENDAR).values())
        return min(self.held.next_check(), self.calendar.check_at, *ends)

    def ages_at(self, after: float) -> float:
        """Return the first starvation deadline or `Reservation.needed_at` later than `after`, or infinity.

        At that time a scheduling pass may start other gangs, or reserve other nodes and quota.
        """
        heads = filter(None, (shape.head() for shape in self.queue.shapes.values()))
        times = [each.needed_at for each in self.reservations]
        if self.config.mode == "quick":
            times += (time for entry in heads for time in (entry.key[1], self.queue.deadline_of(entry)))
        elif self.config.patience_s:
            times += (entry.since + self.config.patience_s for entry in heads)
        return min((time for time in times if time > after), default=math.inf)

    def assign(self, assignment: scoring_policies.Assignment) -> None:
        """Switch to other scoring policies and drop cached placement results, without running a scheduling pass."""
        in_tree = self.config.tenants if assignment.tenants else ()
        self.scoring = self.scoring.assigned(assignment, {each.name: self.lineage(each.name) for each in in_tree})
        self.queue.forget()
        self._best.clear()

    def knows(self, name: str) -> bool:
        """Return whether the named gang is queued, in back-off, or holding devices."""
        return name in self.held or name in self.queue.waiting or name in self._resting

    def lacks_pods(self, name: str) -> bool:
        """Return whether a running gang is below its minimum size and waits for capacity for its missing pods."""
        return name in self.reservations.of(Purpose.MISSING_PODS)

    def offer(self, name: str, now: float) -> capacity_search.Offer | None:
        """Propose a preemption or defragmentation that would let a waiting gang start, without applying it.

        The methods in `config.offers` are tried in order. Returns None if none works.
        """
        entry = self.queue.waiting.get(name)
        if entry is None or not entry.gang.preempts or self.quota_against(entry) is not None:
            return None
        holders = self.holders(now, entry.gang)
        if holders.held_back is None and not self.ledger.allows(entry.gang):
            return None

        def asked(gone: Collection[str]) -> gangs.Gang:
            return self.asked(entry.gang, entry.key, gone=gone)

        gang = asked(())
        search = self.search_for(gang)
        shrink = self.config.shrink
        offers = (capacity_search.find_offer(search, gang, holders, way, asked, shrink) for way in self.config.offers)
        found = (offer for offer in offers if offer is not None)
        return next(
            (offer for offer in found if not any(self.is_reserved_against(move.placement) for move in offer.moves)),
            None,
        )

    def fits_without(self, gang: gangs.Gang, stays: tuple[int, ...], gone: Collection[str]) -> bool:
        """Return whether all pods of `gang` would fit if the gangs named in `gone` freed their devices.

        Changes nothing.

        `gone` names the gang's followers, or the gang itself, which is then placed from scratch. `stays` is as in
        `events.GangChanged`.
        """
        own = self.held[gang.name].placement.grants if gang.name in self.held else ()
        kept = self.staying(gang, stays) if own and gang.name not in gone else {}
        if kept:
            return isinstance(self._fill(gang, kept, replacements.NO_CHOICES), placements.Placement)
        others = (self.held[name].placement.grants for name in gone if name != gang.name and name in self.held)
        return self._fits_elsewhere(gang, dict(enumerate(itertools.chain(own, *others))))

    # Event handlers. Each returns whether capacity may have been freed, which triggers a scheduling pass.

    def _note(self, event: events.Event, now: float) -> bool:
        """Apply an event to the state, and return whether a scheduling pass is needed.

        This method handles the life cycle of gangs. Other events fall through to one method for each subject.
        """
        match event:
            case events.GangSubmitted():
                return self._submit(event, now)
            case events.GangFinished(name):
                self._learn(name, now)
                return self._forget(name)
            case events.GangCancelled(name):
                return self._forget(name)
            case events.Bound(name):
                self.held.confirm(name)
                return False
            case events.BindFailed(name):
                return self._back_off(name, now)
            case events.EvictionRequested():
                return self._evict_on_request(event, now)
            case events.Reconsidered(name, yielding):
                return self._reconsider(name, yielding, now)
            case events.Adopted(holders=holders):
                left = [self.foreign.drop(self.snapshot, holder) for holder in holders]
                return self._adopt(event, now) or any(left)
            case events.GangHidden(gang, held_as, ran_s):
                counted = self.forget_hidden(gang.name)
                self.hidden[gang.name] = gang
                self.hidden_as[gang.name] = held_as, now - ran_s
                self.ledger.book(gang, +1, now)
                return counted
            case events.GangChanged():
                return self._change(event, now)
            case events.FollowersAwaited(name):
                self.await_followers(name, now)
                return False
            case _:
                return self._note_capacity(event, now)

    def _note_capacity(self, event: events.Event, now: float) -> bool:
        """Apply an event about foreign pods, nodes or devices, and pass on any other event."""
        match event:
            case events.Occupied():
                return self._occupy(event)
            case events.Ending(holder):
                self.foreign.end(holder)
                return False
            case events.Vacated(holder, also_gone):
                return sum(self.foreign.drop(self.snapshot, each) for each in (holder, *also_gone)) > 0
            case events.NodeCordoned(node, entrance):
                changed = self.entrances.get(node, ()) != entrance
                self.entrances.pop(node, None)
                if entrance:
                    self.entrances[node] = entrance
                return self._mark_down(node, "cordoned", now) or changed
            case events.NodeUncordoned(node):
                return self._mark_up(node, "cordoned")
            case events.NodeFailed(node):
                return self._mark_down(node, "failed", now)
            case events.NodeRepaired(node):
                return self._mark_up(node, "failed")
            case events.DeviceFailed(node, gpu, evict):
                return self._device_failed(node, gpu, evict, now)
            case events.DeviceRepaired(node, gpu):
                return self._device_repaired(node, gpu)
            case events.TopologyChanged(compiled):
                return self._topology_changed(compiled, now)
            case _:
                return self._note_preemptibility(event, now)

    def _note_preemptibility(self, event: events.Event, now: float) -> bool:
        """Apply an event that changes whether, or at what cost, a gang can be preempted, and pass on any other event."""
        match event:
            case events.BudgetAllows(budget, pods):
                self.common_budgets.allowed[budget] = pods
                return False
            case events.BudgetsChanged(name, broken, cover):
                self.common_budgets.cover(name, cover if self.knows(name) else ())
                self.budgets.pop(name, None)
                if broken > 0 and self.knows(name):
                    self.budgets[name] = broken
                return False
            case events.CheckpointWritten(name, ago_s):
                if name in self.held:
                    self.held.saved(name, now - ago_s)
                return False
            case events.GangEnding(name, ending):
                changes = name in self.held and self.held[name].ending != ending
                if changes:
                    self.held.ends(name, ending)
                return changes and not ending  # Gangs that waited for its capacity may preempt now.
            case events.GangHangs(name, hangs):
                changes = name in self.held and self.held[name].hangs != hangs
                if changes:
                    self.held.hang(name, hangs)
                return changes and not hangs
            case _:
                return self._note_settings_or_time(event, now)

    def _note_settings_or_time(self, event: events.Event, now: float) -> bool:
        """Apply a change of configuration, restored history, or a timer event."""
        match event:
            case events.QuotasChanged(quotas):
                self.config = replace(self.config, quotas=quotas)
                self.count_tenants()
                return True
            case events.TenantsChanged(tenants):
                self.config = replace(self.config, tenants=tenants)
                self.count_tenants()
                if self.scoring.assignment.tenants:
                    self.assign(self.scoring.assignment)
                for holding in list(self.held):
                    self.held.retime(run_limits.timed(holding, self.limits(holding.gang), now))
                return True
            case events.PastUseRestored(past):
                self.ledger.shares.restore(past, now)
                return False
            case events.PoliciesChanged(assignment):
                self.assign(assignment)
                return True
            case events.CalendarChanged(wanted, epoch_s):
                calendars.update(self, wanted, epoch_s)
                return True
            case events.RunTimesRestored(known):
                self.runs.restore(known)
                return False
            case events.QueueAged():
                return True
            case _:
                return self._check_limits(now) | self._wake(now)

    def _occupy(self, event: events.Occupied) -> bool:
        free, places = False, [(event.holder, event.node), *event.also_there]
        if event.waits is None and not (event.device_taints or event.profile or event.member_of):
            places = self.foreign.put_running(self.snapshot, places, event.use, event.yields)
        for holder, node in places:
            free |= self.foreign.put(self.snapshot, holder, node, event.use, event.device_taints, event.waits)
            self.foreign.rank(holder, event.yields)
            self.foreign.narrow(holder, event.profile)
            self.foreign.join(holder, event.member_of)
        return free

    def _submit(self, event: events.GangSubmitted, now: float) -> bool:
        """Queue a new gang, unless it is a duplicate or can never run; return whether it replaced a placeholder gang."""
        if self.knows(event.gang.name):
            return False
        freed = event.instead_of in self.held and self._forget(event.instead_of)
        if event.lasts_s is not None:
            self.lasts_s[event.gang.name] = event.lasts_s
        self.admit(event.gang, self._number(event.queued_us), now - event.waited_s)
        entry = self.queue.waiting.get(event.gang.name)
        if freed and entry is not None and self.ledger.allows(entry.gang):
            placement = self.place(entry)
            if isinstance(placement, placements.Placement):
                self.start(entry, placement, now)
        return freed

    def _number(self, queued_us: int) -> int:
        """Return a gang's sequence number in the queue: `queued_us` if set, otherwise one above the highest so far."""
        number = queued_us or self._submissions + 1
        self._submissions = max(self._submissions, number)
        return number

    def _learn(self, name: str, now: float) -> None:
        """Record a finished gang's run time for future estimates, unless its start was never confirmed."""
        if name in self.held and self.held[name].expires == math.inf:
            self.overran.pop(run_limits.workload(self.held[name].gang), None)
            self.runs.learn(self.held[name].gang, self.held[name].ran_s(now))

    def _forget(self, name: str) -> bool:
        """Remove a gang from all state and free its devices; return whether a scheduling pass is needed."""
        self._resting.pop(name, None)
        self._failures.pop(name, None)
        self.submitted.pop(name, None)
        self.lasts_s.pop(name, None)
        self.budgets.pop(name, None)
        self.common_budgets.cover(name, ())
        self.ledger.shares.preemptors.discard(name)
        if self.forget_hidden(name):
            return True
        if name in self.held:
            self.release(name)
            return True
        # The head of a strict queue may have been the one that held the others back.
        return self.queue.remove(name) is not None

    def _evict_on_request(self, event: events.EvictionRequested, now: float) -> bool:
        """Evict a gang or some of its pods. A whole gang backs off, or it would get the same placement again at once."""
        name, reason, detail = event.name, event.reason, event.detail
        if event.pods is not None:
            self._out.append(effects.EvictPods(effects.GangName(name), event.pods, reason, self._because, detail))
            return False
        if name in self.held:
            gang, placement = self.held[name].gang, self.held[name].placement
            self._out.append(effects.Evict(gang, placement, reason, self._because, requested=True, detail=detail))
        return self._back_off(name, now)

    def _back_off(self, name: str, now: float) -> bool:
        """Free a gang's devices and requeue it after an exponential back-off; return whether it held any."""
        if name not in self.held:
            return False
        holding = self.release(name)
        failures = self._failures[name] = self._failures.get(name, 0) + 1
        rest = min(RETRY_MAX_S, RETRY_S * 2 ** min(failures - 1, DOUBLINGS))
        self._resting[name] = now + rest, holding.gang, holding.number
        return True

    def _reconsider(self, name: str, yielding: tuple[str, ...], now: float) -> bool:
        """Free and place again a gang whose allocated devices are still in use, preempting the gangs in `yielding`.

        It starts ahead of the queue unless a higher-priority gang fits. Otherwise a shorter gang could take the
        capacity that was freed for it.
        """
        if name not in self.held:
            return False
        for other in yielding:
            if other in self.held:
                self.evict(self.held[other], effects.Eviction.PREEMPTED, now)
        holding = self.release(name)
        self.enqueue(holding.gang, holding.number, now)
        entry = self.queue.waiting[name]
        answer = self.place(entry) if self.ledger.allows(entry.gang) else None
        if isinstance(answer, placements.Placement):
            ahead = (other for other in self.queue.in_order() if other.gang.priority > entry.gang.priority)
            able = itertools.islice((other for other in ahead if self.ledger.allows(other.gang)), AHEAD)
            if not any(isinstance(self.place(other), placements.Placement) for other in able):
                self.start(entry, answer, now)
        return True

    def _wake(self, now: float) -> bool:
        """Requeue the gangs whose back-off is over; return whether there were any, or a search for moves should be retried."""
        rested = [name for name, (until, _, _) in self._resting.items() if until <= now]
        for name in rested:
            _, gang, number = self._resting.pop(name)
            self.admit(gang, number, now)
        search = self._search_at <= now
        if search:
            self._search_at = math.inf
        return bool(rested) or search

    def _check_limits(self, now: float) -> bool:
        """Enforce time limits and advance reservations; return whether a gang was evicted or may have become preemptible."""
        reached = self.held.to_check(now)
        for holding in reached:
            gang, limits = holding.gang, self.limits(holding.gang)
            if now < holding.started_at + limits.limit_s:
                self.held.retime(run_limits.timed(holding, limits, now))
                continue
            self.release(gang.name)
            self._resting[gang.name] = now + RETRY_MAX_S, gang, holding.number
            why, limit = effects.Eviction.TIME_LIMIT, time_limits.duration(limits.limit_s)
            self._out.append(effects.Evict(gang, holding.placement, why, self._because, detail=limit))
        evicted = bool(reached or self.calendar.check_at <= now) and calendars.enforce(self, now)
        return bool(reached) or evicted

    def _expire(self, now: float) -> bool:
        """Roll back starts that were not confirmed in time, and end the reservations that have expired."""
        booked = len(self.reservations.of(Purpose.CALENDAR))
        expired = self.reservations.expire(now)
        if len(self.reservations.of(Purpose.CALENDAR)) < booked:
            calendars.review(self)
        unconfirmed = self.held.expired(now)
        for holding in unconfirmed:
            self.release(holding.gang.name)
            self.enqueue(holding.gang, holding.number, now)
            self._out.append(effects.Expire(holding.gang, holding.placement, "time"))
        return expired or bool(unconfirmed)

    # Adoption and resizing of gangs.

    def _adopt(self, event: events.Adopted, now: float) -> bool:
        """Start tracking a gang that already has devices, or emit `Conflict` if they are taken.

        The gang keeps its queue position in case it is evicted later.
        """
        gang, grants = event.gang, event.grants
        if gang.name in self.held:
            return self._adopt_again(event)
        counted = self.forget_hidden(gang.name)
        waiting = self.queue.remove(gang.name)
        _, _, number = self._resting.pop(gang.name, (0.0, gang, 0))
        if waiting is not None:
            number = waiting.number
        elif not number:
            number = self._number(event.queued_us)
        grants = self._on_free_gpus(grants)
        placement = replacements.located(self.snapshot.topology, gang, grants, self.scoring, self.tiers)
        first = [grant for grant in grants if event.crowded or plugin_gpus.are_on_plugin_node(self.snapshot, grant)]
        taken = self._hold_first(grants, self._nodes(first))
        if taken:
            self._out.append(effects.Conflict(gang, taken, self._because))
            return counted
        holding = holdings.Holding(
            gang, placement, number, self.decisions, now, crippled=event.crippled, earlier_s=event.ran_s
        )
        self.keep(holding, event.confirmed)
        if event.waited_s and self.config.mode == "quick":
            self.submitted.setdefault(gang.name, now - event.waited_s)
        if event.lasts_s is not None:
            self.lasts_s.setdefault(gang.name, event.lasts_s)
        return counted or waiting is not None

    def _adopt_again(self, event: events.Adopted) -> bool:
        """Replace a tracked gang's allocation with the one that its pods really have, atomically so no other gang gets it."""
        gang, grants, before = event.gang, event.grants, self.held[event.gang.name]
        if (gang, grants) == (before.gang, before.placement.grants):
            return False
        nodes = self._nodes((*before.placement.grants, *grants))
        self.forget_holding(gang.name)
        bulk.release_all(self.snapshot, before.placement.grants)
        grants = self._on_free_gpus(grants)
        placement = replacements.located(self.snapshot.topology, gang, grants, self.scoring, self.tiers)
        # A device taint may have taken the devices that the holders of a returned pod just freed.
        taken = self._hold_first(grants, nodes)
        if taken:
            self._out.append(effects.Conflict(gang, taken, self._because))
        else:
            self.keep(replace(before, gang=gang, placement=placement, crippled=event.crippled), event.confirmed)
        self.settle(before.placement.grants)
        return True

    def _on_free_gpus(self, grants: Sequence[snapshots.Grant]) -> tuple[snapshots.Grant, ...]:
        """Remap the grants of running pods on device-plugin nodes to GPU indexes that no other gang holds."""
        nodes = self.snapshot.topology.nodes
        return plugin_gpus.all_on_free(self.snapshot, grants, lambda row: self.foreign.gpus_on(nodes[row].name))

    def _hold_first(self, grants: Sequence[snapshots.Grant], nodes: Sequence[str]) -> str:
        """Allocate all `grants` or none, taking precedence over foreign pods on `nodes`; return the conflict, or ""."""
        for node in nodes:
            self.foreign.leave(self.snapshot, node)
        taken = replacements.hold_all(self.snapshot, grants)
        for node in nodes:
            self.foreign.enter(self.snapshot, node)
        return taken

    def _change(self, event: events.GangChanged, now: float) -> bool:
        """Apply a change in a gang's pods: update a waiting gang, or resize a running one if capacity and quota allow."""
        gang, stays = event.gang, event.stays
        entry = self.queue.waiting.get(gang.name)
        if entry is not None:
            returns, entry.absent = entry.absent and self.config.preempt, False
            if gang.name in self.lasts_s and entry.gang.expected_s != gang.expected_s:  # The user changed the estimate.
                self.lasts_s[gang.name] = self.expected_s(gang)
            if entry.gang != gang:
                self.queue.remove(gang.name)
                self.admit(gang, entry.number, entry.since)
            return returns or entry.gang != gang
        if gang.name in self._resting:
            until, _, number = self._resting[gang.name]
            self._resting[gang.name] = until, gang, number
        if gang.name not in self.held:
            return False
        if not stays and _got_its_id(self.held[gang.name], gang):
            stays = tuple(range(gang.size))
            event = replace(event, stays=stays)
        resized = self._resize(event)
        holding = self.held[gang.name]
        grants = holding.placement.grants
        before, kept = self.reservations.remove(Purpose.MISSING_PODS, gang.name), self.staying(gang, stays)
        opened = resized or (before is not None and bool(before.nodes))
        if holding.gang == gang and stays == tuple(range(len(grants))):
            return opened
        if event.evicts:
            opened |= self._clear_for(event, now)
        beyond = self.beyond_quota(gang)
        if beyond is not None and not stays:
            # No pod runs yet, so requeue the gang. It starts with as many pods as its quota allows, or waits.
            self.release(gang.name)
            self.admit(gang, holding.number, now)
            return True
        if beyond is not None:
            self._out.append(effects.Wait(gang, beyond, self._because))
            return opened
        if self._refill(holding, event, kept, now):
            return True
        if len(kept) < gang.minimum:
            key = reserved_capacity.ahead_of_equals(gang)
            self.reservations.add(Reservation(Purpose.MISSING_PODS, gang, key, stays=stays))
            return self._end_standstill(gang.name, now) or opened
        return opened

    def _clear_for(self, event: events.GangChanged, now: float) -> bool:
        """Preempt other gangs so that a running gang's new pods fit; return whether any were preempted."""
        leaving = growing_gangs.Growth(self, event.gang, event.stays).leaving(now)
        for other in leaving:
            self.preempt(self.held[other.name], other.pods, other.reason, now)
        return bool(leaving)

    def _resize(self, event: events.GangChanged) -> bool:
        """Update the remaining pods' grants to their current CPU, memory and other requests; return whether any changed."""
        holding = self.held[event.gang.name]
        before = holding.placement.grants
        grants = list(before)
        for old, (_, role, _) in zip(event.stays, event.gang.ranks(), strict=False):
            if 0 <= old < len(grants):
                asked = role.request
                grants[old] = replace(
                    grants[old], cpu_milli=asked.cpu_milli, memory_mib=asked.memory_mib, resources=asked.resources
                )
        changed = [rank for rank, grant in enumerate(before) if grant != grants[rank]]
        if not changed:
            return False
        had, has = [before[rank] for rank in changed], [grants[rank] for rank in changed]
        bulk.release_all(self.snapshot, had)
        self.hold_again(has)  # The pods are running, so this may overcommit the node.
        self.held.replace(holding, replace(holding.placement, grants=tuple(grants)))
        self.settle(has)
        return True

    def _end_standstill(self, name: str, now: float) -> bool:
        """Break a deadlock between two gangs that both miss pods, by evicting one if that lets the other become complete.

        The survivor is chosen by priority, then by disruption budget, then by submission order. Returns whether a gang
        was evicted.
        """
        short = self.reservations.of(Purpose.MISSING_PODS)

        def order(holding: holdings.Holding) -> tuple[int, bool, int]:
            key = holding.gang.name
            guarded = key in self.budgets and short[key].owner.waits_in_place
            return -holding.gang.priority, not guarded, holding.number

        for other in [other for other in short if other != name]:
            both = self.held[name], self.held[other]
            stays, leaves = sorted(both, key=order)
            # The holding has the settings from the gang's last allocation. The reservation has the current ones.
            if not (leaves.gang.movable and leaves.may_leave) or short[leaves.gang.name].owner.waits_in_place:
                continue
            asks = short[stays.gang.name]
            kept = self.staying(asks.owner, asks.stays)
            if self._fits_now(stays, asks.owner, kept):
                continue  # Capacity has appeared, and the gang has not retried yet.
            free = self.open_to(asks.owner, leaves.placement.grants)
            asked = self.asked(asks.owner, gone=(leaves.gang.name,))
            if isinstance(self._fill_in(free, asked, kept, gone=(leaves.gang.name,)), placements.Placement):
                self.evict(leaves, effects.Eviction.MEMBER_LOST, now)
                return True
        return False

    def _fits_now(self, holding: holdings.Holding, gang: gangs.Gang, kept: Kept) -> bool:
        """Return whether a running gang's missing pods fit now, counting the devices of its lost pods as free."""
        free = self.open_to(gang, _not_kept(holding.placement, kept))
        return isinstance(self._fill_in(free, self.asked(gang), kept), placements.Placement)

    def _refill(self, holding: holdings.Holding, event: events.GangChanged, kept: Kept, now: float) -> bool:
        """Allocate devices for a running gang's missing pods next to those in `kept`; return whether its allocation changed.

        Without capacity, a gang that still has its minimum size keeps running. A smaller one is evicted if it fits
        elsewhere as a whole. Otherwise it keeps its allocation, including nodes that may come back.
        """
        gang, before = event.gang, holding.placement
        gone = _not_kept(before, kept)
        for grant in gone:
            self.snapshot.release(grant)
        self.settle(gone)  # A device that was tainted meanwhile must not go to the replacement.
        answer = self._fill_beside(before, event, kept) or self._fill(gang, kept, replacements.choices(before, kept))
        if isinstance(answer, reasons.Rejection):
            answer = self._fill_as_before(before, gang, kept, gone) or answer
        stands = isinstance(answer, reasons.Rejection) and len(kept) < gang.minimum
        if stands and not self._moves(gang, kept) and self._preempt_one(event, kept, now):
            answer = self._fill(gang, kept, replacements.choices(before, kept))
        if isinstance(answer, placements.Placement):
            self._exchange(holding, answer, kept, now)
            return True
        lacks = len(kept) < gang.minimum and (holding.crippled or len(kept) < len(before.grants))
        if lacks and self._moves(gang, kept):
            self.forget_holding(gang.name)
            self.give_back(tuple(kept.values()))
            self.settle(gone)
            self.requeue(replace(holding, gang=gang), effects.Eviction.MEMBER_LOST, now)
            return True
        self.hold_again(gone)
        if not kept and holding.expires < math.inf:
            # No pod has used the reserved devices, so free them and queue the changed gang.
            self.release(gang.name)
            self.admit(gang, holding.number, now)
            return True
        self._out.append(effects.Wait(gang, answer, self._because))
        return False

    def _fill_as_before(
        self, before: placements.Placement, gang: gangs.Gang, kept: Kept, gone: Sequence[snapshots.Grant]
    ) -> placements.Placement | None:
        """Try to place replacement pods on the nodes of the lost pods, since the role-by-role search can miss a tight fit."""
        if not kept or len(kept) + len(gone) != gang.size or any(role.places or role.followers for role in gang.roles):
            return None
        if {role.request.caps for role in gang.roles} != {role.request.caps for role in before.gang.roles}:
            return None  # Pinning the pods would override the changed caps.
        lost = iter(gone)
        former = replace(before, grants=tuple(kept[rank] if rank in kept else next(lost) for rank in range(gang.size)))
        bound = spread_placement.bound_to(self.scoring.topology, self.asked(gang), former)
        answer = self.fill(self.open_to(gang), bound, kept, replacements.choices(before, kept))
        return replace(answer, gang=gang) if isinstance(answer, placements.Placement) else None

    def _moves(self, gang: gangs.Gang, kept: Kept) -> bool:
        """Return whether a gang with missing pods should restart elsewhere as a whole.

        It has to fit there, and must either allow a restart or have no running pods to lose.
        """
        return not (kept and (gang.restart_is_futile or gang.waits_in_place)) and self._fits_elsewhere(gang, kept)

    def _fill_beside(
        self, before: placements.Placement, event: events.GangChanged, kept: Kept
    ) -> placements.Placement | None:
        """Place replacement pods on other devices while the pods that they replace are still terminating.

        Returns None if the gang would span a larger domain, so that it waits for its old devices unless
        `event.overdue`. If it would only lose bandwidth, a faster placement that needs the terminating pods' devices is
        preferred.
        """
        busy = [before.grants[rank] for rank in event.ending if rank < len(before.grants)]
        free = self.open_to(event.gang).copy() if busy else self.snapshot
        if not busy or replacements.hold_all(free, busy):
            return None
        answer = self._fill_as_preferred(free, event.gang, kept, replacements.choices(before, kept))
        levels = self.scoring.topology.tree.levels
        if isinstance(answer, reasons.Rejection):
            return None
        near = event.overdue or levels.index(answer.level) >= levels.index(before.level)
        if near and not event.overdue and answer.bandwidth_mb_s < before.bandwidth_mb_s:
            later = self._fill(event.gang, kept, replacements.choices(before, kept))
            if isinstance(later, placements.Placement) and later.bandwidth_mb_s > answer.bandwidth_mb_s:
                return later
        return replace(answer, gang=event.gang) if near else None

    def _preempt_one(self, event: events.GangChanged, kept: Kept, now: float) -> bool:
        """Preempt a single gang so that a gang below its minimum size gets its missing pods; return whether one was found."""
        if not (self.config.preempt and event.gang.preempts):
            return False
        for reason, weaker in capacity_search.victim_sets(event.gang, self.holders(now), shrink=self.config.shrink):
            others = [victim for victim in weaker if victim.gang.name != event.gang.name]
            others.sort(key=lambda other: (not self.held[other.gang.name].ending, other.gang.priority, other.burden))
            for victim in others[:VICTIMS]:
                holding = self.held[victim.gang.name]
                gone = (victim.gang.name,) if holding.gang.preemptible else ()
                free, asked = self.open_to(event.gang, victim.grants), self.asked(event.gang, gone=gone)
                answer = self._fill_in(free, asked, kept, gone=gone)
                if isinstance(answer, placements.Placement):
                    self.preempt(holding, self._may_keep(victim, event.gang, kept, now), reason, now)
                    return True
        return False

    def _may_keep(self, victim: victim_search.Running, gang: gangs.Gang, kept: Kept, now: float) -> int:
        """Return how many pods an elastic victim can keep while the missing pods of `gang` still fit; 0 for a full eviction."""
        elastic = self.holders(now).elastic(victim) if self.config.shrink else None
        sizes = elastic.sizes if elastic else ()

        def is_too_many(pods: int) -> bool:
            free = self.open_to(gang, self.held[victim.gang.name].placement.grants[pods:])
            return isinstance(self._fill_in(free, self.asked(gang), kept), reasons.Rejection)

        able = bisect.bisect(sizes, False, key=is_too_many)
        return sizes[able - 1] if able else 0

    def _fits_elsewhere(self, gang: gangs.Gang, kept: Kept) -> bool:
        """Return whether the whole gang could be placed from scratch if the grants in `kept` were freed."""
        if engine.never(gang, self.scoring):  # `engine.fits` raises for a level that the cluster lacks.
            return False
        free, asked = self.open_to(gang).copy(), self.asked(gang)
        bulk.release_all(free, tuple(kept.values()))
        asked = followed_gangs.beside_leaders(asked, self.scoring.topology)
        if len(asked.roles) > 1 or asked.balances or asked.roles_apart:
            return isinstance(separate_roles.place(self.search.on(free), asked, self.held), placements.Placement)
        if asked.label_rules:
            return isinstance(label_values.place(self.search.on(free), asked), placements.Placement)
        return engine.fits(free, asked, self.scoring, self.tiers)

    def _fill(self, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]) -> Answer:
        """Place the gang's pods that are not in `kept` on the capacity available to it, without allocating anything."""
        answer = self._fill_as_preferred(self.open_to(gang), gang, kept, chosen)
        return replace(answer, gang=gang) if isinstance(answer, placements.Placement) else answer

    def _fill_as_preferred(
        self, free: snapshots.Snapshot, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]
    ) -> Answer:
        """Place a gang's missing pods in `free`, applying its soft constraints both to running pods and among the new ones."""
        answer = self._fill_beside_own(free, gang, kept, chosen)
        if not kept or isinstance(answer, reasons.Rejection):
            return answer
        parted = joining_pods.parted(self._fill_beside_own, free, gang, kept, chosen, answer)
        others = (holding for holding in self.held if holding.gang.name != gang.name)
        return (
            answer
            if parted is answer or spread_placement.violated(self.scoring.topology, gang, parted, others)
            else parted
        )

    def _fill_beside_own(
        self, free: snapshots.Snapshot, gang: gangs.Gang, kept: Kept, chosen: Mapping[int, int]
    ) -> Answer:
        """Place a gang's missing pods in `free`, with soft constraints that count only the pods that are already placed."""
        asked = self.asked(gang)
        answer = self._fill_in(free, asked, kept, chosen)
        if isinstance(answer, reasons.Rejection) or len(kept) == len(answer.grants):
            return answer
        others = [holding for holding in self.held if holding.gang.name != gang.name] if gang.balances else []
        for roles in dict.fromkeys(((), *(rule.for_roles for rule in gang.balances if rule.soft))):
            if roles and all(rank in kept for rank, role, _ in gang.ranks() if role.name in roles):
                continue
            preferring = soft_constraints.beside_own(gang, kept, self.scoring.topology, roles)
            for narrower in soft_constraints.avoiding(asked, preferring, others, self.scoring.topology):
                better = self._fill_in(free, narrower, kept, chosen)
                if not isinstance(better, placements.Placement) or len(better.grants) != len(answer.grants):
                    continue
                if self._is_as_even(kept, better, answer):
                    asked, answer = narrower, better
                    break
        return self._improved(free, asked, kept, chosen, answer)

    def _is_as_even(self, kept: Kept, other: placements.Placement, answer: placements.Placement) -> bool:
        return spread_replacements.is_no_worse(self.scoring.topology, kept, other, answer, self.held)

    def _improved(
        self,
        free: snapshots.Snapshot,
        asked: gangs.Gang,
        kept: Kept,
        chosen: Mapping[int, int],
        answer: placements.Placement,
    ) -> placements.Placement:
        """Improve a placement of missing pods by avoiding MIG-enabled GPUs and by raising bandwidth, where possible."""
        if plain := plain_gpus.kept_to(self.scoring.topology, asked, answer, kept):
            other = self._fill_in(free, plain, kept, chosen)
            if plain_gpus.is_as_good(other, answer, self.scoring.topology) and self._is_as_even(kept, other, answer):
                asked, answer = plain, other
        if kept and len(answer.grants) == asked.size:
            for narrow, bound in faster_placements.trials(self.search.on(free), asked, kept, answer):
                better = self._fill_in(narrow, bound, kept, chosen)
                if isinstance(better, placements.Placement) and better.bandwidth_mb_s > answer.bandwidth_mb_s:
                    return better if better.choices == answer.choices else answer
        return answer

    def _fill_in(
        self,
        available: snapshots.Snapshot,
        asked: gangs.Gang,
        kept: Kept,
        chosen: Mapping[int, int] = replacements.NO_CHOICES,
        gone: Collection[str] = (),
    ) -> Answer:
        """Place a gang's missing pods under its hard constraints. A new leader pod also needs capacity for its followers."""
        if any(role.followers for role in asked.roles):
            free, own = available, self.held_by_followers(asked)
            if own:
                free = available.copy()
                bulk.release_all(free, own)
            before = self.held[asked.name].placement.grants
            answer = followed_gangs.bound(free, asked, kept, before, self.scoring, self.tiers)
            if isinstance(answer, reasons.Rejection):
                return answer
            asked = answer
        return self.fill(available, asked, kept, chosen, gone)

    def _exchange(
        self,
        holding: holdings.Holding,
        placement: placements.Placement,
        kept: Kept,
        now: float,
        keeps: tuple[int, ...] = (),
    ) -> None:
        """Switch a running gang to `placement`: allocate the grants that are not in `kept`, and emit `Refill`.

        For `keeps`, see `effects.Refill`.
        """
        new = tuple(rank for rank in range(len(placement.grants)) if rank not in kept)
        self.take(placement.gang, [placement.grants[rank] for rank in new])
        followed = self.reservations.of(Purpose.FOLLOWERS).get(holding.gang.name)
        self.forget_holding(holding.gang.name)
        self.decisions += 1
        ran_s = holding.ran_s(now)
        changed = holdings.Holding(
            placement.gang,
            placement,
            holding.number,
            self.decisions,
            now,
            crippled=bool(keeps),
            earlier_s=ran_s,
            saved_at=holding.saved_at,
            hangs=holding.hangs,
        )
        self.keep(changed, confirmed=True)  # The gang is running, so its allocation must not expire.
        if new:
            self.recount_followers(placement.gang)
            self.reserve_for_followers(placement.gang, placement.grants, now)
        elif followed is not None and _followers(holding.gang) == _followers(placement.gang):
            key = reserved_capacity.ahead_of_equals(placement.gang)
            self.reservations.add(replace(followed, owner=placement.gang, key=key))
        self._out.append(effects.Refill(placement.gang, placement, new, self.decisions, self._because, keeps))

    # Nodes and devices.

    def _mark_down(self, node: str, why: str, now: float) -> bool:
        row = self.scoring.topology.row.get(node)
        if row is None or why in self._down.get(node, ()):
            return False
        if why == "failed":
            for holding in self.held.on_node(row):
                self.evict(holding, effects.Eviction.NODE_FAILED, now)
        self._down.setdefault(node, set()).add(why)
        self.snapshot.set_up(row, False)
        if any(
            each.wanted.gpus and each.booking and node in each.booking.nodes for each in self.calendar.entries.values()
        ):
            calendars.review(self)
        return True

    def _mark_up(self, node: str, why: str) -> bool:
        reasons_down = self._down.get(node)
        if not reasons_down or why not in reasons_down:
            return False
        reasons_down.discard(why)
        if reasons_down:
            return False
        del self._down[node]
        if node in self.scoring.topology.row:
            self.snapshot.set_up(self.scoring.topology.row[node], True)
        if any(each.refusal for each in self.calendar.entries.values()):
            calendars.review(self)
        return True

    def _device_failed(self, node: str, gpu: int, evict: bool, now: float) -> bool:
        row = self.scoring.topology.row.get(node)
        if row is None or gpu >= int(self.scoring.topology.gpus[row]):
            return False
        if not evict:
            self.taint(node, gpu)
            return False
        self._tainted.discard((node, gpu))
        if (node, gpu) in self._failed_gpus:
            return False
        for holding in self.held.on_gpu(row, gpu):
            self.evict(holding, effects.Eviction.DEVICE_FAILED, now)
        self.set_gpu_failed(node, gpu, True)
        return True

    def _device_repaired(self, node: str, gpu: int) -> bool:
        self._tainted.discard((node, gpu))
        if (node, gpu) not in self._failed_gpus:
            return False
        self.set_gpu_failed(node, gpu, False)
        return True

    def _topology_changed(self, compiled: scorings.Scoring, now: float) -> bool:
        """Switch to a new cluster topology, carrying allocations over by node name.

        Gangs that lost devices are repaired or evicted, and waiting gangs that can no longer ever fit are rejected.
        """
        before = self.scoring.topology
        self.scoring = compiled.assigned(self.scoring.assignment, self.scoring.ancestors)
        displaced = fleet_changes.carry_over(self, compiled.topology)
        self.queue.forget()
        self._best.clear()
        if self.config.tenants:
            self.follow_cluster()
        rows = compiled.topology.row
        for devices in (self._failed_gpus, self._tainted):
            self._renumber(devices, before, displaced.nodes)
            devices &= {(n, g) for n, g in devices if n in rows and g < compiled.topology.gpus[rows[n]]}
        self._down = {node: why for node, why in self._down.items() if node in rows}
        self.take_down(self.snapshot, nodes=False)
        broken = []
        for holding in displaced.gangs:
            left = holdings.left(holding, before, compiled.topology)
            kept = {} if replacements.hold_all(self.snapshot, tuple(left.values())) else left
            if len(kept) == len(holding.placement.grants):
                self.held.replace(holding, replace(holding.placement, grants=tuple(kept.values())))
            else:
                broken.append((holding, kept))
        self.take_down(self.snapshot)
        self.foreign.move(self.snapshot, displaced.nodes)
        if self.calendar.entries:
            calendars.review(self)
        for holding, kept in broken:  # Only after all other gangs have their devices again.
            self._mend(holding, kept, now)
        possible = set()
        for entry in self.queue.in_order():
            if entry.shape not in possible:
                if (never := self.never(entry.gang)) is None:
                    possible.add(entry.shape)
                else:
                    self.drop(entry, never)
        return True

    def _renumber(self, devices: set[tuple[str, int]], before: topologies.Topology, changed: set[str]) -> None:
        """Translate `devices`, a set of (node, GPU index) pairs, in place from the topology `before` to the current one."""
        fleet = self.scoring.topology
        for name in sorted(
            {name for name, _ in devices if name in changed and name in before.row and name in fleet.row}
        ):
            place = holdings.positions(before.nodes[before.row[name]], fleet.nodes[fleet.row[name]])
            own = {gpu for node, gpu in devices if node == name}
            devices -= {(name, gpu) for gpu in own}
            devices |= {(name, place.get(gpu, gpu)) for gpu in own}

    def _mend(self, holding: holdings.Holding, kept: dict[int, snapshots.Grant], now: float) -> None:
        """Replace the devices that a running gang lost in a topology change.

        If that fails, the gang is evicted when it is below its minimum size and fits elsewhere as a whole. Otherwise
        its remaining pods keep running.
        """
        if kept and holding.expires == math.inf:
            gang, before = holding.counted(), dict(enumerate(holding.placement.choices))
            answer = self._fill(gang, kept, {rank: pick for rank, pick in before.items() if rank in kept})
            if isinstance(answer, placements.Placement):
                self._exchange(holding, replace(answer, gang=holding.gang), kept, now)
                return
            # Whether a budget allows evicting the rest is only decided when the replacement pods arrive.
            stays = len(kept) >= gang.minimum or gang.name in self.budgets
            if stays or not self._fits_elsewhere(gang, kept):
                self._run_on(holding, kept, now)
                return
        self.give_back(tuple(kept.values()))
        self.forget_holding(holding.gang.name)
        self.requeue(holding, effects.Eviction.NODE_REMOVED, now)

    def _run_on(self, holding: holdings.Holding, kept: dict[int, snapshots.Grant], now: float) -> None:
        """Shrink a gang to its surviving pods in `kept`, renumbering their ranks, until replacements are requested."""
        keeps = tuple(sorted(kept))
        grants, picks = tuple(kept[rank] for rank in keeps), holding.placement.choices
        gang = gangs.left(holding.gang, keeps)
        rest = replacements.located(self.snapshot.topology, gang, grants, self.scoring, self.tiers)
        rest = replace(rest, choices=tuple(picks[rank] for rank in keeps) if picks else ())
        self._exchange(holding, rest, dict(enumerate(grants)), now, keeps)


def _not_kept(placement: placements.Placement, kept: Kept) -> list[snapshots.Grant]:
    """Return the placement's grants that are not in `kept`, compared by identity because two pods can have equal grants."""
    stays = {id(grant) for grant in kept.values()}
    return [grant for grant in placement.grants if id(grant) not in stays]


def _got_its_id(holding: holdings.Holding, gang: gangs.Gang) -> bool:
    """Return whether `gang` differs from the fully allocated gang in `holding` only by having gained a decision ID."""
    whole = len(holding.placement.grants) == gang.size
    return whole and bool(gang.decision_id) and holding.gang == replace(gang, decision_id="")


def _followers(gang: gangs.Gang) -> list[tuple[int, gangs.Followers | None]]:
    """Return each role's pod count and its followers."""
    return [(role.count, role.followers) for role in gang.roles]
