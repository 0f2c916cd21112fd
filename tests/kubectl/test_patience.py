"""A scheduler that begins to lead, or answers somebody else, is asked again."""

import pytest
from starlette import routing
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from scheduler.common import scheduler_client
from scheduler.endpoints import server
from tests.endpoints import given

PROBLEM = {"type": "about:blank", "title": "Service Unavailable", "status": 503, "detail": "not synced yet"}


@pytest.mark.parametrize("refusals", [2, 99])
async def test_a_scheduler_that_is_not_ready_yet_is_asked_again(refusals: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler_client, "PAUSE_S", 0.01)
    asked = 0

    async def top(_: Request) -> Response:
        nonlocal asked
        asked += 1
        return (
            JSONResponse(PROBLEM, 503, media_type="application/problem+json")
            if asked <= refusals
            else JSONResponse({"by": {"leads": True}})
        )

    face = server.Routes(given.decided, also=(routing.Route("/explain/top", top),))
    async with (
        given.listening(face) as url,
        scheduler_client.scheduler(scheduler_client.Location(server=url)) as scheduler,
    ):
        if refusals == 2:
            assert await scheduler.ask("/explain/top") == {"by": {"leads": True}}
            return
        with pytest.raises(scheduler_client.Unreachable, match="not synced yet"):
            await scheduler.ask("/explain/top")
        assert asked == scheduler_client.TRIES


@pytest.mark.parametrize("standbys", [2, 99])
async def test_only_the_leader_reports_how_many_can_start(standbys: int) -> None:
    """The others know neither the queue nor what of the quotas is used, and would say too many."""
    clients = []

    async def capacity(request: Request) -> Response:
        clients.append(request.client)
        return JSONResponse({"by": {"leads": len(clients) > standbys}, "gangs": []})

    face = server.Routes(given.decided, also=(routing.Route("/explain/capacity", capacity, methods=["POST"]),))
    async with (
        given.listening(face) as url,
        scheduler_client.scheduler(scheduler_client.Location(server=url)) as scheduler,
    ):
        if standbys == 2:
            assert (await scheduler.ask("/explain/capacity", b"kind: Pod"))["by"]["leads"]
            assert clients[1] != clients[2], "another connection may reach another replica"
            return
        with pytest.raises(scheduler_client.Unreachable, match="no reachable replica is the leader"):
            await scheduler.ask("/explain/capacity", b"kind: Pod")


async def test_the_leader_is_reached_after_many_draws_of_the_other_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """The API server's proxy draws one of two at random: five times the same happens once in 32 questions."""
    draws = iter([False] * 12 + [True])

    async def once(*_: object) -> scheduler_client.Answer:
        return {"by": {"leads": next(draws)}}

    monkeypatch.setattr(scheduler_client.Scheduler, "_once", once)
    async with scheduler_client.scheduler(scheduler_client.Location(server="http://127.0.0.1:1")) as direct:
        assert await scheduler_client.Scheduler(direct.api, scheduler_client.Location()).ask("/explain/top") == {
            "by": {"leads": True}
        }
