"""Advance reservations: nodes that are set aside for a time, for maintenance or for one tenant."""

from dataclasses import dataclass

from scheduler.model import node_admission

DRAIN_S = 4 * 3600.0
"""The default of `AdvanceReservation.drain_s`."""


@dataclass(frozen=True, slots=True)
class Booking:
    """What an accepted reservation has.

    Attributes
    ----------
    start, end : float
        Seconds since 1970.
    tenant : str
        Whose gangs may use the nodes, with those of the tenants below it; "" for nobody's.
    nodes : tuple of str
        Sorted.
    """

    start: float
    end: float
    tenant: str
    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AdvanceReservation:
    """What an administrator asks for; `start`, `end` and `tenant` as in `Booking`.

    Attributes
    ----------
    domains : tuple of str
        Names of nodes, racks and other domains, one of which a node has to be in; () for the whole cluster.
    gpus : int
        Whole nodes are chosen until they have so many; 0 takes all that match.
    gpu_model : str
        Only GPUs of this model count; "" for all.
    level : str
        All nodes are in one domain of this level; "" for none.
    drain_s : float
        From so long before the start on, gangs whose run time is unknown do not start on the nodes.
    recorded : Booking or None
        What it had under an earlier leader.
    """

    name: str
    start: float
    end: float
    tenant: str = ""
    selector: tuple[node_admission.Requirement, ...] = ()
    domains: tuple[str, ...] = ()
    gpus: int = 0
    gpu_model: str = ""
    level: str = ""
    drain_s: float = DRAIN_S
    recorded: Booking | None = None
