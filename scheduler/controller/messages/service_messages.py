"""Explains rollouts that lack capacity, and pods that have exceeded a quota without Muster."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.controller.messages import refusal_messages, waits, wording
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.workloads import services


def _blocked(service: str, field: str, surges: bool, quota: bool) -> str:
    capacity = "raise the tenant's quota" if quota else "add or free capacity"
    setting = "set maxSurge: 0 and maxUnavailable: 1" if surges else "raise maxUnavailable"
    remedy = f"{setting} in {field}" if field else "scale it down until all its replicas are updated"
    return (
        f"the rollout of {service} is blocked, because its old replicas keep their GPUs until a new one is ready: "
        f"{remedy}, or {capacity}"
    )


wording.define(RolloutLacksCapacity=_blocked)


@waits.when()
def blocked_rollout(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if a replica's rollout cannot go on until the replica has started."""
    if gang.replica and gang.replica.service and not wait.refusal.is_capacity_free_soon:
        service = wait.cache.services[gang.replica.service]
        if service.spec and service.spec.rollout_field and service.is_rollout_blocked(wait.cache.plans.planned):
            yield _cause(service, wait.refusal)


def rollout_blocked(service: services.Service, refusal: reasons.Rejection) -> str:
    """Format the Event for a service whose updated replica waits because of `refusal`."""
    lacks = refusal_messages.message(replace(refusal, gang=wording.Named("a new replica"), causes=()))
    return wording.describe([_cause(service, refusal)], lacks)


def _cause(service: services.Service, refusal: reasons.Rejection) -> Cause:
    spec = service.spec
    assert spec is not None
    surges, quota = spec.surge > 0 and not spec.unavailable, refusal.reason is reasons.Reason.QUOTA
    return Cause.from_facts(
        "RolloutLacksCapacity", service=str(service.name), field=spec.rollout_field, surges=surges, quota=quota
    )


def beyond_quota(tenant: str, ledger: quotas.Ledger) -> str:
    """Format the warning for a pod that has started without Muster, and takes its tenant above its quota."""
    return (
        f"this pod started without Muster, and tenant {tenant} is now using {ledger.used[tenant] / quotas.WHOLE:g} "
        "GPUs, which is above its quota; the pod keeps running, and the tenant's other workloads have to wait: raise "
        "the quota, or delete some of the tenant's pods"
    )


def partial_start_ends(after_s: float) -> str:
    """Format the warning for a running pod of a gang that has bypassed the queue, and is below its minimum."""
    return (
        f"this pod started without Muster, and its gang has too few running pods to work; unless the others can start "
        f"within {after_s:.0f} seconds, Muster evicts the gang, which then waits in the queue as a whole"
    )


def eviction_is_due(tenant: str, is_running: bool, after_s: float) -> str:
    """Format the warning for a pod that has bypassed the queue, and that is about to be evicted for that."""
    if is_running:
        return (
            f"this pod started without Muster, and tenant {tenant} is using more GPUs than its limit allows; Muster "
            f"evicts it in {after_s:.0f} seconds, unless the limit is raised or other pods of the tenant end"
        )
    return (
        f"this pod bypassed Muster's queue, and would take GPUs for which tenant {tenant} has no quota; Muster deletes "
        f"it in {after_s:.0f} seconds: create it again, so that it waits in the queue"
    )
