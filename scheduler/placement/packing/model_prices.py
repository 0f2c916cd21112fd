"""Prices a gang's choice of GPU models: using models that other pods require, and mixing fast GPUs with slow ones.

`score.opportunity` charges standalone pods for the first. Only gangs pay the second, because their pods work in
lockstep at the speed of the slowest model.
"""

from collections.abc import Iterator
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.model import requests
from scheduler.placement import placements, scoring_policies, searches
from scheduler.placement.packing import packs
from scheduler.snapshot import demands, topologies

Ints = NDArray[np.int64]

TERMS = ("pressure", "mixed")
"""Terms of the price, integers in milli-GPU; the policy's weight of the same name multiplies each."""

TERAFLOPS = {"7.0": 125, "7.5": 65, "8.0": 312, "8.6": 150, "8.9": 362, "9.0": 989, "10.0": 2250}
"""Dense 16-bit TFLOPS by compute capability, from NVIDIA's data sheet for the fastest card of each."""


def weights(search: searches.Search, pod: demands.Demand) -> tuple[int, ...]:
    """Return the policy's weights for using scarce GPU models and for mixing models in one gang.

    Both are zero if the cluster has one GPU model, or the pod requests no whole GPUs.
    """
    known = scoring_policies.gang_weights(search.score.policy.spec.gangs)
    chosen = tuple(known.get(name, 0) for name in TERMS)
    differs = pod.kind is requests.RequestKind.WHOLE and len(names(search.score.topology)) > 1
    return chosen if differs else (0,) * len(TERMS)


def terms(search: searches.Search, pod: demands.Demand, pack: packs.Pack) -> placements.Terms:
    """Return a pack's unweighted costs for using scarce GPU models and for mixing fast models with slow ones.

    A pack is a candidate distribution of the pods of one role over nodes. ``pressure`` weights each GPU by the demand
    that requires its model, in thousandths of that model's capacity. ``mixed`` weights each GPU by how much slower the
    pack's slowest model is, in thousandths.
    """
    gpus = pack.pods * pod.gpus
    speed = speeds(search.score.topology)[pack.nodes]
    known = speed[speed > 0]
    slower = 1000 - 1000 * int(known.min()) // np.maximum(speed, 1) if len(known) else np.zeros_like(speed)
    pressure = int((gpus * search.score.tables.prices.pressure[pack.nodes]).sum())
    return (TERMS[0], pressure), (TERMS[1], int((gpus * np.maximum(slower, 0)).sum()))


def alone(fleet: topologies.Topology, pods: Ints) -> Iterator[Ints]:
    """Yield the per-node capacities `pods` restricted to each GPU model in turn, if several models have capacity."""
    model = _models(fleet)
    present = np.unique(model[pods > 0])
    if len(present) > 1:
        yield from (np.where(model == number, pods, 0) for number in present)


@lru_cache(maxsize=16)
def names(fleet: topologies.Topology) -> tuple[str, ...]:
    """Return the sorted names of the cluster's GPU models, going by each node's first GPU."""
    return tuple(sorted({name for name in topologies.shape_models(fleet) if name is not None}))


@lru_cache(maxsize=16)
def speeds(fleet: topologies.Topology) -> Ints:
    """Return the TFLOPS of each node's GPU model, or 0 if it is unknown."""
    versions = (shape.machine.gpus[0].model.compute_capability if shape.gpus else "" for shape in fleet.shapes)
    return np.array([TERAFLOPS.get(version.removesuffix(".0"), 0) for version in versions], dtype=np.int64)[fleet.shape]


@lru_cache(maxsize=16)
def _models(fleet: topologies.Topology) -> Ints:
    """Return the index into `names` of each node's GPU model, or -1 for nodes without GPUs."""
    number = {name: index for index, name in enumerate(names(fleet))}
    of_shapes = [-1 if name is None else number[name] for name in topologies.shape_models(fleet)]
    return np.array(of_shapes, dtype=np.int64)[fleet.shape]
