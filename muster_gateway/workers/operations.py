"""Probes and metrics of all processes, on the keeper's port."""

from dataclasses import replace

import prometheus_client
import uvicorn
from prometheus_client import exposition, multiprocess
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from muster_gateway.config import Config
from muster_gateway.workers import certificates, supervisors
from scheduler.common.apiserver import client, token_reviews
from scheduler.common.http import listeners
from scheduler.common.telemetry import metric_access

TEXT = "text/plain"


def ready_gauge(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Gauge:
    """Return the gauge of readiness. Envoy avoids a replica that is not ready, so its decisions show nothing."""
    return prometheus_client.Gauge(
        "muster_gateway_ready", "1 if all workers of this replica can decide, as /readyz reports.", registry=registry
    )


def servers(
    config: Config,
    api: client.Client | None,
    supervisor: supervisors.Supervisor,
    registry: prometheus_client.CollectorRegistry,
) -> list[uvicorn.Server]:
    """Return the server of the plain port, and that of `--metrics-tls-port` if it is set."""
    routes = app(supervisor, registry, metric_access.MetricAccess.for_setting(api, config.protect_metrics))
    made = [listeners.new(routes, config.host, config.operations_port)]
    if config.metrics_tls_port and (files := certificates.files(config)):
        made.append(listeners.new(routes, config.host, config.metrics_tls_port, replace(files, client_ca=None)))
    return made


def app(
    supervisor: supervisors.Supervisor,
    registry: prometheus_client.CollectorRegistry,
    scrapers: metric_access.MetricAccess | None = None,
) -> Starlette:
    """Return the routes; `registry` holds the keeper's own metrics. Without `scrapers`, only the public ones are served."""
    access = scrapers or metric_access.MetricAccess()

    async def healthz(request: Request) -> Response:
        return Response(b"ok\n", media_type=TEXT)

    async def readyz(request: Request) -> Response:
        if supervisor.is_ready:
            return Response(b"ok\n", media_type=TEXT)
        return Response(b"a worker is starting, hangs or cannot decide; see the log\n", 503, media_type=TEXT)

    async def metrics(request: Request) -> Response:
        view = await access.view(request.headers)
        if isinstance(view, token_reviews.AccessProblem):
            return Response(view.body, view.status, view.headers)
        workers = prometheus_client.CollectorRegistry()
        multiprocess.MultiProcessCollector(workers, path=str(supervisor.metrics))  # type: ignore[no-untyped-call]
        body = view.encode([*workers.collect(), *registry.collect()])
        return Response(body, headers={"content-type": exposition.CONTENT_TYPE_LATEST})

    return Starlette(routes=[Route("/healthz", healthz), Route("/readyz", readyz), Route("/metrics", metrics)])
