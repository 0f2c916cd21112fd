"""Keeps names as text in the CSV files of programs that cannot use `simulator.trace.spreadsheets`, which needs polars."""

import re

_FORMULA = re.compile("(^|;)(['\" ]*[-=+@\uff0d\uff1d\uff0b\uff20])")


def text(value: str) -> str:
    """Put an apostrophe before what a spreadsheet would evaluate, and replace unprintable characters."""
    if not value.isprintable():
        value = "".join(each if each.isprintable() else "?" for each in value)
    return _FORMULA.sub(r"\1'\2", value)
