"""Moves a planned gang to free devices when other pods are slow to vacate the planned ones."""

from dataclasses import dataclass, field

from scheduler.controller.lifecycle import transitions
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.views.planning import occupied_devices, other_devices


@dataclass(slots=True, eq=False)
class LateWrites:
    """Searches for other devices for gangs whose plan is blocked by pods that still hold its devices.

    `_searched` records for each gang whether the last search required a placement as compact as the planned one, and
    one as redundant.
    """

    _searched: dict[str, tuple[bool, bool]] = field(default_factory=dict)

    def step(self, ctx: Context, now: float) -> Step[None]:
        """Try to place elsewhere each gang whose planned devices other pods are slow to vacate.

        A search runs when the gang becomes late, when it starts to accept a less compact placement, and whenever
        capacity is freed.
        """
        late, unbegun, gangs = ctx.writes.late, ctx.writes.unbegun, ctx.registry.gangs
        before, self._searched = self._searched, {}
        for key in sorted(late & gangs.keys()):
            if key not in late:
                continue  # it has just yielded its devices to another gang
            gang = gangs[key]
            near_until = gang.start_late(now) + other_devices.NEAR_S
            is_replica = gang.workload.gang is not None and gang.workload.gang.replica is not None
            spread_until = gang.start_late(now) + other_devices.SPREAD_S
            gang.stays_near, gang.stays_spread = now < near_until, is_replica and now < spread_until
            self._searched[key] = gang.stays_near, gang.stays_spread
            if gang.stays_near:
                yield WakeAt(gang, spread_until if gang.stays_spread else near_until)
            if before.get(key) == self._searched[key] and not ctx.capacity_appeared:
                continue
            occupied = {holder.node for holder in occupied_devices.holders(ctx.cache, gang.plan)} if gang.plan else ()
            if not occupied:
                continue  # its devices have just become free, and its plan is about to be written
            yielding = other_devices.find(ctx.machine, gang, unbegun.get(gang.task), occupied, gangs.values(), unbegun)
            if yielding is not None:
                yield from transitions.place_again(ctx, gang, now, yielding)
                del self._searched[key]
