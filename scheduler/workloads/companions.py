"""Which pods without claims wait for a gang with devices: launchers, drivers, the head of Ray."""

from collections.abc import Container, Mapping

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import outlines, well_known
from scheduler.workloads.operators import group_rules

KINDS = ("Annotated", well_known.SIGS_POD_GROUP, well_known.MARKED_GROUP)
"""Gangs whose first pod does not tell whether others will have devices. PodGroups of Kubernetes wait by themselves, and
the leader of a LeaderWorkerSet may have to run before its workers are made.
"""


def waits(
    pod: pods.Pod, jobsets: Mapping[tuple[str, str], JsonObject], claimed: Container[str], objects: outlines.Objects
) -> bool:
    """Return whether a pod without claims is made together with others of its gang that may have some.

    `claimed` are the extended resources that become claims.
    """
    identity = group_rules.gang_of(pod, objects)
    if identity is None or pod.group:
        return False
    if identity.kind != well_known.JOBSET:
        return identity.kind in KINDS
    spec = (jobsets.get((identity.namespace, identity.owner)) or {}).get("spec") or {}
    jobs = spec.get("replicatedJobs") or ()
    in_order = (spec.get("startupPolicy") or {}).get("startupPolicyOrder") == "InOrder"
    staged = in_order or well_known.JOBSET_EXCLUSIVE in pod.annotations or any(job.get("dependsOn") for job in jobs)
    templates = (((job.get("template") or {}).get("spec") or {}).get("template") or {} for job in jobs)
    return not staged and any(_gets_claims(template.get("spec") or {}, claimed) for template in templates)


def _gets_claims(spec: JsonObject, claimed: Container[str]) -> bool:
    """Return whether the pods of a template have claims once the webhook has seen them."""
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    amounts = (
        (each.get("resources") or {}).get(field) or () for each in containers for field in ("limits", "requests")
    )
    return bool(spec.get("resourceClaims")) or any(name in claimed for names in amounts for name in names)
