"""From API objects to the endpoints of each InferencePool, with what is known of their devices.

References
----------
Gateway API Inference Extension: which pods count, and their active ports. An endpoint picker knows the same endpoints.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from muster_gateway.endpoints import device_views
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, devices, names, plugin_resources

ACTIVE_PORTS = ("llm-d.ai/active-ports", "inference.networking.k8s.io/active-ports")
"""Annotations of pods that name the ports in use; the first that is there counts."""

GROUP, NUMBER = "leaderworkerset.sigs.k8s.io/group-key", "leaderworkerset.sigs.k8s.io/worker-index"
"""Labels of pods that serve together; the first of them answers for all."""

UNREADABLE = (AttributeError, KeyError, TypeError, ValueError)
"""The exceptions that a field of the wrong type causes."""

MAX_MILLI = 2**31
"""A pod may request any number of GPUs, but the integers of a published view are limited."""


class Endpoint(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where a model server answers. A server of several pods has the claims and devices of all of them.

    Attributes
    ----------
    address : str
        ``10.0.0.7:8000`` or ``[fd00::7]:8000``.
    pod, uid : str
        Namespace and name, and the UID.
    decision : str
        Id of the decision that placed the pod.
    traceparent : str
        Of the plan by which it was placed.
    devices : tuple of str
        ``driver/pool/device``.
    gpus : tuple of str
        UUIDs of the physical GPUs.
    gpu_milli : int
        Thousandths of GPUs that the server has, partitions and shares included.
    fault : str
        The worst effect of the taints on its devices: ``NoExecute``, ``NoSchedule`` or "".
    workers : dict of str to str
        The other pods of a server with several, each with the ID of the decision that placed it.
    """

    address: str
    pod: str = ""
    uid: str = ""
    decision: str = ""
    tenant: str = ""
    node: str = ""
    claims: tuple[str, ...] = ()
    devices: tuple[str, ...] = ()
    gpus: tuple[str, ...] = ()
    gpu_milli: int = 0
    fault: str = ""
    traceparent: str = ""
    workers: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class ClusterObjects:
    """The API objects from which endpoints are computed. A kind that cannot be read is empty."""

    pools: Sequence[JsonObject] = ()
    pods: Sequence[JsonObject] = ()
    claims: Sequence[JsonObject] = ()
    slices: Sequence[JsonObject] = ()
    taint_rules: Sequence[JsonObject] = ()


@dataclass(frozen=True, slots=True)
class Member:
    """A pod of a pool in any state, or a pod that works for one in the same model server.

    Attributes
    ----------
    server : Endpoint
        What all of its endpoints have in common.
    gpu_milli : int
        Of this pod alone.
    leader : str
        UID of the first pod of its model server, unless it is that pod.
    """

    pod: JsonObject
    pool: str
    server: Endpoint
    addresses: tuple[str, ...]
    gpu_milli: int
    leader: str = ""


@dataclass(slots=True, eq=False)
class _Cluster:
    """The objects, by what leads to them; pods by namespace and one label, since there are many."""

    devices: device_views.Devices
    pods: dict[tuple[str, str, str], list[JsonObject]] = field(default_factory=dict)
    workers: dict[tuple[str, str], list[JsonObject]] = field(default_factory=dict)
    claims: dict[str, JsonObject] = field(default_factory=dict)
    reserved: dict[str, list[str]] = field(default_factory=dict)
    facts: dict[str, Endpoint] = field(default_factory=dict)


def view(objects: ClusterObjects) -> dict[str, Any]:
    """Return what is published as topic ``endpoints``: by namespace and name of each pool its selector, and its
    endpoints, sorted.
    """
    return view_and_members(objects)[0]


def view_and_members(objects: ClusterObjects) -> tuple[dict[str, Any], dict[str, Member]]:
    """Return `view`, and the members of all pools by UID. A pod that several pools select counts for the first."""
    cluster = _indexed(objects)
    pools = {_key(pool): pool for pool in sorted(objects.pools, key=_is_present)}
    listed: dict[str, dict[str, Any]] = {
        name: {
            "selector": dict(_selector(pool)),
            "endpoints": sorted(_endpoints(cluster, pool), key=lambda endpoint: endpoint.address),
        }
        for name, pool in pools.items()
    }
    members: dict[str, Member] = {}
    for member in (member for pool in pools.values() for member in _members(cluster, pool)):
        first = members.setdefault(member.server.uid, member)
        if first is not member:
            counted = member if member.leader else first
            addresses = tuple(dict.fromkeys((*first.addresses, *member.addresses)))
            members[member.server.uid] = replace(counted, pool=first.pool, addresses=addresses)
    members.pop("", None)
    return msgspec.json.decode(msgspec.json.encode({"pools": listed})), members


