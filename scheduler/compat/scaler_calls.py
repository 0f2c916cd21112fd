"""How the scaler of earlier releases recognized a workload's replicas among the scheduler's gangs."""

import re
from collections.abc import Mapping
from typing import Any

from muster_gateway.scaling import disaggregated_roles, sandbox_pools, scaled_workloads
from scheduler.common.apiserver import client, paths

HELD, LISTED = ("Reserved", "Allocating", "Running"), 5000
SANDBOXES = ("agents.x-k8s.io/v1beta1", "sandboxes")

BASES = {"Deployment": "[a-z0-9]{1,10}-", sandbox_pools.KIND: ""}
"""What follows ``NAME-`` in the names of pods, before the five characters that the API server adds."""

RANDOM, LONGEST = 5, 58
"""So many characters are added, after a base of which only so many are kept."""


def has(workload: scaled_workloads.Reference, gang: Mapping[str, Any]) -> bool:
    """Return whether a gang, as the scheduler lists it, is a replica."""
    if workload.kind == disaggregated_roles.KIND:
        return bool(gang["kind"] == "LeaderWorkerSet")  # those of its role are known as members
    if workload.kind == "LeaderWorkerSet":
        return bool(gang["kind"] == workload.kind and gang["owner"] == workload.name)
    return gang["kind"] == "Pod" and _made(workload, gang["owner"])


def _made(workload: scaled_workloads.Reference, pod: str) -> bool:
    """Return whether the workload has made a pod, by its name."""
    if workload.kind == "StatefulSet":
        return re.fullmatch(re.escape(workload.name) + "-[0-9]+", pod) is not None
    base, before, after = pod[:-RANDOM], f"{workload.name}-", BASES[workload.kind]
    if len(base) == LONGEST:
        if before.startswith(base):
            return True
        after = after and f"{after}?"  # the dash at the end is cut off, if not more
    return re.fullmatch(re.escape(before) + after, base) is not None


async def members(api: client.Client, pool: Mapping[str, Any]) -> frozenset[str]:
    """Return the sandboxes of a pool, which are called as their pods; none until its controller has seen the pool.

    Raises
    ------
    ApiError
    """
    selector = (pool.get("status") or {}).get("selector") or ""
    if not selector:
        return frozenset()
    sandboxes, _ = await api.list(paths.of(*SANDBOXES, pool["metadata"]["namespace"]), labelSelector=selector)
    return frozenset(sandbox["metadata"]["name"] for sandbox in sandboxes)
