"""The four kinds of reserved capacity of release f5088670, as views of today's `Reservation`."""

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.gang import machine_state
from scheduler.core.gang.parts import holdings, queues, reserved_capacity
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import exclusions, queue_order
from scheduler.core.gang.reservations import node_choice, reserved_nodes, reserved_quotas
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import searches
from scheduler.core.snapshot import snapshots

State = machine_state.MachineState


@dataclass(frozen=True, slots=True)
class Drain:
    """Nodes that are reserved for a starving gang."""

    gang: str
    key: queues.Key
    nodes: frozenset[str]
    until: float = -math.inf

    def __str__(self) -> str:
        return reasons.some(sorted(self.nodes), reserved_capacity.NAMED)


@dataclass(frozen=True, slots=True)
class Kept:
    """Quota that is reserved for a starving gang."""

    gang: gangs.Gang
    key: queues.Key
    until: float
    borrows: bool

    def concerns(self, gang: gangs.Gang) -> bool:
        """Return whether a gang draws on the same quota."""
        return Reservation(Purpose.QUOTA, self.gang, self.key, borrows=self.borrows).concerns(gang)


@dataclass(frozen=True, slots=True)
class ShortGang:
    """Nodes that are reserved for the missing pods or the future worker pods of a running gang."""

    gang: gangs.Gang
    stays: tuple[int, ...]
    nodes: frozenset[str] = frozenset()
    until: float = math.inf

    def running(self, grants: tuple[snapshots.Grant, ...]) -> dict[int, snapshots.Grant]:
        """Return the node and devices of each pod that keeps running, by rank."""
        return {rank: grants[old] for rank, old in enumerate(self.stays) if 0 <= old < len(grants)}


def _kept(each: Reservation) -> Kept:
    return Kept(each.owner, each.key, each.needed_at, each.borrows)


def _short(each: Reservation) -> ShortGang:
    return ShortGang(each.owner, each.stays or (-1,) * each.pods, each.nodes, each.until)


def _of_kept(state: State, purpose: Purpose, old: Kept) -> Reservation:
    quota = state.ledger.least(old.gang)
    return Reservation(purpose, old.gang, old.key, quota=quota, borrows=old.borrows, needed_at=old.until)


def _of_short(_: State, purpose: Purpose, old: ShortGang) -> Reservation:
    new = Reservation(purpose, old.gang, reserved_capacity.ahead_of_equals(old.gang), old.nodes, until=old.until)
    return replace(new, pods=old.stays.count(-1)) if purpose is Purpose.FOLLOWERS else replace(new, stays=old.stays)


def _view(purpose: Purpose, old: Callable[[Reservation], Any], new: Callable[..., Reservation]) -> property:
    def read(state: State) -> dict[str, Any]:
        return {name: old(each) for name, each in state.reservations.of(purpose).items()}

    def write(state: State, values: Mapping[str, Any]) -> None:
        state.reservations.reset(purpose, {name: new(state, purpose, each) for name, each in values.items()})

    return property(read, write)


def _named(name: str) -> gangs.Gang:
    """Return a placeholder gang with the given name. Node reservations read no other field."""
    return gangs.Gang(name, (gangs.Role("pod", 1, requests.PodRequest()),))


def _read_drain(state: State) -> Drain | None:
    each = next(iter(state.reservations.starving), None)
    return Drain(each.owner.name, each.key, each.nodes, each.needed_at) if each else None


def _write_drain(state: State, old: Drain | None) -> None:
    state.reservations.reset(Purpose.STARVING)
    if old is not None:
        state.reservations.add(Reservation(Purpose.STARVING, _named(old.gang), old.key, old.nodes, needed_at=old.until))


starving = property(_read_drain, _write_drain)
short = _view(Purpose.MISSING_PODS, _short, _of_short)
followed = _view(Purpose.FOLLOWERS, _short, _of_short)
kept_quotas = _view(Purpose.QUOTA, _kept, _of_kept)


def is_kept_out(self: State, gang: gangs.Gang, key: queues.Key, lasts_s: int | None) -> bool:
    """Return whether a gang may not use the nodes that are reserved for a starving one."""
    place = queue_order.standing(self, gang, key)
    return any(each.excludes(gang, place, lasts_s, self.now) for each in self.reservations.starving)


def keeps_out(self: State, key: queues.Key, lasts_s: int | None) -> bool:
    """Return whether a gang with this queue key and run time is excluded from the nodes reserved for a starving gang."""
    return any(each.excludes(_named(""), key, lasts_s, self.now) for each in self.reservations.starving)


def keeping_for_followers(self: State, gang: gangs.Gang, key: queues.Key) -> list[ShortGang]:
    """Return the node reservations for future worker pods of running gangs that this gang may not use."""
    return [_short(each) for each in exclusions.against(self, gang, key).of(Purpose.FOLLOWERS)]


def nodes_kept_from(self: State, entry: queues.Waiting) -> frozenset[str]:
    """Return the nodes that a waiting gang may not use because they are reserved for a starving one."""
    reserved = exclusions.against(self, entry.gang, entry.key).of(Purpose.STARVING)
    return frozenset(node for each in reserved for node in each.nodes)


def quota_kept_from(self: State, entry: queues.Waiting) -> Kept | None:
    each = exclusions.quota_against(self, entry)
    return _kept(each) if each else None


def quota_kept_before(self: State, gang: gangs.Gang) -> list[Kept]:
    return [_kept(each) for each in exclusions.quota_against_growth(self, gang)]


def needed_quotas(state: State) -> dict[str, Kept]:
    return {name: _kept(each) for name, each in reserved_quotas.needed(state).items()}


def keep(
    search: searches.Search, entry: queues.Waiting, asked: gangs.Gang, ends: Iterable[node_choice.End], now: float
) -> Drain:
    """Return a reservation of the nodes on which a waiting gang can start earliest."""
    nodes, start = node_choice.earliest(search, asked, list(ends), now)
    return Drain(entry.gang.name, entry.key, nodes, start if nodes else now + reserved_nodes.REST_S)


def drain(
    search: searches.Search,
    entry: queues.Waiting,
    held: Iterable[holdings.Holding],
    hidden: Iterable[tuple[gangs.Gang, tuple[snapshots.Grant, ...]]] = (),
    parted: object = None,
) -> Drain | None:
    """Return a reservation of the least used nodes that fit a waiting gang. Without `parted`, roles may share a domain."""
    gang = entry.gang if parted else replace(entry.gang, roles_apart=())
    nodes = node_choice.least_used(search, gang, [*((each.gang, each.placement.grants) for each in held), *hidden])
    return Drain(gang.name, entry.key, nodes) if nodes else None


def first_due(state: State, now: float) -> queues.Waiting | None:
    """Return the first gang that is past its deadline and lacks capacity."""
    late = queue_order.in_turn(state, state.queue.past_deadline(now))
    return next((entry for entry in late if reserved_nodes.lacks_capacity(state, entry)), None)


def stands(state: State, first: queues.Waiting | None, now: float) -> bool:
    """Return whether the waiting gang `first` has a node reservation that is still valid and useful."""
    own = state.reservations.of(Purpose.STARVING).get(first.gang.name) if first else None
    return own is not None and now < own.review_at and not reserved_nodes.is_in_vain(state, own)


def in_vain(state: State) -> bool:
    """Return whether some starving gang's reserved nodes can no longer let it start."""
    return any(reserved_nodes.is_in_vain(state, each) for each in state.reservations.starving)
