"""A real Envoy with the example configuration, whose hint comes by `ext_proc`."""

import asyncio
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest
import yaml
from aiohttp import web
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from muster_gateway.authorisation import endpoint_hooks
from muster_gateway.costs import access_logs, open_requests, receipts
from muster_gateway.endpoints import envoy_configs, envoy_faults, hints
from muster_gateway.protocols.access_log import access_log_pb2_grpc
from muster_gateway.protocols.authz import authz_pb2, authz_pb2_grpc
from muster_gateway.protocols.ext_proc import ext_proc_pb2_grpc
from tests.gateway import pickers
from tests.gateway.principals import authorities
from tests.patience import patient
from tests.testbed import build
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy

pytestmark = [pytest.mark.external, pytest.mark.slow]

POOL = "ml/chat"
RECEIPTS = receipts.Receipts(b"key")
HOSTS = {"research": "127.0.0.11", "sales": "127.0.0.12"}
OTHERS = 2000
"""Endpoints that make the list too long for a header."""


class Authorization(authz_pb2_grpc.AuthorizationServicer):
    """Takes everybody for the tenant that the header names."""

    async def Check(self, request: Any, context: Any) -> Any:
        answer = authz_pb2.CheckResponse()
        http, route = request.attributes.request.http, request.attributes.context_extensions
        decision = {"decision": http.path, "tenant": http.headers["authorization"], "pool": route["pool"]}
        decision["slot"] = str(open_requests.slot(time.time()))
        answer.dynamic_metadata.update(decision | {"outcome": "allowed", "receipt": RECEIPTS.issue(decision)})
        return answer


def known(port: int) -> hints.Hints:
    endpoints = [{"address": f"{host}:{port}", "tenant": tenant} for tenant, host in HOSTS.items()]
    endpoints += [{"address": f"10.0.{i // 250}.{i % 250}:{port}", "tenant": "research"} for i in range(OTHERS)]
    return hints.Hints.load({"pools": {POOL: {"endpoints": endpoints}}})


@pytest.fixture
def parts(tmp_path: Path):
    group = process.Group(tmp_path / "logs")
    yield group
    group.close()


async def test_requests_go_where_the_hint_allows_and_others_are_incidents(tmp_path: Path, parts: process.Group) -> None:
    clients, hooks, picking, models = ports.free(4)
    picker, served, news = pickers.Picker(), {}, asyncio.Event()

    def record(requests: Sequence[access_logs.ServedRequest]) -> None:
        served.update({request.decision: request for request in requests})
        news.set()

    ours, theirs = grpc.aio.server(), grpc.aio.server()
    authz_pb2_grpc.add_AuthorizationServicer_to_server(Authorization(), ours)
    hook = endpoint_hooks.ExternalProcessor(lambda: known(models), RECEIPTS)
    ext_proc_pb2_grpc.add_ExternalProcessorServicer_to_server(hook, ours)
    access_log_pb2_grpc.add_AccessLogServiceServicer_to_server(access_logs.AccessLogs(record, RECEIPTS), ours)
    theirs.add_generic_rpc_handlers((picker.handler(),))

    async def answer(request: web.Request) -> web.Response:
        return web.Response(text=request.transport.get_extra_info("sockname")[0])

    app = web.Application()
    app.router.add_get("/{path:.*}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    for host in HOSTS.values():
        await web.TCPSite(runner, host, models).start()
    for server, port in ((ours, hooks), (theirs, picking)):
        server.add_insecure_port(f"127.0.0.1:{port}")
        await server.start()
    config = envoy_configs.bootstrap(
        envoy_configs.Gateway(
            listener=("127.0.0.1", clients),
            workers=(("127.0.0.1", hooks),),
            servers=tuple((host, models) for host in HOSTS.values()),
            picker=("127.0.0.1", picking),
            pool=POOL,
            hint="ext_proc",
        )
    )
    running = envoy.start(parts, tmp_path, config)
    try:
        async with aiohttp.ClientSession() as client, client.get(f"{running.admin}/config_dump") as dump:
            assert envoy_faults.faults(await dump.json()) == []
        async with aiohttp.ClientSession(f"http://127.0.0.1:{clients}") as client:

            async def ask(path: str, tenant: str) -> tuple[int, str]:
                forged = {"x-gateway-destination-endpoint": f"{HOSTS['sales']}:{models}", "X_Muster_Tenant": "sales"}
                async with client.get(path, headers={"authorization": tenant} | forged) as response:
                    return response.status, await response.text()

            assert await ask("/1", "research") == (200, HOSTS["research"])
            assert await ask("/2", "sales") == (200, HOSTS["sales"])
            status, reason = await ask("/3", "strangers")
            assert status == 503 and "no healthy endpoint for tenant strangers" in reason
            picker.own_choice = f"{HOSTS['sales']}:{models}"
            assert await ask("/4", "research") == (200, HOSTS["sales"])
        async with asyncio.timeout(patient(10)):
            while len(served) < 4:
                news.clear()
                await news.wait()
    finally:
        parts.close()
        await asyncio.gather(ours.stop(0), theirs.stop(0), runner.cleanup())
    assert picker.lengths == [OTHERS + 1, 1, OTHERS + 1]
    assert {path: request.is_outside_hint for path, request in served.items()} == {
        "/1": False,
        "/2": False,
        "/3": False,
        "/4": True,
    }
    first = served["/1"]
    assert (first.tenant, first.pool, first.endpoint) == ("research", POOL, f"{HOSTS['research']}:{models}")
    assert first.is_successful and not served["/3"].is_successful and 0 < first.end - first.start < 60


def certificates(folder: Path) -> envoy_configs.ClientCertificates:
    """Write a gateway's certificate as a Workload API would hand it out."""
    domain = authorities.Domain("example.org")
    key, chain = domain.workload(authorities.Form(["spiffe://example.org/gateway"]))
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    contents = {
        "chain.pem": b"".join(part.public_bytes(Encoding.PEM) for part in chain),
        "key.pem": private,
        "roots.pem": domain.root.public_bytes(Encoding.PEM),
    }
    for name, content in contents.items():
        (folder / name).write_bytes(content)
    return envoy_configs.ClientCertificates(*(str(folder / name) for name in contents))


@pytest.mark.parametrize("has_picker", [True, False])
@pytest.mark.parametrize("hint", ["header", "ext_proc"])
def test_envoy_takes_each_form(tmp_path: Path, hint: Any, has_picker: bool) -> None:
    files = certificates(tmp_path)
    gateway = envoy_configs.Gateway(
        listener=("::1", 8080),
        workers=(("127.0.0.1", 9460), ("127.0.0.1", 9461)),
        servers=(("models.ml", 8000),),
        picker=("127.0.0.1", 9002) if has_picker else None,
        hint=hint,
        log_file="/dev/stdout",
        tls=files if has_picker else None,
        admin_port=9901,
        muster_tls=envoy_configs.MusterTls(files.client_ca, "muster-gateway", files.certificate, files.key),
        picker_tls=has_picker,
        mcp_servers=(("tools.ml", 8000),),
        over_http=(("127.0.0.1", 9451),) if hint == "header" else (),
    )
    file = tmp_path / "envoy.yaml"
    file.write_text(yaml.safe_dump(envoy_configs.bootstrap(gateway)))
    argv = [build.wheel("envoy", "envoy", print), "--mode", "validate", "--config-path", file, "--log-level", "error"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
