"""Spans of gangs, made of the events of the observer and the webhook.

A span is made when it is over, with the times that were noted: nothing is kept open, and what is kept for a gang goes
with it. Below the root span ``gang``: ``admit`` for each pod (from whichever replica), ``gather``, ``wait``, ``plan``,
``write`` with ``free``, ``record``, ``claims``, ``release``, ``status`` and ``rollback`` in it, and ``bind``.
"""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from opentelemetry.context import Context
from opentelemetry.sdk.trace import TracerProvider, id_generator, sampling
from opentelemetry.trace import (
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    StatusCode,
    TraceFlags,
    set_span_in_context,
)
from opentelemetry.util import types

from scheduler.gang import effects
from scheduler.messages import refusal_messages
from scheduler.service.tracing import context
from scheduler.writer import observers, timelines

MAX_NOTES = 16
"""Events kept of one gang until they are written into a span."""

MAX_ADMITTED = 10_000
"""Gangs of which the first admission is remembered; each is forgotten when its root is written."""

STEP_NS = 100_000_000

WRITE = "write"

Note = tuple[float, str, dict[str, str]]
"""Time of the monotonic clock, name, attributes."""


@dataclass(frozen=True, slots=True)
class FinishedSpan:
    """A span that is over.

    Attributes
    ----------
    began, ended : float
        Times of the monotonic clock.
    span : int
        The id that it was promised, 0 for a random one.
    above : int or None
        Id of the span above it: 0 for the gang's root, None where this is the root.
    """

    name: str
    began: float
    ended: float
    attributes: Mapping[str, types.AttributeValue] = field(default_factory=dict)
    notes: Sequence[Note] = ()
    problem: str = ""
    span: int = 0
    above: int | None = 0
    kind: SpanKind = SpanKind.INTERNAL


class Ids(id_generator.RandomIdGenerator):
    """Gives the next span the ids that it is to have, and random ones else."""

    trace: int = 0
    span: int = 0

    def generate_trace_id(self) -> int:
        trace, self.trace = self.trace, 0
        return trace or super().generate_trace_id()

    def generate_span_id(self) -> int:
        span, self.span = self.span, 0
        return span or super().generate_span_id()


@dataclass(slots=True)
class GangTrace:
    """What is kept of a gang between its spans.

    Attributes
    ----------
    write : int
        Id of the span of the writing that is under way, 0 for none.
    """

    write: int = 0
    waits: list[Note] = field(default_factory=list)
    failures: list[Note] = field(default_factory=list)
    early: list[FinishedSpan] = field(default_factory=list)


