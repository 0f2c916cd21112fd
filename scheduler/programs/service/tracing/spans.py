"""Builds the spans of gangs from the events of the observer and the webhook.

Each span is created after it has ended, from recorded times. No span stays open, and a gang's state is dropped with the
gang. The children of the root span ``gang`` are ``admit`` for each pod (from any replica), ``gather``, ``wait``,
``plan``, ``write`` and ``bind``. ``write`` contains ``free``, ``record``, ``claims``, ``release``, ``status`` and
``rollback``.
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

from scheduler.controller.messages import refusal_messages
from scheduler.controller.writer import leader_listeners, timelines
from scheduler.core.gang import effects
from scheduler.programs.service.tracing import context

MAX_NOTES = 16
"""The maximum number of span events that are buffered for one gang."""

MAX_ADMITTED = 10_000
"""The maximum number of gangs whose first admission time is stored. An entry is removed when its root span is emitted."""

STEP_NS = 100_000_000

WRITE = "write"

type Note = tuple[float, str, dict[str, str]]
"""A span event: monotonic time, name and attributes."""


@dataclass(frozen=True, slots=True)
class FinishedSpan:
    """The data for emitting a span that has already ended.

    Attributes
    ----------
    began, ended : float
        Times of the monotonic clock.
    span : int
        The preassigned span ID, or 0 for a random one.
    above : int or None
        The parent span's ID. 0 means the gang's root span, and None means that this is the root.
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
    """An ID generator that returns the preset `trace` and `span` IDs once, and random IDs otherwise."""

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
    """The buffered tracing data of one gang.

    Attributes
    ----------
    write : int
        The span ID of the write in progress, or 0.
    """

    write: int = 0
    waits: list[Note] = field(default_factory=list)
    failures: list[Note] = field(default_factory=list)
    early: list[FinishedSpan] = field(default_factory=list)


class Spans(leader_listeners.Listener):
    """Emits OpenTelemetry spans for the life cycle of gangs. All methods must be called on the same thread."""

    def __init__(self, provider: TracerProvider, ids: Ids) -> None:
        self._tracer = provider.get_tracer("muster")
        self._sampler, self._ids, self._clock = provider.sampler, ids, Clock()
        self._stories: dict[str, GangTrace] = {}
        self._admitted: dict[str, float] = {}

    def traceparent(self, decision_id: str, given: str = "") -> str:
        """Return the traceparent for the webhook to put on a pod, or "" if the pod already has a valid one."""
        if context.read(given) is not None:
            return ""
        return self.header(context.of(decision_id))

    def header(self, trace: context.Trace) -> str:
        """Return the traceparent of a gang's root span, with the sampling decision."""
        return trace.header(self._sampled(trace))

    def admitted(self, decision_id: str, given: str, began: float, attributes: Mapping[str, str]) -> None:
        """Emit the ``admit`` span for a pod that the webhook has just admitted. `given` is the pod's traceparent."""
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
        """Emit the gang's root span, together with its buffered spans and events."""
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
        """Return whether a trace is sampled, by the submitter's flag if there is one, otherwise by the configured sampler."""
        if trace.parent or not trace.sampled:
            return trace.sampled
        drawn = self._sampler.should_sample(None, int(trace.trace_id, 16), "gang")
        return drawn.decision is sampling.Decision.RECORD_AND_SAMPLE


def _of_gang(timeline: timelines.Timeline) -> dict[str, types.AttributeValue]:
    """Return the attributes of a gang's root span."""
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
    """Converts monotonic times to Unix times with a stable offset, so that spans keep their order."""

    def __init__(self) -> None:
        self._apart = time.time_ns() - time.monotonic_ns()

    def wall(self, at: float) -> int:
        """Convert a monotonic time to Unix nanoseconds. The offset is updated if the system clock moved by over `STEP_NS`."""
        now = time.time_ns() - time.monotonic_ns()
        if abs(now - self._apart) > STEP_NS:
            self._apart = now
        return self._apart + int(at * 1e9)
