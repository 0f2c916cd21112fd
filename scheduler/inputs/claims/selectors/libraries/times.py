"""Durations and timestamps.

References
----------
Go's package time: ``ParseDuration`` and RFC 3339. github.com/google/cel-spec, language definition: date and time functions.
"""

import datetime
import re
import zoneinfo
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from typing import Any

from scheduler.common import durations
from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.cel_device import CelError, Duration, Timestamp

SECOND, UNITS = durations.SECOND, durations.GO_UNITS
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
FIRST_S, LAST_S = -62_135_596_800, 253_402_300_799
"""The range of valid timestamps in Unix seconds, from the year 1 to the year 9999."""

_MOMENT = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:[.,](\d+))?(Z|[-+]\d\d:[0-5]\d)", re.ASCII)


def duration(value: Any) -> Duration:
    """Return ``duration(value)``.

    >>> duration("-1m1.5s")
    Duration(ns=-61500000000)
    """
    if isinstance(value, Duration):
        return value
    total = durations.nanoseconds(value)
    if total is None:
        raise CelError(f"{value!r} is not a duration")
    return _duration(total)


def _duration(ns: int) -> Duration:
    return Duration(cel_device.integer(ns))


def timestamp(value: Any) -> Timestamp:
    """Implement CEL's ``timestamp(value)``, for an RFC 3339 string or Unix seconds."""
    if isinstance(value, Timestamp):
        return value
    if type(value) is int:
        return _timestamp(value * SECOND, 0)
    match = _MOMENT.fullmatch(value)
    if match is None:
        raise CelError(f"{value!r} is not a timestamp")
    moment = datetime.datetime.fromisoformat(match[1] + match[3])
    seconds = (moment - EPOCH) // datetime.timedelta(seconds=1)
    offset_s = int((moment.utcoffset() or datetime.timedelta()).total_seconds())
    return _timestamp(seconds * SECOND + int((match[2] or "")[:9].ljust(9, "0")), offset_s)


def _timestamp(ns: int, offset_s: int) -> Timestamp:
    if not FIRST_S <= ns // SECOND <= LAST_S:
        raise CelError("the timestamp is not in the years 1 to 9999")
    return Timestamp(ns, offset_s)


def added(sign: int, a: Duration | Timestamp, b: Duration | Timestamp) -> Duration | Timestamp | None:
    """Return ``a + sign * b``, or None if CEL does not define that operation for these types."""
    ns = a.ns + sign * b.ns
    if isinstance(b, Duration):
        return _timestamp(ns, a.offset_s) if isinstance(a, Timestamp) else _duration(ns)
    if isinstance(a, Duration):
        return _timestamp(ns, b.offset_s) if sign > 0 else None
    return _duration(ns) if sign < 0 else None


def text(value: Duration | Timestamp) -> str:
    """Format a duration in seconds, or a timestamp in RFC 3339, as CEL's ``string()`` does."""
    if isinstance(value, Duration):
        return f"{Decimal(repr(value.ns / SECOND)).normalize():f}s"
    moment = _local(value, datetime.timezone(datetime.timedelta(seconds=value.offset_s))).isoformat()
    fraction = f".{value.ns % SECOND:09}".rstrip("0").rstrip(".")
    return moment[:19] + fraction + (moment[19:] if value.offset_s else "Z")


def _local(value: Timestamp, zone: datetime.tzinfo) -> datetime.datetime:
    return (EPOCH + datetime.timedelta(seconds=value.ns // SECOND)).astimezone(zone)


def _zone(name: str) -> datetime.tzinfo:
    if name in ("", "UTC"):
        return datetime.UTC
    if ":" in name:
        hours, minutes = map(int, name.split(":"))
        return datetime.timezone(datetime.timedelta(hours=hours, minutes=-minutes if name[0] == "-" else minutes))
    try:
        return zoneinfo.ZoneInfo(name)
    except zoneinfo.ZoneInfoNotFoundError, OSError:
        raise CelError(f"Muster's host does not know the time zone {name!r}") from None


def _field(read: Callable[[datetime.datetime], int]) -> cel_device.Function:
    return (0, 1), lambda value, zone="": read(_local(value, _zone(zone)))


def _whole(unit: str) -> cel_device.Function:
    return 0, lambda value: int(Fraction(value.ns, UNITS[unit]))


def _milliseconds(value: Timestamp, zone: str = "") -> int:
    _zone(zone)  # The zone does not affect milliseconds, but an unknown zone is an error.
    return value.ns % SECOND // UNITS["ms"]


OF_DURATIONS = {"getHours": _whole("h"), "getMinutes": _whole("m"), "getSeconds": _whole("s")}
OF_DURATIONS["getMilliseconds"] = _whole("ms")

OF_TIMESTAMPS: dict[str, cel_device.Function] = {
    "getFullYear": _field(lambda moment: moment.year),
    "getMonth": _field(lambda moment: moment.month - 1),
    "getDayOfYear": _field(lambda moment: moment.timetuple().tm_yday - 1),
    "getDayOfMonth": _field(lambda moment: moment.day - 1),
    "getDate": _field(lambda moment: moment.day),
    "getDayOfWeek": _field(lambda moment: moment.isoweekday() % 7),
    "getHours": _field(lambda moment: moment.hour),
    "getMinutes": _field(lambda moment: moment.minute),
    "getSeconds": _field(lambda moment: moment.second),
    "getMilliseconds": ((0, 1), _milliseconds),
}
