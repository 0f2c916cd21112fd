"""Keeps the charges for blocked GPUs up to date when the nodes or the quotas change; see `blocked_gpus`."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import machine_state
from scheduler.core.model import gangs


def update(state: machine_state.MachineState) -> bool:
    """Recompute the quota charge of every gang for the GPUs that its CPU and memory block; return whether any changed.

    The caller must then call `rebuild_quota_ledger`, because the ledger has the former charges.
    """
    if not state.config.charge_blocked_gpus:
        return False
    is_outdated = any(state.charged(gang) is not gang for gang in _samples(state))
    changed = is_outdated and state.queue.update_gangs(state.charged)
    for holding in list(state.held):
        if (gang := state.charged(holding.gang)) is not holding.gang:
            state.held.retime(replace(holding, gang=gang))
            changed = True
    for name, hidden in list(state.records.hidden.items()):
        if (gang := state.charged(hidden.gang)) is not hidden.gang:
            state.records.set_hidden(name, hidden._replace(gang=gang))
            changed = True
    for each in list(state.reservations) if changed else ():
        state.reservations.add(replace(each, owner=state.charged(each.owner)))
    return changed


def _samples(state: machine_state.MachineState) -> Iterator[gangs.Gang]:
    """Yield one of each group of identical waiting gangs, or all of them if their charges can depend on their names."""
    has_hidden = any(name in state.queue.waiting for name in state.records.hidden)
    for shape in state.queue.shapes.values():
        if (head := shape.head()) and (has_hidden or any(role.followers for role in head.gang.roles)):
            yield from (each.gang for _, _, each in shape.heap if not each.gone)
        elif head:
            yield head.gang
