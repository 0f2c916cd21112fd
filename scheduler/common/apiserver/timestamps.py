"""Times as the API server writes them: RFC 3339, UTC, in whole seconds (``Time``) or with microseconds (``MicroTime``)."""

import datetime
import time


def now() -> float:
    """Return the Unix time. This is the default for code with an injectable wall clock."""
    return time.time()


def timestamp(at_s: float | None = None) -> str:
    """Return a ``Time`` for seconds since 1970, for now by default.

    >>> timestamp(1_700_000_000.9)
    '2023-11-14T22:13:20Z'
    """
    return _utc(at_s).strftime("%Y-%m-%dT%H:%M:%SZ")


def micro_timestamp(at_s: float | None = None) -> str:
    """Return a ``MicroTime``, as Leases and Events have it.

    >>> micro_timestamp(1_700_000_000.25)
    '2023-11-14T22:13:20.250000Z'
    """
    return _utc(at_s).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def seconds(stamp: str) -> float:
    """Return the seconds since 1970 of a ``Time`` or ``MicroTime``; a stamp without a zone is in UTC.

    >>> seconds("2023-11-14T22:13:20Z")
    1700000000.0
    """
    moment = datetime.datetime.fromisoformat(stamp)
    return (moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)).timestamp()


def _utc(at_s: float | None) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(time.time() if at_s is None else at_s, datetime.UTC)
