"""Whether an owner makes the pods of a gang anew, of which for a moment there may be none."""

import math
from collections.abc import Collection, Iterator
from enum import Enum, auto

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.lifecycle.views import gang_views
from scheduler.model import annotations, reasons
from scheduler.objects import pods
from scheduler.workloads import identities, model_gangs, observed_gangs, outlines, well_known
from scheduler.workloads.operators import jobs, jobsets, pod_groups

GROUPS = (*pod_groups.KINDS, well_known.COMPOSITE_POD_GROUP)


class Successors(Enum):
    """Whether pods come in the place of all those of a gang.

    ``UNKNOWN``: an operator may restart them or be done with them; its objects are not watched. ``AT_ONCE``: a controller
    replaces each pod, if it is still there. ``SOON``: the owner is there and still has the gang.
    """

    NONE = auto()
    UNKNOWN = auto()
    AT_ONCE = auto()
    SOON = auto()


def successors(
    view: gang_views.GangView,
    identity: observed_gangs.Identity,
    owners: Collection[tuple[str, str]],
    owned: bool,
    renamed: bool,
) -> Successors:
    """Return whether a gang gets other pods when its present ones are gone.

    Parameters
    ----------
    owners : collection of (str, str)
        Kinds and names of the controllers of its pods.
    owned : bool
        Whether each pod has one.
    renamed : bool
        As `ObservedGang.renamed`.
    """
    if identity.kind == "Pod":  # a StatefulSet makes the next pod under the same name
        return Successors.AT_ONCE if owned and not renamed else Successors.NONE
    if identity.kind in model_gangs.REMADE:
        return Successors.SOON if comes_back(view, identity) else Successors.NONE
    if identity.kind in GROUPS:
        if not _has_group(view, identity):
            return Successors.NONE
        return Successors.SOON if owned else Successors.UNKNOWN
    if identity.kind not in ("Annotated", well_known.MARKED_GROUP):
        return Successors.UNKNOWN
    if any(kind in well_known.REPLACING for kind, _ in owners):
        return Successors.AT_ONCE
    if any(
        comes_back(view, identities.job(identity.namespace, name)) for kind, name in owners if kind == well_known.JOB
    ):
        return Successors.SOON
    return Successors.UNKNOWN if any(kind != well_known.JOB for kind, _ in owners) else Successors.NONE


