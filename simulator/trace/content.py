"""Reads a file as bytes, as text in any common encoding, or as JSON or YAML documents.

A document's format is the one whose parser accepts it. Its first character does not decide that.
"""

import contextlib
import gzip
import hashlib
import io
import itertools
import json
import re
import unicodedata
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from scheduler.common import bad_input, document
from simulator.trace import jobs

MAX_BYTES = 2 << 30
"""Larger files are refused before they are read."""

HEAD_BYTES = 1 << 20
"""What decides whether a large file is worth reading."""

GZIP_MAGIC = b"\x1f\x8b"

MARKS = ((b"\xff\xfe\0\0", "utf-32"), (b"\0\0\xfe\xff", "utf-32"), (b"\xff\xfe", "utf-16"), (b"\xfe\xff", "utf-16"))
"""Byte order marks, the longer first; that of UTF-8 is no part of it, since its text may have none."""

WESTERN = "cp1252"
WESTERN_NOTE = "the file is not UTF-8; it was read as Windows-1252, as Excel saves it in Western Europe"

FOREIGN = re.compile(rb"[\x80-\xff]{3}|[^A-Za-z\x80-\xff][\x80-\xff]{2}|(?<![A-Za-z])[\x80-\xff](?![A-Za-z])")
"""Bytes that are no accented letters among plain ones, and so belong to another encoding. Detectors of encodings take
short tables for Chinese or Czech, and a wrong name of a tenant would pass unseen."""

FENCE = "```"
FENCES = re.compile(r"^```\w*[ \t]*$", re.M)
"""Around text that was copied from a chat or a README."""

MAX_JSON_BEGINNING = 1 << 20
"""A text that is JSON for so many characters is no YAML: it isn't read a second time, more slowly."""

COMMENT = re.compile(r"\{\{-?\s*/\*"), re.compile(r"\*/\s*-?\}\}")
"""Begin and end of a comment of Helm's templates: all that some manifests have of a template."""

JSON = re.compile(r"(?:\s*(?:#|//)[^\n]*\n)*\s*[\[{]")
YAML = re.compile(r"""^(?:[ \t]*(?:- )?["']?apiVersion["']?|(?:!!str )?jobs)[ \t]*:""", re.M)
"""A field that objects of Kubernetes have, or the records of ``sacct --yaml``."""

HEADER = re.compile(r"""\b(?:apiVersion|kind)["']?\s*:\s*["']?([^\s"',}]+)""")


def read(path: Path, check: Callable[[bytes], object] | None = None, most: int = 0) -> bytes:
    """Read a whole file of bounded size, inflated if it is a gzip file.

    Parameters
    ----------
    check : callable, optional
        Gets the whole lines at the beginning of a large file, before the rest is read, and raises what is wrong with them.
    most : int
        Bytes of the largest file that is read; 0 for `MAX_BYTES`.
    """
    file, most = str(path), most or MAX_BYTES
    try:
        if path.is_dir():
            raise jobs.TraceError("this is a folder", file=file, remedy="name one trace file")
        size = path.stat().st_size
        if size > most:
            remedy = "split it, or convert it to Parquet"
            raise jobs.TraceError(f"{size} bytes, at most {most} are read", file=file, remedy=remedy)
        if check:
            _check_head(path, check)
        data = path.read_bytes()
    except OSError as error:
        raise jobs.TraceError(f"cannot be read ({error.strerror or error})", file=file) from error
    if data.startswith(GZIP_MAGIC):
        data = _inflated(file, data)
    if not data.strip():
        raise jobs.TraceError("the file is empty", file=file)
    return data


def _check_head(path: Path, check: Callable[[bytes], object]) -> None:
    """Let `check` see the beginning of a large file."""
    with path.open("rb") as stream:
        head = stream.read(HEAD_BYTES)
    if head.startswith(GZIP_MAGIC):
        with contextlib.suppress(zlib.error):  # the whole file will say what is wrong
            head = zlib.decompressobj(wbits=31).decompress(head, HEAD_BYTES)
    if len(head) == HEAD_BYTES:
        lines = head[: head.rfind(b"\n") + 1]
        check(lines if lines.strip() else head)


def sha256(data: bytes) -> str:
    """Return the hash by which reports name a trace."""
    return hashlib.sha256(data).hexdigest()


def text(file: str, data: bytes) -> str:
    """Decode a text; line ends become newlines, and accents one character with their letter."""
    words = _decoded(file, data)
    if "\r" in words:
        words = words.replace("\r\n", "\n").replace("\r", "\n")
    if words.lstrip().startswith(FENCE):
        words = FENCES.sub("", words)  # the lines stay, so that messages count them
    return words if words.isascii() else unicodedata.normalize("NFC", words)


def head(file: str, data: bytes) -> str:
    """Decode the whole lines at the beginning of a text."""
    part = data[:HEAD_BYTES]
    if len(data) > HEAD_BYTES and b"\0" not in part[:4] and not part.startswith((b"\xff\xfe", b"\xfe\xff")):
        part = part[: part.rfind(b"\n") + 1] or part
    return text(file, part)


