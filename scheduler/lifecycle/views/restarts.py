"""For how long the devices of an operator's job are kept when no pod is left: Muster may not watch its kind."""

from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.views import gang_views
from scheduler.objects import kueue
from scheduler.workloads import identities, operators, well_known


def kept_s(view: gang_views.GangView, gang: tracked_gangs.TrackedGang) -> float:
    """Return that time by the signs that the job goes on. Only a Workload with quota is a sure one."""
    identity = gang.workload.identity
    name = gang.last_pod.annotations.get(well_known.KUEUE_WORKLOAD, "") if gang.last_pod else ""
    if name and identity.kind == identities.ANNOTATED:
        stored = view.known.store[kueue.WORKLOADS].get((identity.namespace, name))
        return patience.REMAKE_S if stored is not None and stored.reserved else 0.0
    return patience.BEHIND_S if operators.of(identity).may_restart(identity, gang.owners, view.objects) else 0.0
