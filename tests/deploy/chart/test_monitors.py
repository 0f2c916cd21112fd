"""A real Prometheus scrapes the three programs as the chart's PodMonitors say, and a real API server checks its token.

The programs run on this machine with their ServiceAccounts. The test does the operator's part, and turns the monitors into
scrape jobs.
"""

import base64
import json
import ssl
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

import pytest
import yaml

from scheduler.core.model import names
from tests.deploy.chart import releases
from tests.deploy.chart.releases import SPACE
from tests.gateway import replicas
from tests.live import sites
from tests.patience import patient
from tests.testbed import build, fixtures, versions
from tests.testbed.machine import ports, process
from tests.testbed.parts import kubeconfig, prometheus
from tools import manifests

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(900)]

TENANT = {"name": "amber", "groups": ["amber"], "budget": {"tokens": 1000}}


@pytest.fixture
def home():
    build.binary("prometheus")
    yield from fixtures.started(versions.NEWEST)


def install(home, folder):
    """Install the chart, and return its PodMonitors, for which this cluster has no CRD."""
    values = yaml.safe_load(replicas.values())
    values["gateway"]["policy"]["spec"]["tenants"] = [TENANT]
    (folder / "values.yaml").write_text(yaml.safe_dump(values))
    chart = "muster", str(manifests.CHART), f"--values={folder / 'values.yaml'}"
    releases.helm(home, "install", *chart, "--create-namespace", "--no-hooks")
    only = "--set=monitoring.operator=true", "--show-only=templates/monitoring/prometheus.yaml"
    objects = list(filter(None, yaml.safe_load_all(releases.helm(home, "template", *chart, *only))))
    objects.append({"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": "amber"}})
    objects[-1]["spec"] = {"quotas": [{"nominal": 8}]}
    known = [item for item in objects if not item["apiVersion"].startswith("monitoring.coreos.com")]
    home.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(known))
    return {item["metadata"]["name"]: item["spec"] for item in objects if item["kind"] == "PodMonitor"}


def start_driver(home, folder):
    plain, tls = ports.free(2)
    config = kubeconfig.write(folder / "kubeconfig", home.server, home.authority.ca, token(home, "muster-dra-driver"))
    argv = [
        sys.executable,
        "-c",
        "from dra_driver import cli; cli.main()",
        "run",
        "--node-name=a",
        "--simulate=hgx-h100",
    ]
    for name in ("registry", "plugins", "cdi", "root"):
        (folder / name).mkdir()
        argv.append(f"--{name}={folder / name}")
    for name in ("proc/sys/kernel/random/boot_id", "sys/bus/cpu/uevent"):
        (folder / "root" / name).parent.mkdir(parents=True)
        (folder / "root" / name).write_text("host without GPUs\n")
    argv += [f"--host-root={folder / 'root'}", f"--pod-resources={folder / 'kubelet.sock'}", f"--kubeconfig={config}"]
    argv += [f"--http=127.0.0.1:{plain}", f"--metrics-tls-port={tls}"]
    home.parts.start("driver", argv, ready=lambda: ports.listens(tls), deadline_s=patient(60))
    return tls


def token(home, account):
    return home.kubectl("-n", SPACE, "create", "token", account).strip()


def get(port, path="/metrics", bearer=""):
    headers = {"Authorization": f"Bearer {bearer}"} if bearer else {}
    request = urllib.request.Request(f"https://127.0.0.1:{port}{path}", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=patient(10), context=ssl._create_unverified_context()) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, ""


def scrape_job(home, name, monitor, port):
    [endpoint] = monitor["podMetricsEndpoints"]
    reference = endpoint["authorization"]["credentials"]
    secret = json.loads(home.kubectl("-n", SPACE, "get", "secret", reference["name"], "-o", "json"))
    return prometheus.static(
        name,
        f"127.0.0.1:{port}",
        scheme=endpoint["scheme"],
        tls_config={"insecure_skip_verify": endpoint["tlsConfig"]["insecureSkipVerify"]},
        authorization={"credentials": base64.b64decode(secret["data"][reference["key"]]).decode()},
    )


def test_the_monitors_get_the_names_and_nobody_else_does(home, tmp_path):
    monitors = install(home, tmp_path)
    site = sites.of(home)
    site.start_muster()
    with tempfile.TemporaryDirectory(prefix="muster-") as short:  # The path of a socket has at most 107 bytes.
        targets = {
            "muster-scheduler": site.webhook_port,
            "muster-driver": start_driver(home, Path(short)),
            "muster-gateway": replicas.started(home, home.parts, tmp_path / "gateway")[0].metrics_tls,
        }
        jobs = [scrape_job(home, name, monitor, targets[name]) for name, monitor in monitors.items()]
        server = prometheus.start(home.parts, tmp_path / "prometheus", jobs, every="5s")
        expected = {
            "sum(up)": 3,
            'muster_tenant_quota_gpus{tenant="amber"}': 8,
            'muster_gateway_budget_tokens{tenant="amber"} > bool 0': 1,
            "count(muster_dra_registered)": 1,
        }
        for _ in process.until(patient(30), 1):
            if (found := {query: server.value(query) for query in expected}) == expected:
                break
        assert found == expected, server.targets()

        stranger = token(home, "default")
        for port, health in zip(
            targets.values(), ("muster_leader", "muster_dra_registered", "muster_gateway_ready"), strict=True
        ):
            status, text = get(port)
            assert status == 200 and f"\n{health}" in text and "amber" not in text
            assert (get(port, bearer=stranger)[0], get(port, bearer="forged")[0]) == (403, 401)
        scraper = jobs[0]["authorization"]["credentials"]
        statuses = [get(site.webhook_port, "/explain/gangs", each)[0] for each in ("", scraper, site.reader_token)]
        assert statuses == [401, 403, 200]
        home.parts.stop("driver")
