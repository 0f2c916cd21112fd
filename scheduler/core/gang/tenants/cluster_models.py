"""The GPU models of a cluster: their GPU counts, and which of them a gang can use or holds.

For quota, a model is one product, whether DRA or a device plugin provides it. The topology has a separate name for each
of the two.
"""

import functools
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.model import accelerator_cards, gangs, node_constraints, plugin_resources, requests
from scheduler.core.model.machine_models import gpu_models, gpu_products
from scheduler.core.snapshot import node_masks, snapshots, topologies

type MilliByModel = tuple[tuple[str, int], ...]
"""Milli-GPUs by GPU model."""

NO_MODEL = "a model with quota"
"""A placeholder that matches no GPU, for a request with no allowed model left. An empty list would match all."""

REFERENCE_MIB = gpu_models.H100_SXM5_80.memory_mib
"""The memory size of a GPU whose default fair-share weight is 1."""

CACHE_SIZE = 1000
"""The maximum size of the caches in this module."""


@dataclass(frozen=True, slots=True, eq=False)
class ClusterModels:
    """The GPU models of one topology, with their GPU counts (sorted by model) and default fair-share weights.

    Weights are proportional to memory, which every GPU source publishes and which roughly follows the price. A model
    with unknown memory has weight 1.

    `cards` has the number of counted cards by product, such as FPGAs beside GPUs. They are no part of the quota for all
    models, and count only against a quota that names their product.
    """

    fleet: topologies.Topology | None = None
    gpus: dict[str, int] = field(default_factory=dict)
    weights: dict[str, float] = field(default_factory=dict)
    _in_fleet: frozenset[str] = frozenset()
    _usable: dict[tuple[tuple[str, ...], node_constraints.NodeConstraints], frozenset[str]] = field(
        default_factory=dict
    )
    cards: dict[str, int] = field(default_factory=dict, kw_only=True)

    @property
    def device_count_by_model(self) -> dict[str, int]:
        """The number of devices of each model or product that a quota can name."""
        return dict(Counter(self.gpus) + Counter(self.cards)) if self.cards else self.gpus

    def is_non_gpu_accelerator(self, model: str) -> bool:
        """Return whether a product occurs only as a non-GPU accelerator, such as an FPGA, and never as a node's GPU."""
        return model in self.cards and model not in self.gpus

    def find_model_by_name(self, name: str) -> str | None:
        """Return the model that a name or a product label stands for, None if the cluster has no such GPU."""
        for spelled in (normalize_model_spelling, canonical_model_name):
            if found := next((model for model in self.device_count_by_model if spelled(model) == spelled(name)), None):
                return found
        return None

    def model_names_with_plugin_prefixes(self, models: Collection[str]) -> set[str]:
        """Return the names that the topology and requests use for `models`, including device-plugin prefixes."""
        return {name for name in self._in_fleet if strip_resource_prefix(name) in models}

    def models_usable_by_pod(self, pod: requests.PodRequest) -> frozenset[str]:
        """Return the models that a pod can get, by its claims, selectors and tolerations."""
        return frozenset().union(
            *(self._models_usable_by_alternative(each) for each in (pod, *pod.alternatives) if each.gpus)
        )

    def _models_usable_by_alternative(self, pod: requests.PodRequest) -> frozenset[str]:
        nodes = replace(pod.nodes, closed=()) if pod.nodes.closed else pod.nodes
        key = pod.gpu_models, nodes
        found = self._usable.get(key)
        if found is None and self.fleet is not None:
            shapes = np.unique(
                self.fleet.shape[node_masks.find_eligible_nodes(self.fleet, nodes).allowed_by_permanent_constraints]
            ).tolist()
            there = frozenset(gpu.model.name for shape in shapes for gpu in self.fleet.shapes[shape].machine.gpus)
            if len(self._usable) >= CACHE_SIZE:
                self._usable.clear()
            found = self._usable[key] = frozenset(
                map(strip_resource_prefix, there.intersection(pod.gpu_models or there))
            )
        return found or frozenset()


