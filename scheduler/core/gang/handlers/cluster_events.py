"""Handles events about nodes and devices. Each handler returns whether a scheduling pass is needed."""

from dataclasses import replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.capacity import fleet_changes, node_health
from scheduler.core.gang.handlers import gang_repairs, quota_charges
from scheduler.core.gang.parts import gang_allocations, node_supplies
from scheduler.core.gang.reservations import calendars, reserved_nodes
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots


def handle_node_down(state: machine_state.MachineState, node: str, outage: node_health.Outage, now: float) -> bool:
    """Take a cordoned or failed node out of service, and return whether that is a new outage.

    The gangs on a failed node are evicted.
    """
    row = state.scoring.topology.row.get(node)
    if row is None or state.capacity.health.is_down(node, outage):
        return False
    if outage == "failed":
        for placed in state.placed_gangs.on_node(row):
            state.evict_and_requeue(placed, effects.Eviction.NODE_FAILED, now)
    state.capacity.take_node_out_of_service(node, outage)
    state.queue.clear_cached_predictions()
    calendars.rebook_after_node_down(state, node)
    return True


def handle_node_up(state: machine_state.MachineState, node: str, outage: node_health.Outage) -> bool:
    """End one outage of a node, and return whether that has put the node back in service."""
    back = state.capacity.end_node_outage(node, outage)
    if back:
        state.queue.clear_cached_predictions()
        calendars.retry_failed_bookings(state)
    return back


def handle_gpu_failure(state: machine_state.MachineState, node: str, gpu: int, evict_now: bool, now: float) -> bool:
    """Mark a GPU as failed: at once with `evict_now`, which evicts its gangs, and otherwise as soon as it is free.

    Returns whether a scheduling pass is needed.
    """
    row = state.scoring.topology.row.get(node)
    if row is None or gpu >= int(state.scoring.topology.gpus[row]):
        return False
    if not evict_now:
        state.capacity.fail_gpu_once_free(node, gpu)
        return False
    state.capacity.health.untaint_gpu(node, gpu)
    if (node, gpu) in state.capacity.health.failed_gpus:
        return False
    for placed in state.placed_gangs.on_gpu(row, gpu):
        state.evict_and_requeue(placed, effects.Eviction.DEVICE_FAILED, now)
    state.capacity.set_gpu_failed(node, gpu, True)
    reserved_nodes.release_reservations_lacking_devices(state)
    return True


def handle_gpu_repair(state: machine_state.MachineState, node: str, gpu: int) -> bool:
    """Put a failed or tainted GPU back in service, and return whether it was marked as failed."""
    state.capacity.health.untaint_gpu(node, gpu)
    if (node, gpu) not in state.capacity.health.failed_gpus:
        return False
    state.capacity.set_gpu_failed(node, gpu, False)
    state.queue.clear_cached_predictions()
    return True


def handle_node_supply_change(state: machine_state.MachineState, supply: node_supplies.NodeSupply) -> bool:
    """Record which nodes an autoscaler can add, and return whether that has changed."""
    before, state.node_supply = state.node_supply, supply
    if state.config.tenants and before.gpu_models_that_cannot_grow != supply.gpu_models_that_cannot_grow:
        state.rebuild_quota_ledger()
    return before != supply


def handle_topology_change(
    state: machine_state.MachineState, new_scoring: scorings.Scoring, now: float, cordoned_nodes: tuple[str, ...] = ()
) -> bool:
    """Switch to the cluster topology of `new_scoring`, carrying allocations over by node name.

    Gangs that lost devices are repaired or evicted, and waiting gangs that can no longer ever fit are rejected.
    Always returns True: a scheduling pass is needed.
    """
    before = state.scoring.topology
    displaced = fleet_changes.migrate_allocations_to_new_topology(
        state.capacity, state.placed_gangs, new_scoring.topology
    )
    state.set_topology(new_scoring)
    if quota_charges.update_all_quota_charges(state):
        state.rebuild_quota_ledger()
    broken = []
    for placed in [state.placed_gangs[each.gang.name] for each in displaced.gangs]:  # Their charges may have changed.
        left = gang_allocations.grants_surviving_topology_change(placed, before, new_scoring.topology)
        kept = {} if state.capacity.allocate_or_describe_conflict(tuple(left.values()), ()) else left
        if kept:  # Repairs read all running gangs, so none may keep the node indexes of the former topology.
            lost = snapshots.Grant(next(iter(kept.values())).node, pods=0)
            grants = tuple(kept.get(rank, lost) for rank in range(len(placed.placement.grants)))
            state.placed_gangs.replace_placement(placed, replace(placed.placement, grants=grants))
        if len(kept) < len(placed.placement.grants):
            broken.append((placed, kept))
    state.capacity.finish_topology_change(displaced.nodes)
    for node in cordoned_nodes:
        state.capacity.take_node_out_of_service(node, "cordoned")
    calendars.rebook_after_topology_change(state)
    # This comes after all other gangs have their devices again. Those that have lost all go first.
    for placed, kept in sorted(broken, key=lambda each: bool(each[1])):
        gang_repairs.replace_lost_devices_or_evict(state, placed, kept, now)
    possible = set()
    for entry in state.queue.entries_in_order():
        if entry.request_group not in possible:
            if (never := state.permanent_rejection(entry.gang)) is None:
                possible.add(entry.request_group)
            else:
                state.dequeue_and_reject(entry, never)
    reserved_nodes.release_reservations_lacking_devices(state)
    return True
