"""The server: connections stay, bad input is a 400 with a sentence, never a 500."""

import asyncio
import contextlib
import dataclasses
import json
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import hypothesis
import pytest
from hypothesis import HealthCheck, settings, strategies

from scheduler.common.http import extender_messages, request_bodies, tls
from scheduler.endpoints import server
from tests.endpoints import certificates, given
from tests.patience import patient, until
from tests.testbed.machine import ports

NAMES = ["n-0", "n-1", "n-2"]


@contextlib.asynccontextmanager
async def asking(face: server.Routes) -> AsyncIterator[aiohttp.ClientSession]:
    async with given.listening(face) as url, aiohttp.ClientSession(url) as session:
        yield session


async def test_the_verbs_answer_what_kube_scheduler_reads() -> None:
    decided = dataclasses.replace(given.decided(), plans={"planned": "n-1"})
    async with asking(server.Routes(lambda: decided)) as session:
        async with session.post("/filter", data=given.body(NAMES, 1, "planned")) as answer:
            assert answer.status == 200 and answer.headers["content-type"] == "application/json"
            assert int(answer.headers["content-length"]) > 0
            assert (await answer.json())["NodeNames"] == ["n-1"]
        async with session.post("/prioritize", data=given.body(NAMES, 1)) as answer:
            scores = {entry["Host"]: entry["Score"] for entry in await answer.json()}
            assert sorted(scores) == NAMES and sorted(scores.values()) == [77, 154, 231]
        asked = json.loads(given.body([], 1)) | {"NodeNameToMetaVictims": {"n-0": {"Pods": None}}}
        async with session.post("/preempt", json=asked) as answer:
            assert await answer.json() == {"NodeNameToMetaVictims": {"n-0": {"Pods": [], "NumPDBViolations": 0}}}


async def test_recorded_requests_pass() -> None:
    decided = given.decided()
    async with asking(server.Routes(lambda: decided)) as session:
        for minor in (34, 38):
            for verb in ("filter", "prioritize"):
                recorded = given.golden(f"extender-{verb}-1.{minor}.json")
                async with session.post(f"/{verb}", json=recorded) as answer:
                    assert answer.status == 200, await answer.text()


async def test_no_piece_of_an_answer_waits_for_an_acknowledgement() -> None:
    """Linux delays those by 40 ms, which each pod would take at least."""
    web = server.listening(server.Routes(lambda: None), "127.0.0.1", ports.one())
    serving = asyncio.create_task(web.serve())
    try:
        await until(lambda: web.started)
        _, writer = await asyncio.open_connection(web.config.host, web.config.port)
        await until(lambda: web.server_state.connections)
        [connection] = web.server_state.connections
        accepted = connection.transport.get_extra_info("socket")
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        writer.close()
    finally:
        web.should_exit = True
        await serving


async def test_one_connection_serves_many_requests_refused_ones_too() -> None:
    decided = given.decided()
    async with given.listening(server.Routes(lambda: decided)) as url:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rsplit(":", 1)[1]))
        for body, status in ((given.body(NAMES, 1), b"200"), (b"{", b"400")) * 3:
            head = f"POST /filter HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
            writer.write(head.encode() + body)
            response = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), patient(5))
            assert response.split()[1] == status
            length = next(
                int(line[15:]) for line in response.lower().split(b"\r\n") if line.startswith(b"content-length:")
            )
            await reader.readexactly(length)
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize("body", [b"", b"{", b'{"Pod":{"metadata":{}}}', given.body([""]), given.body(NAMES, "-3")])
async def test_bad_input_is_a_400_with_a_sentence(body: bytes) -> None:
    decided = given.decided()
    async with asking(server.Routes(lambda: decided)) as session, session.post("/filter", data=body) as answer:
        assert answer.status == 400 and len((await answer.json())["Error"]) > 10


