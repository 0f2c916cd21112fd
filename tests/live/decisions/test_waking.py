"""A request wakes a service from zero, with the ScaledObject and the Service of the manual.

Envoy, Prometheus, KEDA's operator, the control plane and Muster are real. The picker, the DNS server, the kubelet and
the model server are mocks.
"""

import asyncio
import contextlib
import dataclasses
import re
import socket
import socketserver
import struct
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest
import yaml
from aiohttp import test_utils, web

from muster_gateway.endpoints import envoy_configs
from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.gateway import chains, inference_servers, pickers
from tests.gateway.endpoints import objects
from tests.live import sites, teams, work
from tests.live.decisions import scalers
from tests.testbed import build, clusters, fixtures
from tests.testbed.controllers import keda, keda_programs, manifests
from tests.testbed.fleet import presets
from tests.testbed.machine import networks, ports
from tests.testbed.parts import prometheus

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(3000)]  # the first run compiles KEDA and Prometheus

PORT = 8000
LOADING_S = 10
"""Twice the period in which Envoy resolves a name."""


def documented(kind: str) -> JsonDict:
    blocks = re.findall(r"(?s)```yaml\n(.*?)```", (sites.ROOT / "docs/reference/autoscaling.md").read_text())
    return next(yaml.safe_load(block) for block in blocks if f"\nkind: {kind}\n" in block)


@pytest.fixture(scope="module")
def waking_site() -> Iterator[sites.Site]:
    fixtures.require(real_nodes=False)
    # Nothing can be fetched from within the cluster's network.
    keda_programs.MODULE.folder(only=("operator",))
    build.wheel("envoy", "envoy", print)
    for part in ("prometheus", "kwok"):
        build.binary(part)
    with clusters.Cluster(clusters.Options(own_network=True)).start() as home:
        keda.start(home, adapter=False)
        scalers.start_machines(home, loading_ms=3_600_000)  # the test reports the pod's status itself
        site = sites.of(home, presets.Fleet("none", ()))
        site.start(())
        yield site


class Names(socketserver.UDPServer):
    """Answers every query for IPv4 addresses with `addresses`."""

    addresses: tuple[str, ...] = ()

    def finish_request(self, request: Any, client_address: Any) -> None:
        data = request[0]
        question = data[12 : data.index(0, 12) + 5]
        addresses = self.addresses if question[-3] == 1 else ()
        head = data[:2] + struct.pack("!5H", 0x8180, 1, len(addresses), 0, 0)
        answers = (struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(each) for each in addresses)
        self.socket.sendto(head + question + b"".join(answers), client_address)

    async def update(self, team: teams.Team) -> bool:
        """Publish the ready endpoints of the Service, as a cluster's DNS does; return whether it has any endpoint."""
        slices = await team.api.get(team.path("discovery.k8s.io/v1", "endpointslices"))
        endpoints = [each for item in slices["items"] for each in item.get("endpoints") or ()]
        self.addresses = tuple(each["addresses"][0] for each in endpoints if each["conditions"]["ready"])
        return bool(endpoints)


@pytest.fixture
def names(waking_site: sites.Site, monkeypatch: pytest.MonkeyPatch) -> Iterator[Names]:
    """The DNS server, at which the chain's Envoy looks for the model servers."""
    server = Names(("127.0.0.1", 0), socketserver.BaseRequestHandler)
    address = {"socket_address": {"address": "127.0.0.1", "port_value": server.server_address[1]}}
    kind = f"{envoy_configs.TYPES}.network.dns_resolver.cares.v3.CaresDnsResolverConfig"
    resolver = {"name": "envoy.network.dns_resolver.cares", "typed_config": {"@type": kind, "resolvers": [address]}}
    bootstrap = envoy_configs.bootstrap

    def by_name(gateway: envoy_configs.Gateway) -> Any:
        config = bootstrap(dataclasses.replace(gateway, servers=(("chat.ml.test", PORT),)))
        return config | {"typed_dns_resolver_config": resolver}

    monkeypatch.setattr(envoy_configs, "bootstrap", by_name)
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@contextlib.asynccontextmanager
async def routing(picker: pickers.QueueingPicker) -> AsyncIterator[tuple[int, str]]:
    """Serve a picker and the length of its queue; yield its port and the address of its metrics."""

    async def metrics(_: web.BaseRequest) -> web.Response:
        queued = 0 if picker.own_choice else len(picker.hinted)
        return web.Response(text=f'llm_d_epp_flow_control_queue_size{{model_name="llama"}} {queued}\n')

    server, port = grpc.aio.server(), ports.one()
    server.add_generic_rpc_handlers((picker.handler(),))
    server.add_insecure_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        async with test_utils.RawTestServer(metrics) as page:
            yield port, f"127.0.0.1:{page.port}"
    finally:
        await server.stop(0)


