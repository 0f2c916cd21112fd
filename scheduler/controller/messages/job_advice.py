"""Find Jobs that would count an eviction as a failure because their spec lacks certain fields."""

from collections.abc import Iterable, Iterator

from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import operators


def lacking(cache: caches.ClusterCache, members: Iterable[pods.Pod]) -> Iterator[tuple[pods.Owner, str]]:
    """Yield (owner, advice) for each Job of these pods that lacks the spec fields needed to survive an eviction."""
    owners = dict.fromkeys((pod.namespace, pod.owner) for pod in members)
    for namespace, owner in owners:
        operator, item = (
            operators.registry().workloads.get(owner.kind),
            cache.gangs.objects.get(owner.kind, namespace, owner.name),
        )
        if item is None or pods.controller(item["metadata"]).kind in operators.registry().unwatched_jobs:
            continue  # users cannot edit an operator's launcher Job
        if (
            operator
            and operator.has_uniform_pods
            and (lacks := operator.fields_needed_to_survive_eviction(item["spec"], cache.admission.may_suspend))
        ):
            yield owner, f"an eviction or a node drain may make this Job fail: add {' and '.join(lacks)}"
