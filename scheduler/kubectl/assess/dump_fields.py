"""Cuts an object down to the fields that an assessment reads, so that a dump can be passed on.

Names, labels, selectors and requests stay. Environment, commands, images, messages, addresses, the parameters of drivers
and other programs' annotations do not.
"""

import functools
import re
from collections.abc import Mapping
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pod_resources, volumes
from scheduler.inputs.workloads import operators
from scheduler.programs.service.offline import listings

type Fields = Mapping[str, "Fields | None"]
"""A nested allowlist of fields. A field mapped to None is filtered by `_without_text` instead."""


def _fields(plain: str, **nested: Fields) -> Fields:
    return {**dict.fromkeys(plain.split()), **nested}


DISKS = dict.fromkeys(
    (*pod_resources.CONTESTED, *(field for field, _ in volumes.MIGRATED.values())),
    _fields("volumeID pdName diskURI iqn pool image readOnly"),
)
SECURITY_CONTEXT = _fields("cgroupOptions", seccompProfile=_fields("type"))
CONTAINER = _fields(
    "hostCgroupNamespace name resources restartPolicy restartPolicyRules",
    securityContext=SECURITY_CONTEXT,
    ports=_fields("containerPort hostPort hostIP protocol"),
    volumeMounts=_fields("name bindMountOptions"),
    volumeDevices=_fields("name"),
)
POD_SPEC = _fields(
    "affinity hostNetwork hostUsers nodeName nodeSelector overhead podNetwork preemptionPolicy priority "
    "priorityClassName resourceClaims resources restartPolicy runtimeClassName schedulerName schedulingGates "
    "schedulingGroup tolerations topologySpreadConstraints",
    containers=CONTAINER,
    initContainers=CONTAINER,
    securityContext=SECURITY_CONTEXT,
    volumes=_fields(
        "name persistentVolumeClaim ephemeral", projected={"sources": {"podCertificate": _fields("keyType")}}, **DISKS
    ),
)
CONTAINER_STATUS = _fields("name resources allocatedResources", state={"terminated": _fields("finishedAt")})
METADATA = _fields("name namespace uid generation creationTimestamp deletionTimestamp finalizers ownerReferences")

BY_STORE: Mapping[str, Fields] = {
    "namespaces": {},
    "nodes": {
        "spec": _fields("unschedulable taints"),
        "status": _fields("allocatable capacity declaredFeatures", conditions=_fields("type status")),
    },
    "pods": {
        "spec": POD_SPEC,
        "status": _fields(
            "phase reason startTime nominatedNodeName resources allocatedResources resourceClaimStatuses "
            "extendedResourceClaimStatus nodeAllocatableResourceClaimStatuses extraNodeAllocatableResources",
            conditions=_fields("type status reason"),
            containerStatuses=CONTAINER_STATUS,
            initContainerStatuses=CONTAINER_STATUS,
        ),
    },
    "volumes": {
        "spec": _fields(
            "accessModes capacity claimRef nodeAffinity storageClassName volumeAttributesClassName volumeMode",
            csi=_fields("driver"),
            **DISKS,
        ),
        "status": _fields("phase"),
    },
    "storageclasses": _fields("provisioner volumeBindingMode allowedTopologies"),
    "statefulsets": {"spec": _fields("replicas ordinals")},
}
"""Allowlists for kinds of which few fields are read. Other kinds only lose the fields in `FREE_TEXT`."""

FREE_TEXT = frozenset(("message", "description", "config", "parameters", "data", "networkData", "env", "envFrom"))

SETTING = re.compile(
    "action|key|kind|mode|name|operator|phase|reason|state|status|topology|type|managedBy"
    "|.*(Name|Mode|Policy|Order|Indexes|State|Status|Jobs|Surge|Unavailable)"
)
"""Matches the string fields of a job that are retained. Others, such as a RayJob's entry point, are dropped."""

DOMAINS = (
    *("muster.dev", "k8s.io", "x-k8s.io", "volcano.sh", "kai.scheduler", "koordinator.sh", "yunikorn.apache.org"),
    *("armadaproject.io", "karpenter.sh", "batch.kubernetes.io", "cluster-autoscaler.kubernetes.io"),
    *("storageclass.kubernetes.io", "volume.kubernetes.io", "volume.beta.kubernetes.io"),
)
"""The domains of retained annotations, in addition to the operators' API groups."""


def trimmed(resource: listings.Resource, item: JsonObject) -> JsonObject:
    """Return a copy of an object with only the fields that an assessment needs, without sensitive content."""
    rest = {key: value for key, value in item.items() if key not in ("apiVersion", "kind", "metadata")}
    is_job = any(resource.store == each.watches[0].store for each in operators.registry().workloads.values())
    body = _only(rest, BY_STORE[resource.store]) if resource.store in BY_STORE else _without_text(rest, is_job)
    return {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": _metadata(item["metadata"]), **body}


def _only(value: Any, fields: Fields | None) -> Any:
    if fields is None:
        return _without_text(value)
    if isinstance(value, list):
        return [_only(each, fields) for each in value]
    if not isinstance(value, dict):
        return None
    return {key: _only(inner, fields[key]) for key, inner in value.items() if key in fields}


def _without_text(value: Any, is_job: bool = False) -> Any:
    """Recursively drop the `FREE_TEXT` fields, and trim pod specs and metadata. `is_job` also drops most strings."""
    if isinstance(value, list):
        return [_without_text(each, is_job) for each in value]
    if not isinstance(value, dict):
        return value
    if "containers" in value and "claimName" not in value and "resourceClaimName" not in value:
        return _only(value, POD_SPEC)
    return {
        key: _metadata(inner) if key == "metadata" and isinstance(inner, dict) else _without_text(inner, is_job)
        for key, inner in value.items()
        if key not in FREE_TEXT and not (is_job and _is_text(inner) and not SETTING.fullmatch(key))
    }


def _is_text(value: Any) -> bool:
    return isinstance(value, str) or (isinstance(value, list) and any(map(_is_text, value)))


def _metadata(metadata: JsonObject) -> JsonObject:
    annotations = {key: value for key, value in (metadata.get("annotations") or {}).items() if _is_read(key)}
    entries = {"labels": metadata.get("labels"), "annotations": annotations}
    return {**_only(metadata, METADATA), **{key: value for key, value in entries.items() if value}}


@functools.lru_cache(maxsize=1024)
def _is_read(annotation: str) -> bool:
    known = operators.registry()
    domains = (*DOMAINS, *(watch.group for watch in known.stores.values() if "." in watch.group))
    if f".{annotation.rpartition('/')[0]}".endswith(tuple(f".{domain}" for domain in domains)):
        return True
    return annotation in known.grouping_keys or any(annotation in each.known_keys for each in known.schedulers)
