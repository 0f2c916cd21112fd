"""Decides how long devices stay reserved for a job that has no pods left, when Muster may not watch the job's kind."""

from scheduler.controller.lifecycle import patience, tracked_gangs
from scheduler.controller.lifecycle.views import gang_views
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import identities, operators, well_known


def kept_s(view: gang_views.GangView, gang: tracked_gangs.TrackedGang) -> float:
    """Return how many seconds to reserve the devices of a gang without pods, or 0 if nothing suggests that it restarts.

    Only a Kueue Workload that still has quota is firm evidence.
    """
    identity = gang.workload.identity
    name = gang.last_pod.annotations.get(well_known.KUEUE_WORKLOAD, "") if gang.last_pod else ""
    if name and identity.kind == identities.ANNOTATED:
        stored = view.cache.store[kueue.WORKLOADS].get((identity.namespace, name))
        return patience.REMAKE_S if stored is not None and stored.reserved else 0.0
    return (
        patience.BEHIND_S if operators.of(identity).shows_signs_of_restart(identity, gang.owners, view.objects) else 0.0
    )
