"""The HTTP server: the extender's three verbs, health, readiness and metrics, on one asyncio loop.

kube-scheduler keeps one HTTP/1.1 connection open and takes every status but 200 for an error, so answers carry a
length, connections stay, and a refusal is a 400 with one sentence.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import prometheus_client
import uvicorn
from prometheus_client import exposition
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from scheduler.common.apiserver import token_reviews
from scheduler.common.http import extender_messages, listeners, request_bodies, tls
from scheduler.common.telemetry import metric_access
from scheduler.endpoints.extender import extenders

VERBS = ("filter", "prioritize", "preempt")

VERDICTS = ("all", "some", "none")

BUCKETS = (0.0002, 0.0005, 0.001, 0.0015, 0.002, 0.003, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0)
"""Latency buckets in seconds. The target is 2 ms, and the usual extender timeout is 1 s."""


@dataclass(frozen=True, slots=True)
class Metrics:
    """The extender's Prometheus metrics."""

    registry: prometheus_client.CollectorRegistry
    seconds: prometheus_client.Histogram
    answers: prometheus_client.Counter
    verdicts: prometheus_client.Counter

    @classmethod
    def new(cls, registry: prometheus_client.CollectorRegistry | None = None) -> Metrics:
        """Register the extender's metrics in `registry`, or in a new registry."""
        registry = registry or prometheus_client.CollectorRegistry()
        seconds = prometheus_client.Histogram(
            "muster_extender_duration_seconds",
            "Time taken to answer a request of kube-scheduler, by extender verb.",
            ["verb"],
            buckets=BUCKETS,
            registry=registry,
        )
        answers = prometheus_client.Counter(
            "muster_extender_answers",
            "Responses of the extender by verb and HTTP status: 503 before the first sync, 400 for a "
            "malformed request.",
            ["verb", "code"],
            registry=registry,
        )
        verdicts = prometheus_client.Counter(
            "muster_extender_verdicts",
            "Responses to `filter`, by whether all, some or none of the offered nodes can take the pod.",
            ["verdict"],
            registry=registry,
        )
        for verb in VERBS:
            seconds.labels(verb)
            answers.labels(verb, "200")
        for verdict in VERDICTS:
            verdicts.labels(verdict)
        return cls(registry, seconds, answers, verdicts)


@dataclass(frozen=True, slots=True)
class Routes:
    """The HTTP handlers for the extender's verbs, the health probes and metrics.

    Attributes
    ----------
    decisions : callable
        Returns the current extender logic, or None until the cache has synced. It is called for each request.
    weight : int
        The extender's weight in kube-scheduler's configuration.
    also : tuple of Route
        Additional routes, such as the webhook's.
    verbs : tuple of str
        The verbs to serve. Empty on the port that requires no client certificate.
    catch_up : callable or None
        Awaited before each verb, to apply deferred watch events.
    changes_role : callable
        Returns whether a synced replica is becoming the leader or a standby. It then has no `decisions`, but stays ready.
    """

    decisions: Callable[[], extenders.Decisions | None]
    weight: int = 13
    metrics: Metrics = field(default_factory=Metrics.new)
    also: tuple[Route, ...] = ()
    verbs: tuple[str, ...] = VERBS
    middleware: tuple[Middleware, ...] = ()
    catch_up: Callable[[], Awaitable[None]] | None = None
    changes_role: Callable[[], bool] = lambda: False
    scrapers: metric_access.MetricAccess = field(default_factory=metric_access.MetricAccess)

    def app(self) -> Starlette:
        """Return the ASGI application."""
        routes = [Route(f"/{verb}", getattr(self, verb), methods=["POST"]) for verb in self.verbs]
        routes += [Route(f"/{name}", getattr(self, name)) for name in ("healthz", "readyz")]
        return Starlette(routes=[*routes, Route("/metrics", self.exposed), *self.also], middleware=self.middleware)

    async def filter(self, request: Request) -> Response:
        return await self._answer("filter", request)

    async def prioritize(self, request: Request) -> Response:
        return await self._answer("prioritize", request)

    async def preempt(self, request: Request) -> Response:
        return await self._answer("preempt", request)

    async def healthz(self, request: Request) -> Response:
        return Response(b"ok\n", media_type="text/plain")

    async def readyz(self, request: Request) -> Response:
        """Serve the readiness probe: 503 until the cache has synced, then 200."""
        if self.decisions() is None and not self.changes_role():
            return Response(b"not synced with the API server yet\n", 503, media_type="text/plain")
        return Response(b"ok\n", media_type="text/plain")

    async def exposed(self, request: Request) -> Response:
        """Serve the metrics that the client may read, in Prometheus's text format."""
        view = await self.scrapers.view(request.headers)
        if isinstance(view, token_reviews.AccessProblem):
            return Response(view.body, view.status, view.headers)
        # Collectors read the loop's state. Encoding a series for each pod takes far longer, and need not block it.
        families = list(self.metrics.registry.collect())
        body = await asyncio.to_thread(view.encode, families)
        return Response(body, headers={"Content-Type": exposition.CONTENT_TYPE_LATEST})

    def answer(self, verb: str, deciding: extenders.Decisions, body: bytes | bytearray) -> bytes:
        """Decode an extender request body, run `verb`, and return the encoded response. Raises `BadRequest`."""
        match verb:
            case "filter":
                verdict = extenders.filtered(deciding, extender_messages.read_args(body))
                self.metrics.verdicts.labels(verdict.outcome).inc()
                return verdict.encoded()
            case "prioritize":
                return extenders.prioritized(deciding, extender_messages.read_args(body), self.weight)
        return extender_messages.encode(extenders.preempted(deciding, extender_messages.read_preemption(body)))

    async def _answer(self, verb: str, request: Request) -> Response:
        """Serve one extender request and record its metrics. Respond with 400 if it is malformed, or 503 before sync."""
        try:
            body = await request_bodies.read(request, extender_messages.MAX_BYTES)
            begin = time.perf_counter()
            if self.catch_up is not None:
                await self.catch_up()
            deciding = self.decisions()
            if deciding is None:
                return self._refuse(verb, 503, "muster is not synced with the API server yet")
            answer = self.answer(verb, deciding, body)
        except extender_messages.BadRequest as error:
            return self._refuse(verb, 400, str(error))
        except ClientDisconnect:
            return self._refuse(verb, 400, "the client closed the connection before it had sent the whole body")
        self.metrics.seconds.labels(verb).observe(time.perf_counter() - begin)
        self.metrics.answers.labels(verb, "200").inc()
        return Response(answer, media_type="application/json")

    def _refuse(self, verb: str, code: int, problem: str) -> Response:
        self.metrics.answers.labels(verb, str(code)).inc()
        return error_response(code, problem)


def error_response(code: int, problem: str) -> Response:
    """Return a JSON error response with the HTTP status `code`."""
    return Response(extender_messages.encode(extender_messages.ErrorBody(problem)), code, media_type="application/json")


def listening(face: Routes, host: str, port: int, files: tls.Tls | None = None) -> uvicorn.Server:
    """Return a server that `await server.serve()` runs until `server.should_exit` is set.

    Raises
    ------
    BadInput
        A certificate file is missing or malformed.
    """
    return listeners.new(face.app(), host, port, files)
