"""Muster as a user installs it: by the installation guide's commands, on real kubelets. The GPUs are stand-ins."""

import contextlib
import http.client
import json
import math
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import gangs, installations, manuals
from tests.deploy.installation_on_nodes.conftest import PROGRAMS, TAGS, Site, say
from tests.live import sites
from tests.patience import patient
from tests.support import live, transcripts
from tests.testbed import build, clusters
from tests.testbed.controllers import jobset
from tests.testbed.machine import process
from tests.testbed.parts import prometheus
from tools import manifests

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.installation,
    pytest.mark.timeout(3600),
    pytest.mark.xdist_group("installation"),
]


@pytest.fixture(scope="module")
def installed(site: Site) -> Iterator[clusters.Cluster]:
    """The installation guide's commands, from nothing to the first gang; prints their times."""
    *commands, look = site.installing
    for command in commands:
        began = time.monotonic()
        manuals.run(command, site.home)
        site.seconds[command] = time.monotonic() - began
    began = time.monotonic()
    gangs.until("the first gang runs", lambda: gangs.running(site.home, "first-gang"))
    site.seconds["until the first gang runs"] = time.monotonic() - began
    for command, seconds in site.seconds.items():
        say(f"{seconds:6.1f} s  {command}")
    say(f"{sum(site.seconds.values()):6.1f} s  from nothing to the first gang, in {len(commands) + 1} commands")
    assert "job-first-gang" in manuals.run(look, site.home)
    yield site.home
    if helm(site.home, "list", "--short").strip():  # the last test has not removed Muster
        delete_workloads(site.home)
        installations.remove_muster(site.home)


def delete_workloads(home: clusters.Cluster) -> None:
    kinds = "jobsets,jobs" if "jobset" in home.parts.parts else "jobs"
    home.kubectl("-n", gangs.TEAM, "delete", kinds, "--all", "--wait=false")


@pytest.mark.proof
def test_the_first_gang_has_its_gpus(installed: clusters.Cluster) -> None:
    assert sorted(map(len, gangs.devices(installed).values())) == [1, 1]
    seen = [
        container.environ().get("MUSTER_DEVICES_GPUS", "")
        for node in installed.nodes.values()
        for container in node.processes("pod")
    ]
    given = [uuid for uuid in seen if uuid]
    assert len(given) == len(set(given)) == 2 and all(uuid.startswith("GPU-") for uuid in given)


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_images_have_the_standard_labels(site: Site, program: str) -> None:
    def fetch(path: str) -> Any:
        with contextlib.closing(http.client.HTTPConnection(site.registry)) as connection:
            connection.request("GET", f"/v2/{program}/{path}")
            return json.load(connection.getresponse())

    config = fetch(f"blobs/{fetch(f'manifests/{TAGS[0]}')['config']['digest']}")["config"]
    labels = {key.removeprefix("org.opencontainers.image."): value for key, value in config["Labels"].items()}
    assert (labels["title"], labels["version"], labels["licenses"]) == (program, TAGS[0], "Apache-2.0")
    assert re.fullmatch(r"[0-9a-f]{40}(-dirty)?", labels["revision"]) and labels["created"].endswith("Z")


@pytest.mark.proof
def test_every_connection_is_there(installed: clusters.Cluster) -> None:
    said = helm(installed, "test", "muster", "--logs", "--timeout", f"{patient(200):.0f}s")
    assert "FAIL" not in said and "ok    gate" in said, said
    transcripts.check(manuals.ROOT / "docs/guides/operate.md", "helm test muster -n muster-system --logs", said)


def test_kubectl_muster_answers_through_the_api_server(installed: clusters.Cluster) -> None:
    program = (sys.executable, "-m", "scheduler.kubectl.cli")
    argv = (*program, "gangs", "-n", gangs.TEAM, "--kubeconfig", str(installed.kubeconfig))
    done = subprocess.run(argv, capture_output=True, text=True, timeout=patient(30), check=False)
    assert "job-first-gang" in done.stdout and "Running" in done.stdout and not done.stderr, done.stdout + done.stderr


RIGHTLY_EMPTY = {
    "kube-scheduler has not asked Muster",
    "No request has failed",
    "No GPU has a fault",
    "No alert fires, or Prometheus lacks Muster's rules",
    "No quota is set",
}
"""What panels say that need no data here."""


