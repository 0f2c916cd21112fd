"""Enables tracing if an endpoint is configured. Otherwise the OpenTelemetry packages are not needed."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

import prometheus_client

from scheduler.common.telemetry import endpoints

if TYPE_CHECKING:
    from scheduler.programs.service.tracing import exporter


def begin(
    endpoint: str, identity: str, registry: prometheus_client.CollectorRegistry, environment: Mapping[str, str]
) -> exporter.Tracing | None:
    """Start exporting OpenTelemetry traces and return the exporter, or None if no endpoint is set.

    Raises
    ------
    BadInput
        The packages are missing.
    """
    if not endpoints.is_wanted(endpoint, environment):
        return None
    tracing: exporter.Tracing = endpoints.module("scheduler.programs.service.tracing.exporter").begin(
        endpoint, identity, registry
    )
    return tracing
