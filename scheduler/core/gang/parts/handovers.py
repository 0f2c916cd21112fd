"""What the ended replicas of a service leave to their replacements, between `HandoverBegan` and `HandoverEnded`."""

from dataclasses import dataclass

from scheduler.core.model import gangs


@dataclass(frozen=True, slots=True)
class Handover:
    """The nodes, quota and queue positions that a service's ended replicas pass on to their replacements.

    No scheduling pass runs while a handover is open, so no other gang sees the devices free.

    Attributes
    ----------
    at : float
        When it began. Any later event ends it too, so a failure of the control loop cannot stop scheduling.
    milli : int
        The quota of the ended replicas that no replacement has taken yet.
    positions : tuple of (int, float)
        The same for their submission numbers and times, earliest first.
    nodes : frozenset of str
        Where they had devices.
    queued : tuple of str
        The gangs that were queued meanwhile. Their wait reasons are known only after the pass.
    was_moved : bool
        Whether `nodes` were only reserved, as after a move. Other free devices may be those that the move was to clear.
    """

    at: float
    ended: tuple[gangs.Gang, ...]
    milli: int
    positions: tuple[tuple[int, float], ...]
    nodes: frozenset[str]
    queued: tuple[str, ...] = ()
    was_moved: bool = False

    def is_for_service_of(self, gang: gangs.Gang) -> bool:
        """Return whether `gang` is a replica of the service, in any revision, to which all the ended replicas belong."""
        own = gang.replica.lineage_or_service if gang.replica else None
        return own is not None and all(each.replica and each.replica.lineage_or_service == own for each in self.ended)
