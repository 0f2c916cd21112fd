"""The input of the cause finders, which explain why a gang waits."""

import functools
import itertools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from scheduler.core.gang import decision_machine
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs

FEW_RUNNING, FIRST = 128, 4
"""Beside more running gangs than this, victims are examined only for the first waiting gangs of a tenant and priority."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Wait:
    """A gang that could not be placed, with the rejection and the cluster state needed to explain it.

    Attributes
    ----------
    refusal, remedies, further, loans
        The parts of the gang's `Verdict`.
    planned : bool
        Whether the gang has a plan.
    for_kueue : bool
        Whether the result is for Kueue's admission check.
    avoids_nodes : bool
        Whether nodes that refused the gang's pods earlier are excluded.
    companions : sequence of Pod
        The gang's pods without devices.
    budgets : sequence of str
        The PodDisruptionBudgets that forbid restarting the gang.
    retry_limit : Cause or None
        Why the job of a gang that runs below its minimum would not survive a move.
    reserved_until : mapping of gang key to float
        The expiry of each device reservation made for Kueue.
    idle : mapping of gang key to sequence of Grant
        Devices that gangs hold for missing pods.
    cooldown_end : callable
        Maps a gang key to the Unix time at which its preemption cooldown ends.
    overdue : callable
        Describes the pods stuck terminating on a gang's eligible nodes, or on all nodes for None.
    epoch_s : float
        The Unix time at which the decision machine's clock was 0.
    """

    cache: caches.ClusterCache
    machine: decision_machine.MachineView
    compiled: fleet.Compiled
    objects: gang_specs.Objects
    workload: observed_gangs.ObservedGang
    refusal: reasons.Rejection
    planned: bool
    for_kueue: bool
    avoids_nodes: bool
    companions: Sequence[pods.Pod]
    budgets: Sequence[str]
    reserved_until: Mapping[str, float]
    idle: Mapping[str, Sequence[snapshots.Grant]]
    cooldown_end: Callable[[str], float]
    overdue: Callable[[gangs.Gang | None], str]
    epoch_s: float = 0.0
    retry_limit: Cause | None = None
    remedies: Sequence[Cause] = ()
    further: Sequence[Cause] = ()
    loans: Sequence[snapshots.Grant] = ()

    @property
    def gang(self) -> gangs.Gang | None:
        """The gang's requests. While its pods are being recreated, only the queue has them."""
        entry = self.machine.queue.waiting.get(self.refusal.gang)
        return self.workload.gang or (entry.gang if entry else None)

    @property
    def is_far_back(self) -> bool:
        """Whether the gang waits behind several of its tenant and priority, in a cluster with many running gangs.

        No finder then looks at each running gang, which would take most of the control loop's time. The gangs ahead show
        what keeps that part of the queue from preempting.
        """
        queue = self.machine.queue
        if (
            len(self.machine.placed_gangs) <= FEW_RUNNING
            or (entry := queue.find_deciding_entry(self.refusal.gang)) is None
        ):
            return False
        return entry not in itertools.islice(queue.entries_with_same_tenant_and_priority(entry.gang), FIRST)


type Finder = Callable[[Wait], Iterable[Cause]]
type GangFinder = Callable[[Wait, gangs.Gang], Iterable[Cause]]


def when(among: Collection[reasons.Reason] = frozenset(reasons.Reason)) -> Callable[[GangFinder], Finder]:
    """Decorate a function that diagnoses a pending gang, so that it runs only for the rejection reasons in `among`.

    The function also gets the gang's requests as a second argument, and is skipped while these are unknown.
    """

    def decorate(find: GangFinder) -> Finder:
        @functools.wraps(find)
        def finder(wait: Wait) -> Iterable[Cause]:
            gang = wait.workload.gang
            return (
                find(wait, wait.machine.with_current_quota_charge(gang))
                if gang is not None and wait.refusal.reason in among
                else ()
            )

        return finder

    return decorate
