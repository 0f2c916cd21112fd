"""Decide whether to export traces, and import the optional tracing modules."""

import importlib
from collections.abc import Mapping
from types import ModuleType

from scheduler.common import bad_input

ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")


def is_wanted(endpoint: str, environment: Mapping[str, str]) -> bool:
    """Return whether to export spans: an endpoint is configured, and no `OTEL_` variable disables the export."""
    if environment.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return False
    if environment.get("OTEL_TRACES_EXPORTER", "otlp").strip().lower() == "none":
        return False
    return bool(endpoint or any(environment.get(name) for name in ENDPOINTS))


def module(name: str) -> ModuleType:
    """Import a tracing module. Raises `BadInput` if its optional dependencies are not installed."""
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        raise bad_input.BadInput(
            f"traces need the package {error.name}, which is not installed",
            field="otlp_endpoint",
            remedy="install the extra `tracing`, or name no endpoint",
        ) from error
