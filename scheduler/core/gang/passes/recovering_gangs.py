"""Reserves for a gang without devices the nodes that it has lost.

The nodes of a rack return one after another, and the gang may have no pods at that moment. Smaller gangs would take each
node before the gang can use it.
"""

from scheduler.core.gang import machine_state
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation


def update_node_reservations(state: machine_state.MachineState) -> None:
    """Reserve for each recovering gang the nodes that it has lost. A gang without the quota to start gets none."""
    needed = {}
    for name, recovery in state.recoveries.items():
        entry = state.queue.waiting.get(name)
        gang = entry.gang if entry else recovery.expected and state.with_current_quota_charge(recovery.expected)
        if (
            gang
            and recovery.awaited_nodes
            and name not in state.placed_gangs
            and state.ledger.is_within_tenant_limits(gang)
        ):
            key = entry.key if entry else (-gang.priority, queues.RECOVERING, 0)
            needed[name] = Reservation(Purpose.RECOVERY, gang, key, frozenset(recovery.awaited_nodes))
    if needed != state.reservations.with_purpose(Purpose.RECOVERY):
        state.reservations.replace_all_with_purpose(Purpose.RECOVERY, needed)
        state.queue.unblock_groups_that_may_fit(state.snapshot.free_gpu_count)
