"""Adapters for what earlier releases knew about the replicas of services."""

import math
from collections.abc import Iterable, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.gang.constraints import pool_replicas, separate_roles
from scheduler.core.gang.parts import holdings
from scheduler.core.model import gangs
from scheduler.core.placement import placements, searches
from scheduler.inputs.objects import service_specs


def read_ordinals(item: JsonObject) -> range:
    """Return the range of pod ordinals that a StatefulSet should have."""
    return service_specs.read_stateful_set(item).ordinals


def preferred(
    search: searches.Search,
    gang: gangs.Gang,
    answer: placements.Placement,
    held: Iterable[holdings.Holding],
    past: Sequence[pool_replicas.Place],
) -> placements.Placement:
    """Return a placement that meets more of an inference replica's preferences than `answer`, or else `answer`."""
    others = list(held)
    peers = [
        pool_replicas.Peer(replica, each.placement.nodes)
        for each in others
        if (replica := each.gang.replica) and gang.replica and replica.family == gang.replica.family
        if each.gang.name != gang.name
    ]
    known = pool_replicas.Known(peers, past, math.inf)
    return pool_replicas.improve(search, gang, answer, known, lambda own: separate_roles.place(search, own, others))
