"""What `doctor` reports: one finding for each thing that it checks."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from scheduler.model import reasons

NAMED = 4
"""Names that a finding lists before it counts the others."""

Verdict = Literal["ok", "warn", "fail"]
"""`warn` for what may be intended."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was checked. `remedy` says what helps; where all is well it is "" or the next step."""

    subject: str
    verdict: Verdict
    observation: str
    remedy: str = ""


def some(names: Iterable[str]) -> str:
    """Return the first of some names in order, and count the others."""
    return reasons.some(sorted(names), NAMED)
