"""Chooses the nodes of an advance reservation, or finds why it can't have any.

A booking of a number of GPUs prefers nodes on which it evicts nobody. Next it takes those of jobs, then those with the
fewest replicas of services, then those of protected gangs, and last those with pods that Muster cannot evict.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from scheduler.core.gang.tenants import cluster_models
from scheduler.core.model import node_constraints
from scheduler.core.model.advance_reservations import AdvanceReservation
from scheduler.core.model.causes import Cause
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.snapshot import node_masks, snapshots, topologies, trees


class Occupants(NamedTuple):
    """What others still run on a node when a reservation starts. The earlier a field, the more a booking avoids it."""

    unevictable: bool = False
    protected: int = 0
    replicas: int = 0
    is_busy: bool = True


IDLE = Occupants(is_busy=False)


@dataclass(frozen=True, slots=True)
class NodeChoiceInputs:
    """The inputs, other than the snapshot, for choosing an advance reservation's nodes.

    Attributes
    ----------
    taken : mapping of node to str
        The nodes of conflicting reservations, each with the reservation's name.
    own : set of str
        The nodes that the reservation already has. They are chosen first.
    busy : mapping of node index to Occupants
        The nodes to choose last.
    started : bool
        Whether it is active. It then stays in its domain and takes no busy node, which would evict without notice.
    """

    taken: Mapping[str, str]
    own: frozenset[str]
    busy: Mapping[int, Occupants]
    started: bool


def choose_nodes_to_book(
    reservation: AdvanceReservation, snapshot: snapshots.Snapshot, inputs: NodeChoiceInputs
) -> tuple[str, ...] | Cause:
    """Choose the nodes of an advance reservation; return their sorted names, or the cause why it cannot be booked."""
    fleet = snapshot.topology
    found = {name: _find_domains_by_name(name, fleet) for name in reservation.domains}
    for name, paths in found.items():
        if len(paths) > 1:
            return Cause.from_facts("DomainAmbiguous", domain=name, paths=paths)
        if not paths and name not in inputs.own:
            return Cause.from_facts("DomainNotFound", domain=name)
    if reservation.level and fleet.tree.level_index(reservation.level) is None:
        return Cause.from_facts("LevelNotFound", level=reservation.level, levels=fleet.tree.levels[1:])
    gpus = _gpu_counts_of_selected_nodes(reservation, fleet, [path for paths in found.values() for path in paths])
    if not gpus:
        return Cause("NoMatchingNodes")
    free = {row: count for row, count in gpus.items() if fleet.nodes[row].name not in inputs.taken}
    others = tuple(sorted({inputs.taken[fleet.nodes[row].name] for row in gpus.keys() - free.keys()}))
    if not reservation.gpus:
        return Cause.from_facts("Overlap", reservations=others) if others else _sorted_node_names(fleet, list(gpus))

    def is_usable(row: int) -> bool:
        if fleet.nodes[row].name in inputs.own:
            return bool(snapshot.up[row]) or not reservation.tenant  # Maintenance cordons and reboots its own nodes.
        return bool(snapshot.up[row]) and not (inputs.started and row in inputs.busy)

    domains = _group_nodes_by_domain(reservation, fleet, {row: count for row, count in free.items() if is_usable(row)})
    if inputs.started and (
        used := [rows for rows in domains if not inputs.own.isdisjoint(_sorted_node_names(fleet, rows))]
    ):
        domains = used

    def cost(row: int) -> tuple[int, ...]:
        return (*IDLE, 0) if fleet.nodes[row].name in inputs.own else (*inputs.busy.get(row, IDLE), 1)

    def count_gpus(rows: list[int]) -> int:
        return sum(gpus[row] for row in rows)

    choices = []
    for rows in (rows for rows in domains if count_gpus(rows) >= reservation.gpus):
        ranked = sorted(rows, key=cost)
        chosen = ranked[: int(np.searchsorted(np.cumsum([gpus[row] for row in ranked]), reservation.gpus)) + 1]
        costs = [sum(each) for each in zip(*map(cost, chosen), strict=True)]
        choices.append((costs, count_gpus(rows), chosen))  # At equal cost, the smallest domain wins.
    if choices:
        return _sorted_node_names(fleet, min(choices)[-1])
    most = max(map(count_gpus, domains), default=0)
    if inputs.started:
        return Cause.from_facts("NoIdleNodes", wanted=reservation.gpus, available=most)
    return Cause.from_facts(
        "TooFewGPUs", wanted=reservation.gpus, available=most, level=reservation.level, reservations=others
    )


def _find_domains_by_name(name: str, fleet: topologies.Topology) -> tuple[str, ...]:
    """Return the domain with exactly this name, or else all domains whose path ends with it."""
    known = trees.vertex_index_by_name(fleet.tree)
    return (name,) if name in known else tuple(path for path in known if path.endswith(f"/{name}"))


def _gpu_counts_of_selected_nodes(
    reservation: AdvanceReservation, fleet: topologies.Topology, domains: list[str]
) -> dict[int, int]:
    """Map the index of each node that a reservation selects to its number of GPUs of the requested model."""
    mask = node_masks.find_eligible_nodes(fleet, node_constraints.NodeConstraints(reservation.selector)).selected
    if reservation.domains:
        inside = np.zeros_like(mask)
        for rows in filter(None, (node_masks.node_rows_of_domain(fleet, name) for name in domains)):
            inside[rows] = True
        mask &= inside
    product = (
        cluster_models.count_cluster_gpu_models(fleet).find_model_by_name(reservation.gpu_model)
        if reservation.gpu_model
        else None
    )
    by_shape = [
        sum(
            cluster_models.strip_resource_prefix(gpu.model.name) == product
            or gpu_models.name_contains_all_words(gpu.model.name, reservation.gpu_model)
            for gpu in shape.machine.gpus
        )
        for shape in fleet.shapes
    ]
    gpus = {row: by_shape[fleet.shape[row]] for row in np.flatnonzero(mask).tolist()}
    return {row: count for row, count in gpus.items() if count or not (reservation.gpus or reservation.gpu_model)}


def _group_nodes_by_domain(
    reservation: AdvanceReservation, fleet: topologies.Topology, rows: Mapping[int, int]
) -> list[list[int]]:
    """Group some nodes by the domains of the reservation's level."""
    above = fleet.tree.ancestor[fleet.tree.level_index(reservation.level) or 0]
    domains: dict[int, list[int]] = {}
    for row in rows:
        if above[row] >= 0:
            domains.setdefault(int(above[row]), []).append(row)
    return list(domains.values())


def _sorted_node_names(fleet: topologies.Topology, rows: list[int]) -> tuple[str, ...]:
    return tuple(sorted(fleet.nodes[row].name for row in rows))
