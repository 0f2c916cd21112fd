"""Whether an owner makes the pods of a gang anew, of which for a moment there may be none."""

from scheduler.kube.gangs import identities, marks, model_gangs, observed_gangs
from scheduler.kube.gangs.owners import jobs
from scheduler.kube.views import gang_views
from scheduler.model import annotations


def comes_back(view: gang_views.GangView, identity: observed_gangs.Identity) -> bool:
    """Return whether a JobSet, Job or LeaderWorkerSet is there that still has this gang."""
    identity = identities.base(identity)
    if identity.kind not in model_gangs.REMADE:
        return False
    item = view.object(identity.kind, identity.namespace, identity.owner)
    if item is None or "deletionTimestamp" in item["metadata"]:
        return False
    spec, status = item.get("spec") or {}, item.get("status") or {}
    if identity.kind == marks.LWS:
        return _is_replica(identity, 1 if spec.get("replicas") is None else spec["replicas"])
    ended = status.get("terminalState") or jobs.ended(status)
    return not (spec.get("suspend") or spec.get("parallelism") == 0 or ended)


def _is_replica(identity: observed_gangs.Identity, replicas: int) -> bool:
    """Return whether a gang is one of the first replicas of its set; a long name ends in a digest, not in the index."""
    group = identity.name.removeprefix(f"lws-{identity.owner}-")
    if group.isdigit() and identity == identities.lws(identity.namespace, identity.owner, group):
        return int(group) < replicas
    groups = range(min(replicas, annotations.MAX_PODS))
    return any(identity == identities.lws(identity.namespace, identity.owner, str(group)) for group in groups)
