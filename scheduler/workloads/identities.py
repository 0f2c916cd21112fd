"""Which gang a pod belongs to, and which gang a Kueue Workload stands for. The operators are asked in their order."""

import re
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import gang_names, interfaces, observed_gangs, operators, outlines, well_known

STANDALONE = "Pod"
"""The kind of a pod that is in no gang, as the pods of Deployments and StatefulSets are."""

ANNOTATED = "Annotated"
"""The kind of a gang that its pods name in Muster's own annotation."""

PREBUILT = "Workload"
"""The kind of a gang without pods that has the devices of a prebuilt Workload until the job is known."""

_COPIED = re.compile(r"(?P<kind>[a-z]+)-(?P<name>.+?)(-[0-9a-f]{5})?", re.ASCII)


def of(pod: pods.Pod) -> observed_gangs.Identity | None:
    """Return the identity of a pod's gang, from the pod alone.

    None while the pod is being created and that is not known: the API server has still to name a standalone pod, or an
    operator's webhook to label it.
    """
    return _identified(pod)[1]


def gang_of(pod: pods.Pod, objects: outlines.Objects) -> observed_gangs.Identity | None:
    """Return the same with regard to the groups above the pod, as far as these are known."""
    operator, identity = _identified(pod)
    if operator.is_part(pod, objects) or not operator.is_readable(objects):
        operator, identity = _identified(replace(pod, owner=pods.Owner()))
    for other in operators.registry().gangs.values():
        if adopted := other.adopt(operator, pod, objects):
            return adopted
    return identity


def _identified(pod: pods.Pod) -> tuple[interfaces.GangOperator, observed_gangs.Identity | None]:
    by_kind = operators.registry().gangs
    for operator in (by_kind[STANDALONE],) if is_cleanup(pod) else by_kind.values():
        if owner := operator.owner_name(pod):
            identity = operator.identify(pod, owner)
            return by_kind[identity.kind] if identity else operator, identity
    return by_kind[STANDALONE], None


def is_cleanup(pod: pods.Pod) -> bool:
    """Return whether a pod cleans up after a workload whose other pods are gone."""
    return any(operator.is_cleanup(pod) for operator in operators.registry().with_cleanups)


def of_workload(item: JsonObject) -> observed_gangs.Identity | None:
    """Return the identity that the pods of a Kueue Workload have or will have; None if they are placed one by one."""
    owner = owner_of_workload(item["metadata"])
    return next(
        filter(None, (each.identify_workload(item, owner) for each in operators.registry().gangs.values())), None
    )


def owner_of_workload(metadata: JsonObject) -> pods.Owner:
    """Return the object that a Workload stands for. The owner of MultiKueue's copy has no UID until it has come too."""
    known = operators.registry()
    for operator in known.gangs.values():
        if owner := operator.workload_owner(metadata):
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
    """Return the `UnwatchedJob.late_pod_set` of a kind of owner, None if it has none."""
    job = operators.registry().unwatched_jobs.get(kind)
    return (job.late_pod_set or None) if job else None


def late_set(shared_name: str) -> str:
    """Return the late pod set of a gang to which `of_workload` has given its name; "" for none."""
    jobs = operators.registry().unwatched_jobs.items()
    return next((job.late_pod_set for kind, job in jobs if shared_name.startswith(f"{kind.lower()}-")), "")


def written_name(pod: pods.Pod) -> str:
    """Return the name that a pod or template gives its gang; "" for none."""
    return pod.annotations.get(names.GANG_NAME) or pod.labels.get(names.GANG_NAME) or ""


def kueue_group_of(pod: pods.Pod) -> str:
    """Return the name of the pod group in which Kueue counts a pod, whatever its gang is; "" for none."""
    return pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP) or ""


def standalone(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a standalone pod."""
    return operators.registry().gangs[STANDALONE].identity(namespace, name)


def staged(identity: observed_gangs.Identity, stage: str) -> observed_gangs.Identity:
    """Return the identity of a later stage of a gang. The names of owners with stages have no dot, so it is unique."""
    return replace(identity, name=gang_names.fitting(f"{identity.name}.{stage}"))


def base(identity: observed_gangs.Identity) -> observed_gangs.Identity:
    """Return the identity of a gang's first stage, which is what `of` returns for the pods of every stage."""
    operator = operators.registry().gangs.get(identity.kind)
    return operator.first_stage(identity) if operator else identity


def parents(identity: observed_gangs.Identity) -> tuple[str, ...]:
    """Return `Gang.parents`: the keys of the stages that may have the leaders of a later one, the nearest first."""
    first = base(identity)
    return () if first == identity else tuple(filter(None, dict.fromkeys((identity.key.rpartition(".")[0], first.key))))
