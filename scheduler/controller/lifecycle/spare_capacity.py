"""Checks whether the replacements of pods on silent nodes could start on free capacity, without evicting anybody."""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import stale_gangs
from scheduler.core.gang.strategies import repairs
from scheduler.core.snapshot import snapshots, topologies

PROMISE_S = 120.0
"""How long other gangs cannot count on the same devices. The decision machine allocates them once the pods are gone."""


class _Promise(NamedTuple):
    topology: topologies.Topology
    grants: list[snapshots.Grant]
    until: float


@dataclass(slots=True, eq=False)
class SpareCapacity:
    """Finds free devices for gangs with pods on silent nodes, and promises each device to only one of them.

    Nothing is free until a new leader `knows_all_gangs`, because a gang that it has yet to see may be owed those devices.
    """

    ctx: Context
    knows_all_gangs: bool = False
    _promises: dict[str, _Promise] = field(default_factory=dict)

    def __call__(self, key: str, now: float, claims: bool) -> bool:
        """Return whether a gang has another place. If it `claims` that, later gangs cannot count on it."""
        ctx, topology = self.ctx, self.ctx.machine.scoring.topology
        self._promises = {
            other: each
            for other, each in self._promises.items()
            if now < each.until and each.topology is topology and self._lost_ranks(other)
        }
        gang = ctx.registry.gangs.get(key)
        if gang is None or not self.knows_all_gangs:
            return False
        if key in self._promises or not (ranks := self._lost_ranks(key)):
            return True
        placed = ctx.machine.placed_gangs[key]
        if gang.workload.gang and gang.workload.gang.size == placed.gang.size == len(gang.pods):
            # A volume may tie a replacement to the silent node.
            placed = replace(
                placed, gang=stale_gangs.as_recreated(gang.workload, placed.gang, ctx.cache) or placed.gang
            )
        promised = (grant for each in self._promises.values() for grant in each.grants)
        grants = repairs.find_grants_to_repair_or_restart(ctx.machine, placed, ranks, promised)
        if grants and claims:
            self._promises[key] = _Promise(topology, grants, now + PROMISE_S)
        return bool(grants)

    def _lost_ranks(self, key: str) -> list[int]:
        machine = self.ctx.machine
        grants, nodes = (
            machine.placed_gangs[key].placement.grants if key in machine.placed_gangs else (),
            machine.scoring.topology.nodes,
        )
        return [rank for rank, grant in enumerate(grants) if nodes[grant.node].name in self.ctx.lost.silent]
