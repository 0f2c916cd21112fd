"""Remembers the opportunity cost of a pod of whole GPUs for each state of a node.

Jobs come in a few sizes, so nodes keep returning to the same states, also in the snapshots of victim searches.
"""

from dataclasses import dataclass, field

import numpy as np

from scheduler.core.model import requests
from scheduler.core.placement.score import cost_rows, opportunity, tables
from scheduler.core.snapshot import demands, topologies

FEW = 128
"""The most changed nodes that are looked up. More are scored faster together."""

MAX_COSTS, MAX_DEMANDS = 8192, 64
"""The maximum numbers of remembered costs, and of requests whose best speeds are remembered."""


@dataclass(slots=True, eq=False)
class KnownCosts:
    """The costs under one `Scoring`, whose tables do not change.

    No entry can be stale, because its key has all that the filter and the rule read of the request and the node.
    """

    _costs: dict[tuple[object, ...], int] = field(default_factory=dict)
    _pods: dict[demands.Demand, tuple[int, ...] | None] = field(default_factory=dict)

    def refresh(self, row: cost_rows.Row, t: tables.Tables) -> None:
        """Update a request's opportunity costs on the changed nodes, computing only those of new node states."""
        s, w = row.snapshot, row.wanted
        if row.version == s.version:
            return
        changed = row.changed_nodes()
        if len(changed) > FEW or (pod := self._pod(t, s.topology, w)) is None:
            row.refresh(opportunity.opportunity_cost, t)
            return
        if len(self._costs) + len(changed) > MAX_COSTS:
            self._costs.clear()
        new: dict[int, tuple[object, ...]] = {}
        for n in changed.tolist():
            if (usable := s.free_mask.item(n) & w.eligible.item(n)).bit_count() < w.gpus:
                row.cost[n] = cost_rows.INFEASIBLE
                continue
            kind = s.topology.shape.item(n), t.prices.pod_pressure.item(n)
            has_rest = s.pods_free.item(n) > 0 and max(0, s.memory_free.item(n)) >= w.memory_mib
            key = pod, kind, usable, s.gpu_free[n].tobytes(), s.cpu_free.item(n), has_rest
            if (cost := self._costs.get(key)) is None:
                new[n] = key
            else:
                row.cost[n] = cost
        if new:
            row.score(opportunity.opportunity_cost, t, np.array([*new]))
            self._costs.update((key, row.cost.item(n)) for n, key in new.items())
        row.version = s.version

    def _pod(self, t: tables.Tables, fleet: topologies.Topology, w: demands.Demand) -> tuple[int, ...] | None:
        """Return what the rule reads of a request, or None unless it is only for whole GPUs, CPU and memory.

        Its node constraints matter for the best speeds that they allow.
        """
        if w not in self._pods:
            if len(self._pods) >= MAX_DEMANDS:
                self._pods.clear()
            has_more = w.nics or w.parts or w.groups is not None or w.request.accelerators or w.request.resources
            best = (t.rings.best(w, fleet, unknown) for unknown in (False, True))
            is_plain = w.kind is requests.RequestKind.WHOLE and not has_more
            self._pods[w] = (w.gpus, w.cpu_milli, *best) if is_plain else None
        return self._pods[w]
