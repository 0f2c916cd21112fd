"""What the panels on devices show where pods share a GPU, and where one is split."""

from pathlib import Path

import prometheus_client
import pytest
import yaml

from tests.patience import patient
from tests.testbed import build
from tests.testbed.machine import ports, process
from tests.testbed.parts import prometheus

# The first of them compiles Prometheus.
pytestmark = [pytest.mark.external, pytest.mark.slow, pytest.mark.timeout(1200)]

CHART = Path(__file__).parents[3] / "deploy/chart/files"

DEVICES = (
    *(("shared", "", f"pod-{i}", "ml", 80, 30) for i in range(3)),
    ("idle", "", "", "", 0, 0),
    ("split", "", "", "", None, 30),
    ("split", "1", "part-a", "ml", None, 10),
    ("split", "2", "part-b", "lab", None, 20),
)
"""GPU, MIG device, pod, tenant, use in per cent, and memory in use of 40 GiB, or 20 of a MIG device."""


def panels(name: str) -> dict[str, str]:
    rows = yaml.safe_load((CHART / name).read_text())
    return {panel["title"]: panel["query"].replace("$tenant", ".+") for row in rows for panel in row["panels"]}


def test_a_gpu_counts_once_however_many_pods_share_it_and_parts_it_has(tmp_path: Path) -> None:
    build.binary("prometheus")
    registry = prometheus_client.CollectorRegistry()
    labels = ["Hostname", "UUID", "GPU_I_ID", "pod", "tenant"]
    use, used, free, total = (
        prometheus_client.Gauge(f"DCGM_FI_DEV_{name}", "", labels, registry=registry)
        for name in ("GPU_UTIL", "FB_USED", "FB_FREE", "FB_TOTAL")
    )
    for gpu, part, pod, tenant, busy, memory in DEVICES:
        values, size = ("node-a", gpu, part, pod, tenant), 20 if part else 40
        used.labels(*values).set(memory)
        free.labels(*values).set(size - memory)
        total.labels(*values).set(size)
        if busy is not None:
            use.labels(*values).set(busy)
    [port] = ports.free(1)
    server, thread = prometheus_client.start_http_server(port, "127.0.0.1", registry)
    parts = process.Group(tmp_path)
    try:
        running = prometheus.start(parts, tmp_path, [prometheus.static("driver", f"127.0.0.1:{port}")])
        for _ in process.until(patient(20), 0.3):
            if running.query("DCGM_FI_DEV_GPU_UTIL"):
                break
        operators, tenants = panels("dashboard.yaml"), panels("tenants-dashboard.yaml")
        assert running.value(operators["GPU use"]) == 40
        assert running.value(operators["GPU memory in use"]) == 0.5
        assert running.value(tenants["GPU use"]) == 80
        memory_of = {each["metric"]["tenant"]: each["value"][1] for each in running.query(tenants["GPU memory in use"])}
        assert {tenant: round(float(value), 3) for tenant, value in memory_of.items()} == {"ml": 0.667, "lab": 1}
    finally:
        parts.close()
        server.shutdown()
        server.server_close()
        thread.join()
