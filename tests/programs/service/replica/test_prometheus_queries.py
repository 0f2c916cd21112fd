"""A protected Prometheus gets its credentials, and no log does."""

import contextlib
import datetime
import ssl

import pytest
import structlog
from aiohttp import test_utils, web
from cryptography.hazmat.primitives import serialization

from scheduler.common.certificates import authorities
from scheduler.programs.service.replica import memory_uses
from scheduler.programs.service.replica.prometheus_queries import QueryError, Server

PEM = serialization.Encoding.PEM


@contextlib.asynccontextmanager
async def serving(status=200, **options):
    """Yield the address of a mock server, and the headers of its requests."""

    async def answer(request):
        seen.append(request.headers)
        result = {"data": {"result": [{"metric": {}, "value": [0, "7"]}]}}
        return web.json_response(result, status=status, headers={"Location": request.path})

    seen, server = [], test_utils.RawTestServer(answer)
    await server.start_server(**options)
    try:
        yield f"localhost:{server.port}", seen
    finally:
        await server.close()


async def test_token_headers_and_ca_come_from_the_secret_and_can_change(tmp_path):
    made = authorities.renewed(authorities.Certificates(), ["localhost"], datetime.datetime.now(datetime.UTC))
    key = made.server.key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "server.pem").write_bytes(made.server.certificate.public_bytes(PEM) + key)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem")
    (tmp_path / "headers").write_text("\ufeffX-Scope-OrgID: gpu\r\n\r\nX-Other:a:b\n")
    async with serving(ssl=context) as (address, seen):
        server = Server(f"https://{address}", str(tmp_path))
        with pytest.raises(QueryError, match="TLS"):
            await server.query("up")
        (tmp_path / "ca.crt").write_bytes(made.authorities[0].certificate.public_bytes(PEM))
        for token in ("first", "second"):
            (tmp_path / "token").write_text(f"{token}\n")
            assert [each.number for each in await server.query("up")] == [7]
            assert [seen[-1][name] for name in ("Authorization", "X-Scope-OrgID")] == [f"Bearer {token}", "gpu"]


async def test_a_password_comes_from_the_url_or_the_secret(tmp_path):
    (tmp_path / "username").write_text("me")
    (tmp_path / "password").write_text("a@b")
    async with serving() as (address, seen):
        await Server(f"http://me:a%40b@{address}").query("up")
        await Server(f"http://{address}", str(tmp_path)).query("up")
    assert [each["Authorization"] for each in seen] == ["Basic bWU6YUBi"] * 2


@pytest.mark.parametrize(
    ("url", "status", "secret", "problem"),
    [
        ("http://me:hunter2@{}", 401, None, "status 401"),
        ("http://me:hunter2@{}x", 200, None, "not a valid URL"),
        ("http://{}/?key=hunter2", 500, None, "status 500"),
        ("http://{}", 302, {"token": b"hunter2"}, "status 302"),
        ("http://{}", 200, {"token": b"hunter2\nx"}, "token of"),
        ("http://{}", 200, {"token": b"\xff\x00\xfe"}, "UTF-8"),
        ("http://{}", 200, {"headers": b"A: b\nhunter2"}, "line 2"),
        ("https://{}", 200, {"ca.crt": b"hunter2"}, "PEM"),
        ("http://{}", 200, {}, "missing or empty"),
    ],
)
async def test_a_failure_is_logged_without_credentials(tmp_path, monkeypatch, url, status, secret, problem):
    for key, content in (secret or {}).items():
        (tmp_path / key).write_bytes(content)
    monkeypatch.setattr(memory_uses, "log", log := structlog.testing.CapturingLogger())
    async with serving(status) as (address, _):
        uses = memory_uses.MemoryUses(url.format(address), secret_folder="" if secret is None else str(tmp_path))
        shown = f"{await uses.latest()} {uses} {log.calls}"
    assert problem in shown and "hunter2" not in shown
