"""Reports to the decision machine which gangs PodDisruptionBudgets protect, so that it prefers unprotected victims."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.controller.lifecycle import context, patience, tracked_gangs
from scheduler.controller.lifecycle.detectors import resumable_jobs
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.core.gang import events
from scheduler.inputs.cluster import informer_gaps, informer_store

BUDGETS = "budgets"
"""The informer store's name for PodDisruptionBudgets."""


@dataclass(slots=True, eq=False)
class BudgetUpdates:
    """Keeps the decision machine's view of the PodDisruptionBudgets of running gangs up to date.

    A budget's status lags behind Muster's own evictions, so these are subtracted until the disruption controller has
    counted them.
    """

    core: context.Context
    decide: Callable[[events.Event, float], None] = field(kw_only=True)
    _budgets: dict[str, dict[str, Mapping[str, Any]]] = field(default_factory=dict)
    _moved: set[str] = field(default_factory=set)
    _leaving: dict[str, set[str]] = field(default_factory=dict)
    _corrected: dict[str, list[Mapping[str, Any]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for change in self.core.cache.present(BUDGETS):
            self.take(change)

    def take(self, change: informer_store.Change) -> None:
        """Update the index of PodDisruptionBudgets by namespace from a watch event."""
        if change.kind != BUDGETS:
            return
        namespace, name = change.key
        self._moved.add(namespace)
        cache = self.core.cache
        if (change.before or {}).get("spec") != (change.after or {}).get("spec"):  # for `Occupied.has_budget`
            for pod in cache.indexed.in_namespace(namespace):
                if pod.plugin_devices and not pod.ungated:
                    cache.pending.requeue_pod(pod)
        there = self._budgets.setdefault(namespace, {})
        there.pop(name, None)
        if change.after is not None:
            there[name] = change.after
        elif not there:
            del self._budgets[namespace]

    def update(self, now: float) -> None:
        """Re-evaluate the PodDisruptionBudgets of all gangs in the namespaces where a budget changed or pods were evicted."""
        evicted, self.core.evicted = self.core.evicted, []
        for pod in evicted:
            self._leaving.setdefault(pod.namespace, set()).add(pod.uid)
            self._moved.add(pod.namespace)
        moved, self._moved = self._moved, set()
        for namespace in moved & self._leaving.keys():
            self._correct(namespace)
        if moved:
            for gang in list(self.core.registry.gangs.values()):
                if gang.workload.identity.namespace in moved:
                    self.update_gang(gang, now)
                    if self.core.machine.is_waiting_for_missing_pods(gang.key):  # a budget may have blocked its restart
                        self.core.registry.look_at(gang, now + patience.RENEW_S)
                    elif gang.plan is None and resumable_jobs.applies_to(self.core, gang):
                        self.core.registry.look_again(gang)

    def follow_progress(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Re-evaluate a gang's PodDisruptionBudgets, if any, after its pods were bound, started or became ready."""
        if gang.workload.identity.namespace in self._budgets:
            self.update_gang(gang, now)

    def update_gang(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Evaluate the PodDisruptionBudgets that cover a running gang, and send any changes to the decision machine."""
        machine = self.core.machine
        namespace = gang.workload.identity.namespace
        budgets = self._corrected.get(namespace) or list(self._budgets.get(namespace, {}).values())
        had = machine.gang_history.disruption_budgets_by_gang.get(gang.key, ())
        if gang.key not in machine.placed_gangs:
            return
        members = plan_members.evicted_with(self.core.cache, gang.workload)
        broken = disruption_budgets.broken(budgets, members) + informer_gaps.may_miss_disruption_budgets(
            self.core.cache.store, namespace
        )
        if not (broken or budgets or had or gang.key in machine.gang_history.violated_budget_counts):
            return
        covering = {f"{namespace}/{budget['metadata']['name']}": budget for budget in budgets}
        pods = ((key, disruption_budgets.counted(budget, members)) for key, budget in sorted(covering.items()))
        cover = tuple((key, count) for key, count in pods if count)
        if broken != machine.gang_history.violated_budget_counts.get(gang.key, 0) or cover != had:
            self.decide(events.BudgetsChanged(gang.key, broken, cover), now)
        for key, _ in cover:
            allowed = disruption_budgets.allowed(covering[key])
            if machine.disruptions.allowed.get(key) != allowed:
                self.decide(events.BudgetAllows(key, allowed), now)

    def _correct(self, namespace: str) -> None:
        """Subtract recent evictions from a namespace's PodDisruptionBudgets, until their status reflects those evictions."""
        cache, leaving = self.core.cache, self._leaving[namespace]
        there = cache.indexed.in_namespace(namespace)
        budgets = list(self._budgets.get(namespace, {}).values())
        corrected = [disruption_budgets.corrected(budget, there, leaving) for budget in budgets]
        leaving -= {uid for uid in leaving if uid not in cache.by_uid}
        if leaving or corrected != budgets:
            self._corrected[namespace] = corrected
        else:
            del self._leaving[namespace]
            self._corrected.pop(namespace, None)
