"""The HTTP servers of a replica: extender, webhook, probes, metrics and explanations."""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import prometheus_client
import structlog
import uvicorn
from starlette import middleware

from scheduler.common.apiserver import client, token_reviews
from scheduler.common.http import problems, registered_paths, tls
from scheduler.common.telemetry import metric_access
from scheduler.endpoints import server
from scheduler.endpoints.extender import extenders
from scheduler.endpoints.webhook import document_review, webhook
from scheduler.inputs.cluster import caches, webhook_lookup
from scheduler.programs.service.config import Config
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import readers

if TYPE_CHECKING:
    from starlette import routing

    from scheduler.programs.service.tracing import exporter

LOCAL = ("127.0.0.1", "::1", "localhost")
REMEDY = "give --tls-secret, or --tls-certificate and --tls-key, or --host 127.0.0.1"

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Served:
    """The callbacks and routes through which the HTTP servers reach the scheduler's state.

    Attributes
    ----------
    decisions, cache : callable
        Return the extender's backend and the webhook's cluster cache, or None before the first sync.
    explanations : iterable of Route
    catch_up : callable or None
        Awaited before each response of the extender.
    loop : callable
        Returns the running control loop, if any.
    changes_role : callable
        Returns whether the replica is between two terms.
    webhook_paths : RegisteredPaths or None
        The only paths at which the webhooks answer.
    """

    decisions: Callable[[], extenders.Decisions | None]
    cache: Callable[[], caches.ClusterCache | None]
    explanations: Iterable[routing.Route]
    catch_up: Callable[[], Awaitable[None]] | None = None
    loop: Callable[[], control_loop.ControlLoop | None] = lambda: None
    changes_role: Callable[[], bool] = lambda: False
    webhook_paths: registered_paths.RegisteredPaths | None = None

    def documents(self) -> document_review.Present | None:
        """Return the loop and the active configuration against which the webhook validates muster.dev objects, or None."""
        loop = self.loop()
        return None if loop is None else (loop, loop.documents)

    def namespaces(self) -> Iterator[str]:
        """Yield the namespaces of the cluster, those with gangs first.

        Raises
        ------
        NotSynced
        """
        cache = self.cache()
        if cache is None:
            raise problems.NotSynced("this replica is not synced with the API server yet")
        yield from dict.fromkeys(identity.namespace for identity in cache.gangs.heeded())
        yield from (name for _, name in cache.store["namespaces"])


def new(
    config: Config,
    api: client.Client,
    served: Served,
    registry: prometheus_client.CollectorRegistry,
    tracing: exporter.Tracing | None,
) -> list[uvicorn.Server]:
    """Create the replica's HTTP servers: one without TLS, or two with TLS.

    The API server and the kubelet present no client certificate. With TLS, the webhook and the probes therefore get a
    separate port, so that the extender's port can require one.
    """
    metrics = server.Metrics.new(registry)
    traced = () if tracing is None else (tracing.spans.traceparent, tracing.spans.admitted)
    lookup = webhook_lookup.WebhookLookup(served.cache, config.claimed_resources)
    hooks = replace(
        webhook.Webhook.new(lookup, metrics.registry, *traced),
        documents=served.documents,
        may_suspend=lookup.may_suspend,
        registered=served.webhook_paths,
    ).routes()
    explained = tuple(served.explanations)
    face = server.Routes(
        served.decisions,
        config.extender_weight,
        metrics,
        also=explained,
        catch_up=served.catch_up,
        changes_role=served.changes_role,
        scrapers=metric_access.MetricAccess(anonymous=metric_access.View.ALL),
    )
    guard = middleware.Middleware(readers.Guard, readers=readers.Readers(token_reviews.Reviews(api), served.namespaces))
    scrapers = metric_access.MetricAccess(api, None if config.protect == "all" else metric_access.View.PUBLIC)
    guarded = face if config.protect == "nothing" else replace(face, middleware=(guard,), scrapers=scrapers)
    hooked = replace(guarded, also=(*hooks, *explained))
    if not config.tls_certificate:
        if config.host not in LOCAL:
            log.warning("serving plain HTTP to all who reach this port", port=config.port, remedy=REMEDY)
        return [server.listening(hooked, config.host, config.port)]
    files = tls.Tls(Path(config.tls_certificate), Path(config.tls_key))
    with_clients = replace(files, client_ca=Path(config.client_ca) if config.client_ca else None)
    return [
        server.listening(face if config.client_ca else guarded, config.host, config.port, with_clients),
        server.listening(replace(hooked, verbs=()), config.host, config.webhook_port, files),
    ]
