"""Explain waits caused by a topology spread: an unusable or full domain caps the pods in all other domains."""

import itertools
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping

import numpy as np
from numpy.typing import NDArray

from scheduler.controller.messages import waits, wording
from scheduler.core.gang import decision_machine
from scheduler.core.gang.constraints import domain_counts
from scheduler.core.model import gangs, levels, node_constraints, reasons, requests, topology_spread
from scheduler.core.model.causes import Cause, Source
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import caches

NAMED = 3
"""The maximum number of domains listed in a message."""

LOOKED_AT = 16
"""The maximum number of nodes in full domains that are examined for reasons."""

STARTING = (
    "node.kubernetes.io/not-ready",
    "node.cloudprovider.kubernetes.io/uninitialized",
    "karpenter.sh/unregistered",
    "startup-taint.cluster-autoscaler.kubernetes.io/",
)
"""Prefixes of node startup taints. Ignoring such nodes in a spread would permanently skew volume placement."""


def _unusable(domains: Iterable[tuple[str, node_constraints.Taint | None]], starting: bool) -> str:
    each = (
        f"{name} (has {f'taint {node_constraints.format_taint(taint)}' if taint else 'no GPUs'})"
        for name, taint in domains
    )
    remedy = "exclude these nodes with a nodeSelector and nodeAffinityPolicy: Honor, or nodeTaintsPolicy: Honor"
    remedy = "wait until these nodes are ready" if starting else remedy
    return f"its topology spread also counts {', '.join(each)}, where its pods can't run: {remedy}"


wording.define(
    UnusableDomains=_unusable,
    FullDomains=lambda domains, obstacles: (
        f"its topology spread also counts {', '.join(domains)}, where none of its pods fits now"
        + (f" ({'; '.join(obstacles)})" if obstacles else "")
    ),
    FullLabelValues=lambda label, values: (
        f"none of its pods fits now where {label} is {reasons.abbreviate_names(values, NAMED)}"
    ),
    TooFewDomains=lambda wanted, count, level, skew: (
        f"its topology spread has minDomains {wanted}, and it may use {reasons.format_count(count, level)}, so each may "
        f"have only {skew} of the matching pods"
    ),
    PinnedSpread=(
        "its pods are pinned to their nodes, so with minDomains kube-scheduler allows only {most} of the matching "
        "pods per node: remove minDomains, or set nodeAffinityPolicy: Ignore if its pods may use all domains"
    ),
)


@waits.when()
def counted(wait: waits.Wait, gang: gangs.Gang) -> Iterable[Cause]:
    """Report the topology spread constraint, if any, that blocks a waiting gang or the pending pods of a running gang."""
    waiting = {member.role for member in wait.workload.members if not member.pod.place} if wait.planned else ()
    return filter(None, [emptiest(wait.cache, wait.machine, gang, wait.refusal, waiting)])


@waits.when({reasons.Reason.SPREAD})
def of_rejection(wait: waits.Wait, gang: gangs.Gang) -> Iterable[Cause]:
    """Report the topology spread constraint, if any, because of which a gang can never be scheduled."""
    return filter(None, [emptiest(wait.cache, wait.machine, gang, wait.refusal, ())])


