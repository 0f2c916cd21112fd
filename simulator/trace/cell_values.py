"""Parses columns of numbers, dates and durations in the notations that spreadsheets and programs use.

The notation is inferred from all cells of a column. If two remain possible, the error names both.
"""

import re
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass

import polars as pl

SPACES = "\u00a0\u202f\u2009' "


def _pattern(form: str) -> str:
    """Return a pattern for whole signed cells; ~ stands for the blanks that part thousands."""
    return f"^[-+]?(?:{form})$".replace("~", SPACES)


POINTED = _pattern(r"\d{1,3}(?:[,~]\d{3})+(?:\.\d+)?")
"""1,234.5"""
COMMAED = _pattern(r"(?:\d{1,3}(?:[.~]\d{3})+|\d+)(?:,\d+)?")
"""1.234,5 and 12,5"""
SURELY_COMMAED = _pattern(r"\d+,(?:\d{1,2}|\d{4,})|0,\d+|\d{4,},\d+|\d{1,3}(?:[.~]\d{3})+,\d+")
SURELY_POINTED = _pattern(
    r"\d{1,3}(?:[,~]\d{3})+\.\d+|\d{1,3}(?:,\d{3}){2,}|\d+\.(?:\d{1,2}|\d{4,})|0\.\d+|\d{4,}\.\d+"
)
EXPONENT = _pattern(r"\d(?:[.,]\d+)?[eE][-+]?\d+")
EITHER = r"^[-+]?[1-9]\d{0,2},\d{3}$"
EITHER_POINT = r"^[-+]?[1-9]\d{0,2}\.\d{3}$"
EITHER_WORDS = "{0} may be a thousand and more or a decimal fraction; write it without the comma"


class AmbiguousCells(ValueError):
    """A column can be read in two ways. `row` is the first ambiguous cell, and the message has the remedy."""

    def __init__(self, row: int, remedy: str) -> None:
        super().__init__(remedy)
        self.row = row


def has_decimal_commas(frame: pl.DataFrame) -> bool | None:
    """Return whether the numbers of a table have decimal commas; None where no cell decides it.

    Examples
    --------
    >>> has_decimal_commas(pl.DataFrame({"a": ["1.200", "5"], "b": ["1.234,5", "3"]}))
    True
    """
    for form, answer in ((SURELY_POINTED, False), (SURELY_COMMAED, True)):
        if any(frame[name].str.contains(form).any() for name in frame.columns):
            return answer
    return None


def numbers(cells: pl.Series, decimal_commas: bool | None = False) -> pl.Series:
    """Return a column as floats; null where a cell is no number.

    Raises
    ------
    AmbiguousCells
        Nothing in the table shows whether its commas are decimal.
    """
    if decimal_commas:
        cells = cells.str.normalize("NFKC").str.strip_chars()
        plain = cells.str.replace_all(f"[.{SPACES}]", "").str.replace(",", ".", literal=True)
        exponents = cells.str.replace(",", ".", literal=True).set(~cells.str.contains(EXPONENT).fill_null(False), None)
        grouped = plain.set(~cells.str.contains(COMMAED).fill_null(False), None)
        return grouped.fill_null(exponents).cast(pl.Float64, strict=False)
    values = cells.cast(pl.Float64, strict=False)
    if decimal_commas is None and cells.str.contains(EITHER_POINT).any():
        row = int(cells.str.contains(EITHER_POINT).fill_null(False).arg_max() or 0)
        raise AmbiguousCells(row, EITHER_WORDS.format(cells[row]).replace("comma", "point"))
    if values.null_count() == cells.null_count():
        return values
    either = cells.str.contains(EITHER).fill_null(False)
    if decimal_commas is None and either.any():
        row = int(either.arg_max() or 0)
        raise AmbiguousCells(row, EITHER_WORDS.format(cells[row]))
    plain = cells.str.normalize("NFKC").str.strip_chars()
    grouped = plain.str.contains(POINTED).fill_null(False)
    joined = plain.str.replace_all(f"[,{SPACES}]", "")
    return plain.zip_with(~grouped, joined).cast(pl.Float64, strict=False)