class Spans(observers.Listener):
    """Writes spans; its methods are called on one thread."""

    def __init__(self, provider: TracerProvider, ids: Ids) -> None:
        self._tracer = provider.get_tracer("muster")
        self._sampler, self._ids, self._clock = provider.sampler, ids, Clock()
        self._stories: dict[str, GangTrace] = {}
        self._admitted: dict[str, float] = {}

    def traceparent(self, decision_id: str, given: str = "") -> str:
        """Return what the webhook writes on a pod, "" for one that has a valid traceparent of its own."""
        if context.read(given) is not None:
            return ""
        return self.header(context.of(decision_id))

    def header(self, trace: context.Trace) -> str:
        """Return the traceparent of a gang's root."""
        return trace.header(self._sampled(trace))

    def admitted(self, decision_id: str, given: str, began: float, attributes: Mapping[str, str]) -> None:
        """A pod was admitted just now; `given` is the traceparent that it has."""
        trace = context.of(decision_id, given)
        self._admitted.setdefault(trace.trace_id, began)
        if len(self._admitted) > MAX_ADMITTED:
            del self._admitted[next(iter(self._admitted))]
        self._write(trace, FinishedSpan("admit", began, time.monotonic(), attributes, kind=SpanKind.SERVER))

    def planned(self, timeline: timelines.Timeline, effect: effects.Start | effects.Refill, seconds: float) -> None:
        now, story, placed = time.monotonic(), self._story(timeline), effect.placement
        if timeline.complete is not None and timeline.waited and story.waits:
            notes, story.waits = story.waits, []
            self._add(timeline, FinishedSpan("wait", timeline.complete, now - seconds, notes=notes))
        attributes: dict[str, types.AttributeValue] = {
            "muster.decision": effect.decision,
            "muster.because": effect.because,
            "muster.pods": len(placed.grants),
            "muster.domain": placed.domain,
            "muster.level": placed.level,
            "muster.bandwidth_mb_s": placed.bandwidth_mb_s,
            "muster.links_assumed": placed.links_assumed,
            "muster.refill": isinstance(effect, effects.Refill),
        }
        plan = FinishedSpan("plan", now - seconds, now, attributes)
        if timeline.workload is None:
            story.early = [*story.early[-MAX_NOTES:], plan]
        else:
            self._add(timeline, plan)

    def waits(self, timeline: timelines.Timeline, effect: effects.Wait | effects.Reject) -> None:
        name = "rejected" if isinstance(effect, effects.Reject) else "waits"
        note = (
            time.monotonic(),
            name,
            {"muster.reason": effect.rejection.reason.value, "message": refusal_messages.summary(effect.rejection)},
        )
        story = self._story(timeline)
        story.waits = [*story.waits[-MAX_NOTES + 1 :], note]

    def began(self, timeline: timelines.Timeline, name: str) -> None:
        if name == WRITE:
            self._story(timeline).write = self._ids.generate_span_id()

    def stage(self, timeline: timelines.Timeline, name: str, began: float, ended: float, problem: str) -> None:
        story = self._story(timeline)
        if name == WRITE:
            write, story.write = story.write, 0
            self._add(timeline, FinishedSpan(name, began, ended, problem=problem, span=write))
        else:
            self._add(timeline, FinishedSpan(name, began, ended, problem=problem, above=story.write))

    def failed(self, timeline: timelines.Timeline, problem: str) -> None:
        story = self._story(timeline)
        story.failures = [*story.failures[-MAX_NOTES + 1 :], (time.monotonic(), "failed", {"message": problem})]

    def bound(self, timeline: timelines.Timeline, seconds: float) -> None:
        if timeline.written is not None and timeline.bound is not None:
            self._add(timeline, FinishedSpan("bind", timeline.written, timeline.bound))
        self._root(timeline, timeline.bound or time.monotonic(), "")

    def ended(self, timeline: timelines.Timeline) -> None:
        if timeline.bound is None and timeline.key in self._stories:
            self._root(timeline, time.monotonic(), "the gang ended before it was bound")
        self._stories.pop(timeline.key, None)

    def _story(self, timeline: timelines.Timeline) -> GangTrace:
        return self._stories.setdefault(timeline.key, GangTrace())

    def _root(self, timeline: timelines.Timeline, ended: float, problem: str) -> None:
        """Write the span that all others are below."""
        if timeline.workload is None:
            return
        story, trace = self._story(timeline), context.of_gang(timeline.workload)
        for piece in story.early:
            self._add(timeline, piece)
        if timeline.complete is not None:
            self._add(timeline, FinishedSpan("gather", timeline.seen, timeline.complete))
        began = min(timeline.seen, self._admitted.pop(trace.trace_id, timeline.seen))
        notes = sorted([*story.waits, *story.failures])
        root = int(trace.root, 16)
        self._write(
            trace, FinishedSpan("gang", began, ended, _of_gang(timeline), notes, problem, span=root, above=None)
        )
        story.early, story.waits, story.failures = [], [], []

    def _add(self, timeline: timelines.Timeline, piece: FinishedSpan) -> None:
        if timeline.workload is not None:
            self._write(context.of_gang(timeline.workload), piece)

    def _write(self, trace: context.Trace, piece: FinishedSpan) -> None:
        parent = int(trace.parent or "0", 16) if piece.above is None else piece.above or int(trace.root, 16)
        self._ids.trace = int(trace.trace_id, 16)
        self._ids.span = piece.span
        span = self._tracer.start_span(
            piece.name,
            self._above(trace, parent),
            piece.kind,
            {**piece.attributes, "muster.decision_id": trace.decision_id},
            start_time=self._clock.wall(piece.began),
            record_exception=False,
        )
        self._ids.trace = self._ids.span = 0
        for at, word, attributes in piece.notes:
            span.add_event(word, attributes, self._clock.wall(at))
        if piece.problem:
            span.set_status(StatusCode.ERROR, piece.problem)
        span.end(self._clock.wall(piece.ended))

    def _above(self, trace: context.Trace, parent: int) -> Context:
        flags = TraceFlags.SAMPLED if self._sampled(trace) else TraceFlags.DEFAULT
        above = SpanContext(int(trace.trace_id, 16), parent, True, TraceFlags(flags))
        return set_span_in_context(NonRecordingSpan(above), Context())

    def _sampled(self, trace: context.Trace) -> bool:
        """Return whether the spans of a trace are wanted: as the submitter says, else as the sampler draws."""
        if trace.parent or not trace.sampled:
            return trace.sampled
        drawn = self._sampler.should_sample(None, int(trace.trace_id, 16), "gang")
        return drawn.decision is sampling.Decision.RECORD_AND_SAMPLE


def _of_gang(timeline: timelines.Timeline) -> dict[str, types.AttributeValue]:
    """Return what the root says of a gang."""
    assert timeline.workload is not None
    identity, asked = timeline.workload.identity, timeline.workload.gang
    attributes: dict[str, types.AttributeValue] = {
        "k8s.namespace.name": identity.namespace,
        "muster.gang": identity.key,
        "muster.kind": identity.kind,
        "muster.waited": timeline.waited,
    }
    if asked is not None:
        attributes |= {"muster.tenant": asked.tenant, "muster.pods": asked.size, "muster.gpus": asked.gpus}
    if timeline.plan is not None:
        attributes |= {"muster.domain": timeline.plan.domain, "muster.decision": timeline.plan.decision}
    return attributes


class Clock:
    """Turns times of the monotonic clock into times of the day, so that spans stay in order among themselves."""

    def __init__(self) -> None:
        self._apart = time.time_ns() - time.monotonic_ns()

    def wall(self, at: float) -> int:
        """Return nanoseconds of the day's time; a clock that was set is followed when it is off by `STEP_NS`."""
        now = time.time_ns() - time.monotonic_ns()
        if abs(now - self._apart) > STEP_NS:
            self._apart = now
        return self._apart + int(at * 1e9)
