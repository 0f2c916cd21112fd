"""A real Prometheus scrapes a working scheduler: every query of the manual is understood, and the alerts fire in time."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import prometheus_client
import pytest
import yaml
from prometheus_client import metrics_core, registry

from dra_driver.health import model, severity
from dra_driver.metrics import dcgm, own, rows, users
from scheduler.inputs.objects import extended_claims
from tests.driver import host
from tests.endpoints import given
from tests.patience import patient
from tests.programs.service.metrics import documented, quota_file, scraped
from tests.support import driver_readings, live
from tests.testbed import build
from tests.testbed.machine import ports, process
from tests.testbed.parts import prometheus

# The first of them compiles Prometheus.
pytestmark = [pytest.mark.external, pytest.mark.slow, pytest.mark.timeout(1200)]

CHART = Path(__file__).parents[4] / "deploy/chart/files"
SLOW = ("MusterExtenderSlow", "MusterTurnsSlow", "MusterLoopBlocked", "MusterGangsBoundLate")
DASHBOARDS = ("dashboard.yaml", "tenants-dashboard.yaml")


@pytest.fixture(scope="module", autouse=True)
def built() -> None:
    build.binary("prometheus")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        [port] = ports.free(1)
        cluster.settings["port"] = port
        yield cluster


def rules(folder: Path) -> Path:
    """Write our rules so that they do not wait until they fire, and days are seconds."""
    rules = {"groups": scraped.groups(*documented.ALERTS)}
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule.pop("for", None)
            rule["expr"] = rule["expr"].replace("> 86400", "> 2").replace("> 60", "> 2")
    path = folder / "rules.yaml"
    path.write_text(yaml.safe_dump(rules))
    return path


def panels() -> list[tuple[str, str]]:
    """Return titles and queries of the dashboards, for all tenants."""
    rows = [row for name in DASHBOARDS for row in yaml.safe_load((CHART / name).read_text())]
    return [(panel["title"], panel["query"].replace("$tenant", ".+")) for row in rows for panel in row["panels"]]


async def until(ask: Callable[[], Any], wait_s: float = patient(30.0)) -> Any:
    """Return the first true answer; asked beside the loop on which the scheduler serves."""
    async with asyncio.timeout(wait_s):
        while not (answer := await asyncio.to_thread(ask)):
            await asyncio.sleep(0.2)
    return answer


def firing(running: prometheus.Prometheus) -> dict[str, dict[str, str]]:
    """Return the labels of the alerts that fire, by name, but for those that tell that this machine is slow."""
    alerts = {alert["labels"]["alertname"]: alert["labels"] for alert in running.alerts() if alert["state"] == "firing"}
    return {name: labels for name, labels in alerts.items() if name not in SLOW}


def cluster(name: str, port: int) -> dict[str, Any]:
    """Return the scrape of a scheduler whose series have the name of its cluster."""
    label = {"target_label": "cluster", "replacement": name}
    return prometheus.static(f"scheduler-{name}", f"127.0.0.1:{port}", relabel_configs=[label])


@pytest.fixture
def neighbour() -> Iterator[int]:
    """The port of the scheduler of another cluster, which always has a leader."""
    registry = prometheus_client.CollectorRegistry()
    prometheus_client.Gauge("muster_leader", "Leads.", registry=registry).set(1)
    [port] = ports.free(1)
    server, thread = prometheus_client.start_http_server(port, "127.0.0.1", registry)
    yield port
    server.shutdown()
    server.server_close()
    thread.join()


async def test_prometheus_reads_metrics_queries_and_alerts(home: live.Cluster, tmp_path: Path, neighbour: int) -> None:
    port = home.settings["port"]
    await home.start(port=port)
    await home.create(*(live.pod(f"w-{i}", "g", 3) for i in range(3)))
    await home.bound("w-0", "w-1", "w-2")
    parts = process.Group(tmp_path / "logs")
    try:
        scrape = [cluster("east", port), cluster("west", neighbour)]
        # `start` waits for the child, not for its scrapes, so the loop may stand still meanwhile
        running = prometheus.start(parts, tmp_path / "prometheus", scrape, [rules(tmp_path)])
        await until(lambda: running.value("sum(muster_leader)") == 2)
        assert await asyncio.to_thread(running.value, 'sum(muster_gpus{state="used"})') == 24
        for query in documented.QUERIES:
            await asyncio.to_thread(running.query, query)  # an error of syntax or of types is an HTTP 400
        await until(lambda: not firing(running))
        await home.create(*(live.pod(f"x-{i}", "h", 2) for i in range(2)))
        labels = await until(lambda: firing(running).get("MusterGangWaitsLong"))
        assert (labels["tenant"], labels["cluster"]) == ("default", "east")
        assert (await asyncio.to_thread(firing, running)).keys() == {"MusterGangWaitsLong"}, "nothing else is wrong"
        await home.stop()
        await until(lambda: firing(running).get("MusterNoLeader", {}).get("cluster") == "east")
    finally:
        await asyncio.to_thread(parts.close)


class Devices(registry.Collector):
    """What the driver writes of a GPU with a fault that a tenant's pod uses."""

    def collect(self) -> Iterator[metrics_core.Metric]:
        gpu, pod = driver_readings.GPU, driver_readings.pod("train-0", "claim-1", driver_readings.MACHINE.gpus[0].name)
        faults = {"xid": model.Fault("xid", "79", severity.Severity.FATAL, 1.0, "XID 79")}
        readings = driver_readings.seen(
            used=users.users(
                driver_readings.held(driver_readings.entry(1, driver_readings.whole(0))),
                driver_readings.containers(pod),
            ),
            tenants={("ml", "train-0"): "default"},
            health={gpu: model.Health(gpu, faults)},
        )
        gpu_rows = list(rows.rows(readings))
        yield from dcgm.families(gpu_rows, "node-a", host.DRIVER, "580.65.06")
        yield from own.families(gpu_rows, "node-a", own.Driver(1, True, ""))


