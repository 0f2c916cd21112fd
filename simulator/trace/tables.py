"""Strict tables from CSV and Parquet files: every bad cell is reported with file, line, field and remedy.

Everything is read as text and converted here, because a reader that guesses types turns bad input into other numbers.
"""

import csv
import dataclasses
import datetime
import difflib
import io
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import polars as pl
import python_calamine
from numpy.typing import ArrayLike, NDArray

from scheduler.common import saved_files
from simulator.trace import bad_rows, caveats, cell_values, content, jobs, layouts, spreadsheets

MAX_ROWS = 20_000_000

PARQUET_MAGIC = b"PAR1"
WORKBOOK_MAGIC = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
"""Excel since 2007 and OpenDocument; Excel before."""

TRAILING_ROWS = layouts.ROWS

NAMELESS = "column without name "

IN_MILLISECONDS = "write seconds; or, for milliseconds, end the name of each such column with _ms, as in submit_ms"


@dataclass(frozen=True, slots=True, eq=False)
class Table:
    """Columns of text, with the line that every row came from.

    Attributes
    ----------
    file : str
        As the user named it.
    frame : polars.DataFrame
        Text columns; null where a cell is empty.
    first_line : int
        Line of row 0; 1 for Parquet, where rows are numbered instead.
    odd_lines : ndarray of int64 or None
        Line of each row, where lines and rows do not run in step.
    commas : bool or None
        Whether numbers have decimal commas; None where nothing shows it.
    notes : list of str
        What was left out or assumed, for people; shared by tables that are made of this one.
    skipped : Skipped
        The invalid rows that were left out.
    """

    file: str
    sha256: str
    frame: pl.DataFrame
    first_line: int = 2
    odd_lines: NDArray[np.int64] | None = None
    commas: bool | None = False
    notes: list[str] = dataclasses.field(default_factory=list)
    skipped: bad_rows.Skipped = dataclasses.field(default_factory=bad_rows.Skipped)

    def __len__(self) -> int:
        return self.frame.height

    def line(self, row: int) -> int:
        """Return the line of a row."""
        return int(self.odd_lines[row]) if self.odd_lines is not None else row + self.first_line

    def error(self, row: int, field: str, problem: str, remedy: str = "") -> jobs.TraceError:
        """Return the error that a cell deserves."""
        value = self.frame[field][row] if field in self.frame.columns else None
        words = "" if value is None else str(value)
        return jobs.TraceError(problem, file=self.file, line=self.line(row), field=field, value=words, remedy=remedy)

    def refuse(self, field: str, bad: ArrayLike, problem: str, remedy: str = "") -> None:
        """Raise a `RowError` for the rows of a mask, if there are any."""
        if len(rows := np.flatnonzero(bad)):
            first = self.error(int(rows[0]), field, problem)
            error = bad_rows.RowError(
                problem, file=self.file, line=first.line, field=field, value=first.value, remedy=remedy
            )
            error.others = tuple(np.setdiff1d(self.lines()[rows], first.line).tolist())
            raise error

    def lines(self) -> NDArray[np.int64]:
        """Return the line of every row."""
        if self.odd_lines is None:
            return np.arange(len(self), dtype=np.int64) + self.first_line
        return self.odd_lines[: len(self)]

    def take(self, rows: NDArray[np.int64]) -> Table:
        """Return some rows, by number."""
        return replace(self, frame=self.frame[rows], odd_lines=self.lines()[rows])

    def note(self, rows: ArrayLike, reason: str) -> None:
        """Add a note about the rows of a mask, if there are any."""
        self.notes.extend(
            caveats.note("row", reason, (f"line {self.line(row)}" for row in np.flatnonzero(rows).tolist()))
        )

    def need(self, required: Iterable[str], optional: Iterable[str] = ()) -> Table:
        """Return the table with these columns, called so whatever their letter case and blanks; notes name the others.

        Raises
        ------
        TraceError
            A column is missing, or has nearly the name of an optional one.
        """
        required, header = (
            list(required),
            self.line(0) - 1 if self.odd_lines is not None else max(self.first_line - 1, 1),
        )
        known = {plain(name): name for name in (*optional, *required)}
        named = {field: known[plain(field)] for field in self.frame.columns if plain(field) in known}
        for field in required:
            if field not in named.values():
                remedy = f"the header must name {', '.join(required)}"
                raise jobs.TraceError("this column is missing", file=self.file, line=header, field=field, remedy=remedy)
        unknown = [field for field in self.frame.columns if field not in named]
        for field in unknown:
            meant = difflib.get_close_matches(plain(field), set(known) - set(map(plain, named)), 1, 0.85)
            if meant:
                remedy = f"did you mean {known[meant[0]]}?"
                raise jobs.TraceError("unknown column", file=self.file, line=header, field=field, remedy=remedy)
        if unknown:
            self.notes.append(f"columns that were not used: {', '.join(unknown)}")
        return replace(self, frame=self.frame.select(list(named)).rename(named))

    def without(self, rows: pl.Series) -> Table:
        """Return the table without some rows; the others keep their lines."""
        kept = ~rows
        if not kept.any():
            raise jobs.TraceError("the table has no rows", file=self.file)
        return replace(self, frame=self.frame.filter(kept), odd_lines=self.lines()[kept.to_numpy()])

    def emptied(self, field: str, words: Iterable[str]) -> Table:
        """Return the table with a column in which cells with one of these words are empty."""
        cells = self.frame[field]
        empty = cells.str.to_lowercase().is_in(list(words)).fill_null(True)
        return replace(self, frame=self.frame.with_columns(cells.set(empty, None).alias(field)))

    def has(self, field: str) -> bool:
        """Return whether there is such a column."""
        return field in self.frame.columns

    def text(self, field: str, default: str | None = None) -> pl.Series:
        """Return a column of text; empty cells need a default."""
        column = self._cells(field, default is not None)
        return column if default is None else column.fill_null(default)

    def integers(self, field: str, low: int, high: int, default: int | None = None) -> NDArray[np.int64]:
        """Return a column of whole numbers within bounds, both inclusive."""
        cells = self._cells(field, default is not None)
        values = cells.cast(pl.Int64, strict=False)
        if self.commas or values.null_count() > cells.null_count():
            floats = self._floats(field, cells)
            values = floats.set(floats != floats.floor(), None).cast(pl.Int64, strict=False)
        bad = cells.is_not_null() & (values.is_null() | (values < low) | (values > high)).fill_null(True)
        self.refuse(field, bad, f"not a whole number from {low} to {high}")
        return (values if default is None else values.fill_null(default)).to_numpy()

    def numbers(self, field: str, low: float, high: float, default: float | None = None) -> NDArray[np.float64]:
        """Return a column of finite numbers within bounds, both inclusive."""
        cells = self._cells(field, default is not None)
        return self._bounded(field, self._floats(field, cells), low, high, default)

    def spans(self, field: str, high: float, default: float | None = None, unit_s: float = 1.0) -> NDArray[np.float64]:
        """Return a column of durations in seconds, given as numbers of `unit_s` seconds, or as 1-04:30:00 or 90 min."""
        self._cells(field, default is not None)
        return self._bounded(field, self.spans_or_null(field, unit_s), 0, high, default, IN_MILLISECONDS)

    def spans_or_null(
        self, field: str, unit_s: float = 1.0, parse: Callable[[str], float | None] = cell_values.span
    ) -> pl.Series:
        """Return what `spans` does, with null where a cell is no duration."""
        cells = self.frame[field]
        values = self._floats(field, cells) * unit_s
        if values.null_count() > cells.null_count():
            values = values.fill_null(cell_values.spans(cells, parse))
        return values

    def instants(self, field: str, high: float, default: float | None = None) -> NDArray[np.float64]:
        """Return a column of times in seconds, given as numbers (also Unix time in milliseconds) or as dates from 1970 on."""
        values, _ = self._moments(field, default is not None)
        return self._bounded(field, values, 0, high, default, IN_MILLISECONDS)

    def since(self, field: str, high: float) -> NDArray[np.float64]:
        """Return a column of times as `instants` does, but dates as seconds since the first of them."""
        values, dated = self._moments(field, False)
        checked = self._bounded(field, values, 0, high, None, IN_MILLISECONDS)
        if not dated:
            return checked
        begin = float(checked.min())
        self.notes.append(f"times count from {datetime.datetime.fromtimestamp(begin, datetime.UTC):%Y-%m-%d %H:%M:%S}")
        return checked - begin

    def _moments(self, field: str, may_be_empty: bool) -> tuple[pl.Series, bool]:
        """Return a column of times in seconds, and whether they are dates."""
        cells = self._cells(field, may_be_empty)
        values = self._floats(field, cells)
        if values.null_count() == len(values) > cells.null_count():
            moments = self._unambiguous(field, lambda: cell_values.instants(cells))
            if moments.null_count() == len(moments):
                raise self.error(
                    int(cells.is_not_null().arg_max() or 0), field, "not a time", "write 2023-11-16 18:17:03"
                )
            return moments, True
        if cell_values.are_milliseconds(field, values):
            return values / 1000, False
        if (values.is_between(*cell_values.DAY_NUMBERS) | values.is_null()).all() and (values % 1 > 0).any():
            remedy = "these may be a spreadsheet's day numbers: give the column a date format"
            raise self.error(int(values.is_not_null().arg_max() or 0), field, "two readings", remedy)
        return values, False

    def counts_milliseconds(self, field: str) -> bool:
        """Return whether a column of times has numbers that are milliseconds."""
        return cell_values.are_milliseconds(field, self._floats(field, self.frame[field]))

    def names(self, field: str) -> jobs.Texts:
        """Return a column of names, none of them empty, none twice."""
        names = np.array(self._cells(field, False).to_list(), dtype=jobs.TEXT)
        twice = jobs.first_duplicate(names)
        if twice >= 0:
            first = self.line(int(np.flatnonzero(names == names[twice])[0]))
            raise self.error(twice, field, f"the name was used on line {first}", "give every job its own name")
        return names

    def codes(self, field: str, default: str | None = None) -> tuple[tuple[str, ...], NDArray[np.int32]]:
        """Return the distinct texts of a column in order of appearance, and each row's index into them."""
        column = self.text(field, default)
        distinct = column.unique(maintain_order=True)
        self.notes.extend(caveats.alike(field, distinct))
        rows = column.replace_strict(distinct, pl.Series(range(len(distinct)), dtype=pl.Int32), return_dtype=pl.Int32)
        return tuple(distinct.to_list()), rows.to_numpy()

    def groups(self, fields: list[str]) -> tuple[pl.DataFrame, NDArray[np.int32], NDArray[np.int64]]:
        """Return the distinct combinations of some columns, each row's combination, and the first row of each."""
        keys = self.frame.select(fields).with_row_index("first row")
        distinct = keys.unique(fields, keep="first", maintain_order=True).with_row_index("group")
        joined = keys.join(distinct.drop("first row"), on=fields, how="left", nulls_equal=True, maintain_order="left")
        return distinct, joined["group"].cast(pl.Int32).to_numpy(), distinct["first row"].cast(pl.Int64).to_numpy()

    def _floats(self, field: str, cells: pl.Series) -> pl.Series:
        """Return a column as floats, null where a cell is no number."""
        return self._unambiguous(field, lambda: cell_values.numbers(cells, self.commas))

    def _unambiguous(self, field: str, convert: Callable[[], pl.Series]) -> pl.Series:
        """Convert a column, or refuse it where it can be read in two ways."""
        try:
            return convert()
        except cell_values.AmbiguousCells as error:
            raise self.error(error.row, field, "two readings", str(error)) from error

    def _bounded(
        self, field: str, values: pl.Series, low: float, high: float, default: float | None, if_large: str = ""
    ) -> NDArray[np.float64]:
        """Refuse values that are missing or outside of bounds. `if_large` is the remedy for those above."""
        outside = values.is_null() | values.is_nan() | (values < low) | (values > high)
        bad = self.frame[field].is_not_null() & outside.fill_null(True)
        is_large = (values.is_finite() & (values > high)).any()
        self.refuse(field, bad, f"not a number from {low:g} to {high:g}", if_large if is_large else "")
        return (values if default is None else values.fill_null(default)).to_numpy()

    def _cells(self, field: str, may_be_empty: bool) -> pl.Series:
        """Return a column, stripped; refuse empty cells unless they may be."""
        cells = self.frame[field]
        if not may_be_empty:
            self.refuse(field, cells.is_null(), "empty")
        return cells


