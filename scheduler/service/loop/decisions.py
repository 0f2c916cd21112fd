"""Runs the steps of the life cycle, and is the only place that feeds the machine."""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass

from scheduler.gang import decision_machine, effects, events
from scheduler.gang.diagnosis import diagnoses
from scheduler.gang.parts import deadlines
from scheduler.lifecycle import (
    actions,
    context,
    outcomes,
    patience,
    queue_places,
    transitions,
)
from scheduler.model import gangs
from scheduler.objects import pods
from scheduler.record import journals
from scheduler.service.loop import budget_updates, executors, interpreter, mix_updates, reporters

TRIED_FIRST_S = 1e9
"""Subtracted from the deadline of a large gang, so that it sorts before all others of its priority."""

ADDS_CAPACITY = events.ActivityChanged | events.Vacated | events.NodeUncordoned | events.TopologyChanged
"""Events that may free capacity for the unplaced pods of running gangs."""

FREES_CAPACITY = effects.Evict | effects.Expire | effects.Refill
"""Effects that may free capacity for the unplaced pods of running gangs."""

TAKES_CAPACITY = events.Occupied | events.NodeCordoned
"""Events that reduce capacity, and so may change why the unplaced pods of running gangs wait."""

CHANGES_CHARGES = events.TopologyChanged | events.TenantsChanged | events.QuotasChanged
"""Events that may change for how many GPUs a quota charges a pod."""


@dataclass(eq=False, kw_only=True, repr=False)
class Decisions(context.Context):
    """The state for reconciling gangs, plus the means to make, log and carry out scheduling decisions.

    Only the control loop may use the latter.

    Attributes
    ----------
    count_foreign_usage : callable
        Carries out `CountForeignUsage`.
    """

    executor: executors.Executor
    journal: journals.Journal | decision_machine.Machine
    count_foreign_usage: Callable[[float], None]

    def __post_init__(self) -> None:
        super().__post_init__()
        self.budgets = budget_updates.BudgetUpdates(self, decide=self.decide)
        self.mixes = mix_updates.MixUpdates()
        self.reporter = reporters.Reporter(self, self.executor, self.executor.reports, self.epoch_s)
        self.interpreter = interpreter.Interpreter(
            self, self.executor, self.reporter, self.budgets, self.decide, self.count_foreign_usage
        )

    def run(self, step: actions.Step[actions.Result], now: float) -> actions.Result:
        """Run a generator that reconciles a gang, carry out each action that it yields, and return its result."""
        while True:
            try:
                action = next(step)
            except StopIteration as done:
                result: actions.Result = done.value
                return result
            self.interpreter.perform(action, now)

    def lasts_s(self, key: str) -> float | None:
        """Return the expected run time that determines a gang's queue deadline, for storing in its GangPlacement."""
        lasts_s = self.machine.records.of(key).lasts_s
        return self.places.lasts_s(key) if lasts_s is None else lasts_s

    def turn_s(self, key: str, now: float, equal: gangs.Gang | None = None) -> float:
        """Return the sort key among gangs of equal priority: the gang's queue time, or infinity for a new gang.

        For a gang that waited under a previous leader, or was withheld, and is not queued again yet, the key is the
        time until its starvation deadline. It is negative past the deadline, so that such gangs reserve nodes first.
        As in the queue, a gang whose reservation has begun goes before all, and then those that need half of the cluster.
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
        has_waited = self.places.is_inherited(key) or self.places.was_withheld(key)
        if asked is None or not (has_waited or "" < created < self.places.began):
            return queued_s
        if queued_s == math.inf:
            queued_s = queue_places.by_age_s(created)
        if any(self.machine.drains.has_begun(round(queued_s * queue_places.MICROS), of) for of in ("", asked.tenant)):
            return -math.inf
        lasts_s = transitions.expected_s(self, workload, now) if workload else self.places.lasts_s(key)
        deadline_s = deadlines.starves_at(queued_s, asked, lasts_s, config, self.places.deadline_percent(key))
        if self.machine.is_large(asked):
            deadline_s -= TRIED_FIRST_S
        return deadline_s - (self.epoch_s + now) if deadline_s < math.inf else queued_s

    def decide(self, event: events.Event, now: float) -> None:
        """Send an event to the decision machine and carry out the resulting effects."""
        reserved = self.machine.reservations.copy()
        began = time.perf_counter()
        follows = self.journal.handle(event, now)
        took_s = time.perf_counter() - began
        if isinstance(event, events.GangCancelled | events.GangFinished):
            self.places.leave(event.name)
        self.places.note_evicted(each.gang.name for each in follows if isinstance(each, effects.Evict))
        follows = [diagnoses.of_effect(self.machine, effect, event) for effect in follows]
        self.executor.observer.decided(event, self.reporter.as_reported(follows), took_s)
        self.capacity_appeared |= isinstance(event, ADDS_CAPACITY) or self.machine.reservations.has_opened(reserved)
        self.capacity_appeared |= any(isinstance(effect, FREES_CAPACITY) for effect in follows)
        if isinstance(event, TAKES_CAPACITY) or any(
            isinstance(effect, effects.Start | effects.Refill) for effect in follows
        ):
            self.registry.capacity_changed(now + patience.RENEW_S)
        if isinstance(event, events.TopologyChanged):
            self._renumber()
        if self.machine.config.charge_blocked_gpus and isinstance(event, CHANGES_CHARGES):
            for gang in self.registry.gangs.values():
                gang.workload = self.charged(gang.workload)
        if follows:
            self.run(outcomes.apply_effects(self, follows, now), now)
        if self.leads and (update := self.mixes.after(event, self.machine.scoring.topology)):
            self.decide(update, now)

    def _renumber(self) -> None:
        """Reload all placements from the decision machine, because a topology change renumbers the nodes."""
        for gang in self.registry.gangs.values():
            holding = self.holding(gang)
            if holding is not None and gang.placement is not None:
                gang.placement = holding.placement
        self.reporter.update_idle()
