"""What measuring costs: the same work with and without, in turns of one run."""

import statistics
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from opentelemetry.sdk.trace.export import in_memory_span_exporter

from scheduler.common.http import extender_messages
from scheduler.common.telemetry import span_exports
from scheduler.controller.writer import leader_listeners
from scheduler.core.gang import effects, events
from scheduler.endpoints import server
from scheduler.endpoints.extender import extenders
from scheduler.inputs.cluster import informer_store
from tests.endpoints import given
from tests.support import live

pytestmark = pytest.mark.slow


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    kept = in_memory_span_exporter.InMemorySpanExporter()
    monkeypatch.setattr(span_exports.trace_exporter, "OTLPSpanExporter", lambda endpoint: kept)
    async with live.cluster(tmp_path, "hgx-h100=16") as cluster:
        yield cluster


async def test_what_the_ears_of_one_gang_take(home: live.Cluster) -> None:
    await home.start(otlp_endpoint="http://127.0.0.1:1")
    await home.create(*(live.pod(f"w-{i}", "g", 8) for i in range(8)))
    await home.bound(*(f"w-{i}" for i in range(8)))
    assert home.scheduler is not None and home.scheduler.loop is not None and home.scheduler.tracing is not None
    loop = home.scheduler.loop
    gang = loop.tracked["default/gang-g"]
    held = loop.machine.placed_gangs[gang.key]
    start = effects.Start(held.gang, held.placement, 1, "test")
    changes = [
        informer_store.Change("pods", ("default", member.pod.name), None, member.pod)
        for member in gang.workload.members
    ]

    def lived(ears: tuple[leader_listeners.Listener, ...], trace: Callable[..., str]) -> None:
        observer = leader_listeners.Observer(ears, trace)
        observer.met(gang)
        observer.completed(gang)
        observer.decided(events.GangSubmitted(held.gang), [start], 0.001)
        observer.writing(gang, gang.plan)
        with observer.stage(gang.key, "write"):
            for name in ("free", "record", "claims", "release", "status"):
                with observer.stage(gang.key, name):
                    pass
        for change in changes:
            observer.changed(change)
        observer.turned(0.001)
        observer.written(gang)
        observer.ended(gang.key)

    work, spans = home.scheduler.meters.work, home.scheduler.tracing.spans
    trace = loop.executor.observer.trace
    counted, nothing = paired(lambda: lived((work,), lambda _: ""), lambda: lived((), lambda _: ""))
    traced, _ = paired(lambda: lived((work, spans), trace), lambda: lived((), lambda _: ""))
    print(f"\none gang: heard by nobody {nothing * 1e6:.0f} us, metrics {(counted - nothing) * 1e6:+.0f} us, ", end="")
    print(f"metrics and traces {(traced - nothing) * 1e6:+.0f} us")
    assert counted - nothing < 0.001 and traced - nothing < 0.005


def test_an_extender_call_with_metrics() -> None:
    deciding = given.decided(500)
    body = given.body([f"n-{i}" for i in range(500)], 1)
    face = server.Routes(lambda: deciding)

    def counted() -> None:
        began = time.perf_counter()
        face.answer("filter", deciding, body)
        face.metrics.seconds.labels("filter").observe(time.perf_counter() - began)
        face.metrics.answers.labels("filter", "200").inc()

    def bare() -> None:
        extenders.filtered(deciding, extender_messages.read_args(body)).encoded()

    with_, without = paired(counted, bare)
    print(f"\nfilter of 500 names: {without * 1e6:.0f} us, counted {with_ * 1e6:.0f} us")
    assert with_ - without < 0.0002


def paired(first: Callable[[], None], other: Callable[[], None], rounds: int = 400) -> tuple[float, float]:
    """Return the medians of the processor time of two ways, called in turn."""
    times: tuple[list[float], list[float]] = ([], [])
    for call in (first, other):
        call()
    for number in range(rounds):
        for i in (0, 1) if number % 2 else (1, 0):
            began = time.thread_time()
            (first, other)[i]()
            times[i].append(time.thread_time() - began)
    return statistics.median(times[0]), statistics.median(times[1])
