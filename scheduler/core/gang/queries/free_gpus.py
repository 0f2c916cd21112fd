"""Splits the free GPUs by why no gang uses them."""

import enum
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import exclusions, wait_reasons
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs
from scheduler.core.model.reasons import Reason
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import demands

Counts = NDArray[np.int64]
Mask = NDArray[np.bool_]

Unqueued = Sequence[tuple[gangs.Gang, Reason]]
"""Gangs that wait outside the queue, and why: those that were rejected, and running ones with pending pods."""


class Why(enum.StrEnum):
    """Why a GPU is free. The first that applies counts."""

    EXCLUDED = "Excluded"
    RESERVED = "Reserved"
    QUOTA = "Quota"
    SCATTERED = "TooScattered"
    TOO_FEW = "TooFew"
    OTHER = "OtherConstraint"
    UNWANTED = "Unwanted"


OF_LAYOUT = frozenset({Reason.SHAPE, Reason.DOMAIN, Reason.SEGMENT, Reason.PARTITION})


@dataclass(frozen=True, slots=True, eq=False)
class Part:
    """GPUs that are free for one reason. `gpus` counts them by node, and `gang` is the first that waits for them.

    If they are too few, `needed` is how many that gang needs.
    """

    why: Why
    gpus: Counts
    reservation: Reservation | None = None
    gang: gangs.Gang | None = None
    needed: float = 0


def split(state: state_views.StateView, free: Counts, unqueued: Unqueued = ()) -> list[Part]:
    """Divide `free`, the number of wholly free GPUs of each node, into parts that add up to it."""
    left, parts = free.copy(), []
    for part in _claims(state, left, unqueued):
        if part.gpus.any():
            left -= part.gpus
            parts.append(part)
        if not left.any():
            break
    return parts


def _claims(state: state_views.StateView, left: Counts, unqueued: Unqueued) -> Iterator[Part]:
    """Yield the groups of idle GPUs in the order of their reasons.

    The caller subtracts each from `remaining_gpus` at once.
    """
    yield Part(Why.EXCLUDED, left * ~state.snapshot.up)
    heads = sorted(filter(None, (shape.head() for shape in state.queue.shapes.values())), key=lambda entry: entry.key)
    yield from _reserved(state, left, heads)

    refused = (each for each in heads if not state.ledger.allows(each.gang) or exclusions.quota_against(state, each))
    blocked = [(entry.gang, entry.shape.count) for entry in refused]
    # GPUs that are not lent are free because of a quota, although the gang that wants them lacks capacity.
    unqueued = [(gang, Reason.QUOTA if _lacks_unlent(state, gang) else reason) for gang, reason in unqueued]
    over_quota = (gang for gang, reason in unqueued if reason is Reason.QUOTA and gang.name not in state.held)
    only_quota = set()
    for gang, copies in (*blocked, *((each, 1) for each in over_quota)):
        if (usable := left * _fits_a_pod(state, gang)).sum() >= _least(gang):
            only_quota.add(gang.name)
            yield Part(Why.QUOTA, _at_most(usable, copies * _gpus(gang)), gang=gang)
    for entry in (entry for entry in heads if entry.gang.name not in only_quota):
        if (wanted := left * _suits(state, entry.gang)).any():
            yield _of_waiting(state, entry, wanted)
    for gang, reason in unqueued:
        if gang.name in state.held:
            yield _of_growing(state, gang, reason, left)
        elif reason is Reason.QUOTA and gang.name not in only_quota:
            wanted = left * _suits(state, gang)
            yield Part(
                Why.TOO_FEW if wanted.sum() < _least(gang) else Why.SCATTERED, wanted, gang=gang, needed=_least(gang)
            )
    yield Part(Why.UNWANTED, left.copy())


