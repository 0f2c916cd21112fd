"""Sends the spans of requests to a collector, from a thread of the keeper."""

import threading
from collections.abc import Iterable

import prometheus_client
from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.sdk import resources
from opentelemetry.sdk.trace import TracerProvider, id_generator, sampling

from muster_gateway.workers.spans import request_spans
from muster_gateway.workers.spans.request_spans import Place, RequestSpan
from scheduler.common.telemetry import span_exports

MAX_QUEUE = 20_000
"""Spans that wait to be sent, unless ``OTEL_BSP_MAX_QUEUE_SIZE`` says otherwise; the log brings those of a second at once."""


def counter(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Counter:
    """Return the metric of spans."""
    return span_exports.counter(
        registry,
        "muster_gateway_spans",
        "Trace spans of requests by result: exported, failed or dropped. Present only when tracing is on.",
    )


class _Ids(id_generator.RandomIdGenerator):
    """Gives the next span the ids that it is to have."""

    place = Place(1, 1)

    def generate_trace_id(self) -> int:
        return self.place.trace

    def generate_span_id(self) -> int:
        return self.place.span


class SpanExports:
    """Exports spans to a collector; used by one thread at a time.

    Parameters
    ----------
    endpoint : str
        Base URL of a collector, to which ``/v1/traces`` is added; "" takes it from the environment.
    """

    def __init__(self, endpoint: str, registry: prometheus_client.CollectorRegistry) -> None:
        self._ids = _Ids()
        resource = resources.Resource.create({"service.name": "muster-gateway"})
        self._provider = TracerProvider(resource=resource, id_generator=self._ids, shutdown_on_exit=False)
        spans = counter(registry)
        exporter = span_exports.Counted(span_exports.otlp(endpoint), spans)
        self._provider.add_span_processor(span_exports.Bounded(exporter, spans, MAX_QUEUE))
        self._tracer = self._provider.get_tracer("muster")

    def add_entries(self, entries: Iterable[bytes]) -> None:
        """Send the spans of what is new in the audit log."""
        for entry in entries:
            for span in request_spans.of(entry):
                self.add(span)

    def add(self, span: RequestSpan) -> None:
        """Send a span soon, if its trace is sampled."""
        if not self._is_sampled(span.place):
            return
        self._ids.place = span.place
        begun = self._tracer.start_span(
            span.name,
            _above(span),
            trace.SpanKind.SERVER if span.name == "decide" else trace.SpanKind.INTERNAL,
            dict(span.attributes),
            [trace.Link(_context(span.plan))] if span.plan else [],
            start_time=int(span.start * 1e9),
        )
        if span.problem:
            begun.set_status(trace.StatusCode.ERROR, span.problem)
        begun.end(int(span.end * 1e9))

    def close(self) -> None:
        """Send what waits, for `span_exports.CLOSE_S` at most; a collector that does not answer keeps nobody from ending."""
        shutdown_thread = threading.Thread(target=self._provider.shutdown, name="spans end", daemon=True)
        shutdown_thread.start()
        shutdown_thread.join(span_exports.CLOSE_S)

    def _is_sampled(self, place: Place) -> bool:
        """Return whether the spans of a trace are wanted: as whoever began it says, else as the sampler draws."""
        if place.is_sampled is not None:
            return place.is_sampled
        drawn = self._provider.sampler.should_sample(None, place.trace, "decide")
        return drawn.decision is sampling.Decision.RECORD_AND_SAMPLE


def _above(span: RequestSpan) -> Context:
    """Return what a span is below, whose own span was sampled."""
    if not span.above:
        return Context()
    return trace.set_span_in_context(trace.NonRecordingSpan(_context(Place(span.place.trace, span.above))), Context())


def _context(place: Place) -> trace.SpanContext:
    flags = trace.TraceFlags.DEFAULT if place.is_sampled is False else trace.TraceFlags.SAMPLED
    return trace.SpanContext(place.trace, place.span, True, trace.TraceFlags(flags))
