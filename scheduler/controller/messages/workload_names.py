"""Names a gang after the object that its user created, such as a Job or a Deployment."""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from scheduler.controller.messages import wording
from scheduler.controller.messages.wording import Named
from scheduler.core.gang import effects
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, observed_gangs, services

Lookup = Callable[[str], observed_gangs.ObservedGang | None]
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
    if member := services.membership(pod):
        is_one = member == services.membership(workload.members[-1].pod)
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
    owner = member.service if (member := services.membership(pod)) else pod.owner
    return observed_gangs.called(owner.kind or "Pod", pod.namespace, owner.name or pod.name)


def of_key(key: str, lookup: Lookup, whole: bool = False, reader: observed_gangs.ObservedGang | None = None) -> str:
    """Return the name of the gang with this key, or the key if no gang has it.

    In a message for the users of the gang `reader`, another team's gang has only the name of its tenant.
    """
    workload = lookup(key)
    tenant = workload.gang.tenant if workload and workload.gang else ""
    if reader is not None and is_hidden(key, tenant, reader):
        return of_tenant(tenant, whole)
    return key if workload is None else of(workload, whole)


def is_hidden(key: str, tenant: str, reader: observed_gangs.ObservedGang) -> bool:
    """Return whether a gang is another team's: it shares neither the namespace nor the tenant of `reader`."""
    namespace, _, name = key.partition("/")
    return bool(name) and namespace != reader.identity.namespace and not (reader.gang and reader.gang.tenant == tenant)


def of_tenant(tenant: str, several: bool = False) -> Named:
    return Named(
        f"{'workloads' if several else 'a workload'} of {f'tenant {tenant}' if tenant else 'another namespace'}"
    )


def of_claimant(by: effects.Claimant | None, lookup: Lookup, victim: observed_gangs.ObservedGang) -> str:
    """Return for whom a gang is evicted, as far as its users may know, or ""."""
    if by is None or not by.gang:
        return f"tenant {by.tenant}" if by else ""
    return of_tenant(by.tenant) if is_hidden(by.gang, by.tenant, victim) else wording.gang(of_key(by.gang, lookup))


def in_cause(cause: Cause, lookup: Lookup, reader: observed_gangs.ObservedGang | None = None) -> Cause:
    """Replace the keys of gangs in the facts of a cause with their names."""
    facts = dict(cause.facts)
    for name, value in cause.facts:
        if name in ("gang", "preemptor"):
            facts[name] = of_key(value, lookup, reader=reader)
        elif name == "gangs":
            facts[name] = tuple(dict.fromkeys(of_key(key, lookup, whole=True, reader=reader) for key in value))
        elif name == "ends":
            facts[name] = tuple((of_key(key, lookup, reader=reader), at) for key, at in value)
    return replace(cause, facts=tuple(facts.items()))
