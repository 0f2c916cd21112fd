"""Regular expressions by RE2, whose syntax Kubernetes uses, with limits so that a selector cannot stall the scheduler.

RE2 does not report its work, so a search is charged for its worst case, in steps of at most about a microsecond.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import re2

MAX_STEPS = 100_000
"""The maximum number of instructions in a compiled pattern. A Unicode class takes up to 1,600 for each repetition."""

MAX_WORK = 1_000_000
"""The maximum number of steps per text. A search for all matches may rescan the rest of the text after each match."""

MAX_LENGTH = 10 * 1024
"""The maximum length of a pattern. By concatenation, a selector can build a pattern longer than itself."""

_MAX_BYTES = 2 << 20
_STEPS_PER_CHARACTER = 50  # Parsing can be costly although it leaves few instructions, as for (|){1000}.
_INSTRUCTIONS_PER_STEP = 32

type Count = Callable[[int], None]
"""A callback that receives the number of steps that a search is charged, even if it fails."""


class PatternError(ValueError):
    """A pattern is not valid RE2 syntax, or exceeds a limit."""


def search(pattern: str, text: str, count: Count | None = None) -> bool:
    """Return whether a text has a match.

    Raises
    ------
    PatternError

    Examples
    --------
    >>> search("^(H|A)100(-[0-9]+GB)?$", "H100-80GB"), search("(a+)+$", "a" * 60 + "b")
    (True, False)
    """
    return bool(find_all(pattern, text, 1, count))


def find_all(pattern: str, text: str, most: int = -1, count: Count | None = None) -> list[str]:
    """Return the first `most` non-overlapping matches, or all if `most` is negative.

    An empty match directly after another match is skipped. Raise `PatternError` if the pattern is invalid or too
    costly.

    Examples
    --------
    >>> find_all("[0-9]+", "H100-80GB"), find_all("a*?b|a", "aaba"), find_all("a*", "baac")
    (['100', '80'], ['aab', 'a'], ['', 'aa', ''])
    """
    if len(pattern) > MAX_LENGTH:
        raise PatternError(f"Muster reads no pattern of more than {MAX_LENGTH} characters")
    size, work = MAX_STEPS, len(pattern) * _STEPS_PER_CHARACTER
    try:
        compiled = _compiled(pattern)
        size, at, end = compiled.programsize, 0, -1
        matches: list[str] = []
        while len(matches) != most and at <= len(text):
            work += 1 + size * len(text[at:].encode()) // _INSTRUCTIONS_PER_STEP
            if work > MAX_WORK:
                raise PatternError(f"Muster ends a search after {MAX_WORK} steps")
            if not (match := compiled.search(text, at)):
                break
            if match.end() != end:
                matches.append(match.group())
            end = match.end()
            at = end + (end == at)
        return matches
    finally:
        if count is not None:
            count(size + work)


def compilation_work(pattern: str) -> int:
    """Return the part of a search's steps that is charged for compiling a valid pattern."""
    return len(pattern) * _STEPS_PER_CHARACTER + int(_compiled(pattern).programsize)


@lru_cache(maxsize=32)
def _compiled(pattern: str) -> Any:
    options = re2.Options()
    options.max_mem, options.never_capture, options.log_errors = _MAX_BYTES, True, False
    try:
        compiled = re2.compile(pattern, options)
    except re2.error as error:
        raise PatternError(error.args[0].decode(errors="replace")[:100]) from None
    re2.purge()  # Its own cache would keep four times as many patterns, of up to `_MAX_BYTES` each.
    if compiled.programsize > MAX_STEPS:
        raise PatternError(f"Muster reads no pattern of more than {MAX_STEPS} instructions")
    return compiled
