"""Predicts the requests of followers (pods created after their leader is placed) that have their own pod template."""

from collections.abc import Callable
from dataclasses import replace

from scheduler.model import gangs, node_constraints, requests
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, roles

Foresee = Callable[[pods.Pod], requests.PodRequest]
"""Computes the request of a future pod from its template, before its claims exist."""


def foreseen(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee | None) -> roles.Role:
    """Fill in the resource request of the pods that will be created once a leader role is bound, to reserve for them.

    If no capacity can be reserved for these pods, return the role without the reservation.
    """
    if role.part.followers is None or role.part.followed_by is None:
        return role
    followers = _followers(role, identity, foresee) if foresee is not None else None
    return replace(role, part=replace(role.part, followers=followers))


def _followers(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee) -> gangs.Followers | None:
    assert role.part.followers is not None and role.part.followed_by is not None
    try:
        later = roles.expected(role.part.followed_by, identity, foresee)
    except ValueError:
        return None  # the error is reported when the followers are created
    asks = later.request
    if asks is None or not roles.has_devices(asks) or asks.alternatives or roles.shares_devices(later.by_position[0]):
        return None
    return replace(role.part.followers, asks=replace(asks, nodes=node_constraints.EVERYWHERE, caps=()))
