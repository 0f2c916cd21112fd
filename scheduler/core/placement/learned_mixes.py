"""Learns the pod mix, for which scoring keeps capacity usable, from the gangs that are submitted.

The mix and the moments of its updates depend only on the sequence of submissions and on the nodes, never on placements
or time. So the live scheduler and the simulator agree, and a compiled replay can compute all updates in advance.
Whoever submits a gang calls `PodMixLearner.observe_submitted_gang` afterwards, and sends a new mix to the machine as
`PodMixChanged`.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import devices, gangs, nodes, requests
from scheduler.core.placement.feasibility import partitions
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import demands, fleet_caches, node_masks, topologies

REVIEW_PERIOD = 128
"""The mix is reviewed after 1, 2, 4, ... submissions, and from this number on after each multiple of it."""

DECAY_DIVISOR = 8
"""All weights lose one part in this many per period, so they halve in about 660 submissions."""

NEW_POD_WEIGHT = 256
"""The weight of a pod that was just submitted."""

MIN_WEIGHT = NEW_POD_WEIGHT // 16
"""A kind of pod is forgotten below this weight. For a single pod, that takes about 2,500 submissions."""

MAX_PODS = 128
"""The most pods that count for one role, so that one huge gang does not displace all others."""

PRIOR_PODS = 4
"""How many pods that fill the largest nodes are presumed at first, where nodes differ in size."""

MAX_REMEMBERED = 512
"""The most kinds of pod that are carried into the next period."""

REFINEMENT, DRIFT = 20, 150
"""The thousandths of demand that must have shifted for an update: at a milestone, and at any other review."""

MAX_INTERVAL = 4096
"""The most submissions between two milestones. Until then, there are four for each doubling of the submissions."""


class Kind(NamedTuple):
    """The fields of a pod's request that scoring reads from the mix."""

    gpus: int
    gpu_milli: int
    mig: str
    gpu_models: tuple[str, ...]
    cpu_milli: int

    def to_pod_request(self) -> requests.PodRequest:
        return requests.PodRequest(self.cpu_milli, 0, self.gpus, self.gpu_milli, self.mig, gpu_models=self.gpu_models)


type Weights = tuple[tuple[Kind, int], ...]


@dataclass(frozen=True, slots=True)
class History:
    """The state of a `PodMixLearner`, from which the next leader continues. `published` has the weights of the last update."""

    submissions: int = 0
    weights: Weights = ()
    published: Weights = ()

    def __post_init__(self) -> None:
        if self.submissions < 0:
            raise ValueError("submissions must not be negative")
        for kind, weight in (*self.weights, *self.published):
            pod = kind.to_pod_request()
            most = nodes.MAX_GPUS * (
                partitions.SLICE_MASK_COUNT.bit_length() if pod.mig else 1
            )  # A partition takes a slice.
            if weight < 1 or pod.gpus > most or max(weight, pod.cpu_milli) >= 1 << 40:
                raise ValueError(f"{kind} with the weight {weight} is out of range")


