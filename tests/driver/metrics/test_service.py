"""The HTTP side: metrics and probes of a running driver."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest

from dra_driver import config
from dra_driver.claims import checkpoints
from dra_driver.devices import inventories
from dra_driver.health import kept, source, taints, watcher
from dra_driver.kubelet import registration
from dra_driver.metrics import driver_metrics, server, users, work
from dra_driver.probe import probes
from tests.driver import conftest, host
from tests.driver.metrics import samples
from tests.driver.metrics.samples import background
from tests.driver.probe.machines import without
from tests.driver.publish.slice_api import Api
from tests.patience import patient, until
from tests.testbed.machine import ports


class Probe:
    """GPUs that do nothing."""

    def __init__(self, discovered: probes.Discovered) -> None:
        self.discovered = discovered

    def discover(self) -> probes.Discovered:
        return self.discovered

    def reading(self, gpu_uuid: str) -> probes.Reading:
        lost = all(gpu.uuid != gpu_uuid for gpu in self.discovered.topology.gpus)
        return probes.Reading(gpu_uuid, lost=True) if lost else probes.Reading(gpu_uuid, utilization=5)


class ReviewingApi(Api):
    """Accepts every token, and lets the one of Prometheus read metrics."""

    async def create(self, path: str, item: Any, **_: str) -> Any:
        user = {"username": item["spec"].get("token")}
        return {"status": {"authenticated": True, "user": user, "allowed": item["spec"].get("user") == "prometheus"}}


def port(metrics: driver_metrics.Service) -> int:
    return metrics.server.port


@contextlib.asynccontextmanager
async def serving(
    folder: Path, http: str = "127.0.0.1:0", tls_port: int = 0
) -> AsyncIterator[tuple[driver_metrics.Service, Any]]:
    """Serve a node; the publisher is real and has nothing to talk to."""
    given = config.Config(
        node_name="node-a",
        http=http,
        metrics_tls_port=tls_port,
        registry=folder / "r",
        plugins=folder / "p",
        pod_resources=folder / "kubelet.sock",
    )
    given.folder.mkdir(parents=True)
    probe = Probe(probes.Discovered(host.machine()))
    inventory = await inventories.Inventory.take(probe)
    faults, times = kept.Faults(folder / "faults.json", "b"), taints.Times(folder / "taints.json")
    watching = watcher.HealthWatcher(
        probe, inventory.current(), source.Source("node-a"), watcher.HealthFiles(faults, times)
    )
    await watching.start()
    measured = work.WorkMetrics()
    publishing = work.Publisher(Api(), "node-a", host.DRIVER, measured)
    metrics = driver_metrics.Service(given, ReviewingApi(), inventory, watching, publishing, measured)
    async with background(*metrics.services):
        if metrics.services:
            await until(lambda: port(metrics))
        yield metrics, publishing


async def fetched(metrics: driver_metrics.Service, path: str, **headers: str) -> tuple[int, str]:
    async with (
        aiohttp.ClientSession(headers=headers) as session,
        session.get(f"http://127.0.0.1:{port(metrics)}{path}") as answer,
    ):
        return answer.status, await answer.text()


async def test_metrics_and_probes_over_http(tmp_path: Path) -> None:
    async with serving(tmp_path) as (metrics, publishing):
        status, said = await fetched(metrics, "/metrics")
        assert status == 200
        assert len(samples.samples(said, "DCGM_FI_DEV_GPU_UTIL")) == 8
        assert samples.value(said, "muster_dra_registered") == samples.value(said, "muster_dra_slices_published") == 0
        status, said = await fetched(metrics, "/metrics", Accept="application/openmetrics-text; version=1.0.0")
        assert status == 200 and said.endswith("# EOF\n")
        assert await fetched(metrics, "/healthz") == (200, "plugin: ok\nsession: ok\n")
        metrics._watching._end(probes.SessionEnded("NVML: discovery: Driver Not Loaded"))
        status, said = await fetched(metrics, "/healthz")
        assert status == 503 and "session: NVML: discovery: Driver Not Loaded; the GPU driver was unloaded" in said
        status, said = await fetched(metrics, "/readyz")
        assert status == 503 and "slices: not published yet" in said and "has not registered the driver yet" in said
        metrics.registration(registration.Status(True))
        publishing.stats.seconds = 0.1
        assert (await fetched(metrics, "/readyz"))[0] == 200
        metrics.registration(registration.Status(False, "no such version"))
        publishing.problem = "ApiError: 403"
        status, said = await fetched(metrics, "/readyz")
        assert status == 503 and "refused the driver: no such version" in said and "slices: ApiError: 403" in said
        assert (await fetched(metrics, "/other"))[0] == 404


async def test_users_of_gpus_are_named_only_for_a_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sharing = [
        users.User(
            users.ClaimedDevice("amber", "amber-claim", "node-a", "gpu-0"),
            users.Container("amber", f"amber-{n}", "main"),
        )
        for n in (0, 1)
    ]
    monkeypatch.setattr(users, "users", lambda *_: {users.whole(host.machine().gpus[0].uuid): sharing})
    tls_port = ports.one()
    async with serving(tmp_path, tls_port=tls_port) as (metrics, _), aiohttp.ClientSession() as session:
        await until(lambda: ports.listens(tls_port))

        async def over_tls(token: str) -> tuple[int, str]:
            url, headers = f"https://127.0.0.1:{tls_port}/metrics", {"Authorization": f"Bearer {token}"}
            async with session.get(url, headers=headers, ssl=False) as answer:
                return answer.status, await answer.text()

        named = (await over_tls("prometheus"))[1]
        assert len(samples.samples(named, "DCGM_FI_DEV_GPU_UTIL", namespace="amber")) == 2
        for anonymous in ((await fetched(metrics, "/metrics"))[1], (await over_tls(""))[1]):
            assert "amber" not in anonymous and len(samples.samples(anonymous, "DCGM_FI_DEV_GPU_UTIL")) == 8
            assert set(re.findall(r"(?m)^\w+", anonymous)) == set(re.findall(r"(?m)^\w+", named))
        assert (await over_tls("anna"))[0] == 403


async def test_a_gpu_that_discovery_finds_no_more_is_told_to_have_failed(tmp_path: Path) -> None:
    async with serving(tmp_path) as (metrics, _):
        whole = metrics._inventory.probe.discovered
        metrics._inventory.add_listener(metrics._watching.update_devices)
        metrics._inventory.probe.discovered = replace(whole, topology=without(whole.topology, 2))
        await metrics._inventory.refresh()
        await metrics._watching.poll()
        said = (await fetched(metrics, "/metrics"))[1]
        lost = whole.topology.gpus[2].uuid
        assert samples.value(said, "hw_status", hw_id=lost, hw_state="failed") == 1
        assert len(samples.samples(said, "hw_status", hw_state="ok")) == 8
        assert len(samples.samples(said, "DCGM_FI_DEV_GPU_UTIL")) == 7


async def test_health_dials_the_drivers_own_sockets(
    tmp_path: Path, make_node: Callable[..., conftest.Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "PROBE_S", 0.3)
    async with serving(tmp_path) as (metrics, _):
        metrics.started()
        status, said = await fetched(metrics, "/healthz")
        assert status == 503 and "dra.sock: no gRPC server answers" in said
        grpc_server = grpc.aio.server()
        for path in (metrics._given.sockets.plugin, metrics._given.sockets.registration):
            path.parent.mkdir(parents=True, exist_ok=True)
            grpc_server.add_insecure_port(f"unix:{path}")
        await grpc_server.start()
        monkeypatch.setattr(server, "PROBE_S", patient(5))
        assert (await fetched(metrics, "/healthz"))[0] == 200
        await grpc_server.stop(0)


async def test_without_an_address_nothing_is_served(tmp_path: Path) -> None:
    async with serving(tmp_path, http="") as (metrics, _):
        assert metrics.services == ()


async def test_an_address_that_is_taken_is_tried_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "RETRY_S", 0.05)
    other = await asyncio.start_server(lambda reader, writer: None, "127.0.0.1", 0)
    taken = other.sockets[0].getsockname()[1]

    async def leave() -> None:
        await asyncio.sleep(0.2)
        other.close()
        await other.wait_closed()

    async with background(leave), serving(tmp_path, http=f"127.0.0.1:{taken}") as (metrics, _):
        assert (await fetched(metrics, "/healthz"))[0] == 200


async def test_a_checkpoint_that_cannot_be_read_does_not_hide_the_gpus(tmp_path: Path) -> None:
    async with serving(tmp_path) as (metrics, _):
        checkpoints.Store(metrics._given.folder).path.write_bytes(b"{")
        status, said = await fetched(metrics, "/metrics")
        assert status == 200 and len(samples.samples(said, "DCGM_FI_DEV_GPU_UTIL")) == 8


@pytest.mark.parametrize("value", ["nine", "a:b:c", ":99999", "::1:80"])
def test_addresses_are_checked(value: str) -> None:
    with pytest.raises(ValueError, match="http"):
        config.Config(node_name="n", http=value)


@pytest.mark.parametrize(
    ("value", "address"), [(":80", ("0.0.0.0", 80)), ("[::1]:81", ("::1", 81)), ("h.example:0", ("h.example", 0))]
)
def test_addresses_are_read(value: str, address: tuple[str, int]) -> None:
    assert config.Config(node_name="n", http=value).http_address == address
