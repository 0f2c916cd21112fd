"""Spans of requests, made of the audit log's records: the decision, where the request was served, and the plan of that pod.

The trace is that of the request's ``traceparent``, as Envoy or the client has begun it. A request without one gets a trace that
follows from its decision id. So all that is known of a request is in one trace, whichever process has written it down.

References
----------
W3C Trace Context, level 2.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import msgspec

_FORM = re.compile(r"(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(?:-[ -~]{0,200})?")
_FIRST, _LENGTH = "00-", 55
"""Version 00 has nothing after the flags; later versions may."""

DECIDED = ("authorisation", "evaluation")
SERVED = "served"


type Attribute = str | int | tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Place:
    """A span's trace ID and span ID.

    Attributes
    ----------
    is_sampled : bool or None
        Whether whoever began the trace wants its spans; None where nobody has said it.
    """

    trace: int
    span: int
    is_sampled: bool | None = None


@dataclass(frozen=True, slots=True)
class RequestSpan:
    """A finished span; times are seconds since 1970.

    Attributes
    ----------
    above : int
        Id of the span above it, 0 for none.
    problem : str
        What went wrong, "" for nothing.
    plan : Place or None
        The trace of the plan by which the pod was placed.
    """

    name: str
    place: Place
    above: int
    start: float
    end: float
    attributes: Mapping[str, Attribute] = field(default_factory=dict)
    problem: str = ""
    plan: Place | None = None


class _Principal(msgspec.Struct):
    kind: str = ""


class _Request(msgspec.Struct):
    model: str = ""
    tool: str = ""


class _Record(msgspec.Struct):
    """What spans say of a record; the principal's name stays in the audit log."""

    time: float
    decision: str
    hook: str
    outcome: str
    seconds: float = 0.0
    traceparent: str = ""
    rule: str = ""
    reason: str = ""
    tenant: str = ""
    pool: str = ""
    status: int = 0
    endpoint: str = ""
    pod: str = ""
    node: str = ""
    placement: str = ""
    plan_traceparent: str = ""
    claims: tuple[str, ...] = ()
    gpus: tuple[str, ...] = ()
    principal: _Principal = msgspec.field(default_factory=_Principal)
    request: _Request = msgspec.field(default_factory=_Request)


_DECODER = msgspec.json.Decoder(_Record)


def read(traceparent: str) -> Place | None:
    """Read a traceparent; None for one that is malformed, which the standard says to ignore.

    Examples
    --------
    >>> read("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01").is_sampled
    True
    >>> read("00-00000000000000000000000000000000-00f067aa0ba902b7-01")
    """
    match = _FORM.fullmatch(traceparent)
    if match is None or (traceparent.startswith(_FIRST) and len(traceparent) > _LENGTH):
        return None
    trace, span, flags = (int(part, 16) for part in match.groups())
    return Place(trace, span, bool(flags & 1)) if trace and span else None


def of(entry: bytes) -> Iterator[RequestSpan]:
    """Yield the spans of an entry of the audit log; most kinds of entries have none."""
    if b'"hook":"served"' not in entry and not any(f'"hook":"{hook}"'.encode() in entry for hook in DECIDED):
        return
    try:
        record = _DECODER.decode(entry)
    except msgspec.DecodeError:  # a stranger's text that holds these words
        return
    given = read(record.traceparent)
    trace = given.trace if given else _number(record.decision, 16)
    decided = Place(trace, _number(record.decision, 8), given.is_sampled if given else None)
    common = {"muster.decision_id": record.decision, "muster.tenant": record.tenant}
    if record.hook in DECIDED:
        yield _decision(record, decided, given.span if given else 0, common)
    elif record.hook == SERVED:
        yield from _service(record, decided, common)


def _decision(record: _Record, place: Place, above: int, common: Mapping[str, str]) -> RequestSpan:
    attributes = {
        **common,
        "muster.outcome": record.outcome,
        "muster.rule": record.rule,
        "muster.reason": record.reason,
        "muster.principal_kind": record.principal.kind,
        "gen_ai.request.model": record.request.model,
        "gen_ai.tool.name": record.request.tool,
    }
    problem = record.reason if record.outcome == "unavailable" else ""
    return RequestSpan("decide", place, above, record.time, record.time + record.seconds, _known(attributes), problem)


def _service(record: _Record, decided: Place, common: Mapping[str, str]) -> Iterator[RequestSpan]:
    start = record.time - record.seconds
    served = Place(decided.trace, _number(f"{record.decision}/served", 8), decided.is_sampled)
    answer: dict[str, Attribute] = {
        "muster.pool": record.pool,
        "muster.endpoint": record.endpoint,
        "http.response.status_code": record.status,
    }
    problem = "no model server has answered it" if record.outcome == "failed" else ""
    yield RequestSpan("serve", served, decided.span, start, record.time, _known({**common, **answer}), problem)
    if not record.pod:
        return
    devices: dict[str, Attribute] = {
        "muster.plan": record.placement,
        "k8s.pod.name": record.pod.rpartition("/")[2],
        "k8s.namespace.name": record.pod.partition("/")[0],
        "k8s.node.name": record.node,
        "muster.claims": record.claims,
        "muster.devices": record.gpus,
    }
    place = Place(decided.trace, _number(f"{record.decision}/plan", 8), decided.is_sampled)
    yield RequestSpan(
        "plan", place, served.span, start, start, _known({**common, **devices}), plan=read(record.plan_traceparent)
    )


def _known(attributes: Mapping[str, Attribute]) -> dict[str, Attribute]:
    """Leave out what is not known."""
    return {name: value for name, value in attributes.items() if value}


def _number(text: str, size: int) -> int:
    """Return a number of so many bytes that follows from a text, never 0."""
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=size, person=b"muster-request").digest()) or 1
