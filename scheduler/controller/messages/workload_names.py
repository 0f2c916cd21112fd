"""Names a gang after the object that its user created, such as a Job or a Deployment."""

from collections.abc import Callable
from typing import NamedTuple

from scheduler.controller.messages.wording import Named
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs, services

type Lookup = Callable[[str], observed_gangs.ObservedGang | None]
"""Returns the gang that has a key, if there is one."""


class Parent(NamedTuple):
    """A workload that consists of several gangs. `part` is the word for one of them, or "" if this gang has several."""

    kind: str
    name: str
    part: str


def parent(workload: observed_gangs.ObservedGang) -> Parent | None:
    """Return the service of a replica, or the controller of a standalone pod."""
    if not workload.members:
        return None
    pod = workload.members[0].pod
    if member := services.service_membership_of_pod(pod):
        is_one = member == services.service_membership_of_pod(workload.members[-1].pod)
        return Parent(member.service.kind, member.service.name, "replica" if is_one else "")
    is_owned = workload.identity.kind == identities.STANDALONE and pod.owner.kind not in ("", "Pod")
    return Parent(pod.owner.kind, pod.owner.name, "pod") if is_owned else None


def of(workload: observed_gangs.ObservedGang, whole: bool = False) -> Named:
    """Return the name of a gang for messages. With `whole`, a replica or a pod stands for its parent."""
    identity = workload.identity
    if above := parent(workload):
        called = observed_gangs.called(above.kind, identity.namespace, above.name)
        return Named(called if whole or not above.part else f"a {above.part} of {called}")
    has_object = identity.owner and identity.kind != identities.ANNOTATED
    return Named(identity.where if has_object else f"gang {identity.key}")


def of_pod(pod: pods.Pod) -> str:
    """Return the name of a pod's service or controller, or else its own."""
    owner = member.service if (member := services.service_membership_of_pod(pod)) else pod.owner
    return observed_gangs.called(owner.kind or "Pod", pod.namespace, owner.name or pod.name)
