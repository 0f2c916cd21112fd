"""Nodes that a test adds and removes in place of an autoscaler, and the pods that request them."""

from scheduler.core.model import levels
from scheduler.inputs.objects import pods
from tests.scenarios.device_plugin.plugin_clusters import GPU
from tests.support import live
from tests.support.cluster_nodes import ZONE


def add_nodes(cluster, *nodes, gpus=8, labels=None):
    """Add nodes. The first letter of a name is the zone."""
    for name in nodes:
        own = {ZONE: name[0], levels.HOSTNAME: name} | (labels or {})
        cluster.create("nodes", {"metadata": {"name": name, "labels": own}, "spec": {}})
        amounts = {"cpu": "192", "memory": "2048Gi", "pods": "110"} | ({GPU: str(gpus)} if gpus else {})
        status = {"allocatable": amounts, "capacity": amounts, "conditions": [{"type": "Ready", "status": "True"}]}
        cluster.patch("nodes", name, {"status": status}, "status")


def remove_nodes(cluster, *nodes):
    for name in nodes:
        cluster.ready(name, False)
        cluster.delete("nodes", name)


def submit(cluster, name, size, gpus=8, spec=None, annotations=None, **notes):
    for index in range(size):
        pod = live.on_plugin(live.pod(f"{name}-{index}", name, size, **notes), gpus)
        pod["metadata"]["labels"] = {"gang": name}
        pod["metadata"]["annotations"] |= annotations or {}
        pod["spec"] |= spec or {}
        cluster.create("pods", pod)


def requests(cluster, name):
    """Return the hints of each pod that requests a node, as text."""
    pending = (pod for pod in map(pods.read, cluster.pods(name)) if pod.unbound)
    return sorted(" or ".join(", ".join(map(str, term)) for term in pod.hints) for pod in pending)
