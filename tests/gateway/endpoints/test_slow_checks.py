"""A real Envoy uses a decision that takes longer than one attempt, as a large body does on busy replicas."""

import asyncio
import io
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest
from aiohttp import web

from muster_gateway.endpoints import envoy_configs
from muster_gateway.protocols.authz import authz_pb2, authz_pb2_grpc
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy

pytestmark = [pytest.mark.external, pytest.mark.slow]

DECISION_S, SIZES = 4.0, (100, 130_000)


class SlowChecks(authz_pb2_grpc.AuthorizationServicer):
    """Allows everything late, and notes the size of each body that it is shown."""

    def __init__(self) -> None:
        self.sizes: list[int] = []

    async def Check(self, request: Any, context: Any) -> Any:
        self.sizes.append(len(request.attributes.request.http.raw_body))
        await asyncio.sleep(DECISION_S)
        return authz_pb2.CheckResponse()

    async def answer(self, request: web.BaseRequest) -> web.Response:
        body = await request.read()
        if request.path.startswith(envoy_configs.PREFIXES):
            self.sizes.append(len(body))
            await asyncio.sleep(DECISION_S)
        return web.Response()


@pytest.mark.parametrize("over_http", [True, False])
async def test_a_slow_attempt_is_not_cancelled(tmp_path: Path, over_http: bool) -> None:
    listener, worker, plain = (("127.0.0.1", port) for port in ports.free(3))
    checks, server, parts = SlowChecks(), grpc.aio.server(), process.Group(tmp_path / "logs")
    authz_pb2_grpc.add_AuthorizationServicer_to_server(checks, server)
    server.add_insecure_port(f"127.0.0.1:{worker[1]}")
    runner = web.ServerRunner(web.Server(checks.answer), shutdown_timeout=0.1)
    await asyncio.gather(server.start(), runner.setup())
    await web.TCPSite(runner, *plain).start()
    gateway = envoy_configs.Gateway(listener, (worker,), (plain,), over_http=(plain,) if over_http else (), pool="")

    async def status(size: int) -> int:
        async with aiohttp.request("POST", f"http://127.0.0.1:{listener[1]}", data=io.BytesIO(b"x" * size)) as answer:
            return answer.status

    try:
        envoy.start(parts, tmp_path, envoy_configs.bootstrap(gateway))
        assert await asyncio.gather(*map(status, SIZES)) == [200, 200]
    finally:
        parts.close()
        await asyncio.gather(server.stop(0), runner.cleanup())
    assert set(checks.sizes) == set(SIZES), "no attempt has a part of a body"
    assert checks.sizes.count(SIZES[0]) > 1, "the next attempt does not wait for the slow one"
