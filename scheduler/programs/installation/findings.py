"""The result type of the `doctor` checks."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from scheduler.core.model import reasons

NAMED = 4
"""The maximum number of names listed in a finding."""

Verdict = Literal["ok", "warn", "fail"]
"""`warn` is for conditions that may be intentional."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one `doctor` check. `remedy` is the fix or, for a passing check, an optional next step."""

    subject: str
    verdict: Verdict
    observation: str
    remedy: str = ""


def some(names: Iterable[str]) -> str:
    """Join the first `NAMED` names in sorted order, followed by a count of the rest."""
    return reasons.summarize_names(sorted(names), NAMED)
