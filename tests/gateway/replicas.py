"""Replicas of `muster-gateway` with arguments, policy and rights of the chart's release, on this machine instead of in pods."""

import asyncio
import functools
import json
import ssl
import sys
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from tests.deploy.chart.releases import SPACE
from tests.gateway import chains
from tests.patience import patient
from tests.testbed import clusters
from tests.testbed.machine import ports, process

NAME = "muster-gateway"
POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust: {issuers: [{issuer: "https://kubernetes.default.svc", kind: ServiceAccount, keys: {apiServer: true}}]}
  rules:
  - {name: pay, when: request.path == "/pay", approval: {}}
  - {name: accounts, when: principal.kind == "service-account", rate: {requests: 4, perS: 3600}}
"""


def values() -> str:
    """Return values of the chart."""
    return yaml.safe_dump({"gateway": {"enabled": True, "workers": 1, "policy": yaml.safe_load(POLICY)}})


@dataclass(frozen=True, slots=True)
class Replica:
    """A running one; `session` trusts its certificate and shows the token of an account."""

    port: int
    session: aiohttp.ClientSession

    async def ask(self, path: str) -> tuple[int, str]:
        """Return the status for a request, and why it is refused; ask again while the API server has told nothing yet (503)."""
        url = f"https://127.0.0.1:{self.port}/authorise/-/-{path}"
        async with asyncio.timeout(patient(30)):
            while True:
                async with self.session.get(url, server_hostname=f"{NAME}.{SPACE}.svc") as answer:
                    if answer.status != 503:
                        return answer.status, "" if answer.status == 200 else json.loads(await answer.read())["message"]
                await asyncio.sleep(0.1)


@dataclass(frozen=True, slots=True)
class Ports:
    """Where a replica answers."""

    shared: int
    worker: int
    http: int
    operations: int
    metrics_tls: int


def start(home: clusters.Cluster, parts: process.Group, folder: Path) -> int:
    """Start a replica, and return its port for HTTP."""
    return started(home, parts, folder)[0].http


def started(home: clusters.Cluster, parts: process.Group, *folders: Path, host: str = "127.0.0.1") -> list[Ports]:
    """Start a replica in each folder, and wait for all."""
    every = [_begun(home, parts, folder, host) for folder in folders]
    for folder, own in zip(folders, every, strict=True):
        parts.wait(parts.parts[folder.name], functools.partial(chains.is_ready, own.operations), 60)
    return every


def metrics(home: clusters.Cluster, replica: Ports) -> str:
    """Return all metrics of a replica, as a scraper with a token gets them."""
    request = urllib.request.Request(
        f"https://127.0.0.1:{replica.metrics_tls}/metrics", headers={"Authorization": f"Bearer {_scraper_token(home)}"}
    )
    unverified = urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
    with urllib.request.build_opener(urllib.request.ProxyHandler({}), unverified).open(
        request, timeout=patient(10)
    ) as page:
        return str(page.read().decode())


@functools.cache
def _scraper_token(home: clusters.Cluster) -> str:
    home.kubectl("-n", SPACE, "create", "serviceaccount", "scraper")
    home.kubectl(
        "create", "clusterrolebinding", "scraper", "--clusterrole=muster-metrics", f"--serviceaccount={SPACE}:scraper"
    )
    return home.kubectl("-n", SPACE, "create", "token", "scraper", "--duration=24h").strip()


def _begun(home: clusters.Cluster, parts: process.Group, folder: Path, host: str) -> Ports:
    folder.mkdir()

    def read(kind: str, name: str) -> Any:
        return json.loads(home.kubectl("-n", SPACE, "get", kind, name, "-o", "json"))

    shared, own, web, operations, metrics_tls = ports.free(5)
    (folder / "policy.yaml").write_text(read("configmap", f"{NAME}-policy")["data"]["policy.yaml"])
    [container] = read("statefulset", NAME)["spec"]["template"]["spec"]["containers"]
    options = dict(word.removeprefix("--").split("=", 1) for word in container["args"])
    options |= {"port": shared, "worker-ports": own, "http-port": web, "operations-port": operations}
    options |= {"metrics-tls-port": metrics_tls}
    options |= {"host": host, "namespace": SPACE, "kubeconfig": _kubeconfig(home, folder)}
    options |= {"policy": folder / "policy.yaml", "audit": folder / "audit", "run-folder": folder / "run"}
    words = [f"--{name}={value}" for name, value in options.items()]
    argv = [Path(sys.executable).with_name(container["command"][0]), *container["command"][1:], *words]
    settings = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    parts.start(folder.name, argv, settings)
    return Ports(shared, own, web, operations, metrics_tls)


def _kubeconfig(home: clusters.Cluster, folder: Path) -> Path:
    """Write the kubeconfig of the release's account."""
    config = yaml.safe_load(home.kubeconfig.read_text())
    for user in config["users"]:
        user["user"] = {"token": home.kubectl("-n", SPACE, "create", "token", NAME).strip()}
    path = folder / "kubeconfig"
    path.write_text(yaml.safe_dump(config))
    return path
