"""Connections that take too long or are too many end, and nobody else notices."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from scheduler.common.http import connection_limits, listeners
from scheduler.endpoints import server
from tests.endpoints import given
from tests.patience import patient

ASK = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
ANSWER = b"HTTP/1.1 200 OK"


@pytest.fixture
async def port() -> AsyncIterator[int]:
    async with given.listening(server.Routes(given.decided)) as url:
        yield int(url.rsplit(":", 1)[1])


async def connected(port: int, address: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection("127.0.0.1", port, local_addr=(address, 0))


async def answered(streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> bool:
    """Ask on a connection; return whether it is still served."""
    reader, writer = streams
    try:
        writer.write(ASK)
        line = await asyncio.wait_for(reader.readline(), patient(10))
        if line:
            await asyncio.wait_for(reader.readuntil(b"ok\n"), patient(10))
    except ConnectionError:
        return False
    return line.startswith(ANSWER)


@pytest.mark.parametrize("begin", [b"GET /healthz HTTP/1.1\r\nHost: x\r\n", b"G", b"\r\n", ASK + b"GET /hea"])
async def test_a_head_that_never_ends_is_not_waited_for(
    port: int, begin: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection_limits, "HEAD_S", 0.1)
    reader, writer = await connected(port)
    writer.write(begin)
    if begin.startswith(ASK):  # the rest of the next head begins when the first request is answered
        await asyncio.wait_for(reader.readuntil(b"ok\n"), patient(10))
        writer.write(b"l")
    text = await asyncio.wait_for(reader.read(), patient(10))
    assert b" 408 " in text
    writer.close()


async def test_a_client_that_never_asks_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listeners, "KEEP_ALIVE_S", 0.1)
    async with given.listening(server.Routes(given.decided)) as url:
        reader, writer = await connected(int(url.rsplit(":", 1)[1]))
        assert await asyncio.wait_for(reader.read(), patient(10)) == b""
        writer.close()


async def test_an_answer_that_takes_too_long_ends(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "ANSWER_S", 0.1)
    reader, writer = await connected(port)
    writer.write(b"POST /filter HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(), patient(5)) == b""
    writer.close()


async def test_slow_but_honest_requests_are_served(port: int) -> None:
    reader, writer = await connected(port)
    for byte in ASK:
        writer.write(bytes([byte]))
        await writer.drain()
    assert (await asyncio.wait_for(reader.readline(), patient(10))).startswith(ANSWER)
    writer.close()


async def test_who_connects_most_frees_capacity_for_others(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "MOST", 4)
    api_server = await connected(port, "127.0.0.1")
    assert await answered(api_server)
    flood = []
    for _ in range(8):
        streams = await connected(port, "127.0.0.2")
        assert await answered(streams), "the newest is served"
        flood.append(streams)
    assert await answered(api_server)
    assert [await answered(streams) for streams in flood] == [False] * 5 + [True] * 3
    for _, writer in (api_server, *flood):
        writer.close()


@pytest.mark.parametrize(
    "head",
    [
        b"GET /healthz HTTP/1.1\r\nX: " + b"x" * connection_limits.MAX_HEAD,
        b"GET /healthz HTTP/1.1\r\n" + b"a:b\r\n" * connection_limits.MAX_HEAD,
        b"GET /" + b"x" * connection_limits.MAX_HEAD,
    ],
    ids=["one header", "many headers", "the path"],
)
async def test_a_head_is_refused_at_its_first_byte_past_the_limit(port: int, head: bytes) -> None:
    reader, writer = await connected(port)
    writer.write(head[: connection_limits.MAX_HEAD + 1])
    assert b" 431 " in await asyncio.wait_for(reader.read(), patient(10))
    writer.close()


async def test_each_request_of_a_connection_may_have_a_head_at_the_limit(port: int) -> None:
    reader, writer = await connected(port)
    for _ in range(3):
        writer.write((ASK[:-2] + b"X: ").ljust(connection_limits.MAX_HEAD - 4, b"x") + b"\r\n\r\n")
        assert (await asyncio.wait_for(reader.readuntil(b"ok\n"), patient(10))).startswith(ANSWER)
    writer.close()


async def test_pipelined_requests_are_answered_up_to_the_limit_and_end_the_connection_beyond_it(port: int) -> None:
    most = connection_limits.MAX_PIPELINED + 1  # the first one does not wait
    reader, writer = await connected(port)
    writer.write(ASK * most)
    for _ in range(most):
        assert (await asyncio.wait_for(reader.readuntil(b"ok\n"), patient(10))).startswith(ANSWER)
    writer.write(ASK * (most + 1))
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(1), patient(10)) == b""
    writer.close()
    other = await connected(port)
    assert await answered(other)
    other[1].close()
