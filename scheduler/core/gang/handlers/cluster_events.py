"""Handles events about nodes and devices. Each handler returns whether a scheduling pass is needed."""

from dataclasses import replace

from scheduler.core.gang import effects, machine_state
from scheduler.core.gang.capacity import fleet_changes, node_health
from scheduler.core.gang.handlers import gang_repairs, quota_charges
from scheduler.core.gang.parts import holdings, node_supplies
from scheduler.core.gang.reservations import calendars, reserved_nodes
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots


def mark_down(state: machine_state.MachineState, node: str, why: node_health.Outage, now: float) -> bool:
    """Take a cordoned or failed node out of service. The gangs on a failed node are evicted."""
    row = state.scoring.topology.row.get(node)
    if row is None or state.capacity.health.is_down(node, why):
        return False
    if why == "failed":
        for holding in state.held.on_node(row):
            state.evict(holding, effects.Eviction.NODE_FAILED, now)
    state.capacity.set_down(node, why)
    state.queue.forget_prospects()
    calendars.on_node_down(state, node)
    return True


def mark_up(state: machine_state.MachineState, node: str, why: node_health.Outage) -> bool:
    """End one outage of a node, and return whether that has put the node back in service."""
    back = state.capacity.set_up(node, why)
    if back:
        state.queue.forget_prospects()
        calendars.on_node_up(state)
    return back


def device_failed(state: machine_state.MachineState, node: str, gpu: int, evict: bool, now: float) -> bool:
    """Mark a GPU as failed: with `evict` at once, evicting its gangs, and otherwise as soon as it is free."""
    row = state.scoring.topology.row.get(node)
    if row is None or gpu >= int(state.scoring.topology.gpus[row]):
        return False
    if not evict:
        state.capacity.taint(node, gpu)
        return False
    state.capacity.health.untaint(node, gpu)
    if (node, gpu) in state.capacity.health.failed_gpus:
        return False
    for holding in state.held.on_gpu(row, gpu):
        state.evict(holding, effects.Eviction.DEVICE_FAILED, now)
    state.capacity.set_gpu_failed(node, gpu, True)
    reserved_nodes.after_loss(state)
    return True


def device_repaired(state: machine_state.MachineState, node: str, gpu: int) -> bool:
    """Put a failed or tainted GPU back in service, and return whether it was marked as failed."""
    state.capacity.health.untaint(node, gpu)
    if (node, gpu) not in state.capacity.health.failed_gpus:
        return False
    state.capacity.set_gpu_failed(node, gpu, False)
    state.queue.forget_prospects()
    return True


def supply_changed(state: machine_state.MachineState, supply: node_supplies.NodeSupply) -> bool:
    """Record which nodes an autoscaler can add, and return whether that has changed."""
    before, state.supply = state.supply, supply
    if state.config.tenants and before.bounded_models != supply.bounded_models:
        state.count_tenants()
    return before != supply


def topology_changed(
    state: machine_state.MachineState, compiled: scorings.Scoring, now: float, cordoned: tuple[str, ...] = ()
) -> bool:
    """Switch to a new cluster topology, carrying allocations over by node name.

    Gangs that lost devices are repaired or evicted, and waiting gangs that can no longer ever fit are rejected.
    """
    before = state.scoring.topology
    displaced = fleet_changes.carry_over(state.capacity, state.held, compiled.topology)
    state.set_topology(compiled)
    if quota_charges.update(state):
        state.count_tenants()
    broken = []
    for holding in [state.held[each.gang.name] for each in displaced.gangs]:  # Their charges may have changed.
        left = holdings.left(holding, before, compiled.topology)
        kept = {} if state.capacity.hold_first(tuple(left.values()), ()) else left
        if kept:  # Repairs read all running gangs, so none may keep the node indexes of the former topology.
            lost = snapshots.Grant(next(iter(kept.values())).node, pods=0)
            grants = tuple(kept.get(rank, lost) for rank in range(len(holding.placement.grants)))
            state.held.replace(holding, replace(holding.placement, grants=grants))
        if len(kept) < len(holding.placement.grants):
            broken.append((holding, kept))
    state.capacity.finish_topology_change(displaced.nodes)
    for node in cordoned:
        state.capacity.set_down(node, "cordoned")
    calendars.on_topology_change(state)
    # This comes after all other gangs have their devices again. Those that have lost all go first.
    for holding, kept in sorted(broken, key=lambda each: bool(each[1])):
        gang_repairs.mend(state, holding, kept, now)
    possible = set()
    for entry in state.queue.in_order():
        if entry.shape not in possible:
            if (never := state.permanent_rejection(entry.gang)) is None:
                possible.add(entry.shape)
            else:
                state.drop(entry, never)
    reserved_nodes.after_loss(state)
    return True
