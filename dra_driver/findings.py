"""The result of one check."""

from dataclasses import dataclass
from enum import Enum

from scheduler.core.model import devices


class Verdict(Enum):
    """The outcome of a check. `WARN` is for a state that may be intended."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"


@dataclass(frozen=True, slots=True)
class Finding:
    """The subject, outcome and details of one check; `remedy` is "" if it passed."""

    what: str
    verdict: Verdict
    found: str
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """A finding, and the GPUs on which CUDA cannot start because of it."""

    finding: Finding
    excluded: tuple[devices.Gpu, ...] = ()

    @property
    def message(self) -> str:
        """Cause and remedy, for Events and errors."""
        return f"{self.finding.found}; {self.finding.remedy}"
