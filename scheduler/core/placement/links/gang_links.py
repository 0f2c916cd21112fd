"""How the devices of all pods of a placement are connected, inside the pods and between them."""

from collections import Counter
from collections.abc import Sequence
from typing import Literal

import msgspec

from scheduler.core.placement import placements
from scheduler.core.placement.links import pod_links
from scheduler.core.snapshot import fabrics, fleet_caches, snapshots, topologies

type Between = Literal["none", "nvlink", "network"]


class LinkedPods(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """The number of a gang's pods whose own devices are connected in the same way."""

    pods: int
    links: pod_links.PodLinks


class GangLinks(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """How the devices of a placement are connected.

    `groups` has the pods with GPUs or NICs, the largest group first. `between` is how the pods' GPUs reach each other:
    over "nvlink" in one multi-node NVLink domain, else over the "network", even on one node. It is "none" for a single
    pod and for pods that do not communicate. `source` is the least certain one of all nodes.
    """

    groups: tuple[LinkedPods, ...]
    between: Between
    source: pod_links.Source


def describe_gang_links(fleet: topologies.Topology, placement: placements.Placement) -> GangLinks:
    """Return how the devices of a placement are connected."""
    counts = Counter(
        describe_links_of_grant(fleet, grant) for grant in placement.grants if grant.mask or grant.nic_mask
    )
    sources = {links.source for links in counts}
    ordered = list(pod_links.SOURCES.values())
    return GangLinks(
        groups=tuple(LinkedPods(pods=pods, links=links) for links, pods in counts.most_common()),
        between=interconnect_between_pods(fleet, placement.grants) if placement.gang.communicates else "none",
        source=max(sources, key=ordered.index, default="unknown"),
    )


def interconnect_between_pods(fleet: topologies.Topology, grants: Sequence[snapshots.Grant]) -> Between:
    """Return how the GPUs of different pods reach each other: "nvlink", "network", or "none" below two GPU pods.

    It is "nvlink" only if all are in one NVLink fabric and none is in MIG mode; see
    `bandwidths.bandwidth_between_colocated_pods`.
    """
    with_gpus = [grant for grant in grants if grant.mask]
    if len(with_gpus) < 2:
        return "none"
    domains = set(fabrics.nvlink_fabric_index_by_node(fleet)[[grant.node for grant in with_gpus]].tolist())
    if len(domains) > 1 or -1 in domains or any(grant.partitions for grant in with_gpus):
        return "network"
    gpus = (fleet.nodes[grant.node].gpus[index] for grant in with_gpus for index in grant.gpus)
    return "network" if any(gpu.stays_in_mig_mode for gpu in gpus) else "nvlink"


def describe_links_of_grant(fleet: topologies.Topology, grant: snapshots.Grant) -> pod_links.PodLinks:
    """Return `pod_links.describe_pod_links` for a grant. Nodes with the same wiring share the result."""
    return _describe_links_cached(
        fleet, int(fleet.shape[grant.node]), grant.mask, grant.milli, grant.partitions, grant.nic_mask
    )


@fleet_caches.cache_per_topology(1 << 12)
def _describe_links_cached(
    fleet: topologies.Topology,
    layout_index: int,
    gpu_mask: int,
    milli_per_gpu: int,
    partitions: tuple[tuple[int, int], ...],
    nic_mask: int,
) -> pod_links.PodLinks:
    """Return how some devices are connected on nodes of one hardware layout."""
    grant = snapshots.Grant(0, gpu_mask, milli_per_gpu, partitions=partitions, nic_mask=nic_mask)
    return pod_links.describe_pod_links(fleet.shapes[layout_index].machine, grant)
