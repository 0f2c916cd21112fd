"""`muster-gateway scaler` and a small fleet, for the tests with KEDA."""

import asyncio
import sys
from pathlib import Path

import yaml

from scheduler.common.apiserver import client
from tests.live import sites
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import create, presets
from tests.testbed.machine import ports
from tests.testbed.parts import kubeconfig, kwok

FLEET = presets.Fleet("scaled", presets.blocks(1, 1, "hgx-h100", 5))
STEADY_S = 3600
"""For how long there has to be more room before it counts: longer than the test."""

SCALER = "muster-scaler"


def start_machines(home: clusters.Cluster, loading_ms: int) -> None:
    """Start the fleet, on which pods are ready only some time after they have started."""
    config, address = home.folder / "kwok.yaml", f"127.0.0.1:{ports.one()}"
    stages = list(yaml.safe_load_all(kwok.configuration(build.module_folder("kwok"), ("pod-complete",))))
    [ready] = [stage for stage in stages if stage.get("metadata", {}).get("name") == "pod-ready"]
    ready["spec"]["delay"] = {"durationMilliseconds": loading_ms}
    config.write_text(yaml.safe_dump_all(stages))
    argv = [build.binary("kwok"), *kwok.arguments(home.kubeconfig, config, address)]
    home.parts.start("kwok", argv, ready=lambda: kwok.answers(address))
    asyncio.run(_create_machines(home))


async def _create_machines(home: clusters.Cluster) -> None:
    async with await client.Client.connect(home.kubeconfig) as api:
        await create.create(api, FLEET, home.kubernetes.minor)


async def start(site: sites.Site, api: client.Client) -> tuple[str, str]:
    """Run the program with the rights of its manifests; return its addresses for KEDA and for Prometheus."""
    home, (port, metrics) = site.home, ports.free(2)
    files = (sites.ROOT / "deploy" / "scaler" / name for name in ("scaler.yaml", "keda.yaml"))
    items = [item for file in files for item in yaml.safe_load_all(file.read_text())]
    await manifests.apply(api, [item for item in items if item["kind"] != "Deployment"])
    argv = [sys.executable, "-m", "muster_gateway.cli", "scaler", "--host=127.0.0.1", f"--port={port}"]
    argv += [f"--metrics-port={metrics}", f"--steady-s={STEADY_S}", f"--kubeconfig={_kubeconfig(home)}"]
    argv += [f"--scheduler=https://127.0.0.1:{site.webhook_port}", f"--scheduler-ca={home.authority.ca}"]

    def is_ready() -> bool:
        certificate = home.kubectl("-n", "keda", "get", "secret", "muster-scaler-client", "-o", "jsonpath={.data}")
        return bool(certificate) and ports.listens(port)

    # If KEDA gets no answer to its first call, it may leave the trigger out of its formula for good.
    home.parts.start(SCALER, argv, ready=is_ready, deadline_s=patient(30), cwd=sites.ROOT)
    return f"localhost:{port}", f"https://127.0.0.1:{metrics}"


def _kubeconfig(home: clusters.Cluster) -> Path:
    token = home.kubectl("-n", sites.SPACE, "create", "token", SCALER, "--duration=24h").strip()
    return kubeconfig.write(home.folder / f"{SCALER}.kubeconfig", home.server, home.authority.ca, token)