def test_the_dashboards_show_data(installed: clusters.Cluster, site: Site, tmp_path: Path) -> None:
    """By the manual's way for a Prometheus without the operator; this one runs outside the cluster."""
    page, title = "docs/reference/monitoring.md", "Prometheus and Grafana"
    site.outside.submit(build.binary, "prometheus").result()
    *_, upgrade, binding = manuals.commands(page, title)
    manuals.run(upgrade, installed)
    installed.kubectl("-n", "default", "create", "serviceaccount", "prometheus")
    manuals.run(binding.replace("NAMESPACE:NAME", "default:prometheus"), installed)
    (tmp_path / "token").write_text(installed.kubectl("-n", "default", "create", "token", "prometheus").strip())
    jobs = [job for block in manuals.blocks(page, title, "yaml") for job in yaml.safe_load(block)]
    for job in jobs:
        job["authorization"]["credentials_file"] = str(tmp_path / "token")
    for discovery in (each for job in jobs for each in job["kubernetes_sd_configs"]):
        discovery["kubeconfig_file"] = str(installed.kubeconfig)
    rules = [manifests.CHART / f"files/{part}-alerts.yaml" for part in ("common", "scheduler", "driver")]
    with contextlib.closing(process.Group(tmp_path / "logs")) as parts:
        running = prometheus.start(parts, tmp_path, jobs, rules)
        gangs.until("both replicas and both drivers are scraped", lambda: healths(running) == ["up"] * 4)
        sizes = live.template("one", 1), live.template("eight", 8)
        gangs.start(installed, *sizes, gangs.job("late"), gangs.job("waiting", "eight"))
        for _ in process.until(patient(60), 0.5):
            empty = empty_panels(installed, running)
            if {text for _, text in empty} <= RIGHTLY_EMPTY:
                break
        assert {text for _, text in empty} <= RIGHTLY_EMPTY, empty
        assert not running.alerts()
    installed.kubectl("-n", gangs.TEAM, "delete", "job", "late", "waiting", "--wait=false")


def healths(running: prometheus.Prometheus) -> list[str]:
    return [target["health"] for target in running.targets()]


def empty_panels(home: clusters.Cluster, running: prometheus.Prometheus) -> list[tuple[str, str]]:
    """Return the panels without data of all dashboards that the chart installed, each with what it says."""
    maps = json.loads(home.kubectl("-n", SPACE, "get", "configmaps", "-l", "grafana_dashboard=1", "-o", "json"))
    texts = [text for each in maps["items"] for text in each["data"].values()]
    panels = [panel for text in texts for panel in json.loads(text)["panels"] if panel["type"] != "row"]
    assert panels
    return [
        (panel["title"], panel["fieldConfig"]["defaults"]["noValue"])
        for panel in panels
        if all(math.isnan(float(sample["value"][1])) for sample in running.query(asked_by(panel)))
    ]


def asked_by(panel: dict[str, Any]) -> str:
    """Return the query of a panel for all tenants of the only cluster; what is looked at every 5 minutes is so each second."""
    [target] = panel["targets"]
    query: str = target["expr"]
    return query.replace("$tenant", ".+").replace("$cluster", "").replace(":5m]", ":1s]")


@pytest.mark.usefixtures("fleet")
def test_the_example_of_a_jobset_runs(installed: clusters.Cluster) -> None:
    """Its controller comes after Muster, which finds it."""
    jobset.start(installed)
    installed.kubectl(
        "-n", gangs.TEAM, "apply", "-f", "-", stdin=yaml.safe_dump_all(sites.example_with_claims("jobset"))
    )
    gangs.until("it runs", lambda: gangs.phases(installed, "finetune") == ["Running"] * 3)


@pytest.mark.proof
def test_only_what_the_manual_names_is_left(installed: clusters.Cluster) -> None:
    delete_workloads(installed)
    gangs.until("the devices are free", lambda: not gangs.pods(installed))
    helm(installed, "uninstall", "muster", "--wait", "--timeout", f"{patient(200):.0f}s")
    for command in re.findall(
        r"^\|.*\| `(kubectl delete .*)` \|$", (manuals.ROOT / "docs/guides/operate.md").read_text(), re.M
    ):
        manuals.run(f"{command} --ignore-not-found", installed)
    gangs.until("nothing is left", lambda: not named_muster(installed))


def named_muster(home: clusters.Cluster) -> list[str]:
    """Return all objects with Muster's name; slices of a driver that has gone are the kubelet's to remove."""
    kinds = home.kubectl("api-resources", "--verbs=list", "-o", "name").split()
    asked = ",".join(kind for kind in kinds if not kind.startswith(("events", "resourceslices")))
    return [name for name in home.kubectl("get", asked, "-A", "-o", "name").split() if "muster" in name]
