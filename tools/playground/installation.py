"""Starts Muster's programs as processes beside the control plane; the scheduler has the chart's default settings."""

import collections
import json
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.gateway.endpoints import objects
from tests.live import sites
from tests.testbed import build, clusters, versions
from tests.testbed.fleet import create, presets
from tests.testbed.fleet import nodes as node_objects
from tests.testbed.machine import ports
from tools.playground import machines

KUBERNETES = os.environ.get("MUSTER_KUBERNETES") or versions.FLOOR
"""By default, the version that conda-forge has ready-made."""

GATES = ("DRAPartitionableDevices",)
"""MIG partitions need this feature, which is off by default before Kubernetes 1.36."""

EXTENDED_RESOURCES = "nvidia.com/gpu=gpu.muster.dev,rdma/ib=nic.muster.dev:per-gpu"
"""Lets manifests that were written for NVIDIA's device plugin and the shared RDMA plugin run unchanged."""

CONTROLLERS = {"jobset": "JobSets", "lws": "LeaderWorkerSets and DisaggregatedSets"}
"""The controllers of other projects, which conda-forge does not have, with the kinds that each serves."""

NODES_S = 120

DRIVER = sites.ROOT / "deploy/driver"
CHART = sites.ROOT / "deploy/chart"
VOLUME = "/var/lib/muster"

OF_THE_POD = (
    "--namespace",
    "--identity",
    "--port",
    "--webhook-port",
    "--tls-",
    "--client-ca",
    "--audit-folder",
    "--audit-to-",
)
"""The Deployment's flags that a process outside a pod needs with other values, or not at all."""


class _Site(sites.Site):
    @property
    def tainted(self) -> bool:
        """Leave the devices to kube-scheduler too, so that the extender has pods to place in every version."""
        return False


def start(home: clusters.Cluster) -> sites.Site:
    """Start the nodes with their drivers, the scheduler, and kube-scheduler with the extender."""
    _apply(home, DRIVER / "namespace.yaml", DRIVER / "rbac.yaml", DRIVER / "policy.yaml")
    home.kubectl("apply", "-f", "-", stdin=json.dumps(objects.pool_definition()))
    argv = [sys.executable, "-m", "tools.playground.nodes", str(home.folder), str(ports.one())]
    nodes = home.parts.start("nodes", argv, cwd=sites.ROOT)
    site = _Site(home, presets.Fleet("none", ()), *ports.free(2))
    controllers = tuple(filter(build.is_cached, CONTROLLERS))
    site.start(controllers, *flags(home.folder / "volume"), f"--extended-resources={EXTENDED_RESOURCES}")
    _apply(home, DRIVER / "classes.yaml", DRIVER / "nvidia-classes.yaml")
    home.parts.wait(nodes, lambda: _are_nodes_ready(home), NODES_S)
    return site


def _apply(home: clusters.Cluster, *files: Path) -> None:
    home.kubectl("apply", "--server-side", "--force-conflicts", *(f"--filename={path}" for path in files))


def _are_nodes_ready(home: clusters.Cluster) -> bool:
    """Return whether every node can take pods, and has published all its ResourceSlices."""
    nodes = json.loads(home.control.get("/api/v1/nodes"))["items"]
    if len(nodes) < len(machines.MEMBERS) or any(map(create.lacking, nodes)):
        return False
    pools = [item["spec"]["pool"] for item in json.loads(home.control.get(node_objects.SLICES))["items"]]
    counts = collections.Counter((pool["name"], pool["generation"], pool["resourceSliceCount"]) for pool in pools)
    return len(counts) == len(nodes) and all(found == expected for (_, _, expected), found in counts.items())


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
