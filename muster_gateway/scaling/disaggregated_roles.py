"""Roles of a DisaggregatedSet, each scaled by its load: what one more replica would be, and which sets of pods have replicas.

The set makes a LeaderWorkerSet for each revision of a role, so its name is known only until the next change.
"""

from collections.abc import Mapping
from typing import Any

from scheduler.common import bad_input
from scheduler.common.apiserver import client, paths

KIND = "DisaggregatedSetRoleScaler"
SCALERS = ("disaggregatedset.x-k8s.io/v1", "disaggregatedsetrolescalers")
SETS = ("disaggregatedset.x-k8s.io/v1", "disaggregatedsets")
GROUPS = ("leaderworkerset.x-k8s.io/v1", "leaderworkersets")

SET, ROLE = "disaggregatedset.x-k8s.io/name", "disaggregatedset.x-k8s.io/role"
"""Labels of a scaler and of the LeaderWorkerSets of its role."""


async def replica(api: client.Client, scaler: Mapping[str, Any]) -> dict[str, Any]:
    """Return one more replica of a role as a LeaderWorkerSet.

    Raises
    ------
    ApiError
    BadInput
        The set has several slices: each gets as many replicas as the scaler says.
    """
    metadata = scaler["metadata"]
    spec = (await api.get(paths.of(*SETS, metadata["namespace"], metadata["labels"][SET])))["spec"]
    if spec.get("slices", 1) != 1:
        raise bad_input.BadInput(
            "can't be counted for",
            file=f"DisaggregatedSet {metadata['labels'][SET]}",
            field="spec.slices",
            value=str(spec["slices"]),
            remedy="scale sets of one slice",
        )
    role = next(role for role in spec["roles"] if role["name"] == metadata["labels"][ROLE])
    own = {**(role.get("metadata") or {}), "name": metadata["name"], "namespace": metadata["namespace"]}
    return {
        "apiVersion": GROUPS[0],
        "kind": "LeaderWorkerSet",
        "metadata": own,
        "spec": {**role["spec"], "replicas": 1},
    }


async def members(api: client.Client, scaler: Mapping[str, Any]) -> frozenset[str]:
    """Return the LeaderWorkerSets of a role, of all revisions.

    Raises
    ------
    ApiError
    """
    metadata = scaler["metadata"]
    selector = ",".join(f"{label}={metadata['labels'][label]}" for label in (SET, ROLE))
    groups, _ = await api.list(paths.of(*GROUPS, metadata["namespace"]), labelSelector=selector)
    return frozenset(group["metadata"]["name"] for group in groups)
