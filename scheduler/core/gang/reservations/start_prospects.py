"""Finds out whether a waiting gang will start on the present nodes, and on what that depends."""

import enum

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.queries import exclusions
from scheduler.core.gang.reservations import endless_gangs, node_choice
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots


class Prospect(enum.Enum):
    NONE = enum.auto()
    """It needs nodes that are down or missing, or the capacity of gangs without an end."""
    UNCERTAIN = enum.auto()
    """It needs the GPUs of unmanaged pods, of whose ends nothing is known."""
    CERTAIN = enum.auto()
    """It fits once the running jobs have ended."""


def of(state: state_views.StateView, name: str) -> Prospect:
    """Return whether the waiting gang `name` is certain, uncertain or unable to start on the present nodes.

    A gang that is not in the queue gets `Prospect.NONE`.
    """
    if (entry := state.queue.waiting.get(name)) is None:
        return Prospect.NONE
    gang, staying = entry.gang, endless_gangs.EndlessGangs(state).staying(entry.gang)
    if _fits(state, gang, node_choice.free_after_gangs_end(state, gang, staying)):
        return Prospect.CERTAIN
    unmanaged = state.foreign.running_on_gpus()
    if unmanaged and _fits(state, gang, node_choice.free_after_gangs_end(state, gang, staying, unmanaged)):
        return Prospect.UNCERTAIN
    return Prospect.NONE


def is_held_back(state: state_views.StateView, name: str) -> bool:
    """Return whether the waiting gang `name` fits on free capacity, so that only the queue's own rules keep it waiting."""
    if (entry := state.queue.waiting.get(name)) is None:
        return False
    gang = gangs.closed_to(entry.gang, exclusions.against(state, entry.gang).nodes)
    return _fits(state, gang, state.capacity.open_to(gang))


def _fits(state: state_views.StateView, gang: gangs.Gang, free: snapshots.Snapshot) -> bool:
    if gang.minimum == gang.size:
        gang = followed_gangs.with_followers(gang, state.scoring.topology)
    return bool(node_choice.earliest(state.search.on(free), gang, (), 0.0).nodes)
