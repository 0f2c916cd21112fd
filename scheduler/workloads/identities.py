"""Which gang a pod belongs to, read from the pod alone, and which gang a Kueue Workload is about.

The first that applies counts:

1. ``muster.dev/gang-name``, annotation before label: what the user wrote for Muster.
2. JobSet, by the labels of its pods. One JobSet is one gang, or a chain of them (`recognize` splits it into stages).
3. LeaderWorkerSet, by its labels: one replica is one gang. Kueue marks these pods as a pod group too; the set is closer.
4. A Job that controls the pod. Kubernetes 1.37 makes a PodGroup for each Job; it only adds to what the Job says. A
   PodGroup of scheduling.x-k8s.io with another name than the Job is closer: the Job is a part of it, as the launcher of an
   MPIJob is.
5. ``spec.schedulingGroup``: a PodGroup of Kubernetes itself. Whether it is part of a larger group the pod does not say.
6. The label of a PodGroup of scheduling.x-k8s.io.
7. A plain pod group of Kueue, annotation before label as there. Not for the pods of a StatefulSet that Kueue admits
   before all exist, as it does those that it marks by itself: where the set makes a pod only after the one before is
   ready, a gang of all its pods would wait for ever.
8. A group of another scheduler whose pods say how many it needs (`group_labels`). `group_rules.gang_of` adds
   the groups that only their PodGroups tell of.
9. The pod alone; so are the pods of Deployments and StatefulSets.

Names are made to fit a label value (63 characters) and an object name at once; one that does not fit, or has other
characters, is cut and gets eight digits of its SHA-256, so that two long names stay two.
"""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names
from scheduler.objects import kueue, pods
from scheduler.workloads import observed_gangs, well_known
from scheduler.workloads.operators import group_labels

LENGTH = 63
"""Of a label value."""

TOGETHER = ("PyTorchJob", "TFJob", "MPIJob", "JAXJob", "XGBoostJob", "PaddleJob", "RayCluster", "RayJob")
"""Kinds of owners whose pods are made at once and work only together, which nothing on the pods says.

With Kueue they are a gang all the same: the admission check has their templates name it.
"""

LATE = {"MPIJob": "launcher", "RayJob": "submitter"}
"""The pod set of such an owner whose one pod can't be counted on.

It may be made only when the others are ready. Up to version 0.7, the MPI operator does not pass Kueue's annotations on to it.
"""

PREBUILT = "Workload"
"""The kind of a gang that no pod is of: it has the devices of a prebuilt Workload until the job is known."""

_NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*", re.ASCII)
_OTHER = re.compile(r"[^a-z0-9]+", re.ASCII)
_COPIED = re.compile(r"(?P<kind>[a-z]+)-(?P<name>.+?)(-[0-9a-f]{5})?", re.ASCII)
_COPIED_KINDS = {kind.lower(): kind for kind in ("JobSet", "Job", "TrainJob", *TOGETHER)}
_DIGITS = re.compile(r"[0-9]{1,9}", re.ASCII)


def of(pod: pods.Pod) -> observed_gangs.Identity | None:
    """Return the identity of a pod's gang.

    None while the pod is being made and that is not known: a lone pod that the API server has still to name, and a pod of
    a LeaderWorkerSet that the set's own webhook has not numbered.
    """
    if is_cleanup(pod):
        return lone(pod.namespace, pod.name) if pod.name else None
    for find in (_annotated, _jobset, _lws):
        identity = find(pod)
        if identity is not None:
            return identity
    if well_known.LWS_NAME in pod.labels:
        return None
    for find in (_wider_group, _job, _pod_group, _sigs_group, _kueue_group, _marked_group):
        identity = find(pod)
        if identity is not None:
            return identity
    return lone(pod.namespace, pod.name) if pod.name else None


def is_cleanup(pod: pods.Pod) -> bool:
    """Return whether a pod cleans up after a RayCluster: KubeRay copies it from the head when all other pods are gone."""
    return pod.labels.get(well_known.RAY_NODE) == "redis-cleanup"


def of_workload(item: JsonObject) -> observed_gangs.Identity | None:
    """Return the identity that the pods of a Kueue Workload have, or will have.

    None where its pods are placed one by one (a StatefulSet's, say), and where it does not name the replica of a
    LeaderWorkerSet it stands for. A prebuilt Workload stands for itself until it has its job.
    """
    metadata = item["metadata"]
    namespace, owner = metadata.get("namespace", ""), owner_of_workload(metadata)
    gang_name = _gang_name(item, owner)
    if gang_name:
        return _annotated_as(namespace, gang_name)
    match owner.kind:
        case "JobSet" | "TrainJob":  # which makes a JobSet of its own name, suspended as it is itself
            return jobset(namespace, owner.name)
        case "Job" if "." not in owner.api_version:  # custom kinds have that name too, as in batch.volcano.sh
            return job(namespace, owner.name)
        case "LeaderWorkerSet":
            group = _text(metadata.get("annotations"), well_known.KUEUE_COMPONENT)
            return lws(namespace, owner.name, group) if _DIGITS.fullmatch(group) else None
        case "Pod":
            return lone(namespace, owner.name)
        case "" if kueue.is_unclaimed(metadata):
            return prebuilt(namespace, metadata["name"])
        case "":
            return _of_pod_group(namespace, metadata)
        case kind if kind in TOGETHER and not _grows(metadata):
            return _annotated_as(namespace, f"{kind.lower()}-{owner.name}")
    return None


