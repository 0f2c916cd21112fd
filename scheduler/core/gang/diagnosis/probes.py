"""Read-only placement queries that a diagnosis runs for one gang."""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import decision_machine
from scheduler.core.gang.constraints import followed_gangs
from scheduler.core.gang.parts import queues
from scheduler.core.gang.queries import placing
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.placement import engine
from scheduler.core.placement.feasibility import node_capacity, refusals, role_pools
from scheduler.core.snapshot import snapshots, topologies


@dataclass
class PlacementProbe:
    """Read-only placement queries about a gang that does not fit.

    Without a queue `entry`, the gang holds devices and all its pods are being recreated.
    """

    machine: decision_machine.MachineView
    gang: gangs.Gang
    entry: queues.QueueEntry | None = None

    @property
    def fleet(self) -> topologies.Topology:
        return self.machine.scoring.topology

    @cached_property
    def effective_request(self) -> gangs.Gang:
        """The gang as it is placed: with its excluded domains, and with the pods that its controller will create later."""
        if self.entry is None:
            return followed_gangs.add_all_future_followers(
                placing.build_restricted_request(self.machine, self.gang), self.fleet
            )
        return placing.build_request_for_waiting_gang(self.machine, self.entry)

    @cached_property
    def free_capacity(self) -> snapshots.Snapshot:
        """Return the capacity that the gang may use now."""
        return self.machine.capacity.free_capacity_for(
            self.gang, () if self.entry else self.machine.placed_gangs[self.gang.name].placement.grants
        )

    @property
    def capacity_if_cluster_idle(self) -> snapshots.Snapshot:
        """The capacity that the gang could use if nothing were running."""
        return self.machine.capacity.empty_cluster_with_outages(self.gang) or node_capacity.empty_cluster_snapshot(
            self.fleet
        )

    def fits_now(self, gang: gangs.Gang) -> bool:
        """Return whether `gang`, a variant of the probed gang, fits now."""
        return engine.minimum_size_fits(self.free_capacity, gang, self.machine.scoring, self.machine.tiers)

    def rejection_from_resource_totals(
        self, gang: gangs.Gang, free: snapshots.Snapshot | None = None, within: int = 0
    ) -> reasons.Rejection:
        """Return the shortage that counting resources proves for `gang`, or a `SEARCH_LIMIT` rejection if it proves none."""
        wanted = [self.machine.scoring.compile_request(role.request) for role in gang.roles]
        return refusals.diagnose_rejection(free or self.free_capacity, gang, wanted, within)

    def may_fit_when_idle(self, gang: gangs.Gang) -> bool:
        """Return whether counting resources leaves it possible that `gang` fits once nothing else runs."""
        return (
            self.rejection_from_resource_totals(gang, self.capacity_if_cluster_idle).reason
            is reasons.Reason.SEARCH_LIMIT
        )

    def find_shortage_on_usable_nodes(self, gang: gangs.Gang, within_domain: int = 0) -> reasons.Rejection | None:
        """Return the combined shortage of the gang's roles on their usable nodes, whichever alternatives they get, or None."""
        wanted = [
            role_pools.lower_bound_demand_of_alternatives(role.request, self.machine.scoring.compile_request)
            for role in gang.roles
        ]
        return role_pools.find_shared_pool_shortage(self.free_capacity, gang, wanted, within_domain)

    def pod_capacity_of_empty_nodes(self, *pod_requests: requests.PodRequest) -> NDArray[np.int64]:
        """Return how many pods each node could hold if it were empty, summed over the given requests."""
        empty, demand = node_capacity.empty_cluster_snapshot(self.fleet), self.machine.scoring.compile_request
        return np.asarray(
            sum(node_capacity.count_fitting_pods_by_node(empty, demand(pod)).astype(np.int64) for pod in pod_requests)
        )
