"""For how long the devices of an operator's job are kept when no pod is left: Muster does not read such kinds as PyTorchJob."""

from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.views import gang_views, recreated_gangs
from scheduler.objects import kueue
from scheduler.workloads import identities, well_known


def kept_s(view: gang_views.GangView, gang: tracked_gangs.TrackedGang) -> float:
    """Return that time by the signs that the job goes on. Only a Workload with quota is a sure one."""
    identity = gang.workload.identity
    if identity.kind != "Annotated":
        return patience.BEHIND_S if recreated_gangs.has_marked_group(view, identity) else 0.0
    name = gang.last_pod.annotations.get(well_known.KUEUE_WORKLOAD, "") if gang.last_pod else ""
    if name:
        stored = view.known.store[kueue.WORKLOADS].get((identity.namespace, name))
        return patience.REMAKE_S if stored is not None and stored.reserved else 0.0
    return patience.BEHIND_S if any(kind in identities.TOGETHER for kind, _ in gang.owners) else 0.0
