"""Collect the objects of an assessment into the listing and, optionally, into a dump file."""

import contextlib
import gzip
import sys
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import IO, Self, cast

import orjson

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.kubectl import tables
from scheduler.kubectl.assess import dump_fields
from scheduler.programs.service.offline import listings

REDRAW_S = 0.1


class Input:
    """A context manager that collects a cluster's objects. The dump file is created only if the block succeeds.

    Attributes
    ----------
    source : str
        The API server or file names, for display.
    listed_at : str
        The time of the API listing, or "" when reading a dump.
    notes : list of str
        Notes on unreadable data and its effect on the figures.
    """

    def __init__(self, listing: listings.Listing, dump: Path | None = None) -> None:
        self.listing = listing
        self.source = self.listed_at = ""
        self.notes: list[str] = []
        self._dump = dump
        self._file: IO[bytes] | None = None
        self._counts = Counter[str]()
        self._separator = b"\n"
        self._on_terminal, self._drawn_at = sys.stderr.isatty(), 0.0

    def __enter__(self) -> Self:
        if self._dump is not None:
            opener = gzip.open if self._dump.suffix == ".gz" else open
            self._file = cast(IO[bytes], opener(_partial(self._dump), "wb"))
            self._file.write(b'{"apiVersion":"v1","kind":"List","items":[')
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.progress("")
        if self._file is None or self._dump is None:
            return
        with contextlib.closing(self._file):
            self._file.write(b"\n]}\n")
        if error is None:
            _partial(self._dump).replace(self._dump)
        else:
            _partial(self._dump).unlink()

    def add(self, resource: listings.Resource, version: str, items: Sequence[JsonDict]) -> None:
        """Add API objects to the cluster being assessed, and trimmed copies to the dump file.

        They need `apiVersion` and `kind`.
        """
        self.listing.add(resource, version, items)
        if self._file is not None:
            for item in items:
                self._file.write(self._separator + orjson.dumps(dump_fields.trimmed(resource, item)))
                self._separator = b",\n"
        self._counts[resource.plural] += len(items)
        if self._on_terminal and time.monotonic() >= self._drawn_at + REDRAW_S:
            self.progress(f"reading {resource.plural}: {self._counts[resource.plural]:,}")

    def progress(self, text: str) -> None:
        """Replace the line of progress, if standard error is a terminal."""
        if self._on_terminal:
            self._drawn_at = time.monotonic()
            sys.stderr.write(f"\r\x1b[K{tables.clean(text)}")
            sys.stderr.flush()


def _partial(dump: Path) -> Path:
    return dump.with_name(f".{dump.name}.partial")
