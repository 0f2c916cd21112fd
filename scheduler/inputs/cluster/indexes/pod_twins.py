"""A fast path for decoding bound pods that need nothing from Muster.

Replicas of a workload ("twins") differ in little but name and node, so their common fields are decoded once and cached.
"""

import functools
import re
from collections.abc import Callable, Mapping
from dataclasses import fields
from typing import Any

import msgspec

from scheduler.inputs.objects import pod_resources, pods

type Read = Callable[[dict[str, Any]], pods.Pod]

TOKEN = re.compile(rb'kube-api-access-[a-z0-9]{5}(?=","(?:projected":\{|readOnly":true))')
"""Matches the random name of the service account token volume and its mounts. The lookahead excludes label values."""

SPEC_BYTES = 32 << 10
"""The size of the largest pod spec that is cached."""

OWN = ("name", "uid", "version", "annotations", "node", "created", "started")
"""The `Pod` fields that differ between replicas."""

SINGULAR = (b'"ephemeral":', b'"persistentVolumeClaim":', b'"hostname":', b'"matchFields":')
"""Spec keys that make a pod unique: it has its own volumes, or belongs to a StatefulSet, Indexed Job or DaemonSet."""

_SHARED = tuple((each.name, each.default) for each in fields(pods.Pod) if each.name not in OWN)


class _Metadata(msgspec.Struct, rename="camel", gc=False):
    name: str
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    creation_timestamp: str = ""
    deletion_timestamp: str = ""
    labels: msgspec.Raw = msgspec.Raw(b"{}")
    annotations: dict[str, str] = {}
    owner_references: msgspec.Raw = msgspec.Raw(b"[]")
    finalizers: msgspec.Raw = msgspec.Raw(b"[]")


class _Condition(msgspec.Struct, omit_defaults=True, gc=False):
    type: str
    status: str
    reason: str = ""
    message: str = ""


class _Container(msgspec.Struct, rename="camel", omit_defaults=True, gc=False):
    name: str
    resources: msgspec.Raw = msgspec.Raw()
    allocated_resources: msgspec.Raw = msgspec.Raw()


class _Status(msgspec.Struct, rename="camel", omit_defaults=True, gc=False):
    """The status fields that `pods.read` uses for a bound, unfinished pod without claims. IPs and most times are omitted."""

    phase: str = ""
    start_time: str = ""
    conditions: tuple[_Condition, ...] = ()
    container_statuses: tuple[_Container, ...] = ()
    init_container_statuses: tuple[_Container, ...] = ()
    resources: msgspec.Raw = msgspec.Raw()
    allocated_resources: msgspec.Raw = msgspec.Raw()
    resource_claim_statuses: msgspec.Raw = msgspec.Raw()
    extended_resource_claim_status: msgspec.Raw = msgspec.Raw()
    node_allocatable_resource_claim_statuses: msgspec.Raw = msgspec.Raw()
    extra_node_allocatable_resources: msgspec.Raw = msgspec.Raw()


class _Object(msgspec.Struct, gc=False):
    metadata: _Metadata
    spec: msgspec.Raw
    status: _Status


class _Event(msgspec.Struct, gc=False):
    object: _Object


_decode = msgspec.json.Decoder(_Event).decode


def read(line: bytes, skimmed: Mapping[str, Any], whole: Read) -> pods.Pod | None:
    """Decode the pod in a raw watch event by reusing the cached fields of an identical replica.

    The result equals that of the full decoder `whole`. Return None if the pod does not qualify for this fast path.

    Parameters
    ----------
    skimmed : pods.Skimmed
        The partially decoded pod from the same event.
    """
    node = (skimmed.get("spec") or {}).get("nodeName")
    if not (node and pods.can_wait(skimmed)):
        return None
    try:
        item = _decode(line).object
    except msgspec.DecodeError:
        return None
    metadata, status, spec = item.metadata, item.status, bytes(item.spec)
    if metadata.deletion_timestamp or status.phase in pods.FINISHED or len(spec) > SPEC_BYTES:
        return None
    before, *after = TOKEN.sub(b"token", spec).split(b'"nodeName":"%s"' % node.encode())
    if len(after) != 1:  # a selector contains the same text
        return None
    spec = b'%s"nodeName":"any"%s' % (before, after[0])
    started, status.start_time = status.start_time, ""
    trimmed = msgspec.json.encode(
        (metadata.namespace, metadata.labels, metadata.owner_references, metadata.finalizers, status)
    )
    if (shared := _shared(trimmed, spec, whole)) is None:
        return None
    return pods.Pod(
        name=metadata.name,
        uid=metadata.uid,
        version=metadata.resource_version,
        annotations=metadata.annotations,
        node=node,
        created=metadata.creation_timestamp,
        started=started,
        **shared,
    )


@functools.lru_cache(maxsize=pod_resources.KNOWN)
def _shared(trimmed: bytes, spec: bytes, whole: Read) -> Mapping[str, Any] | None:
    """Decode and cache the non-default `Pod` fields that replicas have in common. Return None if the spec is pod-specific."""
    if any(key in spec for key in SINGULAR):
        return None
    namespace, labels, owners, finalizers, status = msgspec.json.decode(trimmed)
    metadata = {
        "namespace": namespace,
        "name": "",
        "labels": labels,
        "ownerReferences": owners,
        "finalizers": finalizers,
    }
    pod = whole({"metadata": metadata, "spec": msgspec.json.decode(spec), "status": status})
    return {name: value for name, default in _SHARED if (value := getattr(pod, name)) != default}
