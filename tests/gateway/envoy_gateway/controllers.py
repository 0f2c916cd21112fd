"""Runs Envoy Gateway's controller, the proxy that it configures, and llm-d's router, beside a cluster with its own network.

Their pods would not run on simulated nodes. So they are processes, and EndpointSlices lead to them.
"""

import base64
import itertools
import json
import re
import socket
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml

from tests.deploy.chart import releases
from tests.gateway import picked_chains
from tests.gateway.envoy_gateway import programs
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.machine import networks, ports, process
from tests.testbed.parts import envoy, kubeconfig, pki

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/guides/shared-model.md").read_text()
SPACE = "envoy-gateway-system"
XDS_PORT, HTTPS_PORT = 18000, 10443
"""Envoy Gateway adds 10,000 to a listener's privileged port."""

CONFIG = {
    "apiVersion": "gateway.envoyproxy.io/v1alpha1",
    "kind": "EnvoyGateway",
    "gateway": {"controllerName": "gateway.envoyproxy.io/gatewayclass-controller"},
    "extensionApis": {"enableEnvoyPatchPolicy": True},
    "telemetry": {"metrics": {"prometheus": {"disable": True}}},  # the proxy needs its port
    "provider": {
        "type": "Kubernetes",
        "kubernetes": {"leaderElection": {"disable": True}, "proxyTopologyInjector": {"disabled": True}},
    },
}


def apply(home: clusters.Cluster, *items: dict[str, Any]) -> None:
    home.kubectl("apply", "--server-side", "-f", "-", stdin=yaml.safe_dump_all(items))


def install_crds(home: clusters.Cluster) -> None:
    folders = [program.path().with_name("crds") for program in (programs.ENVOY_GATEWAY, programs.ROUTER)]
    files = [path for folder in folders for path in folder.rglob("*.yaml")]
    files.append(build.module_folder("lwepp") / picked_chains.CRD)
    apply(home, *(item for path in files for item in yaml.load_all(path.read_text(), yaml.CSafeLoader) if item))
    home.kubectl("wait", "--for=condition=Established", "crd", "--all", "--timeout=100s")


def tls_secret(namespace: str, name: str, pair: pki.Pair, ca: Path) -> dict[str, Any]:
    files = {"tls.crt": pair.cert, "tls.key": pair.key, "ca.crt": ca}
    data = {key: base64.b64encode(path.read_bytes()).decode() for key, path in files.items()}
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/tls", "data": data}


def lead_to(home: clusters.Cluster, service: str, port_name: str, targets: Sequence[int]) -> None:
    """Give a Service one endpoint for each of some ports of this machine."""
    namespace, name = service.split("/")
    for number, port in enumerate(targets):
        labels = {"kubernetes.io/service-name": name}
        item = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": f"{name}-{number}", "namespace": namespace, "labels": labels},
            "addressType": "IPv4",
            "ports": [{"name": port_name, "port": port}],
            "endpoints": [{"addresses": [networks.NODE], "conditions": {"ready": True}}],
        }
        apply(home, item)


def _listens(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port), timeout=1):
        return True


def start_controller(home: clusters.Cluster, folder: Path) -> None:
    own = home.authority.issue("envoy-gateway", ("envoy-gateway",))
    (folder / "certs").mkdir(parents=True)
    for name, path in {"tls.crt": own.cert, "tls.key": own.key, "ca.crt": home.authority.ca}.items():
        (folder / "certs" / name).symlink_to(path)
    (folder / "config.yaml").write_text(yaml.safe_dump(CONFIG))
    home.kubectl("create", "namespace", SPACE)
    apply(home, tls_secret(SPACE, "envoy", home.authority.issue("envoy"), home.authority.ca))
    argv = [programs.ENVOY_GATEWAY.path(), "server", "--config-path=config.yaml"]
    variables = {"KUBECONFIG": str(home.kubeconfig), "ENVOY_GATEWAY_NAMESPACE": SPACE}
    home.parts.start(
        "envoy-gateway", argv, variables, cwd=folder, ready=lambda: _listens(XDS_PORT), deadline_s=patient(60)
    )


