"""Events: series, rates and bounds without a server; what is written, on the embedded and on real API servers."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import backoffs, client, errors, paths
from scheduler.controller.writer import event_recorder, kubernetes_events
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from tests.patience import patient
from tests.testbed import bodies, embedded, fixtures

GANG = kubernetes_events.Subject.placement("ml", "job-ring", "u-1")
WAITING, PLANNED = kubernetes_events.Reason.GANG_WAITING, kubernetes_events.Reason.GANG_PLANNED


def gang(index: int) -> kubernetes_events.Subject:
    return kubernetes_events.Subject.placement("ml", f"job-{index}", f"u-{index}")


def test_equal_words_are_one_event_written_at_powers_of_two() -> None:
    ledger = kubernetes_events.Ledger()
    recorded = [ledger.record(GANG, WAITING, "no room", now) for now in range(100)]
    written = [record for record in recorded if record]
    assert [record.count for record in written] == [1, 2, 4, 8, 16, 32, 64]
    assert {(record.name, record.first) for record in written} == {(written[0].name, 0)}
    assert [record.last for record in written] == [record.count - 1 for record in written]


def test_other_words_reasons_and_objects_are_other_events() -> None:
    ledger = kubernetes_events.Ledger()
    recorded = [
        ledger.record(GANG, WAITING, "no room", 0),
        ledger.record(GANG, WAITING, "less room", 0),
        ledger.record(GANG, PLANNED, "no room", 0),
        ledger.record(gang(2), WAITING, "no room", 0),
    ]
    assert len({record.name for record in recorded if record}) == 4


def test_words_that_come_back_late_are_a_new_event() -> None:
    ledger = kubernetes_events.Ledger(window_s=10)
    first, again, late = (ledger.record(GANG, WAITING, "no room", now) for now in (0, 10, 21))
    assert first and again and late
    assert (again.name, again.count) == (first.name, 2)
    assert late.name != first.name and late.count == 1


def test_one_talkative_object_does_not_silence_others() -> None:
    ledger = kubernetes_events.Ledger(burst=3, refill_s=10)
    assert sum(ledger.record(GANG, WAITING, f"lacks {index}", 0) is not None for index in range(50)) == 3
    assert ledger.dropped == 47
    assert ledger.record(gang(2), WAITING, "lacks 1", 0)
    assert ledger.record(GANG, WAITING, "later", 10) and not ledger.record(GANG, WAITING, "again", 11)


def test_the_rate_of_an_object_is_kept_only_until_its_burst_is_restored() -> None:
    ledger = kubernetes_events.Ledger(burst=3, refill_s=10)

    def burst(now: float) -> int:
        ledger.record(gang(int(now) + 2), WAITING, "no room", now)
        return sum(ledger.record(GANG, WAITING, f"lacks {index} at {now}", now) is not None for index in range(5))

    assert [burst(now) for now in (0, 29, 60)] == [3, 2, 3]
    assert len(ledger._rates) == 2


def test_an_event_that_was_not_written_is_begun_anew() -> None:
    ledger = kubernetes_events.Ledger()
    lost = ledger.record(GANG, WAITING, "ä" * 2000, 0)
    assert lost
    ledger.forget(lost)
    again = ledger.record(GANG, WAITING, "ä" * 2000, 1)
    assert again and again.count == 1 and again.name != lost.name


def test_memory_is_bounded() -> None:
    ledger = kubernetes_events.Ledger()
    for index in range(kubernetes_events.REMEMBERED + 100):
        ledger.record(gang(index), WAITING, "no room", 0)
    assert len(ledger._series) == len(ledger._rates) == kubernetes_events.REMEMBERED


def test_notes_and_names_keep_to_the_limits_of_the_api() -> None:
    subject = kubernetes_events.Subject("v1", "Pod", "ml", "p" * 253, "u")
    record = kubernetes_events.Ledger().record(subject, WAITING, "ä" * 2000, 1.5)
    assert record
    body = record.body("i" * 300)
    assert len(body["note"].encode()) <= 1024 and body["note"].endswith("ä...")
    assert len(body["metadata"]["name"]) <= 253 and len(body["reportingInstance"]) == 128
    assert body["eventTime"] == "1970-01-01T00:00:01.500000Z"


def test_events_of_cluster_objects_are_in_the_default_namespace() -> None:
    record = kubernetes_events.Ledger().record(
        kubernetes_events.Subject("v1", "Node", "", "n-0", "u"), kubernetes_events.Reason.DEVICE_NOT_OWNED, "gone", 0
    )
    assert record and record.body("i")["metadata"]["namespace"] == "default"
    assert "namespace" not in record.body("i")["regarding"]


def test_every_reason_is_a_word_of_its_own() -> None:
    words = [reason.word for reason in kubernetes_events.Reason]
    assert len(set(words)) == len(words) and all(word.isalpha() and word[0].isupper() for word in words)
    assert {reason.severity for reason in kubernetes_events.Reason} == {"Normal", "Warning"}


@contextlib.asynccontextmanager
async def recording(api: client.Client, **given: Any) -> AsyncIterator[event_recorder.EventRecorder]:
    made = event_recorder.EventRecorder(api, "muster-0", **given)
    task = asyncio.create_task(made.run())
    try:
        yield made
        assert not task.done()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def events(api: client.Client, namespace: str) -> list[dict[str, Any]]:
    """Return what Muster told; kube-scheduler tells about the pod as well."""
    items, _ = await api.list(paths.of(kubernetes_events.API_VERSION, "events", namespace))
    return [item for item in items if item["reportingController"] == names.MANAGER]


async def story(api: client.Client, namespace: str) -> None:
    """Tell of a pod, its owner and its gang, some of it several times, and read it back."""
    made = await api.create(paths.of("v1", "pods", namespace), bodies.pod("w-0"))
    pod = kubernetes_events.Subject.pod(pods.read(made))
    owner = kubernetes_events.Subject.owner(namespace, pods.Owner("batch/v1", "Job", "ring", "u-job"))
    placement = kubernetes_events.Subject.placement(namespace, "job-ring", "u-gang")
    async with recording(api) as recorder:
        for _ in range(5):
            recorder.record(placement, WAITING, "no rack can hold it now; the closest fit is r3, which lacks 2 nodes")
            await recorder.flush(patient(10))
        recorder.record(pod, PLANNED, "rank 0 on node n-3 with gpu-6, gpu-7")
        recorder.record(owner, kubernetes_events.Reason.GANG_REJECTED, "even the empty fleet cannot hold it")
        await recorder.flush(patient(10))
        assert recorder.written == 5 and not recorder.dropped
    by_kind = {event["regarding"]["kind"]: event for event in await events(api, namespace)}
    assert len(by_kind) == 3 == len(await events(api, namespace))
    assert by_kind["GangPlacement"]["series"]["count"] == 4  # the fifth is not written
    assert by_kind["GangPlacement"]["reason"] == "GangWaiting"
    assert by_kind["Pod"]["regarding"]["uid"] == made["metadata"]["uid"] and "series" not in by_kind["Pod"]
    assert (by_kind["Job"]["type"], by_kind["Job"]["reportingController"]) == ("Warning", names.MANAGER)


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[client.Client]:
    async with (
        embedded.Server("1.37") as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        await api.create(paths.of("v1", "namespaces"), {"metadata": {"name": "ml"}})
        yield api


async def test_the_embedded_server_keeps_the_story(api: client.Client) -> None:
    await story(api, "default")


async def test_a_real_server_keeps_the_story_and_kubectl_tells_it(space: fixtures.Space) -> None:
    async with await client.Client.connect(space.cluster.kubeconfig) as api:
        await story(api, space.name)
    said = space.kubectl("events")
    print(said)
    assert "GangPlanned" in said and "rank 0 on node n-3 with gpu-6, gpu-7" in said
    assert "x4 over" in said and "GangPlacement/job-ring" in said
    assert "Warning" in said


async def test_a_forgotten_event_is_created_anew(api: client.Client) -> None:
    async with recording(api) as recorder:
        recorder.record(GANG, WAITING, "no room")
        await recorder.flush(5)
        [event] = await events(api, "ml")
        await api.delete(paths.of(kubernetes_events.API_VERSION, "events", "ml", event["metadata"]["name"]))
        recorder.record(GANG, WAITING, "no room")
        await recorder.flush(5)
        [event] = await events(api, "ml")
        assert event["series"]["count"] == 2


class Refusing:
    """An API that fails in one way, so many times."""

    def __init__(self, error: Exception, times: int) -> None:
        self.error, self.left, self.calls = error, times, 0

    async def create(self, path: str, body: Any) -> None:
        self.calls += 1
        if self.left:
            self.left -= 1
            raise self.error

    async def patch(self, path: str, body: Any) -> None:
        assert set(body) == {"series"}


async def test_what_passes_is_tried_again_and_what_does_not_is_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_recorder, "PAUSES", backoffs.Backoff(0.001, 0.004))
    busy, gone = errors.ApiError(503, "Busy", "later"), errors.ApiError(404, "NotFound", "namespace")
    denied = errors.ApiError(403, "Forbidden", "no right to create events")
    cases = [(busy, 3, 4, {}), (busy, 9, 4, {"api": 1}), (gone, 1, 1, {"gone": 1}), (denied, 1, 1, {"api": 1})]
    for error, times, calls, dropped in cases:
        api = Refusing(error, times)
        async with recording(api) as recorder:  # type: ignore[arg-type]
            recorder.record(GANG, WAITING, "no room")
            await recorder.flush(5)
            assert (api.calls, dict(recorder.dropped)) == (calls, dropped), error
            recorder.record(GANG, WAITING, "no room")  # after a failure, equal words are a new Event
            await recorder.flush(5)
            assert (api.calls > calls) is bool(dropped)


async def test_a_full_queue_drops_and_nobody_waits(api: client.Client) -> None:
    made = event_recorder.EventRecorder(api, "muster-0", limit=10)
    for index in range(25):
        made.record(gang(index), WAITING, "no room")
    assert made.dropped == {"queue": 15}
    task = asyncio.create_task(made.run())
    await made.flush(5)
    task.cancel()
    assert made.written == 10


async def test_a_warning_does_not_wait_behind_other_events(api: client.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    create, written = api.create, []

    async def noted(path: str, body: dict[str, Any]) -> Any:
        written.append(body["note"])
        return await create(path, body)

    monkeypatch.setattr(api, "create", noted)
    incomplete = kubernetes_events.Reason.GANG_INCOMPLETE
    async with recording(api) as recorder:
        for reason, note in ((PLANNED, "a"), (incomplete, "b"), (WAITING, "c"), (incomplete, "d"), (incomplete, "b")):
            recorder.record(GANG, reason, note)
        await recorder.flush(patient(10))
    assert written == ["b", "d", "a", "c"]
