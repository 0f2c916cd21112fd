"""Requests of a leader: so many at a time, whoever asks, and none that waited for its turn until the term had ended."""

import asyncio
from typing import Any, cast

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.controller.writer import fenced_client
from tests.patience import patient


class Slow:
    """Answers when it is let; counts what is on its way."""

    def __init__(self) -> None:
        self.let, self.now, self.most, self.sent = asyncio.Event(), 0, 0, 0

    async def patch(self, *_: Any) -> dict[str, Any]:
        self.now, self.sent = self.now + 1, self.sent + 1
        self.most = max(self.most, self.now)
        await self.let.wait()
        self.now -= 1
        return {}

    create = patch


def pen(api: Slow, **more: Any) -> fenced_client.FencedClient:
    return fenced_client.FencedClient(cast(client.Client, api), 1, **more)


async def until(ask: Any) -> None:
    async with asyncio.timeout(patient(20)):
        while not ask():
            await asyncio.sleep(0)


async def test_no_more_requests_than_flight_are_on_their_way_of_lone_pods_either() -> None:
    api = Slow()
    writer = pen(api)
    lone = [asyncio.create_task(writer.patch(f"/{i}", {})) for i in range(fenced_client.MAX_IN_FLIGHT)]
    gang = asyncio.create_task(
        writer.run_concurrently(writer.patch(f"/g{i}", {}) for i in range(fenced_client.MAX_IN_FLIGHT))
    )
    await until(lambda: api.now == fenced_client.MAX_IN_FLIGHT)
    for _ in range(10):
        await asyncio.sleep(0)
    assert api.sent == fenced_client.MAX_IN_FLIGHT
    api.let.set()
    await asyncio.gather(gang, *lone)
    assert (api.sent, api.most) == (2 * fenced_client.MAX_IN_FLIGHT, fenced_client.MAX_IN_FLIGHT)


async def test_bindings_have_their_own_limit_and_end_with_the_term() -> None:
    api, terms = Slow(), [True]
    writer = pen(api, is_leader=lambda: terms[0])
    *first, late = [
        asyncio.create_task(writer.bind_pod(f"/{i}", {})) for i in range(fenced_client.MAX_BINDINGS_IN_FLIGHT + 1)
    ]
    other = asyncio.create_task(writer.patch("/other", {}))
    await asyncio.sleep(0)
    assert api.sent == fenced_client.MAX_BINDINGS_IN_FLIGHT + 1
    terms[0] = False
    api.let.set()
    await asyncio.gather(other, *first)
    with pytest.raises(fenced_client.Fenced):
        await late


async def test_a_write_that_waits_for_its_turn_is_not_sent_after_the_term() -> None:
    api, terms = Slow(), [True]
    writer = pen(api, is_leader=lambda: terms[0])
    first = [asyncio.create_task(writer.patch(f"/{i}", {})) for i in range(fenced_client.MAX_IN_FLIGHT)]
    late = asyncio.create_task(writer.patch("/late", {}))
    await until(lambda: api.now == fenced_client.MAX_IN_FLIGHT)
    terms[0] = False
    api.let.set()
    await asyncio.gather(*first)
    with pytest.raises(fenced_client.Fenced):
        await late
    assert api.sent == fenced_client.MAX_IN_FLIGHT


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (TimeoutError(), "the API server did not answer"),
        (ConnectionResetError("reset by peer"), "the API server did not answer: reset by peer"),
        (errors.ApiError(404, "NotFound", "x", details={"kind": "pods", "name": "s-2"}), "pod s-2 was deleted"),
        (errors.ApiError(404, "NotFound", "no such path"), "404 NotFound: no such path"),
        (errors.ApiError(500, "InternalError", "etcd"), "500 InternalError: etcd"),
    ],
)
def test_a_failure_is_reported_in_words(error: Exception, words: str) -> None:
    assert fenced_client.describe_error(error) == words
