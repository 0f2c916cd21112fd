"""Prices and their solver as the first releases offered them."""

from collections.abc import Callable

import numpy as np

from scheduler.core.placement import placements, searches
from scheduler.core.placement.packing import gang_prices, model_prices, packs
from scheduler.core.placement.pricing.coverings import Covering, Floats, Ints
from scheduler.core.placement.score import cost_rows
from scheduler.core.snapshot import demands, topologies

TERAFLOPS = {"7.0": 125, "7.5": 65, "8.0": 312, "8.6": 150, "8.9": 362, "9.0": 989, "10.0": 2250}


def speeds(fleet: topologies.Topology) -> Ints:
    """Return the TFLOPS of each node's GPU model, or 0 if it is unknown."""
    versions = (shape.machine.gpus[0].model.compute_capability if shape.gpus else "" for shape in fleet.shapes)
    return np.array([TERAFLOPS.get(version.removesuffix(".0"), 0) for version in versions], dtype=np.int64)[fleet.shape]


def terms(search: searches.Search, pod: demands.Demand, pack: packs.Pack) -> placements.Terms:
    """Return a pack's unweighted costs for its GPU models."""
    [price] = model_prices.added(search, pod, [pack], [gang_prices.Price(0, (), 0)])
    return tuple((dict.fromkeys(model_prices.TERMS, 0) | dict(price.terms)).items())


def _ranked(row: cost_rows.Row) -> Ints:
    return row.cost[np.argsort(row.snapshot.topology.tie)]


ranked = property(_ranked)


def covering_duals(pods: Ints, columns: list[Ints], best_pattern: Callable[[Floats], Ints]) -> Floats:
    """Return each request's marginal cost in GPUs, starting from the fillings in `columns`."""
    return Covering(best_pattern, list(columns)).duals(pods)
