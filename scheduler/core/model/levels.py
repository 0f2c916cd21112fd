"""The node labels that define topology levels, with the levels' order and names.

References
----------
Kubernetes well-known labels; Topograph node labels (``network.topology.nvidia.com`` up to 0.5, ``topograph.run`` since
1.0); GKE, EKS and OCI documentation of their topology labels; NVIDIA GPU feature discovery (``nvidia.com/gpu.clique``).
"""

from collections.abc import Iterable, Mapping, Sequence

from scheduler.core.model import nodes

LAYERS = range(16)
"""The numbers that a label of a network layer may end in. AWS counts from the top, and Topograph from the leaf."""

COARSE_LABELS = ("topology.kubernetes.io/region", "topology.kubernetes.io/zone")
FINE_LABELS = (
    "network.topology.nvidia.com/datacenter",
    "network.topology.nvidia.com/core",
    "network.topology.nvidia.com/spine",
    "network.topology.nvidia.com/block",
    "network.topology.nvidia.com/leaf",
    *(f"fabric.topograph.run/tier-{tier}" for tier in reversed(LAYERS)),
    *(f"topology.k8s.aws/network-node-layer-{layer}" for layer in LAYERS),
    "cloud.google.com/gce-topology-block",
    "cloud.google.com/gce-topology-subblock",
    "oci.oraclecloud.com/rdma.hpc_island_id",
    "oci.oraclecloud.com/rdma.network_block_id",
    "oci.oraclecloud.com/rdma.local_block_id",
    "muster.dev/block",
    "muster.dev/rack",
    "network.topology.nvidia.com/accelerator",
    "accelerator.topograph.run/domain",
    "accelerator.topograph.run/sub-domain",
    "nvidia.com/gpu.clique",
)
"""Standard topology labels, coarsest first. Custom labels go between these two lists. Unused ones are skipped."""

IMEX_REACH = "nvidia-imex reach"
"""An internal topology key. Each node without a working IMEX daemon has a value of its own, and all others share one."""

CLIQUE = "nvidia.com/gpu.clique"
"""The label of a multi-node NVLink domain, ``clusterUUID.cliqueId``. The value that the GPUs report overrides it."""

NODE_POOL, TPU_TOPOLOGY = "cloud.google.com/gke-nodepool", "cloud.google.com/gke-tpu-topology"
"""On GKE, a node pool with the label `TPU_TOPOLOGY` is one TPU slice, which workloads select by `NODE_POOL`.

Other node pools are not a topology level, because they span zones and racks.
"""

NVLINK_LEVEL = "nvlink-domain"
HOSTNAME = "kubernetes.io/hostname"
"""The last level of many Kueue Topologies. It maps to the node level, which always exists."""

NO_CLUSTER = "00000000-0000-0000-0000-000000000000"
"""The cluster UUID that NVML reports for a GPU outside any multi-node NVLink fabric."""


def merge_topology_label_orders(orders: Iterable[Sequence[str]]) -> tuple[str, ...]:
    """Merge several coarse-to-fine lists of topology labels with the built-in ones. Earlier lists win conflicts.

    Examples
    --------
    >>> merged = merge_topology_label_orders([("x/block", "x/rack"), ("x/block", "x/row", "x/rack")])
    >>> [key for key in merged if key not in FINE_LABELS]
    ['topology.kubernetes.io/region', 'topology.kubernetes.io/zone', 'x/block', 'x/row', 'x/rack']
    """
    merged: list[str] = []
    for order in orders:
        for i, key in enumerate(order):
            behind = [merged.index(other) + 1 for other in order[:i] if other in merged]
            _insert_if_missing(
                merged, key, max(behind) if behind else _first_index_of_any(merged, order[i + 1 :], len(merged))
            )
    for i, key in reversed(list(enumerate(COARSE_LABELS))):
        _insert_if_missing(merged, key, _first_index_of_any(merged, COARSE_LABELS[i + 1 :], 0))
    given = [(i, key) for i, key in enumerate(FINE_LABELS) if key in merged]
    for i, key in enumerate(FINE_LABELS):
        _insert_if_missing(
            merged, key, _first_index_of_any(merged, [finer for j, finer in given if j > i], len(merged))
        )
    return tuple(merged)


def _insert_if_missing(merged: list[str], key: str, index: int) -> None:
    if key not in merged:
        merged.insert(index, key)


def _first_index_of_any(merged: Sequence[str], finer: Sequence[str], default: int) -> int:
    """Return the lowest index in `merged` of any label in `finer`, or `default`."""
    return min((merged.index(key) for key in finer if key in merged), default=default)


def level_names_by_label(keys: Sequence[str]) -> dict[str, str]:
    """Map each topology label to its level name: the part after the last ``/``, or the whole key if that is ambiguous.

    A label called ``node`` or ``cluster`` gets a prefix, because those levels always exist.

    Examples
    --------
    >>> level_names_by_label(("topology.kubernetes.io/zone", "a.example/rack", "b.example/rack"))
    {'topology.kubernetes.io/zone': 'zone', 'a.example/rack': 'a.example/rack', 'b.example/rack': 'b.example/rack'}
    >>> level_names_by_label(("node", "example/cluster"))
    {'node': 'label.node', 'example/cluster': 'example/cluster'}
    """
    short = {key: NVLINK_LEVEL if key == CLIQUE else key.rpartition("/")[2] for key in keys}
    taken = ["cluster", "node", *short.values()]
    whole = {key: f"label.{key}" if key in taken[:2] else key for key in keys}
    return {key: name if taken.count(name) == 1 else whole[key] for key, name in short.items()}


def level_names_by_spelling(level_by_label: Mapping[str, str]) -> dict[str, str]:
    """Map every accepted spelling of a level to its name: the name, the label key, and the key's suffix if unambiguous."""
    short: dict[str, list[str]] = {}
    for key, level in level_by_label.items():
        short.setdefault(key.rpartition("/")[2], []).append(level)
    single = {name: levels[0] for name, levels in short.items() if len(levels) == 1 and name not in ("cluster", "node")}
    always = {"cluster": "cluster", "node": "node", HOSTNAME: "node"}
    return single | dict(level_by_label) | {level: level for level in level_by_label.values()} | always


def node_domain_for_label(machine: nodes.NodeTopology, labels: Mapping[str, str], key: str) -> str:
    """Return a node's value for the topology label `key`, or "". For the NVLink clique, the GPUs' own fabric ID wins."""
    if key != CLIQUE:
        return labels.get(key, "")
    fabrics = {gpu.fabric_id for gpu in machine.gpus if gpu.fabric_id or not gpu.stays_in_mig_mode}
    fabric = fabrics.pop() if len(fabrics) == 1 else ""
    fabric = fabric or labels.get(key, "")
    return "" if fabric.startswith(NO_CLUSTER) else fabric
