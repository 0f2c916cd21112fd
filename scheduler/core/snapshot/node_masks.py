"""Evaluates a pod's node selector, affinity and tolerations against all nodes, as Boolean masks.

Each label is read once per topology, and each requirement is evaluated once per distinct label value.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs, levels, node_constraints
from scheduler.core.model.nodes import IMEX
from scheduler.core.snapshot import fleet_caches, topologies, trees

type Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True, eq=False)
class EncodedColumn[Value: Hashable]:
    """A dictionary-encoded node property: node `n` has the value `values[code[n]]`."""

    values: tuple[Value, ...]
    code: NDArray[np.intp]


@dataclass(frozen=True, slots=True, eq=False)
class EligibleNodes:
    """Masks of the nodes that satisfy a pod's node constraints.

    Attributes
    ----------
    selected, tolerated : ndarray of bool, shape (N,)
        The nodes that match the selector and affinity, and the nodes whose taints the pod tolerates.
    open : ndarray of bool, shape (N,), or None
        The nodes that pass transient constraints: excluded domains and inter-pod rules. None if the pod has none.
    """

    selected: Mask
    tolerated: Mask
    open: Mask | None = None

    @property
    def allowed_by_permanent_constraints(self) -> Mask:
        """Return the nodes that pass the selector, affinity and taint checks, ignoring transient constraints."""
        return np.asarray(self.selected & self.tolerated)

    @property
    def allowed_by_all_constraints(self) -> Mask:
        """A mask of the nodes that pass all of a pod's checks: selector, affinity, taints and temporary exclusions."""
        return (
            self.allowed_by_permanent_constraints
            if self.open is None
            else np.asarray(self.allowed_by_permanent_constraints & self.open)
        )


def find_eligible_nodes(fleet: topologies.Topology, constraints: node_constraints.NodeConstraints) -> EligibleNodes:
    """Evaluate a pod's node constraints against every node."""
    selected = np.ones(len(fleet.nodes), dtype=np.bool_)
    passing = [requirement for requirement in constraints.selector if requirement.passing]
    for requirement in constraints.selector:
        if not requirement.passing:
            selected &= _nodes_matching_requirement(fleet, requirement)
    if constraints.terms:
        fit = np.zeros_like(selected)
        for term in constraints.terms:
            fit |= (
                np.logical_and.reduce([_nodes_matching_requirement(fleet, requirement) for requirement in term])
                if term
                else False
            )
        selected &= fit
    taints = _node_taints_column(fleet)
    tolerated = np.array([constraints.tolerates(taint) for taint in taints.values], dtype=np.bool_)[taints.code]
    free = [
        _nodes_outside_domains(fleet, constraints.closed),
        *(_nodes_matching_requirement(fleet, requirement) for requirement in passing),
    ]
    return EligibleNodes(selected, tolerated, np.logical_and.reduce(free) if constraints.closed or passing else None)


def node_constraints_of_gang(gang: gangs.Gang) -> frozenset[node_constraints.NodeConstraints]:
    """Return the distinct node constraints of the gang's roles, including those of alternative requests."""
    return frozenset(each.nodes for role in gang.roles for each in (role.request, *role.request.alternatives))


def nodes_eligible_for_any_pod(fleet: topologies.Topology, gang: gangs.Gang) -> EligibleNodes:
    """Return masks of the nodes on which at least one pod of the gang is allowed.

    A node is in `EligibleNodes.allowed_by_permanent_constraints` or `EligibleNodes.allowed_by_all_constraints` only if a
    single pod passes all the respective checks.
    """
    masks = [find_eligible_nodes(fleet, wanted) for wanted in node_constraints_of_gang(gang)]
    return EligibleNodes(
        *np.logical_or.reduce(
            [(mask.selected, mask.allowed_by_permanent_constraints, mask.allowed_by_all_constraints) for mask in masks]
        )
    )


def node_rows_of_domain(fleet: topologies.Topology, domain: str) -> slice | None:
    """Return the range of node indices in the named domain, or None if there is no such domain."""
    vertex = trees.vertex_index_by_name(fleet.tree).get(domain)
    return None if vertex is None else slice(fleet.tree.first_node[vertex], fleet.tree.last_node[vertex])


def _nodes_outside_domains(fleet: topologies.Topology, excluded_domains: Iterable[str]) -> Mask:
    """Return a mask of the nodes outside the domains in `excluded_domains`. Unknown domain names are ignored."""
    mask = np.ones(len(fleet.nodes), dtype=np.bool_)
    for name in excluded_domains:
        if (there := node_rows_of_domain(fleet, name)) is not None:
            mask[there] = False
    return mask


def has_tainted_node(fleet: topologies.Topology) -> bool:
    """Return whether any node has a taint."""
    return any(_node_taints_column(fleet).values)


