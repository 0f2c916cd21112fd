"""Whether spans are to be exported, and the modules for it, whose packages need not be installed."""

import importlib
from collections.abc import Mapping
from types import ModuleType

from scheduler.common import bad_input

ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")


def is_wanted(endpoint: str, environment: Mapping[str, str]) -> bool:
    """Return whether spans are to be exported: an endpoint is named and nothing of ``OTEL_`` speaks against it."""
    if environment.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return False
    if environment.get("OTEL_TRACES_EXPORTER", "otlp").strip().lower() == "none":
        return False
    return bool(endpoint or any(environment.get(name) for name in ENDPOINTS))


def module(name: str) -> ModuleType:
    """Return a module that exports spans.

    Raises
    ------
    BadInput
        The packages are missing.
    """
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        raise bad_input.BadInput(
            f"traces need the package {error.name}, which is not installed",
            field="otlp_endpoint",
            remedy="install the extra `tracing`, or name no endpoint",
        ) from error
