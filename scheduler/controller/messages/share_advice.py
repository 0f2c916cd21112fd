"""Find claims that consume more than they appear to request."""

from collections.abc import Iterator, Mapping

from scheduler.controller.messages import waits, wording
from scheduler.core.model import claims, gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import caches, shared_claims
from scheduler.inputs.workloads import observed_gangs

wording.define(ShareRoundedUp="a share of {memory} is rounded up to whole thousandths of its GPU")


def whole_gpus(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a warning for each claim request that gets a whole GPU because it specifies memory but no milli share."""
    texts = {
        f"request {name} asks for {capacity['memory']} of memory without {claims.MILLI}, so it gets a whole GPU with "
        f'that much memory; for a share of that size, add {claims.MILLI}: "1" to its capacity.requests, or set '
        "the chart's driver.sharesByMemory"
        for name, capacity in _by_memory(cache, workload, requests.RequestKind.WHOLE)
        if claims.MILLI not in capacity
    }
    return sorted(texts)


@waits.when({reasons.Reason.GPUS})
def rounded_up(wait: waits.Wait, _: gangs.Gang) -> list[Cause]:
    """Return a cause if the gang requests a GPU share by memory, which is rounded up to thousandths of a GPU."""
    shares = _by_memory(wait.cache, wait.workload, requests.RequestKind.SHARE)
    return [Cause.from_facts("ShareRoundedUp", memory=capacity["memory"]) for _, capacity in shares][:1]


def shared_claim(wait: waits.Wait) -> tuple[Cause, ...]:
    """Return a cause if pods that share a claim are placed as one, so that the rejection shows their summed requests."""
    if wait.refusal.permanent or wait.refusal.reason in (reasons.Reason.CPU, reasons.Reason.MEMORY):
        return wording.advice(shared_claims.advice([member.pod for member in wait.workload.members], wait.cache))
    return ()


def _by_memory(
    cache: caches.ClusterCache, workload: observed_gangs.ObservedGang, kind: requests.RequestKind
) -> Iterator[tuple[str, Mapping[str, object]]]:
    """Yield (name, capacities) of each claim request that specifies memory, for roles with a single GPU of `kind`."""
    asked = {role.name: role.request for role in (workload.gang.roles if workload.gang else ())}
    single = {name for name, each in asked.items() if each.kind is kind and each.gpus == 1}
    pods = {member.role: member.pod for member in workload.members if member.role in single}.values()
    own = (cache.claim(pod.namespace, ref.claim) for pod in pods for ref in pod.claims)
    for request in (request for claim in own if claim is not None for request in claim.spec.requests):
        capacity = {name.removeprefix(f"{claims.DRIVER}/"): amount for name, amount in request.capacity}
        if "memory" in capacity:
            yield request.name, capacity
