"""Probes and metrics of all processes, on the keeper's port."""

from __future__ import annotations

import prometheus_client
from prometheus_client import exposition, multiprocess
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from muster_gateway.workers import supervisors

TEXT = "text/plain"


def ready_gauge(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Gauge:
    """Return the gauge of readiness. Envoy avoids a replica that is not ready, so its decisions show nothing."""
    return prometheus_client.Gauge(
        "muster_gateway_ready", "1 if all workers of this replica can decide, as /readyz reports.", registry=registry
    )


def app(supervisor: supervisors.Supervisor, registry: prometheus_client.CollectorRegistry) -> Starlette:
    """Return the routes; `registry` holds the keeper's own metrics."""

    async def healthz(request: Request) -> Response:
        return Response(b"ok\n", media_type=TEXT)

    async def readyz(request: Request) -> Response:
        if supervisor.is_ready:
            return Response(b"ok\n", media_type=TEXT)
        return Response(b"a worker is starting, hangs or cannot decide; see the log\n", 503, media_type=TEXT)

    async def metrics(request: Request) -> Response:
        workers = prometheus_client.CollectorRegistry()
        multiprocess.MultiProcessCollector(workers, path=str(supervisor.metrics))  # type: ignore[no-untyped-call]
        body = prometheus_client.generate_latest(workers) + prometheus_client.generate_latest(registry)
        return Response(body, headers={"content-type": exposition.CONTENT_TYPE_LATEST})

    return Starlette(routes=[Route("/healthz", healthz), Route("/readyz", readyz), Route("/metrics", metrics)])
