"""Collects what a reader skipped or estimated, as one note for each reason."""

import unicodedata
from collections.abc import Iterable

from scheduler.core.model import reasons

EXAMPLES = 3


def note(noun: str, reason: str, names: Iterable[object], examples: int = EXAMPLES) -> list[str]:
    """Return a note with the number of affected things and the first of their names, or no note if there are none.

    >>> note("job", "left out: no end", "abcd"), note("job", "left out", [])
    (['4 jobs left out: no end (a, b, c, ...)'], [])
    """
    listed = list(names)
    shown = ", ".join(map(str, listed[:examples])) + ", ..." * (len(listed) > examples)
    return [f"{reasons.format_count(len(listed), noun)} {reason} ({shown})"] if listed else []


def alike(field: str, names: Iterable[str]) -> list[str]:
    """Return a note for each set of distinct names that differ only in letter case, width or a final period."""
    spellings: dict[str, list[str]] = {}
    for name in names:
        spellings.setdefault(unicodedata.normalize("NFKC", name).lower().rstrip("."), []).append(name)
    return [f"{field}: {' and '.join(sorted(own))} count as different" for own in spellings.values() if len(own) > 1]


class Caveats:
    """The names of the affected things by reason. `noun` says what they are, such as "job"."""

    def __init__(self, noun: str, examples: int = EXAMPLES) -> None:
        self._noun, self._examples = noun, examples
        self._names: dict[str, dict[str, None]] = {}

    def add(self, name: str, *why: str) -> None:
        for reason in why:
            self._names.setdefault(reason, {})[name] = None

    def notes(self) -> list[str]:
        return [
            text for reason, names in self._names.items() for text in note(self._noun, reason, names, self._examples)
        ]
