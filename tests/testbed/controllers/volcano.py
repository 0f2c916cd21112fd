"""Volcano's scheduler, without its controllers and webhooks: whoever submits a gang creates its PodGroup."""

import urllib.request
from collections.abc import Iterable, Mapping

import yaml

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient
from tests.testbed import build
from tests.testbed.controllers import controller, manifests
from tests.testbed.machine import ports, process

NAME = "volcano"
VERSION, TOPOLOGY = "scheduling.volcano.sh/v1beta1", "topology.volcano.sh/v1alpha1"
GROUP_NAME = "scheduling.k8s.io/group-name"
API_GROUPS = ("scheduling", "topology", "nodeinfo", "shard")
"""The scheduler watches the custom resources of these groups below volcano.sh."""

QUEUE = {"apiVersion": VERSION, "kind": "Queue", "metadata": {"name": "default"}, "spec": {"weight": 1}}
TIERS = (
    ("priority", "gang", "conformance"),
    ("overcommit", "drf", "predicates", "proportion", "nodeorder", "binpack", "network-topology-aware"),
)
"""The plugins that its chart turns on, and the one that reads HyperNodes."""

READY_S = patient(20)


async def install(api: client.Client, label: str, racks: Iterable[str]) -> None:
    """Apply the CRDs, the default queue, and a HyperNode of tier 1 for each of the values of a node label."""
    bases = build.volcano_program().with_name("module") / "config" / "crd" / "volcano" / "bases"
    files = [path for group in API_GROUPS for path in sorted(bases.glob(f"{group}.*.yaml"))]
    await manifests.apply(api, [yaml.load(path.read_text(), Loader=yaml.CSafeLoader) for path in files])
    hyper_nodes = [_hyper_node(label, rack) for rack in racks]
    await manifests.served(api, hyper_nodes[0])
    queues = await manifests.served(api, QUEUE)
    await manifests.apply(api, [QUEUE, *hyper_nodes])
    # The queue controller would write this, and no gang starts without it.
    await api.patch(f"{queues}/default/status", {"status": {"state": "Open"}})


def start(home: controller.Cluster, qps: int) -> process.Process:
    """Start the scheduler as the cluster's administrator, and wait until it answers."""
    folder = home.folder / NAME
    folder.mkdir(exist_ok=True)
    tiers = [{"plugins": [{"name": name} for name in tier]} for tier in TIERS]
    config = folder / "scheduler.conf"
    config.write_text(yaml.safe_dump({"actions": "enqueue, allocate, backfill", "tiers": tiers}))
    health, metrics = (f"127.0.0.1:{port}" for port in ports.free(2))
    argv = [str(build.volcano_program()), f"--kubeconfig={home.kubeconfig}", f"--scheduler-conf={config}"]
    argv += ["--leader-elect=false", "--cache-dumper=false", f"--kube-api-qps={qps}", f"--kube-api-burst={qps}"]
    argv += ["--enable-healthz=true", f"--healthz-address={health}", f"--listen-address={metrics}"]
    environment = {"DEBUG_SOCKET_DIR": str(folder)}
    return home.parts.start(NAME, argv, environment, lambda: _healthy(health), READY_S)


def pod_group(name: str, pods: int, resources: Mapping[str, str]) -> JsonDict:
    """Return the PodGroup of a gang that must be in one HyperNode of tier 1; `resources` are those of all its pods."""
    topology = {"mode": "hard", "highestTierAllowed": 1}
    spec = {"minMember": pods, "minResources": dict(resources), "queue": "default", "networkTopology": topology}
    return {"apiVersion": VERSION, "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}


def _hyper_node(label: str, rack: str) -> JsonDict:
    members = [{"type": "Node", "selector": {"labelMatch": {"matchLabels": {label: rack}}}}]
    return {
        "apiVersion": TOPOLOGY,
        "kind": "HyperNode",
        "metadata": {"name": rack},
        "spec": {"tier": 1, "members": members},
    }


def _healthy(address: str) -> bool:
    with urllib.request.urlopen(f"http://{address}/healthz", timeout=2.0) as answer:
        return bool(answer.status == 200)