def emptiest(
    cache: caches.ClusterCache,
    machine: decision_machine.MachineView,
    gang: gangs.Gang,
    refusal: reasons.Rejection,
    waiting: Container[str],
) -> Cause | None:
    """Explain why a topology spread blocks a gang: too few domains, or the emptiest domains are unusable or full.

    For a partly running gang, `waiting` holds the roles of its pending pods. Returns None if no spread is the cause.
    """
    fleet, limit = machine.snapshot.topology, pinned(machine, gang)
    few = _too_few(cache, machine, gang) if limit or refusal.reason is reasons.Reason.SPREAD else None
    if few or limit:
        return few or limit
    if roles := tuple(gangs.Role(role.name, role.count, role.request) for role in gang.roles if role.name in waiting):
        gang = gangs.Gang(gang.name, roles, balances=gang.balances, label_rules=gang.label_rules)
    for rule in gang.balances:
        if rule.soft or not rule.skew or fleet.tree.level_index(rule.level) is None:
            continue
        above = fleet.tree.ancestor[fleet.tree.levels.index(rule.level)]
        own = Counter(int(above[fleet.row[node]]) for node in _own_nodes(cache, machine, gang, rule))
        counts = (
            domain_counts.count_matching_pods_by_domain(gang, rule, machine.placed_gangs, fleet)
            .with_added_pods(own)
            .pods
        )
        skewed = topology_spread.SpreadCounter(counts, rule.skew)  # the emptiest domains don't set the other limits
        if refusal.reason is not reasons.Reason.SPREAD and not node_masks.is_gang_allowed_in_any_domain(
            fleet, gang, skewed.full_domains()
        ):
            continue
        least = skewed.pods_in_emptiest_domain
        empty = (vertex for vertex, pods in counts.items() if pods == least)
        barred = ((vertex, _barriers(cache, machine, gang, above == vertex)) for vertex in empty)
        unusable = tuple(itertools.islice(((fleet.tree.names[vertex], why[0]) for vertex, why in barred if why), NAMED))
        if unusable:
            starting = all(taint and taint[0].startswith(STARTING) for _, taint in unusable)
            return Cause.from_facts("UnusableDomains", Source.TOPOLOGY_SPREAD, domains=unusable, starting=starting)
        if refusal.reason is reasons.Reason.SPREAD and (full := _full(machine, gang, counts, least)):
            names = tuple(fleet.tree.names[vertex] for vertex in full)
            rows = np.flatnonzero(np.isin(above, full))[:LOOKED_AT].tolist()
            whys = tuple(dict.fromkeys(why for row in rows for why in _obstacles(machine, gang, row)))
            return Cause.from_facts("FullDomains", Source.TOPOLOGY_SPREAD, domains=names, obstacles=whys[:NAMED])
    return _of_label(machine, gang, refusal)


def _too_few(cache: caches.ClusterCache, machine: decision_machine.MachineView, gang: gangs.Gang) -> Cause | None:
    """Return a cause if one of the gang's topology spreads has fewer domains than its `minDomains`."""
    fleet, members = machine.snapshot.topology, cache.gangs.members(gang.name)
    # For a pinned pod, a hostname spread is represented only as a per-node limit.
    of_nodes = {rule.group: rule.wanted for pod in members for rule in pod.loose_rules if rule.level == levels.HOSTNAME}
    for rule in (rule for rule in gang.balances if rule.skew and not rule.soft):
        wanted = of_nodes.get(rule.group, 0) if rule.most else rule.wanted
        if wanted and fleet.tree.level_index(rule.level) is not None:
            there = len(domain_counts.count_matching_pods_by_domain(gang, rule, machine.placed_gangs, fleet).pods)
            if there < wanted:
                return Cause.from_facts("TooFewDomains", wanted=wanted, count=there, level=rule.level, skew=rule.skew)
    return None


def _of_label(machine: decision_machine.MachineView, gang: gangs.Gang, refusal: reasons.Rejection) -> Cause | None:
    """If a topology spread over a label that is not a topology level blocks a gang, report the values without capacity."""
    for rule in (
        rule
        for rule in gang.label_rules
        if rule.kind == "even" and rule.label == refusal.message_argument_of_cause("LabelRule", "label")
    ):
        column = node_masks.topology_key_values_by_node(machine.snapshot.topology, rule.label)
        with_capacity = {column.values[code] for code in column.code[_fitting(machine, gang) > 0].tolist()}
        if full := [value for value, _ in sorted(rule.there, key=lambda each: each[1]) if value not in with_capacity]:
            return Cause.from_facts("FullLabelValues", Source.TOPOLOGY_SPREAD, label=rule.label, values=tuple(full))
    return None


def _own_nodes(
    cache: caches.ClusterCache, machine: decision_machine.MachineView, gang: gangs.Gang, rule: gangs.Balance
) -> list[str]:
    """Return the node of each of the gang's running device pods, or nothing if `rule` covers only some roles."""
    members = cache.gangs.members(gang.name) if gang.name in machine.placed_gangs and not rule.for_roles else ()
    running = (pod for pod in members if pod.has_devices and not (pod.is_finished_or_abandoned or pod.deleting))
    return [pod.node for pod in running if pod.node in machine.snapshot.topology.row]


