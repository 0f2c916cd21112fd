"""Starts a unit of serving whole or not at all.

While some stages of a unit have no placed replica, a waiting replica of each of them is part of one joint gang.
That is queued under the name of the oldest of them, and the unit's other replicas are held: they wait, but no pass tries
them. Once the unit has every stage, they are ordinary gangs again.
"""

import itertools
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.gang import machine_state
from scheduler.core.gang.constraints import joint_gangs
from scheduler.core.gang.handlers import gang_starts
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import placing, units, wait_reasons
from scheduler.core.model import gangs, serving_units
from scheduler.core.placement import placements

MAX_VARIANT_CHOICES = 8
"""How many combinations are tried where a stage's replicas differ, as they do in a rollout."""


def regroup_waiting_replicas(state: machine_state.MachineState) -> None:
    """Bring the queue entries of all units in line with the stages that they lack now."""
    for unit, present in units.stages_with_devices(state).items():
        if present != state.queue.regrouped.get(unit):
            _regroup_unit(state, unit, present)


def start_replicas(
    state: machine_state.MachineState,
    joint: serving_units.JointGang,
    placement: placements.Placement,
) -> None:
    """Start each replica of a joint gang on its part of the placement."""
    for part in joint_gangs.split_placement(joint, placement, state.placement_search_inputs):
        entry = state.queue.waiting[part.gang.name]
        gang_starts.start_gang(state, replace(entry, gang=part.gang), part, state.now)
    for replica in joint.replicas:  # Only now is it known which nodes are left for their followers.
        gang_starts.reserve_for_missing_followers(state, replica.name, state.now, starting=True)


def _regroup_unit(state: machine_state.MachineState, unit: serving_units.UnitKey, present: set[str]) -> None:
    waiting = units.waiting_replicas(state, unit)
    missing = tuple(sorted(units.wanted_stages(waiting) - present))
    variants = {stage: _first_of_each_variant(waiting, stage) for stage in missing}
    active, joint, hold = waiting, None, queues.UnitHold(missing)
    if absent := tuple(stage for stage in missing if not variants[stage]):
        active, hold = [], queues.UnitHold(absent)
    elif len(missing) == 1:
        active = [entry for entry in waiting if serving_units.stage_of(entry.gang) in missing]
    elif missing and (joint := _choose_joint_gang(state, [*variants.values()])):
        active, hold = [state.queue.waiting[joint.gang.name]], queues.UnitHold(missing, joint.gang.name)

    held = {entry.gang.name for entry in waiting} - {entry.gang.name for entry in active}
    leaders = held | ({joint.gang.name} if joint else set())
    held |= {name for name in state.queue.units[unit] if leaders.intersection(state.queue.waiting[name].gang.parents)}
    for name in list(state.queue.units[unit]):
        own = joint if joint and joint.gang.name == name else None
        _requeue_if_changed(state, state.queue.waiting[name], own, hold if name in held else None)
    # New pods, the start or end of a leader, and the capacity for variants change the arrangement too, but not the queue.
    entries = [state.queue.waiting[name] for name in state.queue.units[unit]]
    has_choice = joint is not None and any(len(each) > 1 for each in variants.values())
    if not (has_choice or any(each.awaits_new_pods or each.submitted_gang.parents for each in entries)):
        state.queue.regrouped[unit] = present
    is_new = joint is not None and joint is not active[0].joint
    if joint and is_new and (never := wait_reasons.find_lasting_rejection(state, joint.gang)):
        state.dequeue_and_reject(state.queue.waiting[joint.gang.name], never)


def _first_of_each_variant(waiting: Sequence[queues.QueueEntry], stage: str) -> list[queues.QueueEntry]:
    """Return a stage's oldest replica for each distinct request, the smallest first. Existing pods go before evicted."""
    firsts: dict[tuple[gangs.Role, ...], queues.QueueEntry] = {}
    own = (each for each in waiting if serving_units.stage_of(each.gang) == stage)
    for entry in sorted(own, key=lambda each: (each.awaits_new_pods, each.submitted_gang.gpus, each.submission_number)):
        firsts.setdefault(entry.submitted_gang.roles, entry)
    return [*firsts.values()]


def _choose_joint_gang(
    state: machine_state.MachineState, variants: Sequence[Sequence[queues.QueueEntry]]
) -> serving_units.JointGang | None:
    """Join one variant of each stage: the first choice that fits now, or else the first that can ever fit."""
    choices = itertools.islice(itertools.product(*variants), MAX_VARIANT_CHOICES)
    joints = [_join(state, sorted(choice, key=lambda each: each.submission_number)) for choice in choices]
    if len(joints) == 1 or not all(joints):
        return joints[0] if all(joints) else None

    def fits(gang: gangs.Gang) -> bool:
        free, request = state.capacity.free_capacity_for(gang), placing.build_restricted_request(state, gang)
        return state.ledger.has_quota_for(gang) and placing.fits_under_hard_constraints(state, free, request)

    fitting = (each for each in joints if each and fits(each.gang))
    possible = (each for each in joints if each and not wait_reasons.find_lasting_rejection(state, each.gang))
    return next(itertools.chain(fitting, possible), joints[0])


def _join(state: machine_state.MachineState, entries: list[queues.QueueEntry]) -> serving_units.JointGang | None:
    """Return the joint gang of some waiting replicas: the one that is queued already, unless they have changed."""
    replicas: list[gangs.Gang] = [each.submitted_gang for each in entries]
    queued = entries[0].joint
    if queued and [*map(id, queued.replicas)] == [*map(id, replicas)]:
        return queued
    return joint_gangs.join_replicas(replicas, state.scoring.topology)


def _requeue_if_changed(
    state: machine_state.MachineState,
    entry: queues.QueueEntry,
    joint: serving_units.JointGang | None,
    hold: queues.UnitHold | None,
) -> None:
    """Queue a replica again at its position: as a `joint` gang, under a `hold`, or with neither as it was submitted."""
    if entry.joint is joint and entry.hold == hold:
        return
    name = entry.gang.name
    state.queue.remove(name)
    state.enqueue(joint.gang if joint else entry.submitted_gang, entry.submission_number, entry.since)
    queued = state.queue.waiting[name]
    queued.joint, queued.awaits_new_pods = joint, entry.awaits_new_pods
    if hold:
        state.queue.hold(name, hold)
        _drop_reservations_and_preemptions(state, name)
    state.outbox.has_regrouped_units = True


def _drop_reservations_and_preemptions(state: machine_state.MachineState, name: str) -> None:
    """End what is set aside for a gang that no pass will try for now."""
    for purpose in (Purpose.STARVING, Purpose.QUOTA, Purpose.NOTICE, Purpose.ABSENT, Purpose.NOMINAL):
        if state.reservations.remove(purpose, name):
            state.queue.unblock_groups_that_may_fit(state.snapshot.free_gpu_count)
    state.notices.postponed.pop(name, None)
    state.notices.from_earlier_passes.pop(name, None)
