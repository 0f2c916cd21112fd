"""Saves what the leader has learned about the node autoscaler."""

from scheduler.controller.lifecycle import node_limits
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import saved_state


def _merge(stored: node_limits.Record, learned: node_limits.Record) -> node_limits.Record:
    limits = dict(stored.limits)
    for group, own in learned.limits:
        limits[group] = tuple(sorted({*limits.pop(group, ()), *own}))[-node_limits.MOST_SIZES :]
    models = tuple(sorted({*stored.elastic_models, *learned.elastic_models}))
    return node_limits.Record(models, tuple(limits.items())[-node_limits.MOST_GROUPS :])


ENTRY = saved_state.Entry("node-limits.json", node_limits.Record(), saved_state.json_of(node_limits.Record), _merge)


async def keep(saved: saved_state.SavedState, loop: control_loop.ControlLoop) -> None:
    """Save the record whenever it changes, until cancelled."""
    saved.track(ENTRY, lambda: loop.supply.record)
    while await loop.supply.has_learned.wait():
        loop.supply.has_learned.clear()
        await saved.save(ENTRY)
