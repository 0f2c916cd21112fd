"""All metrics of one process in one registry."""

from collections.abc import Callable
from dataclasses import dataclass

import prometheus_client

from scheduler.inputs.cluster import caches, quarantines
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.metrics import cluster, failures, requests, watches, work


@dataclass(frozen=True, slots=True, eq=False)
class Meters:
    """The Prometheus registry of the process, and the collectors that other components update."""

    registry: prometheus_client.CollectorRegistry
    requests: requests.Requests
    watches: watches.Watches
    work: work.EventCounters


def new(
    loop: Callable[[], control_loop.ControlLoop | None],
    leading: Callable[[], bool],
    errors: failures.Failures | None = None,
) -> Meters:
    """Create a registry with all of the scheduler's metrics.

    Parameters
    ----------
    loop : callable
        Returns the current control loop, or None before the first sync.
    leading : callable
        Returns whether this replica is the leader.
    """
    prometheus_client.disable_created_metrics()  # type: ignore[no-untyped-call]  # they would double the series
    own = prometheus_client.CollectorRegistry()
    prometheus_client.ProcessCollector(registry=own)
    meters = Meters(own, requests.Requests(own), watches.Watches(own, lambda: cache(loop())), work.EventCounters(own))
    cluster.Cluster(loop, leading).register(own)
    own.register(errors or failures.Failures({}, quarantines.Quarantine()))
    return meters


def cache(loop: control_loop.ControlLoop | None) -> caches.ClusterCache | None:
    return loop.cache if loop is not None else None
