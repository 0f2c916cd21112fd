"""Restricts a gang to the topology domains that Kueue assigned, or that its leader pod runs in."""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache, partial

import numpy as np

from scheduler.core.model import fabrics, gangs, levels, reasons, requests
from scheduler.core.snapshot import fleet_caches, node_masks, topologies, trees
from scheduler.inputs.node_rules import framework
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import kueue_domains, observed_gangs, well_known


class AssignedDomains(framework.NodeRule):
    """Restricts a gang to the domains chosen by Kueue or its leader pod, and converts its topology keys to levels."""

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """Remove Kueue's topology node selector from the request.

        The gang carries the whole assignment instead, so its pods may swap domains.
        """
        assigned = kueue_domains.levels_of(pod, context.objects)
        return request.map_node_constraints(lambda own: own.without_selector_keys(assigned)) if assigned else request

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        return confined(seen, context.compiled.topology, context.compiled.spellings)


def confined(
    observed: observed_gangs.ObservedGang, fleet: topologies.Topology, spellings: Mapping[str, str]
) -> observed_gangs.ObservedGang:
    """Restrict the gang to its assigned domains, and convert the node labels in its rules to topology levels.

    A single domain for all roles restricts the gang as a whole. Otherwise each role gets its domains rank by rank.
    """
    if observed.gang is None:
        return observed
    if _names_labels(observed.gang):
        observed = replace(observed, gang=_capped(observed.gang, fleet, spellings))
    # `label_domains` confines the pods that share a plain label's value with their leader.
    within = [
        each
        for each in observed.within
        if each.domain or not node_masks.is_label_but_not_level(fleet, level_of(each.level, spellings))
    ]
    if not within or observed.gang is None:
        return observed
    named = [(assigned, _domain(assigned, fleet, spellings)) for assigned in within]
    domains = {domain for _, domain in named}
    bound = {assigned.role for assigned in within}
    if len(domains) == 1 and bound == {role.name for role in observed.gang.roles}:
        return replace(observed, gang=replace(observed.gang, within=domains.pop()))
    roles = []
    for role in observed.gang.roles:
        places = tuple(
            gangs.Place(domain, assigned.count or role.count)
            for assigned, domain in named
            if assigned.role == role.name
        )
        if places and sum(place.count for place in places) != role.count:
            total = sum(place.count for place in places)
            where = f"{observed.identity.kind} {observed.identity.key}, role {role.name}"
            chosen = f"places were chosen for {reasons.format_count(total, 'pod')}"
            return replace(
                observed, problem=f"{where}: {chosen}, but {reasons.format_count(role.count, 'has', 'have')} to run"
            )
        roles.append(replace(role, places=places))
    return replace(observed, gang=replace(observed.gang, roles=tuple(roles)))


def advice(observed: observed_gangs.ObservedGang, fleet: topologies.Topology, spellings: Mapping[str, str]) -> str:
    """Return a message suffix with a remedy if pods are allowed on no node of their assigned domain, otherwise ""."""
    roles = observed.gang.roles if observed.gang and observed.within else ()
    admitted = {role.name: node_masks.find_eligible_nodes(fleet, role.request.nodes) for role in roles}
    for assigned in observed.within:
        name = _domain(assigned, fleet, spellings) if assigned.role in admitted else ""
        there = node_masks.node_rows_of_domain(fleet, name) if name else None
        if there is None:
            continue
        own = admitted[assigned.role]
        if assigned.node:
            if own.selected.any() and not own.selected[there].any():
                return (
                    f"; free GPUs do not help: its leader runs in {name}, and its pods select no node there: delete "
                    "them if they were created for an earlier leader, else correct their selector"
                )
        elif not own.allowed_by_permanent_constraints[there].any() and any(
            other.allowed_by_permanent_constraints[there].any() for other in admitted.values()
        ):
            return (
                f"; free GPUs do not help: Kueue has assigned {name} to role {assigned.role}, whose pods select or "
                f"tolerate no node there; for pod sets with one {well_known.KUEUE_SET_GROUP} it considers only the "
                "workers: give them the same selector and tolerations, or remove that annotation"
            )
    return ""


def _names_labels(gang: gangs.Gang) -> bool:
    return bool(gang.apart or gang.balances or gang.roles_apart or any(role.request.caps for role in gang.roles))


def _capped(gang: gangs.Gang, fleet: topologies.Topology, spellings: Mapping[str, str]) -> gangs.Gang:
    """Convert the node labels in the gang's spread and anti-affinity rules to levels, dropping rules that have no level."""
    apart = gang.apart and replace(gang.apart, level=level_of(gang.apart.level, spellings))
    if (
        apart is not None
        and fleet.tree.level_index(apart.level) is None
        and not node_masks.is_label_but_not_level(fleet, apart.level)
    ):
        apart = None
    levelled = (replace(rule, level=level_of(rule.level, spellings)) for rule in gang.balances)
    balances = tuple(sorted(rule for rule in levelled if fleet.tree.level_index(rule.level) is not None))
    parted = (replace(rule, level=level_of(rule.level, spellings)) for rule in gang.roles_apart)
    roles_apart = tuple(sorted(rule for rule in parted if fleet.tree.level_index(rule.level) is not None))
    gang = replace(gang, apart=apart, balances=balances, roles_apart=roles_apart)
    if not any(role.request.caps for role in gang.roles):
        return gang
    roles = (framework.map_caps(role, partial(_caps, role.count, fleet, spellings)) for role in gang.roles)
    return replace(gang, roles=tuple(roles))


