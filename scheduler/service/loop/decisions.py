"""Has the machine decide about an event, and hands its effects to the executor before the next event.

This is the only place that feeds the machine.
"""

import math
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from scheduler.cluster import fleet, shared_claims, world
from scheduler.common.apiserver import backoffs, timestamps
from scheduler.gang import deadlines, decision_machine, effects, events, holdings, preemptible_gangs
from scheduler.gang.diagnosis import diagnoses
from scheduler.gang.reservations import reserved_nodes, reserved_quotas
from scheduler.lifecycle import cooldowns, gang_registry, overdue_pods, queue_places, tracked_gangs
from scheduler.lifecycle.views import disruption_budgets, gang_views, node_demand, plan_builder, recreated_gangs
from scheduler.messages import (
    cause_finders,
    gang_messages,
    refusal_messages,
    reservation_answer,
    waits,
    wording,
)
from scheduler.model import names, reasons
from scheduler.objects import pods
from scheduler.record import journals
from scheduler.service.loop import executors
from scheduler.snapshot import snapshots
from scheduler.workloads import observed_gangs, plans, well_known
from scheduler.writer import evictors, pins

RETRY_S = 2.0
"""Gangs that could not grow or be written ask again after this, doubled with each failure up to `RETRY_MAX_S`."""

RETRY_MAX_S = 64.0
RETRY = backoffs.Backoff(RETRY_S, RETRY_MAX_S)

GIVES_ROOM = events.Vacated | events.NodeUncordoned | events.TopologyChanged
"""Events after which gangs that run without all their pods may get the rest."""

LEAVES_ROOM = effects.Evict | effects.Expire | effects.Refill
"""Effects after which they may too."""

TAKES_ROOM = events.Occupied | events.NodeCordoned
"""Events after which they may lack more, or something else."""

NOT_FOR_ROOM = frozenset({reasons.Reason.QUOTA, reasons.Reason.QUEUED})
"""Reasons to wait of which closed nodes are no part."""

RENEW_S = 30.0
"""Their status says so after this: each renewal costs a search."""


