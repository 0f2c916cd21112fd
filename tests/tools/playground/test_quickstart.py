"""The quickstart and the guides to devices and serving as they are printed, on the playground of a user without privileges.

The tests of one playground follow each other as a reader does, so each finds what the earlier ones have left.
"""

import contextlib
import json
import os
import re
import signal
import ssl
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.deploy.installation_on_nodes import manuals
from tests.patience import patient
from tests.testbed import build, fixtures, versions
from tests.testbed.machine import process
from tools.playground import __main__ as playground
from tools.playground import installation

QUICKSTART, GUIDE = "docs/quickstart.md", "docs/guides/devices.md"
SERVING, DISAGGREGATED = "docs/guides/inference.md", "Run a model with prefill and decode"
SOURCE = f". {playground.FOLDER}/env"

AS_USER = ("unshare", "--map-user=1000", "--map-group=1000") if os.getuid() == 0 else ()
"""Takes all capabilities from root, who can then still read the checkout and the cache."""


def live[Test: Callable[..., None]](test: Test) -> Test:
    return pytest.mark.testbed(pytest.mark.timeout(1800)(pytest.mark.xdist_group("playground")(test)))


def titles(page: str, until: str | None = None) -> list[str]:
    """Return the headings of a page that have commands."""
    found = re.findall(r"^##+ (.*)$", (manuals.ROOT / page).read_text(), re.M)
    return [title for title in found[: found.index(until) if until else None] if manuals.commands(page, title)]


@dataclass(frozen=True)
class Terminal:
    """A running `make playground`, and the second terminal beside it."""

    make: subprocess.Popen[bytes]
    log: Path

    @property
    def folder(self) -> Path:
        [name] = re.findall(r"&& \. (\S+)/env$", self.log.read_text(), re.M)
        return manuals.ROOT / name

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        argv = [*AS_USER, "bash", "-euo", "pipefail", "-c", f'. "$0"; {command}', str(self.folder / "env")]
        return subprocess.run(argv, cwd=manuals.ROOT, capture_output=True, text=True, timeout=patient(200), check=False)

    def output(self, command: str, shown: str | None = None) -> str:
        """Run a command that must succeed. One whose output is shown is repeated until it agrees."""
        for _ in process.until(20, 1.0):
            done = self.run(command)
            if shown is None or manuals.agrees(done.stdout, shown):
                break
        assert done.returncode == 0, f"{command}\n{done.stderr}"
        assert shown is None or manuals.agrees(done.stdout, shown), f"{command}\n{done.stdout}"
        return done.stdout

    def follow(self, page: str, title: str) -> None:
        for command, shown in manuals.session(page, title):
            if command != SOURCE:
                self.output(command, shown)

    def items(self, what: str) -> list[dict[str, Any]]:
        return json.loads(self.output(f"kubectl get {what} -o json"))["items"]


@contextlib.contextmanager
def started(log: Path, version: str = "") -> Iterator[Terminal]:
    """Run the page's first command in a process group of its own, as a terminal does, until it is ready."""
    fixtures.require(real_nodes=False)
    build.control(version or versions.FLOOR, old_etcd=True)
    for name in installation.CONTROLLERS:
        build.binary(name)
    [command] = manuals.commands(QUICKSTART, "Start the playground")
    argv, environment = [*AS_USER, *command.split()], os.environ | {"MUSTER_KUBERNETES": version}
    with (
        log.open("wb") as out,
        subprocess.Popen(argv, cwd=manuals.ROOT, env=environment, stdout=out, stderr=out, process_group=0) as make,
    ):
        try:
            assert any("Ctrl-C" in log.read_text() or make.poll() is not None for _ in process.until(180, 0.5))
            assert make.poll() is None, log.read_text()
            yield Terminal(make, log)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGKILL)


@pytest.fixture(scope="module")
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    with started(tmp_path_factory.mktemp("playground") / "terminal") as running:
        yield running


def _lives(program: psutil.Process) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return program.status() != psutil.STATUS_ZOMBIE
    return False


def allocated(terminal: Terminal, namespace: str, prefix: str) -> list[list[dict[str, Any]]]:
    """Return the results of the allocated claims whose names begin with a prefix."""
    claims = terminal.items(f"resourceclaims -n {namespace}")
    named = (item["status"] for item in claims if item["metadata"]["name"].startswith(prefix))
    return [status["allocation"]["devices"]["results"] for status in named if "allocation" in status]


@live
def test_it_listens_only_on_this_machine_and_its_suggestions_work(terminal: Terminal) -> None:
    programs = psutil.Process(terminal.make.pid).children(recursive=True)
    sockets = [each for program in programs for each in program.net_connections()]
    assert {each.laddr.ip for each in sockets if each.status == psutil.CONN_LISTEN} == {"127.0.0.1"}
    [console] = re.findall(r"^Console: (\S+)$", terminal.log.read_text(), re.M)
    with urllib.request.urlopen(console, timeout=patient(10)) as page:
        assert b"<title>Muster" in page.read()
    for command in re.findall(r"^  (kubectl .*)$", terminal.log.read_text(), re.M):
        assert terminal.output(command)
    assert "namespace/ml" in terminal.output("kubectl get namespaces -l muster.dev/managed=true -o name")


@live
@pytest.mark.parametrize("title", titles(QUICKSTART, "Run containers on kind")[1:])
def test_the_quickstart_runs_as_printed(terminal: Terminal, title: str) -> None:
    terminal.follow(QUICKSTART, title)


