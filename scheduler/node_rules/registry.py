"""The node rules in their order, and how they are run for pods and templates."""

import functools
from collections.abc import Mapping
from dataclasses import replace

from scheduler.cluster import world
from scheduler.model import names, node_admission, requests
from scheduler.node_rules import (
    assigned_domains,
    device_ownership,
    dynamic_resources,
    framework,
    inter_pod_affinity,
    job_rules,
    label_rules,
    local_disks,
    member_affinity,
    node_declared_features,
    node_name,
    node_volume_limits,
    pod_topology_spread,
    served_pools,
    shared_devices,
    shared_volumes,
    storage_capacity,
    volume_binding,
)
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, outlines

RULES: tuple[framework.NodeRule, ...] = (
    volume_binding.VolumeBinding(),
    shared_volumes.SharedVolumes(),
    storage_capacity.StorageCapacity(),
    dynamic_resources.DynamicResources(),
    device_ownership.DeviceOwnership(),
    node_declared_features.NodeDeclaredFeatures(),
    inter_pod_affinity.InterPodAffinity(),
    label_rules.LabelRules(),
    pod_topology_spread.PodTopologySpread(),
    assigned_domains.AssignedDomains(),  # the caps and balances of a gang name node labels before it, and levels after it
    pod_topology_spread.SpreadCounts(),
    member_affinity.MemberAffinity(),
    job_rules.JobRules(),
    local_disks.LocalDisks(),
    node_volume_limits.NodeVolumeLimits(),
    shared_devices.SharedDevices(),
    served_pools.ServedPools(),
    node_name.NodeName(),  # last: it drops what the others ask of nodes
)


@functools.cache
def _with(hook: str, rules: tuple[framework.NodeRule, ...]) -> tuple[framework.NodeRule, ...]:
    """Return the rules that override a hook."""
    return tuple(rule for rule in rules if getattr(type(rule), hook) is not getattr(framework.NodeRule, hook))


def pre_enqueue(pod: pods.Pod, known: world.World) -> None:
    """Raise NotYet while a rule holds a pod back."""
    for rule in _with("pre_enqueue", RULES):
        rule.pre_enqueue(pod, known)


def filter_nodes(pod: pods.Pod, context: framework.Context) -> pods.Pod:
    """Return a pod or template with all that it asks of its node beside devices; raise NotYet while no node can have it."""
    known, nodes = context.known, pod.nodes
    for rule in _with("applies_to", RULES) if not (pod.node or names.PLANNED_RANK in pod.annotations) else ():
        if rule.applies_to(pod, known):
            if rule.wake_ups is not None:
                known.subscribe(pod, rule.wake_ups)  # first: the rule may raise
            nodes = rule.amend(pod, nodes, known)
            if more := tuple(rule.filter(pod, context)):
                nodes = framework.requiring(nodes, more)
                _need_labels(pod, more, known)
    return with_resources(pod if nodes is pod.nodes else replace(pod, nodes=nodes), known)


def _need_labels(pod: pods.Pod, required: tuple[node_admission.Requirement, ...], known: world.World) -> None:
    """Hold a pod for one turn if a rule names a node label that the fleet lacks: it has only those that were asked for."""
    gang = known.gang_of(pod) if known.pod_of(pod.uid) else None  # whoever asks about a template asks for its labels
    if gang is not None and known.look_for(node_admission.Admission(required)):
        known.gangs.mark(gang.key)
        known.wake.set()
        raise outlines.NotYet("the labels of the nodes")


def with_resources(pod: pods.Pod, known: world.World) -> pods.Pod:
    """Return a pod whose resources have what the rules count for it."""
    more = [resource for rule in _with("resources", RULES) for resource in rule.resources(pod, known)]
    return replace(pod, resources=tuple(sorted((*pod.resources, *more)))) if more else pod


def admit(pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
    """Return the request with which a pod is submitted; raise NotYet while it can't be."""
    for rule in _with("admit", RULES):
        request = rule.admit(pod, request, context)
    return request


def constrain(seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
    """Return a gang with the constraints between its pods, or with its problem."""
    for rule in _with("constrain", RULES):
        seen = rule.constrain(seen, context)
    return seen


def constrain_templates(
    seen: observed_gangs.ObservedGang, templates: Mapping[str, pods.Pod], context: framework.Context
) -> observed_gangs.ObservedGang:
    """Return the same of a gang that has only a template for each role."""
    assert seen.gang is not None
    templates = member_affinity.with_shared_labels(templates)
    alike = {role: member_affinity.stand_in(pod, templates.values()) for role, pod in templates.items()}
    members = tuple(
        observed_gangs.Member(rank, role.name, index, pods.like(alike[role.name], f"{role.name}/{index}"))
        for rank, role, index in seen.gang.ranks()
        if role.name in alike
    )
    coming = constrain(replace(seen, members=members), replace(context, templates=alike))
    gang = coming.gang
    if gang is not None and gang.roles_apart != seen.gang.roles_apart:  # those of the owner are in no template
        gang = replace(gang, roles_apart=tuple(sorted({*seen.gang.roles_apart, *gang.roles_apart})))
    return replace(coming, gang=gang, members=seen.members)
