"""Finds the priorities for which kube-scheduler preempts GPU pods, and Muster does only with preemption on."""

from collections import Counter
from collections.abc import Sequence

from scheduler.core.model import reasons
from scheduler.inputs.cluster import ownership
from scheduler.kubectl.assess import report_types
from scheduler.programs.service.offline import clusters, jobs

NAMED = 6

REMEDY = "set the chart value scheduler.settings.preempt=execute, which is the default"


def find(cluster: clusters.Cluster) -> list[report_types.Priority]:
    """Return the preempting priorities above that of the lowest GPU pod: those in use first, then the highest.

    A class that no GPU pod has now counts too, because urgent jobs are rare and a listing seldom shows one.
    """
    store = cluster.cache.store
    pods = [
        pod
        for pod in store["pods"].values()
        if not pod.is_finished_or_abandoned
        and jobs.asks_for_devices(pod)
        and pod.scheduler not in ownership.OTHER_SCHEDULERS
    ]
    defined = {name: item for (_, name), item in store["priorityclasses"].items()}
    defaults = [item["value"] for item in defined.values() if item["globalDefault"]]
    used = Counter(pod.priority for pod in pods if pod.preempts)
    classes: dict[int, list[str]] = {value: [] for value in used}
    if not defaults:
        classes[0] = []  # the priority of pods without a class, which preempt placeholder pods
    for name, item in sorted(defined.items()):
        if item["preemptionPolicy"] != "Never" and (used[item["value"]] or not name.startswith("system-")):
            classes.setdefault(item["value"], []).append(name)
    lowest = min((pod.priority for pod in pods), default=min(defaults, default=0))
    found = (report_types.Priority(value, names, used[value]) for value, names in classes.items() if value > lowest)
    return sorted(found, key=lambda each: (not each.pods, -each.value))


def text(lost: Sequence[report_types.Priority]) -> str:
    """Return the clause that names the priorities."""
    named = reasons.abbreviate_names([_name(each) for each in lost], NAMED)
    return (
        "these priorities only affect the order of the queue, and do not preempt GPU pods in managed namespaces: "
        f"{named}"
    )


def _name(priority: report_types.Priority) -> str:
    if priority.classes:
        return f"{' and '.join(priority.classes)} ({priority.value})"
    return str(priority.value) if priority.value else "the default (0)"
