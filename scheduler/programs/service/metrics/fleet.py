"""Gauges for the cluster's GPUs by model and state, and for the free capacity of the domains at each level."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from prometheus_client import metrics_core

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.snapshot import snapshots, topologies
from scheduler.programs.service.metrics.gauges import gauge

STATES = ("free", "partial", "used", "closed", "failed", "held_by_plugin", "held_by_driver")
"""The values of the `state` label of `muster_gpus`. The metric's help text defines them."""

MAX_MODELS = 32
"""The maximum number of GPU models with their own series. The models with the most GPUs are chosen."""

OTHER = "other"

type Counts = NDArray[np.int64]
type Masks = NDArray[np.uint32]


@dataclass(frozen=True, slots=True, eq=False)
class Models:
    """An index of the cluster's GPUs by model.

    Attributes
    ----------
    names : tuple of str, length M
    of : ndarray of int16, shape (N, G)
        The model of each GPU of each node, or -1 for an empty slot.
    gpus : ndarray of int64, shape (M, V)
        The number of GPUs of each model in each domain.
    """

    topology: topologies.Topology
    names: tuple[str, ...]
    of: NDArray[np.int16]
    gpus: Counts


def models(fleet: topologies.Topology) -> Models:
    """Index a topology's GPUs by model, grouping the models beyond `MAX_MODELS` as `OTHER`."""
    counts = Counter(gpu.model.name for node in fleet.nodes for gpu in node.gpus)
    most = sorted(counts, key=lambda name: (-counts[name], name))[:MAX_MODELS]
    names = (*sorted(most), OTHER) if len(counts) > len(most) else tuple(sorted(most))
    row = {name: i for i, name in enumerate(names)}
    rows = np.full((len(fleet.nodes), fleet.width), -1, dtype=np.int16)
    for i, node in enumerate(fleet.nodes):
        for gpu in node.gpus:
            rows[i, gpu.index] = row.get(gpu.model.name, len(names) - 1)
    return Models(fleet, names, rows, _by_domain(fleet, rows, np.ones_like(rows, dtype=np.bool_), len(names)))


def families(
    snapshot: snapshots.Snapshot,
    kinds: Models,
    placed_gangs: Iterable[gang_allocations.PlacedGang],
    failed: Masks | None = None,
    elsewhere: Mapping[str, Masks] | None = None,
) -> Iterator[metrics_core.Metric]:
    """Yield the gauges for GPU states, reserved GPUs and free domains.

    Parameters
    ----------
    placed_gangs : iterable of PlacedGang
        The gangs that hold devices. Unconfirmed ones count as reservations.
    failed : ndarray of uint32, shape (N,), optional
        A bit mask of each node's failed GPUs. The default is the snapshot's.
    elsewhere : mapping of state to ndarray of uint32, shape (N,), optional
        Bit masks of the GPUs that a device plugin or another driver serves.
    """
    counts = by_state(snapshot, kinds, failed, elsewhere)
    rows = ((kinds.names[model], STATES[state], int(count)) for (model, state), count in np.ndenumerate(counts))
    yield gauge(
        "muster_gpus",
        "GPUs by model and state. The states add up to all GPUs: `free`, `partial` (partly shared or "
        "partitioned), `used`, `closed` (free, but on an unschedulable node), `failed`, and "
        "`held_by_plugin` or `held_by_driver` (healthy, but served by a device plugin or another DRA "
        "driver).",
        ["model", "state"],
        rows,
    )
    yield gauge(
        "muster_reserved_gpus",
        "GPUs reserved for gangs whose start is not confirmed yet. They also count as used.",
        ["model"],
        zip(kinds.names, reserved(kinds, placed_gangs), strict=True),
    )
    yield from _free_domains(snapshot, kinds)


def by_state(
    snapshot: snapshots.Snapshot,
    kinds: Models,
    failed_of: Masks | None = None,
    elsewhere: Mapping[str, Masks] | None = None,
) -> Counts:
    """Count GPUs in an array with one row for each GPU model and one column for each of `STATES`."""
    bits = np.arange(snapshot.topology.width, dtype=np.uint32)
    masks = snapshot.failed_gpus if failed_of is None else failed_of
    failed = (masks[:, None] >> bits & 1).astype(np.bool_)
    whole = (snapshot.gpu_free == snapshots.FULL) & (snapshot.slices_used == 0)
    partial = (snapshot.slices_used > 0) | ((snapshot.gpu_free > 0) & ~whole)
    of_state = np.select(
        [failed, whole & snapshot.up[:, None], whole, partial],
        [STATES.index("failed"), STATES.index("free"), STATES.index("closed"), STATES.index("partial")],
        STATES.index("used"),
    )
    for state, state_masks in (elsewhere or {}).items():
        of_state[(state_masks[:, None] >> bits & 1 == 1) & ~failed] = STATES.index(state)
    there = kinds.of >= 0
    cell = kinds.of[there].astype(np.int64) * len(STATES) + of_state[there]
    return np.bincount(cell, minlength=len(kinds.names) * len(STATES)).reshape(-1, len(STATES))


def reserved(kinds: Models, placed_gangs: Iterable[gang_allocations.PlacedGang]) -> list[int]:
    """Count the GPUs of reservations by model."""
    counts = [0] * len(kinds.names)
    for gang in placed_gangs:
        for grant in gang.placement.grants if gang.expires < np.inf else ():
            for gpu in grant.gpus:
                counts[kinds.of[grant.node, gpu]] += 1
    return counts


def _free_domains(snapshot: snapshots.Snapshot, kinds: Models) -> Iterator[metrics_core.Metric]:
    """Yield, per level and model, the most free GPUs in one domain, and the domains that are wholly free."""
    tree = snapshot.topology.tree
    bits = np.arange(snapshot.topology.width, dtype=np.uint32)
    free = (snapshot.free_mask[:, None] >> bits & 1).astype(np.bool_)
    capacity = _by_domain(snapshot.topology, kinds.of, free, len(kinds.names))
    domains, most, idle = (
        metrics_core.GaugeMetricFamily(f"muster_{name}", text, labels=["level", "model"])
        for name, text in (
            ("domains", "Topology domains of a level that have GPUs of a model."),
            (
                "domain_free_gpus_max",
                "The largest number of free GPUs of a model in one domain of a level. No larger gang fits into "
                "one such domain now.",
            ),
            ("idle_domains", "Topology domains of a level in which all GPUs of a model are free."),
        )
    )
    for level, name in enumerate(tree.levels):
        at = tree.domains_at_level(level)
        for m, model in enumerate(kinds.names):
            has = at[kinds.gpus[m, at] > 0]
            domains.add_metric([name, model], len(has))
            most.add_metric([name, model], int(capacity[m, has].max(initial=0)))
            idle.add_metric([name, model], int((capacity[m, has] == kinds.gpus[m, has]).sum()))
    yield from (domains, most, idle)


def _by_domain(fleet: topologies.Topology, of: NDArray[np.int16], which: NDArray[np.bool_], count: int) -> Counts:
    """Count GPUs in an array with one row for each GPU model and one column for each topology domain."""
    per_node = [((of == m) & which).sum(axis=1).astype(np.int64) for m in range(count)]
    return np.array([fleet.tree.sum_by_domain(counts) for counts in per_node], dtype=np.int64).reshape(
        count, len(fleet.tree.names)
    )