def _nodes_matching_requirement(fleet: topologies.Topology, requirement: node_constraints.Requirement) -> Mask:
    """Return a mask of the nodes that match a label or field requirement."""
    if requirement.field:
        column = (
            _node_name_column(fleet)
            if requirement.key == node_constraints.NODE_NAME_FIELD
            else _dictionary_encode(None for _ in fleet.nodes)
        )
    else:
        column = label_values_by_node(fleet, requirement.key)
    return np.array([requirement.matches_value(value) for value in column.values], dtype=np.bool_)[column.code]


@fleet_caches.cache_per_topology(256)
def label_values_by_node(fleet: topologies.Topology, key: str) -> EncodedColumn[str | None]:
    """Return each node's value of the label `key`, with None for nodes that lack the label."""
    return _dictionary_encode(dict(node.labels).get(key) for node in fleet.nodes)


def is_label_but_not_level(fleet: topologies.Topology, key: str) -> bool:
    """Return whether `key` is not the name of a topology level, but a label that some node has."""
    return fleet.tree.level_index(key) is None and any(
        value is not None for value in label_values_by_node(fleet, key).values
    )


def domain_or_label_value_of_node(fleet: topologies.Topology, level_or_label: str, node: int) -> str | None:
    """Return a node's domain at the named level, or else its value of the label of that name; None if it has neither."""
    if (level := fleet.tree.level_index(level_or_label)) is None:
        column = label_values_by_node(fleet, level_or_label)
        return column.values[int(column.code[node])]
    vertex = int(fleet.tree.ancestor[level][node])
    return fleet.tree.names[vertex] if vertex >= 0 else None


def enclosing_domains_or_label_peers(
    fleet: topologies.Topology, level_or_label: str, nodes: Iterable[int]
) -> list[str]:
    """Return the domains of `nodes` at the named level, or else all nodes that share a value of that label with them."""
    domains = {
        domain for node in nodes if (domain := domain_or_label_value_of_node(fleet, level_or_label, node)) is not None
    }
    if fleet.tree.level_index(level_or_label) is not None:
        return sorted(domains)
    column = label_values_by_node(fleet, level_or_label)
    inside = np.array([value in domains for value in column.values], dtype=np.bool_)[column.code]
    return [fleet.nodes[row].name for row in np.flatnonzero(inside)]


def count_avoided_taints_by_node(
    fleet: topologies.Topology, tolerations: tuple[node_constraints.Toleration, ...]
) -> NDArray[np.int64]:
    """Count on each node the taints that a pod with `tolerations` should avoid, such as PreferNoSchedule."""
    column = label_values_by_node(fleet, node_constraints.AVOIDED_TAINTS_LABEL)
    taints = (() if value is None else value.split(",") for value in column.values)
    counts = [sum(node_constraints.should_avoid_taints(taint, tolerations) for taint in own) for own in taints]
    return np.array(counts, dtype=np.int64)[column.code]


def topology_key_values_by_node(fleet: topologies.Topology, key: str) -> EncodedColumn[str | None]:
    """Return each node's value of an inter-pod topology key. For the hostname key, the node name is used."""
    if key == levels.IMEX_REACH:
        return _imex_reachability_group_by_node(fleet)
    return _node_name_column(fleet) if key == levels.HOSTNAME else label_values_by_node(fleet, key)


@fleet_caches.cache_per_topology(1)
def _imex_reachability_group_by_node(fleet: topologies.Topology) -> EncodedColumn[str | None]:
    """Return a value for each node that is equal for nodes which can reach each other through ``nvidia-imex``."""
    return _dictionary_encode(node.name if IMEX in node.lacks else "" for node in fleet.nodes)


@lru_cache(maxsize=4)
def _node_name_column(fleet: topologies.Topology) -> EncodedColumn[str | None]:
    return _dictionary_encode(node.name for node in fleet.nodes)


@lru_cache(maxsize=4)
def _node_taints_column(fleet: topologies.Topology) -> EncodedColumn[tuple[node_constraints.Taint, ...]]:
    return _dictionary_encode(node.taints for node in fleet.nodes)


def _dictionary_encode[Value: Hashable](values: Iterable[Value]) -> EncodedColumn[Value]:
    known: dict[Value, int] = {}
    code = np.array([known.setdefault(value, len(known)) for value in values], dtype=np.intp)
    return EncodedColumn(tuple(known), code)


def is_gang_allowed_in_any_domain(fleet: topologies.Topology, gang: gangs.Gang, domains: Iterable[int]) -> bool:
    """Return whether the gang's selectors, volumes and tolerations allow any of its pods in any of `domains`."""
    usable = fleet.tree.sum_by_domain(
        nodes_eligible_for_any_pod(fleet, gang).allowed_by_permanent_constraints.astype(np.int64)
    )
    return any(usable[vertex] for vertex in domains)
