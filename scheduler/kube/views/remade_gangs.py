"""Whether an owner makes the pods of a gang anew, of which for a moment there may be none."""

import math

from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.gangs import identities, marks, model_gangs, observed_gangs
from scheduler.kube.gangs.owners import jobs, jobsets
from scheduler.kube.views import gang_views
from scheduler.model import annotations


def comes_back(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a JobSet, Job or LeaderWorkerSet is there that still has this gang."""
    stage, identity = identity, identities.base(identity)
    if identity.kind not in model_gangs.REMADE:
        return False
    item = view.object(identity.kind, identity.namespace, identity.owner)
    if item is None or "deletionTimestamp" in item["metadata"]:
        return False
    spec, status = item.get("spec") or {}, item.get("status") or {}
    if identity.kind == marks.LWS:
        replicas = 1 if spec.get("replicas") is None else spec["replicas"]
        return _is_replica(identity, replicas) or _is_surge(view, identity, item, replicas)
    ended = status.get("terminalState") or jobs.ended(status)
    if is_suspended(view, identity) or spec.get("parallelism") == 0 or ended:
        return False
    return identity.kind != marks.JOBSET or _has_work(view, stage)


def is_suspended(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a Job or JobSet was stopped before its end, as Kueue does to evict it."""
    suspends = identity.kind in (marks.JOB, marks.JOBSET)
    owner = view.object(identity.kind, identity.namespace, identity.owner) if suspends else None
    return bool(((owner or {}).get("spec") or {}).get("suspend"))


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
    leaders = (pod for pod in view.known.gangs.members(identity.key) if pod.labels.get(marks.LWS_WORKER) == "0")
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
