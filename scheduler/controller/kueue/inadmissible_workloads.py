"""Explains Workloads that Kueue can never admit because it counts extended resources that Muster converts to claims.

Kueue runs no admission check for a Workload without quota, and its own message does not suggest the fix. Kueue's
configuration is not visible in the API, so that message is the only evidence.
"""

import re
from collections.abc import Callable

from scheduler.controller.writer import kubernetes_events
from scheduler.core.model import names
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import extended_claims, kueue, pods

MANUAL = 'see "GPUs that are only in ResourceSlices" in docs/reference/kueue.md'

_EXCLUDING = re.compile(r'resource "([^"]+)": \d+')
_UNMAPPED = re.compile(r"DeviceClass (\S+) is not mapped")
_UNCOVERED = re.compile(r"resource (\S+/\S+) unavailable in ClusterQueue")

type Record = Callable[[kubernetes_events.Subject, kubernetes_events.Reason, str], None]


def obstacle(workload: kueue.Workload, cache: caches.ClusterCache) -> str:
    """Return a message, with a remedy, if Kueue's configuration prevents it from ever admitting a Workload, else ""."""
    assigned = any(podset.assignment for podset in workload.podsets)
    if workload.admitted or not (workload.refusal or assigned):
        return ""
    defaults, templates = cache.pod_defaults(workload.namespace), [podset.template for podset in workload.podsets]
    asked = {resource for template in templates for resource, count in template.extended if count}
    for resource in sorted(asked if assigned else asked.intersection(_EXCLUDING.findall(workload.refusal))):
        if defaults.claim_class(resource, ""):
            return (
                f"Kueue's topology-aware scheduling uses only nodes with {resource} in their allocatable, but the "
                "pods will have claims instead. Use a ResourceFlavor without a topologyName, and Muster's topology "
                "annotations. Alternatively, turn off TopologyAwareScheduling together with the other feature gates "
                f"that kubectl muster doctor lists; {MANUAL}"
            )
    unmapped, uncovered = _UNMAPPED.findall(workload.refusal), set(_UNCOVERED.findall(workload.refusal)) - asked
    for resource, target in sorted(cache.options.claimed.items()):
        device_class = extended_claims.class_of(target)
        if any(device_class in _claimed_classes(template) for template in templates):
            cause = f"Muster's webhook has turned {resource} into claims of DeviceClass {device_class}"
            mapping = f"{{name: {resource}, deviceClassNames: [{device_class}]}}"
            remedy = f"Add {mapping} to resources.deviceClassMappings of Kueue's configuration; {MANUAL}"
            if device_class in unmapped:
                return f"{cause}, which Kueue does not count. {remedy}"
            if uncovered and resource not in uncovered:
                return (
                    f"{cause}, which Kueue counts as {min(uncovered)}, and the ClusterQueue has no such quota. {remedy}"
                )
    return ""


def _claimed_classes(template: pods.Pod) -> list[str]:
    matches = (names.CLAIM_TEMPLATE.fullmatch(ref.template) for ref in template.claims)
    return [match["device_class"] for match in matches if match]


def report(cache: caches.ClusterCache, record: Record) -> None:
    """Install a listener that records an Event on each inadmissible Workload and its job whenever the explanation changes."""
    reported: dict[informer_store.Key, tuple[str, str]] = {}

    def changed(change: informer_store.Change) -> None:
        if change.kind != kueue.WORKLOADS:
            return
        workload: kueue.Workload | None = change.after
        if workload is None or workload.admitted:
            reported.pop(change.key, None)
        elif (note := obstacle(workload, cache)) and reported.get(change.key) != (workload.uid, note):
            reported[change.key] = workload.uid, note
            version = cache.store.served.get(kueue.WORKLOADS, "").removeprefix("/apis/").rpartition("/")[0]
            itself = pods.Owner(version, "Workload", workload.name, workload.uid)
            for about in (itself, workload.owner) if workload.owner.uid else (itself,):
                subject = kubernetes_events.Subject.owner(workload.namespace, about)
                record(subject, kubernetes_events.Reason.WORKLOAD_INADMISSIBLE, note)

    for change in cache.present(kueue.WORKLOADS):
        changed(change)
    cache.listen(changed)
