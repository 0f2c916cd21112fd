"""A real Prometheus scrapes made-up values under each exporter's labels, and the scheduler of a mock cluster asks it."""

import asyncio
import contextlib
import itertools

import prometheus_client
import pytest

from dra_driver.metrics import dcgm
from scheduler.core.model.activities import Activity
from scheduler.programs.service.replica import prometheus_queries
from scheduler.programs.service.replica.activity import monitor, readings
from tests.patience import patient
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import episodes, mock_clusters, scenarios
from tests.testbed.machine import process
from tests.testbed.parts import prometheus

pytestmark = pytest.mark.external

NVIDIA = ("DCGM_FI_DEV_GPU_UTIL", "DCGM_FI_DEV_POWER_USAGE", "DCGM_FI_DEV_FB_USED")
AMD = ("gpu_gfx_activity", "gpu_power_usage", "gpu_used_vram")
POD = ("namespace", "pod", "container")
DCGM_LABELS = ("gpu", "UUID", "pci_bus_id", "device", "modelName", "Hostname", *POD)
AMD_LABELS = ("gpu_id", "gpu_uuid", "gpu_partition_id", "serial_number", "card_model", "hostname", *POD)
EXPORTERS = {
    "dcgm": (NVIDIA, DCGM_LABELS, False),
    "driver": (NVIDIA, dcgm.LABELS, True),
    "amd": (AMD, AMD_LABELS, True),
    "prefixed": (tuple(f"amd_{name}" for name in AMD), AMD_LABELS, False),
}
"""The metrics, their labels, and whether the scrape honours those."""

CASES = {"idle": Activity.IDLE, "hung": Activity.HUNG, "loads": Activity.ACTIVE, "partial": Activity.UNKNOWN}


def export(cluster, exporter, stack):
    """Serve the metrics of one exporter's gangs, and return its scrape configuration."""
    metrics, labels, honours = EXPORTERS[exporter]
    registry = prometheus_client.CollectorRegistry()
    use, power, memory = (prometheus_client.Gauge(name, name, labels, registry=registry) for name in metrics)
    for number, (case, gpu) in enumerate(itertools.product(CASES, range(2))):
        if (case, gpu) == ("partial", 1):
            continue
        [pod] = cluster.pods(f"{exporter}-{case}")
        given = {"namespace": "default", "pod": pod["metadata"]["name"], "UUID": f"GPU-{number}", "gpu_id": number}
        values = [given.get(label, "" if label.startswith("GPU_I") else "0") for label in labels]
        use.labels(*values).set(100 if case == "hung" else 0)
        power.labels(*values).set(110)
        memory.labels(*values).set_function(itertools.count(500, 100 if case == "loads" else 0).__next__)
    server, _ = prometheus_client.start_http_server(0, "127.0.0.1", registry)
    stack.callback(server.server_close)
    stack.callback(server.shutdown)
    target = {"targets": [f"127.0.0.1:{server.server_port}"], "labels": {"namespace": "system", "pod": exporter}}
    return {"job_name": exporter, "static_configs": [target], "honor_labels": honours}


async def until(read, expected):
    for _ in range(int(patient(60) * 5)):
        if read() == expected:
            return
        await asyncio.sleep(0.2)
    assert read() == expected


async def test_only_idle_gangs_are_reclaimed_and_none_in_an_outage(tmp_path, monkeypatch):
    monkeypatch.setattr(monitor, "POLL_S", 1.0)
    monkeypatch.setattr(readings, "WINDOW_S", 15)
    mock_clusters.quiet_scheduler(monkeypatch)
    expected = {f"{exporter}-{case}": verdict for exporter in EXPORTERS for case, verdict in CASES.items()}

    def verdicts():
        return {
            each.gang.name.removeprefix("default/job-"): each.activity
            for each in scenarios.machine(cluster).placed_gangs
        }

    async with contextlib.AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(episodes.running_cluster(tmp_path, fleet(4), {"preempt": "offer"}))
        for name in expected:
            cluster.submit(gang(name, "job", 1, 2))
        await until(lambda: scenarios.running(cluster), set(expected))
        parts = stack.enter_context(contextlib.closing(process.Group(tmp_path / "logs")))
        server = prometheus.start(parts, tmp_path / "prometheus", [export(cluster, each, stack) for each in EXPORTERS])
        cluster.settings |= {"prometheus": server.url, "idle_after": "4s", "idle_startup": "0", "idle_time_limit": "1s"}
        await cluster.restart()
        await until(verdicts, expected)
        found = await readings.fetch(prometheus_queries.Server(server.url))
        for exporter in EXPORTERS:
            idle, hung = (
                found[f"default/{cluster.pods(f'{exporter}-{case}')[0]['metadata']['name']}"]
                for case in ("idle", "hung")
            )
            assert (idle.unused, idle.unused_watts, hung.unused) == (2, 110, 0)
        warned = [(f"{each}-{case}", f"Gang{case.title()}") for each in EXPORTERS for case in ("idle", "hung")]
        await until(lambda: all(scenarios.last_event(cluster, *each) for each in warned), True)

        waiting = {"first", "second", "third"}
        for name in sorted(waiting):
            cluster.submit(gang(name, "job", 1, 2))
        await until(lambda: waiting - scenarios.running(cluster), set())
        running = scenarios.running(cluster)
        assert [expected[name] for name in expected.keys() - running] == [Activity.IDLE] * 3

        parts.stop("prometheus")
        await until(lambda: set(verdicts().values()), {Activity.UNKNOWN})
        cluster.submit(gang("late", "job", 1, 2))
        await until(lambda: bool(scenarios.last_event(cluster, "late")), True)
        assert set(verdicts()) == scenarios.running(cluster) == running
