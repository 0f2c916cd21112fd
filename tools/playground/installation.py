"""Starts Muster with the chart's default settings, as a process beside the control plane."""

import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.live import sites
from tests.testbed import clusters, versions
from tests.testbed.fleet import presets
from tests.testbed.machine import ports

KUBERNETES = versions.FLOOR
"""The version that conda-forge has ready-made."""

FLEET = presets.Fleet("gpu", presets.blocks(1, 4, "hgx-h100", 4), presets.DEVICE_PLUGIN)

CHART = sites.ROOT / "deploy/chart"
VOLUME = "/var/lib/muster"

OF_THE_POD = ("--namespace", "--identity", "--port", "--webhook-port", "--tls-", "--client-ca", "--audit-folder")
"""The Deployment's flags that a process outside a pod needs with other values, or not at all."""


class _WithoutExtender(sites.Site):
    def schedule(self, guarded: bool = False) -> None:
        """Leave kube-scheduler as it is, like the chart."""


def start(home: clusters.Cluster) -> sites.Site:
    """Start the simulated nodes and the scheduler."""
    site = _WithoutExtender(home, FLEET, *ports.free(2))
    site.start((), *flags(home.folder / "volume"))
    home.kubectl("apply", "-f", str(sites.DEPLOY / "readers.yaml"))
    return site


def flags(volume: Path) -> list[str]:
    """Return the flags that the chart gives the scheduler by default. `volume` replaces the pod's."""
    [deployment] = sites.manifest("deployment.yaml")
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    kept = [each.replace(VOLUME, str(volume)) for each in container["args"] if not each.startswith(OF_THE_POD)]
    settings = {"protect": _values("values.yaml")["protect"]}
    return [*kept, "--identity=playground", *(f"--{name}={value}" for name, value in settings.items())]


def _values(name: str) -> dict[str, Any]:
    return dict(yaml.safe_load((CHART / name).read_text()))


def start_observer(home: clusters.Cluster) -> str:
    """Start the record of jobs, and return its address."""
    record, health = ports.free(2)
    argv = [sys.executable, "-m", "scheduler.programs.service.cli", "observe", "--host=127.0.0.1", "--beside-scheduler"]
    argv += [f"--kubeconfig={home.kubeconfig}", f"--folder={home.folder / 'record'}"]
    argv += [f"--record-port={record}", f"--health-port={health}"]
    home.parts.start("observer", argv, cwd=sites.ROOT)
    return f"http://127.0.0.1:{record}"


def start_console(home: clusters.Cluster, environment: Mapping[str, str]) -> str:
    """Run `kubectl muster console`, and return its address."""
    log = home.parts.folder / "console.log"

    def address() -> str:
        found = re.search(r"^(http://\S+)\n", log.read_text(), re.M)
        return found[1] if found else ""

    argv = [sys.executable, "-m", "scheduler.kubectl.cli", "console", "--no-browser"]
    home.parts.start("console", argv, environment, ready=lambda: bool(address()), cwd=sites.ROOT)
    return address()
