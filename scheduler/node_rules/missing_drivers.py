"""Nodes that have the storage drivers of a pod's volumes, where it matters that no pod comes before its driver.

A new node registers its drivers some time after it is Ready. kube-scheduler asks for them only if the CSIDriver says so. It
matters too where a driver limits its volumes: until the node has said its limit, it would get any number, and the pods above
the limit would hold their devices and never start.
"""

from collections.abc import Iterator

from scheduler.cluster import world
from scheduler.model import causes, node_admission
from scheduler.node_rules import node_volume_limits
from scheduler.objects import pods


def requirements(pod: pods.Pod, known: world.World) -> Iterator[node_admission.Requirement]:
    """Yield on which nodes the storage drivers of a pod are there."""
    for driver in sorted({driver for _, driver in node_volume_limits.drivers(pod, known)}):
        storage = known.store["csidrivers"].get(("", driver))
        why = f"the storage driver {driver} is not on the node"
        if storage is not None and storage.expected:
            able = sorted(name for (_, name), node in known.store["csinodes"].items() if driver in node.drivers)
            yield node_admission.only(able, why, causes.Source.VOLUMES)
        elif known.live.limited(driver) and (lacking := _lacking(driver, known)):
            yield node_admission.excluding(lacking, why, causes.Source.VOLUMES)


def _lacking(driver: str, known: world.World) -> tuple[str, ...]:
    """Return the nodes that have not registered a driver; sorted. Mostly they are few, or none."""
    if driver not in known.unregistered:
        able = {name for (_, name), node in known.store["csinodes"].items() if driver in node.drivers}
        others = (name for _, name in known.store["nodes"] if name not in able and not known.live.is_absent(name))
        known.unregistered[driver] = tuple(sorted(others))
    return known.unregistered[driver]