def start_proxy(home: clusters.Cluster, folder: Path) -> envoy.Envoy:
    """Start Envoy with the bootstrap of the controller's Deployment. Only the way to the controller differs."""
    listed = (
        json.loads(home.kubectl("-n", SPACE, "get", "deploy", "-o", "json"))["items"] for _ in process.until(120, 1)
    )
    [deployment] = next(filter(None, listed))
    words = deployment["spec"]["template"]["spec"]["containers"][0]["args"]
    options = dict(itertools.pairwise(words))
    config = yaml.safe_load(options["--config-yaml"].replace("$(ENVOY_SERVICE_ZONE)", ""))
    config["node"] = config.get("node", {}) | {"id": "envoy-0", "cluster": options["--service-cluster"]}
    [xds] = [each for each in config["static_resources"]["clusters"] if each["name"] == "xds_cluster"]
    xds["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"]["address"]["socket_address"]["address"] = (
        "127.0.0.1"
    )
    own = home.authority.issue("envoy")
    files = {"certificate_chain": {"filename": str(own.cert)}, "private_key": {"filename": str(own.key)}}
    xds["transport_socket"]["typed_config"]["common_tls_context"] = {
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": [files],
        "validation_context": {"trusted_ca": {"filename": str(home.authority.ca)}},
    }
    return envoy.start(home.parts, folder, config, deadline_s=patient(60))


def router_installation() -> list[str]:
    """Return the arguments of the command with which the guide installs the router's chart."""
    [command] = re.findall(r"(?m)^helm (install .*)", GUIDE.replace("\\\n", ""))
    return command.split()


def _install_router(home: clusters.Cluster, pool: str, config: Path) -> None:
    """Run the guide's command for a pool, with the chart from the router's source and with another configuration."""
    source = programs.ROUTER.download(config.parent / "source")
    command = re.sub(r"\bchat\b", pool, " ".join(router_installation())).replace("../llm-d-router", str(source))
    command = command.replace("deploy/gateway/examples/shared-model/router.yaml", str(config))
    releases.helm(home, *(str(ROOT / word) if word.startswith("deploy/") else word for word in command.split()))


class Router:
    """llm-d's router for the pool of a name in ``ml``, installed from its chart.

    The process has the arguments, the configuration and the service account of the chart's pod. Only its ports differ, and
    its metrics need no token.
    """

    def __init__(self, home: clusters.Cluster, pool: str, config: str) -> None:
        name, folder = f"{pool}-epp", home.folder / f"{pool}-router"
        folder.mkdir()
        (folder / "given.yaml").write_text(config)
        _install_router(home, pool, folder / "given.yaml")
        home.kubectl("-n", "ml", "scale", f"deployment/{name}", "--replicas=0")
        deployment, files = (
            json.loads(home.kubectl("-n", "ml", "get", kind, name, "-o", "json")) for kind in ("deploy", "configmap")
        )
        for file, text in files["data"].items():
            (folder / file).write_text(text)
        pod = deployment["spec"]["template"]["spec"]
        token = home.kubectl("-n", "ml", "create", "token", pod["serviceAccountName"], "--duration=24h").strip()
        variables = {"KUBECONFIG": str(kubeconfig.write(folder / "kubeconfig", home.server, home.authority.ca, token))}
        port, health, self.metrics_port = ports.free(3)
        argv = [
            programs.ROUTER.path(),
            *(word.replace("/config/", f"{folder}/") for word in pod["containers"][0]["args"]),
        ]
        argv += [f"--grpc-port={port}", f"--grpc-health-port={health}", f"--metrics-port={self.metrics_port}"]
        argv.append("--metrics-endpoint-auth=false")
        home.parts.start(name, argv, variables, ready=lambda: _listens(port), deadline_s=patient(60))
        lead_to(home, f"ml/{name}", "grpc-ext-proc", [port])

    def queued(self) -> int:
        """Return how many requests wait."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=patient(10)) as page:
            lines = page.read().decode().splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith("llm_d_epp_flow_control_queue_size{"))
