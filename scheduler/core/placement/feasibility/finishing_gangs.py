"""Computes a lower bound on how many running gangs must finish, in a given order, before a role fits.

Only GPUs are counted, which takes a microsecond per pod. The engine must confirm that the role really fits.
"""

from collections.abc import Iterable, Sequence

from scheduler.core.model import requests
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.snapshot import demands, snapshots


def min_gangs_that_must_finish(
    snapshot: snapshots.Snapshot,
    pod: demands.CompiledRequest,
    role_capacity: domain_capacity.RoleCapacity,
    pods_needed: int,
    grants_in_finish_order: Iterable[Sequence[snapshots.Grant]],
) -> int:
    """Return a lower bound, at least 1, on how many gangs must finish before `pods_needed` pods fit in a domain.

    Capacity that already fits `pods_needed` pods is assumed to go to identical gangs ahead of this one.

    Parameters
    ----------
    role_capacity : RoleCapacity
        The current capacity, considering only the required level.
    grants_in_finish_order : iterable of sequence of Grant
        The grants of each gang, in the order in which they are freed. If all are not enough, their number is returned.
    """
    if pod.kind is not requests.RequestKind.WHOLE:
        return 1
    domains, number = snapshot.topology.tree.ancestor[role_capacity.constraints.required], 0
    free: dict[int, int] = {}
    pods: dict[int, int] = {}
    capacity: dict[int, int] = {}
    for number, grants in enumerate(grants_in_finish_order, 1):
        for grant in grants:
            node = grant.node
            domain = int(domains[node])
            if node not in free:
                free[node], pods[node] = int(snapshot.free_mask[node]), int(role_capacity.pods[node])
                capacity.setdefault(domain, int(role_capacity.in_whole_segments[domain]) % pods_needed)
            free[node] |= grant.mask
            fit = (free[node] & int(pod.eligible[node])).bit_count() // pod.gpus
            capacity[domain] += fit - pods[node]
            pods[node] = fit
            if domain >= 0 and capacity[domain] >= pods_needed:
                return number
    return max(1, number)
