"""The questions that a diagnosis asks the engine about one gang. None changes the machine."""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from scheduler.gang import decision_machine, queues
from scheduler.gang.reservations import followed_gangs
from scheduler.model import gangs, reasons, requests
from scheduler.placement import engine
from scheduler.placement.feasibility import node_capacity, refusals, role_pools
from scheduler.snapshot import snapshots, topologies


@dataclass
class Probe:
    """A refused gang; without an `entry` in the queue it runs, and all its pods are recreated."""

    machine: decision_machine.Machine
    gang: gangs.Gang
    entry: queues.Waiting | None = None

    @property
    def fleet(self) -> topologies.Topology:
        """Return the nodes."""
        return self.machine.scoring.topology

    @cached_property
    def asked(self) -> gangs.Gang:
        """Return the gang as the engine is asked for it: with its followers, and without the domains it may not use."""
        if self.entry is None:
            return followed_gangs.with_followers(self.machine.asked(self.gang), self.fleet)
        return self.machine.asked_whole(self.entry)

    @cached_property
    def free(self) -> snapshots.Snapshot:
        """Return the capacity that the gang may use now."""
        return self.machine.open_to(self.gang, () if self.entry else self.machine.held[self.gang.name].placement.grants)

    @property
    def idle(self) -> snapshots.Snapshot:
        """Return the capacity that it could use if nothing ran."""
        return self.machine.idle_for(self.gang) or node_capacity.empty_fleet(self.fleet)

    def fits(self, gang: gangs.Gang) -> bool:
        """Return whether a variant of the gang has a placement now."""
        return engine.fits(self.free, gang, self.machine.scoring, self.machine.tiers)

    def refuse(self, gang: gangs.Gang, free: snapshots.Snapshot | None = None, within: int = 0) -> reasons.Rejection:
        """Return what counting shows a variant to lack; `SEARCH_LIMIT` if it shows nothing."""
        wanted = [self.machine.scoring.demand(role.request) for role in gang.roles]
        return refusals.refuse(free or self.free, gang, wanted, within)

    def short(self, gang: gangs.Gang, within: int = 0) -> reasons.Rejection | None:
        """Return what the roles of a variant lack together on the nodes that they may use, with any alternatives."""
        wanted = [role_pools.least(role.request, self.machine.scoring.demand) for role in gang.roles]
        return role_pools.short(self.free, gang, wanted, within)

    def when_empty(self, *asked: requests.PodRequest) -> NDArray[np.int64]:
        """Return by node of the empty fleet how many pods of each request it holds, summed."""
        empty, demand = node_capacity.empty_fleet(self.fleet), self.machine.scoring.demand
        return np.asarray(sum(node_capacity.pods_that_fit(empty, demand(pod)).astype(np.int64) for pod in asked))
