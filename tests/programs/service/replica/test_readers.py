"""Answers about gangs and nodes for readers only, with an API server that knows two tokens."""

import asyncio
import contextlib
import types
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import prometheus_client
import pytest
import yaml
from starlette import routing
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from scheduler.common import scheduler_client
from scheduler.common.apiserver import access, client, readable_namespaces, token_reviews
from scheduler.endpoints import explain_routes, server
from scheduler.programs.service import config
from scheduler.programs.service.replica import readers, servers
from tests.endpoints import given
from tests.kubectl import plugin
from tests.patience import until
from tests.support.token_reviews import ApiServer
from tests.testbed.machine import ports


@pytest.fixture
def api_server() -> ApiServer:
    return ApiServer()


@contextlib.asynccontextmanager
async def guarded(api_server: ApiServer, protected: str) -> AsyncIterator[tuple[str, str]]:
    """Yield the URLs of a scheduler and of its API server."""

    async def gangs(request: Request) -> Response:
        readable = readable_namespaces.ReadableNamespaces(request.scope.get(explain_routes.READABLE))
        await readable.learn(("dev", "ml", "new"))
        spaces = sorted(readable.limits) if readable.limits is not None else None
        return JSONResponse({"gangs": [], "by": {"leads": True}, "spaces": spaces})

    async with (
        given.listening(server.Routes(given.decided, also=(api_server.route(),))) as home,
        client.Client(access.Access(home)) as api,
    ):
        settings = config.Config() if protected == "default" else config.Config(protect=protected)
        cache = types.SimpleNamespace(
            gangs=types.SimpleNamespace(heeded=tuple), store={"namespaces": [("", "dev"), ("", "ml")]}
        )
        served = servers.Served(given.decided, lambda: cache, (routing.Route("/explain/gangs", gangs),))
        registry = prometheus_client.CollectorRegistry()
        prometheus_client.Gauge("held", "GPUs.", ["tenant"], registry=registry).labels("amber").set(8)
        [web] = servers.new(
            settings.model_copy(update={"host": "127.0.0.1", "port": ports.one()}), api, served, registry, None
        )
        serving = asyncio.create_task(web.serve())
        try:
            await until(lambda: web.started)
            yield f"http://127.0.0.1:{web.config.port}", home
        finally:
            web.should_exit = True
            await serving


@pytest.mark.parametrize(
    ("protected", "path", "token", "status"),
    [
        ("default", "/explain/gangs", "", 401),
        ("explain", "/explain/gangs", "", 401),
        ("explain", "/explain/gangs", "wrong", 401),
        ("explain", "/explain/gangs", "stranger", 403),
        ("explain", "/explain/gangs", "reads", 200),
        ("explain", "/explain/gangs", "lists", 200),
        ("explain", "/explain/gangs", "ml", 200),
        ("explain", "/%65xplain/gangs", "", 401),
        ("explain", "/metrics", "", 200),
        ("explain", "/metrics", "ml", 403),
        ("explain", "/metrics", "wrong", 401),
        ("explain", "/readyz", "", 200),
        ("all", "/metrics", "", 401),
        ("all", "/metrics", "reads", 200),
        ("all", "/metrics", "ml", 403),
        ("all", "/healthz", "", 200),
        ("nothing", "/explain/gangs", "", 200),
    ],
)
@pytest.mark.parametrize("header", ["Authorization", "X-Muster-Token"])
async def test_who_may_read_what(
    api_server: ApiServer, protected: str, path: str, token: str, status: int, header: str
) -> None:
    headers = {header: f"Bearer {token}" if header == "Authorization" else token} if token else {}
    async with (
        guarded(api_server, protected) as (url, _),
        aiohttp.ClientSession() as session,
        session.get(f"{url}{path}", headers=headers) as answer,
    ):
        assert answer.status == status
        if status != 200:
            assert len((await answer.json(content_type="application/problem+json"))["detail"]) > 20


@pytest.mark.parametrize(
    ("token", "spaces"), [("reads", None), ("lists", None), ("ml", ["ml"]), ("own", ["new"])], ids=str
)
async def test_whose_gangs_may_be_shown_follows_the_right_to_list_them(
    api_server: ApiServer, token: str, spaces: list[str] | None
) -> None:
    async with guarded(api_server, "explain") as (url, _), aiohttp.ClientSession() as session:
        for _ in range(2):
            asked = len(api_server.asked)
            async with session.get(f"{url}/explain/gangs", headers={token_reviews.TOKEN: token}) as answer:
                assert (await answer.json())["spaces"] == spaces
        assert len(api_server.asked) == asked


@pytest.mark.parametrize(
    ("protected", "token", "has_names"), [("default", "", False), ("default", "reads", True), ("nothing", "", True)]
)
async def test_metrics_name_tenants_only_for_a_reader(
    api_server: ApiServer, protected: str, token: str, has_names: bool
) -> None:
    async with (
        guarded(api_server, protected) as (url, _),
        aiohttp.ClientSession() as session,
        session.get(f"{url}/metrics", headers={token_reviews.TOKEN: token}) as answer,
    ):
        text = await answer.text()
    assert "muster_extender_answers_total{" in text and ("amber" in text) == has_names


async def test_the_api_server_is_asked_once_for_many_scrapes(api_server: ApiServer) -> None:
    async with guarded(api_server, "all") as (url, _), aiohttp.ClientSession() as session:
        for _ in range(5):
            async with session.get(f"{url}/metrics", headers={"Authorization": "Bearer reads"}) as answer:
                assert answer.status == 200
    assert len(api_server.asked) == 2


def kubeconfig(path: Path, home: str) -> Path:
    named = {"name": "x", "cluster": {"server": home}, "user": {"token": "mine"}}
    context = {"name": "x", "context": {"cluster": "x", "user": "x", "namespace": "ml"}}
    content = {"clusters": [named], "users": [named], "contexts": [context], "current-context": "x"}
    path.write_text(yaml.safe_dump(content))
    return path


async def test_a_program_that_asks_for_long_gets_itself_another_token(api_server: ApiServer, tmp_path: Path) -> None:
    async with guarded(api_server, "explain") as (url, home):
        where = scheduler_client.Location(kubeconfig(tmp_path / "config", home), server=url)
        async with scheduler_client.scheduler(where) as asked:
            for token in ("", "has run out"):
                asked.api.added_headers[scheduler_client.TOKEN] = token
                assert (await asked.ask("/explain/gangs"))["gangs"] == []


async def test_the_plugin_gets_itself_a_token(api_server: ApiServer, tmp_path: Path) -> None:
    async with guarded(api_server, "explain") as (url, home):
        file = kubeconfig(tmp_path / "config", home)
        said = await plugin.call("gangs", "-o", "json", "--server", url, "--kubeconfig", file)
        assert (said.code, said.err) == (0, "") and said.json["gangs"] == []
        api_server.gives = False
        said = await plugin.call("top", "--server", url, "--kubeconfig", file, "--as", "anna", "--as-group", "ml")
        assert api_server.acting == ["anna", "ml"]
        assert (
            said.code == 3 and "the RBAC permission to create tokens of the service account muster-reader" in said.err
        )


async def test_an_answer_that_runs_out_during_a_question_still_counts_for_it() -> None:
    async def is_allowed(spec: Any) -> bool:
        if spec["resourceAttributes"]["namespace"] == "later":
            reader._kept = {}  # another question dropped what had run out
        return True

    reader = readers.Reader({"user": "anna"}, is_allowed)
    assert await reader.readable(["ml"]) == {"ml"}
    assert await reader.readable(["ml", "later"]) == {"ml", "later"}
