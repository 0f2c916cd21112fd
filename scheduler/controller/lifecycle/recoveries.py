"""Remembers the gangs that have stopped working because they have lost nodes."""

import math
from dataclasses import dataclass, field

from scheduler.core.model import gangs
from scheduler.inputs.workloads import observed_gangs


@dataclass(slots=True, eq=False)
class Recovery:
    """What a gang has lost, and what it gets back.

    Attributes
    ----------
    owner : str
        The result of `owner_of`. A workload with another one only has the same name.
    nodes, awaited : tuple of str
        The lost nodes, and those of them that are reserved for the gang.
    identity : Identity or None
        None until this leader has seen the gang.
    expected : Gang or None
        The gang as its owner will recreate it, if that is known.
    queued_s : float
        Its position in the queue, as a Unix time.
    forget_at : float
        The loop time at which the record expires, while the gang is not tracked.
    """

    owner: str
    nodes: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    identity: observed_gangs.Identity | None = None
    expected: gangs.Gang | None = None
    queued_s: float = math.inf
    forget_at: float = math.inf


@dataclass(slots=True, eq=False)
class Recoveries:
    """The recovering gangs. `next_due` is the loop time at which they have to be reviewed."""

    by_key: dict[str, Recovery] = field(default_factory=dict)
    next_due: float = math.inf

    def of(self, workload: observed_gangs.ObservedGang) -> Recovery | None:
        """Return a gang's recovery, unless that belongs to an earlier workload of the same name."""
        found = self.by_key.get(workload.identity.key)
        return found if found and owner_of(workload) in ("", found.owner) else None

    def nodes_of(self, key: str) -> tuple[str, ...]:
        """Return the nodes that a gang has lost, for its GangPlacement."""
        return self.by_key[key].nodes if key in self.by_key else ()


def owner_of(workload: observed_gangs.ObservedGang) -> str:
    """Return the UID of a gang's owner, or "" if the gang has none that outlives its pods."""
    return "" if workload.owner.kind == "Pod" else workload.owner.uid
