"""Which of the links between its nodes a gang can use.

Placement ranks nodes by their hardware. But a pod needs a NIC of its own to use RDMA, and an IMEX channel to use NVLink
to another pod, so a description of the placement must not count on either unless the pods have it.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from scheduler.core.placement import placements
from scheduler.core.placement.links import gang_links
from scheduler.core.snapshot import fabrics, snapshots, topologies


@dataclass(frozen=True, slots=True)
class PodAccess:
    """What a pod has beside the devices of its grant.

    Attributes
    ----------
    nic_resource : str
        The device plugin's resource from which the kubelet gives it NICs, or "".
    may_have_nics : bool
        Whether it may get NICs in yet another way.
    has_channel : bool
    can_share_nics : bool
        Whether it shares the NICs nearest to its GPUs if its grant has none.
    """

    nic_resource: str = ""
    may_have_nics: bool = False
    has_channel: bool = False
    can_share_nics: bool = False


@dataclass(frozen=True, slots=True)
class Access:
    """The limits of a gang's access to the links between its pods. The default has none.

    Attributes
    ----------
    nic_resource : str
        A device plugin's resource from which the kubelet chooses NICs, or "".
    assumes_nics : bool
        The predicted bandwidth needs the NICs beside the GPUs, and the pods may get others.
    lacks_nics : bool
        The predicted bandwidth needs RDMA, and a pod has no NIC.
    lacks_channel : bool
        Pods share a multi-node NVLink domain, and one of them has no IMEX channel.
    shares_nics : bool
        A pod has NICs that other pods may use too, and that its grant omits.
    """

    nic_resource: str = ""
    assumes_nics: bool = False
    lacks_nics: bool = False
    lacks_channel: bool = False
    shares_nics: bool = False

    def bandwidth_mb_s(self, placement: placements.Placement | None) -> int:
        """Return the predicted bandwidth, or 0 if it needs a link that the pods cannot use."""
        return 0 if placement is None or self.lacks_nics or self.lacks_channel else placement.bandwidth_mb_s


UNLIMITED = Access()


def bandwidth_without_access(placement: placements.Placement) -> int:
    """Return the predicted bandwidth if it holds whatever the gang's `Access` is, which decision logs do not record."""
    return placement.bandwidth_mb_s if sum(bool(grant.mask) for grant in placement.grants) == 1 else 0


def find_limits(fleet: topologies.Topology, pods: Sequence[tuple[snapshots.Grant, PodAccess]]) -> Access:
    """Return the limits of a gang, given its pods with GPUs."""
    grants, fabric = [grant for grant, _ in pods], fabrics.nvlink_fabric_index_by_node(fleet)
    joined = [(int(fabric[grant.node]), pod) for grant, pod in pods if fabric[grant.node] >= 0 and not grant.partitions]
    sizes = Counter(domain for domain, _ in joined)
    lacks_channel = any(sizes[domain] > 1 and not pod.has_channel for domain, pod in joined)
    uses_network = lacks_channel or gang_links.interconnect_between_pods(fleet, grants) == "network"
    without_nics = [(fleet.nodes[grant.node], pod) for grant, pod in pods if not grant.nic_mask]
    on_rdma = [
        bool(pod.nic_resource or pod.may_have_nics)
        for node, pod in without_nics
        if uses_network and (node.network_mb_s or any(nic.rdma for nic in node.nics))
    ]
    return Access(
        nic_resource=next((pod.nic_resource for _, pod in without_nics if pod.nic_resource), ""),
        assumes_nics=bool(on_rdma) and all(on_rdma),
        lacks_nics=not all(on_rdma),
        lacks_channel=lacks_channel,
        shares_nics=any(pod.can_share_nics for _, pod in without_nics),
    )


def describe_usable_links(
    fleet: topologies.Topology, placement: placements.Placement, access: Access
) -> gang_links.GangLinks:
    """Return how the devices of a placement are connected, without NVLinks that the pods cannot use."""
    links = gang_links.describe_gang_links(fleet, placement)
    if access.lacks_channel and links.between == "nvlink":
        return gang_links.GangLinks(groups=links.groups, between="network", source=links.source)
    return links
