"""What Grafana and Prometheus are told of the gateway's metrics."""

import re
from pathlib import Path

import prometheus_client
import pytest
import yaml

from tests.patience import patient
from tests.testbed.machine import ports, process
from tests.testbed.parts import prometheus

ROOT = Path(__file__).parents[3]
DASHBOARD, ALERTS = (ROOT / f"deploy/chart/files/gateway-{name}.yaml" for name in ("dashboard", "alerts"))


def test_dashboard_and_alerts_use_metrics_that_exist():
    used = set(
        re.findall(r"muster_gateway_\w+", str([yaml.safe_load(file.read_text()) for file in (DASHBOARD, ALERTS)]))
    )
    source = "".join(path.read_text() for path in (ROOT / "muster_gateway").rglob("*.py"))
    metrics = re.findall(r'(Counter|Gauge)\(\s*"(muster_gateway_\w+)"', source)
    assert used and used <= {f"{name}_total" if kind == "Counter" else name for kind, name in metrics}


@pytest.mark.external
@pytest.mark.slow
@pytest.mark.timeout(1200)  # the first test with Prometheus compiles it
def test_budgets_and_the_first_request_outside_its_hint_raise_alerts(tmp_path):
    registry = prometheus_client.CollectorRegistry()
    outside = prometheus_client.Counter("muster_gateway_outside_hint", "", ["tenant", "pool"], registry=registry)
    used, allowed = (
        prometheus_client.Gauge(f"muster_gateway_budget_{name}", "", ["tenant", "over"], registry=registry)
        for name in ("used_gpu_hours", "gpu_hours")
    )
    for tenant, over, hours in (("research", "refuse", 10), ("sales", "warn", 9.5), ("support", "warn", 1)):
        used.labels(tenant, over).set(hours)
        allowed.labels(tenant, over).set(10)
    [port] = ports.free(1)
    server, thread = prometheus_client.start_http_server(port, "127.0.0.1", registry)
    parts = process.Group(tmp_path)
    try:
        running = prometheus.start(parts, tmp_path, [prometheus.static("gateway", f"127.0.0.1:{port}")], [ALERTS])
        for row in yaml.safe_load(DASHBOARD.read_text()):
            for panel in row["panels"]:
                running.query(panel["query"])  # raises an error where it is no PromQL
        for _ in process.until(patient(20), 0.3):
            if len(running.alerts()) == 2:
                break
        budgets = {alert["labels"]["tenant"]: alert["labels"]["alertname"] for alert in running.alerts()}
        assert budgets == {"research": "MusterBudgetUsedUp", "sales": "MusterBudgetLow"}
        outside.labels("research", "ml/chat").inc()
        for _ in process.until(patient(20), 0.3):
            if len(running.alerts()) == 3:
                break
        [alert] = [alert for alert in running.alerts() if alert["labels"]["alertname"] == "MusterOutsideHint"]
        assert "tenant research" in alert["annotations"]["summary"]
    finally:
        parts.close()
        server.shutdown()
        server.server_close()
        thread.join()
