"""A cluster as a user has it: control plane, simulated machines, other projects' controllers, and Muster beside them.

Everything is a real program; only the machines are kwok's. Muster runs as its command under its own account, with TLS and
leader election, its webhook is registered by URL, kube-scheduler asks its extender, and one taint rule owns all devices
of the driver where the version has such rules: all of it as deploy/scheduler has it.
"""

import asyncio
import contextlib
import re
import shutil
import ssl
import sys
import urllib.request
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from prometheus_client import parser, samples

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.http import registered_paths
from scheduler.endpoints.webhook import webhook
from tests.support import live
from tests.testbed import clusters
from tests.testbed.controllers import jobset, kueue, lws, manifests, webhooks
from tests.testbed.fleet import create, presets
from tests.testbed.machine import ports, process
from tests.testbed.parts import kubeconfig, kwok

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy" / "scheduler"
SPACE, NAME = "muster-system", "muster-scheduler"
READY_S = 60.0
FRAMEWORKS = ("batch/job", "jobset.x-k8s.io/jobset")
CONTROLLERS = ("jobset", "kueue", "lws")

FLEET = presets.Fleet(
    "e2e",
    (
        (presets.Rack("hgx-h100", 4), presets.Rack("hgx-h100", 4)),
        (presets.Rack(presets.NVL72, 4),),
    ),
)
"""Two racks of four machines of eight GPUs in one block, and four trays of four GPUs on one NVLink fabric."""


@dataclass(slots=True, eq=False)
class Site:
    """A cluster with Muster.

    Attributes
    ----------
    port : int
        Where Muster answers the extender on 127.0.0.1, to those who show a certificate.
    webhook_port : int
        Where it answers everybody else: webhook, probes, metrics.
    """

    home: clusters.Cluster
    fleet: presets.Fleet
    port: int
    webhook_port: int
    reader_token: str = ""

    @property
    def tainted(self) -> bool:
        """Return whether the version has device taints; else nothing but the gate protects the devices."""
        return self.home.kubernetes.minor >= 36

    def start(self, controllers: Sequence[str] = CONTROLLERS, *options: str) -> None:
        """Start everything but the control plane itself; `options` are Muster's."""
        if self.fleet:
            kwok.start(self.home, without=("pod-complete",))
        asyncio.run(self._furnish())
        for name in controllers:
            self._controller(name)
        self.start_muster(*options)
        asyncio.run(self._register())
        self.schedule()

    def schedule(self, guarded: bool = False) -> None:
        """Start kube-scheduler anew, with Muster as its extender."""
        self.home.parts.stop("kube-scheduler")
        self.home.control.start_scheduler({"extenders": self.extenders(guarded)})

    def schedule_alone(self) -> None:
        """Restart kube-scheduler without an extender."""
        self.home.parts.stop("kube-scheduler")
        self.home.control.start_scheduler()

    def start_muster(self, *options: str) -> process.Process:
        """Run the command and wait until it is synced."""
        return self.home.parts.start(NAME, self.argv(*options), ready=self.ready, deadline_s=READY_S, cwd=ROOT)

    def argv(self, *options: str) -> list[str | Path]:
        """Return the command."""
        pair = self.home.authority.issue(NAME, ("127.0.0.1", "localhost", f"{NAME}.{SPACE}.svc"))
        command: list[str | Path] = [
            sys.executable,
            "-m",
            "scheduler.programs.service.cli",
            "run",
            "--host",
            "127.0.0.1",
        ]
        command += [f"--port={self.port}", f"--webhook-port={self.webhook_port}", "--kubeconfig", self._kubeconfig()]
        command += ["--tls-certificate", pair.cert, "--tls-key", pair.key, "--client-ca", self.home.authority.ca]
        return [*command, "--audit-folder", self._audit_folder(), *options]

    @property
    def audit(self) -> Path:
        """Return where the decision logs are, in a folder for each start of Muster: each keeps its last ten terms."""
        return self.home.folder / "audit"

    def _audit_folder(self) -> Path:
        self.audit.mkdir(exist_ok=True)
        folder = self.audit / f"{len(list(self.audit.iterdir())):03}"
        folder.mkdir()
        return folder

    def _kubeconfig(self) -> Path:
        """Write the file by which Muster acts as its own account, with the rights of deploy/ and no others."""
        self.reader_token = self.home.kubectl("-n", SPACE, "create", "token", "muster-reader", "--duration=24h").strip()
        token = self.home.kubectl("-n", SPACE, "create", "token", NAME, "--duration=24h").strip()
        path = self.home.folder / f"{NAME}.kubeconfig"
        return kubeconfig.write(path, self.home.server, self.home.authority.ca, token)

    def stop_muster(self) -> None:
        self.home.parts.stop(NAME)

    def ready(self) -> bool:
        """Return whether Muster is synced."""
        return bool(self.get("/readyz"))

    def get(self, path: str) -> str:
        """Return what Muster's server answers to a reader of everything."""
        tls = ssl.create_default_context(cafile=str(self.home.authority.ca))
        headers = {"Authorization": f"Bearer {self.reader_token}"}
        request = urllib.request.Request(f"https://127.0.0.1:{self.webhook_port}{path}", headers=headers)
        with urllib.request.urlopen(request, timeout=5, context=tls) as answer:
            text: str = answer.read().decode()
        return text

    async def secret_path(self, api: client.Client) -> str:
        """Wait until the webhook for pods has its secret, and return its path."""
        async with asyncio.timeout(READY_S):
            while True:
                configuration = await api.get(paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=NAME))
                if (path := registered_paths.path_of(configuration["webhooks"][0])) != webhook.PATH:
                    return path
                await asyncio.sleep(0.5)

    def metrics(self) -> list[samples.Sample]:
        """Return what Muster counts and measures, sample by sample."""
        return [
            sample
            for family in parser.text_string_to_metric_families(self.get("/metrics"))
            for sample in family.samples
        ]

    def extenders(self, guarded: bool = False) -> list[dict[str, Any]]:
        """Return the entries of kube-scheduler's configuration; `guarded` as in `extender_entries`."""
        own = self.home.authority.issue("kube-scheduler-extender")
        files = {"caFile": str(self.home.authority.ca), "certFile": str(own.cert), "keyFile": str(own.key)}
        own_url = {"urlPrefix": f"https://127.0.0.1:{self.port}"}
        return [entry | own_url | {"tlsConfig": entry["tlsConfig"] | files} for entry in extender_entries(guarded)]

    def _controller(self, name: str) -> None:
        match name:
            case "jobset":
                jobset.start(self.home)
            case "lws":
                lws.start(self.home)
            case "kueue":
                kueue.start(self.home, frameworks=FRAMEWORKS)
                asyncio.run(self._apply(manifest("kueue.yaml")))

    async def _furnish(self) -> None:
        async with await client.Client.connect(self.home.kubeconfig) as api:
            if self.fleet:
                await create.create(api, self.fleet, self.home.kubernetes.minor)
            classes = [live.device_class(), live.device_class("mig.muster.dev", "mig")]
            owned = manifest("ownership.yaml") if self.tainted else []
            files = ("namespace.yaml", "crd.yaml", "document-crds.yaml", "rbac.yaml", "extended-resources.yaml")
            installed = [
                item
                for name in (*files, "suspension.yaml", "readers.yaml", "device-fence.yaml")
                for item in manifest(name)
            ]
            await manifests.apply(api, [*installed, *classes, *owned])

    async def _register(self) -> None:
        """Register the webhook of deploy/, with a URL in place of the service."""
        [registration] = manifest("webhook.yaml")
        await self._apply(webhooks.by_url([registration], self.webhook_port, self.home.authority.ca.read_bytes()))

    async def _apply(self, items: list[JsonDict]) -> None:
        async with await client.Client.connect(self.home.kubeconfig) as api:
            await manifests.apply(api, items)