async def deploy(team: teams.Team, metrics: str, folder: Path) -> None:
    """Create the service at zero replicas, and wait until KEDA has found it idle."""
    await team.found()
    await manifests.apply(team.api, [objects.pool_definition()])
    scaled = documented("ScaledObject")
    load, capacity = (trigger["metadata"] for trigger in scaled["spec"]["triggers"])
    capacity["scalerAddress"], _ = await scalers.start(team.site, team.api)
    load["serverAddress"] = prometheus.start(team.site.home.parts, folder, [prometheus.static("router", metrics)]).url
    pool = objects.pool()
    await team.apply(work.deployment("chat", 0), documented("Service"), pool, scaled)

    async def is_idle() -> bool:
        status = (await team.get("keda.sh/v1alpha1", "scaledobjects", "chat")).get("status", {})
        conditions = {(each["type"], each["status"]) for each in status.get("conditions", ())}
        return conditions >= {("Ready", "True"), ("Active", "False")}

    await team.until(is_idle, 90)


async def load_model(team: teams.Team, names: Names) -> None:
    """Wait for KEDA's replica and its node, give it an address, and report it ready some time later."""

    async def bound() -> list[JsonDict]:
        return [pod for pod in (await team.api.get(team.path("v1", "pods")))["items"] if pod["spec"].get("nodeName")]

    [pod] = await team.until(bound, 90)
    status = team.path("v1", "pods", pod["metadata"]["name"], "status")
    await team.api.patch(status, {"status": {"phase": "Running", "podIP": networks.NODE}})
    await team.until(lambda: names.update(team))
    await asyncio.sleep(LOADING_S)
    await team.api.patch(status, {"status": {"conditions": [{"type": "Ready", "status": "True"}]}})


async def test_the_request_that_wakes_a_service_is_served(
    waking_site: sites.Site, names: Names, tmp_path: Path
) -> None:
    picker, kubeconfig = pickers.QueueingPicker(), waking_site.home.kubeconfig
    async with (
        await client.Client.connect(kubeconfig) as api,
        routing(picker) as (port, metrics),
        inference_servers.running([networks.NODE], PORT),
        aiohttp.ClientSession() as session,
    ):
        team = teams.Team(waking_site, api, "ml")
        await deploy(team, metrics, tmp_path / "prometheus")
        policy = chains.POLICY.replace("research", "ml")  # the pod belongs to the tenant of its namespace
        with chains.running(
            tmp_path, port, policy=policy, settings=(f"--kubeconfig={kubeconfig}",), over_http=True
        ) as chain:

            async def ask(token: str) -> tuple[int, str]:
                url = f"http://127.0.0.1:{chain.port}/v1/chat/completions"
                async with session.post(url, json={"model": "llama"}, headers={"authorization": token}) as answer:
                    return answer.status, await answer.text()

            assert (await ask("Bearer unknown"))[0] == 401
            assert (await team.get("apps/v1", "deployments", "chat"))["spec"]["replicas"] == 0
            async with asyncio.TaskGroup() as group:
                loading = group.create_task(load_model(team, names))
                loading.add_done_callback(lambda _: setattr(picker, "own_choice", f"{networks.NODE}:{PORT}"))
                status, text = await ask(f"Bearer {chain.token('ns/ml/sa/agent')}")
                assert status == 200, text
        assert networks.NODE in text and len(picker.hinted) == 1
