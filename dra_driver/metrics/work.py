"""The driver's own work: calls of the kubelet by method and code, claims, and publications of slices."""

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import Any, TypedDict, Unpack

import grpc
import prometheus_client

from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import prepared_claims
from dra_driver.kubelet import plugin
from dra_driver.publish import publish_locks, publisher
from scheduler.common.apiserver import client

CALLS = {"prepare": "NodePrepareResources", "unprepare": "NodeUnprepareResources"}
CALL_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 45.0)
PUBLISH_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)


class WorkMetrics:
    """Counters and histograms in a registry of their own."""

    def __init__(self) -> None:
        registry = self.registry = prometheus_client.CollectorRegistry()
        self.calls = prometheus_client.Counter(
            "muster_dra_grpc_requests",
            "Calls from the kubelet, by method and gRPC code.",
            ["method", "code"],
            registry=registry,
        )
        self.seconds = prometheus_client.Histogram(
            "muster_dra_grpc_request_duration_seconds",
            "Duration of the kubelet's calls, including failed ones.",
            ["method"],
            buckets=CALL_S,
            registry=registry,
        )
        self.running = prometheus_client.Gauge(
            "muster_dra_grpc_requests_inflight",
            "Calls from the kubelet that are in progress.",
            ["method"],
            registry=registry,
        )
        self.claims = prometheus_client.Counter(
            "muster_dra_claims",
            "Claims that the kubelet asked to prepare or unprepare, by result: ok or failed.",
            ["method", "result"],
            registry=registry,
        )
        self.publications = prometheus_client.Histogram(
            "muster_dra_publish_duration_seconds",
            "Time taken to bring the ResourceSlices up to date, including checks that needed no write.",
            ["result"],
            buckets=PUBLISH_S,
            registry=registry,
        )
        for method in CALLS.values():  # so that a rate is there before the first failure
            self.calls.labels(method, "OK")
            self.seconds.labels(method)
            for result in ("ok", "failed"):
                self.claims.labels(method, result)
        for result in ("ok", "failed"):
            self.publications.labels(result)

    def ended(self, call: plugin.Call) -> None:
        """Count the claims of a call."""
        method = CALLS[call.method]
        self.claims.labels(method, "failed").inc(call.failed)
        self.claims.labels(method, "ok").inc(max(0, call.claims - call.failed))


class Plugin(plugin.Plugin):
    """Measures each call, also one that ends with an error of the driver or is given up by the kubelet."""

    def __init__(
        self,
        own: claim_owner.ClaimOwner,
        work: WorkMetrics,
        *,
        prepared_claim: Callable[[prepared_claims.Claim], None],
        ended: Callable[[plugin.Call], None],
    ) -> None:
        super().__init__(own, prepared_claim=prepared_claim, ended=ended)
        self._work = work

    async def serve(
        self, method: str, context: grpc.aio.ServicerContext[Any, Any], claims: Sequence[Any]
    ) -> dict[str, Any]:
        call, began, code = CALLS[method], time.monotonic(), "OK"
        with self._work.running.labels(call).track_inprogress():
            try:
                return await super().serve(method, context, claims)
            except asyncio.CancelledError:
                code = "CANCELLED"
                raise
            except BaseException:
                code = "UNKNOWN"  # what gRPC makes of an exception
                raise
            finally:
                self._work.calls.labels(call, code).inc()
                self._work.seconds.labels(call).observe(time.monotonic() - began)


class PublisherOptions(TypedDict, total=False):
    """The keyword arguments of a publisher."""

    lists: bool
    lock: publish_locks.PublishLock | None


class Publisher(publisher.Publisher):
    """Measures each publication."""

    def __init__(
        self,
        api: client.Client,
        node_name: str,
        driver: str,
        work: WorkMetrics,
        owned: bool = False,
        **options: Unpack[PublisherOptions],
    ) -> None:
        super().__init__(api, node_name, driver, owned, **options)
        self._publications = work.publications

    async def publish(self) -> None:
        began, result = time.monotonic(), "failed"
        try:
            await super().publish()
            result = "ok"
        finally:
            self._publications.labels(result).observe(time.monotonic() - began)
