"""Takes the requests of Kueue's admission check, answers them, and reports what their gangs wait for."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from scheduler.controller.kueue import unannotated_pods
from scheduler.controller.kueue.waiting_workloads import REVIEW_S, Course, Shortage
from scheduler.controller.lifecycle import kueue_reservations, patience, tracked_gangs, transitions, withheld_gangs
from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.controller.messages import kueue_messages, refusal_messages, reservation_answer
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.reservations import start_prospects
from scheduler.core.model import gangs, names, reasons
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import identities, observed_gangs, operators
from scheduler.programs.service.loop import capacity_offers, decisions, gang_updates

ASKS_AGAIN_S = 60.0
"""The time within which Kueue repeats its request after a Retry, provided that the Workload regains quota."""

KEEPS_TURN_S = 86_400.0
"""How long a gang keeps its position in the queue after its Workload has let others have its quota."""


@dataclass(slots=True, eq=False)
class ReservationRequests:
    """Handles the reservation requests of Kueue's admission check in order, since Kueue may cancel and at once repeat one.

    Attributes
    ----------
    _unreported : dict of gang key to float
        When to report that devices are reserved for a gang.
    _ended : set of str
        UIDs of the Workloads that were finished, deactivated or deleted since the last iteration.
    _offered : dict of UID to tuple of str
        The kind, location and victims of the last offer to each Workload, whose gang is dropped after each refusal.
    _growing : dict of gang key to UID
        The Workload whose declined growth the status of a running gang reports.
    """

    core: decisions.Decisions
    updates: gang_updates.GangSync
    asked: list[tuple[observed_gangs.ObservedGang | None, str]] = field(default_factory=list)
    _unreported: dict[str, float] = field(default_factory=dict)
    left: int = field(default=0, init=False)
    _ended: set[str] = field(default_factory=set)
    _offered: dict[str, tuple[str, ...]] = field(default_factory=dict)
    _growing: dict[str, str] = field(default_factory=dict, kw_only=True)
    _offer_search: capacity_offers.ImmediateSearch = field(default_factory=capacity_offers.ImmediateSearch)

    def changed(self, change: informer_store.Change) -> None:
        """Handle a change of a Kueue Workload: record whether it has ended, and schedule updates of outdated statuses."""
        if change.kind != kueue.WORKLOADS:
            return
        before, after = (each and kueue_messages.state(each) for each in (change.before, change.after))
        if before != after:
            for gang in self.core.registry.take_subscribers(change.key):
                self.core.registry.look_again(gang)
                self.core.cache.pending.wake.set()
        if change.before is None:
            return
        if change.after is None or change.after.uid != change.before.uid or _has_ended(change.after):
            self._ended.add(change.before.uid)
            self.core.cache.pending.wake.set()
        elif _asks_otherwise(change.before, change.after):
            self.core.declines.outdate(change.after.uid)
            self.core.cache.pending.wake.set()
        elif (change.after.true, change.after.checks) != (change.before.true, change.before.checks):
            reserved = filter(None, map(self.core.registry.gangs.get, self._unreported))
            if any(gang.status.obstacle is not None for gang in reserved):
                self.core.cache.pending.wake.set()

    def take(self, now: float, has_time: Callable[[], bool] = lambda: True) -> None:
        """Process the queued reservation requests and cancellations in order, or those `left` by the last turn."""
        self.left = count = self.left or len(self.asked)
        while self.left and (self.left == count or has_time()):
            (workload, reserver), self.left = self.asked.pop(0), self.left - 1
            if workload is not None:
                self._reserve(workload, reserver, now)
                self._end_prebuilt(workload, reserver, now)
                continue
            for gang in self.core.registry.reserved_for(reserver):
                self.core.run(kueue_reservations.release(self.core, gang, now), now)
            for key in [key for key, uid in self._growing.items() if uid == reserver]:
                self._end_growth(key)

    def _prebuilt(self, workload: observed_gangs.ObservedGang, reserver: str) -> tracked_gangs.TrackedGang | None:
        """Return the placeholder gang that holds the reservation of a prebuilt Workload whose real job is now `workload`."""
        return next((gang for gang in self.core.registry.reserved_for(reserver) if _is_other_job(gang, workload)), None)

    def _end_prebuilt(self, workload: observed_gangs.ObservedGang, reserver: str, now: float) -> None:
        """Drop the placeholder gang of a prebuilt Workload, including a GangPlacement that remains from a refusal."""
        if (gang := self._prebuilt(workload, reserver)) is not None:
            self.core.run(kueue_reservations.release(self.core, gang, now), now)
        for gang in self.core.declines.take(lambda uid, other: uid == reserver and _is_other_job(other, workload)):
            self.core.executor.finished(gang)

    def _end_growth(self, key: str) -> None:
        """Clear the message about declined growth and requeue the gang, because no pod change may follow."""
        gang = self.core.registry.gangs.get(key)
        if self._growing.pop(key, "") and gang is not None:
            gang.status.growth = ""
            self.core.registry.look_again(gang)

    def answer(self, now: float) -> None:
        """Answer for the gangs that got no capacity. Those that are refused are dropped, and Kueue revokes their quota.

        This runs at the end of an iteration, because a gang that was refused at first may still get capacity.
        """
        answers = self.core.reporter.take_answers()
        for key, answer in answers.items():
            gang = self.core.registry.gangs.get(key)
            if gang is None or not gang.reserver or key in self.core.machine.placed_gangs:
                continue
            match self._course(gang, answer):
                case Course.QUEUE:
                    message = reservation_answer.PENDING.format(why=answer.message)
                    self.core.executor.answer(gang.reserver, reservation_answer.Queued(message))
                case Course.ADMIT:  # it stays queued, so that nobody overtakes it before its pods exist
                    self.core.executor.queued(gang, answer.message)
                case course:
                    self._decline(gang, self._with_offer(gang, answer, now), course is Course.YIELD, now)
        self._report_unasked(now)
        self._forget_ended()
        self._report_reserved(now)
        if self.core.reporter.answers:  # the freed capacity has caused further refusals
            self.core.cache.pending.wake.set()

    def _decline(
        self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer, keeps_turn: bool, now: float
    ) -> None:
        if keeps_turn:
            exceeds_nodes = gang.key not in self.core.machine.queue.waiting
            hint = (
                reservation_answer.NO_AUTOSCALER if exceeds_nodes and not self.core.cache.admission.autoscaler else ""
            )
            answer = replace(answer, message=reservation_answer.YIELDS.format(why=answer.message) + hint)
            self.core.places.keep(gang.key, now, now + KEEPS_TURN_S)
        self.core.executor.answer(gang.reserver, answer)
        if isinstance(answer, reservation_answer.Wait):
            self.core.declines.add(gang, now + ASKS_AGAIN_S)
        self.core.run(kueue_reservations.release(self.core, gang, now, keep_record=True), now)

    def _course(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> Course:
        if (shortage := self._shortage(gang, answer)) is None:
            return Course.REFUSE
        if not self._has_pods(gang):
            return self.core.executor.course(gang.reserver, shortage)
        may_wait = shortage.has_given_notice or self.core.executor.may_wait(gang.reserver, not shortage.is_queued)
        return Course.ADMIT if may_wait else Course.REFUSE

    def _shortage(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> Shortage | None:
        """Describe what a gang lacks, or return None if neither freed capacity nor new nodes would let it start.

        That includes a gang beyond its tenant's quota: it would hold Kueue's quota against other tenants.
        """
        machine, key = self.core.machine, gang.key
        if key in machine.notices.postponed:
            return Shortage(is_queued=True, has_given_notice=True)
        entry = machine.queue.waiting.get(key)
        asked = entry.gang if entry else gang.workload.gang
        if not isinstance(answer, reservation_answer.Wait) or not (
            asked and machine.ledger.is_within_tenant_limits(machine.with_current_quota_charge(asked))
        ):
            return None
        if entry is None and gang.lacks_nodes_since is None:
            return None
        return Shortage(
            is_queued=entry is not None,
            needs_nodes=lambda: (
                gang.lacks_nodes_since is not None
                and not start_prospects.is_waiting_despite_free_capacity(machine, key)
            ),
            prospect=lambda: start_prospects.assess_whether_gang_will_start(machine, key),
            may_fit_soon=lambda: entry is not None and self._may_fit_soon(asked),
            has_turn=asked.keeps_order or key in machine.reservations.with_purpose(Purpose.STARVING),
        )

    def _may_fit_soon(self, asked: gangs.Gang) -> bool:
        machine = self.core.machine
        return node_demand.may_fit_after(machine, asked, node_demand.freed_within(machine, REVIEW_S, machine.now))

    def _with_offer(
        self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer, now: float
    ) -> reservation_answer.Answer:
        """Add to a refusal, and to the gang's status, a preemption or move that would let it start. Kueue sees no devices."""
        if not isinstance(answer, reservation_answer.Wait) or answer.soon:
            return answer
        offer = self._offer_search.offer(self.core.machine, gang.key, now)
        refusal = diagnoses.diagnose_why_gang_waits(self.core.machine, gang.key) if offer is not None else None
        if offer is None or refusal is None:
            return answer
        summary = self.core.reporter.summary(gang, refusal, offer)
        gist = (
            offer.strategy,
            offer.placement.domain_description,
            *sorted(entry.gang.name for entry in offer.evicted_gangs),
        )
        self.core.executor.reports.report_offered(gang, summary, offer, quiet=self._offered.get(gang.reserver) == gist)
        self._offered[gang.reserver] = gist
        return replace(answer, message=summary.text)

    def _forget_ended(self) -> None:
        """Delete the GangPlacements of declined Workloads that have ended. Their owners may exist for much longer."""
        ended, self._ended = self._ended, set()
        for uid in ended:
            self._offered.pop(uid, None)
        for gang in self.core.declines.take(lambda uid, _: uid in ended) if ended else ():
            self.core.places.forget(gang.key)
            if gang.key in self.core.registry.gangs:
                self.core.registry.look_again(self.core.registry.gangs[gang.key])
            else:
                self.core.executor.finished(gang)

    def _report_unasked(self, now: float) -> None:
        """Report on declined gangs that Kueue has not retried, so their last wait reason may be outdated."""
        for reserver, gang, due in self.core.declines.poll(now):
            if now < due:
                self.core.registry.look_at(gang, due)
                continue
            tracked = self.core.registry.gangs.get(gang.key)
            if reserver in self._ended:
                continue
            if self._is_deserted(gang, reserver):
                self._ended.add(reserver)
            elif tracked is None or self.core.is_answered(tracked):
                self.core.executor.reports.report_unasked(gang)

    def _is_deserted(self, gang: tracked_gangs.TrackedGang, reserver: str) -> bool:
        """Return whether only the Workload of a plain pod group remains. It has no live pods, and Kueue creates none."""
        members = self.core.cache.gangs.members(identities.base(gang.workload.identity).key)
        if any(not (pod.deleting or pod.finished) for pod in members):
            return False
        workloads = self.core.cache.store[kueue.WORKLOADS].values()
        return any(each.uid == reserver and kueue.LACKS_PODS in each.true for each in workloads)

    def _report_reserved(self, now: float) -> None:
        """Report reservations whose pods Kueue has not started yet. Another admission check may take minutes."""
        workloads: dict[str, kueue.Workload] = {}
        for key, due in list(self._unreported.items()):
            gang = self.core.registry.gangs.get(key)
            if gang is None or not gang.reserver or gang.plan is not None:
                del self._unreported[key]
            elif now < due:
                self.core.registry.look_at(gang, due)
            elif gang.placement is None:  # Kueue's time to start the pods counts from when it gets devices.
                gang.status.obstacle, gang.status.obstacle_event_at = None, math.inf
            else:
                workloads = workloads or {each.uid: each for each in self.core.cache.store[kueue.WORKLOADS].values()}
                if self._ends_for_unmarked(gang, workloads.get(gang.reserver), now):
                    continue
                members = self.core.cache.gangs.members(identities.base(gang.workload.identity).key)
                suspended = operators.of(gang.workload.identity).is_owner_suspended(
                    gang.workload.identity, self.core.view.objects
                )
                self._report_obstacle(
                    gang,
                    kueue_messages.explain_unused_reservation(members, workloads.get(gang.reserver), suspended),
                    now,
                )

    def _ends_for_unmarked(self, gang: tracked_gangs.TrackedGang, workload: kueue.Workload | None, now: float) -> bool:
        """Cancel a reservation whose pods were created without gang annotations, and return whether that happened."""
        if workload is None or not workload.admitted:
            return False
        if why := unannotated_pods.text(self.core.cache, gang.workload.identity, workload):
            self.core.executor.came(gang.reserver)
            self.core.executor.reword(gang.reserver, why)
            self.core.run(kueue_reservations.release(self.core, gang, now), now)
            self.core.cache.pending.wake.set()
        return bool(why)

    def _report_obstacle(self, gang: tracked_gangs.TrackedGang, obstacle: str, now: float) -> None:
        """Report why the pods do not use their reserved devices: at once in the status, and in an Event if it persists."""
        if obstacle != gang.status.obstacle:
            if gang.status.obstacle is not None or gang.status.obstacle_event_at == math.inf:
                gang.status.obstacle_event_at = now + patience.REPORT_S
            gang.status.obstacle = obstacle
            self.core.executor.reports.report_reserved(gang, obstacle, quiet=True)
        due = gang.status.obstacle_event_at
        if now < due:
            self.core.registry.look_at(gang, due)
        else:
            gang.status.obstacle_event_at = math.inf
            self.core.executor.reports.record_reserved(gang, obstacle)

    def _reserve(self, workload: observed_gangs.ObservedGang, reserver: str, now: float) -> None:
        """Handle one request from Kueue: reserve devices for a gang without pods, or check whether a running gang can grow."""
        self.updates.catch_up(workload, now)
        workload = self.core.priorities.overridden(workload)
        gang, moves = self.core.run(kueue_reservations.prepare(self.core, workload, reserver, now), now)
        # Its status still shows why it waited.
        waited = self.core.declines.remove(gang.key) or gang.key in self.core.machine.queue.waiting
        self._unreported[gang.key] = now if waited or moves else now + patience.REPORT_S
        gang.status.obstacle = None
        gang.status.obstacle_event_at = now + patience.REPORT_S
        more = kueue_reservations.count_growth(self.core, gang, workload)
        if more:
            refusal = kueue_reservations.refusal_to_grow(self.core, gang, workload)
            refusal = refusal and self.core.reporter.audience(gang).rejection(refusal)
            self.core.executor.reports.report_growth(gang, more, refusal)
            if refusal is not None:
                self._growing[gang.key] = reserver
                self._answer_growth(gang, reserver, refusal)
                return
        self._end_growth(gang.key)
        gang.reserved_by(reserver)
        refusal = diagnoses.diagnose_why_gang_waits(self.core.machine, gang.key)
        if gang.placement is not None:
            self.core.executor.reserved(gang, more)
        elif refusal is not None:
            text = self.core.reporter.summary(gang, refusal).text
            self.core.reporter.refuse(gang.key, reservation_answer.Wait(text, soon=refusal.is_capacity_free_soon))
        elif not self.core.machine.is_tracking_gang(gang.key) and workload.gang is not None:
            gang.see(workload)
            withheld_gangs.observe(self.core, gang, workload, now)
            if gang.withheld:
                self.core.run(withheld_gangs.wait(self.core, gang, now), now)
            else:
                prebuilt = self._prebuilt(workload, reserver)
                self.core.run(transitions.submit(self.core, workload, now, prebuilt.key if prebuilt else ""), now)
        self._refuse_at_once(gang)

    def _answer_growth(self, gang: tracked_gangs.TrackedGang, reserver: str, refusal: reasons.Rejection) -> None:
        """Answer for a running gang whose further pods do not fit."""
        executor = self.core.executor
        if refusal.reason is reasons.Reason.QUOTA or not executor.may_wait(reserver, refusal.permanent):
            executor.answer(reserver, reservation_answer.Wait(gang.status.growth, soon=refusal.is_capacity_free_soon))
            return
        gang.reserved_by(reserver)
        executor.queued(gang, refusal_messages.text(refusal))
        self._end_growth(gang.key)

    def _refuse_at_once(self, gang: tracked_gangs.TrackedGang) -> None:
        """Send the refusal immediately if the gang's pods exist before its admission, as those of an elastic job do.

        The pods end the reservation within this iteration, so the check would otherwise get no answer.
        """
        if gang.key not in self.core.reporter.answers or not self._has_pods(gang):
            return
        answer, workloads = self.core.reporter.answers[gang.key], self.core.cache.store[kueue.WORKLOADS].values()
        if self._course(gang, answer) is Course.ADMIT:
            self.core.executor.queued(gang, answer.message)
        elif any(each.uid == gang.reserver and not each.admitted for each in workloads):
            self.core.executor.answer(gang.reserver, answer)

    def _has_pods(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether a gang has pods that Kueue does not hold back."""
        members = self.core.cache.gangs.members(identities.base(gang.workload.identity).key)
        return any(
            set(pod.gates) == {names.GATE} and not (pod.is_finished_or_abandoned or pod.deleting) for pod in members
        )


def _is_other_job(gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang) -> bool:
    return identities.base(gang.workload.identity).key != identities.base(workload.identity).key


def _asks_otherwise(before: kueue.Workload, after: kueue.Workload) -> bool:
    """Return whether the pod sets, priority or queue of a Workload without quota have changed.

    Changes to the pod sets that result from losing the admission are ignored.
    """
    if after.reserved:
        return False
    same_flavors = [each.flavors for each in before.podsets] == [each.flavors for each in after.podsets]
    other_pods = same_flavors and before.podsets != after.podsets
    return other_pods or (before.priority, before.queue) != (after.priority, after.queue)


def _has_ended(workload: kueue.Workload) -> bool:
    return workload.deleting or not workload.active or "Finished" in workload.true
