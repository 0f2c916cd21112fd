"""Exports the spans of gangs to a collector from a background thread."""

import asyncio
import threading
import time

import prometheus_client
from opentelemetry.sdk import resources
from opentelemetry.sdk.trace import TracerProvider, export

from scheduler.common.telemetry import span_exports
from scheduler.programs.service.tracing import spans


class Tracing:
    """The OpenTelemetry tracer provider with its export pipeline, and the `spans.Spans` listener that feeds it."""

    def __init__(
        self, identity: str, registry: prometheus_client.CollectorRegistry, exporter: export.SpanExporter
    ) -> None:
        counter = span_exports.counter(
            registry,
            "muster_tracing_spans",
            "Trace spans by result: exported, failed (refused by the collector) or dropped (too many were "
            "queued). Present only when tracing is on.",
        )
        ids = spans.Ids()
        resource = resources.Resource.create({"service.name": "muster-scheduler", "service.instance.id": identity})
        self._provider = TracerProvider(resource=resource, id_generator=ids, shutdown_on_exit=False)
        self._provider.add_span_processor(span_exports.Bounded(span_exports.Counted(exporter, counter), counter))
        self.spans = spans.Spans(self._provider, ids)

    def flush(self) -> None:
        """Export all queued spans, blocking until that is done."""
        self._provider.force_flush()

    async def close(self) -> None:
        """Flush and shut down, waiting at most `span_exports.CLOSE_S` so that an unresponsive collector can't block the exit."""
        shutdown_thread = threading.Thread(target=self._provider.shutdown, name="tracing ends", daemon=True)
        shutdown_thread.start()
        until = time.monotonic() + span_exports.CLOSE_S
        while shutdown_thread.is_alive() and time.monotonic() < until:
            await asyncio.sleep(0.02)


def begin(endpoint: str, identity: str, registry: prometheus_client.CollectorRegistry) -> Tracing:
    """Start exporting OpenTelemetry traces.

    Parameters
    ----------
    endpoint : str
        Base URL of a collector, to which ``/v1/traces`` is added; "" takes it from the environment.
    """
    return Tracing(identity, registry, span_exports.otlp(endpoint))