def late_set(shared_name: str) -> str:
    """Return the late pod set of a gang to which `of_workload` has given its name; "" for none."""
    return next((podset for kind, podset in LATE.items() if shared_name.startswith(f"{kind.lower()}-")), "")


def written_name(pod: pods.Pod) -> str:
    """Return the name that a pod or template gives its gang; "" for none."""
    return pod.annotations.get(names.GANG_NAME) or pod.labels.get(names.GANG_NAME) or ""


def jobset(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a JobSet."""
    return _made(namespace, "jobset", "JobSet", name)


def job(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a Job that no JobSet owns."""
    return _made(namespace, "job", "Job", name)


def lws(namespace: str, name: str, group: str) -> observed_gangs.Identity:
    """Return the identity of one replica of a LeaderWorkerSet; its name leaves room for that of a stage."""
    return observed_gangs.Identity(namespace, _fitting(f"lws-{name}-{group}", LENGTH - 9), "LeaderWorkerSet", name)


def lone(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a pod that stands alone."""
    return _made(namespace, "pod", "Pod", name)


def prebuilt(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a prebuilt Workload that has no job yet."""
    return _made(namespace, "workload", PREBUILT, name)


def composite(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a group of PodGroups."""
    return _made(namespace, "compositepodgroup", well_known.COMPOSITE_POD_GROUP, name)


def marked(namespace: str, name: str) -> observed_gangs.Identity:
    """Return the identity of a group of another scheduler."""
    return _made(namespace, "group", well_known.MARKED_GROUP, name)


def staged(identity: observed_gangs.Identity, stage: str) -> observed_gangs.Identity:
    """Return the identity of a later stage of a gang.

    A dot sets the stage apart: names of JobSets and LeaderWorkerSets have none, so that no other of them has that name.
    """
    return replace(identity, name=_fitting(f"{identity.name}.{stage}"))


def parents(identity: observed_gangs.Identity) -> tuple[str, ...]:
    """Return `Gang.parents`: the keys of the stages that may have the leaders of a later one, the nearest first."""
    first = base(identity)
    return () if first == identity else tuple(filter(None, dict.fromkeys((identity.key.rpartition(".")[0], first.key))))


def base(identity: observed_gangs.Identity) -> observed_gangs.Identity:
    """Return the identity of a gang's first stage, which is what `of` says of the pods of every stage."""
    match identity.kind:
        case "JobSet":
            return jobset(identity.namespace, identity.owner)
        case "LeaderWorkerSet":
            return replace(identity, name=identity.name.partition(".")[0])
    return identity


def _annotated(pod: pods.Pod) -> observed_gangs.Identity | None:
    name = written_name(pod)
    return _annotated_as(pod.namespace, name) if name else None


def _jobset(pod: pods.Pod) -> observed_gangs.Identity | None:
    name = pod.labels.get(well_known.JOBSET_NAME)
    return jobset(pod.namespace, name) if name else None


def _lws(pod: pods.Pod) -> observed_gangs.Identity | None:
    """A leader is called ``<set>-<group>``, so its group is known before the set's webhook has written the label."""
    name = pod.labels.get(well_known.LWS_NAME)
    if not name:
        return None
    group = pod.labels.get(well_known.LWS_GROUP) or pod.name.removeprefix(f"{name}-")
    return lws(pod.namespace, name, group) if _DIGITS.fullmatch(group) else None


def _job(pod: pods.Pod) -> observed_gangs.Identity | None:
    owner = pod.owner
    return job(pod.namespace, owner.name) if (owner.kind, owner.api_version) == BATCH_JOB else None


def _pod_group(pod: pods.Pod) -> observed_gangs.Identity | None:
    return _made(pod.namespace, "podgroup", "PodGroup", pod.group) if pod.group else None


def _sigs_group(pod: pods.Pod) -> observed_gangs.Identity | None:
    name = pod.labels.get(well_known.SIGS_GROUP)
    return _made(pod.namespace, "sigs-podgroup", "SigsPodGroup", name) if name else None


def _wider_group(pod: pods.Pod) -> observed_gangs.Identity | None:
    return _sigs_group(pod) if pod.labels.get(well_known.SIGS_GROUP) != pod.owner.name and _job(pod) else None


def kueue_group_of(pod: pods.Pod) -> str:
    """Return the name of the pod group in which Kueue counts a pod, whatever its gang is; "" for none."""
    return pod.annotations.get(well_known.KUEUE_GROUP) or pod.labels.get(well_known.KUEUE_GROUP) or ""


def _kueue_group(pod: pods.Pod) -> observed_gangs.Identity | None:
    name = kueue_group_of(pod)
    if not name or (pod.owner.kind == "StatefulSet" and not _admitted_whole(pod)):
        return None
    return _made(pod.namespace, "kueue-podgroup", "KueuePodGroup", name)


def _marked_group(pod: pods.Pod) -> observed_gangs.Identity | None:
    name = group_labels.counted(pod.labels, pod.annotations)
    return marked(pod.namespace, name) if name else None


def _admitted_whole(pod: pods.Pod) -> bool:
    """Return whether Kueue waits for all pods of the group before it admits any."""
    return well_known.KUEUE_TOTAL in pod.annotations and pod.annotations.get(well_known.KUEUE_FAST) != "true"


BATCH_JOB = ("Job", "batch/v1")


def _annotated_as(namespace: str, name: str) -> observed_gangs.Identity:
    return _made(namespace, "gang", "Annotated", name)


def _of_pod_group(namespace: str, metadata: JsonObject) -> observed_gangs.Identity | None:
    """Return the identity of a plain pod group, whose pods all own the Workload, none of them as its controller."""
    owners = metadata.get("ownerReferences") or ()
    if not owners or any(owner.get("kind") != "Pod" for owner in owners):
        return None
    return _made(namespace, "kueue-podgroup", "KueuePodGroup", metadata["name"])


def _owner_of_copy(metadata: JsonObject) -> pods.Owner:
    """Return kind and name of the job whose Workload MultiKueue has copied to this cluster, where the job may never come.

    Kueue names a Workload after the kind and the name of its owner, with five digits of a hash. That of a LeaderWorkerSet
    has the replica in its name too, and its owner in annotations.
    """
    notes = metadata.get("annotations")
    if _text(notes, well_known.KUEUE_OWNER_KIND).endswith(f"Kind={well_known.LWS}"):
        return pods.Owner(kind=well_known.LWS, name=_text(notes, well_known.KUEUE_OWNER_NAME))
    copied = _COPIED.fullmatch(metadata["name"])
    kind = _COPIED_KINDS.get(copied["kind"]) if copied else None
    return pods.Owner(kind=kind, name=copied["name"]) if copied and kind else pods.Owner()


def _gang_name(item: JsonObject, owner: pods.Owner) -> str:
    """Return the gang that all pod templates with claims of a Workload name; "" where they name none, or several."""
    sets = ((each.get("name"), each.get("template") or {}) for each in (item.get("spec") or {}).get("podSets") or ())
    templates = [template for name, template in sets if _named(template) or name != LATE.get(owner.kind)]
    claiming = [template for template in templates if (template.get("spec") or {}).get("resourceClaims")]
    gang_names = set(map(_named, claiming or templates))
    return gang_names.pop() if len(gang_names) == 1 else ""


def _named(template: JsonObject) -> str:
    metadata = template.get("metadata") or {}
    return _text(metadata.get("annotations"), names.GANG_NAME) or _text(metadata.get("labels"), names.GANG_NAME)


def _grows(metadata: JsonObject) -> bool:
    """Return whether a Workload may get more pods while it runs: a Ray cluster that scales itself."""
    return _text(metadata.get("annotations"), well_known.KUEUE_ELASTIC) == "true"


def owner_of_workload(metadata: JsonObject) -> pods.Owner:
    """Return the object that a Workload stands for; Kueue makes a LeaderWorkerSet its owner but not its controller.

    The owner of a copy that MultiKueue has made has no UID until it has come too.
    """
    if not metadata.get("ownerReferences") and _text(metadata.get("labels"), well_known.KUEUE_ORIGIN):
        return _owner_of_copy(metadata)
    for owner in metadata.get("ownerReferences") or ():
        if owner.get("kind") == "LeaderWorkerSet":
            return pods.Owner(owner["apiVersion"], owner["kind"], owner["name"], owner["uid"])
    return pods.controller(metadata)


def _text(entries: object, key: str) -> str:
    return str(entries.get(key) or "") if isinstance(entries, Mapping) else ""


def _made(namespace: str, prefix: str, kind: str, owner: str) -> observed_gangs.Identity:
    return observed_gangs.Identity(namespace, _fitting(f"{prefix}-{owner}"), kind, owner)


def _fitting(name: str, length: int = LENGTH) -> str:
    """Return a name that is a label value and an object name at once."""
    if len(name) <= length and _NAME.fullmatch(name):
        return name
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{_OTHER.sub('-', name.lower())[: length - 9].strip('-')}-{digest}"
