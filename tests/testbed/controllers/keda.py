"""KEDA: its operator asks external scalers, and its metrics adapter tells HorizontalPodAutoscalers what they said.

The API server asks the adapter by its Service, so the cluster needs a network of its own, where the adapter has an address
that Endpoints may name.
"""

import asyncio
import base64
import shutil
from pathlib import Path

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.controllers import keda_programs, manifests
from tests.testbed.machine import networks, ports, process
from tests.testbed.parts import kubeconfig

SPACE, ADAPTER = "keda", "keda-metrics-apiserver"
AGGREGATED = ("APIService", "Service")
READY_S = patient(30)


def start(home: clusters.Cluster, adapter: bool = True) -> None:
    """Install KEDA and start its programs; return when the API server serves what the adapter says.

    Without the `adapter`, KEDA scales only between zero and one replica.
    """
    programs = keda_programs.MODULE.folder(only=() if adapter else ("operator",))
    objects = manifests.rendered(build.kubectl(), programs / "config" / "minimal")
    if adapter:
        _prepare(home)
    else:
        objects = [obj for obj in objects if obj["kind"] != "APIService"]
    secure = ports.one()
    config = asyncio.run(_install(home, objects, secure))
    folder = _certificates(home)
    service, health, metrics = ports.free(3)
    environment = {
        "KUBECONFIG": str(config),
        "POD_NAMESPACE": SPACE,
        "WATCH_NAMESPACE": "",
        "KEDA_CLUSTER_OBJECT_NAMESPACE": SPACE,
    }
    argv = [programs / "operator", f"--cert-dir={folder}", f"--metrics-service-bind-address=127.0.0.1:{service}"]
    argv += [f"--health-probe-bind-address=127.0.0.1:{health}", "--metrics-bind-address=0", "--zap-encoder=console"]
    home.parts.start("keda-operator", argv, environment)
    if not adapter:
        return
    argv = [programs / "adapter", f"--metrics-service-address=127.0.0.1:{service}", f"--port={metrics}"]
    argv += [f"--secure-port={secure}", f"--cert-dir={folder}", f"--client-ca-file={home.authority.ca}"]
    argv += [f"--tls-cert-file={folder / 'tls.crt'}", f"--tls-private-key-file={folder / 'tls.key'}"]
    argv += [f"--{kind}-kubeconfig={config}" for kind in ("lister", "authentication", "authorization")]
    group = "/apis/external.metrics.k8s.io/v1beta1"
    home.parts.start("keda-adapter", argv, environment, lambda: home.control.says_ok(group), READY_S)


def _prepare(home: clusters.Cluster) -> None:
    """Have the API server show the certificate of a proxy, without which the adapter does not believe for whom it asks.

    And have HorizontalPodAutoscalers look once a second.
    """
    proxy = home.authority.issue("front-proxy")
    flags = [f"--proxy-client-cert-file={proxy.cert}", f"--proxy-client-key-file={proxy.key}"]
    flags += [f"--requestheader-client-ca-file={home.authority.ca}", "--requestheader-username-headers=X-Remote-User"]
    flags += ["--requestheader-allowed-names=front-proxy"]
    flags += ["--requestheader-group-headers=X-Remote-Group", "--requestheader-extra-headers-prefix=X-Remote-Extra-"]
    restart(home, "kube-apiserver", *flags)
    home.parts.wait(home.parts.parts["kube-apiserver"], lambda: home.control.says_ok("/readyz"), READY_S)
    restart(home, "kube-controller-manager", "--horizontal-pod-autoscaler-sync-period=1s")


def restart(home: clusters.Cluster, name: str, *flags: str) -> process.Process:
    """Start a part anew with more flags."""
    argv = home.parts.parts[name].popen.args
    assert isinstance(argv, list)
    home.parts.stop(name)
    return home.parts.start(name, [*argv, *flags])


def _certificates(home: clusters.Cluster) -> Path:
    """Lay the pair for both programs where they look for it, with the authority beside it."""
    folder = home.folder / "keda"
    folder.mkdir()
    pair = home.authority.issue("keda", ("127.0.0.1", f"{ADAPTER}.{SPACE}.svc"))
    for source, name in ((pair.cert, "tls.crt"), (pair.key, "tls.key"), (home.authority.ca, "ca.crt")):
        shutil.copyfile(source, folder / name)
    return folder


async def _install(home: clusters.Cluster, objects: list[JsonDict], port: int) -> Path:
    """Apply KEDA's objects, the adapter's Service with its address; return the kubeconfig of KEDA's account."""
    aggregated = manifests.of_kind(objects, AGGREGATED)
    for obj in aggregated:
        if obj["kind"] == "APIService":
            obj["spec"]["caBundle"] = _bundle(home)
        elif obj["metadata"]["name"] == ADAPTER:
            obj["spec"].pop("selector")
    ready = {"addresses": [networks.NODE], "conditions": {"ready": True}}
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": ADAPTER, "namespace": SPACE, "labels": {"kubernetes.io/service-name": ADAPTER}},
        "addressType": "IPv4",
        "endpoints": [ready],
        "ports": [{"name": "https", "port": port}],
    }
    async with await client.Client.connect(home.kubeconfig) as api:
        await manifests.apply(api, [*manifests.outside_pods(objects), *aggregated, endpoints])
    token = home.kubectl("-n", SPACE, "create", "token", "keda-operator", "--duration=24h").strip()
    return kubeconfig.write(home.folder / "keda.kubeconfig", home.server, home.authority.ca, token)


def _bundle(home: clusters.Cluster) -> str:
    return base64.b64encode(home.authority.ca.read_bytes()).decode()
