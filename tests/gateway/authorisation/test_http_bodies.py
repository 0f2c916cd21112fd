"""Bodies that a gateway hands over by HTTP: too slow, too large, or cut off with the connection."""

import asyncio

import pytest

from muster_gateway.authorisation import bodies, http_checks
from scheduler.common.http import request_bodies
from tests.gateway.authorisation import setups

SCOPE = {
    "type": "http",
    "method": "POST",
    "path": "/authorise/ml/chat/v1/chat",
    "headers": [(b"host", b"models.example.org"), (b"authorization", b"Bearer planner")],
}


async def answered(tmp_path, *messages) -> list[int]:
    """Return the statuses that are sent after these messages; then the client is silent."""
    decider, left, statuses = setups.decider(tmp_path), list(messages), []
    assert decider.knowledge.policy.reads_body

    async def receive():
        return left.pop(0) if left else await asyncio.Event().wait()

    async def send(message) -> None:
        if "status" in message:
            statuses.append(message["status"])

    await http_checks.HttpChecks(decider)(SCOPE, receive, send)
    return statuses


async def test_a_body_that_does_not_end_is_no_request(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_bodies, "BODY_S", 0.05)
    assert await answered(tmp_path, {"type": "http.request", "body": b"{", "more_body": True}) == [408]


async def test_a_body_that_is_too_large_may_name_a_forbidden_model(tmp_path) -> None:
    large = {"type": "http.request", "body": b" " * (bodies.LONGEST + 1), "more_body": True}
    assert await answered(tmp_path, large) == [413]


async def test_a_client_that_is_gone_gets_no_answer(tmp_path) -> None:
    part = {"type": "http.request", "body": b"{", "more_body": True}
    assert await answered(tmp_path, part, {"type": "http.disconnect"}) == []
