"""Followers of another template than their leader's: what they will ask for is read from that template."""

from collections.abc import Callable
from dataclasses import replace

from scheduler.model import gangs, node_admission, requests
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, roles

Foresee = Callable[[pods.Pod], requests.PodRequest]
"""Says what a pod will ask for that is made from a template, and has no claims yet."""


def foreseen(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee | None) -> roles.Role:
    """Return a role whose followers say what they ask for; without them where no room can be kept for that."""
    if role.part.followers is None or role.part.followed_by is None:
        return role
    followers = _followers(role, identity, foresee) if foresee is not None else None
    return replace(role, part=replace(role.part, followers=followers))


def _followers(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee) -> gangs.Followers | None:
    assert role.part.followers is not None and role.part.followed_by is not None
    try:
        later = roles.expected(role.part.followed_by, identity, foresee)
    except ValueError:
        return None  # they say what is wrong with them when they come
    asks = later.request
    if asks is None or not roles.has_devices(asks) or asks.alternatives or roles.shares_devices(later.seats[0]):
        return None
    return replace(role.part.followers, asks=replace(asks, nodes=node_admission.EVERYWHERE, caps=()))
