"""How many more copies of a manifest's gangs could start: now, later, or never."""

import math
from collections.abc import Collection
from dataclasses import dataclass, replace

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.explain import answer_types, explain_gangs, explain_whatif, manifest
from scheduler.forecast import capacities
from scheduler.gang import decision_machine
from scheduler.model import gangs


@dataclass(frozen=True, slots=True, eq=False)
class Count:
    """One question: read on the loop, counted anywhere.

    Attributes
    ----------
    machine : Machine
        A copy.
    most : int
        Copies that are asked for.
    """

    trial: explain_whatif.Trial
    machine: decision_machine.Machine
    most: int

    def answer(self) -> answer_types.Capacity:
        """Count each gang of the manifest as if the others were not there, and say when all of them can start."""
        counted = [self._counted(wanted) for wanted in self.trial.wanted]
        wanted = [_plain(explain_whatif.gang_of(each)) for each in self.trial.wanted]
        return answer_types.Capacity(
            by=self.trial.explainer.by(),
            wanted=self.most,
            gangs=counted,
            ignored=self.trial.ignored,
            starts=self._together({gang.starts for gang in counted}, wanted),
        )

    def _together(self, starts: Collection[answer_types.Starts], wanted: list[gangs.Gang]) -> answer_types.Starts:
        """Return when as many copies as were asked for start of all gangs, from when they start of each."""
        several = len(wanted) > 1
        if "never" in starts or (several and capacities.most_at_once(self.machine, wanted, self.most) < self.most):
            return "never"
        if "later" in starts:
            return "later"
        return "later" if several and not capacities.start_together(self.machine, wanted, self.most) else "now"

    def _counted(self, wanted: manifest.ManifestGang) -> answer_types.GangCapacity:
        identity, gang = wanted.workload.identity, explain_whatif.gang_of(wanted)
        counted = capacities.count(self.machine, _plain(gang), self.most)
        known = counted.wait_s < math.inf
        at_once = self.most if counted.refusal is None else self._at_once(gang)
        return answer_types.GangCapacity(
            namespace=identity.namespace,
            kind=identity.kind,
            name=identity.name,
            pods=gang.size,
            gpus=gang.gpus,
            now=counted.now,
            starts="never" if at_once < self.most else _starts(counted),
            after=list(counted.after),
            expected_at=timestamp(self.trial.explainer.clock().timestamp() + counted.wait_s) if known else "",
            refusal=explain_gangs.refused(counted.refusal) if counted.refusal else None,
            evicts=list(counted.evicted),
            without=list(counted.without),
            at_once=at_once,
        )

    def _at_once(self, gang: gangs.Gang) -> int:
        """Return how many copies of a gang may ever run at a time."""
        return capacities.most_at_once(self.machine, [_plain(gang)], self.most)


def _starts(counted: capacities.Capacity) -> answer_types.Starts:
    """Return when as many start as were asked for."""
    if counted.refusal is None:
        return "now"
    return "never" if counted.refusal.permanent else "later"


def _plain(gang: gangs.Gang) -> gangs.Gang:
    """Return a gang that starts whole or not at all."""
    return replace(gang, min_member=0)
