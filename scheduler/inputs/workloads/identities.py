"""Maps pods and Kueue Workloads to gang identities, by trying each operator in registry order."""

import re
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_names, gang_specs, interfaces, observed_gangs, operators, well_known

STANDALONE = "Pod"
"""The gang kind of a pod that is scheduled on its own, like the pods of Deployments and StatefulSets."""

ANNOTATED = "Annotated"
"""The kind of a gang that is defined by Muster's gang name annotation on its pods."""

PREBUILT = "Workload"
"""The kind of the placeholder gang that holds a prebuilt Workload's devices until its job exists."""

_COPIED = re.compile(r"(?P<kind>[a-z]+)-(?P<name>.+?)(-[0-9a-f]{5})?", re.ASCII)


def of(pod: pods.Pod) -> observed_gangs.Identity | None:
    """Return the identity of a pod's gang, using only the pod itself.

    Return None during pod creation if the API server has not named a standalone pod yet, or an operator's webhook has
    not labelled it.
    """
    return _identified(pod)[1]


def gang_of(pod: pods.Pod, objects: gang_specs.Objects) -> observed_gangs.Identity | None:
    """Return the identity of a pod's gang, taking cached owners and pod groups into account. None if it is undetermined."""
    operator, identity = _identified(pod)
    if operator.is_owner_part_of_larger_gang(pod, objects) or not operator.can_watch_owner_objects(objects):
        operator, identity = _identified(replace(pod, owner=pods.Owner()))
    elif operator.is_pod_independent_of_siblings(pod, objects):
        return standalone(pod.namespace, pod.name) if pod.name else None
    for other in operators.registry().gangs.values():
        if adopted := other.find_adopting_gang(operator, pod, objects):
            return adopted
    return identity


def _identified(pod: pods.Pod) -> tuple[interfaces.GangOperator, observed_gangs.Identity | None]:
    by_kind = operators.registry().gangs
    for operator in (by_kind[STANDALONE],) if is_cleanup(pod) else by_kind.values():
        if owner := operator.owner_name_of_pod(pod):
            identity = operator.gang_identity_of_pod(pod, owner)
            return by_kind[identity.kind] if identity else operator, identity
    return by_kind[STANDALONE], None


def is_cleanup(pod: pods.Pod) -> bool:
    """Return whether a pod cleans up after a workload whose other pods are gone."""
    return any(operator.is_cleanup_pod(pod) for operator in operators.registry().with_cleanups)


def of_workload(item: JsonObject) -> observed_gangs.Identity | None:
    """Return the identity that the pods of a Kueue Workload have or will have; None if they are placed one by one."""
    owner = owner_of_workload(item["metadata"])
    return next(
        filter(
            None, (each.gang_identity_of_kueue_workload(item, owner) for each in operators.registry().gangs.values())
        ),
        None,
    )


def owner_of_workload(metadata: JsonObject) -> pods.Owner:
    """Return the job that a Kueue Workload represents. For a MultiKueue copy, the UID is empty until the job is created."""
    known = operators.registry()
    for operator in known.gangs.values():
        if owner := operator.job_of_kueue_workload(metadata):
            return owner
    if not is_copy(metadata):
        return pods.controller(metadata)
    # Kueue names a Workload after the kind and the name of its owner, with five digits of a hash.
    kinds = (*known.unwatched_jobs, *(kind for each in known.gangs.values() for kind in each.kueue_kinds))
    copied = _COPIED.fullmatch(metadata["name"])
    kind = next((kind for kind in kinds if kind.lower() == copied["kind"]), "") if copied else ""
    return pods.Owner(kind=kind, name=copied["name"]) if copied and kind else pods.Owner()


def is_copy(metadata: JsonObject) -> bool:
    """Return whether MultiKueue has copied a Workload to this cluster without its job, which may never come."""
    return not metadata.get("ownerReferences") and bool((metadata.get("labels") or {}).get(well_known.KUEUE_ORIGIN))


def late_pod_set(kind: str) -> str | None:
    """Return the pod set, such as a launcher, that this kind of job may create only after its other pods, or None."""
    job = operators.registry().unwatched_jobs.get(kind)
    return (job.late_pod_set or None) if job else None


def late_set(shared_name: str) -> str:
    """Return the late-created pod set, such as a launcher, of the job kind encoded in a generated gang name, or ""."""
    jobs = operators.registry().unwatched_jobs.items()
    return next((job.late_pod_set for kind, job in jobs if shared_name.startswith(f"{kind.lower()}-")), "")


def written_name(pod: pods.Pod) -> str:
    """Return the gang name from Muster's annotation or label on a pod or template, or ""."""
    return pod.annotations.get(names.GANG_NAME) or pod.labels.get(names.GANG_NAME) or ""


def kueue_group_of(pod: pods.Pod) -> str:
    """Return the name of a pod's Kueue pod group, which may differ from its gang, or ""."""
    return pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP) or ""


def standalone(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a standalone pod."""
    return operators.registry().gangs[STANDALONE].gang_identity_of_owner(namespace, name)


def is_independent(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> bool:
    """Return whether a gang is one of the independent pods of a job, and so shares the job's retries with others."""
    alone = (member.pod for member in workload.members) if workload.identity.kind == STANDALONE else ()
    return any(each.is_pod_independent_of_siblings(pod, objects) for pod in alone for each in operators.owning(pod))


def staged(identity: observed_gangs.Identity, stage: str) -> observed_gangs.Identity:
    """Return the identity, named ``gang.stage``, of a part of a workload that starts later as a separate gang.

    The name is unique, because the owners of such workloads have no dot in their names.
    """
    return replace(identity, name=gang_names.fitting(f"{identity.name}.{stage}"))


def base(identity: observed_gangs.Identity) -> observed_gangs.Identity:
    """For a workload that starts as several gangs in sequence, return the identity of the first.

    Otherwise return `identity`.
    """
    operator = operators.registry().gangs.get(identity.kind)
    return operator.first_stage_identity(identity) if operator else identity


def parents(identity: observed_gangs.Identity) -> tuple[str, ...]:
    """Return the keys of the same workload's earlier gangs that may contain this gang's leader pods, nearest first."""
    first = base(identity)
    return () if first == identity else tuple(filter(None, dict.fromkeys((identity.key.rpartition(".")[0], first.key))))
