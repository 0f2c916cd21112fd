"""Export spans in batches over OTLP/HTTP. Spans that cannot be sent are dropped and counted.

All of the SDK's `OTEL_` variables apply: sampler, limits, batches, headers, certificates, resource. See
opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables.
"""

import logging
import os
from collections.abc import Sequence

import prometheus_client
import structlog
from opentelemetry.exporter.otlp.proto.http import trace_exporter
from opentelemetry.sdk.trace import ReadableSpan, export

CLOSE_S = 3.0
"""How long shutdown waits for the remaining spans to be sent."""

MAX_QUEUE = 2048
"""The default capacity of the export queue. `OTEL_BSP_MAX_QUEUE_SIZE` overrides it."""

PATH = "/v1/traces"

log = structlog.get_logger()


def counter(registry: prometheus_client.CollectorRegistry, name: str, words: str) -> prometheus_client.Counter:
    """Register a counter of spans by result (exported, failed, dropped), with each series initialized to zero."""
    spans = prometheus_client.Counter(name, words, ["result"], registry=registry)
    for result in ("exported", "failed", "dropped"):
        spans.labels(result)
    return spans


def otlp(endpoint: str) -> trace_exporter.OTLPSpanExporter:
    """Return an exporter to a collector.

    Parameters
    ----------
    endpoint : str
        Base URL of the collector, to which ``/v1/traces`` is added; "" takes it from the environment.
    """
    logging.getLogger("opentelemetry").setLevel(logging.CRITICAL)  # `Counted` logs it, once
    return trace_exporter.OTLPSpanExporter(
        endpoint=endpoint.rstrip("/").removesuffix(PATH) + PATH if endpoint else None
    )


class Counted(export.SpanExporter):
    """Wraps an exporter to count exported and failed spans, and logs when exports start to fail or recover."""

    def __init__(self, inner: export.SpanExporter, counter: prometheus_client.Counter) -> None:
        self._inner, self._counter = inner, counter
        self._failing = False
        self.done = 0

    def export(self, spans: Sequence[ReadableSpan]) -> export.SpanExportResult:
        result = export.SpanExportResult.FAILURE
        try:
            result = self._inner.export(spans)
        finally:
            failed = result is not export.SpanExportResult.SUCCESS
            self.done += len(spans)
            self._counter.labels("failed" if failed else "exported").inc(len(spans))
            if failed is not self._failing:
                self._failing = failed
                log.warning("spans can't be exported" if failed else "spans are exported again", spans=len(spans))
        return result

    def shutdown(self) -> None:
        self._inner.shutdown()


class Bounded(export.BatchSpanProcessor):
    """Drops spans, and counts them, while too many wait to be sent."""

    def __init__(self, exporter: Counted, counter: prometheus_client.Counter, most: int = MAX_QUEUE) -> None:
        self._limit = int(os.environ.get("OTEL_BSP_MAX_QUEUE_SIZE") or most)
        super().__init__(exporter, max_queue_size=self._limit)
        self._exporter, self._counter, self._taken = exporter, counter, 0

    def on_end(self, span: ReadableSpan) -> None:
        if span.context is None or not span.context.trace_flags.sampled:
            return
        if self._taken - self._exporter.done >= self._limit:
            self._counter.labels("dropped").inc()
            return
        self._taken += 1
        super().on_end(span)
