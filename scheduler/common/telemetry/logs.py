"""Log lines of JSON, which every log collector reads."""

import json
import logging
import sys
from collections.abc import Callable

import structlog


def to_stderr(level: str, serializer: Callable[..., str] = json.dumps) -> None:
    """Write what is logged from a level on."""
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
