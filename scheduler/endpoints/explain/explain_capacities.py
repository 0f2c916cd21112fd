"""How many more copies of a manifest's gangs could start: now, later, or never."""

import math
from collections.abc import Collection
from dataclasses import dataclass, replace

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.core.forecast import capacities
from scheduler.core.gang import decision_machine
from scheduler.core.model import gangs
from scheduler.endpoints.explain import answer_types, explain_gangs, explain_whatif, manifest, time_budgets


@dataclass(frozen=True, slots=True, eq=False)
class Count:
    """A query for how many copies of a manifest's gangs, up to `most`, could start.

    It is prepared on the event loop. `machine` is a copy of the scheduler's state, so it can be evaluated in any
    thread.
    """

    trial: explain_whatif.Trial
    machine: decision_machine.Machine
    most: int

    def answer(self) -> answer_types.Capacity:
        """Count how many copies of each gang fit independently, and report whether all start now, later or never."""
        budget, counted = time_budgets.for_searching(), []
        for each in self.trial.wanted:
            budget.check()
            counted.append(self._counted(each))
        wanted = [_plain(explain_whatif.gang_of(each)) for each in self.trial.wanted]
        return answer_types.Capacity(
            by=self.trial.explainer.by(),
            wanted=self.most,
            gangs=counted,
            ignored=self.trial.ignored,
            starts=self._together({gang.starts for gang in counted}, wanted),
        )

    def _together(self, starts: Collection[answer_types.Starts], wanted: list[gangs.Gang]) -> answer_types.Starts:
        """Return whether the requested copies of all gangs together start now, later or never, given each gang's result."""
        several = len(wanted) > 1
        if "never" in starts or (
            several and capacities.max_copies_in_empty_cluster(self.machine, wanted, self.most) < self.most
        ):
            return "never"
        if "later" in starts:
            return "later"
        return (
            "later" if several and not capacities.can_all_copies_start_now(self.machine, wanted, self.most) else "now"
        )

    def _counted(self, wanted: manifest.ManifestGang) -> answer_types.GangCapacity:
        identity, gang = wanted.workload.identity, explain_whatif.gang_of(wanted)
        counted = capacities.forecast_capacity_for_copies(self.machine, _plain(gang), self.most)
        known, caller = counted.wait_s < math.inf, self.trial.explainer.caller
        at_once = self.most if counted.refusal is None else self._at_once(gang)
        return answer_types.GangCapacity(
            namespace=identity.namespace,
            kind=identity.kind,
            name=identity.name,
            pods=gang.size,
            gpus=gang.gpus,
            now=counted.now,
            starts="never" if at_once < self.most else _starts(counted),
            after=caller.keys(counted.after),
            expected_at=timestamp(self.trial.explainer.clock().timestamp() + counted.wait_s) if known else "",
            refusal=explain_gangs.refused(caller.rejection(counted.refusal)) if counted.refusal else None,
            evicts=caller.keys(counted.evicted),
            without=caller.keys(counted.without),
            at_once=at_once,
            by_waiting=self._by_waiting(_plain(gang), counted),
        )

    def _by_waiting(self, gang: gangs.Gang, counted: capacities.Capacity) -> int:
        if not gang.serves or (refusal := counted.refusal) is None:
            return 0
        possible = not refusal.permanent or node_demand.would_end(refusal, self.machine.scoring.topology.tree, gang)
        nodes_come = possible and bool(self.trial.explainer.loop.cache.admission.autoscaler)
        return max(
            0, capacities.count_extra_replicas_once_jobs_end(self.machine, gang, self.most, nodes_come) - counted.now
        )

    def _at_once(self, gang: gangs.Gang) -> int:
        """Return how many copies of a gang, up to `most`, could run concurrently on an otherwise empty cluster."""
        return capacities.max_copies_in_empty_cluster(self.machine, [_plain(gang)], self.most)


def _starts(counted: capacities.Capacity) -> answer_types.Starts:
    """Classify a capacity result as "now" (not refused), "never" (refused permanently) or "later"."""
    if counted.refusal is None:
        return "now"
    return "never" if counted.refusal.permanent else "later"


def _plain(gang: gangs.Gang) -> gangs.Gang:
    """Return a copy of the gang without `min_member`, so that all of its pods must be placed."""
    return replace(gang, min_member=0)