def read(path: Path) -> Table:
    """Read a CSV or Parquet file, whichever its first bytes say it is.

    Raises
    ------
    TraceError
        Unreadable, empty, too large, not UTF-8, truncated, or a row with too many or too few fields.
    """
    return of_bytes(str(path), content.read(path))


def of_bytes(file: str, data: bytes, skipped: bad_rows.Skipped | None = None) -> Table:
    """Make a table of a file's content. With `skipped`, a few rows of another width are left out and collected there."""
    if data.startswith(PARQUET_MAGIC) or file.endswith(".parquet"):
        return _parquet(file, data)
    if data.startswith(WORKBOOK_MAGIC):
        text, others = _first_sheet(file, data)
        table = _csv(file, text)
        table.notes.extend(caveats.note("sheet", "left out: only the first one is read", others))
        return replace(table, sha256=content.sha256(data))
    return _csv(file, data, skipped)


def plain(name: str) -> str:
    """Return a column's name in small letters, words joined by underscores: people write names as they like."""
    return re.sub(r"[^0-9a-z\u0080-\uffff]+", "_", name.strip().casefold()).strip("_")


def whole_numbers(names: pl.Series) -> pl.Series:
    """Return names without the `.0` that a spreadsheet writes behind whole numbers, if all have it."""
    return names.str.strip_suffix(".0") if names.str.contains(r"^\d+\.0$").all() else names


