"""Formats the commands that reproduce or explain a result, so that a user can copy them from a report."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

PROGRAM = "muster-sim"
ELSEWHERE = ("--out", "--workers")
"""Options that change where a result goes or how fast it is there, not what it says."""


@dataclass(frozen=True, slots=True)
class Call:
    """A command line of ``muster-sim``.

    Attributes
    ----------
    words : tuple of str
        The command and its arguments; files by their names without folders, so that equal results have equal reports.
    """

    words: tuple[str, ...] = ()

    def __str__(self) -> str:
        return shlex.join((PROGRAM, *self.words)) if self.words else ""

    @property
    def explains(self) -> str:
        """Return the command that explains a single job, "" where there is none."""
        fleet = self._value("--fleet")
        if len(self.words) < 2 or not fleet or self.words[0] not in ("replay", "compare"):
            return ""
        return shlex.join((PROGRAM, "explain", self.words[1], "--fleet", fleet, "--job", "NAME"))

    def _value(self, option: str) -> str:
        pairs = zip(self.words, self.words[1:], strict=False)
        return next((value for name, value in pairs if name == option), "")


def read(arguments: Sequence[str]) -> Call:
    """Return the call with these arguments.

    Examples
    --------
    >>> str(read(["replay", "a/jobs.csv", "--out", "out", "--json", "--seed=3"]))
    'muster-sim replay jobs.csv --seed=3'
    """
    kept: list[str] = []
    rest = iter(arguments)
    for word in rest:
        if word in ELSEWHERE:
            next(rest, None)
        elif word != "--json" and not word.startswith(tuple(f"{option}=" for option in ELSEWHERE)):
            kept.append(Path(word).name if "/" in word and not word.startswith("-") else word)
    return Call(tuple(kept))