@dataclass(slots=True, eq=False)
class Decisions:
    """The machine with what it decides about.

    Attributes
    ----------
    compiled : Compiled
        The fleet as the machine knows it.
    answers : dict of gang key to Answer
        What Kueue gets as answer at the end of the turn, for gangs without room.
    declined : dict of gang key to (str, TrackedGang)
        Gangs without pods for which Kueue was told to wait, with the UID of the Workload.
    told_of_workloads : dict of (namespace, name) to set of gang key
        Gangs whose status says what a Workload waits for.
    room_appeared : bool
        Whether anything was given back since the last turn.
    evicted : list of Pod
        Pods of gangs that have to leave, since disruption budgets were last looked at.
    victims : set of str
        UIDs of such pods, from the decision until they are gone. The API shows an eviction only some writes later.
    idle : dict of gang key to tuple of Grant
        What gangs keep for pods that they lack, as of `update_idle`.
    overdue : OverduePods
    places : QueuePlaces
    """

    known: world.World
    view: gang_views.GangView
    executor: executors.Executor
    registry: gang_registry.GangRegistry
    journal: journals.Journal | decision_machine.Machine
    compiled: fleet.Compiled
    answers: dict[str, reservation_answer.Answer] = field(default_factory=dict)
    declined: dict[str, tuple[str, tracked_gangs.TrackedGang]] = field(default_factory=dict)
    told_of_workloads: dict[tuple[str, str], set[str]] = field(default_factory=dict, init=False)
    room_appeared: bool = False
    evicted: list[pods.Pod] = field(default_factory=list)
    victims: set[str] = field(default_factory=set, init=False)
    idle: dict[str, tuple[snapshots.Grant, ...]] = field(default_factory=dict, init=False)
    overdue: overdue_pods.OverduePods = field(init=False)
    places: queue_places.QueuePlaces = field(default_factory=queue_places.QueuePlaces, init=False)
    _pins: pins.Pins = field(init=False)

    def __post_init__(self) -> None:
        self.overdue = overdue_pods.OverduePods(self.known)
        self.executor.overdue = self.overdue.text
        self._pins = pins.Pins(self.known)

    @property
    def machine(self) -> decision_machine.Machine:
        """Return the machine."""
        return self.journal.machine if isinstance(self.journal, journals.Journal) else self.journal

    def running(self, gang: tracked_gangs.TrackedGang) -> set[str]:
        """Return the pods by UID that had devices of a gang, exist and have not finished."""
        known = self.known
        pods = (known.pod(known.by_uid[uid]) for uid in gang.ranked if uid in known.by_uid)
        return {pod.uid for pod in pods if pod is not None and not pod.finished}

    def holding(self, gang: tracked_gangs.TrackedGang) -> holdings.Holding | None:
        """Return what the machine lets a gang hold."""
        held = self.machine.held
        if gang.key not in held:
            return None
        return held[gang.key]

    def is_answered(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether pods of a gang are held back, and the answer that Kueue has got says more than their gate."""
        gates = {gate for member in gang.workload.members for gate in member.pod.gates} - {names.GATE}
        return bool(gates) if gang.reserver else gang.key in self.declined and well_known.KUEUE_ADMISSION_GATE in gates

    def submit(self, workload: observed_gangs.ObservedGang, now: float, instead_of: str = "") -> None:
        """Queue a gang in its place. It is due from when it got that, and has waited since its pods are there."""
        assert workload.gang is not None
        resumes = self.machine.config.mode == "quick" and self.places.since_s(workload.identity.key) < math.inf
        lasts_s = self.expected_s(workload, now)
        queued_us = self.places.take(workload, now)
        created = pods.newest_created(member.pod for member in workload.members)
        earlier_s = time.time() - timestamps.seconds(created) if created and created < self.places.began else 0.0
        waited_s = self.places.waited_s(workload.identity.key) if resumes else max(0.0, earlier_s)
        self.decide(events.GangSubmitted(workload.gang, waited_s, queued_us, lasts_s, instead_of), now)
        if waited_s and self._lacks_its_nodes(workload.identity.key):
            self.decide(events.QueueAged(), now)

    def withdraw(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Have the machine forget a gang without a plan, which may then be submitted or adopted anew."""
        gang.reopen()
        self.decide(events.GangCancelled(gang.key), now)
        self.room_appeared = True

    def expected_s(self, workload: observed_gangs.ObservedGang, now: float) -> float | None:
        """Return the run time by which a gang will be due that takes its place; None where the queue does not ask."""
        if self.machine.config.mode != "quick" or workload.gang is None:
            return None
        self.places.meet(workload, now)
        recorded_s = self.places.lasts_s(workload.identity.key)
        return self.machine.expected_s(workload.gang) if recorded_s is None else recorded_s

    def lasts_s(self, key: str) -> float | None:
        """Return the run time by which a gang is due, as its record has to say it."""
        return self.machine.lasts_s.get(key, self.places.lasts_s(key))

    def turn_s(self, key: str, now: float) -> float:
        """Return what orders a gang among equally important ones: when it was queued, or infinite for a new one.

        For one that has waited under an earlier leader and is not queued again yet, it is the time until it is due. That is
        negative for those that are due, and they must have their nodes back before any other gang asks.
        """
        queued_s, gang, config = self.places.since_s(key), self.registry.gangs.get(key), self.machine.config
        workload = gang.workload if gang is not None and not self.machine.knows(key) else None
        created = pods.newest_created(member.pod for member in workload.members) if workload else ""
        if workload is None or workload.gang is None or not created or created >= self.places.began:
            return queued_s
        queued_s = queued_s if queued_s < math.inf else queue_places.by_age_s(created)
        if config.mode == "quick":
            return deadlines.deadline(queued_s, workload.gang, self.expected_s(workload, now), config) - time.time()
        return queued_s + config.patience_s - time.time() if config.patience_s else queued_s

    def _lacks_its_nodes(self, key: str) -> bool:
        """Return whether a gang came when it was due already: nodes are kept only in the pass after its refusal."""
        machine, entry = self.machine, self.machine.queue.waiting.get(key)
        if entry is None or machine.config.mode == "fifo" or not reserved_quotas.is_past_deadline(machine, entry):
            return False
        return machine.reservations.starving is None and reserved_nodes.lacks_capacity(machine, entry)

    def decide(self, event: events.Event, now: float) -> None:
        """Let the machine decide, and have its effects carried out."""
        reserved = self.machine.reservations.copy()
        began = time.perf_counter()
        follows = self.journal.handle(event, now)
        took_s = time.perf_counter() - began
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self.places.leave(event.name)
        follows = [diagnoses.of_effect(self.machine, effect, event) for effect in follows]
        self.executor.observer.decided(event, follows, took_s)
        self.room_appeared |= isinstance(event, GIVES_ROOM) or self.machine.reservations.has_opened(reserved)
        self.room_appeared |= any(isinstance(effect, LEAVES_ROOM) for effect in follows)
        if isinstance(event, TAKES_ROOM) or any(
            isinstance(effect, effects.Start | effects.Refill) for effect in follows
        ):
            self.registry.room_changed(now + RENEW_S)
        if isinstance(event, events.TopologyChanged):
            self._renumber()
        for turn, effect in enumerate(follows):
            gang = self.registry.gangs.get(effect.gang.name)
            if gang is not None:
                displaced = isinstance(effect, effects.Evict) and not effect.requested
                if displaced or isinstance(effect, effects.Start | effects.Refill):
                    self._take_back(gang)
                if displaced and gang.plan is not None:
                    self._note_leaving(gang, follows[turn:])
                self._apply(gang, effect, now)

    def request_eviction(
        self,
        gang: tracked_gangs.TrackedGang,
        reason: effects.Eviction,
        now: float,
        detail: str = "",
        only: Iterable[pods.Pod] | None = None,
    ) -> None:
        """Report that a gang can't go on, or `only` some of its pods."""
        uids = None if only is None else tuple(pod.uid for pod in only)
        self.decide(events.EvictionRequested(gang.key, reason, detail, uids), now)

    def _renumber(self) -> None:
        """Take the placements as the machine has them now: nodes have other numbers in another fleet."""
        for gang in self.registry.gangs.values():
            holding = self.holding(gang)
            if holding is not None and gang.placement is not None:
                gang.holds(holding.placement)
        self.update_idle()

    def _note_leaving(self, gang: tracked_gangs.TrackedGang, follows: Iterable[effects.Effect]) -> None:
        """Note for whom the pods of a gang leave: for the gang that starts next."""
        starts = (self.registry.gangs.get(each.gang.name) for each in follows if isinstance(each, effects.Start))
        successor = next(starts, None)
        if successor is not None and successor.workload.members:
            first = successor.workload.members[0].pod
            identity = self.known.gangs.gang_of((first.namespace, first.name))
            if identity is not None:
                self.known.leaving |= {member.pod.uid: identity for member in gang.workload.members}
                self.known.leaving |= {pod.uid: identity for pod in shared_claims.guests(gang.workload, self.known)}

    def note_evicted(self, leaving: Iterable[pods.Pod]) -> None:
        """Count pods as leaving from now on, for their budgets and for gangs that would evict others."""
        for pod in leaving:
            self.evicted.append(pod)
            self.victims.add(pod.uid)

    def write(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Turn the placement of a gang into a plan and have it written."""
        assert gang.placement is not None
        others = self.registry.plans_but(gang)
        try:
            plan = plan_builder.build(self.view, gang, gang.placement, self.compiled, others)
        except plan_builder.Unplannable as problem:
            self._unplannable(gang, str(problem), now)
            return
        plan = self._pins.loosened(plan, gang.workload, self.machine.foreign.short)
        before = gang.plan
        changed = self.view.unwritten(plan, before)
        if changed:
            gang.writes(plan)
        else:
            gang.keeps(plan)
        if before is not None:
            self.executor.forget(before)
        self.executor.remember(plan, gang.key)
        if before is not None:
            kept = {pod.uid for pod in plan.pods}
            self.recount(before.identity.namespace, [pod for pod in before.pods if pod.uid not in kept])
        if changed:
            self.executor.write(gang, plan, before)
        self.decide(events.Bound(gang.key), now)

    def place_again(self, gang: tracked_gangs.TrackedGang, now: float, yielding: tuple[str, ...] = ()) -> None:
        """Have those pods placed anew whose devices are still waited for; `yielding` gangs without pods make room."""
        self._take_back(gang)
        if gang.plan is None:
            self.decide(events.Reconsidered(gang.key, yielding), now)
        self.registry.look_again(gang)

    def _take_back(self, gang: tracked_gangs.TrackedGang) -> None:
        """Drop a plan of which nothing is written yet: its new pods are still gated, and wait on."""
        if gang.task not in self.executor.unbegun:
            return
        stands, plan = self.executor.stop_waiting(gang), gang.plan
        if plan is not None:
            gang.takes_back(stands)
            self._dropped(plan)
            if stands is not None:
                self.executor.remember(stands, gang.key)

    def _unplannable(self, gang: tracked_gangs.TrackedGang, problem: str, now: float) -> None:
        """Place a gang again whose claims can't take its devices; pods that run keep theirs."""
        gang.write_failed(gang.plan, now)
        if gang.plan is None:
            self.decide(events.BindFailed(gang.key, problem), now)
        else:
            self.retry_later(gang, now)
        self.executor.say_failed(gang, problem)

    def retry_later(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Look at a gang again after a pause that doubles with each failure."""
        self.registry.postpone(gang, now + RETRY.pause_s(gang.failures + 1))

    def drop_plan(self, gang: tracked_gangs.TrackedGang) -> None:
        """Have no plan of a gang in force: what its claims still hold is foreign from the next count on."""
        self._dropped(gang.drop_plan())

    def recount(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> None:
        """Have pods and their claims counted as what they now are."""
        for entry in planned:
            for _, pod in self.executor.seen_pods(namespace, entry):
                self.known.moved_pods.setdefault(pod.uid, pod)
            for _, claim in self.executor.seen_claims(namespace, entry):
                self.known.moved_claims.setdefault(claim.uid, claim)

    def say_why(self, gang: tracked_gangs.TrackedGang) -> None:
        """Say why a gang waits, if it does."""
        refusal = diagnoses.why(self.machine, gang.key)
        if refusal is not None:
            self.executor.say_waiting(gang, refusal, self.beside(gang, refusal))

    def beside(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> str:
        """Say what else keeps a gang waiting."""
        return wording.suffix(cause_finders.find(self._circumstances(gang, refusal), cause_finders.WAITING))

    def _circumstances(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> waits.Wait:
        return waits.Wait(
            known=self.known,
            machine=self.machine,
            compiled=self.compiled,
            objects=self.view.object,
            workload=gang.workload,
            refusal=refusal,
            planned=gang.plan is not None,
            for_kueue=bool(gang.reserver),
            avoids_nodes=bool(gang.avoided),
            companions=self.view.companions(gang.workload),
            budgets=self.budgets_against_move(gang, gang.workload),
            reserved_until={key: at for key, at in self.executor.kept_until.items() if self.keeps_for_kueue(key)},
            idle=self.idle,
            cooldown_end=self._cooldown_end,
            overdue=lambda asked: (
                self.overdue.in_the_way(asked, self.compiled.topology) if asked else self.overdue.text()
            ),
        )

    def budgets_against_move(self, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang) -> list[str]:
        """Return the PodDisruptionBudgets that keep a gang from starting anew which runs below its minimum."""
        if gang.plan is None or workload.gang is None or gang.count_ranked(workload) >= workload.gang.minimum:
            return []
        space = workload.identity.namespace
        budgets = {key: budget for key, budget in self.known.store["budgets"].items() if key[0] == space}
        if budgets and self.victims:  # their controller may not have counted these yet
            there = self.known.indexed.in_namespace(space)
            budgets = {key: disruption_budgets.corrected(each, there, self.victims) for key, each in budgets.items()}
        return disruption_budgets.forbidding(budgets, self.executor.leaving_with(workload)) if budgets else []

    def update_idle(self) -> bool:
        """Take note of what gangs keep for pods that they lack; return whether that has changed."""
        before, lacking = self.idle, filter(None, map(self.registry.gangs.get, self.executor.lacking))
        self.idle = {gang.key: grants for gang in lacking if (grants := gang.idle(self.running(gang)))}
        self.executor.lacking = set(self.idle)
        return self.idle != before

    def _cooldown_end(self, key: str) -> float:
        gang = self.registry.gangs.get(key)
        return 0.0 if gang is None else cooldowns.ends_at(gang.workload)

    def keeps_for_kueue(self, key: str) -> bool:
        """Return whether a gang has devices that Kueue's check keeps for its pods."""
        gang = self.registry.gangs.get(key)
        return gang is not None and bool(gang.reserver) and gang.plan is None and key in self.machine.held

    def _apply(self, gang: tracked_gangs.TrackedGang, effect: effects.Effect, now: float) -> None:
        match effect:
            case effects.Refill(keeps=(_, *_)):
                self._run_on(gang, effect, now)
            case effects.Start(_, placement, decision, because) | effects.Refill(_, placement, _, decision, because):
                since = gang.lacks_nodes_since
                gang.placed(placement, decision, because)
                if since is not None and len(placement.grants) < self._count_asking(gang):
                    gang.refused(True, since)  # its other pods go on asking for nodes
                self._start(gang, now)
                self._replace_lost_pods(gang)
            case effects.Wait(_, rejection):
                gang.refused(node_demand.would_end(rejection, self.compiled.topology.tree), now)
                self._wait(gang, rejection)
            case effects.Reject() if self._awaits_devices(gang):
                gang.waits()  # the last node with such devices has left
                self.registry.look_again(gang)
            case effects.Reject(_, rejection):
                gang.refused(node_demand.would_end(rejection, self.compiled.topology.tree), now)
                gang.rejected()
                self.places.leave(gang.key)
                left_out = "" if rejection.reason is reasons.Reason.QUOTA else gang_messages.unread(self.compiled)
                rejection = shared_claims.restated(rejection, [each.pod for each in gang.workload.members], self.known)
                advice = wording.suffix(
                    cause_finders.find(self._circumstances(gang, rejection), cause_finders.REJECTED)
                )
                self.executor.say_rejected(gang, rejection, left_out + advice)
                text = refusal_messages.text(rejection) + advice
                self._answer(gang, reservation_answer.Wait(text))  # another fleet may hold it
            case effects.EvictPods():
                self._evict_pods(gang, effect)
            case effects.Evict(requested=True):
                self._evict_as_requested(gang, effect, now)
            case effects.Evict() if gang.plan is None and not self._is_member_displaced(gang):
                gang.waits()  # its pods have nothing yet, and go on waiting
                self.registry.look_again(gang)
            case effects.Evict() if self._ends_anyway(gang) or (
                _only_successors(gang) and not self._is_member_displaced(gang)
            ):
                self._dropped(gang.evicted(now))
                self.executor.reword(gang.promised, reservation_answer.EVICTED)
                self.registry.look_again(gang)
            case effects.Evict(_, _, reason, _, lost_gpu_s, spared):
                self._dropped(gang.evicted(now))
                self.note_evicted(self.executor.leaving_with(gang.workload))
                self.executor.evict(gang, reason, lost_gpu_s, spared, lambda: self._may_stay(gang, reason))
                self.executor.reword(gang.promised, reservation_answer.EVICTED)
            case effects.Expire():
                gang.waits()
                self._answer(gang, reservation_answer.Wait("the pods did not come in time; the devices went back"))
            case effects.Conflict(_, detail):
                self.drop_plan(gang)
                self.known.wake.set()
                self.executor.say_conflict(gang, detail)

    def _evict_as_requested(self, gang: tracked_gangs.TrackedGang, effect: effects.Evict, now: float) -> None:
        """Delete the pods of a gang that can't go on. Unlike a victim, it is not spared when its nodes are no longer needed."""
        members = [member.pod for member in gang.workload.members if not member.pod.gone]
        self.note_evicted(members)
        self._dropped(gang.evicted(now))
        if effect.reason is effects.Eviction.NOT_BOUND:
            self.executor.give_up(gang, members, effect.detail)
        else:
            self.executor.evict(gang, effect.reason)

    def _evict_pods(self, gang: tracked_gangs.TrackedGang, effect: effects.EvictPods) -> None:
        """Delete some pods of a gang; the others run on."""
        every = *self.known.gangs.members(gang.key), *(member.pod for member in gang.workload.members)
        by_uid = {pod.uid: pod for pod in every}
        some = [by_uid[uid] for uid in effect.pods]
        match effect.reason:
            case effects.Eviction.STALE_SUBGROUP:
                self.note_evicted(some)  # only these have run, and count for disruption budgets
                self.executor.evict_subgroup(gang, effect.detail, some)
            case effects.Eviction.DEVICE_FAILED:
                self.executor.replace_driverless(gang, some)
            case effects.Eviction.CLAIM_REPLACED:
                self.executor.replace_deviceless(gang, some, effect.detail)
            case _:
                self.executor.give_up(gang, some, effect.detail, alone=True)

    def _count_asking(self, gang: tracked_gangs.TrackedGang) -> int:
        """Return how many pods of a gang have or want devices; one that grows in part is read without the rest."""
        return sum(bool(pod.claims) and not (pod.gone or pod.deleting) for pod in self.known.gangs.members(gang.key))

    def _awaits_devices(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether the pods of a gang that holds nothing ask for a class that has no published device."""
        return (
            gang.plan is None and not gang.reserver and self.view.awaits_devices(gang.workload.identity, self.compiled)
        )

    def _may_stay(self, gang: tracked_gangs.TrackedGang, reason: effects.Eviction) -> bool:
        """Return whether nobody waits for the nodes of a gang that was to leave for another one, and its quota allows it."""
        machine, asked = self.machine, gang.workload.gang
        nodes = frozenset(pod.node for pod in self.executor.leaving_with(gang.workload))
        if asked is None or reason.value not in evictors.FOR_OTHERS or not nodes.isdisjoint(machine.foreign.short):
            return False
        keys = {*machine.queue.waiting, *self.registry.short} - {gang.key}
        lacking = (each.workload.gang for key, each in self.registry.gangs.items() if key in keys)
        rivals = (other for other in lacking if other and other.priority >= asked.as_victim)
        rivals = (other for other in rivals if preemptible_gangs.selects_any(machine, other, nodes))
        if any(other.name in machine.held or preemptible_gangs.gains(machine, other, asked) for other in rivals):
            return False
        return gang.key in machine.held or machine.ledger.allows(asked)

    def _is_member_displaced(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether the room of a member without devices has been given away with that of its gang."""
        return any(self.machine.foreign.is_overfull(pod.node) for pod in self.view.companions(gang.workload))

    def _ends_anyway(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether others are deleting all pods of a gang, and nothing says that more will come."""
        return recreated_gangs.successors_of_ending(self.view, gang.workload) is recreated_gangs.Successors.UNKNOWN

    def _start(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Write the plan if the pods are there; else keep the devices for them."""
        assert gang.placement is not None
        same = gang.workload.complete and gang.workload.gang == gang.placement.gang
        first = gang.plan is None and any(names.GATE in pod.gates for pod in self.view.companions(gang.workload))
        first |= gang.plan is None and gang.workload.share is not None  # it starts only with other gangs of its group
        # The room may come from a member of its own that has just gone, and the gang was not read since.
        first |= gang.plan is None and not gang.reserver and gang.key in self.known.gangs.dirty
        if first:
            self.registry.look_again(gang)  # pods without devices go first: kube-scheduler may have no room for them
        if same and not first and self.view.writable(gang, self.compiled):
            if self.view.outdated(gang, self.compiled):
                self._choose_again(gang, now)
            else:
                self.write(gang, now)
        elif gang.plan is not None and gang.workload.gang == gang.placement.gang and _is_part(gang.plan, gang.uids):
            self._narrow(gang, gang.plan, gang.uids)  # pods that are being deleted take no write, and need none
        elif gang.reserver:
            self.executor.reserved(gang)
            self.decide(events.Bound(gang.key), now)  # kept until pods come or Kueue takes it back, not for a time

    def _run_on(self, gang: tracked_gangs.TrackedGang, effect: effects.Refill, now: float) -> None:
        """Follow what is left of a gang; its other pods are asked for again."""
        before = gang.plan
        left = tuple(gang.ranked[rank] for rank in effect.keeps) if before is not None else ()
        if before is None or {pod.uid for pod in before.pods}.isdisjoint(left):
            # The devices were kept for pods that have none yet, which need all of them.
            if before is not None:
                self.drop_plan(gang)
            gang.waits()
            self.decide(events.Reconsidered(gang.key), now)
        else:
            unwritten = gang.unwritten
            gang.placed(effect.placement, effect.decision, effect.because)
            self._replace_lost_pods(gang)
            others = self._narrow(gang, before, left)
            if effect.shrunk is not None:
                self._shrink(gang, others, effect.shrunk, unwritten)
        self.registry.look_again(gang)

    def _narrow(
        self, gang: tracked_gangs.TrackedGang, before: plans.Plan, left: tuple[str, ...]
    ) -> list[plans.PlannedPod]:
        """Have a plan in force for some of its pods only, given by rank; return the others."""
        plan = replace(before, pods=tuple(pod for pod in before.pods if pod.uid in left))
        gang.keeps(plan)
        gang.ranks(left)
        self.executor.forget(before)
        self.executor.remember(plan, gang.key)
        others = [pod for pod in before.pods if pod.uid not in left]
        self.recount(before.identity.namespace, others)
        return others

    def _shrink(
        self, gang: tracked_gangs.TrackedGang, others: list[plans.PlannedPod], reason: effects.Eviction, unwritten: bool
    ) -> None:
        """Have the pods deleted whose devices another gang gets, and those that share them."""
        space = gang.workload.identity.namespace
        spare = [pod for planned in others for _, pod in self.executor.seen_pods(space, planned) if not pod.finished]
        gang.shrinks(frozenset(pod.uid for pod in spare), unwritten)
        if spare:
            self.note_evicted(spare)
            self.executor.shrink(gang, spare, reason)

    def _choose_again(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Give the devices of a gang back whose places don't do any more, and look at it again."""
        gang.waits()
        self.decide(events.BindFailed(gang.key, "a pod was planned on which its places depend"), now)
        self.registry.look_again(gang)

    def _wait(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        if gang.key not in self.machine.held:  # else it keeps what it has, and waits for more
            gang.waits()
        beside = self.beside(gang, rejection)
        if not gang.left:
            self.executor.say_waiting(gang, rejection, beside)
        self._answer(gang, reservation_answer.Wait(refusal_messages.text(rejection) + beside, soon=rejection.ends_soon))

    def _answer(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> None:
        if gang.reserver:
            self.answers[gang.key] = answer
        elif gang.promised and gang.key not in self.machine.held:
            self.executor.reword(gang.promised, reservation_answer.NOTHING_KEPT)

    def _replace_lost_pods(self, gang: tracked_gangs.TrackedGang) -> None:
        """Delete the pods whose nodes are gone, so that their owner recreates them for the devices kept for them."""
        if gang.has_old_pods:
            return  # they are evicted with their whole gang
        row = self.compiled.topology.row
        lost = {pod.uid for pod in (gang.plan.pods if gang.plan else ()) if pod.node not in row}
        alive = [member.pod for member in gang.workload.members if not (member.pod.gone or member.pod.deleting)]
        gone = [pod for pod in alive if pod.uid in lost or self.view.unplugged(pod, self.compiled)]
        if gone:
            self.executor.replace(gang, gone)

    def _dropped(self, plan: plans.Plan | None) -> None:
        if plan is not None:
            self.executor.forget(plan)
            self.recount(plan.identity.namespace, plan.pods)


def _only_successors(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether all pods of a gang came after its plan and have no place: deleting them would free nothing."""
    members = [member.pod for member in gang.workload.members]
    return bool(members) and not any(pod.place or pod.uid in gang.ranked for pod in members)


def _is_part(plan: plans.Plan, uids: tuple[str, ...]) -> bool:
    """Return whether these pods are a part of a plan, and not the whole."""
    return bool(uids) and set(uids) < {pod.uid for pod in plan.pods}
