"""Learns from the nodes that come, and from those that do not, where an autoscaler can add some.

Muster reads no node pools. If pods request nodes in vain, their `NodeGroup` has reached a limit, and is full whenever it
has that size again. It may be a pool's limit, a cloud's quota, or a fixed pool that no autoscaler manages. A group that
outgrows a limit loses it. So a wrong limit costs one eviction, whose victim then requests the node.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.views.capacity import starting_nodes
from scheduler.core.gang.parts.node_supplies import NodeGroup, NodeSupply
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import cluster_models
from scheduler.core.model.devices import Gpu
from scheduler.core.snapshot import node_masks, topologies
from scheduler.inputs.cluster import fleet
from scheduler.inputs.workloads import well_known

MOST_GROUPS, MOST_SIZES = 64, 8
"""How many groups have limits on record, and how many each. The oldest groups and the smallest sizes are dropped."""


class Limit(NamedTuple):
    """A group with so many `devices` got no node for a pod that needs `more`. Smaller nodes may still come."""

    devices: int
    more: int


@dataclass(frozen=True, slots=True)
class Record:
    """What a leader passes on: `NodeSupply.elastic_models`, and the limits of groups."""

    elastic_models: tuple[str, ...] = ()
    limits: tuple[tuple[NodeGroup, tuple[Limit, ...]], ...] = ()


@dataclass(slots=True, eq=False)
class NodeLimits:
    """The limits of node groups, and the GPU models that the autoscaler has added. `look` precedes all other calls."""

    ctx: Context
    _elastic: set[str] = field(default_factory=set)
    _limits: dict[NodeGroup, tuple[Limit, ...]] = field(default_factory=dict)
    _sizes: dict[NodeGroup, int] = field(default_factory=dict)
    _models: dict[str, frozenset[str]] | None = None
    _compiled: fleet.Compiled | None = None
    _counted: NDArray[np.bool_] = field(default_factory=lambda: np.zeros(0, dtype=np.bool_))
    _starting: list[int] = field(default_factory=list)
    _looked_at: float = 0.0
    _supply: NodeSupply | None = None

    def restore(self, record: Record) -> None:
        self._elastic, self._limits = set(record.elastic_models), dict(record.limits)

    def record(self) -> Record:
        return Record(tuple(sorted(self._elastic)), tuple(self._limits.items()))

    def look(self, were_requested: bool, now: float) -> None:
        """Take note of the present nodes. `were_requested` is whether any gang has expected new ones since the last call."""
        ctx, timeout_s = self.ctx, self.ctx.patience.scale_up_s
        if self._compiled is ctx.compiled and not (self._starting and now >= self._looked_at + timeout_s / 10):
            return
        self._compiled, self._looked_at, self._supply = ctx.compiled, now, None
        self._starting = starting_nodes.rows(ctx.cache.live, ctx.compiled, ctx.epoch_s + now - timeout_s)
        every = (ctx.cache.live.node(each.name) for each in ctx.compiled.topology.nodes)
        self._counted = np.array(
            [bool(node and not (node.deleting or node.is_deleted)) for node in every], dtype=np.bool_
        )
        self._counted[self._starting] = False
        self._note_added(were_requested)
        self._sizes = {}
        kept = ((group, self._not_outgrown(group)) for group in self._limits)
        self._limits = {group: limits for group, limits in kept if limits}

    def size(self, group: NodeGroup) -> int:
        """Return the number of devices in a group, without those of nodes that are starting or being deleted."""
        if group not in self._sizes:
            self._sizes[group] = self._count(group)
        return self._sizes[group]

    def has_starting_nodes(self, group: NodeGroup) -> bool:
        return bool(
            node_masks.find_eligible_nodes(self.ctx.compiled.topology, group.nodes).selected[self._starting].any()
        )

    def add_limit(self, group: NodeGroup, more: int) -> None:
        """Record that a group does not grow. An empty one has nothing to reclaim, and its pods may just be wrong."""
        if devices := self.size(group):
            self._limits[group] = tuple(sorted({Limit(devices, more), *self._limits.pop(group, ())}))[-MOST_SIZES:]
            self._limits, self._supply = dict(list(self._limits.items())[-MOST_GROUPS:]), None

    def supply(self) -> NodeSupply:
        """Return what holds for all gangs."""
        if self._supply is None:
            full = tuple(
                sorted(group for group, limits in self._limits.items() if limits[0].devices <= self.size(group))
            )
            fixed = self._fixed_models(group for group in full if not group.fits)
            self._supply = NodeSupply(True, tuple(sorted(self._elastic)), fixed, full)
        return self._supply

    def _not_outgrown(self, group: NodeGroup) -> tuple[Limit, ...]:
        return tuple(each for each in self._limits[group] if self.size(group) < each.devices + each.more)

    def _note_added(self, were_requested: bool) -> None:
        """Add the models of the nodes that Karpenter has labelled or, without such labels, that have come on request."""
        live, before = self.ctx.cache.live, self._models
        self._models = {name: models for name, models in (before or {}).items() if live.node(name)}
        has_labels = live.has_label(well_known.KARPENTER_POOL)
        topology = self.ctx.compiled.topology
        by_shape = [_models_of(each.machine.gpus) for each in topology.shapes]
        for each, layout_index in zip(topology.nodes, topology.shape.tolist(), strict=True):
            if (models := by_shape[layout_index]) and (node := live.node(each.name)):
                is_new = were_requested and before is not None and before.get(each.name) != models
                if well_known.KARPENTER_POOL in dict(node.labels) if has_labels else is_new:
                    self._elastic |= models
                self._models[each.name] = models

    def _fixed_models(self, full: Iterable[NodeGroup]) -> tuple[str, ...]:
        topology = self.ctx.compiled.topology
        may_grow = np.ones(len(topology.nodes), dtype=np.bool_)
        for group in full:
            may_grow &= ~(_members(topology, group) & self._counted)
        layouts = (topology.shapes[layout_index] for layout_index in np.unique(topology.shape[may_grow]).tolist())
        growing = self._elastic & _models_of(gpu for layout_index in layouts for gpu in layout_index.machine.gpus)
        present = cluster_models.count_cluster_gpu_models(topology).gpus
        fixed = tuple(model for model in present if model not in growing)
        return (ANY, *fixed) if present and not growing else fixed

    def _count(self, group: NodeGroup) -> int:
        topology = self.ctx.compiled.topology
        rows = np.flatnonzero(_members(topology, group) & self._counted)
        if not group.accelerators:
            return int(topology.gpus[rows].sum())
        return sum(each.kind in group.accelerators for row in rows for each in topology.nodes[row].accelerators)


def _models_of(gpus: Iterable[Gpu]) -> frozenset[str]:
    return frozenset(cluster_models.strip_resource_prefix(gpu.model.name) for gpu in gpus)


def _members(topology: topologies.Topology, group: NodeGroup) -> NDArray[np.bool_]:
    has_gpus = (
        any(group.accepts_gpu_model(gpu.model.name) for gpu in layout.machine.gpus) for layout in topology.shapes
    )
    suits = [each or bool(group.accelerators) for each in has_gpus]
    return (
        node_masks.find_eligible_nodes(topology, group.nodes).allowed_by_permanent_constraints
        & np.array(suits, dtype=np.bool_)[topology.shape]
    )
