"""Recognizes the services that are revisions of one another, because their controller creates an object for each.

A lineage is to such objects what a Deployment is to its ReplicaSets: one role of a DisaggregatedSet's slice, or one
component of a Dynamo graph. A replica of one of them can be replaced by a replica of another.
"""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.objects import pods, service_specs
from scheduler.inputs.workloads import services

SET = "disaggregatedset.x-k8s.io"

LABELS_BY_KIND = {
    "DisaggregatedSet": (f"{SET}/name", f"{SET}/slice", f"{SET}/role"),
    "DynamoGraphDeployment": ("nvidia.com/dynamo-graph-deployment-name", "nvidia.com/dynamo-component"),
}
"""The pod labels that all revisions have in common. The first row that matches counts, as Dynamo can create a set."""


def of_pod(pod: pods.Pod) -> ServiceName | None:
    """Return the lineage that the labels of a pod or a pod template name. No object can have such a name."""
    for kind, keys in LABELS_BY_KIND.items():
        if all(key in pod.labels for key in keys):
            return ServiceName(pod.namespace, kind, "/".join(pod.labels[key] for key in keys))
    return None


def of_spec(spec: service_specs.ServiceSpec) -> ServiceName | None:
    return next(filter(None, (of_pod(pod) for _, pod in spec.templates)), None)


def merge(revisions: Sequence[services.Service]) -> services.Service:
    """Return the objects of a lineage as one service, with the name and the template of the newest.

    A rollout shrinks one object before it grows the other, so their sum can be less than the number that it aims at.
    """
    specs = {each.name: each.spec for each in revisions if each.spec}
    if len(specs) == 1:
        return revisions[0]
    name, newest = max(specs.items(), key=lambda each: (each[1].created, each[0]))
    total = sum(each.wanted for each in specs.values())
    wanted = total if newest.announced is None else newest.announced
    surge = 0 if newest.announced is None else max(newest.surge, total - wanted)
    spec = replace(newest, wanted=wanted, surge=surge, created=min(each.created for each in specs.values()))
    replicas = [replica for each in revisions for replica in each.replicas]
    return services.Service(name, spec, replicas, [pod for each in revisions for pod in each.terminating])
