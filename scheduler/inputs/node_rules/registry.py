"""The ordered list of node rules, and the functions that run their hooks on pods and templates."""

import functools
from collections.abc import Mapping
from dataclasses import replace

from scheduler.core.model import names, node_constraints, requests
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import (
    assigned_domains,
    device_ownership,
    dynamic_resources,
    framework,
    imex,
    inter_pod_affinity,
    job_rules,
    label_domains,
    label_rules,
    local_disks,
    member_affinity,
    mig_mode,
    missing_labels,
    node_declared_features,
    node_name,
    node_volume_limits,
    pod_topology_spread,
    served_pools,
    shared_devices,
    shared_volumes,
    storage_capacity,
    topology_manager,
    volume_binding,
)
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs

RULES: tuple[framework.NodeRule, ...] = (
    volume_binding.VolumeBinding(),
    shared_volumes.SharedVolumes(),
    storage_capacity.StorageCapacity(),
    dynamic_resources.DynamicResources(),
    device_ownership.DeviceOwnership(),
    node_declared_features.NodeDeclaredFeatures(),
    inter_pod_affinity.InterPodAffinity(),
    label_domains.LabelDomains(),
    label_rules.LabelRules(),
    pod_topology_spread.PodTopologySpread(),
    # A gang's caps and balances refer to node labels before this rule, and to levels after it.
    assigned_domains.AssignedDomains(),
    pod_topology_spread.SpreadCounts(),
    member_affinity.MemberAffinity(),
    job_rules.JobRules(),
    local_disks.LocalDisks(),
    node_volume_limits.NodeVolumeLimits(),
    shared_devices.SharedDevices(),
    mig_mode.MigMode(),
    imex.Imex(),
    topology_manager.TopologyManager(),
    served_pools.ServedPools(),
    missing_labels.MissingLabels(),  # It reads the labels that the rules above require.
    node_name.NodeName(),  # Must be last, because it discards the other rules' node constraints.
)


@functools.cache
def _rules_overriding_hook(hook: str, rules: tuple[framework.NodeRule, ...]) -> tuple[framework.NodeRule, ...]:
    """Return the rules that override a hook."""
    return tuple(rule for rule in rules if getattr(type(rule), hook) is not getattr(framework.NodeRule, hook))


def run_pre_enqueue_hooks(pod: pods.Pod, cache: caches.ClusterCache) -> None:
    """Run every rule's `pre_enqueue` hook, which raises `NotYet` if the pod must wait."""
    for rule in _rules_overriding_hook("pre_enqueue", RULES):
        rule.pre_enqueue(pod, cache)


def apply_node_rules_and_subscribe(pod: pods.Pod, context: framework.Context) -> pods.Pod:
    """Return a pod or template with all rules' node constraints and resources added.

    It also subscribes the pod to the changes that can alter those rules' results. Raise `NotYet` if it must wait.
    """
    cache, nodes = context.cache, pod.nodes
    for rule in (
        _rules_overriding_hook("applies_to", RULES) if not (pod.node or names.PLANNED_RANK in pod.annotations) else ()
    ):
        if rule.applies_to(pod, cache):
            if rule.wake_ups is not None:
                cache.subscribe(pod, rule.wake_ups)  # Subscribe first, because the rule may raise.
            nodes = rule.amend(pod, nodes, cache)
            if more := tuple(rule.filter(pod, context)):
                nodes = framework.requiring(nodes, more)
                _requeue_and_raise_if_label_untracked(pod, more, cache)
    return with_extra_node_resources(pod if nodes is pod.nodes else replace(pod, nodes=nodes), cache)


def _requeue_and_raise_if_label_untracked(
    pod: pods.Pod, requirements: tuple[node_constraints.Requirement, ...], cache: caches.ClusterCache
) -> None:
    """Raise `NotYet` and requeue the gang if a requirement uses a node label that is not tracked yet.

    The `Fleet` stores only requested labels, and loads this one in the next iteration of the control loop.
    """
    gang = cache.gang_of(pod) if cache.pod_of(pod.uid) else None  # For a template, the caller requests the labels.
    if gang is not None and cache.look_for(node_constraints.NodeConstraints(requirements)):
        cache.gangs.mark(gang.key)
        cache.pending.wake.set()
        raise gang_specs.NotYet("the labels of the nodes")


def with_extra_node_resources(pod: pods.Pod, cache: caches.ClusterCache) -> pods.Pod:
    """Return the pod with the extra node resources that rules charge to it, such as volume attachments."""
    more = [resource for rule in _rules_overriding_hook("resources", RULES) for resource in rule.resources(pod, cache)]
    return replace(pod, resources=tuple(sorted((*pod.resources, *more)))) if more else pod


def apply_rules_to_request(
    pod: pods.Pod, request: requests.PodRequest, context: framework.Context
) -> requests.PodRequest:
    """Let every node rule adjust a pod's request just before its gang is queued. Raise `NotYet` if the pod must wait."""
    for rule in _rules_overriding_hook("admit", RULES):
        request = rule.admit(pod, request, context)
    return request


def with_inter_pod_constraints(
    observed_gang: observed_gangs.ObservedGang, context: framework.Context
) -> observed_gangs.ObservedGang:
    """Let every node rule add constraints between a gang's pods, or set `problem` if the gang cannot be placed."""
    for rule in _rules_overriding_hook("constrain", RULES):
        observed_gang = rule.constrain(observed_gang, context)
    return observed_gang


def with_constraints_from_templates(
    observed_gang: observed_gangs.ObservedGang, templates: Mapping[str, pods.Pod], context: framework.Context
) -> observed_gangs.ObservedGang:
    """Add the node rules' inter-pod constraints to a gang without pods yet, using pods generated from its role templates."""
    assert observed_gang.gang is not None
    for rule in _rules_overriding_hook("prepare_templates", RULES):
        templates = rule.prepare_templates(templates)
    members = tuple(
        observed_gangs.Member(rank, role.name, index, pods.like(templates[role.name], f"{role.name}/{index}"))
        for rank, role, index in observed_gang.gang.pods_in_rank_order()
        if role.name in templates
    )
    coming = with_inter_pod_constraints(replace(observed_gang, members=members), replace(context, templates=templates))
    gang = coming.gang
    # Keep the rules from the workload's owner, which no template has.
    if gang is not None and gang.roles_apart != observed_gang.gang.roles_apart:
        gang = replace(gang, roles_apart=tuple(sorted({*observed_gang.gang.roles_apart, *gang.roles_apart})))
    return replace(coming, gang=gang, members=observed_gang.members)
