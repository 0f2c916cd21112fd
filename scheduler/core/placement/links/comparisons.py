"""Compares the links of a placement with the best that its request could get in the empty cluster, and finds out why.

The reasons depend on what is free, so a comparison is made once, when the gang is placed, and then stored.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence, Set
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Literal

import msgspec
import numpy as np

from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import bandwidths, engine, placements, scorings
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.placement.links import better_devices, gang_links, link_access
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import demands, fabrics, fleet_caches, snapshots, topologies

Quality = Literal["best", "worse", "unknown", "single"]
type Kind = Literal["nvlink", "sockets", "nics", "bandwidth", "spread", "network", "rails", "separate-pods", "channel"]
type Reason = Literal["taken", "reserved", "outweighed", "running", "request", "unrecorded"]


class Shortfall(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """One way in which the links of a placement are worse than the best in the cluster.

    For `pods` of its pods, other devices have more "nvlink", fewer "sockets", closer "nics", or more "bandwidth". Or the
    gang is "spread" beyond one domain of `level`, has a slower "network" between its pods than other machines have, uses
    different "rails" on its nodes, has "separate-pods" on a node, which cannot use its NVLinks, or lacks the IMEX
    "channel" that NVLink between pods needs. `bestMbS` is the bandwidth without the shortfall, if that is known.

    The `reason` refers to the time of the placement. The better places were "taken" or unschedulable, or "reserved". Or
    one was free, as on `node`, and was "outweighed" by packing, quotas or placement rules. Or the gang had "running"
    pods that stayed where they were. Or its "request" rules out better links. It is "unrecorded" if Muster found the gang
    running without a stored comparison.
    """

    kind: Kind
    reason: Reason
    pods: int = 0
    best_mb_s: int = 0
    level: str = ""
    node: str = ""


class Comparison(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """How the links of a placement compare with the best that the cluster offered for the same request.

    `quality` is "unknown" without a known shortfall if Muster cannot rule out that other devices are better, and
    "single" if no two devices of the gang communicate.
    """

    quality: Quality
    shortfalls: tuple[Shortfall, ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterAtPlacement:
    """The cluster just after a gang was placed.

    Attributes
    ----------
    snapshot : Snapshot
        It has the gang's grants allocated, and is not changed.
    reservations : sequence of set of str
        The nodes of each reservation for somebody else.
    had_running_pods : bool
    """

    snapshot: snapshots.Snapshot
    reservations: Sequence[Set[str]] = ()
    had_running_pods: bool = False

    @property
    def reserved_nodes(self) -> set[str]:
        return set[str]().union(*self.reservations)


def rate_placement_link_quality(
    gang: gangs.Gang,
    placement: placements.Placement,
    score: scorings.Scoring,
    tiers: bandwidths.Tiers = bandwidths.DEFAULT,
    moment: ClusterAtPlacement | None = None,
) -> Comparison:
    """Rate a placement's device and network links against the best that the cluster could give `gang` as submitted.

    The result is best, worse (with the shortfalls), unknown, or single if no devices communicate. Without `moment`,
    the cluster's state at placement, the reasons for the shortfalls are not known.
    """
    fleet, grants = score.topology, placement.grants
    is_joint = gang.communicates and sum(bool(grant.mask) for grant in grants) > 1
    linked = [rank for rank, grant in enumerate(grants) if _has_communicating_devices(grant)]
    if not (linked or is_joint):
        return Comparison(quality="single")
    search = _ShortfallFinder(gang, placement, score, tiers, moment)
    shortfalls = (
        *search.link_shortfalls_inside_pods(linked),
        *(search.link_shortfalls_between_pods() if is_joint else ()),
    )
    if shortfalls:
        return Comparison(quality="worse", shortfalls=shortfalls)
    if is_joint and (faster := search.compare_with_faster_machines()):
        return faster
    is_open = any(_has_uncertain_links(fleet, grants[rank]) for rank in linked) or (
        is_joint and search.fits_smaller_domain_on_any_model()
    )
    return Comparison(quality="unknown" if is_open else "best")


def limit_to_access(comparison: Comparison, placement: placements.Placement, access: link_access.Access) -> Comparison:
    """Correct a comparison of the hardware for the links that the pods cannot use, or that Muster has not chosen."""
    shortfalls = list(comparison.shortfalls)
    if access.lacks_nics or access.lacks_channel:
        shortfalls = [
            msgspec.structs.replace(each, best_mb_s=0)
            if each.kind == "separate-pods" and len(placement.nodes) > 1
            else each
            for each in shortfalls
            if each.kind != "network"
        ]
    if access.lacks_channel and placement.gang.communicates:
        shortfalls.insert(0, Shortfall(kind="channel", reason="request"))
    if shortfalls:
        return Comparison(quality="worse", shortfalls=tuple(shortfalls))
    has_unknown_nics = bool(access.nic_resource) or (access.assumes_nics and placement.gang.communicates)
    is_open = comparison.quality == "worse" or (comparison.quality == "best" and has_unknown_nics)
    return Comparison(quality="unknown") if is_open else comparison


@fleet_caches.cache_per_topology(64)
def _bandwidth_to_other_pods_by_layout(fleet: topologies.Topology, gpus: int) -> dict[int, int]:
    """Return the MB/s at which a pod with `gpus` GPUs reaches other pods, for each hardware layout that can hold it."""
    fabric = fabrics.nvlink_fabric_index_by_node(fleet)
    in_fabric = set(fleet.shape[fabric >= 0].tolist())
    return {
        index: layout.all_reduce_mb_s((1 << layout.gpus) - 1)
        if index in in_fabric
        else bandwidths.network_bandwidth_of_gpus(layout, (1 << gpus) - 1)
        for index, layout in enumerate(fleet.shapes)
        if layout.gpus >= gpus
    }


def _has_uncertain_links(fleet: topologies.Topology, grant: snapshots.Grant) -> bool:
    """Return whether Muster knows too little about a pod's devices to rule out that others are better."""
    links = gang_links.describe_links_of_grant(fleet, grant)
    lacks_numa = links.source != "discovered" and not links.numa_nodes and links.gpus < fleet.gpus[grant.node]
    return bool(lacks_numa) or links.path == "unknown" or "unknown" in links.nics


