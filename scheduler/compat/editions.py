"""Names with which release f5088670 selected older versions (editions) of the queueing rules.

The current rules always apply.
"""

import warnings
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import msgspec

from scheduler.core.gang.constraints import replacements, soft_constraints, spread_replacements
from scheduler.core.gang.parts import deadlines, holdings
from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots, topologies

EDITION = 24
MOST_GRADES = 3
EARLIER_BOUNDS = deadlines.Bounds(4.0, 48 * 3600.0)

ADDED: dict[type, tuple[str, ...]] = {}
"""Fields that the decision log omits where they have their defaults: none."""


def encode(value: object) -> bytes:
    """Encode a value as JSON in the format of the decision log."""
    return msgspec.json.encode(value)


def earlier(gang: gangs.Gang, config: object) -> float:
    """Return the divisor of how long a gang may be overtaken, which no longer depends on its size."""
    return 1.0


def _fixed(value: object) -> property:
    """Return a property that always reads as `value`, ignores writes, and emits a deprecation warning."""

    def read(owner: object, _: object = None) -> object:
        warnings.warn(f"{type(owner).__name__} has today's rules only", DeprecationWarning, stacklevel=3)
        return value

    return property(read, read)  # type: ignore[arg-type]


edition = _fixed(EDITION)
enabled = _fixed(True)


def disliked(
    gang: gangs.Gang, held: Iterable[holdings.Holding], fleet: topologies.Topology
) -> Iterator[soft_constraints.Names]:
    """Yield the sets of domains that the first role of a gang prefers to avoid because of its soft constraints."""
    first = gang.roles[0]
    for names in soft_constraints._by_role(replace(gang, roles=(first,), min_member=0), held, fleet):
        yield names[first.name]


def evened(
    fill: spread_replacements.Fill,
    room: snapshots.Snapshot,
    gang: gangs.Gang,
    kept: replacements.Kept,
    first: placements.Placement,
    held: Sequence[holdings.Holding],
) -> placements.Placement:
    """Move a gang's new pods out of domains that exceed its spread constraint. Return the placement `first` on failure.

    `spread_replacements.rebalance` replaces this function, but needs a scoring policy, which this signature lacks.
    """
    answer, narrow = first, gang
    for _ in range(spread_replacements.MOVES + 1):
        surplus = spread_replacements._surplus(room.topology, gang, kept, answer, held)
        if surplus is None:
            return answer
        rank, role, domain = surplus
        narrow = gangs.closed_to(narrow, {domain}, role)
        other = spread_replacements._moved(fill, room, narrow, kept, answer, (rank,))
        if not isinstance(other, placements.Placement):
            break
        answer = other
    return first
