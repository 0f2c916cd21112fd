"""Says why a name belongs to no gang: the workload has no pods that Muster schedules, or does not exist."""

from collections.abc import Iterable

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.messages import workload_names
from scheduler.core.model import names, reasons
from scheduler.inputs.cluster import caches
from scheduler.inputs.workloads import observed_gangs, operators, services

NAMED = 8
"""The maximum number of other workloads that are listed."""

ENDS = ("Complete", "Completed", "Succeeded", "Failed")


def why(
    cache: caches.ClusterCache, namespace: str, kind: str, name: str, here: Iterable[observed_gangs.ObservedGang]
) -> str:
    """Return the error for a name that none of the gangs `here`, which are those of the namespace, has."""
    others = sorted({str(workload_names.of(each, whole=True)) for each in here})
    missing = f"{kind} {namespace}/{name}: no such gang"
    if not others and not cache.managed(namespace):
        return (
            f"{missing}; Muster does not manage this namespace: check -n, or label the namespace with "
            f"{names.MANAGED}=true"
        )
    for known, operator in operators.registry().workloads.items():
        item = cache.store[operator.watches[0].store].get((namespace, name))
        if item is not None and kind.lower() in ("gang", known.lower()):
            return _of_existing(
                observed_gangs.called(known, namespace, name), f"{known.lower()} {name} -n {namespace}", item
            )
    for store, known in services.SERVICE_KINDS_BY_STORE.items():
        if (namespace, name) in cache.store[store] and kind.lower() in ("gang", known.lower()):
            return _of_existing(
                observed_gangs.called(known, namespace, name), f"{known.lower()} {name} -n {namespace}", {}
            )
    return f"{missing}; check the name and -n. Workloads in this namespace: {reasons.summarize_names(others, NAMED) or 'none'}"


def _of_existing(called: str, arguments: str, item: JsonObject) -> str:
    status = item.get("status") or {}
    if any(each.get("type") in ENDS and each.get("status") == "True" for each in status.get("conditions") or ()):
        return f"{called} has ended, and Muster has no record of it; see kubectl describe {arguments}"
    if status.get("active"):
        return (
            f"{called} is not in Muster's queue, since Muster schedules none of its pods; check that they request GPUs"
        )
    return (
        f"{called} exists, but is not in the queue, because it has no pods that Muster schedules; check that they "
        f"request GPUs; if the API server refuses them, the Events in kubectl describe {arguments} say why"
    )
