"""Reads the files that people save: compressed with gzip or not, and in UTF-8, UTF-16, UTF-32 or Windows-1252."""

import contextlib
import gzip
import io
import re
from collections.abc import Iterator
from typing import Any, BinaryIO, cast

from scheduler.common import bad_input, lazy_imports

with lazy_imports.deferred():
    import chardet

HEAD_BYTES = 1 << 20
"""How much of a stream `peek` returns."""

WESTERN = "cp1252"

ENCODINGS = ("ascii", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", WESTERN)
"""With more candidates, the detector takes short Western tables for Cyrillic or Chinese ones."""

_NOT_WESTERN = re.compile(
    rb"[\xc2-\xd9][\x80-\xbf] | [\xe0-\xf4][\x80-\xbf]{2}"  # a character in UTF-8
    rb"| [\x80-\xff]{4}"  # more accents in a row than any word has
    rb"| [\xa2-\xaa\xac-\xba] [\x80-\xff] | [\x80-\xff] [\xa2-\xaa\xac-\xba]"  # a symbol beside an accent
    rb"| (?<![A-Za-z\x80-\xff]) [\xa1-\xff]{2,3} (?![A-Za-z\x80-\xff])",  # a word without a plain letter
    re.VERBOSE,
)
"""Almost any bytes are valid Windows-1252. Reading these as that would silently give a tenant or a model a wrong name."""


@contextlib.contextmanager
def decompressed(stream: BinaryIO) -> Iterator[io.BufferedReader[Any]]:
    """Yield the contents of a stream, which may be compressed with gzip. The stream stays open.

    Reading damaged data raises `OSError`, `EOFError` or `zlib.error`.
    """
    buffered = io.BufferedReader(cast(io.RawIOBase, stream), HEAD_BYTES)
    try:
        is_compressed = buffered.peek().startswith(b"\x1f\x8b")
        yield io.BufferedReader(gzip.GzipFile(fileobj=buffered), HEAD_BYTES) if is_compressed else buffered
    finally:
        buffered.detach()


def encoding_of(data: bytes) -> str:
    """Return the name of the codec for a text, or for its beginning."""
    found = chardet.detect(data, max_bytes=max(1, len(data)), include_encodings=ENCODINGS, compat_names=False)
    return "utf-8" if found["encoding"] in (None, "ascii") else str(found["encoding"])


def decode(data: bytes, file: str, error: type[bad_input.BadInput] = bad_input.BadInput) -> str:
    """Return the text of a file's contents, or raise `error` with the first line that is not text."""
    encoding = encoding_of(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as failure:
        line = data.count(b"\n", 0, failure.start) + 1
    else:
        if not (found := encoding == WESTERN and _NOT_WESTERN.search(data)):
            return text
        line = data.count(b"\n", 0, found.start()) + 1
    problem = "bytes that are not UTF-8 or UTF-16, and do not look like Windows-1252"
    raise error(problem, file=file, line=line, remedy="save the file as UTF-8")