def extender_entries(guarded: bool = False) -> list[dict[str, Any]]:
    """Return the extenders as they are shipped, or with the optional entry that guards gangs from all other pods."""
    text = (DEPLOY / "kube-scheduler.yaml").read_text()
    text = re.sub(r"(?m)^  #(?=[- ] )", "  ", text) if guarded else text
    entries: list[dict[str, Any]] = yaml.safe_load(text)["extenders"]
    return entries


def manifest(name: str) -> list[JsonDict]:
    """Return the objects of a file that users apply."""
    return list(yaml.load_all((DEPLOY / name).read_text(), yaml.CSafeLoader))


def example_with_claims(name: str) -> list[JsonDict]:
    """Return an example for the nodes of Muster's driver: its pods name claim templates, which come first."""
    templates = manifest("examples/claims.yaml")
    text = (DEPLOY / f"examples/{name}.yaml").read_text()
    for template in templates:
        [request] = template["spec"]["spec"]["devices"]["requests"]
        limits = rf"limits: {{nvidia.com/gpu: {request['exactly']['count']}}}\n( +)tolerations:\n.*"
        claim = f"{{name: devices, resourceClaimTemplateName: {template['metadata']['name']}}}"
        text = re.sub(limits, rf"claims: [{{name: devices}}]\n\1resourceClaims: [{claim}]", text)
    assert "nvidia.com/gpu:" not in text, f"{name}.yaml requests GPUs in another form"
    return [*templates, *yaml.safe_load_all(text)]


def of(home: clusters.Cluster, fleet: presets.Fleet = FLEET) -> Site:
    return Site(home, fleet, ports.one(), ports.one())


@contextlib.contextmanager
def temporary(home: clusters.Cluster, fleet: presets.Fleet) -> Iterator[Site]:
    """Yield a site that is not started yet. Afterwards, stop Muster and remove its logs and nodes; controllers stay."""
    site = of(home, fleet)
    try:
        yield site
    finally:
        site.stop_muster()
        home.remove_simulated_nodes()
        shutil.rmtree(site.audit, ignore_errors=True)
