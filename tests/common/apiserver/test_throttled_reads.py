"""A throttled read is repeated as in client-go."""

import asyncio
from collections.abc import AsyncIterator, Callable

import orjson
import pytest

from scheduler.common.apiserver import access, client, errors, watch
from tests.testbed.embedded import direct

pytestmark = pytest.mark.usefixtures("virtual_time")

type Refusal = tuple[int, dict[str, str]] | None


class Server(client.Client):
    """Answers a list of 60 empty pages, and refuses the requests that `refusal` chooses by their number."""

    def __init__(self, refusal: Callable[[int], Refusal]) -> None:
        super().__init__(access.Access("http://127.0.0.1:1"), timeout_s=5)
        self.refusal, self.requests = refusal, list[dict[str, str]]()

    async def _send(self, method, path, body, content, params):
        self.requests.append(dict(params or {}))
        response, page = direct.Response(), int(self.requests[-1].get("continue", 0)) + 1
        response.status, response.headers = self.refusal(len(self.requests)) or (200, {})
        metadata = {"resourceVersion": "1", "continue": str(page) if page < 60 else ""}
        response.end(orjson.dumps({"type": "about:blank", "metadata": metadata, "items": []}))
        return response, ("", "")


async def first(events: AsyncIterator[watch.Event], count: int) -> list[watch.Event]:
    return [await anext(events) for _ in range(count)]


async def test_a_list_goes_on_at_the_page_that_was_refused():
    api = Server(lambda number: None if number % 50 else (429, {"Retry-After": "1"}))
    assert isinstance((await first(watch.follow(api, "/pods"), 1))[0], watch.Listed)
    assert len(api.requests) == 61


@pytest.mark.parametrize(
    ("method", "status", "headers", "requests", "waited_s"),
    [
        ("GET", 429, {"Retry-After": "8"}, 11, 80),  # longer than the timeout of one attempt
        ("GET", 429, {}, 11, 10),
        ("GET", 429, {"Retry-After": "nan"}, 11, 10),
        ("GET", 503, {"Retry-After": "2"}, 11, 20),
        ("GET", 503, {}, 1, 0),
        ("GET", 503, {"Retry-After": "1", "Content-Type": errors.PROBLEM}, 1, 0),
        ("GET", 429, {"Retry-After": "3600"}, 1, 0),
        ("GET", 403, {"Retry-After": "1"}, 1, 0),
        ("POST", 429, {"Retry-After": "1"}, 1, 0),  # an eviction that a budget forbids, for example
    ],
)
async def test_what_is_repeated_and_how_often(method, status, headers, requests, waited_s):
    api, now = Server(lambda _: (status, headers)), asyncio.get_running_loop().time
    began = now()
    with pytest.raises(errors.ApiError, match=str(status)):
        await api.request(method, "/pods")
    assert (len(api.requests), round(now() - began)) == (requests, waited_s)


async def test_a_streamed_read_is_repeated_too():
    api = Server(lambda number: (429, {}) if number < 3 else None)
    assert (await api.stream("/metrics")).status == 200


async def test_a_throttled_watch_causes_no_new_list():
    api = Server(lambda number: (429, {"Retry-After": "1"}) if number > 60 and "watch" in api.requests[-1] else None)
    events = await first(watch.follow(api, "/pods"), 3 * watch.TRIES)
    assert all(isinstance(event, watch.Interrupted) for event in events[1:])
