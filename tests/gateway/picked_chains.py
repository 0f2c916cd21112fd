"""The chain with a real API server and a real endpoint picker: `lwepp` of the Gateway API Inference Extension, unmodified."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import yaml

from tests.gateway import chains
from tests.gateway.endpoints import objects
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.machine import ports, process

NAMESPACE, POOL = chains.POOL.split("/")
CRD = "config/crd/bases/inference.networking.k8s.io_inferencepools.yaml"


@contextlib.contextmanager
def running(folder: Path, cluster: clusters.Cluster | None = None, **named: Any) -> Iterator[chains.Chain]:
    """Run the chain until the end of the block, on a control plane of its own unless one is given."""
    with contextlib.ExitStack() as stack:
        site = cluster or stack.enter_context(clusters.Cluster().start())
        models = ports.one()
        stack.callback(_remove, site)
        parts = process.Group(folder / "picker")
        stack.callback(parts.close)
        port = start_picker(site, parts, models)
        setting = f"--kubeconfig={site.kubeconfig}"
        yield stack.enter_context(chains.running(folder, picker=port, models=models, settings=(setting,), **named))


def start_picker(site: clusters.Cluster, parts: process.Group, models: int) -> int:
    """Create the pool whose servers have a port, start its picker, and return the picker's port."""
    _apply(site, models)
    port, health, metrics = ports.free(3)
    options = {"pool-name": POOL, "pool-namespace": NAMESPACE, "kubeconfig": site.kubeconfig}
    options |= {"grpc-port": port, "grpc-health-port": health, "metrics-port": metrics, "secure-serving": "false"}
    argv = [build.binary("lwepp"), *(f"--{name}={value}" for name, value in options.items()), "--zap-log-level=error"]
    parts.start("lwepp", argv, ready=lambda: _is_serving(health), deadline_s=patient(30))
    return port


def _apply(site: clusters.Cluster, port: int) -> None:
    """Create the pool, and its pods as kubelet, scheduler and driver would leave them; the last pod is of tenant sales."""
    site.kubectl("apply", "--server-side", "-f", str(build.module_folder("lwepp") / CRD))
    site.kubectl(
        "wait", "--for=condition=Established", "crd/inferencepools.inference.networking.k8s.io", "--timeout=60s"
    )
    site.kubectl("create", "namespace", NAMESPACE, check=False)
    pool = objects.pool(ports=(port,))
    pool["spec"]["endpointPickerRef"] = {"name": "picker", "port": {"number": 9002}}
    items = [pool]
    statuses: list[tuple[str, dict[str, Any]]] = []
    for number, address in enumerate(chains.SERVERS):
        name, node = f"{POOL}-{number}", f"node-{number}"
        metadata = {"name": name, "namespace": NAMESPACE}
        labels = {"app": POOL} | ({"muster.dev/tenant": "sales"} if address == chains.SERVERS[-1] else {})
        exactly = {"deviceClassName": "gpu.muster.dev", "allocationMode": "ExactCount", "count": 1}
        claim = objects.claim(f"{name}-gpu", node, "gpu-0")["status"]
        items += [
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": metadata
                | {"labels": labels, "annotations": {"muster.dev/decision-id": f"placed-{number}"}},
                "spec": {
                    "schedulerName": "none",  # nothing evicts a pod without a node
                    "containers": [{"name": "server", "image": "model"}],
                    "resourceClaims": [{"name": "gpu", "resourceClaimName": f"{name}-gpu"}],
                },
            },
            {
                "apiVersion": "resource.k8s.io/v1",
                "kind": "ResourceClaim",
                "metadata": {"name": f"{name}-gpu", "namespace": NAMESPACE},
                "spec": {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}},
            },
            {
                "apiVersion": "resource.k8s.io/v1",
                "kind": "ResourceSlice",
                **objects.resource_slice(node, objects.gpu(0, node)),
            },
        ]
        ready = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
        statuses.append((f"pod/{name}", ready | {"conditions": [{"type": "Ready", "status": "True"}]}))
        for result in claim["allocation"]["devices"]["results"]:
            del result["tolerations"]
        statuses.append((f"resourceclaim/{name}-gpu", claim))
    site.kubectl("apply", "--server-side", "-f", "-", stdin=yaml.safe_dump_all(items))
    for name, status in statuses:
        patch = json.dumps({"status": status})
        site.kubectl("patch", name, "-n", NAMESPACE, "--subresource=status", "--type=merge", "-p", patch)


def _remove(site: clusters.Cluster) -> None:
    """Leave a cluster that others use as it was."""
    slices = [f"resourceslice/node-{number}-1" for number in range(len(chains.SERVERS))]
    for names in ([f"namespace/{NAMESPACE}"], slices, ["crd/inferencepools.inference.networking.k8s.io"]):
        site.kubectl("delete", *names, "--ignore-not-found", "--wait=false", check=False)


def _is_serving(port: int) -> bool:
    """Return whether the picker has read its pool."""
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        service = b"inference-extension"
        try:
            answer = check(b"\x0a" + bytes([len(service)]) + service, timeout=2)
        except grpc.RpcError:
            return False
    return bytes(answer) == b"\x08\x01"  # SERVING
