"""The quickstart's playground as it is printed, by a user without privileges."""

import contextlib
import os
import re
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from tests.deploy.installation_on_nodes import manuals
from tests.patience import patient
from tests.testbed import build, fixtures
from tests.testbed.machine import process
from tools.playground import __main__ as playground
from tools.playground import installation

PAGE = "docs/quickstart.md"

AS_USER = ("unshare", "--map-user=1000", "--map-group=1000") if os.getuid() == 0 else ()
"""Takes all capabilities from root, who can then still read the checkout and the cache."""


@contextlib.contextmanager
def started(log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run the page's first command in a process group of its own, as a terminal does, until it is ready."""
    [command] = manuals.commands(PAGE, "Start the playground")
    with (
        log.open("wb") as out,
        subprocess.Popen(
            [*AS_USER, *command.split()], cwd=manuals.ROOT, stdout=out, stderr=out, start_new_session=True
        ) as make,
    ):
        try:
            assert any("Ctrl-C" in log.read_text() or make.poll() is not None for _ in process.until(120, 0.5))
            assert make.poll() is None, log.read_text()
            yield make
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGKILL)


def run(command: str) -> subprocess.CompletedProcess[str]:
    argv = [*AS_USER, "bash", "-euc", command]
    return subprocess.run(argv, cwd=manuals.ROOT, capture_output=True, text=True, timeout=patient(200), check=False)


def _lives(program: psutil.Process) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return program.status() != psutil.STATUS_ZOMBIE
    return False


def follow() -> None:
    """Run the commands of the second terminal. One whose output is shown is repeated until it agrees."""
    (source, _), *steps = manuals.session(PAGE, "See why a job waits") + manuals.session(PAGE, "Take back a quota")
    for command, shown in steps:
        for _ in process.until(20, 1.0):
            done = run(f"{source}; {command}")
            if shown is None or manuals.agrees(done.stdout, shown):
                break
        assert done.returncode == 0, f"{command}\n{done.stderr}"
        assert shown is None or manuals.agrees(done.stdout, shown), f"{command}\n{done.stdout}"
    for command in re.findall(r"^  (kubectl .*)$", playground.READY, re.M):
        assert run(f"{source}; {command}").returncode == 0, command
    assert "namespace/ml" in run(f"{source}; kubectl get namespaces -l muster.dev/managed=true -o name").stdout


@pytest.mark.testbed
@pytest.mark.timeout(1800)
def test_the_quickstart_runs_as_printed_and_ctrl_c_leaves_nothing(tmp_path: Path) -> None:
    fixtures.require(real_nodes=False)
    build.everything(installation.KUBERNETES, (), real=False)
    log = tmp_path / "terminal"
    with started(log) as make:
        programs = psutil.Process(make.pid).children(recursive=True)
        sockets = [each for program in programs for each in program.net_connections()]
        assert {each.laddr.ip for each in sockets if each.status == psutil.CONN_LISTEN} == {"127.0.0.1"}
        [console] = re.findall(r"^Console: (\S+)$", log.read_text(), re.M)
        with urllib.request.urlopen(console, timeout=patient(10)) as page:
            assert b"<title>Muster" in page.read()
        assert "one is running already" in run("make playground").stderr
        follow()

        os.killpg(make.pid, signal.SIGINT)
        make.wait(patient(20))
        assert "The playground is removed" in log.read_text()
        assert any(not any(map(_lives, programs)) for _ in process.until(5)), list(filter(_lives, programs))
        assert not (manuals.ROOT / playground.FOLDER).exists()


def test_another_platform_is_refused_before_anything_is_installed(tmp_path: Path) -> None:
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    argv = ["make", "playground", f"VENV={tmp_path / 'venv'}"]
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(argv, cwd=manuals.ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode and "needs Linux, and this is Darwin" in done.stderr
    assert not (tmp_path / "venv").exists()
