"""Finds claims that look like a share of a GPU and take a whole one."""

from scheduler.kube.cluster import world
from scheduler.kube.gangs import observed_gangs
from scheduler.model import claims, requests


def whole_gpus(known: world.World, workload: observed_gangs.ObservedGang) -> list[str]:
    """Return a sentence for each request of a pod with one whole GPU that asks for memory and not for milli."""
    asked = {role.name: role.request for role in (workload.gang.roles if workload.gang else ())}
    single = {name for name, each in asked.items() if each.kind is requests.RequestKind.WHOLE and each.gpus == 1}
    pods = {member.role: member.pod for member in workload.members if member.role in single}.values()
    own = (known.claim(pod.namespace, ref.claim) for pod in pods for ref in pod.claims)
    texts = set()
    for request in (request for claim in own if claim is not None for request in claim.spec.requests):
        capacity = {name.removeprefix(f"{claims.DRIVER}/"): amount for name, amount in request.capacity}
        if "memory" in capacity and claims.MILLI not in capacity:
            texts.add(
                f"request {request.name} asks for {capacity['memory']} of memory without {claims.MILLI}, and so for a whole "
                f'GPU that has as much; for a share of that size, add {claims.MILLI}: "1" to its capacity.requests'
            )
    return sorted(texts)
