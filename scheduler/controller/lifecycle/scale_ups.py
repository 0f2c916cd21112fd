"""Follows the progress of one gang's request for nodes, and pauses a request that only keeps empty nodes alive.

An autoscaler removes no node on which a pending pod would fit. If it can add only some of a gang's nodes, they stay for
as long as the pods are marked unschedulable.
"""

import math
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.controller.lifecycle.views.capacity.node_demand import Supply
from scheduler.core.gang.parts.node_supplies import NodeGroup

SETTLE_S = 30.0
"""The nodes of one request join within about this time of each other. Only then is it clear which domain got most."""

PAUSES = (2, 4, 8, 16)
"""The lengths of successive pauses, in timeouts. By default cluster-autoscaler removes a node after ten idle minutes."""


class Unmet(NamedTuple):
    """Pods that need `more` devices each have requested nodes in a group of so many `devices`."""

    devices: int
    more: int
    since: float


@dataclass(slots=True, eq=False)
class ScaleUp:
    """The state of a gang's request for nodes.

    Attributes
    ----------
    expected : bool
        Whether the cluster is expected to grow, so that a gang which is too large for it is shown as waiting.
    over_quota : bool
        Whether the request is withheld, because the tenant's quota would leave the new nodes idle.
    stalled : bool
        Whether the request has made no progress within the timeout.
    supply_when_paused : Supply or None
        The gang's nodes when the request was paused, or None if it is not paused.
    due_at : float
        When the pause or the timeout ends.
    domains : dict of group to domain
        Where each group of pods requests its nodes. A change while nodes are starting would order them twice.
    tried : Counter of domain
        How often a request has been paused there.
    delay_s : float or None
        How long the gang waits for other gangs to end before it requests nodes, once that is decided.
    allotted : float or None
        For how many pods its tenant's limits allow nodes, beside other requests. None until that is decided.
    since : float
        Since when they have allowed any.
    timeouts : int
        How often the request has made no progress within the timeout.
    check_at : float
        When to look again whether the request has failed.
    """

    expected: bool = False
    over_quota: bool = False
    stalled: bool = False
    supply_when_paused: Supply | None = None
    due_at: float = math.inf
    domains: dict[str, str] = field(default_factory=dict)
    tried: Counter[str] = field(default_factory=Counter)
    delay_s: float | None = None
    allotted: float | None = None
    since: float = math.inf
    timeouts: int = 0
    check_at: float = -math.inf
    _unmet: dict[NodeGroup, Unmet] = field(default_factory=dict)
    _pauses: int = 0
    _most_usable: int = -1
    _nodes: float = math.inf
    _grew_at: float = -math.inf
    _settled_at: float = math.inf

    @property
    def reported(self) -> tuple[object, ...]:
        """The fields that the gang's status depends on."""
        return self.expected, self.over_quota, self.stalled, self.supply_when_paused

    @property
    def settles(self) -> bool:
        """Whether nodes have just joined, and more of the same request may follow."""
        return self._settled_at < math.inf

    @property
    def has_grown(self) -> bool:
        """Whether a node that suits the gang has joined during the request."""
        return self._grew_at > -math.inf

    def allot(self, pods: float | None, now: float) -> bool:
        """Set `allotted`, and return whether it has changed."""
        before, self.allotted = self.allotted, pods
        if pods is not None:
            self.since = min(self.since, now) if pods else math.inf
        return pods != before

    def withheld(self) -> ScaleUp:
        """Return the request of a gang that lacks quota. It begins again later, but keeps its place among the others."""
        return ScaleUp(over_quota=True, delay_s=self.delay_s, allotted=self.allotted, timeouts=self.timeouts)

    def note_unmet(self, present: Mapping[NodeGroup, Unmet]) -> Mapping[NodeGroup, Unmet]:
        """Record where the pods request nodes now. Return that with the times since which no such node has come or gone."""
        before, self._unmet = self._unmet, dict(present)
        for group in before.keys() & present.keys():
            if abs(before[group].devices - present[group].devices) < present[group].more:
                self._unmet[group] = before[group]
        return self._unmet

    def advance(self, supply: Supply, pods: int, autoscaled: bool, timeout_s: float, now: float) -> float:
        """Take note of the nodes for a gang's `pods` pending pods, and return when to do so again."""
        usable = min(supply.usable, 2 * pods)  # so that nodes in the wrong domains can't count as progress forever
        progress = usable > self._most_usable
        if supply.nodes > self._nodes:
            self._grew_at, self._settled_at = now, min(self._settled_at, now + SETTLE_S)
        self._nodes = supply.nodes
        if progress and now < self._grew_at + timeout_s:  # a node becomes usable some time after it has joined
            self._settled_at, self.domains = now + SETTLE_S, {}
        if now >= self._settled_at:
            self._settled_at = math.inf
        # Pods that have ended since the pause may have freed the rest of the pool's limit.
        resumes = self.supply_when_paused and (
            now >= self.due_at or 0 < pods - self.supply_when_paused.free <= self.supply_when_paused.busy - supply.busy
        )
        if progress or resumes:
            self.stalled, self.supply_when_paused, self._most_usable, self.due_at = False, None, usable, now + timeout_s
        if not autoscaled and not self.has_grown:
            return math.inf
        if now >= self.due_at:
            self.stalled, self.due_at, self.timeouts = True, now + timeout_s, self.timeouts + 1
            if supply.empty:
                self._pause(supply, timeout_s, now)
        return min(self.due_at, self._settled_at, now + timeout_s)

    def _pause(self, supply: Supply, timeout_s: float, now: float) -> None:
        self.supply_when_paused, self.due_at = supply, now + timeout_s * PAUSES[min(self._pauses, len(PAUSES) - 1)]
        self._pauses += 1
        self.tried.update(set(self.domains.values()))
        self.domains = {}