def successors_of_ending(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Successors | None:
    """Return the successors of a gang that ran, and all of whose pods others have deleted; None for another gang."""
    left = [member.pod for member in workload.members if not member.pod.gone]
    if workload.evicted or not any(pod.node for pod in left) or not all(pod.deleting for pod in left):
        return None
    if workload.identity.kind not in model_gangs.REMADE and all(_is_scaled_away(view, pod) for pod in left):
        return Successors.NONE
    return _by_owners(view, workload)


def is_evicted_for_good(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether all pods of an evicted gang are being deleted, and none will come in their place under its name."""
    ending = workload.evicted and all(member.pod.deleting or member.pod.gone for member in workload.members)
    return bool(ending) and _by_owners(view, workload) is Successors.NONE


def _by_owners(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Successors:
    owners = [member.pod.owner for member in workload.members]
    named = {(owner.kind, owner.name) for owner in owners if owner.uid}
    return successors(view, workload.identity, named, all(owner.uid for owner in owners), workload.renamed)


def _is_scaled_away(view: gang_views.GangView, pod: pods.Pod) -> bool:
    """Return whether the StatefulSet of a pod is gone or wants no pod of its number; False where sets can't be watched."""
    number = pod.name.removeprefix(f"{pod.owner.name}-")
    if (pod.owner.api_version, pod.owner.kind) != ("apps/v1", "StatefulSet") or not number.isdecimal():
        return False
    store = view.known.store
    wanted = store["statefulsets"].get((pod.namespace, pod.owner.name), ())
    return "statefulsets" in store.served and int(number) not in wanted


def _has_group(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether nobody has deleted a PodGroup, or a group of these, nor the group above it."""
    item = view.object(identity.kind, identity.namespace, identity.owner)
    if item is None or "deletionTimestamp" in item["metadata"]:
        return False
    parent = (item.get("spec") or {}).get("parentCompositePodGroupName")
    return not parent or view.object(well_known.COMPOSITE_POD_GROUP, identity.namespace, parent) is not None


def has_marked_group(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a group of another scheduler has a PodGroup that nobody has deleted."""
    kinds = set(well_known.POD_GROUP_KEYS.values()) if identity.kind == well_known.MARKED_GROUP else set()
    items = (view.object(kind, identity.namespace, identity.owner) for kind in kinds)
    return any(item is not None and "deletionTimestamp" not in item["metadata"] for item in items)


def comes_back(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a JobSet, Job or LeaderWorkerSet is there that still has this gang."""
    stage, identity = identity, identities.base(identity)
    if identity.kind not in model_gangs.REMADE:
        return False
    item = view.object(identity.kind, identity.namespace, identity.owner)
    if item is None or "deletionTimestamp" in item["metadata"]:
        return False
    spec, status = item.get("spec") or {}, item.get("status") or {}
    if identity.kind == well_known.LWS:
        replicas = 1 if spec.get("replicas") is None else spec["replicas"]
        return _is_replica(identity, replicas) or _is_surge(view, identity, item, replicas)
    ended = status.get("terminalState") or jobs.ended(status)
    if is_suspended(view, identity) or spec.get("parallelism") == 0 or ended:
        return False
    return identity.kind != well_known.JOBSET or (not _fails(view, identity, item) and _has_work(view, stage))


def stopped_by(view: gang_views.GangView, identity: observed_gangs.Identity) -> str:
    """Say what has become of the object that describes a gang, if it has no pods to run now; else ""."""
    if identity.kind not in (*model_gangs.REMADE, *GROUPS):
        return ""
    owner = identity.kind, identity.namespace, identity.owner
    item, name = view.object(*owner), observed_gangs.called(*owner)
    if item is None:
        return f"{name} is gone"
    if "deletionTimestamp" in item["metadata"]:
        return f"{name} is being deleted"
    status = item.get("status") or {}
    if status.get("terminalState") or jobs.ended(status):
        return f"{name} has ended"
    if identity.kind == well_known.JOBSET and _fails(view, identity, item):
        return f"a Job of {name} has failed, and no restart is left"
    return f"{name} is suspended" if is_suspended(view, identity) else ""


def is_suspended(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a Job or JobSet was stopped before its end, as Kueue does to evict it."""
    suspends = identity.kind in (well_known.JOB, well_known.JOBSET)
    owner = view.object(identity.kind, identity.namespace, identity.owner) if suspends else None
    return bool(((owner or {}).get("spec") or {}).get("suspend"))


def suspended_job(view: gang_views.GangView, identity: observed_gangs.Identity) -> str:
    """Name a suspended Job of a JobSet that is not suspended itself; "" for none."""
    if identity.kind != well_known.JOBSET or is_suspended(view, identity):
        return ""
    owner = view.object(well_known.JOBSET, identity.namespace, identity.owner) or {}
    names = (name for name, job in _jobs(view, identity, owner) if (job.get("spec") or {}).get("suspend"))
    return next((f"its Job {name} is suspended, and makes no pods" for name in names), "")


def scaled_workers(view: gang_views.GangView, identity: observed_gangs.Identity) -> str:
    """Say that the StatefulSet of a LeaderWorkerSet's workers was scaled by hand, which nobody undoes; "" if it was not."""
    members = view.known.gangs.members(identities.base(identity).key) if identity.kind == well_known.LWS else ()
    for leader in (pod for pod in members if pod.labels.get(well_known.LWS_WORKER) == "0" and not pod.deleting):
        size = leader.annotations.get(well_known.LWS_SIZE, "")
        ordinals = view.known.store["statefulsets"].get((leader.namespace, leader.name))
        if ordinals and size.isdecimal() and len(size) < 10 and len(ordinals) != int(size) - 1:
            has = f"StatefulSet {leader.name} has {reasons.counted(len(ordinals), 'replica')}"
            return (
                f"{has}, where its group has {int(size) - 1}: scale it back, or change the size of the LeaderWorkerSet"
            )
    return ""


def _jobs(
    view: gang_views.GangView, identity: observed_gangs.Identity, item: JsonObject
) -> Iterator[tuple[str, JsonObject]]:
    """Yield the Jobs of a JobSet with their names; of each role those before the first that is missing."""
    for role in (item.get("spec") or {}).get("replicatedJobs") or ():
        for name in (f"{identity.owner}-{role.get('name')}-{index}" for index in range(role.get("replicas", 1))):
            if (job := view.object(well_known.JOB, identity.namespace, name)) is None:
                break
            yield name, job


def _fails(view: gang_views.GangView, identity: observed_gangs.Identity, item: JsonObject) -> bool:
    """Return whether a JobSet will fail: it says so itself only when the last pod of a failed Job has ended.

    Rules of a failure policy may restart it without a limit.
    """
    policy, status = (item.get("spec") or {}).get("failurePolicy") or {}, item.get("status") or {}
    if policy.get("rules") or status.get("restartsCountTowardsMax", 0) < policy.get("maxRestarts", 0):
        return False
    attempt, uid = str(status.get("restarts", 0)), item["metadata"].get("uid", "")
    return any(
        pods.controller(job["metadata"]).uid == uid and outlines.labels(job).get(well_known.JOBSET_ATTEMPT) == attempt
        for _, job in _jobs(view, identity, item)
        if jobs.failed(job.get("status") or {})
    )


def _has_work(view: gang_views.GangView, stage: observed_gangs.Identity) -> bool:
    """Return whether a stage of a JobSet has pods to run now.

    A success policy ends a Job whose pods have not all succeeded. After a restart, the stages before it run again.
    """
    first = identities.base(stage)
    try:
        stages = jobsets.read(first, view.known.gangs.members(first.key), view.object)
    except ValueError:
        return True
    held = jobsets.held_back(stages, view.object)
    return any(part.slots and part.role not in held for each in stages if each.identity == stage for part in each.parts)


def _is_surge(view: gang_views.GangView, identity: observed_gangs.Identity, item: JsonObject, replicas: int) -> bool:
    """Return whether a gang is an extra replica that a rollout still needs; with a partition that may be for days.

    The status counts the replicas that are not updated. The set also keeps extra ones for those that are not ready, and of
    that only a leader tells which is not deleted.
    """
    rule = (item["spec"].get("rolloutStrategy") or {}).get("rollingUpdateConfiguration") or {}
    surge = min(replicas, math.ceil(_scaled(rule.get("maxSurge"), replicas)))
    if not _is_replica(identity, replicas + surge):
        return False
    status = item.get("status") or {}
    old = min(replicas, status.get("replicas", 0) - status.get("updatedReplicas", 0))
    needed = surge if old > surge else old - math.floor(_scaled(rule.get("maxUnavailable"), replicas))
    leaders = (pod for pod in view.known.gangs.members(identity.key) if pod.labels.get(well_known.LWS_WORKER) == "0")
    return _is_replica(identity, replicas + needed) or any(not pod.deleting for pod in leaders)


def _scaled(value: object, replicas: int) -> float:
    """Return a number of replicas that may be written as a percentage; 0 for anything else."""
    text = str(value)
    digits = text.removesuffix("%")
    number = int(digits) if digits.isdecimal() and len(digits) <= 10 else 0
    return number if digits == text else number * replicas / 100


def _is_replica(identity: observed_gangs.Identity, replicas: int) -> bool:
    """Return whether a gang is one of the first replicas of its set; a long name ends in a digest, not in the index."""
    group = identity.name.removeprefix(f"lws-{identity.owner}-")
    if group.isdigit() and identity == identities.lws(identity.namespace, identity.owner, group):
        return int(group) < replicas
    groups = range(min(replicas, annotations.MAX_PODS))
    return any(identity == identities.lws(identity.namespace, identity.owner, str(group)) for group in groups)
