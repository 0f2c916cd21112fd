"""Borderless tables in kubectl's style. Output that is not a terminal gets no colors or wrapping."""

import io
import shutil
import sys
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TextIO

from rich.console import Console
from rich.table import Table
from rich.text import Text

PLAIN = 1 << 16
"""The line width used when the output is not a terminal, so that nothing is wrapped or cut."""

STYLES = {
    "Running": "green",
    "Waiting": "yellow",
    "Incomplete": "yellow",
    "Allocating": "cyan",
    "Reserved": "cyan",
    "Rejected": "red",
}


@dataclass(frozen=True, slots=True)
class Paper:
    """Prints lines and tables to a stream. `rich` enables colors and wrapping for a terminal."""

    out: TextIO
    rich: bool

    @classmethod
    def standard(cls) -> Paper:
        """Return a printer of lines and tables for standard output, with colors only if that is a terminal."""
        return cls(sys.stdout, sys.stdout.isatty())

    def line(self, text: str = "", style: str = "") -> None:
        self._print(Text(clean(text), style=style))

    def hanging(self, label: str, text: str) -> None:
        """Print a text after a label. On a terminal, it continues below itself."""
        width = max(shutil.get_terminal_size().columns, 2 * len(label)) if self.rich else PLAIN
        wrapper = textwrap.TextWrapper(width, label, " " * len(label), break_long_words=False, break_on_hyphens=False)
        for line in wrapper.wrap(clean(text)):
            self.line(line)

    def table(self, heads: Sequence[str], rows: Iterable[Sequence[object]], last_wraps: bool = True) -> None:
        """Print a table with numeric columns right-aligned. With `last_wraps`, the last column wraps on a terminal."""
        cells = [[_cell(value) for value in row] for row in rows]
        table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0), show_edge=False, header_style="bold")
        for at, head in enumerate(heads):
            numbers = bool(cells) and all(row[at].plain.replace(".", "").isdecimal() for row in cells)
            wraps = self.rich and last_wraps and at == len(heads) - 1
            table.add_column(head, justify="right" if numbers else "left", no_wrap=not wraps, overflow="fold")
        for row in cells:
            table.add_row(*row)
        self._print(table)

    def _print(self, what: Text | Table) -> None:
        if self.rich:
            Console(file=self.out, highlight=False).print(what, soft_wrap=isinstance(what, Text))
            return
        text = io.StringIO()
        Console(file=text, width=PLAIN, no_color=True, highlight=False, force_terminal=False).print(what)
        self.out.writelines(f"{line.rstrip()}\n" for line in text.getvalue().splitlines())


def clean(text: str) -> str:
    """Sanitize text for a terminal: newlines and tabs become spaces, and other unprintable characters become "?"."""
    one_line = text.replace("\n", " ").replace("\t", " ")
    return "".join(character if character.isprintable() else "?" for character in one_line)


def _cell(value: object) -> Text:
    text = clean(str(value))
    return Text(text, style=STYLES.get(text, ""))
