"""W3C trace context: parses a traceparent and derives a gang's trace.

All replicas compute the same trace ID and root span ID without coordination, because both are derived from the decision
ID that all pods of a gang share.

References
----------
W3C Trace Context, level 2: ``traceparent`` is version, trace id, parent id and flags, in lower-case hexadecimal.
"""

import hashlib
import re
from dataclasses import dataclass

from scheduler.core.model import names
from scheduler.inputs.workloads import observed_gangs

_FORM = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-[ -~]{0,200})?")


@dataclass(frozen=True, slots=True)
class Parent:
    """A parsed W3C traceparent header."""

    trace_id: str
    span_id: str
    sampled: bool


@dataclass(frozen=True, slots=True)
class Trace:
    """The identifiers of a gang's trace.

    Attributes
    ----------
    root : str
        The ID of the gang's root span.
    parent : str
        The ID of the root's parent span if the submitter provided one, otherwise "".
    sampled : bool
        False if the submitter has disabled sampling.
    """

    decision_id: str
    trace_id: str
    root: str
    parent: str = ""
    sampled: bool = True

    def header(self, sampled: bool = True) -> str:
        """Return the traceparent header for children of the gang's root span."""
        return f"00-{self.trace_id}-{self.root}-{'01' if sampled else '00'}"


def read(text: str) -> Parent | None:
    """Read a traceparent; None for one that is malformed, which the standard says to ignore.

    >>> read("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01").span_id
    '00f067aa0ba902b7'
    >>> read("00-00000000000000000000000000000000-00f067aa0ba902b7-01"), read("ff-x")
    (None, None)
    """
    match = _FORM.fullmatch(text)
    if match is None:
        return None
    version, trace_id, span_id, flags, rest = match.groups()
    if version == "ff" or (version == "00" and rest) or not int(trace_id, 16) or not int(span_id, 16):
        return None
    return Parent(trace_id, span_id, bool(int(flags, 16) & 1))


def of(decision_id: str, given: str = "") -> Trace:
    """Derive a gang's trace from its decision ID and the pod's traceparent `given`, set by the submitter or the webhook.

    The decision ID is hashed, because a UUID has fixed bits in the half that samplers use.
    """
    trace = read(given)
    trace_id = trace.trace_id if trace else _digest(decision_id, 16)
    root = _digest(f"{decision_id}/{trace_id}", 8)
    above = trace.span_id if trace and trace.span_id != root else ""
    return Trace(decision_id, trace_id, root, above, trace.sampled if trace else True)


def of_gang(gang: observed_gangs.ObservedGang) -> Trace:
    """Derive a gang's trace from the annotations that its first pod got at admission."""
    notes = gang.members[0].pod.annotations if gang.members else {}
    decision_id = notes.get(names.DECISION) or (gang.gang.decision_id if gang.gang else "") or gang.identity.key
    return of(decision_id, notes.get(names.TRACEPARENT, ""))


def _digest(text: str, size: int) -> str:
    """Return a nonzero hash of `text` with `size` bytes, in hexadecimal."""
    digest = hashlib.blake2b(text.encode(), digest_size=size, person=b"muster-trace").hexdigest()
    return digest if int(digest, 16) else digest[:-1] + "1"
