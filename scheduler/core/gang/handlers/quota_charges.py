"""Keeps the charges for blocked GPUs up to date when the nodes or the quotas change; see `blocked_gpus`."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.gang import machine_state
from scheduler.core.model import gangs


def update_all_quota_charges(state: machine_state.MachineState) -> bool:
    """Recompute the quota charge of every gang for the GPUs that its CPU and memory block; return whether any changed.

    The caller must then call `rebuild_quota_ledger`, because the ledger has the former charges.
    """
    if not state.config.charge_blocked_gpus:
        return False
    is_outdated = any(
        state.with_current_quota_charge(gang) is not gang for gang in _representative_waiting_gangs(state)
    )
    changed = is_outdated and state.queue.update_quota_charges(state.with_current_quota_charge)
    for placed in list(state.placed_gangs):
        if (gang := state.with_current_quota_charge(placed.gang)) is not placed.gang:
            state.placed_gangs.update_and_reschedule_timer(replace(placed, gang=gang))
            changed = True
    for name, hidden in list(state.gang_history.untracked_gangs.items()):
        if (gang := state.with_current_quota_charge(hidden.gang)) is not hidden.gang:
            state.gang_history.set_untracked_gang(name, hidden._replace(gang=gang))
            changed = True
    for each in list(state.reservations) if changed else ():
        state.reservations.add(replace(each, owner=state.with_current_quota_charge(each.owner)))
    return changed


def _representative_waiting_gangs(state: machine_state.MachineState) -> Iterator[gangs.Gang]:
    """Yield one of each group of identical waiting gangs, or all of them if their charges can depend on their names."""
    has_hidden = any(name in state.queue.waiting for name in state.gang_history.untracked_gangs)
    for group in state.queue.request_groups.values():
        if (head := group.first_entry()) and (has_hidden or any(role.followers for role in head.gang.roles)):
            yield from (each.gang for _, _, each in group.heap if not each.has_left_queue)
        elif head:
            yield head.gang