def pinned(machine: decision_machine.MachineView, gang: gangs.Gang) -> Cause | None:
    """Report if a gang cannot fit under the per-node pod limit that a topology spread with `minDomains` implies.

    The limit arises because Muster restricts each pod to one node by node affinity, so kube-scheduler sees only one
    domain.
    """
    for rule in (rule for rule in gang.balances if rule.skew and rule.most):
        counts = domain_counts.count_matching_pods_by_domain(
            gang, rule, machine.placed_gangs, machine.snapshot.topology
        ).pods
        needed = 1 if rule.for_roles else gang.min_pods_to_start
        if counts and sum(max(0, rule.most - pods) for pods in counts.values()) < needed:
            return Cause.from_facts("PinnedSpread", Source.TOPOLOGY_SPREAD, most=rule.most)
    return None


def _full(machine: decision_machine.MachineView, gang: gangs.Gang, counts: Mapping[int, int], least: int) -> list[int]:
    """Return up to `NAMED` domains that have `least` matching pods and no capacity for any pod of the gang."""
    fitting_pods = machine.snapshot.topology.tree.sum_by_domain(_fitting(machine, gang))
    return [vertex for vertex, pods in counts.items() if pods == least and not fitting_pods[vertex]][:NAMED]


def _fitting(machine: decision_machine.MachineView, gang: gangs.Gang) -> NDArray[np.int64]:
    """Return by node how many pods of each role and alternative would fit, summed."""
    snapshot = machine.capacity.free_capacity_for(gang)
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    return np.asarray(
        sum(
            node_capacity.count_fitting_pods_by_node(snapshot, machine.scoring.compile_request(each)).astype(np.int64)
            for each in asked
        )
    )


def _obstacles(machine: decision_machine.MachineView, gang: gangs.Gang, row: int) -> Iterator[str]:
    """Yield phrases on why the gang's pods cannot use a node: unmet node requirements, or else missing resources."""
    fleet, snapshot = machine.snapshot.topology, machine.capacity.free_capacity_for(gang)
    node = fleet.nodes[row]
    labels = dict(node.labels)

    def unmet(several: Iterable[node_constraints.Requirement]) -> list[str]:
        failing = (
            each for each in several if not each.matches_value(node.name if each.field else labels.get(each.key))
        )
        return [each.passing or f"it needs {each}" for each in failing]

    for request in (role.request for role in gang.roles):
        terms = [unmet(term) for term in request.nodes.terms]
        rules = unmet(request.nodes.selector) + (terms[0] if terms and all(terms) else [])
        yield from rules
        pod = machine.scoring.compile_request(request)
        if not rules and snapshot.up[row] and pod.eligible[row]:
            lacking = (
                limit.unit for limit in node_capacity.pod_limits_by_resource(snapshot, pod) if not limit.pods[row]
            )
            yield from (
                f"for lack of {reasons.resource_display_name(requests.normalize_host_port_resource(unit))}"
                for unit in lacking
            )


def _barriers(
    cache: caches.ClusterCache, machine: decision_machine.MachineView, gang: gangs.Gang, nodes: NDArray[np.bool_]
) -> list[node_constraints.Taint | None]:
    """For each node in the mask, return the taint that excludes the gang, or None if the node has no GPUs.

    The list is empty if any of the nodes is usable.
    """
    fleet, asked = machine.snapshot.topology, [role.request for role in gang.roles]
    barriers = []
    for row in np.flatnonzero(nodes).tolist():
        node = cache.live.node(fleet.nodes[row].name)
        taints = (taint.plain for taint in (node.taints if node is not None else ()))
        taint = next((each for each in taints if not any(pod.nodes.tolerates((each,)) for pod in asked)), None)
        if taint is None and (fleet.gpus[row] or not all(pod.gpus for pod in asked)):
            return []
        barriers.append(taint)
    return barriers
