"""Runs the playground until Ctrl-C. Its files are in `build/playground`, and its programs in the user's cache.

Several playgrounds can run at once: the second one in a clone uses `build/playground-2`, and so on.
"""

import argparse
import contextlib
import fcntl
import itertools
import os
import shlex
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent import futures
from pathlib import Path
from types import FrameType

from tests.live import sites
from tests.testbed import build, clusters, versions
from tests.testbed.controllers import jobset, lws
from tests.testbed.machine import process
from tools.playground import installation, machines, workloads

FOLDER = Path("build/playground")
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

LIFETIME_S = 23 * 3600
"""The scheduler's token is valid for a day."""

READY = """
The playground is ready after {seconds:.0f} s: {nodes} simulated nodes, and four teams.

Console: {console}

In another terminal:

  cd {root} && . {folder}/env
  kubectl muster topology
  kubectl muster explain job/pretrain -n vision
  kubectl muster queue -A --running

docs/quickstart.md explains what you see. Ctrl-C removes the playground."""

COMPILING = """
The controller of {kinds} is being compiled, which takes several minutes and happens only once.
You can already use Jobs, Deployments and pods."""

STARTERS = {"jobset": jobset.start, "lws": lws.start}

PROGRESS_S = 60
"""Progress of that compilation is shown rarely, so that the commands above it stay on the screen."""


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
    _get_programs()
    with _own_folder() as folder, _cluster(folder) as home:
        say(f"[3/4] Starting Muster, and {len(machines.MEMBERS)} simulated nodes with its driver")
        site = installation.start(home)
        environment = _write_environment(site, installation.start_observer(home))
        say("[4/4] Submitting the teams' workloads")
        console = installation.start_console(home, environment)
        workloads.submit(home)
        places = {"console": console, "root": shlex.quote(str(sites.ROOT)), "folder": folder.relative_to(sites.ROOT)}
        say(READY.format(seconds=time.monotonic() - began, nodes=len(machines.MEMBERS), **places))
        for name, kinds in installation.CONTROLLERS.items():
            if name not in home.parts.parts:
                _add_controller(home, name, kinds)
            if name in home.parts.parts:
                say(f"{kinds} are ready.")
        while time.monotonic() < began + LIFETIME_S:
            _pause(home)
        raise process.Failed("its credentials expire after a day; start it again")


@contextlib.contextmanager
def _own_folder() -> Iterator[Path]:
    """Yield the first folder that no running playground has locked, without the files that a killed one has left."""
    for number in itertools.count(1):
        folder = sites.ROOT / (FOLDER if number == 1 else f"{FOLDER}-{number}")
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            for path in folder.iterdir():
                shutil.rmtree(path) if path.is_dir(follow_symlinks=False) else path.unlink()
            yield folder
            return
        finally:
            os.close(descriptor)


def _get_programs() -> None:
    say("[1/4] Getting Kubernetes, etcd and kubectl, unless they are in the cache")
    try:
        version = versions.kubernetes(installation.KUBERNETES).version
    except LookupError as error:
        raise build.CannotBuild(f"MUSTER_KUBERNETES: {error}") from None
    is_first = not any((versions.cache() / "bin").glob(f"kubernetes-{version}-*/complete"))
    if is_first and version == versions.FLOOR and not shutil.which("micromamba"):
        say("      Kubernetes has to be compiled. With micromamba on PATH it is downloaded, which is much quicker.")
    build.control(version, _say_indented, old_etcd=True)
    build.kubectl(_say_indented)


def _say_indented(text: str) -> None:
    say(f"      {text}")


@contextlib.contextmanager
def _cluster(folder: Path) -> Iterator[clusters.Cluster]:
    say("[2/4] Starting the control plane on 127.0.0.1")
    # The programs would otherwise leave files in the home and the temporary folder.
    os.environ |= {"KUBECACHEDIR": str(folder / "kubectl")}
    tempfile.tempdir = str(versions.cache())
    home = clusters.Cluster(clusters.Options(installation.KUBERNETES, gates=installation.GATES, old_etcd=True), folder)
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


def _add_controller(home: clusters.Cluster, name: str, kinds: str) -> None:
    """Compile a controller, and start it."""
    say(COMPILING.format(kinds=kinds))
    compiled: futures.Future[Path] = futures.Future()
    progress = [""]

    def compile_controller() -> None:
        try:
            compiled.set_result(build.binary(name, progress.append))
        except Exception as error:
            compiled.set_exception(error)

    threading.Thread(target=compile_controller, daemon=True).start()  # Ctrl-C must not wait for the compiler.
    for second in itertools.takewhile(lambda _: not compiled.done(), itertools.count(1)):
        _pause(home)
        if second % PROGRESS_S == 0:
            _say_indented(progress[-1])
    if error := compiled.exception():
        say(f"The playground continues without {kinds}, because {error}")
    else:
        STARTERS[name](home)


def _pause(home: clusters.Cluster) -> None:
    """Wait for a second, and fail if a program has ended."""
    time.sleep(1)
    for part in home.parts.dead():
        raise process.Failed(f"{part.name} ended with code {part.popen.returncode}:\n{part.tail()}")


if __name__ == "__main__":
    sys.exit(main())
