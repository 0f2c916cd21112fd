"""Reads a workload that an autoscaler scales, and builds the pods of one more replica."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import orjson

from muster_gateway.scaling import disaggregated_roles, priority_classes, sandbox_pools
from scheduler.common import bad_input
from scheduler.common.apiserver import client, paths
from scheduler.core.model import names

KINDS = {
    "Deployment": ("apps/v1", "deployments"),
    "StatefulSet": ("apps/v1", "statefulsets"),
    "LeaderWorkerSet": ("leaderworkerset.x-k8s.io/v1", "leaderworkersets"),
    disaggregated_roles.KIND: disaggregated_roles.SCALERS,
    sandbox_pools.KIND: sandbox_pools.POOLS,
}


@dataclass(frozen=True, slots=True)
class Reference:
    """The kind, namespace and name of a scaled workload."""

    namespace: str
    kind: str
    name: str

    @classmethod
    def read(cls, namespace: str, words: Mapping[str, str]) -> Reference:
        """Read the trigger's metadata: `workload`, as ``Deployment/NAME``.

        Raises
        ------
        BadInput
        """
        kind, _, name = words.get("workload", "").partition("/")
        if kind not in KINDS or not re.fullmatch(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?", name):
            known = ", ".join(KINDS)
            raise bad_input.BadInput(
                "names no workload",
                field="workload",
                value=words.get("workload", ""),
                remedy=f"write KIND/NAME: {known}",
            )
        return cls(namespace, kind, name)

    @property
    def path(self) -> str:
        """Return its path at the API server."""
        version, plural = KINDS[self.kind]
        return paths.of(version, plural, self.namespace, self.name)


@dataclass(frozen=True, slots=True)
class Workload:
    """A workload as it is now.

    Attributes
    ----------
    replica : bytes
        Manifest of one more replica.
    wanted : int or None
        Replicas that its load calls for, None where it does not say.
    members : frozenset of str or None
        The LeaderWorkerSets that have the replicas of a DisaggregatedSet's role, or None if the workload is a service.
    """

    replica: bytes
    wanted: int | None
    members: frozenset[str] | None = None


async def read(api: client.Client, asked: Reference) -> Workload:
    """Read a workload.

    Raises
    ------
    ApiError, BadInput
    """
    item = await api.get(asked.path)
    notes = item["metadata"].get("annotations") or {}
    text = notes.get(names.WANTED_REPLICAS)
    if text is not None and not re.fullmatch("[0-9]{1,6}", text):
        raise bad_input.BadInput(
            "is no number of replicas",
            file=f"{asked.kind} {asked.name}",
            field=names.WANTED_REPLICAS,
            value=text,
            remedy="write 0 or more",
        )
    wanted = None if text is None else int(text)
    members = None
    if asked.kind == sandbox_pools.KIND:
        replica = await sandbox_pools.replica(api, item)
    elif asked.kind == disaggregated_roles.KIND:
        replica, members = await disaggregated_roles.replica(api, item), await disaggregated_roles.members(api, item)
    else:
        replica = _replica(asked, item)
    if replica["kind"] == "Pod":  # Without an owner, it would count as a job.
        owner = {"apiVersion": KINDS[asked.kind][0], "kind": asked.kind, "name": asked.name, "uid": "what-if"}
        replica["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    await priority_classes.apply(api, replica)
    return Workload(orjson.dumps(replica), wanted, members)


def _replica(asked: Reference, item: Mapping[str, Any]) -> dict[str, Any]:
    """Return one replica as an object of its own."""
    metadata = {"name": asked.name, "namespace": asked.namespace}
    if asked.kind == "LeaderWorkerSet":
        notes = {
            "annotations": item["metadata"].get("annotations") or {},
            "labels": item["metadata"].get("labels") or {},
        }
        body = {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": metadata | notes}
        return body | {"spec": item["spec"] | {"replicas": 1}}
    template = item["spec"]["template"]
    given = template.get("metadata") or {}
    notes = {name: given.get(name) or {} for name in ("labels", "annotations")}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata | notes, "spec": template["spec"]}
