"""Runs the playground until Ctrl-C. Its files are in `build/playground`, and its programs in the user's cache."""

import argparse
import asyncio
import contextlib
import fcntl
import os
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from types import FrameType

from scheduler.common.apiserver import client
from tests.live import sites
from tests.testbed import build, clusters, versions
from tests.testbed.machine import process
from tools.playground import installation, workloads

FOLDER = Path("build/playground")
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

LIFETIME_S = 23 * 3600
"""The scheduler's token is valid for a day."""

READY = """
The playground is ready after {seconds:.0f} s: 16 simulated nodes of 8 GPUs, and four teams.

Console: {console}

In another terminal:

  cd {root} && . {folder}/env
  kubectl muster queue -A --running
  kubectl muster explain job/rack-job -n vision
  kubectl apply -f deploy/trial/playground/transcribe.yaml

docs/quickstart.md explains what you see. Ctrl-C removes the playground."""


def say(text: str) -> None:
    with contextlib.suppress(OSError):  # The terminal may be closed.
        print(text, flush=True)


def main() -> int:
    argparse.ArgumentParser(prog="python -m tools.playground", description=__doc__).parse_args()
    for each in SIGNALS:
        signal.signal(each, _interrupt)
    try:
        _play()
    except KeyboardInterrupt:
        say(f"\nThe playground is removed. Its programs stay in {versions.cache()}, for a quick next start.")
    except (build.CannotBuild, process.Failed) as problem:
        print(f"The playground cannot run: {problem}", file=sys.stderr)
        return 1
    return 0


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    for each in SIGNALS:  # A second signal must not interrupt the clean-up.
        signal.signal(each, signal.SIG_IGN)
    raise KeyboardInterrupt


def _play() -> None:
    began = time.monotonic()
    with _only_one():
        _get_programs()
        with _cluster() as home:
            say("[3/4] Starting 16 simulated nodes and Muster")
            site = installation.start(home)
            environment = _write_environment(site, installation.start_observer(home))
            say("[4/4] Submitting the teams' workloads")
            console = installation.start_console(home, environment)
            workloads.submit(home)
            root = shlex.quote(str(sites.ROOT))
            say(READY.format(seconds=time.monotonic() - began, console=console, root=root, folder=FOLDER))
            asyncio.run(_run_jobs(home))


@contextlib.contextmanager
def _only_one() -> Iterator[None]:
    """Lock the parent folder, so that no lock file remains."""
    parent = sites.ROOT / FOLDER.parent
    parent.mkdir(exist_ok=True)
    descriptor = os.open(parent, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise process.Failed(f"one is running already; use it with `. {FOLDER}/env`, or stop it") from None
        yield
    finally:
        os.close(descriptor)


def _get_programs() -> None:
    say("[1/4] Getting Kubernetes, etcd, kubectl and kwok, unless they are in the cache")
    is_first = not any((versions.cache() / "bin").glob(f"kubernetes-{installation.KUBERNETES}-*/complete"))
    if is_first and not shutil.which("micromamba"):
        say("      Kubernetes has to be compiled. With micromamba on PATH it is downloaded, which is much quicker.")
    build.everything(installation.KUBERNETES, (), real=False, report=lambda text: say(f"      {text}"))


@contextlib.contextmanager
def _cluster() -> Iterator[clusters.Cluster]:
    say("[2/4] Starting the control plane on 127.0.0.1")
    folder = sites.ROOT / FOLDER
    shutil.rmtree(folder, ignore_errors=True)
    # The programs would otherwise leave files in the home and the temporary folder.
    os.environ |= {"KUBECACHEDIR": str(folder / "kubectl"), "KWOK_WORKDIR": str(folder / "kwok")}
    tempfile.tempdir = str(versions.cache())
    home = clusters.Cluster(clusters.Options(version=installation.KUBERNETES), folder)
    home.own_folder = True
    try:
        yield home.start()
    finally:
        for part in home.parts.parts.values():  # Nothing is kept, and an API server without etcd is slow to stop.
            part.kill()
        home.close()


def _write_environment(site: sites.Site, observer: str) -> dict[str, str]:
    """Write the file that points a shell's kubectl and `kubectl muster` to the playground, and return its variables."""
    variables = {
        "KUBECONFIG": str(site.home.kubeconfig),
        "KUBECACHEDIR": os.environ["KUBECACHEDIR"],
        "MUSTER_SERVER": f"https://127.0.0.1:{site.webhook_port}",
        "MUSTER_CA": str(site.home.authority.ca),
        "MUSTER_OBSERVER": observer,
    }
    programs = site.home.folder / "bin"
    programs.mkdir()
    for program in (build.kubectl(), *Path(sys.executable).parent.glob("*muster*")):
        (programs / program.name).symlink_to(program)
    lines = [f"export {name}={shlex.quote(value)}\n" for name, value in variables.items()]
    (site.home.folder / "env").write_text("".join(lines) + f'export PATH={shlex.quote(str(programs))}:"$PATH"\n')
    return variables


async def _run_jobs(home: clusters.Cluster) -> None:
    """End the Jobs whose time is over, for as long as all programs run."""
    until = time.monotonic() + LIFETIME_S
    async with await client.Client.connect(home.kubeconfig) as api:
        while time.monotonic() < until:
            await asyncio.sleep(1)
            for part in home.parts.dead():
                raise process.Failed(f"{part.name} ended with code {part.popen.returncode}:\n{part.tail()}")
            await workloads.finish_jobs(api, time.time())
    raise process.Failed("its credentials expire after a day; start it again")


if __name__ == "__main__":
    sys.exit(main())
