"""Starts exporting spans if a collector is configured. Without one, the OpenTelemetry packages are not needed."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

import prometheus_client

from scheduler.common.telemetry import endpoints

if TYPE_CHECKING:
    from muster_gateway.workers.spans import exports


def begin(
    endpoint: str, registry: prometheus_client.CollectorRegistry, environment: Mapping[str, str]
) -> exports.SpanExports | None:
    """Begin to export, None if no endpoint is set.

    Raises
    ------
    BadInput
        The packages are missing.
    """
    if not endpoints.is_wanted(endpoint, environment):
        return None
    begun: exports.SpanExports = endpoints.module("muster_gateway.workers.spans.exports").SpanExports(
        endpoint, registry
    )
    return begun