def _caps(
    count: int, fleet: topologies.Topology, spellings: Mapping[str, str], pod: requests.PodRequest
) -> tuple[tuple[str, int], ...]:
    """Return a request's maximum pods per domain, by level. Labels that are not levels are left to kube-scheduler.

    A topology spread constraint holds as long as no domain has more than `maxSkew` pods, so that is its cap. If there
    are too few domains for `count` pods, the cap rises to an even share.
    """
    by_level: dict[str, int] = {}
    for label, most in pod.caps:
        level = level_of(label.removeprefix(pod_spreading.BALANCED), spellings)
        index = fleet.tree.level_index(level)
        if index is None:
            continue
        if label.startswith(pod_spreading.BALANCED):
            open_to = node_masks.find_eligible_nodes(fleet, replace(pod.nodes, closed=())).selected
            domains = np.unique(fleet.tree.ancestor[index][open_to])
            most = max(most, -(-count // max(1, int((domains >= 0).sum()))))
        by_level[level] = min(most, by_level.get(level, most))
    return tuple(sorted(by_level.items()))


def level_of(label: str, spellings: Mapping[str, str]) -> str:
    """Return the name of the topology level for a node label. The hostname label and "" mean the node level."""
    return fabrics.NODE_LEVEL if label in ("", levels.HOSTNAME) else spellings.get(label, label)


@fleet_caches.cache_per_topology(256)
def _are_alike(fleet: topologies.Topology, label: str, level: int) -> bool:
    """Return whether a label's values correspond one-to-one to a level's domains, on the nodes that have the label."""
    column = node_masks.label_values_by_node(fleet, label)
    pairs = set(zip(column.code.tolist(), fleet.tree.ancestor[level].tolist(), strict=True))
    named = [(code, vertex) for code, vertex in pairs if column.values[code] is not None]
    return len(named) == len(dict(named)) == len({vertex for _, vertex in named if vertex >= 0})


def is_level(label: str, fleet: topologies.Topology, spellings: Mapping[str, str]) -> bool:
    """Return whether a label's values, which kube-scheduler compares, identify exactly the domains of a level.

    They do not if racks in two blocks have the same name, or if a label ``zone`` exists beside the standard zone label.
    """
    level = fleet.tree.level_index(level_of(label, spellings))
    return level is not None and (label == levels.HOSTNAME or _are_alike(fleet, label, level))


def _domain(assigned: observed_gangs.AssignedDomain, fleet: topologies.Topology, spellings: Mapping[str, str]) -> str:
    """Resolve an assigned domain to its name in the topology tree, or return the given name if it is not found."""
    compiled = fleet.tree
    level = level_of(assigned.level, spellings)
    index = compiled.level_index(level)
    if level == fabrics.NODE_LEVEL and assigned.domain:
        return _by_hostname(fleet).get(assigned.domain, assigned.domain)
    if index is None:
        return assigned.domain or assigned.node
    if assigned.node:
        row = fleet.row.get(assigned.node)
        vertex = -1 if row is None else int(compiled.ancestor[index][row])
        return compiled.names[vertex] if vertex >= 0 else assigned.node
    above = [(compiled.level_index(spellings.get(label, label)), value) for label, value in assigned.above]
    for vertex in _called(compiled, index).get(assigned.domain, ()):
        node = int(compiled.first_node[vertex])
        if all(at is None or _is_called(compiled, int(compiled.ancestor[at][node]), value) for at, value in above):
            return compiled.names[vertex]
    return assigned.domain


@lru_cache(maxsize=4)
def _by_hostname(fleet: topologies.Topology) -> dict[str, str]:
    """Map hostname labels to node names, for the nodes whose hostname label is stored."""
    return {value: node.name for node in fleet.nodes for key, value in node.labels if key == levels.HOSTNAME}


@lru_cache(maxsize=64)
def _called(compiled: trees.CompiledTree, level: int) -> dict[str, list[int]]:
    """Index a level's vertices by their full name and by its last component, which is their label value."""
    by_name: dict[str, list[int]] = {}
    for vertex in compiled.domains_at_level(level):
        name = compiled.names[vertex]
        for called in dict.fromkeys((name, name.rpartition("/")[2])):
            by_name.setdefault(called, []).append(int(vertex))
    return by_name


def _is_called(compiled: trees.CompiledTree, vertex: int, value: str) -> bool:
    return vertex >= 0 and value in (compiled.names[vertex], compiled.names[vertex].rpartition("/")[2])