def _lacks_unlent(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang is within its limits, but would need free GPUs that other tenants do not lend."""
    had = state.held[gang.name].counted() if gang.name in state.held else None
    return state.ledger.is_within_limits(gang, had) and not state.ledger.allows(gang, had)


def _reserved(state: state_views.StateView, left: Counts, heads: Sequence[queues.Waiting]) -> Iterator[Part]:
    """Yield the GPUs on reserved nodes. A reservation that is open to most gangs counts only if it excludes one."""
    row = state.scoring.topology.row
    for each in sorted(state.reservations, key=lambda each: (each.purpose is not Purpose.CALENDAR, each.needed_at)):
        gpus, rows = np.zeros_like(left), [row[node] for node in each.nodes if node in row]
        gpus[rows] = left[rows]
        is_open = each.services_only or (each.purpose is Purpose.CALENDAR and each.needed_at > state.now)
        wanting = (entry for entry in heads if gpus[_suits(state, entry.gang)].any())
        excluded = (each in exclusions.against(state, entry.gang, entry.key).reservations for entry in wanting)
        if gpus.any() and (not is_open or any(excluded)):
            yield Part(Why.QUOTA if each.purpose is Purpose.NOMINAL else Why.RESERVED, gpus, each)


def _of_waiting(state: state_views.StateView, entry: queues.Waiting, wanted: Counts) -> Part:
    """Return why a gang does not start on free GPUs that suit it."""
    gang = entry.gang
    if wanted.sum() < _least(gang):
        return Part(Why.TOO_FEW, wanted, gang=gang, needed=_least(gang))
    # A gang that lacks quota gets here only if too few of its pods fit.
    if wait_reasons.basic(state, entry, asks=True).reason in {*OF_LAYOUT, Reason.QUOTA}:
        return Part(Why.SCATTERED, wanted, gang=gang)
    return Part(Why.OTHER, _at_most(wanted, entry.shape.count * _gpus(gang)), gang=gang)


def _of_growing(state: state_views.StateView, gang: gangs.Gang, reason: Reason, left: Counts) -> Part:
    """Return why the pending pods of a running gang do not get free GPUs that suit them."""
    pending = _gpus(gang) - _gpus(gangs.first(gang, len(state.held[gang.name].placement.grants)))
    usable = left * _fits_a_pod(state, gang)
    if reason is Reason.QUOTA and usable.any():
        return Part(Why.QUOTA, _at_most(usable, pending), gang=gang)
    wanted = left * _suits(state, gang)
    if reason in {*OF_LAYOUT, Reason.GPUS, Reason.QUOTA}:
        return Part(Why.TOO_FEW if wanted.sum() < pending else Why.SCATTERED, wanted, gang=gang, needed=pending)
    return Part(Why.OTHER, _at_most(wanted, pending), gang=gang)


def _demands(state: state_views.StateView, gang: gangs.Gang) -> Iterator[demands.Demand]:
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    return (state.scoring.demand(each) for each in asked if each.gpus)


def _suits(state: state_views.StateView, gang: gangs.Gang) -> Mask:
    """Return the nodes that a gang may use, and that have a free GPU of a kind that it requests."""
    found = np.zeros_like(state.snapshot.up)
    for pod in _demands(state, gang):
        found |= (pod.eligible & state.snapshot.free_mask) > 0
    return found


def _fits_a_pod(state: state_views.StateView, gang: gangs.Gang) -> Mask:
    found = np.zeros_like(state.snapshot.up)
    for pod in _demands(state, gang):
        found |= node_capacity.pods_that_fit(state.snapshot, pod) > 0
    return found


def _gpus(gang: gangs.Gang) -> float:
    return quotas.requested_milli(gang) / quotas.WHOLE


def _least(gang: gangs.Gang) -> float:
    return _gpus(gangs.first(gang, gang.minimum))


def _at_most(gpus: Counts, total: float) -> Counts:
    """Return the first `total` of these GPUs, rounded up."""
    return np.diff(np.minimum(np.cumsum(gpus), math.ceil(total)), prepend=0)
