"""Parses durations that are written as numbers with units, such as ``1h30m``."""

import re
from collections.abc import Mapping
from fractions import Fraction

SECOND = 10**9

GO_UNITS = {"ns": 1, "us": 1000, "µs": 1000, "μs": 1000, "ms": 10**6, "s": SECOND, "m": 60 * SECOND, "h": 3600 * SECOND}
"""The units of Go's ``time.ParseDuration``, in nanoseconds."""

_PART = re.compile(r"([0-9]{1,100}(?:\.[0-9]{0,100})?|\.[0-9]{1,100})([^0-9.]+)")


def nanoseconds(text: str, units: Mapping[str, int] = GO_UNITS) -> int | None:
    """Parse a duration in Go's syntax, or return None if it is invalid. The caller checks the range.

    >>> nanoseconds("-1m1.5s"), nanoseconds("0"), nanoseconds("5"), nanoseconds("1d"), nanoseconds("")
    (-61500000000, 0, None, None, None)
    """
    rest = text[1:] if text.startswith(("+", "-")) else text
    total, at = 0, 1 if rest == "0" else 0
    while at < len(rest) or not rest:
        part = _PART.match(rest, at)
        if part is None or part[2] not in units:
            return None
        total, at = total + int(Fraction(part[1]) * units[part[2]]), part.end()
    return -total if text.startswith("-") else total
