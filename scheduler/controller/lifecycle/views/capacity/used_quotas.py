"""Finds ResourceQuotas that block the creation of a gang's pods or claims, and quotas that its claims bypass.

Pending pods and their claims consume quota too.
"""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.lifecycle.views import gang_views, running_parts
from scheduler.core.model import gangs, names, quantities
from scheduler.core.model.causes import Cause
from scheduler.core.model.claims import MAX_RESULTS
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.objects import claims, device_classes, extended_claims, pods
from scheduler.inputs.workloads import observed_gangs, operators, recognition, well_known

COUNTS = ("pods", "count/pods")
MEMORY = ("memory", "requests.memory")


@dataclass(frozen=True, slots=True)
class Shortage:
    """An exhausted ResourceQuota resource, and a cause with the figures. Both are empty if no quota is exhausted."""

    resource: str = ""
    cause: Cause | None = None


def shortage(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Shortage:
    """Return the ResourceQuota shortage, if any, that blocks the creation of the gang's missing pods or claims."""
    quotas = _of_namespace(view.cache, workload)
    if workload.missing and workload.members:
        return for_pod(quotas, workload.members[0].pod)
    return for_claims(quotas, view.unmade_claims(workload), view.cache.device_classes())


def allowed_part(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, compiled: fleet.Compiled, queued: bool
) -> observed_gangs.ObservedGang | None:
    """Return the part of an elastic gang that may start while a ResourceQuota blocks its other pods or claims, or None.

    An already `queued` part stays valid after quota is freed, because controllers may take minutes to retry.
    """
    if workload.complete or workload.problem or any(member.pod.place for member in workload.members):
        return None
    if not (queued or shortage(view, workload).cause):
        return None
    seen = view.able(workload.identity, compiled) if any(view.unmade_claims(workload)) else workload
    if seen is None or seen.gang is None or any(recognition.foreign_gate(each.pod) for each in workload.members):
        return None
    gang, seen = seen.gang, replace(seen, is_part=True)
    if seen.complete:
        return seen
    if not seen.missing or seen.within or seen.share or seen.unbindable or seen.role_is_short:
        return None
    there = {member.rank for member in seen.members if not member.pod.deleting}
    if seen.surplus and len(there) == len(seen.members) and max(there) < seen.present:
        first_pods = replace(
            seen, gang=gangs.truncate_to_first_pods(gang, seen.present), missing=0, waiting_for="", hold_cause=None
        )
        return first_pods if seen.present >= gang.min_pods_to_start else None
    first = itertools.takewhile(
        lambda place: place[0] in there, gang.pods_in_rank_order()
    )  # only the last may be left out
    ends = (rank + 1 for rank, role, index in first if not (role.segment and (index + 1) % role.segment.size))
    count = max(ends, default=0)
    return running_parts.some(seen, seen.members[:count]) if count >= gang.min_pods_to_start else None


def counts_in(view: gang_views.GangView, workload: observed_gangs.ObservedGang, resource: str) -> bool:
    """Return whether the gang's pods, or the claims generated for them, consume the ResourceQuota resource `resource`."""
    living = [member.pod for member in workload.members if not member.pod.is_finished_or_abandoned]
    made = (view.cache.claim(pod.namespace, ref.claim) for pod in living for ref in pod.claims if ref.template)
    claimed = (_claimed(claim.spec, view.cache.device_classes()) for claim in made if claim is not None)
    return any(taken.get(resource) for taken in (*map(_asked, living), *claimed))


def lasting_shortage(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Cause | None:
    """Return a cause if a ResourceQuota is provably too small for the gang, even with no other workloads."""
    living = [member.pod for member in workload.members if not member.pod.is_finished_or_abandoned]
    if not living:
        return None
    taken = [_taken_at_least(view, pod) for pod in living]
    for name, resource, most, _ in _limits(_of_namespace(view.cache, workload)):
        each = [amounts.get(resource, Fraction(0)) for amounts in taken]
        # Missing pods may have another template with smaller requests.
        alike = resource in COUNTS or operators.of(workload.identity).has_uniform_pods
        needed = sum(each, Fraction(0))
        if alike:
            needed += (workload.surplus + workload.missing) * min(each)
        if needed > quantities.parse(most):
            size = len(living) + workload.surplus + workload.missing
            return Cause.from_facts("ResourceQuotaTooSmall", quota=name, size=size, resource=resource, hard=most)
    own = _used_up_alone(_of_namespace(view.cache, workload), living) if workload.missing else None
    return own and Cause.from_facts("ResourceQuotaUsedAlone", causes=(own,))


def bypassed(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> Iterator[tuple[JsonObject, Cause]]:
    """Yield each ResourceQuota that is meant to limit the gang's devices but does not count them, with a cause.

    A quota on an extended resource misses pods whose request the webhook has replaced with a claim.
    """
    templates = {ref.template for member in workload.members for ref in member.pod.claims}
    used = {match["device_class"] for match in map(names.CLAIM_TEMPLATE.fullmatch, templates) if match}
    if not used:
        return
    quotas = _of_namespace(cache, workload)
    limited = {resource for quota in quotas if _is_for_all(quota) for resource in _hard(quota)}
    implicit = {f"{device_classes.IMPLICIT}{name}": name for name in sorted(used)}
    for resource, target in {**cache.options.claimed, **implicit}.items():
        name = extended_claims.class_of(target)
        own: device_classes.DeviceClass | None = cache.store["classes"].get(("", name))
        if own is None or name not in used or limited.intersection(device_classes.quota_resources(name, own.extended)):
            continue
        for quota in (quota for quota in quotas if f"requests.{resource}" in _hard(quota)):
            scoped = not _is_for_all(quota)
            yield quota, Cause.from_facts("ResourceQuotaBypassed", resource=resource, device_class=name, scoped=scoped)


def _hard(quota: JsonObject) -> JsonObject:
    return (quota.get("spec") or {}).get("hard") or {}


def _is_for_all(quota: JsonObject) -> bool:
    """Return whether a ResourceQuota has no scopes. Only unscoped quotas count claims."""
    spec = quota.get("spec") or {}
    return not (spec.get("scopes") or spec.get("scopeSelector"))


def _used_up_alone(quotas: Iterable[JsonObject], living: Sequence[pods.Pod]) -> Cause | None:
    """Return a cause if the gang's own pods alone have exhausted a ResourceQuota, so that no further pod fits."""
    staying = [_asked(pod) for pod in living if not pod.deleting]
    for name, resource, most, now in _limits(quotas):
        each, used = [amounts.get(resource, Fraction(0)) for amounts in staying], quantities.parse(now)
        least = min(each, default=Fraction(0))
        if least and sum(each) >= used > quantities.parse(most) - least:
            return _no_capacity(name, "pod", resource, now, most)
    return None


def for_pod(quotas: Iterable[JsonObject], pod: pods.Pod) -> Shortage:
    """Return the ResourceQuota shortage, if any, that would block the creation of another pod like `pod`."""
    return _first_shortage(quotas, [_asked(pod)], "pod")


def for_claims(
    quotas: Iterable[JsonObject], specs: Iterable[claims.Spec], classes: Mapping[str, device_classes.DeviceClass]
) -> Shortage:
    """Return the ResourceQuota shortage, if any, that would block the creation of a claim with one of `specs`."""
    return _first_shortage(quotas, (_claimed(spec, classes) for spec in specs), "claim")


def _first_shortage(quotas: Iterable[JsonObject], wanted: Iterable[Mapping[str, Fraction]], what: str) -> Shortage:
    limits = list(_limits(quotas))
    for asked in wanted:
        for name, resource, most, now in limits:
            more = asked.get(resource)
            if more and quantities.parse(now) + more > quantities.parse(most):
                return Shortage(resource, _no_capacity(name, what, resource, now, most))
    return Shortage()


def _no_capacity(name: str, what: str, resource: str, now: str, most: str) -> Cause:
    return Cause.from_facts("ResourceQuotaFull", quota=name, what=what, resource=resource, used=now, hard=most)


def _of_namespace(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[JsonObject]:
    space = workload.identity.namespace
    return [item for (own, _), item in cache.store["resourcequotas"].items() if own == space]


def _limits(quotas: Iterable[JsonObject]) -> Iterator[tuple[str, str, str, str]]:
    """Yield (quota name, resource, hard limit, usage) for each resource of the unscoped quotas."""
    for quota in sorted(quotas, key=lambda item: str(item["metadata"]["name"])):
        if not _is_for_all(quota):
            continue
        status = quota.get("status") or {}
        used = status.get("used") or {}
        for resource, most in sorted((status.get("hard") or {}).items()):
            yield quota["metadata"]["name"], resource, most, used.get(resource, "0")


def _taken_at_least(view: gang_views.GangView, pod: pods.Pod) -> Mapping[str, Fraction]:
    """Return a lower bound on the ResourceQuota usage of a pod and the claims generated from its templates."""
    taken = dict(_asked(pod))
    for resource in MEMORY:  # a pod's memory is rounded up to MiB
        taken[resource] = max(Fraction(0), taken[resource] - (1 << 20))
    templates = view.cache.store["templates"]
    for ref in _unshared(view, pod):
        made = view.cache.claim(pod.namespace, ref.claim) if ref.template else None
        spec = made.spec if made else templates.get((pod.namespace, ref.template))
        for resource, amount in (_claimed(spec, view.cache.device_classes()) if spec else {}).items():
            taken[resource] = taken.get(resource, Fraction(0)) + amount
    return taken


def _unshared(view: gang_views.GangView, pod: pods.Pod) -> list[pods.ClaimRef]:
    """Return the pod's claims except those that its PodGroup lists too, which all pods of the group share."""
    group = view.objects.get(well_known.POD_GROUP, pod.namespace, pod.group) if pod.group else {}
    if group is None:
        return []
    listed = (group.get("spec") or {}).get("resourceClaims") or ()
    shared = {(entry.get("name"), entry.get("resourceClaimTemplateName")) for entry in listed}
    return [ref for ref in pod.claims if (ref.name, ref.template) not in shared]


def _asked(pod: pods.Pod) -> Mapping[str, Fraction]:
    """Return a pod's ResourceQuota usage by resource name."""
    cpu, memory = Fraction(pod.cpu_milli, 1000), Fraction(pod.memory_mib << 20)
    extended = {f"requests.{name}": Fraction(count) for name, count in pod.extended}
    named = {"requests.cpu": cpu, "cpu": cpu, "requests.memory": memory, "memory": memory}
    return named | extended | {"pods": Fraction(1), "count/pods": Fraction(1)}


def _claimed(spec: claims.Spec, classes: Mapping[str, device_classes.DeviceClass]) -> Mapping[str, Fraction]:
    """Return a claim's ResourceQuota usage. A prioritised list counts with its largest alternative for each class."""
    devices: Counter[str] = Counter()
    for request in spec.requests:
        most: Counter[str] = Counter()
        for exact in request.alternatives or (request,):
            most |= Counter({exact.device_class: MAX_RESULTS if exact.mode == "All" else exact.count})
        devices += most
    named = {"count/resourceclaims.resource.k8s.io": Fraction(1)}
    for name, count in devices.items():
        extended = classes[name].extended if name in classes else ""
        named |= dict.fromkeys(device_classes.quota_resources(name, extended), Fraction(count))
    return named
