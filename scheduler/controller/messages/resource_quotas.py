"""Messages about ResourceQuotas that block the creation of pods or claims, or fail to count their devices."""

from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.capacity import used_quotas
from scheduler.controller.messages import step_messages, wording
from scheduler.core.model import reasons
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import device_classes
from scheduler.inputs.workloads import observed_gangs

wording.define(
    ResourceQuotaFull="ResourceQuota {quota} does not allow another {what} ({resource}: {used} of {hard} used)",
    ResourceQuotaTooSmall=lambda quota, size, resource, hard: (
        f"ResourceQuota {quota} is too small for the gang's {reasons.format_count(size, 'pod')}, even without others "
        f"({resource}: {hard}); raise it, or request less"
    ),
    ResourceQuotaUsedAlone=lambda causes: (
        f"{wording.describe(causes)}, and only the gang's own pods use it; raise it, or request less"
    ),
    ResourceQuotaBypassed=lambda resource, device_class, scoped: (
        f"requests.{resource} does not limit pods whose {resource} Muster converts to claims; limit "
        f"{device_class}{device_classes.DEVICES} in "
        + ("a ResourceQuota without scopes" if scoped else "this ResourceQuota too")
    ),
)


def used_up(full: used_quotas.Shortage) -> str:
    """Describe the exhausted ResourceQuota, or return "" if there is none."""
    return step_messages.text(full.cause)


def too_small(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> str:
    """Describe a ResourceQuota that is too small for the gang even when otherwise unused, or return "" if unsure."""
    return step_messages.text(used_quotas.lasting_shortage(view, workload))


def advice(
    view: gang_views.GangView, workload: observed_gangs.ObservedGang, full: used_quotas.Shortage, others: str = ""
) -> str:
    """Describe an exhausted ResourceQuota with a remedy. `others` names waiting gangs whose pods also consume it."""
    if small := too_small(view, workload):
        return small
    every = view.cache.indexed.in_namespace(workload.identity.namespace) if full.resource == "count/pods" else ()
    finished = ", and pods that have finished count too" if any(pod.finished for pod in every) else ""
    if others:
        remedy = "raise it, or delete one of these gangs for a while"
        return f"{used_up(full)}, also by pods of {others}, which can't start either{finished}: {remedy}"
    remedy = (
        "delete the finished pods, raise the quota, or limit pods instead of count/pods"
        if finished
        else "raise it, or wait until other pods finish"
    )
    return f"{used_up(full)}{finished}; {remedy}"


def passed_by(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> Iterator[tuple[JsonObject, str]]:
    """Yield (ResourceQuota, advice) for each quota that is meant to limit the gang's devices but does not count them."""
    return ((quota, step_messages.text(cause)) for quota, cause in used_quotas.bypassed(cache, workload))