async def test_every_panel_shows_data(home: live.Cluster, tmp_path: Path) -> None:
    port, quotas = home.settings["port"], quota_file.give(tmp_path / "quotas.yaml", 64)
    devices = prometheus_client.CollectorRegistry()
    devices.register(Devices())
    [driver_port] = ports.free(1)
    server, thread = prometheus_client.start_http_server(driver_port, "127.0.0.1", devices)
    parts = process.Group(tmp_path / "logs")
    try:
        await home.start(port=port, quotas=quotas)
        scrapes = [
            prometheus.static("scheduler", f"127.0.0.1:{port}"),
            prometheus.static("driver", f"127.0.0.1:{driver_port}", honor_labels=True),
        ]
        running = prometheus.start(parts, tmp_path / "prometheus", scrapes, [rules(tmp_path)])
        await until(lambda: running.value("muster_leader") == 1)
        await home.create(*(live.pod(f"w-{i}", "g", 3) for i in range(3)))
        await home.bound("w-0", "w-1", "w-2")
        for name, gpus in (("left", 3), ("right", 3), ("on-two-sockets", 2)):
            await home.create(live.pod(name, claim=extended_claims.template_name(gpus, "gpu.muster.dev")))
            await home.bound(name)
        await home.create(*(live.pod(f"x-{i}", "h", 2) for i in range(2)))
        async with aiohttp.ClientSession() as session:
            for verb in ("filter", "prioritize"):
                async with session.post(
                    f"http://127.0.0.1:{port}/{verb}", json=given.golden(f"extender-{verb}-1.38.json")
                ):
                    pass
        for title, query in panels():
            if title == "Requests to the API server that failed":
                await until(lambda: running.query('rate(muster_api_requests_total{code="404"}[5m])'))
                assert not await asyncio.to_thread(running.query, query), "kinds that are not installed are no failure"
                continue

            def has_data(query: str = query) -> bool:
                return any(sample["value"][1] != "NaN" for sample in running.query(query))

            try:
                await until(has_data)
            except TimeoutError:
                raise AssertionError(f"{title} shows nothing: {query}") from None
    finally:
        await asyncio.to_thread(parts.close)
        server.shutdown()
        server.server_close()
        thread.join()
