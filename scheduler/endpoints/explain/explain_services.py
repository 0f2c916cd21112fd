"""The replicas that a service wants and has."""

from scheduler.endpoints.explain import answer_types, explain_gangs
from scheduler.inputs.workloads import services


class Service(answer_types.Value, frozen=True):
    """A service's replicas, across its revisions and whoever placed them. Each counts once, however many pods it has.

    `wanted` is null if Muster does not know the object. `placed` replicas have devices, and `ready` ones are among them.
    `reserved` ones are being replaced, and Muster keeps their devices. `waiting` ones have pods but no devices.
    """

    by: answer_types.Replica
    namespace: str
    kind: str
    name: str
    wanted: int | None
    placed: int
    ready: int
    reserved: int
    waiting: int


def service(explainer: explain_gangs.Explain, namespace: str, kind: str, name: str) -> Service:
    """Count the replicas of a service. One that has no pods, or does not exist, has none."""
    loop = explainer.loop
    own, planned = loop.cache.services[services.build_service_name(namespace, kind, name)], loop.cache.plans.planned
    placed = {each.name for each in own.placed_replicas(planned)}
    last_pods = [gang.last_pod for key, gang in loop.tracked.items() if key in loop.machine.placed_gangs]
    last_pods += (pod for members in loop.core.services.bypassing.values() for pod in members.values())
    memberships = (services.service_membership_of_pod(pod) for pod in last_pods if pod and pod.namespace == namespace)
    reserved = {each.replica for each in memberships if each and each.service == own.name} - placed
    return Service(
        by=explainer.by(),
        namespace=namespace,
        kind=kind,
        name=name,
        wanted=own.spec.wanted if own.spec else None,
        placed=len(placed),
        ready=sum(each.is_ready for each in own.replicas),
        reserved=min(len(reserved), own.count_replicas_needing_devices(planned)),
        waiting=len(own.replicas) - len(placed),
    )
