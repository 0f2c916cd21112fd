"""Explains why nodes are ineligible for a pod regardless of free capacity: their devices, labels or taints."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs, node_constraints, reasons, requests
from scheduler.core.model.causes import Cause, Source
from scheduler.core.snapshot import demands, fleet_caches, node_masks, topologies, trees

MAX_LISTED_NAMES = 3
"""How many nodes or domains a message lists. A cause carries one extra name to indicate that there are more."""


def no_eligible_node_rejection(
    fleet: topologies.Topology, pod: demands.CompiledRequest, level: str, pods_needed: int
) -> reasons.Rejection:
    """Return the rejection for a pod with no eligible node, blaming the first filter that eliminates them all.

    The filters are devices, labels, taints and transient exclusions, in that order.
    """
    suits = _nodes_with_matching_devices(fleet, pod)
    if not suits.any():
        return reasons.Rejection(
            "",
            reasons.Reason.NO_SUCH_DEVICE,
            level,
            missing=pods_needed * pod.gpus,
            resource=_describe_requested_devices(pod),
        )
    admitted, gpus = pod.admitted or node_masks.find_eligible_nodes(fleet, pod.request.nodes), bool(pod.gpus)
    chosen, nodes = suits & admitted.selected, pod.request.nodes.user_declared_constraints
    able = chosen & admitted.tolerated
    total, selected, tolerated = int(suits.sum()), int(chosen.sum()), int(able.sum())
    if not selected:
        reason, cause = (
            reasons.Reason.NO_SUCH_NODE,
            Cause.from_facts("NoneSelected", count=total, gpus=gpus, nodes=nodes),
        )
    elif not tolerated or admitted.open is None:
        reason, cause = (
            reasons.Reason.TAINTS,
            Cause.from_facts(
                "AllTainted", count=selected, gpus=gpus, taints=_count_untolerated_taints(fleet, pod, chosen)
            ),
        )
    else:
        reason, (domains, rules) = reasons.Reason.CLOSED, _excluded_domains_and_causes(fleet, pod, able)
        which, tainted = nodes if selected < total else None, tolerated < selected
        cause = Cause.from_facts(
            "AllExcluded", count=tolerated, gpus=gpus, nodes=which, tainted=tainted, domains=domains, causes=rules
        )
    return reasons.Rejection("", reason, level, missing=pods_needed, causes=(cause,))


def list_node_exclusion_causes(fleet: topologies.Topology, pod: demands.CompiledRequest) -> Iterator[Cause]:
    """Yield causes that describe which nodes the pod's selector, untolerated taints and other rules eliminate."""
    if pod.admitted is None:
        return
    suits = _nodes_with_matching_devices(fleet, pod)
    chosen = suits & pod.admitted.selected
    able, tainted = chosen & pod.admitted.tolerated, chosen & ~pod.admitted.tolerated
    if (count := int(chosen.sum())) < (total := int(suits.sum())):
        # The driver may not be running on these nodes yet.
        bare = np.flatnonzero(pod.admitted.selected & ~suits).tolist() if pod.gpus else []
        yield Cause.from_facts(
            "Selected", count=count, total=total, gpus=bool(bare), nodes=pod.request.nodes.user_declared_constraints
        )
        if bare:
            names = tuple(fleet.nodes[row].name for row in bare[: MAX_LISTED_NAMES + 1])
            yield Cause.from_facts("SelectedWithoutDevices", count=len(bare), names=names)
    if tainted.any():
        yield Cause.from_facts(
            "Tainted", count=int(tainted.sum()), taints=_count_untolerated_taints(fleet, pod, tainted)
        )
    if pod.admitted.open is not None and not pod.admitted.open[able].all():
        domains, rules = _excluded_domains_and_causes(fleet, pod, able)
        yield Cause.from_facts("Excluded", domains=domains, causes=rules)


def list_spread_rule_causes(
    tree: trees.CompiledTree, gang: gangs.Gang, pod: demands.CompiledRequest
) -> Iterable[Cause]:
    """Return a cause for each of the gang's hard spread rules at a level where the pod has excluded domains."""
    vertices = trees.vertex_index_by_name(tree)
    levels = {int(tree.level[vertices[name]]) for name in pod.request.nodes.closed if name in vertices}
    return dict.fromkeys(
        _cause_for_spread_rule(rule)
        for rule in gang.balances
        if not rule.soft and tree.level_index(rule.level) in levels
    )


