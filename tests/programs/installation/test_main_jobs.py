"""A user's environment: the package with all extras, from a wheel or from git, beside a client library of Google's.

The programs run there as they do in a cluster. The driver publishes the GPUs of a machine, the scheduler places a gang on
them, the plugin lists it, the simulator replays a trace, and the gateway's program answers a gateway.
"""

import asyncio
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest
import yaml

from scheduler.common.apiserver import client, paths
from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import library, machine, sysfs
from tests.endpoints.explain import questions
from tests.patience import patient
from tests.programs.installation import project_extras
from tests.programs.installation.wheels import ROOT, uv
from tests.support import fleets, live
from tests.testbed import embedded
from tests.testbed.machine import ports

pytestmark = [pytest.mark.external, pytest.mark.slow]

EVERYTHING = f"muster-scheduler[{','.join(project_extras.EXTRAS)}]"
OTHER = "google-cloud-monitoring"
OTHER_WORKS = "from google.cloud import monitoring_v3; monitoring_v3.TimeSeries()"
NODE = "node-a"


@pytest.fixture(scope="module", params=["wheel", pytest.param("git", marks=pytest.mark.installation)])
def programs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder of the programs; the versions of others are those that this environment has."""
    folder = tmp_path_factory.mktemp(request.param)
    if request.param == "wheel":
        uv("build", "--quiet", "--no-build-isolation", "--python", sys.executable, "--wheel", "--out-dir", folder)
        [source] = (f"file://{wheel}" for wheel in folder.glob("*.whl"))
    else:
        if not (ROOT / ".git").exists():
            pytest.skip("this copy has no history")
        source = f"git+file://{ROOT}"
    home = folder / "venv"
    uv("venv", "--quiet", "--python", sys.executable, home)
    known = ("--constraint", ROOT / "requirements/dev.txt")
    uv("pip", "install", "--quiet", "--python", home / "bin/python", *known, f"{EVERYTHING} @ {source}", OTHER)
    return home / "bin"


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that a program starts with `python -m` would find in the checkout what the package lacks."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)


@contextlib.asynccontextmanager
async def running(*argv: str | Path, log: Path, **variables: str) -> AsyncIterator[None]:
    """Run a program meanwhile; it may ask the API server until it has ended."""
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(*argv, env=os.environ | variables, stdout=output, stderr=output)
        try:
            yield
        finally:
            process.terminate()
            await asyncio.wait_for(process.wait(), patient(20))


@contextlib.asynccontextmanager
async def cluster(folder: Path, manifests: Path) -> AsyncIterator[live.Cluster]:
    """Start an API server that knows the package's own classes and records, and a node."""
    async with embedded.Server("1.37") as server:
        kubeconfig = server.kubeconfig(folder / "kubeconfig")
        async with await client.Client.connect(kubeconfig) as api:
            crd = yaml.safe_load((manifests / "scheduler/crd.yaml").read_text())
            await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), crd)
            for item in yaml.safe_load_all((manifests / "driver/classes.yaml").read_text()):
                await api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
            await api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
            await api.create("/api/v1/nodes", {"metadata": {"name": NODE}})
            await api.patch(f"/api/v1/nodes/{NODE}/status", {"status": fleets.node_object(NODE)["status"]})
            yield live.Cluster(api, server, kubeconfig, folder)


@pytest.fixture
def host() -> Iterator[Path]:
    """Return a folder whose name is short: the path of a socket has at most 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="host-") as folder:
        yield Path(folder)


async def test_each_program_does_its_job(programs: Path, tmp_path: Path, host: Path) -> None:
    def run(*words: str | Path) -> str:
        done = subprocess.run([programs / words[0], *words[1:]], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    run("muster-scheduler", "manifests", tmp_path / "muster")
    built = catalog.build_node_of_model("hgx-h100", NODE)
    sysfs.render(built, host / "root")
    folders = [f"--{name}={host / name}" for name in ("root", "registry", "plugins", "cdi")]
    port = questions.free_port()
    async with cluster(tmp_path, tmp_path / "muster") as home:
        config = f"--kubeconfig={home.kubeconfig}"
        driver = (programs / "muster-dra-driver", "run", f"--node-name={NODE}", config, *folders)
        scheduler = (programs / "muster-scheduler", "run", config, f"--port={port}", "--host=127.0.0.1")
        scheduler += ("--protect=nothing",)  # this API server reviews no tokens
        hardware = {"LD_LIBRARY_PATH": str(library.folder()), "MUSTER_NVML_STATE": str(machine.render(built, host))}
        logs = tmp_path / "driver.log", tmp_path / "scheduler.log"
        async with running(*driver, log=logs[0], **hardware), running(*scheduler, log=logs[1]):
            try:
                await home.create(live.template("two", 2))
                await home.create(*(live.pod(f"train-{rank}", "train", 2, "two") for rank in range(2)))
                await home.until(lambda: allocated(home), patient(60))
                await home.until(lambda: is_running(home))
            except AssertionError:
                raise AssertionError("\n".join(log.read_text()[-3000:] for log in logs)) from None
            listed = await asyncio.to_thread(run, "kubectl-muster", "gangs", f"--server=http://127.0.0.1:{port}")
    assert "gang-train" in listed and "Running" in listed
    assert "muster" in run("muster-sim", "replay", "demo", "--fleet=demo", "--head=5", "--backend=numpy")


POLICY = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec: {rules: [{name: chat, when: request.path.startsWith("/v1/")}]}
"""


async def test_the_gateway_s_program_answers(programs: Path, tmp_path: Path, host: Path) -> None:
    (tmp_path / "policy.yaml").write_text(POLICY)
    (tmp_path / "cluster.yaml").write_text("{apiVersion: v1, kind: List, items: []}")
    names = ("port", "http-port", "operations-port", "worker-ports")
    listening = dict(zip(names, ports.free(len(names)), strict=True))
    files = {"policy": tmp_path / "policy.yaml", "cluster-file": tmp_path / "cluster.yaml", "audit": tmp_path / "audit"}
    options = {"host": "127.0.0.1", "workers": 1, "run-folder": host, **listening, **files}
    argv = (programs / "muster-gateway", "run", *(f"--{name}={value}" for name, value in options.items()))
    log = tmp_path / "gateway.log"

    async def status(port: int, path: str) -> int:
        with contextlib.suppress(aiohttp.ClientConnectionError):
            async with session.get(f"http://127.0.0.1:{port}/{path}") as answer:
                return answer.status
        return 0

    async with running(*argv, log=log), aiohttp.ClientSession() as session:
        end = time.monotonic() + patient(60)
        while await status(listening["operations-port"], "readyz") != 200:
            assert time.monotonic() < end, log.read_text()[-3000:]
            await asyncio.sleep(0.1)
        assert await status(listening["http-port"], "authorise/-/-/v1/models") == 200, log.read_text()[-3000:]
        assert await status(listening["http-port"], "authorise/-/-/admin") == 401


async def allocated(home: live.Cluster) -> bool:
    return sorted(map(len, (await home.claims()).values())) == [2, 2]


async def is_running(home: live.Cluster) -> bool:
    return ((await home.placement("gang-train")) or {}).get("status", {}).get("phase") == "Running"


def test_neither_breaks_the_other_when_it_leaves(programs: Path) -> None:
    """The last test: it takes the environment apart."""
    python = programs / "python"
    subprocess.run([python, "-c", OTHER_WORKS], check=True)
    uv("pip", "uninstall", "--quiet", "--python", python, "muster-scheduler")
    subprocess.run([python, "-c", OTHER_WORKS], check=True)
