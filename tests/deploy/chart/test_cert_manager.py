"""The chart with the real cert-manager. No pod runs here: the scheduler is a process, and the test mounts its Secret."""

import base64
import json
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from scheduler.core.model import names
from tests.deploy.chart import releases
from tests.deploy.chart.releases import SPACE
from tests.live import sites
from tests.patience import patient
from tests.support import live
from tests.testbed import clusters, fixtures, versions
from tests.testbed.controllers import cert_manager
from tests.testbed.machine import process
from tools import manifests

pytestmark = pytest.mark.testbed

SECRET, WEBHOOK = "muster-scheduler-tls", ("mutatingwebhookconfiguration", "muster-scheduler")


@pytest.fixture
def home() -> Iterator[clusters.Cluster]:
    yield from fixtures.started(versions.NEWEST)


def eventually(ask: Callable[[], object]) -> None:
    assert any(ask() for _ in process.until(20, 0.5)), ask.__name__


def mount(home: clusters.Cluster, secret: str, folder: Path) -> Path:
    home.kubectl("-n", SPACE, "wait", "--for=create", f"secret/{secret}", f"--timeout={patient(30)}s")
    folder.mkdir(exist_ok=True)
    for name, text in json.loads(home.kubectl("-n", SPACE, "get", "secret", secret, "-o", "json"))["data"].items():
        (folder / name).write_bytes(base64.b64decode(text))
    return folder


def is_gated(home: clusters.Cluster) -> bool:
    pod = json.dumps(live.on_plugin(live.pod("probe", gated=False), 1))
    return names.GATE in home.kubectl("create", "--dry-run=server", "-o", "json", "-f", "-", stdin=pod)


def served(port: int, client: Path) -> bytes:
    """Ask as kube-scheduler does, with its certificate and by the Service's name. Return the server's certificate."""
    tls = ssl.create_default_context(cafile=client / "ca.crt")
    tls.load_cert_chain(client / "tls.crt", client / "tls.key")
    plain = socket.create_connection(("127.0.0.1", port), patient(5))
    with tls.wrap_socket(plain, server_hostname=f"muster-scheduler.{SPACE}.svc") as stream:
        stream.sendall(b"GET /readyz HTTP/1.1\r\nHost: muster\r\n\r\n")
        is_ready = stream.recv(12) == b"HTTP/1.1 200"
        return stream.getpeercert(binary_form=True) if is_ready else b""


def test_webhook_and_extender_work_with_its_certificates_and_after_a_renewal(
    home: clusters.Cluster, tmp_path: Path
) -> None:
    built = cert_manager.MODULE.folder()
    home.kubectl("create", "-f", str(built / cert_manager.MODULE.manifests))
    home.kubectl("wait", "--for=condition=Established", "crd", "--all", f"--timeout={patient(30)}s")
    home.parts.start(cert_manager.NAME, [built / cert_manager.NAME], {"KUBECONFIG": str(home.kubeconfig)})
    values = "--set=certificates.source=cert-manager,gateway.enabled=true,gateway.policy.kind=GatewayPolicy"
    releases.helm(home, "install", "muster", str(manifests.CHART), "--create-namespace", "--no-hooks", values)
    ready = home.kubectl(
        "-n", SPACE, "wait", "--for=condition=Ready", "certificates", "--all", f"--timeout={patient(60)}s"
    )
    assert len(ready.splitlines()) == 4
    server, client = (
        mount(home, SECRET, tmp_path / "server"),
        mount(home, "muster-extender-client", tmp_path / "client"),
    )

    def is_injected() -> bool:
        hooks = json.loads(home.kubectl("get", *WEBHOOK, "-o", "json"))["webhooks"]
        bundles = (base64.b64decode(hook["clientConfig"].get("caBundle", "")) for hook in hooks)
        return all((server / "ca.crt").read_bytes() in bundle for bundle in bundles)

    eventually(is_injected)
    home.parts.stop("cert-manager")  # or it would repair a bundle that the upgrade has removed
    releases.helm(home, "upgrade", "muster", str(manifests.CHART), "--no-hooks", values, "--set=protectQueue=false")
    assert is_injected()
    home.parts.start(cert_manager.NAME, [built / cert_manager.NAME], {"KUBECONFIG": str(home.kubeconfig)})

    site = sites.of(home)
    files = f"--tls-certificate={server}/tls.crt", f"--tls-key={server}/tls.key", f"--client-ca={server}/ca.crt"
    home.parts.start(
        sites.NAME,
        site.argv(*files),
        ready=lambda: bool(served(site.port, client)),
        deadline_s=sites.READY_S,
        cwd=sites.ROOT,
    )
    by_url = {"service": None, "url": f"https://localhost:{site.webhook_port}/mutate-pods"}
    home.kubectl(
        "patch", *WEBHOOK, "-p", json.dumps({"webhooks": [{"name": "placement.muster.dev", "clientConfig": by_url}]})
    )
    home.kubectl("label", "namespace", "default", f"{names.MANAGED}=true")
    eventually(lambda: is_gated(home))

    before = served(site.port, client)
    home.kubectl("-n", SPACE, "delete", "secret", SECRET)
    renewed = ssl.PEM_cert_to_DER_cert((mount(home, SECRET, server) / "tls.crt").read_text())
    assert before != renewed == served(site.port, client) and is_injected()
    eventually(lambda: is_gated(home))
