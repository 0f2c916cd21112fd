"""The quickstart on kind and the devices guide as they are printed, on nodes without GPU labels or the mock of NVML.

The file's name puts it first, before other tests add simulated nodes to the cluster.
"""

import contextlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import gangs, hardware, installations, manuals
from tests.deploy.installation_on_nodes.conftest import PROGRAMS, TAGS, Site
from tests.testbed import clusters
from tests.testbed.machine import process

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.installation,
    pytest.mark.timeout(3600),
    pytest.mark.xdist_group("installation"),
]

QUICKSTART = "docs/quickstart.md"
NOT_RUN = ("kind ", "deploy/images.sh ", "pipx ")
"""The fixture `home` does what these commands do."""
KIND_NODES = {"real-0": "kind-worker", "real-1": "kind-worker2"}
SHELL_IMAGES = "busybox:1.37", "ubuntu:24.04"
"""The examples need only a shell, which the scheduler's image has too."""


@pytest.fixture(scope="module")
def home(site: Site) -> Iterator[clusters.Cluster]:
    """The cluster as the section "Create a cluster" leaves it."""
    home, kind = site.home, yaml.safe_load((manuals.ROOT / "deploy/trial/kind.yaml").read_text())
    assert len(home.kubectl("get", "nodes", "-o", "name").split()) == len(KIND_NODES)
    [loaded] = [line.split()[3:] for line in manuals.commands(QUICKSTART, "Create a cluster") if "kind load" in line]
    names = [*zip(PROGRAMS, loaded, strict=True), *((PROGRAMS[0], name) for name in SHELL_IMAGES)]
    workers = [node for node in kind["nodes"] if node["role"] == "worker"]
    with contextlib.ExitStack() as undo:
        undo.enter_context(hardware.absent(home))
        undo.callback(installations.remove_muster, home)
        for node, worker in zip(home.nodes.values(), workers, strict=True):
            before = json.loads(home.kubectl("get", "node", node.name, "-o", "json"))["metadata"]["labels"]
            for key, value in worker["labels"].items():
                home.kubectl("label", "node", node.name, "--overwrite", f"{key}={value}")
                undo.callback(home.kubectl, "label", "node", node.name, "--overwrite", f"{key}={before[key]}")
            for program in PROGRAMS:
                node.pull(f"{site.registry}/{program}:{TAGS[0]}")
            for program, name in names:
                node.rename(f"{site.registry}/{program}:{TAGS[0]}", f"docker.io/library/{name}")
        yield home


def run(home: clusters.Cluster, command: str) -> str:
    """Return what a command prints, with the names that kind gives to nodes."""
    said = manuals.run(f'PATH="$PATH:{Path(sys.executable).parent}"; {command}', home, COLUMNS="120")
    return manuals.filled(said, KIND_NODES)


def follow(home: clusters.Cluster, page: str, title: str) -> None:
    """Run the commands of a section. One whose output is shown only reads, and is repeated until it prints that."""
    differences = []
    for command, shown in manuals.session(page, title):
        if shown is None and not command.startswith(NOT_RUN):
            run(home, command)
        elif shown is not None:
            for _ in process.until(15, 1.0):
                if manuals.agrees(said := run(home, command), shown):
                    break
            else:
                differences.append(f"$ {command}\n{said}")
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("title", ["Install Muster", "Run a gang"])
def test_a_section_runs_as_printed(home: clusters.Cluster, title: str) -> None:
    follow(home, QUICKSTART, title)


def test_the_simulation_is_marked(home: clusters.Cluster) -> None:
    assert "simulated" in helm(home, "get", "notes", "muster")
    assert "are simulated" in " ".join(run(home, "kubectl muster doctor").split())
    events = "get", "events", "--field-selector=reason=SimulatedDevices", "-o", "name"
    gangs.until("each node has its Event", lambda: len(home.kubectl(*events).split()) == len(home.nodes))
    driver = installations.drivers(home)["real-0"]["metadata"]["name"]
    said = run(home, f"kubectl -n {SPACE} exec {driver} -- muster-dra-driver doctor || true")
    assert "the devices are simulated" in said, said


def test_the_examples_of_the_devices_guide_run(home: clusters.Cluster) -> None:
    home.kubectl("-n", gangs.TEAM, "delete", "job", "small", "--cascade=foreground")
    follow(home, "docs/guides/devices.md", "Two GPUs connected by NVLink")
    others = "whole-gpu", "shared-gpu", "gpu-and-nic"
    for name in others:
        run(home, f"kubectl apply -n {gangs.TEAM} -f deploy/driver/examples/{name}.yaml")
    for name in gangs.pods(home):
        run(home, f"kubectl wait -n {gangs.TEAM} pod/{name} --for=condition=Ready --timeout=2m")
        gangs.until(
            f"{name} lists a GPU", lambda name=name: "simulated" in home.kubectl("-n", gangs.TEAM, "logs", name)
        )
    home.kubectl("-n", gangs.TEAM, "delete", "pods", "--all", "--grace-period=1")


def test_switched_off_the_driver_leaves_and_a_real_one_is_not_replaced(home: clusters.Cluster) -> None:
    def scheduled() -> str:
        return home.kubectl("-n", SPACE, "get", "daemonset", "-o", "jsonpath={.items[0].status.desiredNumberScheduled}")

    upgrade = f"helm upgrade muster deploy/chart -n {SPACE} --reset-then-reuse-values"
    run(home, f"{upgrade} --set driver.simulate=")
    gangs.until("the drivers are gone", lambda: scheduled() == "0" and not installations.drivers(home))
    home.kubectl("label", "node", "real-0", "muster.dev/gpu=true")
    try:
        gangs.until("a real driver runs", lambda: scheduled() == "1")
        with pytest.raises(AssertionError, match="already runs on real nodes"):
            run(home, f"{upgrade} --set driver.simulate=hgx-h100")
    finally:
        home.kubectl("label", "node", "real-0", "muster.dev/gpu-")


def test_the_clean_up_runs_as_printed(home: clusters.Cluster) -> None:
    follow(home, QUICKSTART, "Clean up")
    assert not helm(home, "list", "--short").strip() and not gangs.pods(home)