def _excluded_domains_and_causes(
    fleet: topologies.Topology, pod: demands.CompiledRequest, otherwise_eligible: node_masks.Mask
) -> tuple[tuple[str, ...], tuple[Cause, ...]]:
    """Return the pod's excluded domains that contain otherwise eligible nodes, and a cause per transient requirement."""
    vertices, first, last = trees.vertex_index_by_name(fleet.tree), fleet.tree.first_node, fleet.tree.last_node
    there = ((name, vertices[name]) for name in pod.request.nodes.closed if name in vertices)
    passing = [each for each in pod.request.nodes.selector if each.passing]
    explained = {name for each in passing if each.field and each.operator == "NotIn" for name in each.values}
    names = (
        name
        for name, vertex in there
        if otherwise_eligible[first[vertex] : last[vertex]].any() and name not in explained
    )
    return tuple(names), tuple(_cause_for_node_requirement(fleet, each, otherwise_eligible) for each in passing)


def _cause_for_node_requirement(
    fleet: topologies.Topology, rule: node_constraints.Requirement, otherwise_eligible: node_masks.Mask
) -> Cause:
    """Return the cause for a requirement that excludes nodes, with the first few otherwise eligible ones it names."""
    if rule.source is Source.TOPOLOGY_SPREAD and not rule.field:
        return Cause.from_facts(
            "SpreadFull", rule.source, words=rule.passing, names=rule.values[: MAX_LISTED_NAMES + 1], label=rule.key
        )
    named = rule.values if rule.field and rule.operator == "NotIn" else ()
    nodes = [name for name in named if name in fleet.row and otherwise_eligible[fleet.row[name]]]
    return Cause.from_facts("NodeRule", rule.source, words=rule.passing, names=tuple(nodes[: MAX_LISTED_NAMES + 1]))


def _cause_for_spread_rule(rule: gangs.Balance) -> Cause:
    if rule.source is Source.LOCAL_DISKS:
        return Cause.from_facts("DisksTaken", rule.source, disks=rule.group)
    # A rule with both is the limit that pinning adds to a spread constraint, possibly at another level.
    if rule.skew and not rule.most:
        return Cause.from_facts("Spread", Source.TOPOLOGY_SPREAD, label=rule.level)
    return Cause.from_facts("PodsPerDomain", label=rule.level, most=rule.most)


def _nodes_with_matching_devices(fleet: topologies.Topology, pod: demands.CompiledRequest) -> node_masks.Mask:
    """Return a mask of the nodes with devices that match the pod, ignoring its node constraints."""
    return _eligible_node_mask_cached(fleet, replace(pod.request, nodes=node_constraints.EVERYWHERE))


@fleet_caches.cache_per_topology(64)
def _eligible_node_mask_cached(fleet: topologies.Topology, pod: requests.PodRequest) -> node_masks.Mask:
    """Return a mask of the nodes that are eligible for a request. It is shared, so callers must not change it."""
    return np.asarray(demands.compile_pod_request(fleet, pod).eligible > 0)


def _count_untolerated_taints(
    fleet: topologies.Topology, pod: demands.CompiledRequest, nodes: node_masks.Mask
) -> tuple[tuple[node_constraints.Taint, int], ...]:
    """Return the taints of some nodes that a pod does not tolerate, with their counts, the most frequent first."""
    wanted = pod.request.nodes
    barring = (
        taint for row in np.flatnonzero(nodes) for taint in fleet.nodes[row].taints if not wanted.tolerates([taint])
    )
    return tuple(sorted(Counter(barring).items(), key=lambda entry: (-entry[1], entry[0])))


def _describe_requested_devices(pod: demands.CompiledRequest) -> str:
    """Describe the requested devices for a message, such as "GPUs of A or B"."""
    kind = f"{pod.request.mig} partitions" if pod.kind is requests.RequestKind.MIG else "GPUs"
    return f"{kind} of {' or '.join(pod.request.gpu_models)}" if pod.request.gpu_models else kind
