"""The times of one gang, from its first pod to its last binding."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans


@dataclass(slots=True, eq=False)
class Timeline:
    """The milestones of one gang's start, in seconds of the monotonic clock.

    Attributes
    ----------
    seen : float
        When the first pod was seen.
    complete : float or None
        When the last pod was seen.
    members : frozenset of UID
        The pods at the last time that the gang was complete.
    waited : bool
        Whether the gang had to wait for capacity.
    planned, written, bound : float or None
        When the gang was last placed, when all its pods were ungated, and when all were bound.
    pending : set of UID
        The planned pods that are not bound yet.
    last_bound : float
        When the latest binding was seen.
    last_pods : sequence of Pod
        Once the gang has ended, those of its pods that still exist.
    """

    key: str
    seen: float
    workload: observed_gangs.ObservedGang | None = None
    plan: plans.Plan | None = None
    complete: float | None = None
    members: frozenset[str] = frozenset()
    waited: bool = False
    planned: float | None = None
    written: float | None = None
    bound: float | None = None
    pending: set[str] = field(default_factory=set)
    last_bound: float = 0.0
    last_pods: Sequence[pods.Pod] = ()
