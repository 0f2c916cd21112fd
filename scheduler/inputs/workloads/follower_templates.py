"""Predicts the requests of followers (pods created after their leader is placed) that have their own pod template."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import gang_builder, gang_specs, observed_gangs, roles

type Foresee = Callable[[pods.Pod], requests.PodRequest]
"""Computes the request of a future pod from its template, before its claims exist."""


def with_later_stages(
    gang: gangs.Gang, gang_spec: gang_specs.GangSpec, objects: gang_specs.Objects, foresee: Foresee | None
) -> gangs.Gang:
    """Return a gang with the predicted roles of the later stages that run together with it."""
    if foresee is None or not gang_spec.later:
        return gang
    later = (
        _as_admitted(role, _template(role, stage), gang.roles[0], _template(gang.roles[0], gang_spec))
        for stage in gang_spec.later
        for role in _needed(stage, objects, foresee)
    )
    return gangs.with_later_stage_roles(gang, later)


def _template(role: gangs.Role, stage: gang_specs.GangSpec) -> JsonObject:
    return next((part.template for part in stage.parts if part.role in (role.name, roles.origin(role.name))), {})


def _as_admitted(role: gangs.Role, template: JsonObject, first: gangs.Role, its_template: JsonObject) -> gangs.Role:
    """Correct a predicted role by what other admission webhooks have done to the existing pods of the role `first`."""
    own, real = role.request, first.request
    if gang_specs.asks_alike(template, its_template) and not real.alternatives:
        cpu_milli, memory_mib = max(own.cpu_milli, real.cpu_milli), max(own.memory_mib, real.memory_mib)
        return replace(role, request=replace(real, cpu_milli=cpu_milli, memory_mib=memory_mib, caps=()))
    written = gang_specs.pod_of(its_template).nodes.tolerations
    added = node_constraints.NodeConstraints(
        tolerations=tuple(each for each in real.nodes.tolerations if each not in written)
    )
    return replace(role, request=own.map_node_constraints(lambda nodes: node_selection.both(nodes, added)))


def _needed(stage: gang_specs.GangSpec, objects: gang_specs.Objects, foresee: Foresee) -> Iterator[gangs.Role]:
    """Yield the roles with devices that a stage needs to start, or none if they cannot be predicted."""

    def request_of(pod: pods.Pod) -> requests.PodRequest:
        # Rules between pods give another answer once the earlier stages run, so they apply when the pod exists.
        alone = replace(pod, affinity=(), spread=(), spreads_of_others=(), caps=(), wishes=(), prefers_apart=())
        return foresee(alone)

    try:
        every = (roles.expected(part, stage.identity, request_of) for part in stage.parts if part.slots and part.claims)
        own = [role for role in every if role.request and roles.has_devices(role.request)]
        own = [role for role in own if not roles.shares_devices(role.by_position[0])]
        gang = gang_builder.of(stage, roles.in_order(own, gang_specs.annotations(stage.item)), objects) if own else None
    except ValueError:
        return  # the error is reported when the pods are created
    if gang is not None:
        yield from gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles


def foreseen(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee | None) -> roles.Role:
    """Fill in the resource request of the pods that will be created once a leader role is bound, to reserve for them.

    If no capacity can be reserved for these pods, return the role without the reservation.
    """
    if role.part.followers is None or role.part.followed_by is None:
        return role
    followers = _followers(role, identity, foresee) if foresee is not None else None
    return replace(role, part=replace(role.part, followers=followers))


def _followers(role: roles.Role, identity: observed_gangs.Identity, foresee: Foresee) -> gangs.Followers | None:
    assert role.part.followers is not None and role.part.followed_by is not None
    try:
        later = roles.expected(role.part.followed_by, identity, foresee)
    except ValueError:
        return None  # the error is reported when the followers are created
    asks = later.request
    if asks is None or not roles.has_devices(asks) or asks.alternatives or roles.shares_devices(later.by_position[0]):
        return None
    return replace(role.part.followers, asks=replace(asks, nodes=node_constraints.EVERYWHERE, caps=()))
