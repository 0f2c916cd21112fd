"""Gangs, foreign pods and faults for a `mock_clusters.MockCluster` whose nodes have a device plugin."""

from collections import Counter
from collections.abc import Callable

from tests.support import invariants, mock_clusters
from tests.testbed.embedded import controllers

GPU = mock_clusters.GPU


def fleet(nodes: int) -> str:
    return f"hgx-h100={nodes}@device-plugin"


def gang(name: str, kind: str, size: int, gpus: int = 8, resource: str = GPU, **more) -> mock_clusters.Gang:
    return mock_clusters.Gang(name, kind, size, gpus, resource=resource, **more)


def used(cluster: mock_clusters.MockCluster, resource: str = GPU) -> Counter[str]:
    """Count by node what bound pods hold, the terminating ones too."""
    held = Counter[str]()
    for pod in cluster.pods():
        if pod["spec"].get("nodeName") and pod["status"].get("phase") not in mock_clusters.DONE:
            held[pod["spec"]["nodeName"]] += controllers.accelerators(pod)[resource]
    return held


def all_gated(cluster: mock_clusters.MockCluster, name: str, size: int) -> bool:
    return [invariants.gated(pod) for pod in cluster.pods(name) if invariants.alive(pod)] == [True] * size


def before_binding(
    cluster: mock_clusters.MockCluster, number: int, fault: Callable[[mock_clusters.Item, str], object]
) -> None:
    """Have something happen once, when kube-scheduler is about to bind the pod of a number; it gets pod and node."""
    bind, seen = cluster.server.controllers._bind, {}

    def late(pod: mock_clusters.Item) -> str:
        uid = pod["metadata"]["uid"]
        if uid not in seen:
            seen[uid] = len(seen)
            if seen[uid] == number:
                fault(pod, controllers.pinned(pod))
        return bind(pod)

    cluster.server.controllers._bind = late


def reject(cluster: mock_clusters.MockCluster, number: int, reason: str, deleted: bool = False) -> None:
    """Have the kubelet reject the bound pod of a number, as it does when its devices are missing.

    Some controllers have it `deleted` at once.
    """
    kubelet, seen = cluster._kubelet, {}

    def admit(pod: mock_clusters.Item) -> None:
        meta = pod["metadata"]
        is_new = pod["spec"].get("nodeName") and pod["status"].get("phase") == "Pending"
        if is_new and seen.setdefault(meta["uid"], len(seen)) == number:
            cluster.patch("pods", meta["name"], {"status": {"phase": "Failed", "reason": reason}}, "status")
            if deleted:
                cluster.delete("pods", meta["name"], 0)
        else:
            kubelet(pod)

    cluster._kubelet = admit
