"""Connections to metrics and probes that take too long or are too many end, and nobody else notices."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from dra_driver.metrics import connection_limits, scrape, server
from scheduler.common.telemetry import metric_access
from tests.driver.metrics.samples import background
from tests.patience import patient, until

ASK = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
WORKS_S = patient(20)

type Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def well() -> str:
    return ""


async def silent() -> str:
    await asyncio.Event().wait()
    return ""


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """Serve on a port of this test; readiness is never answered."""
    serving = server.Server(
        ("127.0.0.1", 0),
        scrape.Scraper.__new__(scrape.Scraper),
        {"driver": well},
        {"driver": silent},
        metric_access.MetricAccess(),
    )
    async with background(serving.run):
        await until(lambda: serving.port)
        yield serving.port


async def connected(port: int, address: str = "127.0.0.1") -> Streams:
    return await asyncio.open_connection("127.0.0.1", port, local_addr=(address, 0))


async def answered(streams: Streams) -> bool:
    """Ask on a connection; return whether it is still served."""
    reader, writer = streams
    try:
        writer.write(ASK)
        return b"driver: ok" in await asyncio.wait_for(reader.readuntil(b"ok\n"), WORKS_S)
    except ConnectionError, asyncio.IncompleteReadError:
        return False


async def end(streams: Streams) -> bytes:
    """Return what comes until the server closes the connection."""
    reader, writer = streams
    try:
        return await asyncio.wait_for(reader.read(), WORKS_S)
    except ConnectionError:
        return b""
    finally:
        writer.close()


@pytest.mark.parametrize("begin", [b"GET /healthz HTTP/1.1\r\nHost: x\r\n", b"G"])
async def test_a_head_that_never_ends_is_not_waited_for(
    port: int, begin: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection_limits, "HEAD_S", 0.1)
    streams = await connected(port)
    assert await answered(streams)
    streams[1].write(begin)
    assert b" 408 " in await end(streams)


async def test_a_client_that_never_asks_is_not_waited_for(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "QUIET_S", 0.1)
    assert await end(await connected(port)) == b""


async def test_an_answer_that_takes_too_long_ends(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "ANSWER_S", 0.1)
    streams = await connected(port)
    streams[1].write(ASK.replace(b"healthz", b"readyz"))
    assert await end(streams) == b""


async def test_a_head_that_is_too_long_is_refused(port: int) -> None:
    streams = await connected(port)
    streams[1].write(b"GET /healthz HTTP/1.1\r\nX: " + b"x" * 20_000)
    assert b" 400 " in await end(streams)


async def test_a_slow_but_honest_client_is_served(port: int) -> None:
    reader, writer = await connected(port)
    for byte in ASK:
        writer.write(bytes([byte]))
        await writer.drain()
        await asyncio.sleep(0)
    assert b"driver: ok" in await asyncio.wait_for(reader.readuntil(b"ok\n"), WORKS_S)
    writer.close()


async def test_who_connects_most_frees_capacity_for_others(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "MOST", 4)
    kubelet = await connected(port)
    assert await answered(kubelet)
    flood = []
    for _ in range(8):
        flood.append(await connected(port, "127.0.0.2"))
        assert await answered(flood[-1]), "the newest is served"
    assert await answered(kubelet)
    assert [await answered(streams) for streams in flood] == [False] * 5 + [True] * 3
    for _, writer in (kubelet, *flood):
        writer.close()
