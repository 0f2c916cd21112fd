"""Karpenter with its kwok provider, which offers instance types of eight GPUs at the same price in three zones."""

import asyncio
import json
import shutil
import urllib.request
from collections.abc import Sequence
from pathlib import Path

import yaml

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient
from tests.testbed import versions
from tests.testbed.controllers import controller, copied_modules, manifests
from tests.testbed.machine import ports, process

NAME, VERSION = "karpenter", "karpenter.sh/v1"
ZONE, ZONES = "topology.kubernetes.io/zone", ("zone-a", "zone-b", "zone-c")
POOL = "karpenter.sh/nodepool"
NODE_CLASS = {"group": "karpenter.kwok.sh", "kind": "KWOKNodeClass", "name": "default"}
H100, A100 = "p5.48xlarge", "p4de.24xlarge"
PRICES = {H100: 98.0, A100: 41.0}
READY_S = patient(30)
CRDS = "pkg/apis/crds"


def _gather_crds(source: Path) -> None:
    shutil.copytree(source / "kwok/apis/crds", source / CRDS, dirs_exist_ok=True)


MODULE = copied_modules.Module(
    NAME, "sigs.k8s.io/karpenter", (NAME,), CRDS, _gather_crds, versions.HARNESS / NAME / "main.go"
)


def start(home: controller.Cluster) -> process.Process:
    """Install the CRDs, start Karpenter as the cluster's administrator, and wait until it is ready. kwok must run."""
    asyncio.run(_install(home))
    types, health = home.folder / "instance-types.json", ports.one()
    types.write_text(json.dumps(list(map(_instance_type, PRICES))))
    argv = [str(MODULE.folder() / NAME), "--disable-leader-election", "--disable-cluster-state-observability"]
    argv += [f"--instance-types-file-path={types}", f"--health-probe-port={health}"]
    return home.parts.start(NAME, argv, {"KUBECONFIG": str(home.kubeconfig)}, lambda: _is_ready(health), READY_S)


def node_pool(name: str, types: Sequence[str] = (H100,), idle: str = "0s") -> JsonDict:
    """Return a NodePool that may consolidate all its nodes at once, after they have been `idle`."""
    requirements = [_among(ZONE, *ZONES), _among("node.kubernetes.io/instance-type", *types)]
    template = {"spec": {"nodeClassRef": NODE_CLASS, "requirements": requirements}}
    spec = {"template": template, "disruption": {"consolidateAfter": idle, "budgets": [{"nodes": "100%"}]}}
    return {"apiVersion": VERSION, "kind": "NodePool", "metadata": {"name": name}, "spec": spec}


async def _install(home: controller.Cluster) -> None:
    files = sorted((MODULE.folder() / CRDS).glob("*.yaml"))
    kind = {"apiVersion": f"{NODE_CLASS['group']}/v1alpha1", "kind": NODE_CLASS["kind"]}
    node_class = {**kind, "metadata": {"name": NODE_CLASS["name"]}, "spec": {}}
    async with await client.Client.connect(home.kubeconfig) as api:
        await manifests.apply(api, [yaml.load(path.read_text(), Loader=yaml.CSafeLoader) for path in files])
        for item in (node_class, node_pool("any")):
            await manifests.served(api, item)
        await manifests.apply(api, [node_class])


def _instance_type(name: str) -> JsonDict:
    on_demand = _among("karpenter.sh/capacity-type", "on-demand")
    return {
        "name": name,
        "architecture": "amd64",
        "operatingSystems": ["linux"],
        "resources": {"cpu": "192", "memory": "2048Gi", "ephemeral-storage": "1000Gi", "nvidia.com/gpu": "8"},
        "offerings": [
            {"Price": PRICES[name], "Available": True, "Requirements": [on_demand, _among(ZONE, zone)]}
            for zone in ZONES
        ],
    }


def _among(key: str, *values: str) -> JsonDict:
    return {"key": key, "operator": "In", "values": list(values)}


def _is_ready(port: int) -> bool:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=2.0) as answer:
        return bool(answer.status == 200)
