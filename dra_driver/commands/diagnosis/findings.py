"""The result of one check."""

from dataclasses import dataclass
from enum import Enum


class Verdict(Enum):
    """`WARN` for what may be meant so."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was looked at; `remedy` is "" if all is well."""

    what: str
    verdict: Verdict
    found: str
    remedy: str = ""