def rows_of(
    file: str,
    digest: str,
    columns: Mapping[str, list[str | None]],
    first_line: int,
    odd_lines: NDArray[np.int64] | None = None,
) -> Table:
    """Make a table of columns that another reader has split."""
    frame = pl.DataFrame(columns, schema=dict.fromkeys(columns, pl.String))
    return Table(file, digest, frame, first_line, odd_lines)


def _csv(file: str, data: bytes, skipped: bad_rows.Skipped | None = None) -> Table:
    words = content.text(file, data).rstrip("\n") + "\n"
    layout = layouts.of(file, words)
    header = _header(file, words, layout)
    body = words[layout.start :]
    quoted = '"' in body
    spaced = f'{layout.separator} "' in body  # polars takes such quotes for text
    lines = _quoted_lines(body, layout, len(header)) if quoted and not spaced else None
    if lines is not None or (not quoted and _is_regular(body, layout.separator, len(header))):
        try:
            frame = _fast(body[body.index("\n") + 1 :], layout.separator, header)
        except pl.exceptions.PolarsError as error:
            raise jobs.TraceError(f"not a CSV table ({_first_line(error)})", file=file, remedy=TRAILING_ROWS) from error
    else:
        records, numbers = layouts.rows(file, words, layout, len(header), skipped)
        lines = np.array(numbers, dtype=np.int64)
        columns = [list(column) for column in zip(*records, strict=True)] or [[] for _ in header]
        frame = pl.DataFrame(dict(zip(header, columns, strict=True)), schema=dict.fromkeys(header, pl.String))
    if "'" in body:
        frame = spreadsheets.unescaped(frame)
    may_have_commas = quoted or layout.separator != ","
    notes = [content.WESTERN_NOTE] if saved_files.encoding_of(data) == saved_files.WESTERN else []
    table = Table(file, content.sha256(data), _tidy(frame, file), layout.line + 1, lines, notes=notes)
    return _finished(table if skipped is None else replace(table, skipped=skipped), may_have_commas)


