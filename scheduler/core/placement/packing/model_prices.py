"""Prices a gang's choice of GPU models: models that other pods require, a mix of fast and slow ones, and slow ones.

Only gangs pay for a mix, because their pods work in lockstep at the speed of the slowest model.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import requests
from scheduler.core.placement import gpu_speeds, scoring_policies, scorings, searches
from scheduler.core.placement.packing import gang_prices, packs
from scheduler.core.placement.pricing import speed_prices
from scheduler.core.snapshot import demands, rings, topologies

Ints = NDArray[np.int64]

TERMS = ("pressure", "mixed", "speed")
"""Terms of the price, integers in milli-GPU."""


def multipliers(gangs: scoring_policies.GangScoring) -> tuple[int, ...]:
    """Return a policy's weight for each of `TERMS`."""
    known = scoring_policies.gang_weights(gangs)
    return known.get("pressure", 0), known.get("mixed", 0), gang_prices.lost_time_weight(gangs)


def weights(search: searches.Search, pod: demands.Demand) -> tuple[int, ...]:
    """Return `multipliers`, or zeros if the cluster has one GPU model or the pod requests no whole GPUs."""
    differs = pod.kind is requests.RequestKind.WHOLE and len(names(search.score.topology)) > 1
    return multipliers(search.score.policy.spec.gangs) if differs else (0,) * len(TERMS)


def pressure_at(score: scorings.Scoring, steps: Ints) -> Ints:
    """Return what a gang pays on each node for taking a GPU model that other pods need, at the utilization `steps`."""
    pressure, _, speed = multipliers(score.policy.spec.gangs)
    return speed_prices.pressure_at(score.protected(steps), score.tables.prices.pressure, score.slower, speed, pressure)


def added(
    search: searches.Search, pod: demands.Demand, candidates: Sequence[packs.Pack], priced: Sequence[gang_prices.Price]
) -> list[gang_prices.Price]:
    """Add `TERMS` to the prices of some distributions of pods over nodes.

    Each term is a sum over the GPUs. ``pressure`` counts the demand that requires the GPU's model, ``mixed`` how much
    slower than it the gang's slowest model is, and ``speed`` the `speed_prices.slower` of that model. A gang that mostly
    waits for its links gains only a part of its model's lead.
    """
    score, weight, result = search.score, weights(search, pod), []
    speeds = gpu_speeds.of_nodes(score.topology, score.policy.spec.run_time.speeds)
    pressure, slowest = pressure_at(score, speed_prices.use(search.snapshot)), int(score.slower.max())
    enough = rings.HALF_PACE_MB_S
    for pack, price in zip(candidates, priced, strict=True):
        gpus, speed = pack.pods * pod.gpus, speeds[pack.nodes]
        mixed = np.maximum(1000 - 1000 * speed[speed > 0].min(initial=1000) // np.maximum(speed, 1), 0)
        lead = (slowest - score.slower[pack.nodes].max()) * min(price.bandwidth_mb_s or enough, enough) // enough
        values = gpus @ pressure[pack.nodes], gpus @ mixed * search.communicates, gpus.sum() * (slowest - lead)
        result.append(gang_prices.with_terms(price, tuple(zip(TERMS, map(int, values), strict=True)), weight))
    return result


def alone(fleet: topologies.Topology, pods: Ints) -> Iterator[Ints]:
    """Yield the per-node capacities `pods` restricted to each GPU model in turn, if several models have capacity."""
    model = speed_prices.models(fleet).model_of_node
    present = np.unique(model[pods > 0])
    if len(present) > 1:
        yield from (np.where(model == number, pods, 0) for number in present)


@lru_cache(maxsize=16)
def names(fleet: topologies.Topology) -> tuple[str, ...]:
    """Return the sorted names of the cluster's GPU models, going by each node's first GPU."""
    return tuple(sorted({name for name in topologies.shape_models(fleet) if name is not None}))
