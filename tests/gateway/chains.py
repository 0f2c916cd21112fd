"""The whole chain on one machine: Envoy, `muster-gateway`, model servers, and an endpoint picker where there is one.

Model servers have an address of the loopback range each and one port, as pods of a pool have.
"""

import asyncio
import contextlib
import json
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from muster_gateway.audit import logs
from muster_gateway.endpoints import envoy_configs
from muster_gateway.principals import key_sets
from tests.gateway.endpoints import objects
from tests.gateway.principals import authorities
from tests.patience import patient
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy

POOL = "ml/chat"
WORKERS = 2
SERVERS = ("127.0.0.11", "127.0.0.12", "127.0.0.13")
PLANNED = f"00-{'a' * 32}-{'b' * 16}-01"
"""Traceparent of the plan by which all servers were placed."""

PLANNER = "spiffe://example.org/ns/research/sa/planner"
POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec:
  trust:
    trustDomains: [{{name: example.org, bundle: {{file: {keys}}}}}]
  tenants:
  - {{name: research, principals: ["spiffe://example.org/ns/research/**"]}}
  - {{name: sales, principals: ["spiffe://example.org/ns/sales/**"]}}
  rules:
  - {{name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}}
  - {{name: agents, when: 'principal.tenant in ["research", "sales"] && request.path.startsWith("/v1/")'}}
  - {{name: health, when: request.path == "/health"}}
"""


@dataclass
class Chain:
    """A running chain.

    Attributes
    ----------
    port : int
        Where clients connect.
    models : int
        Port of the model servers.
    restart : callable
        Starts ``muster-gateway`` again after its end.
    """

    parts: process.Group
    folder: Path
    port: int
    http_port: int
    models: int
    domain: authorities.Domain
    restart: Callable[[], None]
    envoy: envoy.Envoy
    operations: int

    @property
    def audit(self) -> Path:
        return self.folder / "audit"

    def token(self, path: str = "ns/research/sa/planner", **claims: Any) -> str:
        """Return a JWT-SVID that is valid now."""
        return self.domain.signer.sign(self.domain.svid(path, **(authorities.times(time.time()) | claims)))

    def ask(self, path: str = "/v1/chat", token: str = "", body: Any = None, **headers: str) -> Answer:
        """Send a request through Envoy; a body that is no bytes becomes JSON."""
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        sent |= {"authorization": f"Bearer {token}"} if token else {}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", data, sent)
        try:
            with urllib.request.urlopen(request, timeout=patient(10)) as response:
                return Answer(response.status, dict(response.headers), response.read())
        except urllib.error.HTTPError as error:
            with error:
                return Answer(error.code, dict(error.headers), error.read())

    def log(self) -> list[dict[str, Any]]:
        """Return the lines of Envoy's own access log."""
        path = self.folder / "access.jsonl"
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


@dataclass(frozen=True)
class Answer:
    """What a client got; names of headers in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def __post_init__(self) -> None:
        object.__setattr__(self, "headers", {name.lower(): value for name, value in self.headers.items()})

    def content(self) -> Any:
        return json.loads(self.body)


def cluster(port: int) -> dict[str, Any]:
    """Return the objects of a pool whose pods have a GPU each, as `kubectl get -o yaml` writes them."""
    items = [{"kind": "InferencePool", **objects.pool(ports=(port,))}]
    for number, address in enumerate(SERVERS):
        node, name = f"node-{number}", f"chat-{number}"
        annotations = {"muster.dev/decision-id": f"placed-{number}", "muster.dev/traceparent": PLANNED}
        items += [
            {"kind": "Pod", **objects.pod(name, address, node=node, claim=f"{name}-gpu", annotations=annotations)},
            {"kind": "ResourceClaim", **objects.claim(f"{name}-gpu", node, "gpu-0")},
            {"kind": "ResourceSlice", **objects.resource_slice(node, objects.gpu(0, node))},
        ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


@contextlib.contextmanager
def running(  # noqa: PLR0913
    folder: Path,
    picker: int = 0,
    models: int = 0,
    policy: str = POLICY,
    settings: tuple[str, ...] = (),
    over_http: bool = False,
    others: Sequence[tuple[int, int]] = (),
    **envoy_settings: Any,
) -> Iterator[Chain]:
    """Run a chain until the end of the block.

    Parameters
    ----------
    picker : int
        Port of an endpoint picker; without one, Envoy takes the servers in turn.
    models : int
        Port of the model servers, where it is fixed already.
    settings : tuple of str
        Further options of ``muster-gateway run``; one that names an API server takes the place of the file.
    over_http : bool
        Whether Envoy asks over HTTP instead of gRPC.
    others : sequence of tuple
        The gRPC port and the HTTP port of each further replica, which the caller starts.
    envoy_settings
        Further fields of `envoy_configs.Gateway`.
    """
    folder.mkdir(parents=True, exist_ok=True)
    domain = authorities.Domain("example.org")
    (folder / "keys.json").write_text(
        json.dumps({"keys": [domain.signer.published("jwt-svid"), key_sets.root(domain.root)]})
    )
    (folder / "policy.yaml").write_text(policy.format(keys=folder / "keys.json"))
    clients, shared, web, operations, *own = ports.free(4 + WORKERS)
    _, clients = envoy_settings.pop("listener", ("", clients))
    models = models or ports.one()
    (folder / "cluster.yaml").write_text(yaml.safe_dump(cluster(models)))
    parts = process.Group(folder)
    try:
        parts.start("models", [sys.executable, "-m", "tests.gateway.model_servers", str(models), *SERVERS])
        options = {
            "policy": folder / "policy.yaml",
            "host": "127.0.0.1",
            "port": shared,
            "http-port": web,
            "operations-port": operations,
            "worker-ports": ",".join(map(str, own)),
            "workers": WORKERS,
            "audit": folder / "audit",
            "run-folder": folder / "run",
        }
        if not any(setting.startswith("--kubeconfig") for setting in settings):
            options["cluster-file"] = folder / "cluster.yaml"
        words = [f"--{name}={value}" for name, value in options.items()]
        argv = [Path(sys.executable).with_name("muster-gateway"), "run", *words, "--no-protect-metrics", *settings]

        def start() -> None:
            parts.start("gateway", argv, ready=lambda: is_ready(operations), deadline_s=patient(60))

        start()
        config = envoy_configs.bootstrap(
            envoy_configs.Gateway(
                listener=("127.0.0.1", clients),
                workers=tuple(("127.0.0.1", port) for port in (*own, *(other[0] for other in others))),
                over_http=tuple(("127.0.0.1", port) for port in (web, *(other[1] for other in others)) if over_http),
                servers=tuple((address, models) for address in SERVERS),
                picker=("127.0.0.1", picker) if picker else None,
                pool=POOL,
                log_file=str(folder / "access.jsonl"),
                **envoy_settings,
            )
        )
        proxy = envoy.start(parts, folder / "envoy", config)
        yield Chain(parts, folder, clients, web, models, domain, start, proxy, operations)
    finally:
        parts.close()


async def served(chain: Chain, decision: str) -> dict[str, Any]:
    """Wait for the record of how a request was served."""
    async with asyncio.timeout(patient(20)):
        while True:
            [log] = logs.open_logs(str(chain.audit))
            for _, entry in log.all():
                if decision.encode() in entry and b'"hook":"served"' in entry:
                    return log.record(entry)
            await asyncio.sleep(0.2)


def is_ready(port: int) -> bool:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=patient(5)) as response:
        return bool(response.status == 200)