def _has_communicating_devices(grant: snapshots.Grant) -> bool:
    """Return whether a pod has two devices that communicate. MIG partitions are isolated from each other."""
    return bool(grant.mask and (grant.nic_mask or (grant.mask.bit_count() > 1 and not grant.partitions)))


@dataclass(frozen=True, slots=True)
class _ShortfallFinder:
    """Finds the respects in which a placement's links are worse than the best in the cluster, and the reasons."""

    gang: gangs.Gang
    placement: placements.Placement
    score: scorings.Scoring
    tiers: bandwidths.Tiers
    moment: ClusterAtPlacement | None

    @property
    def topology(self) -> topologies.Topology:
        return self.score.topology

    def link_shortfalls_inside_pods(self, ranks: Collection[int]) -> Iterator[Shortfall]:
        """Yield each way in which the pods' own GPUs and NICs are linked worse than the empty cluster would allow.

        The reason of each shortfall is that of the first pod that has it.
        """
        grants, wanted = self.placement.grants, self._demands_by_rank()
        counts, first = Counter[tuple[object, ...]](), dict[tuple[object, ...], int]()
        for rank in (rank for rank in ranks if rank < len(wanted) and wanted[rank].gpus):
            grant = grants[rank]
            alike: tuple[object, ...] = wanted[rank], self.topology.shape[grant.node], grant.mask, grant.nic_mask
            counts[alike] += 1
            first.setdefault(alike, rank)
        found: dict[Kind, Shortfall] = {}
        for alike, rank in first.items():
            own = better_devices.device_links_and_bandwidth(self.topology, grants[rank])
            if (best := better_devices.best_devices_in_empty_cluster(self.topology, wanted[rank], own)) is None:
                continue
            kinds = better_devices.list_link_improvements(own, best)
            if new := [kind for kind in kinds if kind not in found]:
                reason, node = self._reason_for_worse_devices(grants[rank], wanted[rank], own)
                for kind in new:
                    mb_s = best.mb_s if kind in ("nvlink", "bandwidth") else 0
                    found[kind] = Shortfall(kind=kind, reason=reason, best_mb_s=mb_s, node=node)
            for kind in kinds:
                found[kind] = msgspec.structs.replace(found[kind], pods=found[kind].pods + counts[alike])
        return iter(found.values())

    def link_shortfalls_between_pods(self) -> Iterator[Shortfall]:
        """Yield each way in which the pods are linked to each other worse than they could be, such as a wider domain."""
        if spread := self._find_needless_domain_spanning():
            yield spread
        if gang_links.interconnect_between_pods(self.topology, self.placement.grants) == "network":
            yield from filter(None, (self._find_nic_rail_mismatch(), self._find_unused_nvlinks_between_pods()))

    def _demands_by_rank(self) -> list[demands.CompiledRequest]:
        """Return what each pod requested. Of alternative requests, it is the one that the pod got."""
        choices = self.placement.choices or (0,) * len(self.placement.grants)
        known: dict[tuple[str, int], demands.CompiledRequest] = {}
        for (_, role, _), choice in zip(self.gang.pods_in_rank_order(), choices, strict=False):
            if (role.name, choice) not in known:
                request: requests.PodRequest = (role.request, *role.request.alternatives)[choice]
                known[role.name, choice] = self.score.compile_request(request)
        return [
            known[role.name, choice]
            for (_, role, _), choice in zip(self.gang.pods_in_rank_order(), choices, strict=False)
        ]

    def _snapshot_without_grants(self, grants: Collection[snapshots.Grant]) -> snapshots.Snapshot:
        """Return a copy of the snapshot from the time of the placement, in which these grants are free."""
        assert self.moment is not None
        free = self.moment.snapshot.copy()
        for grant in grants:
            free.release(grant)
        return free

    def _reason_for_worse_devices(
        self, grant: snapshots.Grant, pod: demands.CompiledRequest, granted_devices: better_devices.DeviceOption
    ) -> tuple[Reason, str]:
        """Return why a pod did not get better-linked devices, and a node on which some were free, or ""."""
        if self.moment is None or self.moment.had_running_pods:
            return "running" if self.moment else "unrecorded", ""
        free, is_reserved = self._snapshot_without_grants([grant]), np.zeros(len(self.topology.nodes), dtype=np.bool_)
        is_reserved[[self.topology.row[node] for node in self.moment.reserved_nodes if node in self.topology.row]] = (
            True
        )
        if other := better_devices.find_better_free_devices(free, pod, granted_devices, ~is_reserved):
            return "outweighed", self.topology.nodes[other.node].name
        return "reserved" if is_reserved.any() and better_devices.find_better_free_devices(
            free, pod, granted_devices, is_reserved
        ) else "taken", ""

    def fits_smaller_domain_on_any_model(self) -> bool:
        """Return whether a smaller domain could hold the gang on any GPU model. Its links may be better or worse."""
        placed = gangs.truncate_to_first_pods(self.gang, len(self.placement.grants))
        return any(
            self._fits_in_one_domain(node_capacity.empty_cluster_snapshot(self.topology), placed, level)
            for level in self._levels_below_placement()[:1]
        )

    def compare_with_faster_machines(self) -> Comparison | None:
        """Rate the placement against machines with faster links between pods, or return None if none can hold the gang."""
        fleet, grants = self.topology, [grant for grant in self.placement.grants if grant.mask]
        speeds = _bandwidth_to_other_pods_by_layout(fleet, min(grant.mask.bit_count() for grant in grants))
        enough = better_devices.FASTER_PERCENT * min(speeds[int(fleet.shape[grant.node])] for grant in grants)
        models = {
            fleet.shapes[index].machine.gpus[0].model.name for index, mb_s in speeds.items() if 100 * mb_s >= enough
        }
        if (gang := self._gang_restricted_to(models)) is None:
            return None
        best = engine.place(node_capacity.empty_cluster_snapshot(fleet), gang, self.score, self.tiers)
        if not isinstance(best, placements.Placement):
            return None
        if not self._is_faster(best):
            return Comparison(quality="unknown")
        reason = self._reason_for_missing(
            gang, lambda free, each: self._is_faster(engine.place(free, each, self.score, self.tiers))
        )
        return Comparison(quality="worse", shortfalls=(Shortfall(kind="network", reason=reason),))

    def _is_faster(self, other: placements.Placement | reasons.Rejection) -> bool:
        mb_s = other.bandwidth_mb_s if isinstance(other, placements.Placement) else 0
        return 100 * mb_s >= better_devices.FASTER_PERCENT * self.placement.bandwidth_mb_s > 0

    def _levels_below_placement(self) -> Sequence[str]:
        """Return the levels between that of the placement and the node, widest first."""
        levels = self.topology.tree.levels
        is_known = {self.placement.level, *engine.hard_constraint_levels(self.gang)} <= set(levels)
        return levels[levels.index(self.placement.level) + 1 : -1] if is_known else ()

    def _find_needless_domain_spanning(self) -> Shortfall | None:
        """Return a shortfall if the gang spans several domains of a level although one could hold it, otherwise None.

        The shortfall names the finest such level above the node.
        """
        if not (finer := self._levels_below_placement()):
            return None
        # Other machines need not be better, so only the GPU models that the gang got are compared.
        grants, nodes = self.placement.grants, self.topology.nodes
        models = {nodes[each.node].gpus[gpu].model.name for each in grants for gpu in each.gpus[:1]}
        placed = self._gang_restricted_to(models) or gangs.truncate_to_first_pods(self.gang, len(grants))
        # A gang that fits into one domain also fits into the domains above it, so most gangs need only the first trial.
        empty, best = node_capacity.empty_cluster_snapshot(self.topology), ""
        for level in finer:
            if not self._fits_in_one_domain(empty, placed, level):
                break
            best = level
        if not best:
            return None
        reason = self._reason_for_missing(placed, lambda free, gang: self._fits_in_one_domain(free, gang, best))
        return Shortfall(kind="spread", reason=reason, level=best)

    def _gang_restricted_to(self, models: Set[str]) -> gangs.Gang | None:
        """Return the placed pods, restricted to some GPU models, or None if a role accepts none of them."""
        if not models:
            return None
        placed, roles = gangs.truncate_to_first_pods(self.gang, len(self.placement.grants)), []
        for role in placed.roles:
            own = tuple(sorted(set(role.request.gpu_models or models) & models)) if role.request.gpus else ()
            if role.request.gpus and not (own or role.request.alternatives):
                return None
            roles.append(replace(role, request=replace(role.request, gpu_models=own)) if own else role)
        return replace(placed, roles=tuple(roles), min_member=0)

    def _reason_for_missing(
        self, placed_gang: gangs.Gang, is_possible: Callable[[snapshots.Snapshot, gangs.Gang], bool]
    ) -> Reason:
        """Return why the gang did not get a better place, given a test of whether a snapshot has one."""
        if self.moment is None or self.moment.had_running_pods:
            return "running" if self.moment else "unrecorded"
        free = self._snapshot_without_grants(self.placement.grants)
        if not is_possible(free, placed_gang):
            return "taken"
        is_open = not self.moment.reservations or is_possible(
            free, gangs.with_excluded_domains(placed_gang, self.moment.reserved_nodes)
        )
        return "outweighed" if is_open else "reserved"

    def _fits_in_one_domain(self, snapshot: snapshots.Snapshot, gang: gangs.Gang, level: str) -> bool:
        """Return whether all pods of a gang fit in a single domain of `level`."""
        whole = replace(gang, min_member=0, constraint=replace(gang.constraint, required=level))
        return engine.minimum_size_fits(snapshot, whole, self.score, self.tiers)

    def _find_nic_rail_mismatch(self) -> Shortfall | None:
        """Return a shortfall if identically wired nodes use NICs on different rails, otherwise None.

        A rail is the ports of one index on all nodes. Traffic between such nodes must change rails.
        """
        nics_by_node: dict[int, int] = {}
        for grant in self.placement.grants:
            if grant.mask and grant.nic_mask:
                nics_by_node[grant.node] = nics_by_node.get(grant.node, 0) | grant.nic_mask
        layouts = {self.topology.shape[node] for node in nics_by_node}
        if len(layouts) != 1:
            return None
        on_same_ports = self.topology.shapes[layouts.pop()].tables.wires.nics_on_same_ports
        masks = sorted(set(map(on_same_ports, nics_by_node.values())), key=int.bit_count)
        if all(not a & ~b for a, b in pairwise(masks)):
            return None
        if self.moment is None or self.moment.had_running_pods:
            return Shortfall(kind="rails", reason="running" if self.moment else "unrecorded")
        common = -1
        for node, mask in nics_by_node.items():
            common &= on_same_ports(mask | int(self.moment.snapshot.nic_mask[node]))
        return Shortfall(kind="rails", reason="taken" if common.bit_count() < masks[-1].bit_count() else "outweighed")

    def _find_unused_nvlinks_between_pods(self) -> Shortfall | None:
        """Return a shortfall if pods that share a node would be faster as one pod, which could use its NVLinks."""
        grants, unions = self.placement.grants, dict[int, int]()
        for grant in grants:
            unions[grant.node] = unions.get(grant.node, 0) | grant.mask
        shared = {grant.node for grant in grants if grant.mask and grant.mask != unions[grant.node]}
        joined = (
            gang_links.describe_links_of_grant(self.topology, snapshots.Grant(node, unions[node], snapshots.FULL))
            for node in shared
        )
        if not any(links.path in ("nvlink", "mixed") for links in joined):
            return None
        mb_s = role_choice.bandwidth_ignoring_pod_isolation(self.topology, grants, self.score, self.tiers)
        is_slower = 100 * mb_s >= better_devices.FASTER_PERCENT * self.placement.bandwidth_mb_s > 0
        return Shortfall(kind="separate-pods", reason="request", best_mb_s=mb_s) if is_slower else None