@dataclass(slots=True, eq=False)
class PodMixLearner:
    """Counts the pods of submitted gangs, with more weight for recent ones, and decides when the mix is updated."""

    submissions: int = 0
    _weights: Counter[Kind] = field(default_factory=Counter)
    _published: dict[Kind, int] = field(default_factory=dict)

    @classmethod
    def from_history(cls, past: History) -> PodMixLearner:
        """Return a learner that continues a history."""
        return cls(past.submissions, Counter(dict(past.weights)), dict(past.published))

    def export_history(self) -> History:
        """Return the learner's state in the form in which it is stored."""
        return History(self.submissions, tuple(self._weights.items()), tuple(self._published.items()))

    def last_published_mix(self) -> targets.TargetWorkload:
        """Return the weighted mix of expected pod requests that the learner last published for scoring."""
        items = (targets.TargetItem(kind.to_pod_request(), weight) for kind, weight in sorted(self._published.items()))
        return targets.TargetWorkload(tuple(items)).with_rare_kinds_merged()

    def observe_submitted_gang(self, gang: gangs.Gang, fleet: topologies.Topology) -> targets.TargetWorkload | None:
        """Count a gang that has just been submitted, and return the new mix if it is updated now."""
        if not self.submissions:
            self.seed_with_whole_node_pods(fleet)
        return self.last_published_mix() if self.record_and_publish_if_due(pod_weights_of_gang(gang, fleet)) else None

    def seed_with_whole_node_pods(self, fleet: topologies.Topology) -> None:
        """Start the mix with `PRIOR_PODS` pods that fill the largest nodes, if nodes differ in size.

        They are forgotten like any others. The first real pods are often small replicas that stay for good. By a mix of
        only those, they would break up the largest nodes.
        """
        if len(sizes := np.unique(fleet.gpus[fleet.gpus > 0]).tolist()) > 1:
            self._weights[Kind(sizes[-1], devices.WHOLE_GPU_MILLI, "", (), 0)] = PRIOR_PODS * NEW_POD_WEIGHT

    def record_and_publish_if_due(self, weights: Weights) -> bool:
        """Add the pod weights of one submitted gang, publish a new mix if one is due, and return whether it did."""
        for kind, weight in weights:
            self._weights[kind] += weight
        self.submissions += 1
        if self.submissions % REVIEW_PERIOD == 0:
            self._decay_weights()
        elif self.submissions.bit_count() > 1:
            return False
        interval = min(MAX_INTERVAL, 1 << max(0, self.submissions.bit_length() - 3))
        if _demand_shift_per_mille(self._published, self._weights) < (
            DRIFT if self.submissions % interval else REFINEMENT
        ):
            return False
        self._published = dict(self._weights)
        return True

    def _decay_weights(self) -> None:
        """Reduce all weights, and drop the kinds of pod that have become too rare."""
        aged = (
            (kind, weight * (DECAY_DIVISOR - 1) // DECAY_DIVISOR)
            for kind, weight in self._weights.most_common(MAX_REMEMBERED)
        )
        self._weights = Counter({kind: weight for kind, weight in aged if weight >= MIN_WEIGHT})


def precompute_mix_updates(
    distinct_gangs: Sequence[gangs.Gang], submitted_gang_indices: NDArray[np.integer[Any]], fleet: topologies.Topology
) -> Iterator[tuple[int, targets.TargetWorkload]]:
    """Yield each pod mix that a new `PodMixLearner` would publish, with the number of submissions that precede it.

    `submitted_gang_indices` has the index into `distinct_gangs` of each submission, in order.
    """
    learner, weights = PodMixLearner(), [pod_weights_of_gang(gang, fleet) for gang in distinct_gangs]
    learner.seed_with_whole_node_pods(fleet)
    for gang_index in submitted_gang_indices.tolist():
        if learner.record_and_publish_if_due(weights[gang_index]):
            yield learner.submissions, learner.last_published_mix()


def pod_weights_of_gang(gang: gangs.Gang, fleet: topologies.Topology) -> Weights:
    """Return the weighted kinds of pod that a gang adds to the mix. Pods that fit no GPU node add nothing."""
    kinds = ((_pod_kind_of_request(fleet, role.request), role.count) for role in gang.roles)
    return tuple((kind, NEW_POD_WEIGHT * min(count, MAX_PODS)) for kind, count in kinds if kind and count)


@fleet_caches.cache_per_topology(256)
def _pod_kind_of_request(fleet: topologies.Topology, pod: requests.PodRequest) -> Kind | None:
    """Reduce a request to what the learned pod mix tracks (GPUs, GPU models, CPU), or None if it fits no GPU node.

    Node selectors and taints count by the GPU models that they leave.
    """
    allowed = node_masks.find_eligible_nodes(fleet, pod.nodes).allowed_by_permanent_constraints
    capacity = _mig_capacity_by_node(pod, fleet) if pod.mig else fleet.gpus
    large = (capacity >= max(1, pod.gpus)) & (fleet.cpu_milli >= pod.cpu_milli)
    by_shape = topologies.first_gpu_model_by_node_shape(fleet)
    present = set(filter(None, by_shape))
    reached = {by_shape[layout_index] for layout_index in np.flatnonzero(np.bincount(fleet.shape[allowed])).tolist()}
    models = present.intersection(reached, pod.gpu_models or present)
    if not models or not (allowed & large).any():
        return None
    required = tuple(sorted(models)) if pod.gpus and models != present else ()
    return Kind(pod.gpus, pod.gpu_milli if pod.gpus == 1 else devices.WHOLE_GPU_MILLI, pod.mig, required, pod.cpu_milli)


def _mig_capacity_by_node(pod: requests.PodRequest, fleet: topologies.Topology) -> NDArray[np.int64]:
    """Return how many of a pod's MIG partitions each node holds when it is empty."""
    by_shape = [
        sum(gpus.bit_count() * int(partitions.fitting_instances_by_used_slices(masks)[0]) for gpus, masks in layouts)
        for layouts in demands.compile_pod_request(fleet, pod).layouts
    ]
    return np.array(by_shape, dtype=np.int64)[fleet.shape]


def _demand_shift_per_mille(before: Mapping[Kind, int], after: Mapping[Kind, int]) -> int:
    """Return the thousandths of the demand that have moved between classes of similar pods."""
    old, new = _demand_by_similar_pods(before), _demand_by_similar_pods(after)
    old_total, new_total = old.total(), new.total()
    if not old_total or not new_total:
        return 1000 * (old_total != new_total)
    moved = sum(max(0, demand * old_total - old[similar] * new_total) for similar, demand in new.items())
    return 1000 * moved // (old_total * new_total)


def _demand_by_similar_pods(weights: Mapping[Kind, int]) -> Counter[object]:
    """Add up the demand of pods that are equal to within a tenth of a GPU and a factor of two in CPU."""
    demand: Counter[object] = Counter()
    for (gpus, milli, mig, models, cpu_milli), weight in weights.items():
        demand[gpus, milli // 100, mig, models, cpu_milli.bit_length()] += weight * (gpus or 1)
    return demand