async def test_a_huge_body_is_refused_before_it_is_read_and_while_it_is() -> None:
    decided = given.decided()
    async with given.listening(server.Routes(lambda: decided)) as url:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rsplit(":", 1)[1]))
        writer.write(b"POST /filter HTTP/1.1\r\nHost: x\r\nContent-Length: 17000000000\r\n\r\n")
        assert b" 400 " in await asyncio.wait_for(reader.readline(), patient(5))
        writer.close()
        reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rsplit(":", 1)[1]))
        writer.write(b"POST /filter HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
        with contextlib.suppress(ConnectionError):
            for _ in range(17):
                writer.write(b"100000\r\n" + b" " * 0x100000 + b"\r\n")
                await writer.drain()
        assert b" 400 " in await asyncio.wait_for(reader.readline(), patient(5))
        writer.close()


async def test_a_body_that_never_ends_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_bodies, "BODY_S", 0.1)
    async with given.listening(server.Routes(given.decided)) as url:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rsplit(":", 1)[1]))
        writer.write(b"POST /filter HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
        assert b" 408 " in await asyncio.wait_for(reader.readline(), patient(10))
        await asyncio.wait_for(reader.read(), patient(10))  # until the server closes
        writer.close()


async def test_not_ready_until_synced_then_ready_and_measured() -> None:
    decisions: list[object] = []
    async with asking(server.Routes(lambda: decisions[0] if decisions else None)) as session:  # type: ignore[arg-type, return-value]
        for path, status in (("/healthz", 200), ("/readyz", 503)):
            async with session.get(path) as answer:
                assert answer.status == status
        async with session.post("/filter", data=given.body(NAMES)) as answer:
            assert answer.status == 503
        decisions.append(given.decided())
        async with session.get("/readyz") as answer:
            assert answer.status == 200
        async with session.post("/filter", data=given.body(NAMES)) as answer:
            assert answer.status == 200
        async with session.get("/metrics") as answer:
            text = await answer.text()
        assert 'muster_extender_duration_seconds_count{verb="filter"} 1.0' in text
        assert 'muster_extender_answers_total{code="503",verb="filter"} 1.0' in text


async def test_a_port_that_is_taken_is_an_error_that_names_it() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(OSError, match=f"127.0.0.1 port {port}: Address already in use"):
            await server.listening(server.Routes(lambda: None), "127.0.0.1", port).serve()


async def test_tls_asks_for_a_client_certificate(tmp_path: Path) -> None:
    files = certificates.write(tmp_path)
    decided = given.decided()
    face = server.Routes(lambda: decided)
    async with given.listening(face, tls.Tls(files.certificate, files.key, files.authority)) as url:
        known = ssl.create_default_context(cafile=str(files.authority))
        known.load_cert_chain(files.certificate, files.key)
        stranger = ssl.create_default_context(cafile=str(files.authority))
        async with aiohttp.ClientSession() as session:
            async with session.post(f"{url}/filter", data=given.body(NAMES), ssl=known) as answer:
                assert answer.status == 200
            with pytest.raises((aiohttp.ClientError, OSError)):
                await session.post(f"{url}/filter", data=given.body(NAMES), ssl=stranger)


FUZZED = strategies.binary(max_size=400) | strategies.builds(
    lambda body, at, with_: body[:at] + with_ + body[at + 1 :],
    strategies.just(given.body(NAMES, 1)),
    strategies.integers(0, 200),
    strategies.binary(max_size=3),
)


@settings(max_examples=8, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@hypothesis.given(
    strategies.lists(strategies.tuples(strategies.sampled_from(server.VERBS), FUZZED), min_size=20, max_size=40)
)
def test_no_bytes_make_a_500(requests: list[tuple[str, bytes]]) -> None:
    async def ask() -> None:
        decided = given.decided()
        async with asking(server.Routes(lambda: decided)) as session:
            for verb, body in requests:
                async with session.post(f"/{verb}", data=body) as answer:
                    assert answer.status in (200, 400), (verb, body, await answer.text())

    asyncio.run(ask())


def test_the_bound_of_the_body_is_16_mib() -> None:
    assert extender_messages.MAX_BYTES == 16 << 20