def check(kind: str, item: JsonObject) -> None:
    """Raise one of `UNREADABLE` if an object would make `view` fail. `kind` is a field of `ClusterObjects`."""
    if kind == "pools":
        msgspec.convert((_selector(item), _ports(item)), tuple[dict[str, str], list[int | None]])
    if kind == "pods":
        is_ready(item)  # Without a pool, the view does not read the status.
    view(ClusterObjects(**{kind: [item]}))


def _indexed(objects: ClusterObjects) -> _Cluster:
    cluster = _Cluster(device_views.read(objects.slices, objects.taint_rules))
    first_labels = {next(iter(_selector(pool)), "") for pool in objects.pools}
    for pod in objects.pods:
        labels = pod["metadata"].get("labels") or {}
        for label in first_labels & labels.keys():
            cluster.pods.setdefault((_namespace(pod), label, labels[label]), []).append(pod)
        if GROUP in labels and labels.get(NUMBER) != "0":
            cluster.workers.setdefault((_namespace(pod), labels[GROUP]), []).append(pod)
    for claim in objects.claims:
        cluster.claims[_key(claim)] = claim
        for user in (claim.get("status") or {}).get("reservedFor") or ():
            cluster.reserved.setdefault(str(user.get("uid")), []).append(_key(claim))
    return cluster


def is_ready(pod: JsonObject) -> bool:
    """Return whether an endpoint picker would choose a pod; its phase does not count."""
    status = pod.get("status") or {}
    conditions = {condition.get("type"): condition.get("status") for condition in status.get("conditions") or ()}
    return not pod["metadata"].get("deletionTimestamp") and conditions.get("Ready") == "True" and bool(_ip(pod))


def _is_present(pool: JsonObject) -> bool:
    """Return whether a pool is of the present API group; it takes the place of a former one of the same name."""
    return "x-k8s.io" not in str(pool.get("apiVersion", ""))


def _key(item: JsonObject) -> str:
    return f"{_namespace(item)}/{item['metadata']['name']}"


def _namespace(item: JsonObject) -> str:
    return item["metadata"].get("namespace") or "default"


def _selector(pool: JsonObject) -> Mapping[str, str]:
    """Return the labels that a pool's pods have; the former API has them one level higher."""
    selector = (pool.get("spec") or {}).get("selector") or {}
    return selector["matchLabels"] if isinstance(selector.get("matchLabels"), Mapping) else selector


def _ip(pod: JsonObject) -> str:
    return (pod.get("status") or {}).get("podIP") or ""


def _node(pod: JsonObject) -> str:
    return (pod.get("spec") or {}).get("nodeName") or ""


def _ports(pool: JsonObject) -> list[int | None]:
    spec = pool.get("spec") or {}
    return [port.get("number") for port in spec.get("targetPorts") or ()] or [spec.get("targetPortNumber")]


def _selected(cluster: _Cluster, pool: JsonObject) -> Iterator[tuple[JsonObject, Endpoint]]:
    """Yield the pods that a pool selects, each with its `_facts`."""
    wanted = _selector(pool)
    if not wanted:  # the API asks for one; an empty selector would take every pod of the namespace
        return
    for pod in cluster.pods.get((_namespace(pool), *next(iter(wanted.items()))), ()):
        labels = pod["metadata"].get("labels") or {}
        if all(labels.get(key) == value for key, value in wanted.items()):
            facts = cluster.facts.get(_key(pod))
            if facts is None:
                facts = cluster.facts[_key(pod)] = _facts(cluster, pod)
            yield pod, facts


def _endpoints(cluster: _Cluster, pool: JsonObject) -> Iterator[Endpoint]:
    for pod, facts in _selected(cluster, pool):
        for port in _active(pod, _ports(pool)) if is_ready(pod) else ():
            yield msgspec.structs.replace(facts, address=f"{facts.address}:{port}")


def _members(cluster: _Cluster, pool: JsonObject) -> Iterator[Member]:
    for pod, facts in _selected(cluster, pool):
        addresses = tuple(f"{facts.address}:{port}" for port in _ports(pool) if port and facts.address)
        workers = _workers(cluster, pod)
        own = _facts(cluster, pod, with_workers=False) if workers else facts
        yield Member(pod, _key(pool), facts, addresses, own.gpu_milli)
        counted = set(own.devices)  # the pods of a server may share a claim
        for worker in workers:
            own = _facts(cluster, worker)
            is_shared = bool(own.gpus) and counted.issuperset(own.devices)
            counted.update(own.devices)
            yield Member(worker, _key(pool), own, (), 0 if is_shared else own.gpu_milli, facts.uid)


