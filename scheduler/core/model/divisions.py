"""Describes which pods a running gang can lose to a preemption while its other pods keep running."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class RoleMinimum:
    """The `roles` together need `pods` pods, whichever those are. If `optional`, they may also have none."""

    roles: tuple[str, ...]
    pods: int
    optional: bool = False


@dataclass(frozen=True, slots=True)
class Division:
    """Which pods a gang can lose while the others keep running. By default, those are any above its minimum.

    Attributes
    ----------
    min_pods : int
        The fewest pods with which it works, or 0 for as many as it needs to start.
    leaders : int
        How many of its first pods the others cannot work without.
    segments : tuple of (str, int)
        The roles that lose only whole segments, with their sizes. A gang that has lost pods may not show them otherwise.
    is_guess : bool
        Whether its job counts Muster's evictions, and nobody has declared that its pods need each other. It is then
        not evicted whole if the job lacks the retries for that.
    """

    min_pods: int = 0
    minimums: tuple[RoleMinimum, ...] = ()
    leaders: int = 0
    segments: tuple[tuple[str, int], ...] = ()
    is_guess: bool = False


DEFAULT = Division()
