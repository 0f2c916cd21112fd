"""Which pods without claims wait for a gang with devices: launchers, drivers, the head of Ray."""

from collections.abc import Container, Mapping

from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.gangs import marks, outlines
from scheduler.kube.gangs.owners import group_rules
from scheduler.kube.objects import pods

KINDS = ("Annotated", marks.SIGS_POD_GROUP, marks.MARKED_GROUP)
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
    if identity.kind != marks.JOBSET:
        return identity.kind in KINDS
    spec = (jobsets.get((identity.namespace, identity.owner)) or {}).get("spec") or {}
    jobs = spec.get("replicatedJobs") or ()
    in_order = (spec.get("startupPolicy") or {}).get("startupPolicyOrder") == "InOrder"
    staged = in_order or marks.JOBSET_EXCLUSIVE in pod.annotations or any(job.get("dependsOn") for job in jobs)
    templates = (((job.get("template") or {}).get("spec") or {}).get("template") or {} for job in jobs)
    return not staged and any(_gets_claims(template.get("spec") or {}, claimed) for template in templates)


def _gets_claims(spec: JsonObject, claimed: Container[str]) -> bool:
    """Return whether the pods of a template have claims once the webhook has seen them."""
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    amounts = (
        (each.get("resources") or {}).get(field) or () for each in containers for field in ("limits", "requests")
    )
    return bool(spec.get("resourceClaims")) or any(name in claimed for names in amounts for name in names)