def is_western(data: bytes) -> bool:
    """Return whether a text without mark is no UTF-8, but has accented letters where Windows-1252 has them."""
    if data.isascii() or b"\0" in data[:HEAD_BYTES] or FOREIGN.search(data):
        return False
    try:
        data.decode("utf-8")
    except UnicodeDecodeError:
        return True
    return False


def _decoded(file: str, data: bytes) -> str:
    remedy = "save the file as UTF-8"
    encoding = next((encoding for mark, encoding in MARKS if data.startswith(mark)), "")
    if not encoding and b"\0" in data:
        encoding = _unmarked_utf16(data[:HEAD_BYTES])
        if not encoding:
            line = data.count(b"\n", 0, data.index(b"\0")) + 1
            raise jobs.TraceError("a NUL byte: this is no text", file=file, line=line, remedy=remedy)
    try:
        return data.decode(encoding or "utf-8-sig")
    except UnicodeDecodeError as error:
        if not encoding and is_western(data):
            return data.decode(WESTERN, errors="replace")
        line = data.count(b"\n", 0, error.start) + 1
        problem = f"bytes that are not {(encoding or 'utf-8').upper()}"
        raise jobs.TraceError(problem, file=file, line=line, remedy=remedy) from error


def _unmarked_utf16(head: bytes) -> str:
    """Return the byte order of text in which every other byte is 0, "" if it is no such text."""
    for first, encoding in ((1, "utf-16-le"), (0, "utf-16-be")):
        if head[first::2].count(0) > 0.4 * len(head) and not head[1 - first :: 2].count(0):
            return encoding
    return ""


def _inflated(file: str, data: bytes) -> bytes:
    """Return the content of a gzip file, of bounded size: a small file can hold a very large one."""
    try:
        inflated = gzip.GzipFile(fileobj=io.BytesIO(data)).read(MAX_BYTES + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise jobs.TraceError(
            f"truncated or damaged gzip ({error})", file=file, remedy="copy the file again"
        ) from error
    if len(inflated) > MAX_BYTES:
        raise jobs.TraceError(f"more than {MAX_BYTES} bytes when inflated", file=file)
    return inflated


def is_document(head: str) -> bool:
    """Return whether a text is JSON, or YAML of a known kind, by its first lines; a table is neither."""
    return JSON.match(head) is not None or YAML.search(head) is not None


def is_dump(head: str) -> bool:
    """Return whether a text has objects of Kubernetes rather than a document of Muster, by its first lines."""
    first = [match[1] for match in itertools.islice(HEADER.finditer(head), 2)]
    return is_document(head) and not any(word.startswith(("muster.dev/", "Fleet")) for word in first)


def documents(file: str, text: str, error: type[bad_input.BadInput]) -> list[Any]:
    """Return the documents of a text.

    Raises
    ------
    BadInput
        Of the class `error`; it names the fault in the format that the text has.
    """
    try:
        return [json.loads(text)]
    except RecursionError as failure:
        raise error("nested too deeply", file=file) from failure
    except json.JSONDecodeError as failure:
        refused = error(f"not valid JSON: {failure.msg}", file=file, line=failure.lineno)
        is_json = text.lstrip()[:1] in ("{", "[") and text[failure.pos : failure.pos + 1] in ("", *'",:]}')
        if is_json and failure.pos > MAX_JSON_BEGINNING:
            raise refused from failure
        if len(text) > document.MAX_BYTES:
            raise error(f"more than {document.MAX_BYTES} bytes of YAML", file=file, remedy="write JSON") from failure
        try:
            return [part.value for part in parts(file, text, error)]
        except error as other:
            raise (refused if is_json else other) from failure


def parts(file: str, text: str, error: type[bad_input.BadInput]) -> Iterator[document.Document]:
    """Yield the YAML documents of a text that are not empty; lines are counted from its beginning.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    text = _without_comments(re.sub(r"\r\n?", "\n", text))
    text = re.sub(r"^%YAML .*", "", text, flags=re.M)  # It belongs to the document that follows it.
    start = 0
    for end in [match.start() for match in re.finditer(r"^---(?=\s|$)", text, re.M)] + [len(text)]:
        part = text[start:end]
        if re.sub(r"^\s*#.*$", "", part.removeprefix("---"), flags=re.M).strip():
            try:
                yield document.parse(file, "\n" * text.count("\n", 0, start) + part, error)
            except error as failure:
                if "{{" in part and not failure.remedy:
                    failure.remedy = "render the template first, as helm template does"
                raise
        start = end


def _without_comments(text: str) -> str:
    """Drop the comments of a template, but not their lines."""
    kept, start = [], 0
    while (begin := COMMENT[0].search(text, start)) and (end := COMMENT[1].search(text, begin.end())):
        kept += [text[start : begin.start()], "\n" * text.count("\n", begin.start(), end.end())]
        start = end.end()
    return "".join(kept) + text[start:]


def file_parts(path: Path, error: type[bad_input.BadInput]) -> Iterator[document.Document]:
    """Yield the documents of a file that are not empty; lines are counted from its beginning.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    yield from parts(str(path), document.read_text(path, error), error)