def _fast(rows: str, separator: str, header: list[str]) -> pl.DataFrame:
    """Read the rows of a regular table."""
    schema = dict.fromkeys(header, pl.String)
    if not rows:
        return pl.DataFrame(schema=schema)
    return pl.read_csv(io.BytesIO(rows.encode()), has_header=False, separator=separator, schema=schema)


def _finished(table: Table, may_have_commas: bool) -> Table:
    """Leave out columns without name and values, and a row of totals; see whether numbers have decimal commas."""
    empty = table.frame.select(pl.all_horizontal(pl.all().is_null())).to_series()
    # Files that were joined with cat repeat their header.
    headers = [(cells == cells.name).fill_null(False) for cells in table.frame if not cells.name.startswith(NAMELESS)]
    if len(headers) > 1:
        empty |= pl.select(pl.all_horizontal(headers)).to_series()
    table = table.without(empty) if empty.any() else table
    frame = table.frame
    for name in frame.columns:
        if name.startswith(NAMELESS):
            if frame[name].null_count() < frame.height and not _is_index(frame[name]):
                raise jobs.TraceError("a column has no name", file=table.file, line=table.first_line - 1)
            frame = frame.drop(name)
    last = frame.tail(1).rows()[0]
    if frame.height > 1 and layouts.is_total(last, (column[:-1] for column in frame.get_columns())):
        table.notes.append(f"line {table.line(frame.height - 1)} was left out: it sums up the others")
        frame = frame.head(frame.height - 1)
    return replace(table, frame=frame, commas=cell_values.has_decimal_commas(frame) if may_have_commas else False)