def _workers(cluster: _Cluster, pod: JsonObject) -> list[JsonObject]:
    """Return the other pods of the model server that a pod leads."""
    labels = pod["metadata"].get("labels") or {}
    return cluster.workers.get((_namespace(pod), labels.get(GROUP, "")), []) if labels.get(NUMBER) == "0" else []


def _active(pod: JsonObject, ports: Iterable[int | None]) -> Iterator[int]:
    annotations = pod["metadata"].get("annotations") or {}
    text = next((annotations[key] for key in ACTIVE_PORTS if key in annotations), None)
    named = None if text is None else {part.strip() for part in text.split(",")}
    for port in dict.fromkeys(ports):
        if port is not None and (named is None or str(port) in named):
            yield port


def _facts(cluster: _Cluster, pod: JsonObject, with_workers: bool = True) -> Endpoint:
    """Return what all endpoints of a pod have in common; the address lacks its port."""
    metadata, address, node = pod["metadata"], _ip(pod), _node(pod)
    labels = metadata.get("labels") or {}
    workers = _workers(cluster, pod) if with_workers else []
    annotations = metadata.get("annotations") or {}
    own = dict.fromkeys(key for member in (pod, *workers) for key in _claims(cluster, member) if key in cluster.claims)
    used = {_device(result): result for key in own for result in _results(cluster.claims[key])}
    known = [cluster.devices.of(device) for device in used]
    taints = [
        cluster.devices.fault(device, device_views.tolerations(result.get("tolerations") or ()))
        for device, result in used.items()
    ]
    effects = [taint[2] for taint in taints if taint is not None]
    return Endpoint(
        f"[{address}]" if ":" in address else address,
        pod=_key(pod),
        uid=metadata.get("uid") or "",
        decision=annotations.get(names.DECISION, ""),
        traceparent=annotations.get(names.TRACEPARENT, ""),
        tenant=labels.get(names.TENANT, ""),
        node=node,
        claims=tuple(own),
        devices=tuple("/".join(device) for device in used),
        gpus=tuple(dict.fromkeys(device.gpu for device in known if device.gpu)),
        gpu_milli=sum(_milli(result, device) for result, device in zip(used.values(), known, strict=True))
        or sum(map(_plugin_milli, (pod, *workers))),
        fault=max(effects, key=device_views.FAULTY.index, default=""),
        workers={_key(each): (each["metadata"].get("annotations") or {}).get(names.DECISION, "") for each in workers},
    )


def _claims(cluster: _Cluster, pod: JsonObject) -> dict[str, None]:
    """Return the claims of a pod: those that it names, those made for it, and those reserved for it."""
    namespace = _namespace(pod)
    status = pod.get("status") or {}
    listed = [item.get("resourceClaimName") for item in (pod.get("spec") or {}).get("resourceClaims") or ()]
    listed += [item.get("resourceClaimName") for item in status.get("resourceClaimStatuses") or ()]
    listed.append((status.get("extendedResourceClaimStatus") or {}).get("resourceClaimName"))
    reserved = cluster.reserved.get(str(pod["metadata"].get("uid")), ())
    return dict.fromkeys([*(f"{namespace}/{name}" for name in listed if name), *reserved])


def _results(claim: JsonObject) -> Iterator[JsonObject]:
    """Yield the allocated devices of a claim, but for those that it only watches over."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    for result in (allocation.get("devices") or {}).get("results") or ():
        if not result.get("adminAccess"):
            yield result


def _device(result: JsonObject) -> device_views.DeviceId:
    return result["driver"], result["pool"], result["device"]


def _milli(result: JsonObject, device: device_views.Device) -> int:
    """Return thousandths of a GPU: what a share has taken, or else the whole device."""
    taken = {key.rpartition("/")[2]: value for key, value in (result.get("consumedCapacity") or {}).items()}
    return int(taken[claims.MILLI]) if str(taken.get(claims.MILLI, "")).isdigit() else device.gpu_milli


def _plugin_milli(pod: JsonObject) -> int:
    """Return thousandths of GPUs that a pod has from a device plugin; a MIG partition counts by its compute slices."""
    milli = 0
    for container in (pod.get("spec") or {}).get("containers") or ():
        for name, count in ((container.get("resources") or {}).get("limits") or {}).items():
            slices = name.removeprefix(plugin_resources.MIG)[:1]  # of 3g.40gb
            if name in plugin_resources.WHOLE_DEVICE_RESOURCES and str(count).isdigit():
                milli += devices.WHOLE_GPU_MILLI * int(count)
            elif name.startswith(plugin_resources.MIG) and slices.isdigit() and str(count).isdigit():
                milli += devices.WHOLE_GPU_MILLI * int(count) * int(slices) // device_views.MOST_SLICES
    return min(milli, MAX_MILLI)