@dataclass(frozen=True, slots=True)
class DateOrder:
    """An order of day, month and year: its usual name, and the date formats that have it."""

    name: str
    formats: tuple[str, ...]


CLOCKS = (" %H:%M:%S%.f", " %H:%M", " %I:%M:%S %p", " %I:%M %p")
ORDERS = (
    DateOrder("year first", tuple(day + clock for day in ("%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d") for clock in CLOCKS)),
    DateOrder("day first", tuple(day + clock for day in ("%d.%m.%Y", "%d/%m/%Y", "%d-%m-%Y") for clock in CLOCKS)),
    DateOrder("month first", tuple(day + clock for day in ("%m/%d/%Y", "%m-%d-%Y") for clock in CLOCKS)),
    DateOrder("month by name", tuple(day + clock for day in ("%d %b %Y", "%d-%b-%Y", "%b %d %Y") for clock in CLOCKS)),
)

ZONE = r"\s*(?:Z|UTC|GMT|[+-]\d{2}:?\d{2})$"
DAY_NUMBERS = (36_526, 55_153)
"""How spreadsheets count the days from 2000 to 2050, the time of day as a fraction."""

MILLISECONDS_FROM = 1e11
"""Unix times from here on count milliseconds: as seconds they would be after the year 5000."""


def instants(cells: pl.Series) -> pl.Series:
    """Return dates as seconds since 1970; null where a cell is no date. Times without a zone are taken for UTC.

    Raises
    ------
    AmbiguousCells
        Day and month can be exchanged in every cell.

    Examples
    --------
    >>> instants(pl.Series(["2026-11-02T09:00:00+01:00", "2026-11-02T08:00:00Z"])).diff().to_list()
    [None, 0.0]
    >>> instants(pl.Series(["02.11.2026 09:00"])).to_list() == instants(pl.Series(["2026-11-02 09:00"])).to_list()
    True
    """
    plain = cells.str.replace(r"^(\d{4}-\d\d?-\d\d?)[T_]", "${1} ").str.replace(",", "", literal=True)
    offset = _offset_s(plain.str.extract(f"({ZONE})", 1))
    local = plain.str.replace(ZONE, "")
    local = local.zip_with(local.str.contains(":", literal=True).fill_null(True), local + " 00:00")
    readings = {order.name: read for order in ORDERS if (read := _read(local, order)) is not None}
    if not readings:
        return _partly_read(local)
    if {"day first", "month first"} <= set(readings):
        differs = (readings["day first"] != readings["month first"]).fill_null(False)
        if differs.any():
            row = int(differs.arg_max() or 0)
            remedy = f"day and month of {cells[row]} can be exchanged; write the year first"
            raise AmbiguousCells(row, remedy)
    return next(iter(readings.values())) - offset


def _read(local: pl.Series, order: DateOrder) -> pl.Series | None:
    """Return seconds if every cell has a format of this order."""
    values = pl.Series([None] * len(local), dtype=pl.Float64)
    for form in order.formats:
        if values.null_count() == local.null_count():
            break
        parsed = local.str.to_datetime(form, strict=False, time_unit="ns").dt.epoch("ns").cast(pl.Float64) / 1e9
        values = values.fill_null(parsed)
    return values if values.null_count() == local.null_count() else None


def _partly_read(local: pl.Series) -> pl.Series:
    """Return what can be read of a column that has other cells too: the order that fits most."""
    parsed = [
        local.str.to_datetime(form, strict=False, time_unit="ns").dt.epoch("ns").cast(pl.Float64) / 1e9
        for order in ORDERS
        for form in order.formats
    ]
    return min(parsed, key=lambda values: values.null_count())


def _offset_s(zones: pl.Series) -> pl.Series:
    """Return the seconds by which local time is ahead of UTC; 0 without a zone."""
    signs = zones.str.extract(r"([+-])", 1).replace_strict({"+": 1.0, "-": -1.0}, default=0.0, return_dtype=pl.Float64)
    hours = zones.str.extract(r"[+-](\d{2})", 1).cast(pl.Float64)
    minutes = zones.str.extract(r"[+-]\d{2}:?(\d{2})", 1).cast(pl.Float64)
    return (signs * (hours * 3600 + minutes * 60)).fill_null(0.0)


