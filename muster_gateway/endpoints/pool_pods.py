"""Follows the pods of each pool from their binding until shortly after their end, for the bills and the audit log.

Only ready pods get requests. But a pod holds its GPUs while it loads its model, crashes or terminates, and Envoy reports a
request after it has ended, when its pod may be gone and another pod may have the address.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from muster_gateway.endpoints import pool_views
from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonObject

REMEMBER_S = 600.0
"""How long a pod stays listed after its end, for late reports and for the GPU time that is not charged yet."""


class Pod(msgspec.Struct, frozen=True, omit_defaults=True):
    """A `pool_views.Member` that holds its GPUs, or did so recently. Times are seconds since 1970.

    Attributes
    ----------
    since : float
        When it was bound to its node; 0 if the pod does not say.
    until : float
        When it ended; 0 if it has not.
    addressed : float
        The earliest time at which it can have had its address.
    """

    pool: str
    server: pool_views.Endpoint
    addresses: tuple[str, ...] = ()
    gpu_milli: int = 0
    leader: str = ""
    since: float = 0.0
    until: float = 0.0
    addressed: float = 0.0


@dataclass(slots=True, eq=False)
class History:
    """Remembers what the API objects no longer say about the pods of pools."""

    _pods: dict[str, Pod] = field(default_factory=dict)

    def view(self, objects: pool_views.ClusterObjects, deleted: Mapping[str, float], now: float) -> dict[str, Any]:
        """Return topic ``endpoints``: `pool_views.view`, and under ``pods`` each `Pod` by its UID.

        Parameters
        ----------
        deleted : mapping of str to float
            When pods were deleted, by UID. For any other pod that has vanished, `now` counts.
        """
        view, members = pool_views.view_and_members(objects)
        items = {item["metadata"].get("uid"): item for item in objects.pods}
        current = {uid: _updated(self._pods.get(uid), member) for uid, member in members.items() if _is_bound(member)}
        pods = {}
        for uid, pod in (self._pods | current).items():
            item = items.get(uid)
            if item is None:
                until = pod.until or deleted.get(uid, now)
            elif has_finished(item):
                # A pod that had finished before it was first seen may have done so long ago.
                until = pod.until or _finished(item) or (now if uid in self._pods else now - REMEMBER_S)
            elif uid in current or pod.pool in view["pools"] or item["metadata"].get("deletionTimestamp"):
                until = 0.0  # without the pool's label or its leader, it still holds GPUs and finishes its requests
            else:
                until = pod.until or now
            if not until or until > now - REMEMBER_S:
                pods[uid] = msgspec.structs.replace(pod, until=until)
        self._pods = pods
        return view | {"pods": msgspec.json.decode(msgspec.json.encode(pods))}


def load(view: Mapping[str, Any]) -> dict[str, Pod]:
    """Return the pods of a published view, by UID. A plain `pool_views.view` has only those with an endpoint."""
    if "pods" in view:
        return msgspec.convert(view["pods"], dict[str, Pod])
    pods: dict[str, Pod] = {}
    for name, pool in view["pools"].items():
        for endpoint in pool["endpoints"]:
            if uid := endpoint.get("uid"):
                pods.setdefault(uid, Pod(name, pool_views.Endpoint(""), gpu_milli=endpoint.get("gpu_milli", 0)))
    return pods


def by_address(pods: Iterable[Pod]) -> dict[str, list[Pod]]:
    """Return the pods that have had each address, in that order."""
    owners: dict[str, list[Pod]] = {}
    for pod in sorted(pods, key=lambda pod: (pod.addressed, not pod.until, pod.until)):
        for address in pod.addresses:
            owners.setdefault(address, []).append(pod)
    return owners


def has_finished(item: JsonObject) -> bool:
    """Return whether a pod's containers have stopped for good, so that its GPUs are free."""
    return (item.get("status") or {}).get("phase") in ("Succeeded", "Failed")


def _is_bound(member: pool_views.Member) -> bool:
    return bool(member.server.node) or pool_views.is_ready(member.pod)


def _updated(before: Pod | None, member: pool_views.Member) -> Pod:
    """Return a member as a `Pod`. A terminating pod loses its address and claims, so those of `before` stay."""
    conditions = (member.pod.get("status") or {}).get("conditions") or ()
    times = {each.get("type"): each.get("lastTransitionTime") for each in conditions if each.get("status") == "True"}
    since = _seconds(times.get("PodScheduled") or member.pod["metadata"].get("creationTimestamp"))
    addressed = _seconds(times.get("PodReadyToStartContainers")) or since
    pod = Pod(member.pool, member.server, member.addresses, member.gpu_milli, member.leader, since, 0.0, addressed)
    if before is None:
        return pod
    pod = msgspec.structs.replace(pod, leader=pod.leader or before.leader, until=before.until)
    if before.addresses and (not pod.addresses or pod.addresses == before.addresses):
        pod = msgspec.structs.replace(pod, addresses=before.addresses, addressed=before.addressed)
    if before.gpu_milli and not pod.gpu_milli:
        pod = msgspec.structs.replace(pod, server=before.server, gpu_milli=before.gpu_milli)
    return pod


def _finished(item: JsonObject) -> float:
    """Return when the last container of a pod stopped, or 0 if the pod does not say."""
    states = (each.get("state") or {} for each in item["status"].get("containerStatuses") or ())
    return max((_seconds((state.get("terminated") or {}).get("finishedAt")) for state in states), default=0.0)


def _seconds(time: object) -> float:
    """Return a timestamp of the API in seconds since 1970, or 0 if it is none. YAML may have parsed it already."""
    try:
        return max(0.0, timestamps.seconds(str(time)))
    except ValueError:
        return 0.0
