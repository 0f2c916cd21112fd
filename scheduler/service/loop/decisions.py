"""Runs the steps of the life cycle, and is the only place that feeds the machine."""

import math
import time
from collections.abc import Callable, Iterable

from scheduler.cluster import caches, fleet, shared_claims
from scheduler.common.apiserver import timestamps
from scheduler.gang import deadlines, decision_machine, effects, events
from scheduler.gang.diagnosis import diagnoses
from scheduler.lifecycle import (
    actions,
    context,
    cooldowns,
    gang_registry,
    outcomes,
    patience,
    queue_places,
    tracked_gangs,
    transitions,
)
from scheduler.lifecycle.holds import stale_gangs
from scheduler.lifecycle.views import gang_views
from scheduler.lifecycle.views.binding import scheduler_signs
from scheduler.lifecycle.views.planning import plan_members
from scheduler.messages import (
    cause_finders,
    gang_messages,
    overdue_messages,
    refusal_messages,
    reservation_answer,
    waits,
    wording,
)
from scheduler.model import gangs, reasons
from scheduler.objects import pods
from scheduler.record import journals
from scheduler.service.loop import budget_updates, executors, interpreter
from scheduler.snapshot import snapshots
from scheduler.workloads import plans

ADDS_CAPACITY = events.Vacated | events.NodeUncordoned | events.TopologyChanged
"""Events that may free capacity for the unplaced pods of running gangs."""

FREES_CAPACITY = effects.Evict | effects.Expire | effects.Refill
"""Effects that may free capacity for the unplaced pods of running gangs."""

TAKES_CAPACITY = events.Occupied | events.NodeCordoned
"""Events that reduce capacity, and so may change why the unplaced pods of running gangs wait."""