UNITS_S = {"ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0, "w": 604_800.0}
SPELLED = {
    "ms": "ms|msec|millis|milliseconds?",
    "s": "s|sec|secs|seconds?|sekunden?",
    "m": "m|min|mins|minutes?|minuten?",
    "h": "h|hr|hrs|hours?|std|stunden?",
    "d": "d|days?|tage?",
    "w": "w|weeks?|wochen?",
}
PARTS = re.compile(
    rf"(\d+(?:[.,]\d+)?)\s*(?:{'|'.join(f'(?P<{unit}>{names})' for unit, names in SPELLED.items())})(?![a-z])"
)
CLOCK = re.compile(r"^(?:(\d+)(?:-|\s*d(?:ays?)?,?\s+))?(\d+):(\d{2}):(\d{2}(?:[.,]\d+)?)$")
DAYS_AND_HOURS = re.compile(r"^(\d+)-(\d+)(?::(\d{2}))?$")
ISO = re.compile(r"^p(?:(\d+)d)?(?:t(?:(\d+)h)?(?:(\d+)m)?(?:(\d+(?:\.\d+)?)s)?)?$")


def span(words: str) -> float | None:
    """Return a duration in seconds, None if the words are none.

    Examples
    --------
    >>> [span(words) for words in ("1-04:30:00", "4:30:00", "90 min", "1h 30m", "PT2H", "1 day, 0:00:05", "4:30", "soon")]
    [102600.0, 16200.0, 5400.0, 5400.0, 7200.0, 86405.0, None, None]
    """
    text = words.strip().lower()
    if clock := CLOCK.match(text):
        days, hours, minutes, seconds = (float((part or "0").replace(",", ".")) for part in clock.groups())
        return days * 86_400 + hours * 3600 + minutes * 60 + seconds
    if coarse := DAYS_AND_HOURS.match(text):
        days, hours, minutes = (float(part or 0) for part in coarse.groups())
        return days * 86_400 + hours * 3600 + minutes * 60
    if (iso := ISO.match(text)) and any(iso.groups()):
        days, hours, minutes, seconds = (float(part or 0) for part in iso.groups())
        return days * 86_400 + hours * 3600 + minutes * 60 + seconds
    parts = list(PARTS.finditer(text))
    if not parts or PARTS.sub("", text).strip(" ,"):
        return None
    return sum(float(part[1].replace(",", ".")) * UNITS_S[part.lastgroup or "s"] for part in parts)


def spans(cells: pl.Series, other: Callable[[str], float | None] = span) -> pl.Series:
    """Return a column of durations in seconds; null where a cell is none. Equal cells are read once."""
    distinct = cells.drop_nulls().unique(maintain_order=True)
    read = pl.Series([other(words) for words in distinct.to_list()], dtype=pl.Float64)
    return cells.replace_strict(distinct, read, default=None, return_dtype=pl.Float64)


def unit_of(header: str, default: float = 1.0) -> float:
    """Return the seconds of the unit that a column's name gives in brackets or at its end; `default` without any.

    Examples
    --------
    >>> unit_of("Duration (h)"), unit_of("runtime_min"), unit_of("duration"), unit_of("Hours"), unit_of("runMinutes")
    (3600.0, 60.0, 1.0, 3600.0, 60.0)
    """
    plain = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", unicodedata.normalize("NFKC", header).strip()).lower()
    words = re.search(r"(?:^|[\[(/_ ])\s*([a-z]+)\.?\s*[\])]?$", plain)
    if not words:
        return default
    return next((UNITS_S[unit] for unit, names in SPELLED.items() if re.fullmatch(names, words[1])), default)


def are_milliseconds(header: str, times: pl.Series) -> bool:
    """Return whether times that are given as numbers count milliseconds, by their column's name or by their size."""
    least = times.min()
    return isinstance(least, float) and (unit_of(header) == UNITS_S["ms"] or least > MILLISECONDS_FROM)
