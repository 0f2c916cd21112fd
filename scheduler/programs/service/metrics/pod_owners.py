"""The tenant and the workload of each running pod, which GPU exporters do not know."""

import itertools
from collections.abc import Iterable, Iterator, Mapping

from prometheus_client import metrics_core

from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang.parts import gang_allocations
from scheduler.core.model.gangs import Gang
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads import identities, observed_gangs
from scheduler.programs.service.metrics.gauges import gauge

MAX_PODS = 10_000
"""Bounds the time for which a scrape pauses the control loop."""


def family(
    placed_gangs: Iterable[gang_allocations.PlacedGang], tracked: Mapping[str, TrackedGang]
) -> metrics_core.Metric:
    return gauge(
        "muster_pod_info",
        f"1 for each bound pod of a running gang, up to {MAX_PODS:,}. The recording rules join it with the GPU "
        "metrics. Standby replicas have no samples.",
        # A scrape sets `namespace` and `pod` to those of the scheduler.
        ["gpu_namespace", "gpu_pod", "tenant", "workload"],
        itertools.islice(_rows(placed_gangs, tracked), MAX_PODS),
    )


def _rows(
    placed_gangs: Iterable[gang_allocations.PlacedGang], tracked: Mapping[str, TrackedGang]
) -> Iterator[tuple[str | int, ...]]:
    for placed in placed_gangs:
        gang = tracked.get(placed.gang.name)
        if gang and (bound := [pod for pod in gang.pods if pod.node and not pod.is_finished_or_abandoned]):
            workload = _workload(placed.gang, gang.workload.identity, bound[0])
            yield from ((pod.namespace, pod.name, placed.gang.tenant, workload, 1) for pod in bound)


def _workload(gang: Gang, identity: observed_gangs.Identity, pod: Pod) -> str:
    """Return the name that a service's replicas, a job's independent pods or its stages share, such as ``job-train``."""
    if service := gang.replica and gang.replica.service:
        return f"{service.kind.lower()}-{service.name}"
    if identity.kind == identities.STANDALONE and pod.owner.name:
        return f"{pod.owner.kind.lower()}-{pod.owner.name}"
    return identities.base(identity).name
