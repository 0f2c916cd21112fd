"""Structured logging as JSON lines."""

import json
import logging
import sys
from collections.abc import Callable

import structlog


def to_stderr(level: str, serializer: Callable[..., str] = json.dumps) -> None:
    """Configure structlog to write entries of `level` and above to stderr as JSON lines."""
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso"),
            structlog.processors.format_exc_info,
            structlog.processors.JSONRenderer(serializer),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level.upper()]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