class Decisions(context.Context):
    """The life cycle's `Context`, extended with the journal and the executor, which only the control loop may use.

    Attributes
    ----------
    answers : dict of gang key to Answer
        The refusals to send to Kueue's admission check at the end of the iteration.
    idle : dict of gang key to tuple of Grant
        The grants that gangs hold for missing pods, as of the last `update_idle`.
    epoch_s : float
        The Unix time at which the loop's clock was 0.
    count_foreign_usage : callable
        Carries out `CountForeignUsage`. `UsageUpdates` sets it.
    """

    def __init__(
        self,
        cache: caches.ClusterCache,
        view: gang_views.GangView,
        executor: executors.Executor,
        registry: gang_registry.GangRegistry,
        journal: journals.Journal | decision_machine.Machine,
        compiled: fleet.Compiled,
    ) -> None:
        machine = journal.machine if isinstance(journal, journals.Journal) else journal
        waits = patience.Patience(patience.BIND_S, patience.INCOMPLETE_S, patience.RESPAWN_S)
        signs = scheduler_signs.SchedulerSigns(time.monotonic, waits.bind_s)
        super().__init__(cache, view, executor, registry, machine, compiled, timestamps.now, signs, waits)
        self.executor, self.journal = executor, journal
        self.epoch_s = 0.0
        self.answers: dict[str, reservation_answer.Answer] = {}
        self.idle: dict[str, tuple[snapshots.Grant, ...]] = {}
        self.budgets = budget_updates.BudgetUpdates(self)
        self.count_foreign_usage: Callable[[float], None] = lambda _: None
        executor.overdue = lambda holders: overdue_messages.describe(self.overdue, holders)

    def run(self, step: actions.Step[actions.Result], now: float) -> actions.Result:
        """Carry out the actions of a step, each before the step goes on, and return its result."""
        while True:
            try:
                action = next(step)
            except StopIteration as done:
                result: actions.Result = done.value
                return result
            interpreter.perform(self, action, now)

    def lasts_s(self, key: str) -> float | None:
        """Return the expected run time that determines a gang's queue deadline, for storing in its GangPlacement."""
        return self.machine.lasts_s.get(key, self.places.lasts_s(key))

    def turn_s(self, key: str, now: float, equal: gangs.Gang | None = None) -> float:
        """Return the sort key among gangs of equal priority: the gang's queue time, or infinity for a new gang.

        For a gang that waited under a previous leader and is not queued again yet, the key is the time until its
        starvation deadline. It is negative past the deadline, so that such gangs regain their node reservations first.
        `equal` is an equivalent gang that substitutes for one that is recorded but not tracked yet.
        """
        queued_s, gang, config = self.places.since_s(key), self.registry.gangs.get(key), self.machine.config
        workload = gang.workload if gang is not None and not self.machine.knows(key) else None
        if workload is not None:
            asked, created = workload.gang, pods.newest_created(member.pod for member in workload.members)
        elif equal and not gang:
            asked, created = equal, pods.newest_created(self.members(key))
        else:
            return queued_s
        if asked is None or not created or created >= self.places.began:
            return queued_s
        if queued_s == math.inf:
            queued_s = queue_places.by_age_s(created)
        wall_s = self.epoch_s + now
        if config.mode == "quick":
            lasts_s = transitions.expected_s(self, workload, now) if workload else self.places.lasts_s(key)
            return deadlines.deadline(queued_s, asked, lasts_s, config) - wall_s
        return queued_s + config.patience_s - wall_s if config.patience_s else queued_s

    def decide(self, event: events.Event, now: float) -> None:
        """Send an event to the decision machine and carry out the resulting effects."""
        reserved = self.machine.reservations.copy()
        began = time.perf_counter()
        follows = self.journal.handle(event, now)
        took_s = time.perf_counter() - began
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self.places.leave(event.name)
        follows = [diagnoses.of_effect(self.machine, effect, event) for effect in follows]
        self.executor.observer.decided(event, follows, took_s)
        self.capacity_appeared |= isinstance(event, ADDS_CAPACITY) or self.machine.reservations.has_opened(reserved)
        self.capacity_appeared |= any(isinstance(effect, FREES_CAPACITY) for effect in follows)
        if isinstance(event, TAKES_CAPACITY) or any(
            isinstance(effect, effects.Start | effects.Refill) for effect in follows
        ):
            self.registry.capacity_changed(now + patience.RENEW_S)
        if isinstance(event, events.TopologyChanged):
            self._renumber()
        if follows:
            self.run(outcomes.apply_effects(self, follows, now), now)

    def _renumber(self) -> None:
        """Reload all placements from the decision machine, because a topology change renumbers the nodes."""
        for gang in self.registry.gangs.values():
            holding = self.holding(gang)
            if holding is not None and gang.placement is not None:
                gang.placement = holding.placement
        self.update_idle()

    def recount(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> None:
        """Mark planned pods and their claims for re-evaluation in the next update of foreign usage."""
        entries = list(planned)
        for pod in plan_members.pods_of(self.cache, namespace, entries):
            self.cache.pending.requeue_pod(pod)
        for claim in plan_members.claims_of(self.cache, namespace, entries):
            self.cache.pending.requeue_claim(claim)

    def report_why(self, gang: tracked_gangs.TrackedGang) -> None:
        """Diagnose and report why a gang waits, if it does."""
        refusal = diagnoses.why(self.machine, gang.key)
        if refusal is not None:
            self.executor.report_waiting(gang, refusal, self.beside(gang, refusal))

    def beside(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> str:
        """Return a message suffix with the causes, other than `refusal`, that keep the gang waiting."""
        return wording.suffix(cause_finders.find(self._circumstances(gang, refusal), cause_finders.WAITING))

    def _circumstances(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> waits.Wait:
        return waits.Wait(
            cache=self.cache,
            machine=self.machine,
            compiled=self.compiled,
            objects=self.view.objects,
            workload=gang.workload,
            refusal=refusal,
            planned=gang.plan is not None,
            for_kueue=bool(gang.reserver),
            avoids_nodes=bool(gang.status.avoided),
            companions=self.view.companions(gang.workload),
            budgets=stale_gangs.budgets_against_restart(self, gang, gang.workload),
            reserved_until={key: at for key, at in self.executor.kept_until.items() if self.keeps_for_kueue(key)},
            idle=self.idle,
            cooldown_end=self._cooldown_end,
            epoch_s=self.epoch_s,
            overdue=lambda asked: overdue_messages.in_the_way(self.overdue, asked, self.compiled.topology),
        )

    def update_idle(self) -> bool:
        """Recompute the grants that gangs hold for missing pods, and return whether they changed."""
        before, lacking = self.idle, filter(None, map(self.registry.gangs.get, self.executor.lacking))
        self.idle = {gang.key: grants for gang in lacking if (grants := gang.idle(self.running(gang)))}
        self.executor.lacking = set(self.idle)
        return self.idle != before

    def _cooldown_end(self, key: str) -> float:
        gang = self.registry.gangs.get(key)
        return 0.0 if gang is None else cooldowns.ends_at(gang.workload)

    def keeps_for_kueue(self, key: str) -> bool:
        """Return whether the gang holds a Kueue reservation and has no plan yet."""
        gang = self.registry.gangs.get(key)
        return gang is not None and bool(gang.reserver) and gang.plan is None and key in self.machine.held

    def report_rejected(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang can never start, in its status and to Kueue's admission check."""
        left_out = "" if rejection.reason is reasons.Reason.QUOTA else gang_messages.unread(self.compiled)
        rejection = shared_claims.restated(rejection, [each.pod for each in gang.workload.members], self.cache)
        advice = wording.suffix(cause_finders.find(self._circumstances(gang, rejection), cause_finders.REJECTED))
        self.executor.report_rejected(gang, rejection, left_out + advice)
        text = refusal_messages.text(rejection) + advice
        self.answer(gang, reservation_answer.Wait(text))  # it may fit after the cluster changes

    def report_waiting(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang must wait, in its status and to Kueue's admission check."""
        beside = self.beside(gang, rejection)
        if not gang.left:
            self.executor.report_waiting(gang, rejection, beside)
        self.answer(gang, reservation_answer.Wait(refusal_messages.text(rejection) + beside, soon=rejection.ends_soon))

    def answer(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> None:
        """Queue a refusal for the gang's Kueue admission check, or update the message of a check that has already passed."""
        if gang.reserver:
            self.answers[gang.key] = answer
        elif gang.promised and gang.key not in self.machine.held:
            self.executor.reword(gang.promised, reservation_answer.NOTHING_KEPT)
