"""Background pods: running pods of DaemonSets and Deployments that have no devices, no disks and no gang.

Most pods are of this kind. They matter only for capacity and as targets of affinity, so they are parsed partially and
left out of the gang index. That halves the time to read a large cluster.
"""

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.objects import pod_resources, pods, volumes
from scheduler.inputs.workloads import operators, well_known

OWNERS = ("DaemonSet", "ReplicaSet")
GROUPING = (names.GANG_NAME, well_known.KUEUE_GROUP)
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def read(item: JsonObject) -> pods.Pod | None:
    """Parse only the relevant fields of a background pod, or return None if the pod needs full parsing.

    A background pod is a bound DaemonSet or ReplicaSet pod without devices, disks, a gang or required anti-affinity.
    """
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    if not spec.get("nodeName") or spec.get("resourceClaims") or spec.get("schedulingGroup"):
        return None
    owner, labels = pods.controller(metadata), metadata.get("labels") or {}
    keys = {*labels, *(metadata.get("annotations") or ())}
    if owner.kind not in OWNERS or not (
        keys.isdisjoint(GROUPING) and keys.isdisjoint(operators.registry().grouping_keys)
    ):
        return None
    repels = ((spec.get("affinity") or {}).get("podAntiAffinity") or {}).get(REQUIRED)
    if repels or pod_resources.volumes(metadata["name"], spec) or volumes.inline_disks(spec):
        return None
    needed = pod_resources.read(spec, status)
    if needed.extended:
        return None
    return pods.Pod(
        *(metadata.get("namespace", ""), metadata["name"], metadata["uid"], "", labels, {}, owner),
        node=spec["nodeName"],
        phase=status.get("phase") or "Pending",
        deleting="deletionTimestamp" in metadata,
        created=metadata.get("creationTimestamp") or "",
        cpu_milli=needed.cpu_milli,
        memory_mib=needed.memory_mib,
        resources=needed.others,
    )