@live
def test_the_slices_confirm_the_links_of_the_jobset(terminal: Terminal) -> None:
    attributes = {
        (item["spec"]["pool"]["name"], device["name"]): device["attributes"]
        for item in terminal.items("resourceslices")
        for device in item["spec"].get("devices", ())
    }
    racks = {
        item["metadata"]["name"]: item["metadata"]["labels"]["muster.dev/rack"] for item in terminal.items("nodes")
    }
    workers = allocated(terminal, "ml", "llm-")
    assert len(workers) == 4 and len({racks[row["pool"]] for rows in workers for row in rows}) == 1
    for rows in workers:
        gpus, nics = (
            [attributes[row["pool"], row["device"]] for row in rows if row["request"] == name]
            for name in ("gpus", "nics")
        )
        for name in ("nvlinkIsland", "resource.kubernetes.io/numaNode"):
            assert len({str(gpu[name]) for gpu in gpus}) == 1, name
        assert sorted(str(gpu["pcieSwitch"]) for gpu in gpus) == sorted(str(nic["pcieSwitch"]) for nic in nics)


@live
def test_the_partitions_of_the_pool_are_on_one_gpu(terminal: Terminal) -> None:
    partitions = [row for rows in allocated(terminal, "serving", "embed-") for row in rows]
    assert len(partitions) == 3 and len({(row["pool"], row["device"].partition("-mig-")[0]) for row in partitions}) == 1


@live
def test_kube_scheduler_has_called_the_extender(terminal: Terminal) -> None:
    server, ca = terminal.output('echo "$MUSTER_SERVER"; echo "$MUSTER_CA"').splitlines()
    tls = ssl.create_default_context(cafile=ca)
    with urllib.request.urlopen(f"{server}/metrics", timeout=patient(10), context=tls) as answer:
        counts = re.findall(r'^muster_extender_answers_total{.*"prioritize".*} (\S+)$', answer.read().decode(), re.M)
    assert sum(map(float, counts)) >= 1


@live
@pytest.mark.parametrize("title", titles(GUIDE))
def test_the_devices_guide_runs_as_printed(terminal: Terminal, title: str) -> None:
    terminal.follow(GUIDE, title)


@live
def test_the_driver_keeps_only_the_claims_of_running_pods(terminal: Terminal) -> None:
    assert not terminal.items("pods -n ml -l '!batch.kubernetes.io/job-name'"), "the guide has cleaned up"

    def difference() -> set[str]:
        prepared = {path.stem.partition("_")[2] for path in terminal.folder.glob("nodes/*/cdi/*.json")}
        assert prepared
        claims = terminal.items("resourceclaims -A")
        return prepared ^ {item["metadata"]["uid"] for item in claims if item["status"].get("reservedFor")}

    assert any(not difference() for _ in process.until(20, 1.0)), difference()


@live
def test_the_serving_guide_runs_a_disaggregated_set_in_one_rack(terminal: Terminal) -> None:
    terminal.output("kubectl delete job/sweep --cascade=foreground --ignore-not-found")  # it uses the last free rack
    terminal.follow(SERVING, DISAGGREGATED)
    racks = {
        node["metadata"]["name"]: node["metadata"]["labels"]["muster.dev/rack"] for node in terminal.items("nodes")
    }
    replicas = terminal.items("pods -n ml -l disaggregatedset.x-k8s.io/name")
    assert len(replicas) == 3 and len({racks[pod["spec"]["nodeName"]] for pod in replicas}) == 1


@live
def test_a_second_playground_runs_beside_it_and_shares_a_gpu(terminal: Terminal, tmp_path: Path) -> None:
    with started(tmp_path / "terminal", versions.NEWEST) as second:
        assert second.folder != terminal.folder
        second.follow(GUIDE, "A share of a GPU")
        [[share]] = allocated(second, "ml", "half-gpu")
        assert share["consumedCapacity"]["milli"] == "500"
        assert not allocated(terminal, "ml", "half-gpu")
        folder = second.folder
    assert any(not folder.exists() for _ in process.until(20)), "a killed playground leaves no folder"
    terminal.output("kubectl muster topology", "DOMAIN ...")


@live
def test_ctrl_c_leaves_nothing(terminal: Terminal) -> None:
    programs = psutil.Process(terminal.make.pid).children(recursive=True)
    os.killpg(terminal.make.pid, signal.SIGINT)
    terminal.make.wait(patient(20))
    assert "The playground is removed" in terminal.log.read_text()
    assert any(not any(map(_lives, programs)) for _ in process.until(5)), list(filter(_lives, programs))
    assert not terminal.folder.exists()


def test_a_playground_takes_the_first_free_folder_and_empties_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(playground.sites, "ROOT", tmp_path)
    with playground._own_folder() as first:
        (first / "etcd").mkdir()
        (first / "env").touch()
        with playground._own_folder() as second:
            assert (first.name, second.name) == ("playground", "playground-2")
        assert (first / "env").exists()
    with playground._own_folder() as again:
        assert again == first and not list(again.iterdir())


def test_the_guide_quotes_the_example_of_accelerators() -> None:
    [quoted] = manuals.blocks(GUIDE, "Another vendor's accelerator", "yaml")
    assert quoted in (manuals.ROOT / "deploy/trial/playground/accelerators.yaml").read_text()


def test_another_platform_is_refused_before_anything_is_installed(tmp_path: Path) -> None:
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    argv = ["make", "playground", f"VENV={tmp_path / 'venv'}"]
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(argv, cwd=manuals.ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode and "needs Linux, and this is Darwin" in done.stderr
    assert not (tmp_path / "venv").exists()
