"""ResourceQuotas that keep missing pods or claims of a gang from being made: those of pods that wait use them up too."""

from collections import Counter
from collections.abc import Iterable, Mapping
from fractions import Fraction

from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.objects import claims, device_classes, pods
from scheduler.kube.views import gang_views
from scheduler.model import quantities
from scheduler.model.claims import MAX_RESULTS


def in_the_way(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> str:
    """Say which quota keeps the missing pods or claims of a gang from being made; "" for none."""
    space = workload.identity.namespace
    quotas = (item for (own, _), item in view.known.store["resourcequotas"].items() if own == space)
    if workload.missing and workload.members:
        return full(quotas, workload.members[0].pod)
    return full_for_claims(quotas, view.unmade_claims(workload), view.classes())


def full(quotas: Iterable[JsonObject], pod: pods.Pod) -> str:
    """Say which quota of a namespace has no room for another pod like one that exists; "" where all have."""
    return _full(quotas, _asked(pod), "pod")


def full_for_claims(
    quotas: Iterable[JsonObject], specs: Iterable[claims.Spec], classes: Mapping[str, device_classes.DeviceClass]
) -> str:
    """Say which quota has no room for one of some claims that are still to be made; "" where all have."""
    listed = list(quotas)
    return next(filter(None, (_full(listed, _claimed(spec, classes), "claim") for spec in specs)), "")


def _full(quotas: Iterable[JsonObject], asked: Mapping[str, Fraction], what: str) -> str:
    """Say which quota has no room for something; quotas for some pods only, by scope, are left out."""
    for quota in sorted(quotas, key=lambda item: str(item["metadata"]["name"])):
        spec, status = quota.get("spec") or {}, quota.get("status") or {}
        if spec.get("scopes") or spec.get("scopeSelector"):
            continue
        used = status.get("used") or {}
        for resource, most in sorted((status.get("hard") or {}).items()):
            more, now = asked.get(resource), used.get(resource, "0")
            if more and quantities.parse(now) + more > quantities.parse(most):
                name = quota["metadata"]["name"]
                return f"ResourceQuota {name} has no room for another {what} ({resource}: {now} of {most} used)"
    return ""


def _asked(pod: pods.Pod) -> Mapping[str, Fraction]:
    """Return what a pod takes of a quota, by the names that quotas have for it."""
    cpu, memory = Fraction(pod.cpu_milli, 1000), Fraction(pod.memory_mib << 20)
    extended = {f"requests.{name}": Fraction(count) for name, count in pod.extended}
    named = {"requests.cpu": cpu, "cpu": cpu, "requests.memory": memory, "memory": memory}
    return named | extended | {"pods": Fraction(1), "count/pods": Fraction(1)}


def _claimed(spec: claims.Spec, classes: Mapping[str, device_classes.DeviceClass]) -> Mapping[str, Fraction]:
    """Return what a claim takes of a quota: of a prioritised list the most that each class may give."""
    devices: Counter[str] = Counter()
    for request in spec.requests:
        most: Counter[str] = Counter()
        for exact in request.alternatives or (request,):
            most |= Counter({exact.device_class: MAX_RESULTS if exact.mode == "All" else exact.count})
        devices += most
    named = {"count/resourceclaims.resource.k8s.io": Fraction(1)}
    for name, count in devices.items():
        extended = classes[name].extended if name in classes else ""
        resources = (f"{device_classes.IMPLICIT}{name}", *filter(None, (extended,)))
        named |= {f"requests.{resource}": Fraction(count) for resource in resources}
        named[f"{name}.deviceclass.resource.k8s.io/devices"] = Fraction(count)
    return named
