"""Finds the Jobs of a gang that may not survive an eviction."""

from collections.abc import Iterable, Iterator

from scheduler.controller.messages import risk_messages
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators


def describe_jobs(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, members: Iterable[pods.Pod]
) -> Iterator[tuple[pods.Owner, str]]:
    """Yield a warning for each Job of a gang that may not survive an eviction. Programs do not show the webhook's."""
    risk, known = workload.gang.eviction_risk if workload.gang else Risk.NONE, operators.registry()
    if risk in (Risk.NONE, Risk.NOT_RECREATED, Risk.RUN_TIME):
        return
    for owner in dict.fromkeys(pod.owner for pod in members):
        item = cache.gangs.objects.get(owner.kind, workload.identity.namespace, owner.name)
        operator = known.workloads.get(owner.kind)
        # Users cannot edit an operator's launcher Job.
        if item and operator and operator.is_job and pods.controller(item["metadata"]).kind not in known.unwatched_jobs:
            yield owner, risk_messages.describe("this Job", risk)
