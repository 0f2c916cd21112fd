"""The type of command-line options that take a number of seconds, or a duration such as ``10m``."""

import math
from typing import Any

import click

from scheduler.common import durations

_UNITS = durations.GO_UNITS | {"d": 86_400 * durations.SECOND}


class Duration(click.types.FloatParamType):
    """Converts to a number of `unit`, which is also what a bare number means. `most` is in that unit too.

    >>> Duration()("1h30m"), Duration()("90"), Duration(unit="m")("2h")
    (5400.0, 90.0, 120.0)
    """

    name = "duration"

    def __init__(self, most: float = math.inf, unit: str = "s") -> None:
        self._most, self._unit = most, unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the number, or raise a usage error that names the option."""
        try:
            amount = float(str(value))
        except ValueError:
            parsed = durations.nanoseconds(str(value), _UNITS)
            amount = math.nan if parsed is None else parsed / _UNITS[self._unit]
        if math.isnan(amount) or amount < 0:
            self.fail(f"{str(value)[:40]!r} is not a duration; write one such as 90s, 10m, 1h30m or 7d", param, ctx)
        if amount > self._most:
            self.fail(f"{str(value)[:40]} is too long; write at most {self._most}{self._unit}", param, ctx)
        return amount
