"""The controller of agent-sandbox with its extensions: warm pools, their templates and claims."""

import asyncio
from pathlib import Path

from scheduler.common.apiserver import client
from tests.testbed.controllers import controller, copied_modules, manifests
from tests.testbed.machine import process

NAME, PROGRAM = "agent-sandbox", "agent-sandbox-controller"
CORE, EXTENSIONS = "agents.x-k8s.io/v1beta1", "extensions.agents.x-k8s.io/v1beta1"
MODULE = copied_modules.Module(NAME, "sigs.k8s.io/agent-sandbox", (PROGRAM,), "k8s", shared="operators")


def start(home: controller.Cluster) -> process.Process:
    """Install the CRDs, and start the controller with the RBAC permissions that its project ships."""
    built, folder = MODULE.folder(), home.folder / NAME
    folder.mkdir()
    asyncio.run(_install(home, built, folder))
    argv = [str(built / PROGRAM), "--extensions", "--leader-elect=false"]
    argv += ["--metrics-bind-address=0", "--health-probe-bind-address=0"]
    return home.parts.start(NAME, argv, {"KUBECONFIG": str(folder / "kubeconfig")})


async def _install(home: controller.Cluster, built: Path, folder: Path) -> None:
    async with await client.Client.connect(home.kubeconfig) as api:
        await controller.install(api, home, folder, manifests.of_part(built / MODULE.manifests))
