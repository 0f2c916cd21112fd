"""Serves a workload's replica counts to Prometheus: ``/replicas?namespace=ml&workload=Deployment/llama``.

As with other exporters of many targets, the scrape configuration names them.
"""

from dataclasses import dataclass

import prometheus_client
from prometheus_client import exposition
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from muster_gateway.scaling import external_scalers, replica_limits, scaled_workloads
from scheduler.common import bad_input
from scheduler.common.apiserver import token_reviews
from scheduler.common.telemetry import metric_access

GAUGES = {
    "muster_replicas_to_ask_for": "Replicas that the load calls for, limited to those that fit.",
    "muster_replicas_room": "Running replicas, plus those that have been startable or queueable for a while.",
    "muster_replicas_running": "Replicas that have their devices.",
    "muster_replicas_startable": "Additional replicas that could start now, each with all its pods.",
    "muster_replicas_queueable": "Further replicas that would start once jobs end, or an autoscaler adds nodes.",
}


@dataclass(frozen=True, slots=True)
class RoomMetrics:
    """The HTTP handler that Prometheus scrapes for a workload's replica counts."""

    limits: replica_limits.ReplicaLimits
    scrapers: metric_access.MetricAccess

    def app(self) -> Starlette:
        """Return the routes."""
        return Starlette(routes=[Route("/healthz", self._healthz), Route("/replicas", self._replicas)])

    async def _healthz(self, request: Request) -> Response:
        return Response(b"ok\n", media_type="text/plain")

    async def _replicas(self, request: Request) -> Response:
        view = await self.scrapers.view(request.headers)
        if isinstance(view, token_reviews.AccessProblem):
            return Response(view.body, view.status, view.headers)
        try:
            namespace = request.query_params.get("namespace", "default")
            asked = scaled_workloads.Reference.read(namespace, request.query_params)
            limit = await self.limits.of(asked)
        except bad_input.BadInput as problem:
            return Response(f"{problem}\n", 400, media_type="text/plain")
        except external_scalers.UNANSWERED as problem:
            return Response(f"{problem}\n", 503, media_type="text/plain")
        registry = prometheus_client.CollectorRegistry()
        values = limit.replicas, limit.room, limit.count.running, limit.count.startable, limit.count.queueable
        labels = {"namespace": asked.namespace, "kind": asked.kind, "name": asked.name}
        for (name, text), value in zip(GAUGES.items(), values, strict=True):
            prometheus_client.Gauge(name, text, labels, registry=registry).labels(**labels).set(value)
        body = view.encode(registry.collect())
        return Response(body, headers={"content-type": exposition.CONTENT_TYPE_LATEST})
