"""Gangs, foreign pods and faults for a `towns.Town` whose nodes have a device plugin."""

from collections import Counter
from collections.abc import Callable

from tests.support import towns, truths
from tests.testbed.embedded import controllers

GPU = towns.GPU


def fleet(nodes: int) -> str:
    return f"hgx-h100={nodes}@device-plugin"


def gang(name: str, kind: str, size: int, gpus: int = 8, resource: str = GPU, **more) -> towns.Gang:
    return towns.Gang(name, kind, size, gpus, resource=resource, **more)


def used(town: towns.Town, resource: str = GPU) -> Counter[str]:
    """Count by node what bound pods hold, the terminating ones too."""
    held = Counter[str]()
    for pod in town.pods():
        if pod["spec"].get("nodeName") and pod["status"].get("phase") not in towns.DONE:
            held[pod["spec"]["nodeName"]] += controllers.accelerators(pod)[resource]
    return held


def all_gated(town: towns.Town, name: str, size: int) -> bool:
    return [truths.gated(pod) for pod in town.pods(name) if truths.alive(pod)] == [True] * size


def before_binding(town: towns.Town, number: int, fault: Callable[[towns.Item, str], object]) -> None:
    """Have something happen once, when kube-scheduler is about to bind the pod of a number; it gets pod and node."""
    bind, seen = town.server.controllers._bind, {}

    def late(pod: towns.Item) -> str:
        uid = pod["metadata"]["uid"]
        if uid not in seen:
            seen[uid] = len(seen)
            if seen[uid] == number:
                fault(pod, controllers.pinned(pod))
        return bind(pod)

    town.server.controllers._bind = late


def reject(town: towns.Town, number: int, reason: str, deleted: bool = False) -> None:
    """Have the kubelet reject the bound pod of a number, as it does when its devices are missing.

    Some controllers have it `deleted` at once.
    """
    kubelet, seen = town._kubelet, {}

    def admit(pod: towns.Item) -> None:
        meta = pod["metadata"]
        is_new = pod["spec"].get("nodeName") and pod["status"].get("phase") == "Pending"
        if is_new and seen.setdefault(meta["uid"], len(seen)) == number:
            town.patch("pods", meta["name"], {"status": {"phase": "Failed", "reason": reason}}, "status")
            if deleted:
                town.delete("pods", meta["name"], 0)
        else:
            kubelet(pod)

    town._kubelet = admit
