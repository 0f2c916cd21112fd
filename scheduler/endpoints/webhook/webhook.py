"""The HTTP routes and metrics of Muster's admission webhooks."""

import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass

import prometheus_client
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review, extender_messages, registered_paths, request_bodies
from scheduler.endpoints import server
from scheduler.endpoints.webhook import admission, bypass_review, document_review, owner_review, scheduler_review

PATH = "/mutate-pods"
MARK_PATH = "/mark-pods"
OWNERS_PATH = "/review-owners"
DOCUMENTS_PATH = "/review-documents"
BYPASSES_PATH = "/review-bypasses"

OUTCOMES = ("gated", "left", "denied")

type Decide = Callable[[bytes | bytearray], tuple[bytes, admission.AdmissionVerdict | None]]
"""Maps a review's body to the encoded response, and a verdict if the review counts in the metric of outcomes."""

type Admitted = Callable[[str, str, float, Mapping[str, str]], None]
"""Called for each gated pod: decision id, traceparent, when the review came (monotonic clock), attributes."""


@dataclass(frozen=True, slots=True)
class Webhook:
    """Serves the API server's AdmissionReviews from the cluster cache. With `registered`, it answers only at those paths."""

    lookup: admission.ClusterLookup
    seconds: prometheus_client.Histogram
    answers: prometheus_client.Counter
    reviews: prometheus_client.Counter
    trace: admission.Trace = admission.no_traceparent
    admitted: Admitted = lambda *_: None
    documents: Callable[[], document_review.Present | None] = lambda: None
    may_suspend: Callable[[], bool] = lambda: False
    registered: registered_paths.RegisteredPaths | None = None

    @classmethod
    def new(
        cls,
        lookup: admission.ClusterLookup,
        registry: prometheus_client.CollectorRegistry,
        trace: admission.Trace = admission.no_traceparent,
        admitted: Admitted = lambda *_: None,
    ) -> Webhook:
        """Create a webhook and register its metrics in `registry`."""
        seconds = prometheus_client.Histogram(
            "muster_admission_duration_seconds",
            "Time that the webhook takes to answer an admission review.",
            buckets=server.BUCKETS,
            registry=registry,
        )
        answers = prometheus_client.Counter(
            "muster_admission_answers", "Responses of the webhook by HTTP status.", ["code"], registry=registry
        )
        reviews = prometheus_client.Counter(
            "muster_admission_reviews",
            "Pods that the webhook reviewed, by outcome: gated, left (unchanged) or denied.",
            ["outcome"],
            registry=registry,
        )
        answers.labels("200")
        for outcome in OUTCOMES:
            reviews.labels(outcome)
        return cls(lookup, seconds, answers, reviews, trace, admitted)

    def route(self) -> Route:
        """Return the route of the webhook that gates pods."""
        return _route(PATH, self.mutate_pods)

    def routes(self) -> tuple[Route, ...]:
        """Return the routes of all webhooks."""
        return (
            self.route(),
            _route(MARK_PATH, self.mark_pods),
            _route(OWNERS_PATH, self.review_owners),
            _route(DOCUMENTS_PATH, self.review_documents),
            _route(BYPASSES_PATH, self.review_bypasses),
        )

    async def mutate_pods(self, request: Request) -> Response:
        """Gate the pods of managed namespaces that request Muster's devices."""
        return await self._answer(request, lambda body: admission.review_pod(self.lookup, body, self.trace, self._warn))

    async def mark_pods(self, request: Request) -> Response:
        """Opt pods of unmanaged namespaces in to the extender if they use Muster's devices."""
        return await self._answer(request, lambda body: admission.review_unmanaged_pod(self.lookup, body))

    async def review_owners(self, request: Request) -> Response:
        """Validate the Muster annotations of Jobs and other workloads."""
        return await self._answer(request, lambda body: owner_review.decided(body, self._warn, self.may_suspend()))

    async def review_documents(self, request: Request) -> Response:
        """Validate a muster.dev custom resource."""
        return await self._answer(request, lambda body: (document_review.decided(self.documents(), body), None))

    async def review_bypasses(self, request: Request) -> Response:
        """Refuse a pod that would escape quotas, time limits or reservations."""
        return await self._answer(request, lambda body: (bypass_review.decided(self.documents(), body), None))

    async def _answer(self, request: Request, decide: Decide) -> Response:
        """Serve an AdmissionReview through `decide`, and record metrics and traces. A malformed review gets a 400."""
        if _is_proxied(request):
            return self._refuse("reviews are not accepted through the API server's proxy")
        if self.registered is not None and not await self.registered.includes(request.scope["path"]):
            return self._refuse(registered_paths.REFUSAL, 403)
        try:
            body = await request_bodies.read(request, admission_review.MAX_BYTES)
            begin, came = time.perf_counter(), time.monotonic()
            response, verdict = decide(body)
        except extender_messages.BadRequest as error:
            return self._refuse(str(error))
        except ClientDisconnect:
            return self._refuse("the client closed the connection before it had sent the whole body")
        self.seconds.observe(time.perf_counter() - begin)
        self.answers.labels("200").inc()
        if verdict is not None:
            self.reviews.labels(verdict.outcome).inc()
        if verdict is not None and verdict.membership is not None:
            stamp = verdict.membership
            self.admitted(stamp.decision_id, stamp.traceparent, came, {"pod": stamp.where, "muster.gang": stamp.gang})
        return Response(response, media_type="application/json")

    def _warn(self, spec: JsonObject) -> Iterator[str]:
        return scheduler_review.warnings(self.documents(), spec)

    def _refuse(self, problem: str, status: int = 400) -> Response:
        self.answers.labels(str(status)).inc()
        return server.error_response(status, problem)


def _route(path: str, handler: Callable[[Request], Awaitable[Response]]) -> Route:
    return Route(path + "{secret:path}", handler, methods=["POST"])


def _is_proxied(request: Request) -> bool:
    """Return whether a user has sent a request through the API server's proxy, which no NetworkPolicy can keep out.

    Whoever may use `kubectl muster` can do that, also during an upgrade, when the paths have no secret. The proxy sets
    this header on all requests but those that ask for a protocol upgrade.
    """
    upgrades = any("upgrade" in each.lower() for each in request.headers.getlist("connection"))
    return upgrades or "x-forwarded-uri" in request.headers
