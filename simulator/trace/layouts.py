"""Locates the table in a text file: its separator, its header line, and the empty rows and totals to skip.

Spreadsheets and people put titles above a table, sums below it and semicolons between its cells. A regular table costs
one look at its first lines; only others are split line by line.
"""

import csv
import io
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from simulator.trace import bad_rows, jobs

SEPARATORS = (",", ";", "\t", "|")

OWN = frozenset({"name", "submit_s", "duration_s"})
"""A first line with these columns is a header: cells below it may hold any separator."""

HEAD_LINES = 60
HEAD_CHARACTERS = 1 << 18
MAX_LINE = 1 << 20
"""A first line that is longer is no header."""

HEADED_MILLI = 700
"""Share of the columns that have a name, at least: titles and group names leave most cells empty."""

TOTALS = frozenset(
    {"total", "totals", "sum", "grand total", "summe", "gesamt", "gesamtsumme", "somme", "totale", "suma", "subtotal"}
)

type Record = list[str]


@dataclass(frozen=True, slots=True)
class Layout:
    """The separator of a table, and the position of its header in the text.

    Attributes
    ----------
    separator : str
    start, line : int
        Offset and 1-based line of the header.
    """

    separator: str
    start: int
    line: int


def of(file: str, words: str) -> Layout:
    """Return the layout of a table, as its first lines show it.

    Raises
    ------
    TraceError
        The text has no lines.
    """
    head = words[:HEAD_CHARACTERS]
    if "\n" not in head and len(words) >= MAX_LINE:
        raise jobs.TraceError("a line of more than a million characters: this is no table", file=file, line=1)
    lines = head.split("\n")[:HEAD_LINES]
    for separator in SEPARATORS:
        if set(lines[0].split(separator)) >= OWN:
            return Layout(separator, 0, 1)
    said = next((line[4:5] for line in lines[:1] if line.lower().startswith("sep=")), "")
    skipped = 1 if said else 0
    candidates = [said] if said and said in SEPARATORS else SEPARATORS
    separator = max(candidates, key=lambda each: _evenness(lines[skipped:], each))
    row = skipped + _header(list(records(lines[skipped:], separator)))
    return Layout(separator, sum(len(line) + 1 for line in lines[:row]), row + 1)


def records(lines: Sequence[str], separator: str) -> Iterator[Record]:
    """Split lines one by one; what is no record is one cell."""
    for line in lines:
        try:
            yield [cell.strip() for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True), [])]
        except csv.Error:
            yield [line]


def _filled(record: Record) -> int:
    """Return the cells of a record up to the last that is not empty."""
    return next((len(record) - index for index, cell in enumerate(reversed(record)) if cell), 0)


def _evenness(lines: Sequence[str], separator: str) -> tuple[int, int]:
    """Return how many lines have the most frequent number of cells, above one, and that number."""
    widths = Counter(width for record in records(lines, separator) if (width := _filled(record)) > 1)
    width, count = max(widths.items(), key=lambda item: (item[1], item[0]), default=(0, 0))
    return count, width


def _header(records: Sequence[Record]) -> int:
    """Return the first record with nearly as many cells as most have, else the first that is not empty."""
    widths = Counter(width for record in records if (width := _filled(record)))
    width = max(widths.items(), key=lambda item: (item[1], item[0]), default=(0, 0))[0]
    named = (i for i, record in enumerate(records) if sum(map(bool, record)) >= max(HEADED_MILLI * width / 1000, 1))
    return next(named, 0)


def rows(
    file: str, words: str, layout: Layout, width: int, skipped: bad_rows.Skipped | None = None
) -> tuple[list[Record], list[int]]:
    """Return the records below the header of an irregular table, and the line of each; rows without values are left out.

    Raises
    ------
    TraceError
        A row has more or fewer values than the header has names, unless `skipped` collects such rows.
    """
    reader = csv.reader(
        io.StringIO(words[layout.start :]), delimiter=layout.separator, strict=True, skipinitialspace=True
    )
    records, lines, last = [], [], 0
    try:
        for record in reader:
            line, last = layout.line + last, reader.line_num
            filled = sum(1 for cell in record if cell.strip())
            if not filled:
                continue
            if len(record) != width:
                if any(cell.strip() for cell in record[width:]) or len(record) < width:
                    if skipped is None:
                        raise ragged(file, line, len(record), width)
                    skipped.errors.append(ragged(file, line, len(record), width))
                    continue
                record = record[:width]
            records.append(record)
            lines.append(line)
    except csv.Error as error:
        raise jobs.TraceError(f"not a CSV row ({error})", file=file, line=layout.line + last, remedy=ROWS) from error
    if skipped:
        skipped.check(len(records) - 1)
    return records[1:], lines[1:]


ROWS = "write one row per line, with as many fields as the header has"


def ragged(file: str, line: int, fields: int, width: int) -> bad_rows.RowError:
    """Return the error that a row of another width deserves."""
    return bad_rows.RowError(f"{fields} fields, the header has {width}", file=file, line=line, remedy=ROWS)


def is_total(last: Sequence[str | None], above: Iterable[Iterable[str | None]]) -> bool:
    """Return whether the last row of a table sums the others up: it says so, and a number in it is a sum of those above.

    Parameters
    ----------
    above : iterable of iterable
        The other rows, by column.

    Examples
    --------
    >>> is_total(["Total", None, "16"], [["a", "b"], ["0", "60"], ["8", "8"]])
    True
    >>> is_total(["total", "5", "1"], [["a", "b"], ["0", "60"], ["8", "8"]])
    False
    """
    if not any((cell or "").strip(" :.").casefold() in TOTALS for cell in last):
        return False
    sums = [(_number(cell), [_number(value) for value in column]) for cell, column in zip(last, above, strict=True)]
    return any(
        total is not None and total and abs(total - sum(value or 0 for value in column)) <= 1e-3 * abs(total)
        for total, column in sums
    )


def _number(cell: str | None) -> float | None:
    try:
        return float((cell or "").replace(",", "."))
    except ValueError:
        return None