def count_cluster_gpu_models(fleet: topologies.Topology) -> ClusterModels:
    """Return a topology's GPU counts and memory-based weights by model, and its counts of non-GPU accelerators."""
    counts: Counter[str] = Counter()
    memory_mib: dict[str, int] = {}
    for shape, nodes in Counter(fleet.shape.tolist()).items():
        for gpu in fleet.shapes[shape].machine.gpus:
            counts[strip_resource_prefix(gpu.model.name)] += nodes
            memory_mib[gpu.model.name] = gpu.model.memory_mib
    weights = {
        strip_resource_prefix(name): round(mib / REFERENCE_MIB, 2) or 1.0 for name, mib in sorted(memory_mib.items())
    }
    with_cards = (
        kind
        for kind, on_node in fleet.accelerators.items()
        for card in fleet.nodes[int(on_node.argmax())].accelerators
        if card.kind == kind and accelerator_cards.is_requested_by_product_name(card)
    )
    cards = {kind: int(fleet.accelerators[kind].sum()) for kind in sorted(set(with_cards))}
    return ClusterModels(fleet, dict(sorted(counts.items())), weights, frozenset(memory_mib), cards=cards)


def strip_resource_prefix(name: str) -> str:
    """Strip the device-plugin resource prefix from a GPU model name.

    >>> strip_resource_prefix("nvidia.com/gpu:L40S"), strip_resource_prefix("L40S")
    ('L40S', 'L40S')
    """
    return name.partition(":")[2] if plugin_resources.resource_prefix_of_model(name) else name


@functools.lru_cache(maxsize=CACHE_SIZE)
def canonical_model_name(name: str) -> str:
    """Normalize a GPU model name or product label, so that all aliases of one model compare equal.

    >>> canonical_model_name("NVIDIA-H100-80GB-HBM3-SHARED") == canonical_model_name("nvidia.com/gpu:H100-SXM5-80GB")
    True
    """
    known = gpu_products.find_gpu_model(strip_resource_prefix(name))
    return normalize_model_spelling(known.name if known else strip_resource_prefix(name))


def normalize_model_spelling(name: str) -> str:
    """Lower-case a GPU model name, and strip punctuation, spaces and the NVIDIA prefix.

    >>> normalize_model_spelling("NVIDIA-H100-80GB-HBM3") == normalize_model_spelling("h100 80GB HBM3")
    True
    """
    return "".join(filter(str.isalnum, name.lower())).removeprefix("nvidia")


def allocated_milli_by_model(fleet: topologies.Topology, grants: Iterable[snapshots.Grant]) -> MilliByModel:
    """Return the milli-GPUs in `grants`, by GPU model."""
    milli: Counter[str] = Counter()
    for grant in grants:
        gpus, own = fleet.nodes[grant.node].gpus, grant.gpus
        for gpu in own:
            milli[strip_resource_prefix(gpus[gpu].model.name)] += max(1, grant.gpu_milli // len(own))
    return tuple(sorted(milli.items()))


def restrict_gang_to_models(
    gang: gangs.Gang, models: Collection[str], barred_accelerators: Collection[str] = ()
) -> gangs.Gang:
    """Return `gang` with its requests restricted to the GPU `models`, given by their names in the topology.

    A request for one of the products in `barred_accelerators` fits nowhere afterwards. Request alternatives keep their
    indexes, because placements refer to them.
    """

    def accepted_models(accepted: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(sorted(model for model in models if not accepted or model in accepted)) or (NO_MODEL,)

    def restrict_request(pod: requests.PodRequest) -> requests.PodRequest:
        parts = tuple(replace(part, models=accepted_models(part.models)) for part in pod.gpu_parts)
        own = accepted_models(pod.gpu_models) if pod.gpus else pod.gpu_models
        if any(kind in barred_accelerators for kind, _ in pod.accelerators):
            pod = replace(pod, accelerators=tuple(sorted({**dict(pod.accelerators), NO_MODEL: 1}.items())))
        return replace(
            pod, gpu_models=own, gpu_parts=parts, alternatives=tuple(map(restrict_request, pod.alternatives))
        )

    return replace(gang, roles=tuple(replace(role, request=restrict_request(role.request)) for role in gang.roles))
