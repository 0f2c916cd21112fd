"""Advance reservations: nodes that are set aside for a time, for maintenance or for one tenant."""

from dataclasses import dataclass

from scheduler.core.model import node_constraints

DEFAULT_DRAIN_S = 4 * 3600.0
"""The default of `AdvanceReservation.drain_s`."""


@dataclass(frozen=True, slots=True)
class Booking:
    """The time window and the sorted nodes of an accepted advance reservation.

    `start` and `end` are Unix times. Gangs of `tenant` and its descendants may use the nodes. With "", no gang may.
    """

    start: float
    end: float
    tenant: str
    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AdvanceReservation:
    """An administrator's request to reserve nodes between two Unix times, for `tenant` or, without one, for maintenance.

    Attributes
    ----------
    domains : tuple of str
        The nodes, racks or other domains to choose from, or () for the whole cluster.
    gpus : int
        Whole nodes are chosen until they have this many GPUs. 0 takes all matching nodes.
    gpu_model : str
        If set, only GPUs of this model count.
    level : str
        If set, all nodes must be in one domain of this level.
    drain_s : float
        How long before `start` the nodes stop accepting gangs with an unknown run time.
    recorded : Booking or None
        The booking that an earlier leader made.
    notice : bool
        Whether it stands for a cloud's notice of maintenance. It then evicts no gang, and conflicts with no other one.
    """

    name: str
    start: float
    end: float
    tenant: str = ""
    selector: tuple[node_constraints.Requirement, ...] = ()
    domains: tuple[str, ...] = ()
    gpus: int = 0
    gpu_model: str = ""
    level: str = ""
    drain_s: float = DEFAULT_DRAIN_S
    recorded: Booking | None = None
    notice: bool = False
