"""Which nodes of a fleet take a pod, as a mask: each label is read once per fleet, each rule once per distinct value."""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Generic, TypeVar

import numpy as np
from numpy.typing import NDArray

from scheduler.model import gangs, levels, node_admission
from scheduler.snapshot import fleet_caches, topologies, trees

Mask = NDArray[np.bool_]
Value = TypeVar("Value", bound=Hashable)


@dataclass(frozen=True, slots=True, eq=False)
class Column(Generic[Value]):
    """One property of all nodes: its distinct values, and for every node which of them it has."""

    values: tuple[Value, ...]
    code: NDArray[np.intp]


@dataclass(frozen=True, slots=True, eq=False)
class Admitted:
    """Nodes that take a pod.

    Attributes
    ----------
    selected, tolerated : ndarray of bool, shape (N,)
        By selector and affinity, and by taints.
    open : ndarray of bool, shape (N,), or None
        In no domain that is closed to the pod, also by what it asks of other pods; None if nothing is closed to it.
    """

    selected: Mask
    tolerated: Mask
    open: Mask | None = None

    @property
    def lasting(self) -> Mask:
        """Return the nodes that are fit wherever other pods run."""
        return np.asarray(self.selected & self.tolerated)

    @property
    def both(self) -> Mask:
        """Return the nodes that are fit in every respect."""
        return self.lasting if self.open is None else np.asarray(self.lasting & self.open)


def admitted(fleet: topologies.Topology, wanted: node_admission.Admission) -> Admitted:
    """Return which nodes take a pod."""
    selected = np.ones(len(fleet.nodes), dtype=np.bool_)
    passing = [requirement for requirement in wanted.selector if requirement.passing]
    for requirement in wanted.selector:
        if not requirement.passing:
            selected &= _holds(fleet, requirement)
    if wanted.terms:
        fit = np.zeros_like(selected)
        for term in wanted.terms:
            fit |= np.logical_and.reduce([_holds(fleet, requirement) for requirement in term]) if term else False
        selected &= fit
    taints = _taints(fleet)
    tolerated = np.array([wanted.tolerates(taint) for taint in taints.values], dtype=np.bool_)[taints.code]
    free = [_open(fleet, wanted.closed), *(_holds(fleet, requirement) for requirement in passing)]
    return Admitted(selected, tolerated, np.logical_and.reduce(free) if wanted.closed or passing else None)


def asked_by(gang: gangs.Gang) -> frozenset[node_admission.Admission]:
    """Return what the pods of a gang say of their nodes, with all their alternatives."""
    return frozenset(each.nodes for role in gang.roles for each in (role.request, *role.request.alternatives))


def of_any_pod(fleet: topologies.Topology, gang: gangs.Gang) -> Admitted:
    """Return which nodes take a pod of a gang. In `Admitted.lasting` and `Admitted.both`, one pod is fit in all respects."""
    masks = [admitted(fleet, wanted) for wanted in asked_by(gang)]
    return Admitted(*np.logical_or.reduce([(mask.selected, mask.lasting, mask.both) for mask in masks]))


def rows_of(fleet: topologies.Topology, domain: str) -> slice | None:
    """Return the part of a mask that a domain has; None for a name that the fleet does not have."""
    vertex = trees.vertices(fleet.tree).get(domain)
    return None if vertex is None else slice(fleet.tree.first_node[vertex], fleet.tree.last_node[vertex])


def _open(fleet: topologies.Topology, closed: Iterable[str]) -> Mask:
    """Return the nodes outside some domains; names that the fleet does not have close nothing."""
    mask = np.ones(len(fleet.nodes), dtype=np.bool_)
    for name in closed:
        if (there := rows_of(fleet, name)) is not None:
            mask[there] = False
    return mask


def tainted(fleet: topologies.Topology) -> bool:
    """Return whether any node has a taint."""
    return any(_taints(fleet).values)


def _holds(fleet: topologies.Topology, requirement: node_admission.Requirement) -> Mask:
    """Return the nodes that fulfil a requirement."""
    if requirement.field:
        column = _names(fleet) if requirement.key == node_admission.NAME else _column(None for _ in fleet.nodes)
    else:
        column = labelled(fleet, requirement.key)
    return np.array([requirement.holds(value) for value in column.values], dtype=np.bool_)[column.code]


@fleet_caches.per_fleet(256)
def labelled(fleet: topologies.Topology, key: str) -> Column[str | None]:
    """Return the values of a label, None for nodes without it."""
    return _column(dict(node.labels).get(key) for node in fleet.nodes)


def compared(fleet: topologies.Topology, key: str) -> Column[str | None]:
    """Return the values of a label by which rules between pods compare nodes; the name stands for the host name."""
    return _names(fleet) if key == levels.HOSTNAME else labelled(fleet, key)


@lru_cache(maxsize=4)
def _names(fleet: topologies.Topology) -> Column[str | None]:
    return _column(node.name for node in fleet.nodes)


@lru_cache(maxsize=4)
def _taints(fleet: topologies.Topology) -> Column[tuple[node_admission.Taint, ...]]:
    return _column(node.taints for node in fleet.nodes)


def _column(values: Iterable[Value]) -> Column[Value]:
    known: dict[Value, int] = {}
    code = np.array([known.setdefault(value, len(known)) for value in values], dtype=np.intp)
    return Column(tuple(known), code)


def may_use(fleet: topologies.Topology, gang: gangs.Gang, domains: Iterable[int]) -> bool:
    """Return whether the selectors, volumes and tolerations of a gang let a pod of it into one of some domains."""
    usable = fleet.tree.sums(of_any_pod(fleet, gang).lasting.astype(np.int64))
    return any(usable[vertex] for vertex in domains)