def _first_sheet(file: str, data: bytes) -> tuple[bytes, list[str]]:
    """Return the first sheet with cells as CSV, in which rows keep their numbers, and the names of the others."""
    try:
        book = python_calamine.CalamineWorkbook.from_filelike(io.BytesIO(data))
        every = (book.get_sheet_by_name(name, load_merged_cells=False) for name in book.sheet_names)
        sheets = [sheet for sheet in every if sheet.height]
        rows = sheets[0].to_python(skip_empty_area=False) if sheets else None
    except (python_calamine.CalamineError, OSError) as error:
        raise jobs.TraceError(f"not a workbook ({_first_line(error)})", file=file, remedy="save it as CSV") from error
    if rows is None:
        raise jobs.TraceError("the workbook has no cells", file=file)
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows([_cell(cell) for cell in row] for row in rows)
    return text.getvalue().encode(), [sheet.name for sheet in sheets[1:]]


def _cell(value: object) -> object:
    """Write a cell as people would: numbers without a needless point, durations in seconds."""
    if isinstance(value, datetime.timedelta):
        return value.total_seconds()
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _parquet(file: str, data: bytes) -> Table:
    if not (data.startswith(PARQUET_MAGIC) and data.endswith(PARQUET_MAGIC)) or len(data) < 12:
        raise jobs.TraceError("truncated Parquet: the footer is missing", file=file, remedy="copy the file again")
    try:
        frame = pl.read_parquet(io.BytesIO(data))
    except (pl.exceptions.PolarsError, pl.exceptions.PanicException, OSError, ValueError) as error:
        # Polars panics on some flipped bits; a flipped length that no memory could hold still aborts the process.
        problem = f"damaged Parquet ({_first_line(error)})"
        raise jobs.TraceError(problem, file=file, remedy="copy the file again") from error
    for field, kind in frame.schema.items():
        if not (kind.is_numeric() or kind in (pl.String, pl.Null, pl.Boolean) or isinstance(kind, pl.Categorical)):
            raise jobs.TraceError(f"a column of type {kind}", file=file, field=field, remedy="use text or numbers")
    return Table(file, content.sha256(data), _tidy(frame, file), 1)


def _tidy(frame: pl.DataFrame, file: str) -> pl.DataFrame:
    """Strip blanks; empty cells become null."""
    if not frame.height:
        raise jobs.TraceError("the table has no rows", file=file)
    if frame.height > MAX_ROWS:
        raise jobs.TraceError(f"{frame.height} rows, at most {MAX_ROWS} are read", file=file)
    for index, field in enumerate(frame.columns):
        # Column by column: a copy of the whole frame would double the peak of a large file.
        cells = frame[field].cast(pl.String).str.strip_chars()
        frame.replace_column(index, cells.set(cells == "", None))
    return frame


def _header(file: str, words: str, layout: layouts.Layout) -> list[str]:
    """Return the names of the columns; those without one get a name that `_finished` knows."""
    end = words.index("\n", layout.start)
    cells = next(csv.reader([words[layout.start : end]], delimiter=layout.separator, skipinitialspace=True), [])
    header = [name.strip() or f"{NAMELESS}{index}" for index, name in enumerate(cells)]
    for name in header:
        if header.count(name) > 1:
            raise jobs.TraceError("two columns have this name", file=file, line=layout.line, field=name)
    return header


def _is_regular(body: str, separator: str, width: int) -> bool:
    """Return whether every line of a text without quotes has as many fields as its header, by counting bytes."""
    codes = np.frombuffer(body.encode(), dtype=np.uint8)
    ends = np.flatnonzero(codes == ord("\n"))
    separators = np.diff(np.searchsorted(np.flatnonzero(codes == ord(separator)), ends), prepend=0)
    blank = np.diff(ends, prepend=-1) == 1
    return not bool(((separators != width - 1) | blank).any())


def _quoted_lines(body: str, layout: layouts.Layout, width: int) -> NDArray[np.int64] | None:
    """Return the line of every row of a text with quotes; None where a record has another width than the header."""
    reader = csv.reader(io.StringIO(body), delimiter=layout.separator, strict=True)
    lines, last = [], layout.line - 1
    try:
        for record in reader:
            if len(record) != width:
                return None
            lines.append(last + 1)
            last = layout.line - 1 + reader.line_num
    except csv.Error:
        return None
    return np.array(lines[1:], dtype=np.int64)


def _is_index(cells: pl.Series) -> bool:
    """Return whether a column without name only numbers the rows, as data frames write it."""
    return cells.cast(pl.Int64, strict=False).equals(pl.Series(range(len(cells)), dtype=pl.Int64))


def _first_line(error: Exception) -> str:
    return str(error).strip().splitlines()[0][:200] if str(error).strip() else type(error).__name__
