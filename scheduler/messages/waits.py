"""What the cause finders know about a gang that waits."""

import functools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from scheduler.cluster import fleet, world
from scheduler.gang import decision_machine
from scheduler.model import gangs, reasons
from scheduler.model.causes import Cause
from scheduler.objects import pods
from scheduler.snapshot import snapshots
from scheduler.workloads import observed_gangs, outlines


@dataclass(frozen=True, slots=True, kw_only=True)
class Wait:
    """A refused gang in its cluster.

    Attributes
    ----------
    planned, for_kueue, avoids_nodes : bool
        Whether it has a plan; whether Kueue's check asks for it; whether nodes that refused its pods are excluded for it.
    companions : sequence of Pod
        Its pods without devices.
    budgets : sequence of str
        The PodDisruptionBudgets that forbid restarting it.
    reserved_until : mapping of gang key to float
        When gangs lose the devices that are reserved for Kueue's pods.
    idle : mapping of gang key to sequence of Grant
        Devices that gangs hold for missing pods.
    cooldown_end : callable
        Returns by a gang's key when its cooldown ends, by the wall clock.
    overdue : callable
        Returns words for the pods that should have terminated on the nodes of a gang, or on all nodes for None.
    epoch_s : float
        Seconds since 1970 when the machine's time was 0.
    """

    known: world.World
    machine: decision_machine.Machine
    compiled: fleet.Compiled
    objects: outlines.Objects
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


Finder = Callable[[Wait], Iterable[Cause]]
GangFinder = Callable[[Wait, gangs.Gang], Iterable[Cause]]


def when(among: Collection[reasons.Reason] = frozenset(reasons.Reason)) -> Callable[[GangFinder], Finder]:
    """Make a finder that applies to refusals for some reasons, and only while the gang's requests can be read."""

    def decorate(find: GangFinder) -> Finder:
        @functools.wraps(find)
        def finder(wait: Wait) -> Iterable[Cause]:
            gang = wait.workload.gang
            return find(wait, gang) if gang is not None and wait.refusal.reason in among else ()

        return finder

    return decorate
