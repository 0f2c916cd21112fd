"""CSV files in which names stay text: a spreadsheet evaluates a cell that begins with ``=``, ``+``, ``-`` or ``@``.

Such a cell gets an apostrophe in front, which the table reader removes again. Quotes would not help: spreadsheets remove them
first.
"""

from pathlib import Path

import polars as pl

_CELL_START = r"(^|[;\t\r\n])"
"""A spreadsheet that is set to another separator begins a new cell in the middle of ours."""

_FORMULA = "(['\" ]*[-=+@\uff0d\uff1d\uff0b\uff20])"
"""Includes leading apostrophes, so that a name which has one already comes back unchanged."""


def write_csv(frame: pl.DataFrame, path: Path) -> None:
    """Write a frame; every CSV file of Muster is written here."""
    frame.with_columns(pl.col(pl.String).str.replace_all(_CELL_START + _FORMULA, "${1}'${2}")).write_csv(path)


def unescaped(frame: pl.DataFrame) -> pl.DataFrame:
    """Return a frame of text without the apostrophes that `write_csv` adds."""
    return frame.with_columns(pl.col(pl.String).str.replace_all(f"{_CELL_START}'{_FORMULA}", "${1}${2}"))
